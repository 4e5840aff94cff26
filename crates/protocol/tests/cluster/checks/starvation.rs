//! The law against starvation: the oldest waiting task starts soon, whatever arrives after it.
//!
//! It needs a cluster without faults, tasks that fit, and attempts that end within a few seconds.

use tenure_protocol::TaskId;

use crate::checks::check::Verdict;
use crate::options::SECOND;

/// The oldest waiting task, and the time since which it is the oldest.
#[derive(Default)]
pub struct OldestTask(Option<(TaskId, u64)>);

impl OldestTask {
    pub fn follow(&mut self, oldest: Option<TaskId>, now: u64) -> Verdict {
        self.0 = oldest.map(|task| self.0.filter(|known| known.0 == task).unwrap_or((task, now)));
        let starved = self.0.filter(|&(_, since)| now - since > WAIT_MAX);
        starved.map_or(Ok(()), |(task, _)| Err(format!("M9 later tasks starve {task}")))
    }
}

/// It leaves time for the turns and the earmarks of a few other tenants.
const WAIT_MAX: u64 = 30 * SECOND;
