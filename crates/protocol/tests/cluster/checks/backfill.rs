//! The law of backfilling: the known latest start of a worker's first earmark never moves later.
//!
//! It needs a cluster without faults, and tasks without devices. The master only says who has an earmark. The time
//! comes from the grants in the log.

use std::collections::BTreeMap;

use tenure_protocol::waits::TaskWait;
use tenure_protocol::{ClusterTime, NodeId, TaskId};
use tenure_state::{MasterView, Resources};

use crate::checks::check::Verdict;
use crate::checks::shares::LAG;

/// The latest start of each earmark when it was first known.
#[derive(Default)]
pub struct LatestStarts(BTreeMap<(TaskId, NodeId), ClusterTime>);

impl LatestStarts {
    /// Checks the earmarks of the waiting tasks, unless a grant is in flight.
    pub fn follow(&mut self, asked: &BTreeMap<TaskId, Resources>, waits: &[TaskWait], view: &MasterView) -> Verdict {
        if waits.iter().any(|wait| !wait.holds.is_empty()) {
            return Ok(());
        }
        let earmarks = || waits.iter().flat_map(|wait| wait.earmarked.iter().map(move |&node| (wait.task, node)));
        // An earmark may collect a margin where a resource holder waits.
        self.0.retain(|&(_, node), _| view.nodes.iter().all(|it| it.node != node || it.offer.keeper_room.is_none()));
        for (task, node) in earmarks() {
            let start = latest_start(&asked[&task], node, view);
            match self.0.get(&(task, node)) {
                Some(&known) if start.is_none_or(|start| start > known + LAG) => {
                    return Err(format!("M8 the latest start of {task} has moved from {known:?} to {start:?}"));
                }
                None if earmarks().filter(|other| other.1 == node).count() == 1 => {
                    self.0.extend(start.map(|start| ((task, node), start)));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn latest_start(asked: &Resources, node: NodeId, view: &MasterView) -> Option<ClusterTime> {
    let offer = &view.nodes.iter().find(|it| it.node == node)?.offer;
    let attempts = Vec::from_iter(view.tasks.iter().filter_map(|task| {
        let (grant, limit) = (task.assigned.filter(|it| it.node == node)?, task.spec.timeout);
        Some(((!limit.is_zero()).then(|| grant.since + limit), task.options.unpack().resources))
    }));
    let has_room = |time: &ClusterTime| {
        let used: Resources = attempts.iter().filter(|it| it.0.is_none_or(|end| end > *time)).map(|it| &it.1).sum();
        offer.free_beside(&used).covers(asked)
    };
    attempts.iter().filter_map(|it| it.0).chain([ClusterTime(0)]).filter(has_room).min()
}
