//! The parent of a task, and the task's *depth*: the number of its ancestors.
//!
//! Suppose that every slot of a worker runs a task that has submitted children and waits for them. The children would
//! never find a slot. So a worker's slots are counted for each depth separately while parents wait there: the parents
//! have depth 0, and their children, with depth 1, can still start.
//!
//! A parent that waits *lends* its slot and its CPUs, which means that other tasks may use them meanwhile. It keeps its
//! other resources, such as memory and GPUs. A worker describes these conditions to the master in its *offer*
//! (`WorkerOffer`), which lists the work that it accepts. `Nesting` is the part of the offer for depths, and
//! `KeeperRoom` is the part for the parents that keep such resources.
//!
//! `Tasks::inherit_depth`, at the end of the file, gives a new task its depth.
//!
//! # Invariants
//!
//! * A recorded parent is an attempt that this cluster has granted. If a submission names any other parent, the parent
//!   is ignored, and the task is accepted.
//! * Only the state sets a depth. No parent gives a task the depth of a hook, so a client gains no precedence by naming
//!   a false parent.

use serde::{Deserialize, Serialize};

use crate::tasks::Tasks;
use crate::types::{Fence, TaskId};
use crate::{Options, PackedOptions, Resources, WorkerOffer};

/// The attempt that has submitted a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Parent {
    /// Its task.
    pub task: TaskId,
    /// Its fencing token, which distinguishes it from a task with the same id in another cluster.
    pub fence: Fence,
}

/// The number of ancestors of a task, up to [`Depth::MAX`]. If task A waits for task B, A counts as a parent of B, even
/// if it has not submitted B.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Depth(u8);

/// The limits on the tasks that a worker accepts while parents wait there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Nesting {
    /// The maximum number of attempts of all depths together. The master uses it instead of the offer's own `slots`,
    /// which are zero while a worker stops.
    pub slots: u32,
    /// The maximum number of attempts of one depth, including those that wait. It does not apply to [`Depth::MAX`].
    pub per_depth: u32,
    /// The lowest depth that the worker accepts.
    pub min_depth: Depth,
}

/// The part of a worker's offer that concerns *resource holders*: tasks with resources that they keep while they wait
/// for other tasks, such as a GPU. The name calls them `keepers`.
///
/// Suppose that a worker has two GPUs, and a parent with one of them waits for a child that needs a GPU, too. If the
/// master gave the other GPU to a second such parent, neither child could ever start. So it keeps resources free for
/// the children, and needs these facts for that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeeperRoom {
    /// The greatest depth of a resource holder that waits for tasks.
    pub deepest: Depth,
    /// The slots of the worker, including the slots that resource holders lend to any task.
    pub slots: u32,
    /// Its CPUs, including the CPUs that resource holders lend to any task.
    pub cpus: u64,
    /// Set during a *stall*, in which no resource holder has started or ended for a long time, so that the master
    /// relaxes its rule. The value is the number of resource holders. It lets the master notice that the stall has
    /// ended before it gets the next offer.
    pub stalled: Option<u32>,
    /// True if the stall has lasted so long that resource holders lend their slots and CPUs to tasks of their own
    /// depth, too.
    pub is_overdue: bool,
}

impl Resources {
    /// Returns the resources that a waiting parent keeps: all but the CPUs, which it lends to other tasks.
    #[doc(hidden)]
    pub fn kept(&self) -> impl Iterator<Item = (&str, u64)> {
        self.iter().filter(|&(name, _)| name != "cpus")
    }

    /// Returns true if a waiting parent keeps some of these amounts.
    #[doc(hidden)]
    pub fn has_kept(&self) -> bool {
        self.kept().next().is_some()
    }
}

impl WorkerOffer {
    /// Returns the number of attempts that the worker may run at a time.
    pub fn capacity(&self) -> u32 {
        self.nesting.map_or(self.slots, |nesting| nesting.slots)
    }

    /// Returns true if `load` attempts leave no slot free.
    pub fn is_busy_at(&self, load: usize) -> bool {
        load >= self.capacity() as usize
    }

    /// Returns the number of attempts that it may have, including prefetched ones.
    pub fn max_load(&self) -> usize {
        self.capacity().saturating_add(self.prefetch) as usize
    }
}

impl Depth {
    /// The depth of a task without a parent.
    pub const TOP: Self = Self(0);

