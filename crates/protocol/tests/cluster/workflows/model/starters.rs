//! The tasks that signals start, one after the other, for one key.

use tenure_protocol::ClusterTime;
use tenure_state::{SignalWithStart, TaskStage};

use super::Task;

impl Task {
    /// Returns the next task of a key. It gets the signals of a done predecessor, and only the ids of another one.
    pub fn started(
        key: String,
        previous: Option<&mut Self>,
        first: Option<&SignalWithStart>,
        now: ClusterTime,
    ) -> Self {
        let mut task = Self { entity: Some(key), ..Self::default() };
        match previous {
            Some(done) if done.end == Some(TaskStage::Done) => task.sent = std::mem::take(&mut done.sent),
            Some(dead) => task.sent = dead.sent.iter().map(|signal| signal.as_taken()).collect(),
            None => {}
        }
        if let Some(SignalWithStart { name, id, value, .. }) = first {
            task.send(name, id, value, now);
        }
        task.events_at_start = task.count_events();
        task
    }

    /// Returns true if it is done, and has signals that the next task of its key should have got.
    pub fn strands_signals(&self) -> bool {
        let has_progressed = self.count_events() > self.events_at_start;
        self.entity.is_some() && self.end == Some(TaskStage::Done) && self.queued() > 0 && has_progressed
    }

    fn count_events(&self) -> usize {
        2 * self.sent.len() - self.queued()
    }
}
