//! The *later demands*: the labels and resources that tasks will need from workers once they may start. These tasks are
//! still held back, for example by a start time or by a dependency.

use serde::{Deserialize, Serialize};

use super::{Labels, VISITED_MAX};
use crate::Resources;
use crate::bounds::MAX_PAGE_BYTES;
use crate::tasks::Tasks;

/// The answer to [`Query::LaterDemands`](crate::Query::LaterDemands).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LaterDemands {
    /// The demands, in the order of their kinds.
    pub demands: Vec<LaterDemand>,
    /// True if the list is incomplete, because there were too many.
    pub is_cut: bool,
}

/// Tasks that are held back before their first attempt, and that have the same kind, labels and resources.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LaterDemand {
    /// The kind.
    pub kind: String,
    /// The labels.
    pub labels: Labels,
    /// The amounts that each task asks for.
    pub resources: Resources,
    /// The number of tasks.
    pub tasks: u64,
}

impl Tasks {
    /// Returns the demands of the task types that begin with the prefix. It reads only the number of tasks for each set
    /// of requirements, so its cost does not grow with the number of tasks.
    pub(crate) fn later_demands(&self, prefix: &str) -> LaterDemands {
        let (mut demands, mut bytes) = (Vec::<LaterDemand>::new(), 0);
        let mut needs = self.queues.waiting().held_back(prefix);
        for (need, tasks) in needs.by_ref().take(VISITED_MAX) {
            let (kind, labels, resources) = (&need.kind, &need.labels, &need.resources);
            // Requirements that differ only in other fields, such as the tenant or the job, are adjacent in the sort
            // order. So it is enough to compare with the last demand.
            match demands.last_mut().filter(|it| (&it.kind, &it.labels, &it.resources) == (kind, labels, resources)) {
                Some(same) => same.tasks += tasks,
                None if bytes > MAX_PAGE_BYTES as u64 => return LaterDemands { demands, is_cut: true },
                None => {
                    bytes += need.bytes();
                    let (kind, labels, resources) = (kind.clone(), labels.clone(), resources.clone());
                    demands.push(LaterDemand { kind, labels, resources, tasks });
                }
            }
        }
        LaterDemands { demands, is_cut: needs.next().is_some() }
    }
}