    /// The greatest depth. The children of such a task have it, too.
    pub const MAX: Self = Self(31);

    /// The depth of a failure hook. So hooks have their own queues and their own capacity at each worker.
    pub const HOOK: Self = Self(32);

    /// Returns the depths for which a worker limits the number of attempts: all but `MAX`.
    pub fn bounded() -> impl Iterator<Item = Self> {
        (0..Self::MAX.0).map(Self).chain([Self::HOOK])
    }

    /// Returns the depth from which the depth of this task's children is counted. For a hook, that is `TOP`.
    pub fn as_parent(self) -> Self {
        if self == Self::HOOK { Self::TOP } else { self }
    }

    /// Returns the depth of a child.
    #[must_use]
    pub fn below(self) -> Self {
        Self(self.as_parent().0.saturating_add(1)).min(Self::MAX)
    }

    /// Returns the depth as an index. [`Depth::HOOK`] has the greatest index.
    pub const fn index(self) -> usize {
        (if self.0 < Self::HOOK.0 { self.0 } else { Self::HOOK.0 }) as usize
    }
}

impl Tasks {
    /// Sets the depth of a new task from the parent in its options, or removes that parent if it is unknown. A task
    /// without a submitter inherits its parent's.
    pub(in crate::tasks) fn inherit_depth(&self, kind: &str, options: &mut PackedOptions) {
        // A task with neither a parent nor a depth needs no change. A depth that a client has sent is overwritten.
        if options.parent().is_some() || options.depth() != Depth::TOP {
            let known = options.parent().and_then(|parent| Some((parent, self.depth_below(parent, kind)?)));
            let (parent, depth) = known.unzip();
            let mut unpacked = options.unpack();
            unpacked.facts.depth = depth.unwrap_or_default();
            // Any client can name a parent, so the submitter of the request takes precedence over the parent's.
            let submitter = unpacked.submitter.clone().or_else(|| self.submitter_of(parent?.task));
            *options = Options { parent, submitter, ..unpacked }.into();
        }
    }

    /// Returns the depth of a new child of this kind, or `None` if the parent's record does not know that attempt.
    ///
    /// Ancestors that have finished count only up to a limit. Otherwise a chain in which each task submits its
    /// successor would use up all depths. A task whose kind recurs among its nearest ancestors is probably in such a
    /// chain. It has a lower limit, which leaves depths for the tasks that it waits for.
    ///
    /// For example, suppose that a task `poll` submits the next `poll` and finishes. The depth then stops growing at 9:
    /// `ENDED_RECURRING_MAX` for all finished ancestors, plus one for the parent, which is still running.
    fn depth_below(&self, Parent { task, fence }: Parent, kind: &str) -> Option<Depth> {
        let record = self.records.get(&task)?.record();
        // The fencing token must belong to the live attempt, or to an earlier one whose end the record still has.
        let is_known = record.grant().is_some_and(|grant| grant.fence == fence) || record.fate(fence).is_some();
        let depth = is_known.then(|| record.options.depth().below())?;
        if depth.0 <= ENDED_RECURRING_MAX {
            return Some(depth);
        }

        // The task is deep enough for the limits to matter. Walk up its ancestors, beginning with the parent.
        let ancestors = std::iter::successors(self.records.get(&task), |stored| {
            let parent = stored.record().options.parent()?;
            self.records.get(&parent.task)
        });
        let recurs = ancestors.clone().take(CYCLE_MAX).any(|stored| stored.record().spec().kind == kind);

        // Only the finished part of the chain is capped. So start from the cap, and add one for each unfinished
        // ancestor, from the parent up to the nearest finished one. `take` keeps the result from exceeding the uncapped
        // depth.
        let capped = depth.0.min(if recurs { ENDED_RECURRING_MAX } else { ENDED_MAX });
        let unfinished = ancestors.take(usize::from(depth.0 - capped)).take_while(|stored| !stored.stage().is_final());
        Some(unfinished.fold(Depth(capped), |depth, _| depth.below()))
    }
}

/// The maximum number of ancestors that count for a depth, from the nearest finished one upwards.
const ENDED_MAX: u8 = 16;

/// The same limit for a task that has the kind of one of its [`CYCLE_MAX`] nearest ancestors.
const ENDED_RECURRING_MAX: u8 = 8;

/// The longest cycle of kinds that is recognised as a chain.
const CYCLE_MAX: usize = 4;
