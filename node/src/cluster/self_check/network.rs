//! The part of the self-check that looks at the network, once per second. It compares two independent views of the
//! other nodes: the links, which use TCP, and gossip, which uses UDP. To *dial* is to try to open a link.
//!
//! | gossip says | the links say | finding |
//! |---|---|---|
//! | the node is alive | dials keep failing | a failing link |
//! | the master is alive, and has not lost its quorum | there is no link to it | this node is cut off from the master |
//! | the node is unreachable or unknown | a link is up | UDP is blocked |
//!
//! The two disagree for a moment whenever a node starts or dies. A disagreement therefore counts only if it lasts
//! longer than gossip needs to catch up, and if the other node has not restarted meanwhile. A missing link alone means
//! nothing, because nodes without the log have no links to each other.
//!
//! `NetworkCheck::update` makes one check, and calls one method for each row of the table. `Streaks` counts for how
//! many checks each disagreement has lasted. It identifies a process by a `VoterProcess`, which is a node id with an
//! incarnation, and despite its name stands for any node here.

use std::collections::BTreeMap;

use tenure_actors::links::{FailingLink, LinkFault, PacketLoss, Peer, Troubles};
use tenure_membership::{Member, MemberState, View};
use tenure_protocol::effects::{Part, Role};
use tenure_protocol::replica::Status;
use tenure_protocol::{NodeId, Profile};

use super::{INTERVAL, with_hysteresis};
use crate::cluster::gossip;
use crate::cluster::member_tags::{foreign_cluster, part};
use crate::cluster::reach::WithoutGossip;
use crate::cluster::symptoms::{Symptoms, VoterList, voter_list};
use crate::cluster::unheard_voters::VoterProcess;

/// The input of one check.
pub(super) struct Observation<'a> {
    /// The status of this node's replica. `master_fresh` is true if it knows a working master.
    pub(super) status: &'a Status,
    /// The members and the master according to gossip. A member's `link` is the address at which it accepts links.
    pub(super) view: &'a View,
    /// The peers to which a link is up.
    pub(super) links: &'a [Peer],
    /// The faults that the links have seen: `dials` has the addresses whose last dial has failed, `failing` the nodes
    /// whose links have failed recently, and `loss` the link with the worst packet loss.
    pub(super) troubles: &'a Troubles,
}

/// The state between two checks.
pub(super) struct NetworkCheck {
    /// Members that gossip lists, but that this node fails to dial.
    failed_dials: Streaks,
    /// The master, if it works but this node has no link to it.
    unreached_master: Streaks,
    /// Nodes that are linked, but that gossip does not reach.
    unheard_by_gossip: Streaks,
    /// The number of checks in a row without a working master.
    leaderless: u32,
    /// The packet loss that was published last.
    loss: Option<PacketLoss>,
}

/// For each process for which a condition holds, the number of checks in a row that have found it.
struct Streaks {
    counts: BTreeMap<VoterProcess, u32>,
    /// The number of checks from which a streak is reported.
    reported_from: u32,
}

impl NetworkCheck {
    pub(super) fn new(profile: Profile) -> Self {
        let timing = gossip::timing(profile);
        let streaks = |time: std::time::Duration, least: u32| Streaks {
            counts: BTreeMap::new(),
            reported_from: (time.div_duration_f32(INTERVAL) as u32).max(least),
        };
        // Gossip suspects a dead node within a few probes, and finds a returning one within a few of its periodic
        // attempts to reach absent nodes.
        let (time_to_suspect, time_to_find) = (timing.probe_period * 5, timing.sync_down * 3);
        Self {
            failed_dials: streaks(time_to_suspect, UNLINKED_CHECKS),
            unreached_master: streaks(time_to_suspect, UNLINKED_CHECKS),
            unheard_by_gossip: streaks(time_to_find, UNLINKED_CHECKS),
            leaderless: 0,
            loss: None,
        }
    }

