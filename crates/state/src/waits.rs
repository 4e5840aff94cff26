//! The reasons why tasks wait: the answer to [`Query::Waits`](crate::Query::Waits).
//!
//! Suppose that an operator asks with `tenure explain t42` why a task has not started. These types carry the facts.
//!
//! A **hold** keeps a task from starting on any worker, for example because its kind is paused. Independently of that,
//! each worker would either take the task or is **unfit** for it, for example because it lacks a label. The state knows
//! most holds, and the master checks each worker with its placement filter. Nothing here is stored.
//!
//! The codes are not enums, because a client must be able to decode the codes of later releases.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::numbered::numbered;
use crate::types::{ClusterTime, NodeId, TaskId};
use crate::{LiveTask, Requirements, Resources, WorkerOffer};

numbered! {
    /// The reasons why one pending task has no grant.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct TaskWait {
        /// The task.
        pub task: TaskId,
        /// Its kind.
        pub kind: String,
    } and {
        /// The reasons that apply whichever worker is chosen.
        1 => pub holds: Vec<TaskHold>,
        /// All workers by their reasons, as if the task had no hold.
        2 => pub workers: Vec<WorkerGroup>,
        /// True if the master has answered. Otherwise, only [`Unfit::check_without_master`] was applied.
        3 => pub is_from_master: bool,
        /// The workers that have reserved resources for this task.
        4 => pub earmarked: Vec<NodeId>,
    }
}

numbered! {
    /// A reason why a task starts at no worker.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct TaskHold {
        /// The reason.
        pub code: HoldCode,
    } and {
        /// The events that will end it.
        1 => pub end: WaitEnd,
    }
}

numbered! {
    /// The workers that refuse a task for one reason, or those that would take it.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct WorkerGroup {
        /// The first rule that refuses the task. `None` if these workers would take it.
        pub unfit: Option<Unfit>,
    } and {
        /// The number of workers.
        1 => pub count: u32,
        /// The first few of them. There are none for [`Unfit::KIND`], because those may belong to other teams.
        2 => pub examples: Vec<WorkerExample>,
        /// The sum of their slots.
        3 => pub slots: u64,
        /// The labels of the task that all of them lack.
        4 => pub missing_labels: BTreeMap<String, String>,
        /// For each resource that the task asks for, the greatest amount that any of these workers has. For
        /// [`Unfit::IN_USE`], this is the free amount. For [`Unfit::PARENTS`], it is the amount that is not held by
        /// tasks that wait for their children. Otherwise it is the amount that the worker offers.
        5 => pub most: Resources,
    }
}

numbered! {
    /// One worker of a group.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct WorkerExample {
        /// The node, or the id of an external worker.
        pub worker: NodeId,
        /// Its display name.
        pub name: String,
    } and {
        /// The end of the reason at this worker.
        1 => pub end: WaitEnd,
        /// The display names of the free GPUs that the task avoids. It is empty if the reason concerns the whole
        /// worker.
        2 => pub gpus: Vec<String>,
    }
}

numbered! {
    /// The events that will end a reason for waiting. It is empty if an operator must act, or if only the task's
    /// details show them.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    pub struct WaitEnd {} and {
        /// The time at which the reason lapses.
        1 => pub time: Option<ClusterTime>,
        /// The first few tasks that are in the way.
        2 => pub tasks: Vec<Blocker>,
        /// The number of further such tasks, including those that the client may not see.
        3 => pub unnamed: u32,
    }
}

numbered! {
    /// A task for whose start or end another one waits.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    pub struct Blocker {
        /// The task.
        pub task: TaskId,
        /// Its kind. It is empty if the master does not know it.
        pub kind: String,
    } and {
        /// The end of the time limit of its attempt, counted from the grant.
        1 => pub ends_by: Option<ClusterTime>,
    }
}

/// The reason for a [`TaskHold`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HoldCode(u16);

