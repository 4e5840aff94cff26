//! The master: the scheduler, which grants task attempts to workers and takes back the attempts that are lost.
//!
//! # The path of one task
//!
//! Suppose that a client submits a task of the kind `train` (its task type) that asks for 4 CPUs.
//!
//! 1. **Queue** (`live_tasks`). Once the submission is applied and nothing holds the task back, it is *ready*. It waits
//!    in the queue of its *task class*: the tasks that have the same requirements (kind, labels, resources and a few
//!    more) and avoid the same workers.
//! 2. **Order** (`order`). At the end of a step in which something has changed, the master runs a *placement*
//!    (`placement`), one pass over the ready tasks. It takes the highest priority first. Among equal priorities it
//!    takes the submitter and then the tenant with the smallest share of the cluster, and then the oldest task.
//! 3. **Filter** (`filter`). An index (`offer_index`) suggests workers, and the filter accepts or rejects each one. For
//!    our task, a worker needs a handler for `train`, a free slot, and 4 free CPUs that are not reserved for another
//!    task. A rejection has a reason, which `explanation` reports to a user who asks why the task waits.
//! 4. **Rank** (`candidates`). Among the accepted workers, the master prefers those on which the task and similar tasks
//!    have not failed. A task with resources then goes to the worker that it fits most tightly, and any other task to
//!    the least loaded worker.
//! 5. **Reservation** (`resources`). If no worker has 4 free CPUs, the task stays in its queue, and the placement
//!    continues with the next class. Smaller tasks could now take every CPU as soon as it is free. So when one of them
//!    is about to overtake our task, the master instead reserves that worker's CPUs for it until 4 are free. Such a
//!    reservation is called an *earmark*.
//! 6. **Grant** (`decisions`, `ledger`). The master counts the slot and the CPUs as taken, and proposes the grant to
//!    the log. Applying the entry checks the grant again, and gives the attempt its fencing token.
//! 7. **Dispatch** (`attempts`). The master sends the attempt to the worker. The result frees the slot and the CPUs. If
//!    the attempt fails or is lost and the task may be retried, the task returns to step 1 with a *failure history*,
//!    which steers it away from that worker.
//!
//! `shortcuts` describes three ways in which a task can save the time of one commit on this path.
//!
//! # The life of a master
//!
//! 1. The master exists only while its node is the leader. It starts with a copy of the state when the first entry of
//!    the epoch is applied.
//! 2. It proposes every decision to the log, together with all preconditions. A decision takes effect when its entry is
//!    applied.
//! 3. It follows the changes that later entries make, and is dropped when leadership ends (F7 in
//!    `docs/internals/rules.md`).
//!
//! Because the replicated state checks every decision, the master needs neither a clock nor a lease for safety, and an
//! outdated decision does no harm.
//!
//! # Invariants
//!
//! * An attempt is dispatched only after its grant was applied.
//! * Inputs of another epoch change nothing.
//! * A broken link never takes an attempt from a worker that may have received it. Evidence that the worker has died
//!   takes back its at-least-once attempts immediately. At-most-once attempts end only with the session, or if they
//!   certainly never started (D5, F8).
//! * The number of pending decisions is bounded. A decision that does not fit is made again later.

mod adoption;
mod attempts;
mod candidates;
mod clock;
mod decisions;
mod explanation;
mod faults;
mod filter;
mod jobs;
mod ledger;
mod live_tasks;
mod machine;
mod message;
mod offer_index;
mod offers;
mod order;
mod outside;
mod placement;
mod resources;
mod sessions;
mod shortcuts;
mod stops;
mod turns;
mod worker_searches;
mod worker_state;
mod worker_table;

pub use message::{Grant, IncomingTask, Input, Lease, ToWorker, WorkerRenewal};
pub(crate) use shortcuts::may_grant_early;

use std::collections::BTreeMap;

use machine::Master;

use crate::effects::{Effects, LocalInput};
use crate::profile::Profile;
use crate::replica;
use crate::types::{Epoch, Incarnation, Nanos, NodeId};
use crate::waits::{PendingTask, TaskWait};
use tenure_state::MasterView;
use tenure_state::bounds::MAX_NODES;

