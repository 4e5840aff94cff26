//! The route that shows the processor time and the peak memory of the commands of a job.
//!
//! # Invariants
//!
//! * The number of reads does not grow with the job: one page for each of [`PARTS`], and one of failures.
//! * The node reads with the access of the client, so results that are hidden from the client do not count.

use std::time::Duration;

use api::endpoint::Name;
use api::types::{JobDistribution, JobUsage, millis};
use axum::http::HeaderMap;
use protocol::state::{JobCounts, MemberFilter, MemberRange, MemberView, TaskState};
use sdk::handler::exec::{self, Usage};

use super::NamedJob;
use crate::http::HttpState;
use crate::http::server::routes::Answer;
use crate::http::tasks::task::LIST_MAX;

pub(super) async fn show(state: HttpState, headers: HeaderMap, name: Name, (): ()) -> Answer<JobUsage> {
    let job = NamedJob::new(&state, &headers, name, None);
    let view = job.answer(job.calls.status()).await?;
    let mut usage = JobUsage::default();
    if !view.kinds.contains(exec::KIND) {
        return Ok(usage);
    }
    let (mut sample, mut failures) = (Measures::default(), Measures::default());
    for range in sampled_ranges(&view.counts) {
        sample.read(&job, range).await?;
    }
    usage.is_sample = sample.examined < view.counts.done + view.counts.failed;
    // A sample would miss the few commands that have run out of memory.
    if usage.is_sample && view.counts.failed > 0 {
        failures.read(&job, MemberRange::new(1, LIST_MAX, MemberFilter::Dead)).await?;
    }
    usage.cpu_ms = distribution(sample.cpu_ms, failures.cpu_ms);
    usage.peak_memory = distribution(sample.peak_memory, failures.peak_memory);
    Ok(usage)
}

/// Returns all members of a small job. For a large one, the ranges are spread over the members that have begun, which
/// are usually the first ones.
fn sampled_ranges(counts: &JobCounts) -> Vec<MemberRange> {
    let begun = counts.done + counts.dead() + counts.running;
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

/// The values in the results of some members.
#[derive(Default)]
struct Measures {
    /// The number of members that are done or have failed, with or without values.
    examined: u64,
    cpu_ms: Vec<u64>,
    peak_memory: Vec<u64>,
}

impl Measures {
    async fn read(&mut self, job: &NamedJob, range: MemberRange) -> Answer<()> {
        let page = job.answer(job.calls.members(range, Duration::ZERO)).await?;
        page.members.iter().for_each(|member| self.add(member));
        Ok(())
    }

    fn add(&mut self, MemberView { task, .. }: &MemberView) {
        let (TaskState::Done { output, .. } | TaskState::Failed { output, .. }) = &task.state else { return };
        self.examined += 1;
        if task.kind == exec::KIND
            && let Some(usage) = Usage::parse(output)
        {
            self.cpu_ms.extend(usage.cpu_time.map(millis));
            self.peak_memory.extend(usage.peak_memory);
        }
    }
}

/// The number of equal parts into which a large job is divided.
const PARTS: u64 = 20;

/// The number of members that are read from each part. A page with large results has fewer.
const PART_SAMPLE: u64 = 50;