impl HoldCode {
    /// The task waits for its start, or for other tasks.
    pub const PLAN: Self = Self(1);
    /// It waits for an operator, because the original cluster may have run it before a restore or a recovery.
    pub const IN_DOUBT: Self = Self(2);
    /// It sleeps until one of its steps has ended.
    pub const SLEEP: Self = Self(3);
    /// It waits for the permits of its limits, or for another task with the same `one_per` key.
    pub const PERMIT: Self = Self(4);
    /// Its job lets no further member start.
    pub const JOB: Self = Self(5);
    /// Its last attempt has not stopped yet.
    pub const STOPPING: Self = Self(6);
    /// Its last attempt is being undone.
    pub const UNDO: Self = Self(7);
    /// Its kind is paused.
    pub const PAUSED: Self = Self(8);
    /// The time of its next attempt has not come.
    pub const NOT_DUE: Self = Self(9);
    /// Its grant is in flight through the log.
    pub const STARTING: Self = Self(10);
    /// Workers have died while they ran it, so it waits for a worker on which nothing else starts.
    pub const SUSPECT: Self = Self(11);
    /// Its job may start only a few more members, and reserves that capacity for members that need more resources.
    pub const JOB_KEPT: Self = Self(12);
    /// The prefix of its kind is so far over its quota that its tasks get no attempts.
    pub const QUOTA: Self = Self(13);
}

/// The reason why a worker does not get a task. Numbers below 100 mean "never here", and the others "not now".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Unfit(u16);

impl Unfit {
    /// The worker has no handler for the kind.
    pub const KIND: Self = Self(1);
    /// It lacks a label.
    pub const LABEL: Self = Self(2);
    /// It offers less than the task asks for.
    pub const TOO_SMALL: Self = Self(3);
    /// It offers no slots.
    pub const ZERO_SLOTS: Self = Self(4);
    /// Its handler for the kind is a function of another module.
    pub const MODULE: Self = Self(5);

    /// An operator has drained it or its node.
    pub const DRAINED: Self = Self(100);
    /// It has a session, but the master cannot reach it.
    pub const UNREACHABLE: Self = Self(101);
    /// It has returned an attempt without starting it, and gets none until its next report.
    pub const HANDED_BACK: Self = Self(102);
    /// Its slots for this kind are taken.
    pub const SLOTS_TAKEN: Self = Self(103);
    /// It is kept free to test a task that was running when other workers died.
    pub const ISOLATION: Self = Self(104);
    /// It keeps losing contact with the master, so it gets only tasks that no other worker can run.
    pub const FLAPPING: Self = Self(105);

    /// Its free slots belong to tasks that wait for their children. Only tasks with more ancestors than those parents,
    /// such as their children, may use them.
    pub const DEPTH: Self = Self(110);
    /// Tasks that wait for their children hold the resources.
    pub const PARENTS: Self = Self(111);

    /// Attempts hold the resources.
    pub const IN_USE: Self = Self(120);
    /// The resources are free, but reserved for another task.
    pub const EARMARKED: Self = Self(121);
    /// Like `EARMARKED`, but the task could start if it had a time limit that ends before the other task needs the
    /// resources. The time in its `WaitEnd` is the latest time at which the other task will start. If that is unknown,
    /// any limit is enough.
    pub const NO_TIME_LIMIT: Self = Self(122);

    /// This task has failed there, and waits for another worker or GPU.
    pub const AVOIDED: Self = Self(130);
    /// Tasks of its job, or else of its kind and tenant, fail there or on the free GPUs, and succeed elsewhere.
    pub const FAILING: Self = Self(131);
    /// The worker has declined this task, which waits for another worker.
    pub const DECLINED: Self = Self(132);

    /// Returns true if the worker never gets the task, unless it changes its offer: its kinds, labels, resources or
    /// slots.
    #[must_use]
    pub fn is_never(self) -> bool {
        self.0 < Self::DRAINED.0
    }

    /// Applies the rules that do not depend on the attempts of a worker.
    ///
    /// # Errors
    ///
    /// The first rule that refuses the task.
    pub fn check_offer(requirements: &Requirements, offer: &WorkerOffer, is_drained: bool) -> Result<(), Self> {
        requirements.check(offer)?;
        Self::DRAINED.unless(!is_drained)?;
        Self::ZERO_SLOTS.unless(offer.capacity() > 0)
    }

    /// Applies all rules that need only the worker's offer. These include the rule for the resources that waiting
    /// parents hold, because the offer reports them.
    ///
    /// # Errors
    ///
    /// The first rule that refuses the task.
    pub fn check_without_master(
        requirements: &Requirements,
        offer: &WorkerOffer,
        is_drained: bool,
    ) -> Result<(), Self> {
        Self::check_offer(requirements, offer, is_drained)?;
        Self::PARENTS.unless(!offer.needs_parents_to_end(&requirements.resources))
    }

    /// Refuses a task for this reason, unless the rule is met.
    pub fn unless(self, is_met: bool) -> Result<(), Self> {
        if is_met { Ok(()) } else { Err(self) }
    }
}