/// The state machine that every node runs. It holds a `Master` while this node leads, and passes the inputs on to it.
/// At all times, it tracks the links and the nodes that seem to be dead, because a new master needs them from its
/// start.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Mastership {
    node: NodeId,
    profile: Profile,
    /// Links to other nodes. This node needs no link to itself.
    links: BTreeMap<NodeId, Incarnation>,
    /// Incarnations that seem to be dead. A new link removes the node from this list.
    dead: BTreeMap<NodeId, Incarnation>,
    master: Option<Master>,
}

impl Mastership {
    /// Starts without a master.
    #[must_use]
    pub fn new(node: NodeId, profile: Profile) -> Self {
        Self { node, profile, links: BTreeMap::new(), dead: BTreeMap::new(), master: None }
    }

    /// Handles one input and adds the resulting effects to `effects`.
    pub fn step(&mut self, now: Nanos, input: Input, effects: &mut Effects) {
        if let Some(master) = &mut self.master {
            // A long gap since the previous step tells the master that this process was frozen.
            master.note_step(now);
        }
        self.on_input(now, input, effects);
        if let Some(master) = &mut self.master {
            // Turn the facts that the input has recorded into one proposal, and send the messages that are due.
            master.decide(now, effects);
        }
    }

    fn on_input(&mut self, now: Nanos, input: Input, effects: &mut Effects) {
        match input {
            // This node has become master. `view` is its copy of the state.
            Input::Begin(view) => self.on_begin(now, *view, effects),
            Input::End { epoch } => self.on_end(epoch, effects),
            // Leadership is being transferred. The replica waits for the confirmation that the master has stopped.
            Input::Surrender { epoch } => {
                self.on_end(epoch, effects);
                effects.local.push(LocalInput::Replica(replica::Input::Surrendered { epoch }));
            }
            Input::LinkUp { node, incarnation } => self.on_link_up(node, incarnation, effects),
            Input::LinkDown { node, incarnation } => self.on_link_down(node, incarnation),
            // Evidence suggests that a node has died. A proof is certain: the kernel has reported that the process with
            // this session has ended.
            Input::Evidence { node, incarnation } => self.on_evidence(now, node, incarnation, effects),
            Input::Proof { session } => {
                if let Some(master) = &mut self.master {
                    master.on_proof(now, session, effects);
                }
            }
            // A congested link has dropped a dispatch. `Writable` follows when that link has room again.
            Input::Unsent { node, task, fence } => {
                if let Some(master) = &mut self.master {
                    master.on_unsent(node, task, fence);
                }
            }
            Input::Writable { node } => {
                if let Some(master) = &mut self.master {
                    master.on_writable(node, effects);
                    // The external workers at that node are reached through the same link.
                    master.outside_at(node).into_iter().for_each(|worker| master.on_writable(worker, effects));
                }
            }
            // A message from the worker of a node. With `Outside`, a node relays one for an external worker.
            Input::Message { from, incarnation, message } => {
                if self.is_linked(from, incarnation)
                    && let Some(master) = &mut self.master
                {
                    master.on_message(now, from, incarnation, message, effects);
                }
            }
            Input::Outside { from, incarnation, message } => {
                if self.is_linked(from, incarnation)
                    && let Some(master) = &mut self.master
                {
                    master.on_outside(now, from, message, effects);
                }
            }
            // Results of attempts that have arrived together. Handled in one step, they share one log entry.
            Input::Results(results) => results.into_iter().for_each(|result| self.on_input(now, result, effects)),
            // The next four inputs come from this node's replica. First, the changes that log entries have made.
            Input::Applied { epoch, time, waiting, changes } => {
                if let Some(master) = self.master_in(epoch) {
                    master.on_applied(now, time, *waiting, changes, effects);
                }
            }
            // The response to the master's request to renew the sessions of workers.
            Input::Renewed { epoch, leases } => {
                if let Some(master) = self.master_in(epoch) {
                    leases.into_iter().for_each(|(renewal, lease)| master.on_renewed(now, renewal, lease, effects));
                }
            }
            // These tasks are about to enter the log, and the master may grant them in the same entry.
            Input::Submitting { epoch, tasks } => {
                if let Some(master) = self.master_in(epoch) {
                    master.on_submitting(now, tasks, effects);
                }
            }
            // Proposals of the master were dropped, so it has to decide again.
            Input::Dropped { epoch } => {
                if let Some(master) = self.master_in(epoch) {
                    master.on_dropped(now);
                }
            }
            Input::Explain { context, tasks } => {
                let waits = self.explain(now, tasks);
                effects.local.push(LocalInput::Replica(replica::Input::Explained { context, waits }));
            }
            Input::Tick => {}
        }
    }

