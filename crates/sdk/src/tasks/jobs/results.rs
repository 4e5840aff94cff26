//! The waits for the end of a job, and for its results.
//!
//! Both are long polls, which `read_until` repeats. A *member* is a task of the job. A job is *closed* once it has all
//! its tasks.
//!
//! The caller may itself be a task's handler. While it waits, it *lends* its slot: its worker may run another attempt
//! there, such as a member of the job. Otherwise, waiting handlers could occupy all slots.

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use serde::de::DeserializeOwned;
use tenure_protocol::TaskId;
use tenure_state::{JobView, MemberFilter, MemberRange, MemberView};

use super::Job;
use super::calls::{JobCalls, MemberPage};
use crate::error::Error;
use crate::handler::slot::SHORT_WAIT;
use crate::handler::task::TaskHandler;
use crate::job_refusal::JobRefusal;
use crate::tasks::output_reader::whole_outcome;
use crate::tasks::search::PAGE;
use crate::tasks::submit::{Decode, PAUSE, SLICE, from_json};

/// The result of one finished task of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobResult<T> {
    /// The number of the task in its job, counted from 1.
    pub number: u64,
    /// The id of the task.
    pub task: TaskId,
    /// The output of the task. This is [`Error::Task`] if the task finished without a result, and [`Error::Codec`] if
    /// the output cannot be decoded as a `T`.
    pub output: Result<T, Error>,
    /// The worker's warning about the output, for example that its end may be missing.
    pub warning: Option<String>,
}

impl Job {
    /// Waits until the job has finished, with or without failures. The wait has no time limit, and continues while the
    /// cluster has no quorum. Dropping the future does not affect the job.
    ///
    /// While a task handler waits here or for [results](Self::results), its worker can use the handler's slot for
    /// another task.
    pub async fn wait(&self) -> Result<JobView, Error> {
        let has_ended = |job: &JobView| job.ended.is_some();
        read_until(&self.calls, |wait| self.calls.wait(wait), has_ended, |job: &JobView| job.first_unfinished).await
    }

    /// Returns a stream of the results, in the order of the task numbers. The stream waits for each result in the same
    /// way as [`Self::wait`], and ends after the last task once the job is closed. It keeps only one page of results in
    /// memory.
    ///
    /// # Errors
    ///
    /// A failed task does not make the stream fail; its error is in [`JobResult::output`]. If the job was cancelled
    /// before it was closed, the last item is [`Error::Job`].
    pub fn results<H>(&self) -> BoxStream<'static, Result<JobResult<H::Output>, Error>>
    where
        H: TaskHandler<Output: DeserializeOwned + 'static>,
    {
        self.decoded(from_json)
    }

    /// Like [`Self::results`], but works for tasks of any type and returns their outputs as bytes.
    pub fn results_raw(&self) -> BoxStream<'static, Result<JobResult<Bytes>, Error>> {
        self.decoded(Ok)
    }

    fn decoded<T: 'static>(&self, decode: Decode<T>) -> BoxStream<'static, Result<JobResult<T>, Error>> {
        let client = self.calls.client.clone();
        let result = move |MemberView { number, task, warning, .. }: MemberView| {
            let client = client.clone();
            async move {
                let (task, output) = (task.id, whole_outcome(&client, task).await);
                Ok(JobResult { number, task, output: output.and_then(decode), warning })
            }
        };
        let reader = ResultReader { calls: self.calls.clone(), next: Some(1), is_closed: false };
        let pages = stream::try_unfold(reader, ResultReader::read);
        pages.map_ok(|page| stream::iter(page.into_iter().map(Ok::<_, Error>))).try_flatten().and_then(result).boxed()
    }
}

/// The position of a stream of results.
struct ResultReader {
    calls: JobCalls,
    /// The number of the next member to read, or `None` after the last one.
    next: Option<u64>,
    /// True if the job was closed at the last read. If its members end although it is not, it was cancelled.
    is_closed: bool,
}

impl ResultReader {
    /// Waits for the next page, and returns it with the position after it.
    async fn read(self) -> Result<Option<(Vec<MemberView>, Self)>, Error> {
        let Some(from) = self.next else {
            return if self.is_closed { Ok(None) } else { Err(Error::Job(JobRefusal::Cancelled)) };
        };
        let range = MemberRange::new(from, PAGE, MemberFilter::Ended);
        let has_new_results = move |page: &MemberPage| page.next != Some(from);
        let awaited_task = |page: &MemberPage| page.job.first_unfinished;
        let page =
            read_until(&self.calls, |wait| self.calls.members(range, wait), has_new_results, awaited_task).await?;
        Ok(Some((page.members, Self { calls: self.calls, next: page.next, is_closed: page.job.is_closed })))
    }
}

/// Repeats a waiting read until `is_complete` accepts its response. If the caller is a handler, it meanwhile reports
/// the task that `awaited_task` finds in the last response, so that the cluster can detect a deadlock.
async fn read_until<T, F: Future<Output = Result<T, Error>>>(
    calls: &JobCalls,
    read: impl Fn(Duration) -> F,
    is_complete: impl Fn(&T) -> bool,
    awaited_task: impl Fn(&T) -> Option<TaskId>,
) -> Result<T, Error> {
    let slot = &calls.client.slot;
    // These are the durations of the first long poll and of the later ones. A handler that lends its slot must say
    // which task it waits for, and learns that only from a response, so its first poll takes a few milliseconds. Other
    // callers always use the long `SLICE`.
    let (mut next_wait, usual_wait) = if slot.can_lend() { (SHORT_WAIT, HANDLER_SLICE) } else { (SLICE, SLICE) };
    let reading = async {
        // The slot stays lent for as long as this guard lives.
        let mut _lent = None;
        loop {
            // If the job is known only by its name so far, the read does not wait. Its response has the job's id, so
            // that later reads cannot confuse the job with a new one that takes the same name.
            let wait = if calls.knows_id() { next_wait } else { Duration::ZERO };
            next_wait = usual_wait;
            match read(wait).await {
                Ok(answer) if is_complete(&answer) => return Ok(answer),
                Ok(answer) => _lent = slot.lend(awaited_task(&answer)),
                Err(error) if error.is_retryable() => tokio::time::sleep(PAUSE).await,
                Err(error) => return Err(error),
            }
        }
    };
    // This lends the slot even if no response arrives. The awaited task is not known here, hence `None`.
    slot.lend_during(None, reading).await
}

/// The duration of one read in a handler. The task that the handler reports is out of date for at most this time.
const HANDLER_SLICE: Duration = Duration::from_secs(2);
