//! An index of workers by their spare GPUs, CPUs and memory.
//!
//! The master uses it to find the tightest fit for a task: the worker with the fewest spare resources that still
//! suffice. A *gap* is the spare resources of one worker. If none of the largest gaps covers a task, the master can
//! skip the task without a search. For example, with the gaps (0 GPUs, 8 CPUs, 4 GiB) and (0, 2, 32 GiB), a task that
//! needs 4 CPUs and 16 GiB fits nowhere.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::NodeId;
use tenure_state::Resources;

/// The workers, grouped by their spare GPUs and CPUs, and sorted by spare memory within each group. There are few
/// groups, because these two numbers have few different values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::master) struct SizeIndex(BTreeMap<(u64, u64), SameSpareWorkers>);

/// The workers with equal spare GPUs and CPUs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct SameSpareWorkers {
    by_memory: BTreeSet<(u64, NodeId)>,
    /// The largest amount in `by_memory`. Most searches can skip the whole group by comparing this number.
    most_memory: u64,
}

/// The spare GPUs, CPUs and memory of the workers that no other worker surpasses. A full cluster has only a few.
pub(in crate::master) struct LargestGaps(Vec<[u64; 3]>);

impl SizeIndex {
    /// Moves a worker to the place for its new spare resources.
    pub(in crate::master) fn reorder(&mut self, node: NodeId, old: Option<&Resources>, new: Option<&Resources>) {
        if let Some(old) = old
            && let Some(group) = self.0.get_mut(&(old.gpus, old.cpus))
        {
            group.by_memory.remove(&(old.memory, node));
            match group.by_memory.last() {
                Some(&(memory, _)) => group.most_memory = memory,
                None => drop(self.0.remove(&(old.gpus, old.cpus))),
            }
        }
        if let Some(new) = new {
            let group = self.0.entry((new.gpus, new.cpus)).or_default();
            group.by_memory.insert((new.memory, node));
            group.most_memory = group.most_memory.max(new.memory);
        }
    }

    /// Returns the largest gaps. The placement in progress may have taken resources that the index still lists as
    /// spare. For such a worker, `current` returns what is left.
    pub(in crate::master) fn largest_gaps<'a>(&self, current: impl Fn(NodeId) -> Option<&'a Resources>) -> LargestGaps {
        let mut gaps = LargestGaps(Vec::with_capacity(USUAL_GAPS));
        for (&(gpus, cpus), group) in self.0.iter().rev() {
            if gaps.any_covers([gpus, cpus, group.most_memory]) {
                continue;
            }
            for &(memory, node) in group.by_memory.iter().rev() {
                if gaps.any_covers([gpus, cpus, memory]) {
                    break;
                }
                let gap = current(node).map_or([gpus, cpus, memory], |spare| [spare.gpus, spare.cpus, spare.memory]);
                if !gaps.any_covers(gap) {
                    gaps.0.push(gap);
                }
            }
        }
        gaps
    }

    /// Returns the workers with at least the GPUs, CPUs and memory in `asked`. The tightest fit comes first, which
    /// leaves the GPUs and the large gaps to the tasks that need them.
    pub(in crate::master) fn covering(&self, asked: &Resources) -> impl Iterator<Item = NodeId> + use<'_> {
        let &Resources { gpus, cpus, memory, .. } = asked;
        let later = self.0.range((gpus, cpus)..);
        let enough = later.filter(move |((_, spare), group)| *spare >= cpus && group.most_memory >= memory);
        enough.flat_map(move |(_, group)| group.by_memory.range((memory, NodeId(0))..)).map(|&(_, node)| node)
    }
}

impl LargestGaps {
    /// Returns false if no worker has these amounts.
    pub(in crate::master) fn may_cover(&self, asked: &Resources) -> bool {
        self.any_covers([asked.gpus, asked.cpus, asked.memory])
    }

    fn any_covers(&self, [gpus, cpus, memory]: [u64; 3]) -> bool {
        // The search begins at the end, because the gap that was added last covers most of the workers that
        // `largest_gaps` visits next.
        self.0.iter().rev().any(|gap| gap[0] >= gpus && gap[1] >= cpus && gap[2] >= memory)
    }
}

/// The number of largest gaps that a full cluster rarely exceeds.
const USUAL_GAPS: usize = 32;
