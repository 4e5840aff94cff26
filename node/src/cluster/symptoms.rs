//! Symptoms: faults of a node's disk, process or links that do not stop the node, so that gossip still lists it as
//! alive. Examples are a slow disk and a link that keeps failing.
//!
//! `self_check` finds them, and they travel as gossip tags with the other alarms. The log, the list of problems and the
//! errors of a node without a master all describe them in the words of this module.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use tenure_actors::links::{FailingLink, LinkFault, PacketLoss};
use tenure_api::parse::duration_text;
use tenure_protocol::NodeId;
use tenure_state::MAX_VOTERS;

/// The symptoms of one node. A healthy node has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Symptoms {
    /// The state of the disk under the data directory, if it is slow.
    pub(crate) disk: Option<SlowDisk>,
    /// The time by which the timers of the process keep being late, in milliseconds.
    pub(crate) late_ms: Option<u32>,
    /// A link that keeps failing, or cannot be opened.
    pub(crate) link: Option<FailingLink>,
    /// Set by a voter that is not the leader: all other voters to which its links fail. They decide whether the voters
    /// could elect a master without the present one.
    pub(crate) unlinked_voters: VoterList,
    /// The link with the heaviest packet loss.
    pub(crate) loss: Option<PacketLoss>,
    /// The working master that this node cannot reach.
    pub(crate) cut_off_from: Option<NodeId>,
    /// The node id and the address of a process with another history of the cluster.
    pub(crate) other_history: Option<(NodeId, SocketAddr)>,
    /// True if this node is a voter and has known no working master for some seconds. Gossip keeps naming the last
    /// master, so other nodes need this to tell an outage from their own isolation.
    pub(crate) is_leaderless: bool,
}

/// Some of the other voters, at the beginning of an array, so that [`Symptoms`] can be copied.
pub(crate) type VoterList = [Option<NodeId>; MAX_VOTERS - 1];

/// Returns a list of the first voters that fit.
pub(crate) fn voter_list(mut voters: impl Iterator<Item = NodeId>) -> VoterList {
    std::array::from_fn(|_| voters.next())
}

/// A disk that delays the log or the node's commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlowDisk {
    /// A commit takes about this many milliseconds.
    Takes(u32),
    /// A commit has not finished for several seconds.
    Hangs,
}

impl Symptoms {
    /// Reads the symptoms in the tags of a node.
    pub(crate) fn from_tags(tags: &BTreeMap<String, String>) -> Self {
        // The value of a tag about a link has the form `NODE.DETAIL`.
        let node_and_detail = |tag: &str| {
            let (node, rest) = tags.get(tag)?.split_once('.')?;
            Some((parse_node(node)?, rest))
        };
        let fault = |word: &str| LinkFault::ALL.into_iter().find(|fault| fault.as_str() == word);
        let disk =
            |text: &String| if text == HANGS { Some(SlowDisk::Hangs) } else { text.parse().ok().map(SlowDisk::Takes) };
        Self {
            disk: tags.get(SLOW).and_then(disk),
            late_ms: tags.get(LATE).and_then(|ms| ms.parse().ok()),
            link: node_and_detail(LINK).and_then(|(node, word)| Some(FailingLink { node, fault: fault(word)? })),
            unlinked_voters: voter_list(
                tags.get(UNLINKED).into_iter().flat_map(|list| list.split(',')).filter_map(parse_node),
            ),
            loss: node_and_detail(LOSS)
                .and_then(|(node, percent)| Some(PacketLoss { node, percent: percent.parse().ok()? })),
            cut_off_from: tags.get(CUT).and_then(|node| parse_node(node)),
            other_history: node_and_detail(HISTORY).and_then(|(node, addr)| Some((node, addr.parse().ok()?))),
            is_leaderless: tags.contains_key(LEADERLESS),
        }
    }