    /// Returns the symptoms of the network, and the linked nodes that gossip does not reach.
    pub(super) fn update(&mut self, seen: &Observation<'_>) -> (Symptoms, WithoutGossip) {
        self.leaderless = if seen.status.master_fresh { 0 } else { self.leaderless.saturating_add(1) };
        let faults = self.link_faults(seen);
        // Only one failing link is published with its cause. The link to the master is preferred.
        let to_master = seen.view.master.and_then(|(_, master)| faults.get_key_value(&master));
        let symptoms = Symptoms {
            link: to_master.or_else(|| faults.first_key_value()).map(|(&node, &fault)| FailingLink { node, fault }),
            unlinked_voters: unlinked_voters(seen.status, &faults),
            loss: self.loss(seen.troubles.loss),
            cut_off_from: self.cut_off_from(seen),
            other_history: seen.troubles.other_histories.first().map(|process| (process.node, process.addr)),
            is_leaderless: seen.status.part == Part::Voter && self.leaderless >= LEADERLESS_CHECKS,
            ..Symptoms::default()
        };
        (symptoms, self.without_gossip(seen))
    }

    /// Returns the nodes to which the links fail, each with the cause.
    fn link_faults(&mut self, seen: &Observation<'_>) -> BTreeMap<NodeId, LinkFault> {
        let dials = &seen.troubles.dials;
        // The members are visited only if a dial has failed, because a large cluster has thousands.
        let members = (!dials.is_empty()).then(|| seen.view.active()).into_iter().flatten();
        let failed_dials = members.filter(|member| dials.contains_key(&member.link) && seen.lacks_link_to(member));
        let lasting = self.failed_dials.update(failed_dials.map(process_and_liveness));

        // The links report their own repeated failures. Add the members that cannot even be dialled.
        let mut faults = seen.troubles.failing.clone();
        for node in lasting {
            let address = seen.view.members[&node].link;
            faults.insert(node, dials[&address]);
        }
        faults
    }

    /// Returns the master if it works according to gossip, but this node has had no link to it for some time.
    fn cut_off_from(&mut self, seen: &Observation<'_>) -> Option<NodeId> {
        let announced = seen.view.master.and_then(|(_, master)| seen.view.members.get(&master));
        let works = |master: &Member| {
            master.state.is_active() && part(master) == Part::Voter && !Symptoms::from_tags(&master.tags).is_leaderless
        };
        let unreached =
            announced.filter(|master| !seen.status.master_fresh && works(master) && seen.lacks_link_to(master));
        self.unreached_master.update(unreached.map(process_and_liveness)).pop()
    }

    /// Returns the nodes that have had a link for some time, although gossip does not reach them.
    fn without_gossip(&mut self, seen: &Observation<'_>) -> WithoutGossip {
        let is_missed = |peer: &&Peer| {
            seen.view.members.get(&peer.node).is_none_or(|member| member.state == MemberState::Unreachable)
        };
        let missed: BTreeMap<NodeId, &Peer> =
            seen.links.iter().filter(is_missed).map(|peer| (peer.node, peer)).collect();
        let lasting = self.unheard_by_gossip.update(missed.values().map(|peer| ((peer.node, peer.incarnation), true)));
        lasting.into_iter().map(|node| (node, missed[&node].addr)).collect()
    }

    /// Returns the loss to publish. If several links lose about the same share, it keeps naming the same one.
    fn loss(&mut self, found: Option<PacketLoss>) -> Option<PacketLoss> {
        // `with_hysteresis` returns the earlier value unless the two differ by more than a factor of 1.5.
        let is_close = |earlier: &PacketLoss, found: PacketLoss| {
            with_hysteresis(Some(earlier.percent.into()), found.percent.into()) == u32::from(earlier.percent)
        };
        self.loss = found.map(|found| self.loss.filter(|earlier| is_close(earlier, found)).unwrap_or(found));
        self.loss
    }
}

