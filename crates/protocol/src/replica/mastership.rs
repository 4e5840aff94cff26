//! Start and stop of the master on this node, and leadership transfer.
//!
//! The master is a separate state machine, which the replica starts once this node leads and has applied the first
//! entry of its epoch. In a leadership transfer, consensus first asks the master to *surrender*, which means to stop.
//! If the transfer fails, the master *resumes*.
//!
//! # Invariants
//!
//! * The master is built from the applied state, once per epoch. If a leadership transfer is given up, it is built
//!   again.
//! * A leadership transfer continues only after the master has stopped (F6 in `docs/internals/rules.md`).

use super::Replica;
use super::batch::WaitingRequest;
use crate::effects::{Effects, LocalInput};
use crate::types::{Epoch, Nanos, NodeId};
use crate::{consensus, master};
use tenure_state::{Answer, Refused};

use super::Input;

impl Replica {
    /// Returns true if this leader has no master yet, and may start one.
    pub(super) fn may_begin_mastering(&self) -> bool {
        self.mastering.is_none() && self.consensus.is_at_work() && !self.is_below_floor()
    }

    /// Starts the master of this epoch with a copy of the applied state.
    pub(super) fn begin_mastering(&mut self, effects: &mut Effects) {
        let epoch = self.consensus.epoch();
        self.mastering = Some(epoch);
        let view = self.state.master_view(epoch);
        // The master's node keeps statistics about the times of tasks. They begin with the tasks that already run.
        self.task_times.begin(&view.tasks);
        effects.local.push(LocalInput::Master(master::Input::Begin(Box::new(view))));
        // Nodes without the log take no part in consensus, so all of them are told who the master is.
        self.announce_master(None, effects);
    }

    /// Handles an operator's request to transfer leadership. If it names another epoch, that leadership has already
    /// ended, and there is nothing to do. `waiter` is the request that awaits the response. The response only says that
    /// the transfer begins, and does not wait for its end.
    pub(super) fn on_hand_over(
        &mut self,
        now: Nanos,
        waiter: WaitingRequest,
        to: Option<NodeId>,
        epoch: Epoch,
        effects: &mut Effects,
    ) {
        let is_voter = |node: NodeId| self.consensus.conf().is_some_and(|conf| conf.voters.contains(&node));
        // Without a named target, consensus suggests one.
        let refusal = match to.or_else(|| self.consensus.transfer_target()) {
            // That leadership has ended, or the target leads already. The request succeeds without a transfer.
            _ if epoch != self.consensus.epoch() || to == Some(self.node) => None,
            None => Some("no other voter answers".to_owned()),
            Some(transfer_target) if !is_voter(transfer_target) => {
                Some(format!("{transfer_target} is not a voter: promote it first"))
            }
            Some(transfer_target) => {
                self.respond(waiter, Ok(Answer::Ok), effects);
                return self.on_transfer(now, Some(transfer_target), effects);
            }
        };
        let answer = refusal.map_or(Answer::Ok, |why| Answer::Refused(Refused::Invalid(why)));
        self.respond(waiter, Ok(answer), effects);
    }

    /// Asks consensus to transfer leadership to `to`, or else to a voter that consensus chooses.
    pub(super) fn on_transfer(&mut self, now: Nanos, to: Option<NodeId>, effects: &mut Effects) {
        let Some(to) = to.or_else(|| self.consensus.transfer_target_of(|node| self.departures.may_succeed(node)))
        else {
            return effects.note("no leadership transfer: no other voter has answered recently");
        };
        // `context` is a new number that identifies this request to consensus.
        let context = self.context();
        self.step_consensus(now, consensus::Input::Transfer { context, to }, effects);
    }

    /// Stops the master, which then confirms that it has stopped. If there is no master yet, the replica confirms it
    /// itself.
    pub(super) fn surrender(&mut self, epoch: Epoch, effects: &mut Effects) {
        let input = match self.mastering.take() {
            Some(_) => LocalInput::Master(master::Input::Surrender { epoch }),
            None => LocalInput::Replica(Input::Surrendered { epoch }),
        };
        effects.local.push(input);
    }

    /// Starts the master of this epoch again after a leadership transfer was aborted, if this leader has applied the
    /// first entry of its epoch.
    pub(super) fn resume(&mut self, effects: &mut Effects) {
        if self.may_begin_mastering() {
            self.begin_mastering(effects);
        }
    }
}