    /// Returns the tags that carry the symptoms.
    pub(crate) fn tags(self) -> impl Iterator<Item = (String, String)> {
        let disk = |disk| match disk {
            SlowDisk::Takes(ms) => ms.to_string(),
            SlowDisk::Hangs => HANGS.to_owned(),
        };
        let unlinked = Vec::from_iter(self.unlinked_voters.iter().flatten().map(NodeId::to_string));
        let all = [
            (SLOW, self.disk.map(disk)),
            (LATE, self.late_ms.map(|ms| ms.to_string())),
            (LINK, self.link.map(|FailingLink { node, fault }| format!("{node}.{}", fault.as_str()))),
            (UNLINKED, (!unlinked.is_empty()).then(|| unlinked.join(","))),
            (LOSS, self.loss.map(|PacketLoss { node, percent }| format!("{node}.{percent}"))),
            (CUT, self.cut_off_from.map(|node| node.to_string())),
            (HISTORY, self.other_history.map(|(node, addr)| format!("{node}.{addr}"))),
            (LEADERLESS, self.is_leaderless.then(String::new)),
        ];
        all.into_iter().filter_map(|(tag, value)| Some((tag.to_owned(), value?)))
    }

    /// Returns the remedy for the node `name` with these symptoms, which cannot reach the master.
    pub(crate) fn cut_off_hint(self, name: &str, master: &str) -> String {
        let (name, master) = (name.escape_debug(), master.escape_debug());
        match self.link.filter(|link| Some(link.node) == self.cut_off_from).map(|link| link.fault) {
            None | Some(LinkFault::Unanswered | LinkFault::Refused) => format!(
                "allow TCP between {name} and the --listen port of {master}; until then, `tenure master transfer` \
                 helps if {name} reaches the new master"
            ),
            Some(fault) => format!("repair the link from {name} to {master}: {}", link_hint(fault)),
        }
    }

    /// Describes the symptoms of the node `name`. Each kind of symptom has a fixed position in the result.
    pub(crate) fn in_words(self, name: &str, name_of: impl Fn(NodeId) -> String) -> [Option<String>; 6] {
        [
            self.disk.map(|disk| slow_disk(name, disk)),
            self.late_ms.map(|ms| late_timers(name, ms)),
            self.link.map(|link| failing_link(name, &name_of(link.node), link.fault)),
            self.loss.map(|loss| packet_loss(name, &name_of(loss.node), loss.percent)),
            self.cut_off_from.map(|master| cut_off(name, &name_of(master))),
            self.other_history.map(|(node, addr)| other_history(name, &name_of(node), addr)),
        ]
    }
}

fn parse_node(text: &str) -> Option<NodeId> {
    u64::from_str_radix(text, 16).ok().map(NodeId)
}

/// Describes a slow disk.
pub(crate) fn slow_disk(name: &str, disk: SlowDisk) -> String {
    let name = name.escape_debug();
    match disk {
        SlowDisk::Takes(ms) => format!("the disk of {name} is slow: a commit takes about {}", ms_text(ms)),
        SlowDisk::Hangs => format!("the disk of {name} hangs: a commit has not finished for several seconds"),
    }
}

/// Describes a process whose timers are late.
pub(crate) fn late_timers(name: &str, ms: u32) -> String {
    format!("{} gets too little CPU time: its timers are about {} late", name.escape_debug(), ms_text(ms))
}

/// Describes a link that fails.
pub(crate) fn failing_link(name: &str, peer: &str, fault: LinkFault) -> String {
    let verb = if fault == LinkFault::Dropped { "has failed" } else { "keeps failing" };
    format!("the link from {} to {} {verb}: {fault}", name.escape_debug(), peer.escape_debug())
}

/// Describes a link that loses packets.
pub(crate) fn packet_loss(name: &str, peer: &str, percent: u8) -> String {
    format!("about {percent} % of the packets from {} to {} are lost", name.escape_debug(), peer.escape_debug())
}

/// Describes a node that cannot reach the master.
pub(crate) fn cut_off(name: &str, master: &str) -> String {
    format!("{} cannot reach the master {}, so it runs no tasks", name.escape_debug(), master.escape_debug())
}

/// Describes a process at `addr` that runs as the node `peer`, and has another history than the node `name`.
pub(crate) fn other_history(name: &str, peer: &str, addr: SocketAddr) -> String {
    let (name, peer) = (name.escape_debug(), peer.escape_debug());
    format!("{name} refuses {peer} at {addr}, which has another history of this cluster: disks were cloned or restored")
}