impl Observation<'_> {
    /// Returns true if the member belongs to this cluster and is not linked.
    fn lacks_link_to(&self, member: &Member) -> bool {
        foreign_cluster(member, self.status.cluster).is_none() && self.links.iter().all(|peer| peer.node != member.node)
    }
}

/// Returns the value of [`Symptoms::unlinked_voters`]. The leader publishes the voters that it does not hear instead. A
/// link that was dropped silently does not count, because its replacement works.
fn unlinked_voters(status: &Status, faults: &BTreeMap<NodeId, LinkFault>) -> VoterList {
    let is_follower = status.part == Part::Voter && status.role != Role::Leader;
    let is_unlinked = |voter: &NodeId| is_follower && faults.get(voter).is_some_and(|it| *it != LinkFault::Dropped);
    voter_list(status.voters.iter().copied().filter(is_unlinked))
}

/// Returns the process of a member, and true if gossip lists it as alive. A suspected member may be dead.
fn process_and_liveness(member: &Member) -> (VoterProcess, bool) {
    ((member.node, member.incarnation), member.state == MemberState::Alive)
}

impl Streaks {
    /// Records the processes for which the condition holds, and returns the nodes for which it has held long enough. If
    /// the flag of a process is false, this check neither extends nor ends its streak.
    fn update(&mut self, found: impl IntoIterator<Item = (VoterProcess, bool)>) -> Vec<NodeId> {
        let count = |(process, extends): (VoterProcess, bool)| {
            (process, self.counts.get(&process).copied().unwrap_or(0).saturating_add(extends.into()))
        };
        self.counts = found.into_iter().map(count).collect();
        self.counts.iter().filter(|(_, count)| **count >= self.reported_from).map(|((node, _), _)| *node).collect()
    }
}

/// The number of checks without a master after which a voter says so. An ordinary election is shorter.
const LEADERLESS_CHECKS: u32 = 3;

