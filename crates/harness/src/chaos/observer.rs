//! The knowledge that a schedule gathers about the application: who leads, and which nodes do which work.
//!
//! A *leader* holds an election, a singleton or a lasting lock, and is unrelated to the leader in consensus. *Brief
//! work* is a task or any other lock. The cluster cannot tell a lock that stands for a leadership from one that is
//! taken for each request, so a lock counts as lasting if one grant of it has outlived half of a survey.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Held, Holder, ProcessId};

/// The conclusions from all readings of the holders.
#[derive(Debug, Default)]
pub(super) struct Observer {
    lasting_locks: BTreeSet<String>,
    /// The nodes that were seen with a grant, each with its brief work. `None` stands for all unknown nodes.
    work: BTreeMap<Option<usize>, BTreeSet<BriefWork>>,
    /// The processes that have held each leadership, in their order.
    leaders: BTreeMap<String, Vec<ProcessId>>,
    /// True if a process has got a leadership back from another one.
    pub(super) has_leader_returned: bool,
    /// The longest time to live of a holder's session.
    pub(super) longest_ttl: Duration,
}

/// A kind of grant that comes and goes, so that a pause must wait for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BriefWork {
    Lock,
    Task,
}

impl BriefWork {
    pub(super) fn of(holder: &Holder) -> Option<Self> {
        match holder.held {
            Held::Lock(_) => Some(Self::Lock),
            Held::Task => Some(Self::Task),
            Held::Leadership(_) | Held::Shard => None,
        }
    }
}

impl Observer {
    /// Takes a series of readings, and finds the lasting locks in it.
    pub(super) fn take_survey(&mut self, mut readings: Vec<Vec<Holder>>) {
        if let [earlier @ .., last] = &readings[..]
            && let Some(middle) = earlier.get(earlier.len() / 2)
        {
            for holder in last.iter().filter(|holder| middle.contains(holder)) {
                if let Held::Lock(name) = &holder.held {
                    self.lasting_locks.insert(name.clone());
                }
            }
        }
        readings.iter_mut().for_each(|holders| self.take(holders));
    }

    /// Takes one reading, and turns its lasting locks into leaderships.
    pub(super) fn take(&mut self, holders: &mut [Holder]) {
        for holder in holders {
            if let Held::Lock(name) = &holder.held
                && self.lasting_locks.contains(name)
            {
                holder.held = Held::Leadership(name.clone());
            }
            self.work.entry(holder.node).or_default().extend(BriefWork::of(holder));
            self.longest_ttl = self.longest_ttl.max(holder.ttl);
            if let (Held::Leadership(name), Some(_)) = (&holder.held, holder.node) {
                let leaders = self.leaders.entry(name.clone()).or_default();
                if leaders.last() != Some(&holder.process) {
                    self.has_leader_returned |= leaders.contains(&holder.process);
                    leaders.push(holder.process);
                }
            }
        }
    }

    /// Returns true if any holder was seen.
    pub(super) fn has_seen_holder(&self) -> bool {
        !self.work.is_empty()
    }

    /// Returns true if a holder was seen that is or may be on this node.
    pub(super) fn may_hold(&self, node: usize) -> bool {
        self.work.contains_key(&Some(node)) || self.work.contains_key(&None)
    }

    /// Returns the kinds of brief work that were seen on a node.
    pub(super) fn brief_work(&self, node: usize) -> BTreeSet<BriefWork> {
        self.work.get(&Some(node)).cloned().unwrap_or_default()
    }
}
