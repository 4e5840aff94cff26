//! The tasks and the workers of the benchmark of the master's scheduling decisions.
//!
//! The tasks have 4 task types and 5 priorities. A third needs `zone=a`, a third `zone=b`, and the others no label.
//!
//! A task's *size* is the amount of resources that it requests. The master keeps one queue for each combination of task
//! type, zone and size.

use std::ops::Range;

use tenure_state::{Limit, LimitOperation, Operation, Resources, TaskDefinition, TaskSpec, WorkerOffer};

/// A workload, which determines the remaining properties of the tasks, and the workers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Workload {
    /// Two workers. Half of the tasks name one of 10 limits, each of which allows 16 concurrent attempts.
    Limits,
    /// One worker for every 1,000 tasks.
    Fleet,
    /// Like `Fleet`, but the tasks have 50 sizes. Each size belongs to one task type and zone, as in 50 jobs.
    Sizes,
    /// Like `Sizes`, but with each size in every task type and zone, which makes 600 queues.
    Queues,
}

impl Workload {
    pub(super) fn has_resources(self) -> bool {
        matches!(self, Self::Sizes | Self::Queues)
    }

    pub(super) fn limits(self) -> impl Iterator<Item = Operation> {
        (0..LIMITS).filter(move |_| self == Self::Limits).map(|number| {
            let limit = Limit { at_once: Some(16), rate: None };
            Operation::Limit(LimitOperation::Set { name: limit_name(number), limit })
        })
    }

    /// Returns the submission of the tasks with these numbers.
    pub(super) fn submission(self, numbers: Range<u32>) -> Operation {
        Operation::submit(numbers.map(|number| self.task(number)).collect())
    }

    /// Returns the offers of the workers for this many tasks. The workers are machines of three models, and the largest
    /// has GPUs.
    pub(super) fn offers(self, waiting: u32) -> impl Iterator<Item = WorkerOffer> {
        let count = if self == Self::Limits { 2 } else { (waiting / 1_000).clamp(2, 1_000) };
        let sizes = [amounts(64, 256, 8), amounts(32, 128, 0), amounts(16, 64, 0)].into_iter().cycle();
        sizes.zip(ZONES.into_iter().cycle()).take(count as usize).map(move |(resources, zone)| WorkerOffer {
            // In `Fleet`, only the slots limit the attempts. With fewer slots, it runs about as many attempts as the
            // workloads in which resources are the limit.
            slots: if self == Self::Fleet { 8 } else { 64 },
            kinds: (0..KINDS).map(kind_name).collect(),
            labels: [("zone".to_owned(), zone.to_owned())].into(),
            resources,
            ..WorkerOffer::default()
        })
    }

    fn task(self, number: u32) -> TaskDefinition {
        // A multiplicative hash gives consecutive tasks unrelated properties, so a few thousand tasks already cover all
        // combinations.
        let mut rest = number.wrapping_mul(2_654_435_761);
        let mut pick = |choices: u32| {
            let choice = rest % choices;
            rest /= choices;
            choice
        };
        let (kind, zone, priority) = (pick(KINDS), pick(3), pick(5));
        let (is_limited, limit) = (pick(2) == 0, pick(LIMITS));
        let size = pick(SIZES);
        let (kind, zone) = if self == Self::Sizes { (size % KINDS, size % 3) } else { (kind, zone) };
        let mut task = TaskDefinition::from(TaskSpec::new(kind_name(kind), PAYLOAD));
        task.spec.priority = priority.cast_signed();
        task.spec.needs.extend(ZONES.get(zone as usize).map(|zone| ("zone".to_owned(), (*zone).to_owned())));
        task.plan.limits.names.extend((is_limited && self == Self::Limits).then(|| limit_name(limit)));
        if self.has_resources() {
            task.options.resources =
                amounts(1 << (size % 5), u64::from(size / 5 + 1) * 3, size.is_multiple_of(7).into());
        }
        task
    }
}

fn amounts(cpus: u64, gib: u64, gpus: u64) -> Resources {
    [("cpus", cpus), ("memory", gib << 30), ("gpus", gpus)].into_iter().collect()
}

fn kind_name(number: u32) -> String {
    format!("kind-{number}")
}

fn limit_name(number: u32) -> String {
    format!("limit-{number}")
}

const ZONES: [&str; 2] = ["a", "b"];

const KINDS: u32 = 4;

const LIMITS: u32 = 10;

const SIZES: u32 = 50;

const PAYLOAD: &[u8] = &[b'p'; 100];
