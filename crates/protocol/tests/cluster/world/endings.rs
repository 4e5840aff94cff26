//! The check of the news that replicas give to their task histories.

use std::collections::BTreeMap;

use tenure_protocol::TaskId;
use tenure_protocol::replica::{Replica, TaskNews};
use tenure_protocol::task_history::{EndedTask, PastTask};

/// The ends that the replicas have told.
#[derive(Default)]
pub struct Endings {
    /// The tasks, by the serial numbers of their ends.
    pub tasks: BTreeMap<u64, PastTask>,
    serials: BTreeMap<TaskId, u64>,
    /// The last serial number for which each host has accounted since its start.
    reached: BTreeMap<usize, u64>,
}

impl Endings {
    /// Follows a replica that has just started.
    pub fn start(&mut self, at: usize, replica: &mut Replica) {
        replica.follow_tasks();
        self.reached.remove(&at);
    }

    /// Checks that a replica leaves no end out, and tells the same about each one as all others.
    pub fn check(&mut self, at: usize, replica: &mut Replica) -> Result<(), String> {
        let reached = self.reached.entry(at).or_default();
        for news in replica.take_task_news() {
            match news {
                TaskNews::Ended(EndedTask { mut task, .. }) => {
                    *reached += 1;
                    // The whole inputs of a long run would take much memory.
                    task.input = task.input.len().to_string().into();
                    let serial = *self.serials.entry(task.id).or_insert(*reached);
                    let known = self.tasks.entry(*reached).or_insert_with(|| task.clone());
                    if (serial, task.serial) != (*reached, *reached) || *known != task {
                        return Err(format!("D28 end {reached} is told as {task:?}, and was told as {known:?}"));
                    }
                }
                TaskNews::Skipped(mark, _) => *reached = mark.serial,
                TaskNews::Asked(_) => {}
            }
        }
        let last = replica.state().history_mark().serial;
        if *reached == last { Ok(()) } else { Err(format!("D28 {last} tasks have ended, and {reached} are told")) }
    }
}