/// A task about which the replica asks the master.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PendingTask {
    /// Its record.
    pub task: LiveTask,
    /// The holds that the state knows.
    pub holds: Vec<TaskHold>,
}

impl TaskWait {
    /// The greatest number of tasks in one query. The master looks at all workers for each of them.
    pub const MAX_TASKS: usize = 16;

    /// Groups the workers by the reasons that are known without a master. Each comes with its offer, and with true if
    /// it is drained.
    #[must_use]
    pub fn from_offers<'a>(
        task: TaskId,
        requirements: &Requirements,
        workers: impl IntoIterator<Item = (NodeId, &'a WorkerOffer, bool)>,
    ) -> Self {
        let mut wait = Self::new(task, requirements.kind.clone());
        for (worker, offer, is_drained) in workers {
            let group = wait.group(Unfit::check_without_master(requirements, offer, is_drained).err(), requirements);
            group.add(worker, offer);
            match group.unfit {
                Some(Unfit::PARENTS) => group.note_amounts(requirements, &offer.attainable()),
                _ => group.note_amounts(requirements, &offer.resources),
            }
        }
        wait
    }

    /// Returns true if nothing is known to keep the task from starting.
    #[must_use]
    pub fn may_start(&self) -> bool {
        self.holds.is_empty() && self.workers.iter().any(|group| group.unfit.is_none())
    }

    /// Returns true if no present worker will ever run the task.
    #[must_use]
    pub fn fits_nowhere(&self) -> bool {
        self.workers.iter().all(|group| group.unfit.is_some_and(Unfit::is_never))
    }

    /// Returns the group with this reason, which may be new.
    pub fn group(&mut self, unfit: Option<Unfit>, requirements: &Requirements) -> &mut WorkerGroup {
        let index = self.workers.iter().position(|group| group.unfit == unfit).unwrap_or_else(|| {
            self.workers.push(WorkerGroup { missing_labels: requirements.labels.clone(), ..WorkerGroup::new(unfit) });
            self.workers.len() - 1
        });
        &mut self.workers[index]
    }

    /// Removes the blocking tasks whose kinds the client may not see, and only counts them.
    pub(crate) fn hide_blockers(&mut self, is_visible: impl Fn(&str) -> bool) {
        let examples = self.workers.iter_mut().flat_map(|group| &mut group.examples);
        for end in examples.map(|it| &mut it.end).chain(self.holds.iter_mut().map(|it| &mut it.end)) {
            let hidden = end.tasks.extract_if(.., |task| !is_visible(&task.kind)).count();
            end.unnamed = end.unnamed.saturating_add(hidden as u32);
        }
    }
}

impl TaskHold {
    /// Returns a hold with this end.
    pub fn until(code: HoldCode, end: WaitEnd) -> Self {
        Self { end, ..Self::new(code) }
    }
}

impl WorkerGroup {
    /// Counts a worker. Returns its record if it becomes an example.
    pub fn add(&mut self, worker: NodeId, offer: &WorkerOffer) -> Option<&mut WorkerExample> {
        self.count += 1;
        self.slots += u64::from(offer.capacity());
        self.missing_labels.retain(|name, value| !offer.has_label(name, value));
        if self.examples.len() >= NAMED_MAX || self.unfit == Some(Unfit::KIND) {
            return None;
        }
        self.examples.push(WorkerExample::new(worker, offer.label.clone()));
        self.examples.last_mut()
    }

    /// Records the amounts that one worker has for a task.
    pub fn note_amounts(&mut self, requirements: &Requirements, amounts: &Resources) {
        for (name, _) in requirements.resources.iter() {
            self.most.set(name, self.most.get(name).max(amounts.get(name)));
        }
    }
}

impl WaitEnd {
    /// Returns an end at this time.
    pub fn at(time: impl Into<Option<ClusterTime>>) -> Self {
        Self { time: time.into(), ..Self::new() }
    }

    /// Sets the time at which the reason lapses if its tasks have not ended by then. It replaces any earlier value.
    #[must_use]
    pub fn or_at(self, time: Option<ClusterTime>) -> Self {
        Self { time, ..self }
    }

    /// Returns an end that comes when these tasks have ended.
    pub fn after(tasks: impl IntoIterator<Item = Blocker>) -> Self {
        let mut tasks = tasks.into_iter().fuse();
        Self { tasks: tasks.by_ref().take(NAMED_MAX).collect(), unnamed: tasks.count() as u32, ..Self::new() }
    }
}

/// The greatest number of workers or tasks that one reason names.
const NAMED_MAX: usize = 5;