    /// Returns the reasons why these tasks wait, if this node is master.
    pub fn explain(&mut self, now: Nanos, tasks: Vec<PendingTask>) -> Option<Vec<TaskWait>> {
        Some(self.master.as_mut()?.explain(now, tasks))
    }

    /// Returns the time at which [`Input::Tick`] has something to do.
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        self.master.as_ref().map_or(Nanos::NEVER, Master::next_deadline)
    }

    /// Returns the epoch in which this node works as master.
    #[must_use]
    pub fn epoch(&self) -> Option<Epoch> {
        self.master.as_ref().map(Master::epoch)
    }

    fn on_begin(&mut self, now: Nanos, view: MasterView, effects: &mut Effects) {
        if self.epoch().is_some_and(|epoch| epoch >= view.epoch) {
            return;
        }
        let mut master = Master::new(self.node, self.profile, now, view, effects);
        for &node in self.links.keys() {
            master.on_link_up(node, effects);
        }
        for (&node, &incarnation) in &self.dead {
            master.on_evidence(now, node, incarnation, effects);
        }
        self.master = Some(master);
    }

    fn on_end(&mut self, epoch: Epoch, effects: &mut Effects) {
        if self.master_in(epoch).is_some() {
            self.master = None;
            effects.note(format!("this node is no longer master: epoch {epoch} has ended"));
        }
    }

    fn on_link_up(&mut self, node: NodeId, incarnation: Incarnation, effects: &mut Effects) {
        if node == self.node {
            return;
        }
        self.links.insert(node, incarnation);
        self.dead.remove(&node);
        if let Some(master) = &mut self.master {
            master.on_link_up(node, effects);
        }
    }

    fn on_link_down(&mut self, node: NodeId, incarnation: Incarnation) {
        if self.links.get(&node) != Some(&incarnation) {
            return;
        }
        self.links.remove(&node);
        if let Some(master) = &mut self.master {
            master.on_link_down(node);
        }
    }

    fn on_evidence(&mut self, now: Nanos, node: NodeId, incarnation: Incarnation, effects: &mut Effects) {
        // A link to that incarnation of the node, or to a newer one, shows that the node is alive.
        if node == self.node || self.links.get(&node).is_some_and(|&linked| linked >= incarnation) {
            return;
        }
        if !self.dead.contains_key(&node) && self.dead.len() >= DEAD_MAX {
            self.dead.pop_first();
        }
        self.dead.insert(node, incarnation);
        if let Some(master) = &mut self.master {
            master.on_evidence(now, node, incarnation, effects);
        }
    }

    fn master_in(&mut self, epoch: Epoch) -> Option<&mut Master> {
        self.master.as_mut().filter(|master| master.epoch() == epoch)
    }

    fn is_linked(&self, node: NodeId, incarnation: Incarnation) -> bool {
        node == self.node || self.links.get(&node) == Some(&incarnation)
    }
}

/// The number of dead incarnations that are remembered. Forgetting one costs only time, because its session expires.
const DEAD_MAX: usize = MAX_NODES;

/// Private facts of the master, for the tests in `crates/protocol/tests/protocol`. Nothing else uses this module.
#[doc(hidden)]
pub mod inspection {
    use std::time::Duration;

    use super::{Mastership, decisions, live_tasks};

    pub const READ_MAX: usize = live_tasks::READ_MAX;
    pub const TIMEOUT: Duration = live_tasks::TIMEOUT;
    pub const UNDER_WAY_MAX: usize = decisions::UNDER_WAY_MAX;

    /// Returns true if a new master has not yet read all tasks that had an attempt before.
    pub fn has_unread_tasks(mastership: &Mastership) -> bool {
        mastership.master.as_ref().is_some_and(|master| master.live_tasks.has_unread())
    }

    /// Returns the time to live of a node's session in a cluster of this many nodes, if this node is master.
    pub fn node_ttl(mastership: &Mastership, nodes: usize) -> Option<Duration> {
        mastership.master.as_ref().map(|master| master.node_ttl(nodes))
    }
}
