//! Requests to the master for the reasons why tasks wait.

use super::Replica;
use super::batch::WaitingRequest;
use crate::client::Denied;
use crate::effects::{Effects, LocalInput};
use crate::master;
use crate::types::TaskId;
use crate::waits::TaskWait;
use tenure_state::Answer;

impl Replica {
    /// Passes the tasks to this node's master, with the facts that only the state has.
    pub(super) fn ask_master(&mut self, waiter: WaitingRequest, tasks: &[TaskId], effects: &mut Effects) {
        if self.explaining.len() >= QUESTIONS_MAX {
            return self.respond(waiter, Err(Denied::Busy), effects);
        }
        let (context, tasks) = (self.context(), self.state.pending_tasks(tasks));
        self.explaining.insert(context, waiter);
        effects.local.push(LocalInput::Master(master::Input::Explain { context, tasks }));
    }

    pub(super) fn on_explained(&mut self, context: u64, waits: Option<Vec<TaskWait>>, effects: &mut Effects) {
        if let Some(waiter) = self.explaining.remove(&context) {
            self.respond(waiter, waits.map(Answer::Waits).ok_or(Denied::NotMaster), effects);
        }
    }
}

/// The number of requests that may wait for the master. More would delay its grants.
const QUESTIONS_MAX: usize = 8;