/// The smallest number of checks for which links and gossip must disagree. A master that has lost its quorum must have
/// the time to say so: [`LEADERLESS_CHECKS`], the pause between two changes of its tags, and the spread of gossip.
const UNLINKED_CHECKS: u32 = 10;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tenure_actors::links::LinkRole;
    use tenure_protocol::{Epoch, Incarnation, Nanos};

    use super::*;
    use crate::cluster::member_tags::PART;
    use crate::cluster::reach::tests::address;

    /// The worker 4 in a cluster of 250 nodes, with the master 1 and the voters 2 and 3.
    struct Bench {
        check: NetworkCheck,
        status: Status,
        view: View,
        links: Vec<Peer>,
        troubles: Troubles,
    }

    impl Bench {
        fn new() -> Self {
            let member = |number: u64| Member {
                node: NodeId(number),
                incarnation: Incarnation(1),
                addr: address(number),
                link: address(number),
                state: MemberState::Alive,
                since: Nanos(0),
                tags: Arc::new(
                    (number <= 3).then(|| (PART.to_owned(), tenure_membership::VOTER.to_owned())).into_iter().collect(),
                ),
                rtt: None,
            };
            let members =
                (1..=250).filter(|number| *number != 4).map(|number| (NodeId(number), member(number))).collect();
            let master = Some((Epoch(2), NodeId(1)));
            let peer = |number| Peer {
                node: NodeId(number),
                incarnation: Incarnation(1),
                role: LinkRole::Node,
                generation: 1,
                addr: address(number),
            };
            Self {
                check: NetworkCheck::new(Profile::LAN),
                status: Status { master_fresh: true, ..Status::default() },
                view: View { version: 1, me: member(4), members, master, is_connected: true },
                links: (1..=3).map(peer).collect(),
                troubles: Troubles::default(),
            }
        }

        fn without_link_to_master(fault: LinkFault) -> Self {
            let mut bench = Self::new();
            bench.links.remove(0);
            bench.troubles.dials.insert(address(1), fault);
            bench.status.master_fresh = false;
            bench
        }

        fn master(&mut self) -> &mut Member {
            self.view.members.get_mut(&NodeId(1)).unwrap()
        }

        fn after(&mut self, checks: usize) -> (Symptoms, WithoutGossip) {
            let Self { check, status, view, links, troubles } = self;
            (1..checks).for_each(|_| drop(check.update(&Observation { status, view, links, troubles })));
            check.update(&Observation { status, view, links, troubles })
        }

        fn is_quiet_after(&mut self, checks: usize) -> bool {
            self.after(checks) == (Symptoms::default(), WithoutGossip::new())
        }
    }

    #[test]
    fn a_worker_of_a_large_cluster_has_no_symptoms_even_without_a_master() {
        let mut bench = Bench::new();
        assert!(bench.is_quiet_after(100));
        bench.status.master_fresh = false;
        assert!(bench.is_quiet_after(100));
        bench.status.part = Part::Voter;
        assert!(bench.after(1).0.is_leaderless);
    }

    #[test]
    fn a_node_that_cannot_dial_the_working_master_is_cut_off() {
        let mut bench = Bench::without_link_to_master(LinkFault::Unanswered);
        assert!(bench.is_quiet_after(9));
        let link = Some(FailingLink { node: NodeId(1), fault: LinkFault::Unanswered });
        let expected = Symptoms { link, cut_off_from: Some(NodeId(1)), ..Symptoms::default() };
        assert_eq!(bench.after(1).0, expected);
        bench.master().state = MemberState::Suspect;
        assert_eq!(bench.after(1).0, expected, "the cut also makes some probes fail");
    }

    #[test]
    fn a_master_that_has_lost_its_quorum_leaves_only_the_failing_link() {
        let mut bench = Bench::without_link_to_master(LinkFault::Handshake);
        Arc::make_mut(&mut bench.master().tags).extend(Symptoms { is_leaderless: true, ..Symptoms::default() }.tags());
        let link = Some(FailingLink { node: NodeId(1), fault: LinkFault::Handshake });
        assert_eq!(bench.after(10).0, Symptoms { link, ..Symptoms::default() });
    }

    #[test]
    fn a_follower_names_every_voter_to_which_its_link_is_broken() {
        let mut bench = Bench::new();
        (bench.status.part, bench.status.voters) = (Part::Voter, (1..=5).map(NodeId).collect());
        let faults = [(2, LinkFault::Stalled), (3, LinkFault::Dropped), (5, LinkFault::Closed), (9, LinkFault::Closed)];
        bench.troubles.failing = faults.map(|(node, fault)| (NodeId(node), fault)).into();
        assert_eq!(bench.after(1).0.unlinked_voters, voter_list([NodeId(2), NodeId(5)].into_iter()));
        bench.status.role = Role::Leader;
        assert_eq!(bench.after(1).0.unlinked_voters, VoterList::default());
    }

    #[test]
    fn a_node_that_restarts_or_dies_raises_no_alarm() {
        let mut bench = Bench::without_link_to_master(LinkFault::Refused);
        for incarnation in 2..9 {
            bench.master().incarnation = Incarnation(incarnation);
            assert!(bench.is_quiet_after(9));
        }
        for state in [MemberState::Suspect, MemberState::Unreachable, MemberState::Left] {
            bench.master().state = state;
            assert!(bench.is_quiet_after(100));
        }
    }

    #[test]
    fn a_lasting_link_to_a_node_that_gossip_misses_shows_blocked_udp() {
        let mut bench = Bench::new();
        bench.master().state = MemberState::Unreachable;
        bench.view.members.remove(&NodeId(2));
        assert!(bench.is_quiet_after(14));
        assert_eq!(bench.after(1).1, [1, 2].map(|number| (NodeId(number), address(number))).into());
    }
}
