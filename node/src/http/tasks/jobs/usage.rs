//! The route that shows the resources that a job asks for, and the CPU time and the peak memory of its commands.
//!
//! A large job is sampled: its tasks (its *members*) are divided into equal parts, and one page of each part is read.
//! A *command* is a task that runs a program, and reports its usage in its output. Other tasks have no such figures.
//!
//! `job.answer` awaits a call to the cluster, and adds the job's name to its error. `client.describe` reads the
//! definitions of tasks, which contain the requested resources. In the response, `is_sample` is true if some members
//! that are done or have failed were not read.
//!
//! # Invariants
//!
//! * The number of reads does not grow with the job: one page for each of [`PARTS`], at most two more, and the
//!   options of the tasks on these pages.
//! * The node reads with the access of the client, so results that are hidden from the client do not count.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::http::HeaderMap;
use tenure_api::endpoint::Name;
use tenure_api::types::{JobDistribution, JobUsage, millis};
use tenure_protocol::TaskId;
use tenure_protocol::access::HIDDEN;
use tenure_sdk::client::ClientInternals as _;
use tenure_sdk::handler::exec::{self, Usage};
use tenure_state::{JobCounts, MemberFilter, MemberRange, MemberView, Resources, TaskDetails, TaskState};

use super::NamedJob;
use crate::http::HttpState;
use crate::http::server::body::shapes::RESOURCES_MAX;
use crate::http::server::routes::HandlerResult;
use crate::http::tasks::task::LIST_MAX;

pub(super) async fn show(state: HttpState, headers: HeaderMap, name: Name, (): ()) -> HandlerResult<JobUsage> {
    let job = NamedJob::new(&state, &headers, name, None);
    let view = job.answer(job.calls.status()).await?;
    let mut usage = JobUsage::default();
    let has_commands = view.kinds.contains(exec::KIND);
    let client = state.client(&headers);

    // Without commands, only the requested resources and exceeded limits can be found. The tasks of a job are usually
    // alike, so if the first ones request no resources, there is nothing to report.
    if !has_commands {
        let mut first = UsageSample::default();
        let mut range = MemberRange::new(1, PART_SAMPLE as u32, MemberFilter::All);
        range.with_outputs = false;
        first.read(&job, range).await?;
        let tasks = Vec::from_iter(first.tasks);
        if largest_requested(&job.answer(client.describe(&tasks)).await?).is_empty() {
            usage.is_sample = first.ended < view.counts.done + view.counts.failed;
            usage.examined = tasks.len() as u64;
            return Ok(usage);
        }
    }

    // Read pages from all parts of the job.
    let (mut sample, mut failures) = (UsageSample::default(), UsageSample::default());
    for mut range in sampled_ranges(&view.counts) {
        range.with_outputs = has_commands;
        sample.read(&job, range).await?;
    }
    usage.is_sample = sample.ended < view.counts.done + view.counts.failed;

    // A sample would miss the few commands that have run out of memory, so the dead tasks are read in addition. That is
    // also needed for a job without commands, whose sample was read without the outputs that report the usage.
    if (usage.is_sample || !has_commands) && view.counts.failed > 0 {
        failures.read(&job, MemberRange::new(1, LIST_MAX, MemberFilter::Dead)).await?;
    }

    // Combine the sample and the dead tasks.
    let tasks = Vec::from_iter(sample.tasks.union(&failures.tasks).copied());
    usage.examined = tasks.len() as u64;
    usage.largest_asked = largest_requested(&job.answer(client.describe(&tasks)).await?);
    usage.exceeded_limit = sample.exceeded_limit.max(failures.exceeded_limit);
    usage.cpu_ms = distribution(sample.cpu_ms, failures.cpu_ms);
    usage.peak_memory = distribution(sample.peak_memory, failures.peak_memory);
    Ok(usage)
}

/// Returns all members of a small job. For a large one, the ranges are spread over the members that have begun, which
/// are usually the first ones.
fn sampled_ranges(counts: &JobCounts) -> Vec<MemberRange> {
    let begun = counts.done + counts.dead() + counts.running;
    // Members are numbered from 1. `last` is the last number that the ranges cover.
    let last = begun.max(PARTS * PART_SAMPLE).min(counts.total());
    let step = last.div_ceil(PARTS).max(PART_SAMPLE);
    (1..=last)
        .step_by(step as usize)
        .map(|from| MemberRange::new(from, PART_SAMPLE as u32, MemberFilter::All))
        .collect()
}

/// Returns the distribution of a sample. The failures only raise its maximum, because they would distort the rest.
fn distribution(sample: Vec<u64>, failures: Vec<u64>) -> Option<JobDistribution> {
    let Some(mut found) = JobDistribution::of(sample) else { return JobDistribution::of(failures) };
    found.max = failures.into_iter().fold(found.max, u64::max);
    Some(found)
}

/// Returns the largest amount of each resource. The result has at most `RESOURCES_MAX` entries, and `cpus`, `memory`
/// and `gpus` come first.
fn largest_requested(tasks: &[Option<TaskDetails>]) -> BTreeMap<String, u64> {
    let mut largest = Resources::default();
    for (name, amount) in tasks.iter().flatten().flat_map(|task| task.definition.options.resources.iter()) {
        largest.set(name, amount.max(largest.get(name)));
    }
    largest.iter().take(RESOURCES_MAX).map(|(name, amount)| (name.to_owned(), amount)).collect()
}

/// The resource usage in the results of some members.
#[derive(Default)]
struct UsageSample {
    /// The tasks of the members that the client may see, in any state.
    tasks: BTreeSet<TaskId>,
    /// The number of members that are done or have failed, with or without values.
    ended: u64,
    cpu_ms: Vec<u64>,
    peak_memory: Vec<u64>,
    /// The largest memory limit that a task has exceeded.
    exceeded_limit: Option<u64>,
}

impl UsageSample {
    async fn read(&mut self, job: &NamedJob, range: MemberRange) -> HandlerResult<()> {
        let page = job.answer(job.calls.members(range, Duration::ZERO)).await?;
        page.members.iter().for_each(|member| self.add(member));
        Ok(())
    }

    fn add(&mut self, MemberView { task, .. }: &MemberView) {
        // If the client may not read a task, its task type is replaced by `HIDDEN`.
        self.tasks.extend((task.kind != HIDDEN).then_some(task.id));
        let (TaskState::Done { output, .. } | TaskState::Failed { output, .. }) = &task.state else { return };
        self.ended += 1;
        let (is_command, has_failed) = (task.kind == exec::KIND, matches!(task.state, TaskState::Failed { .. }));
        // A failed task of another type may report an exceeded limit, too, if `tenure worker exec` has run it.
        let Some(usage) = (is_command || has_failed).then_some(output).and_then(|output| Usage::parse(output)) else {
            return;
        };
        self.exceeded_limit = self.exceeded_limit.max(usage.exceeded_limit);
        if is_command {
            self.cpu_ms.extend(usage.cpu_time.map(millis));
            self.peak_memory.extend(usage.peak_memory);
        }
    }
}

/// The number of equal parts into which a large job is divided.
const PARTS: u64 = 20;

/// The number of members that are read from each part. A page with large results has fewer.
const PART_SAMPLE: u64 = 50;
