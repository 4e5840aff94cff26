//! Faults that can give one cluster two histories or two dates: restored disks, clones from a drill, a first node that
//! is rebuilt, and wrong clocks.
//!
//! The oracle follows the real history. A host that runs on another one is *foreign*, and the other checks ignore it.
//! The law (I15) is that a node which can reach evidence of another history gives no wrong answer, and that the node
//! with the real data never gives up:
//!
//! * The other laws hold for all hosts that are not foreign, also for restored ones. So no entry is lost (I1), and no
//!   such host stops (I0).
//! * A foreign host gets no link to another host, and a second cluster yields to the first. No other node is refused.
//! * While only a minority of the clocks is wrong, the date in the log is right.
//!
//! # Invariants
//!
//! * These faults, and the messages about clocks, have their own random numbers. So they change no other seed.

pub mod swarm;

use std::collections::BTreeMap;

use tenure_protocol::durable::Durable;
use tenure_protocol::effects::{Event, LocalInput};
use tenure_protocol::message::Body;
use tenure_protocol::version::Version;
use tenure_protocol::{Incarnation, replica, route};
use tenure_state::dice::Dice;

use crate::checks::check::Verdict;
use crate::host::Part;
use crate::options::{MS, SECOND};
use crate::world::{Happening, World};

/// The copies of disks, and the settings of the law.
pub struct Histories {
    /// Random numbers.
    pub dice: Dice,
    /// True if at most a minority of the voters has wrong clocks, so that the date in the log is checked.
    pub checks_dates: bool,
    /// The copy of each host's disk.
    copies: BTreeMap<usize, Durable>,
}

impl Histories {
    pub fn new(seed: u64) -> Self {
        Self { dice: Dice(seed ^ 0xc10e_d15c), checks_dates: false, copies: BTreeMap::new() }
    }
}

impl World {
    /// Copies the synced data of a host, as a storage snapshot does.
    pub fn copy_disk(&mut self, at: usize) {
        self.histories.copies.insert(at, self.hosts[at].disk.copy());
    }

    /// Kills a host, and replaces its disk by the copy.
    pub fn restore_disk(&mut self, at: usize) {
        self.crash(at);
        self.tell(at, || "gets the copy of its disk".into());
        self.hosts[at].swap_disk(self.histories.copies[&at].clone());
    }

    /// Runs the copies as a cluster of their own behind a firewall, which gives them another history.
    pub fn run_drill(&mut self) -> Verdict {
        let mut drill = World::new(self.histories.dice.any(), self.options.clone(), self.setup.profile);
        drill.is_idle = true;
        for (&at, copy) in &self.histories.copies {
            (drill.hosts[at].is_foreign, drill.hosts[at].run) = (true, self.hosts[at].run);
            drill.hosts[at].swap_disk(copy.clone());
            drill.restart_in(at, 0);
        }
        drill.run_until(self.histories.dice.between(3 * SECOND, 10 * SECOND))?;
        self.histories.copies.iter_mut().for_each(|(&at, copy)| *copy = drill.hosts[at].disk.copy());
        Ok(())
    }

    /// Kills a host, and starts its clone from the drill in its place.
    pub fn start_clone(&mut self, at: usize) {
        self.restore_disk(at);
        self.hosts[at].is_foreign = true;
        self.restart_in(at, 0);
    }

    /// Kills a clone, and starts the real node again.
    pub fn end_clone(&mut self, at: usize) {
        self.crash(at);
        let host = &mut self.hosts[at];
        (host.disk, host.is_foreign) = (host.lost.pop().expect("the clone has displaced a disk").1, false);
        self.restart_in(at, 0);
    }

    /// Kills a node, and starts it with an empty disk and without a join list.
    pub fn rebuild(&mut self, at: usize) {
        self.crash(at);
        self.empty_disk(at);
        self.hosts[at].has_no_list = true;
        self.restart_in(at, 0);
    }