/// Returns the remedy for a link that fails.
pub(crate) fn link_hint(fault: LinkFault) -> &'static str {
    match fault {
        LinkFault::Unanswered | LinkFault::Refused => {
            "both nodes run, so allow TCP on the port of `tenure node --listen` in the firewalls between them, and \
             check `tenure node --advertise`"
        }
        LinkFault::Handshake => {
            "check the MTU between both nodes, because large packets may be lost; then check proxies, and the load of \
             the second node"
        }
        LinkFault::Dropped => {
            "look for a NAT, firewall or load balancer between both nodes that has lost the state of its connections; \
             if it happens again, check the MTU"
        }
        LinkFault::Stalled => "check the MTU between both nodes, and their network interfaces",
        LinkFault::Closed | LinkFault::Invalid => "read the logs of both nodes, and check the proxies between them",
        LinkFault::Clock => {
            "set the clocks of both nodes, which may differ by an hour at most, and renew an expired --tls-cert"
        }
        LinkFault::Untrusted => {
            "the log of the first node has the reason; compare the secrets and certificates of both nodes, or their \
             users if they have no secret"
        }
        LinkFault::OtherNode => {
            "check `tenure node --advertise` on the second node; the first one logs which node answers"
        }
        LinkFault::OtherHistory => OTHER_HISTORY_HINT,
        LinkFault::Copy => {
            "stop the process that runs on a copy of a data directory; the logs of both nodes name its address"
        }
    }
}

fn ms_text(ms: u32) -> String {
    duration_text(Duration::from_millis(ms.into()))
}

/// The remedy for a slow disk.
pub(crate) const SLOW_DISK_HINT: &str = "check the disk of its data directory for errors, other heavy writers and \
     exhausted IOPS or burst credit; the node catches up automatically when its disk recovers";

/// The remedy for two histories of one cluster.
pub(crate) const OTHER_HISTORY_HINT: &str = "keep all data directories; stop the nodes that run on cloned disks, as in \
     a drill; if voters were restored from disk snapshots, stop all nodes, and use `tenure node recover` on one \
     directory; a restored one lacks acknowledged writes, even if its last entry is the newest";

// The names of the tags, except for `HANGS`, which is a value of the tag `SLOW`.
const SLOW: &str = "slow";
const HANGS: &str = "hangs";
const LATE: &str = "late";
const LINK: &str = "link";
const UNLINKED: &str = "unlinked";
const LOSS: &str = "loss";
const CUT: &str = "cut";
const HISTORY: &str = "history";
const LEADERLESS: &str = "leaderless";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symptoms_travel_as_tags() {
        let node = NodeId(0xbeef);
        for (fault, disk) in LinkFault::ALL.into_iter().zip([SlowDisk::Hangs, SlowDisk::Takes(700)].into_iter().cycle())
        {
            let symptoms = Symptoms {
                disk: Some(disk),
                late_ms: Some(300),
                link: Some(FailingLink { node, fault }),
                unlinked_voters: voter_list([node, NodeId(7)].into_iter()),
                loss: Some(PacketLoss { node, percent: 20 }),
                cut_off_from: Some(node),
                other_history: Some((node, ([127, 0, 0, 1], 7400).into())),
                is_leaderless: true,
            };
            assert_eq!(Symptoms::from_tags(&symptoms.tags().collect()), symptoms);
        }
        assert_eq!(Symptoms::default().tags().count(), 0);
    }

    #[test]
    fn the_remedy_for_a_cut_off_node_follows_the_cause() {
        let hint = |fault| {
            let (link, cut_off_from) = (Some(FailingLink { node: NodeId(1), fault }), Some(NodeId(1)));
            Symptoms { link, cut_off_from, ..Symptoms::default() }.cut_off_hint("n4", "n1")
        };
        assert!(hint(LinkFault::Unanswered).starts_with("allow TCP"));
        assert!(hint(LinkFault::Clock).contains("set the clocks") && !hint(LinkFault::Clock).contains("TCP"));
    }

    #[test]
    fn values_of_a_later_release_are_ignored() {
        for value in ["", ".", "x", "a.new-fault", "a.999", "-1", "99999999999999999999"] {
            let tags = [SLOW, LATE, LINK, UNLINKED, LOSS, CUT, HISTORY].map(|tag| (tag.to_owned(), value.to_owned()));
            assert_eq!(Symptoms::from_tags(&tags.into()), Symptoms::default(), "{value}");
        }
    }
}