    /// Does what the links do before they admit a connection between two hosts. Returns true if it becomes a link.
    pub fn admit(&mut self, a: usize, b: usize) -> bool {
        let (foreign, real) = if self.hosts[a].is_foreign { (a, b) } else { (b, a) };
        let is_mixed = self.hosts[foreign].is_foreign != self.hosts[real].is_foreign;
        // A client has no address of a clone, and stays with its first cluster.
        let is_avoided = |at: usize| self.hosts[at].is_foreign || self.hosts[at].has_no_list;
        if [(a, b), (b, a)].into_iter().any(|(at, peer)| !self.hosts[at].is_node && is_avoided(peer)) {
            return false;
        }
        if is_mixed && self.hosts[foreign].has_no_list {
            self.claim(real, foreign);
            return false;
        }
        let history = |at: usize| self.hosts[at].replica().filter(|_| self.hosts[at].speaks >= Version::V12);
        let histories = history(a).zip(history(b)).map(|(one, other)| (one.history(), other.history()));
        let is_refused = histories.as_ref().is_some_and(|(one, other)| one.conflicts_with(other));
        match (is_refused, is_mixed) {
            (true, true) => self.show(real, || "refuses a node with another history".into()),
            (true, false) => self.judge(Err(format!("I15 one history conflicts with itself: {histories:?}"))),
            (false, true) => self.judge(Err(format!("I15 n{} has a link to a clone", real + 1))),
            (false, false) => {
                for (at, peer, history) in histories.into_iter().flat_map(|(of_a, of_b)| [(a, b, of_b), (b, a, of_a)]) {
                    self.hand_over_immediately(at, replica::Input::PeerHistory { node: self.hosts[peer].id, history });
                }
                for (at, peer) in [(a, b), (b, a)] {
                    if self.hosts[at].has_no_list && self.hosts[peer].cluster().is_some() {
                        self.hand_over_immediately(at, replica::Input::ClusterExists);
                    }
                }
            }
        }
        !is_refused && !is_mixed
    }

    /// Lets a holder of the log claim the address at which it has found a second cluster.
    fn claim(&mut self, holder: usize, at: usize) {
        let holds_log = self.hosts[holder].replica().is_some_and(|replica| replica.consensus().is_member());
        let Some(cluster) = self.hosts[holder].cluster().filter(|_| holds_log) else { return };
        self.step(at, LocalInput::Replica(replica::Input::Claimed { cluster }));
        if self.hosts[at].machines.is_some() {
            self.judge(Err(format!("I15 n{} continues as a second cluster", at + 1)));
        }
    }

    /// Gives the replica an input before all later ones from the links.
    fn hand_over_immediately(&mut self, at: usize, input: replica::Input) {
        self.hop(at, Part::Gateway, 0, LocalInput::Replica(input));
    }

    /// Sends a message about clocks over the link between two hosts.
    pub fn transmit_clock(&mut self, from: usize, to: usize, body: Body) {
        let (side, dice) = (self.net.side(from, to), &mut self.histories.dice);
        let Some(link) = side.link.filter(|_| side.cut.is_none() && !side.is_forgotten) else { return };
        if self.is_calm || !dice.happens(self.options.loss) {
            let due = self.time + dice.between(self.options.delay.0, self.options.delay.1);
            let local = route::receive(self.hosts[from].id, Incarnation(self.hosts[from].run), link.peer, body);
            self.queue.add(due, Happening::Input { at: to, run: link.peer_run, local });
        }
    }

    /// Marks a rebuilt node as foreign if it has created a cluster. Returns true if the host is foreign.
    pub fn note_foreign(&mut self, at: usize) -> bool {
        let host = &mut self.hosts[at];
        let genesis = host.replica().and_then(|replica| replica.founding().genesis());
        let has_founded = host.has_no_list && genesis.is_some_and(|genesis| genesis.voters == [host.id]);
        host.is_foreign |= has_founded;
        host.is_foreign
    }

    /// Handles an event of a foreign host, which runs no application.
    pub fn publish_foreign(&mut self, at: usize, event: &Event) {
        if let Event::Yielded { .. } = event {
            self.show(at, || "yields to the first cluster".into());
            self.crash(at);
        }
    }

    /// Checks that a real node has refused no linked peer, and that the date in the log is right.
    pub fn check_history(&mut self, at: usize) -> Verdict {
        if let Some(peer) = self.hosts[at].replica_mut().and_then(|replica| replica.take_other_histories().pop()) {
            return Err(format!("I15 n{} refuses the linked {peer}", at + 1));
        }
        let Some(date) = self.histories.checks_dates.then(|| self.check.oracle.state.date()).flatten() else {
            return Ok(());
        };
        // The usual clocks differ by a few seconds, and the date stands still while there is no leader.
        let right = self.hosts[0].usual_date(self.time);
        let is_right = (right.0 - 60 * SECOND / MS..right.0 + 10 * SECOND / MS).contains(&date.0);
        if is_right { Ok(()) } else { Err(format!("I15 the log has the date {date} at {right}")) }
    }
}
