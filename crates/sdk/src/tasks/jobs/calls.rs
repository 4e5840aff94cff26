//! The requests about one job. The library and the HTTP routes both send them.
//!
//! A job's tasks are called its *members*, and each has a number within the job.
//!
//! # Invariants
//!
//! * After the first response, each request carries the id of the job. So it never reaches a later job with that name.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::time::Duration;

use tenure_protocol::{JobId, TaskId};
use tenure_state::{
    Answer, JobAction, JobQuery, JobRef, JobRetry, JobTask, JobView, MemberFilter, MemberRange, MemberView, Operation,
    Query, Retried, TaskChanges,
};
use tokio::time::Instant;

use crate::client::{Client, ClientInternals as _, polling};
use crate::error::Error;
use crate::job_refusal::JobRefusal;
use crate::tasks::submission;

/// A client and the job that its requests are about.
#[derive(Clone, Debug)]
pub struct JobCalls {
    pub(super) client: Client,
    name: String,
    id: OnceLock<JobId>,
}

/// One page of the members of a job, which are its tasks.
#[derive(Debug)]
pub struct MemberPage {
    /// The job, at the same revision.
    pub job: JobView,
    /// The members, in the order of their numbers.
    pub members: Vec<MemberView>,
    /// The number at which the next page begins, if there may be one.
    pub next: Option<u64>,
}

/// The members to run again: by default, the failed and the cancelled ones.
#[derive(Clone, Debug, Default)]
pub struct WantedRetry {
    /// True if lost members run again, too.
    pub with_lost: bool,
    /// Only these members, also if they are done.
    pub numbers: Option<BTreeSet<u64>>,
    /// The task ids that the caller has seen for the `numbers`. Each retry gives a member a new task id, so a member
    /// that was retried in the meantime does not run again.
    pub tasks: Option<BTreeSet<TaskId>>,
    /// The new options.
    pub changes: TaskChanges,
    /// Additional uploads (sent files) for members that are commands.
    pub uploads: Vec<tenure_state::UploadHash>,
}

impl JobCalls {
    /// Names a job, without a request.
    pub fn new(client: Client, name: String, id: Option<JobId>) -> Self {
        Self { client, name, id: id.map(OnceLock::from).unwrap_or_default() }
    }

    /// Returns the name of the job.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn knows_id(&self) -> bool {
        self.id.get().is_some()
    }

    /// Executes an action whose response is the job.
    pub async fn change(&self, action: JobAction) -> Result<JobView, Error> {
        Ok(self.remember_id(self.write(action).await?.try_into()?))
    }

    /// Adds members from the number `first` on. Inside a task, they are its children.
    pub async fn add(&self, first: u64, mut tasks: Vec<JobTask>) -> Result<JobView, Error> {
        let parent = submission::submitting_attempt(&self.client, &tasks, JobTask::size);
        tasks.iter_mut().for_each(|task| task.definition.options.parent = parent);
        self.change(JobAction::Add { first, tasks }).await
    }

    /// Returns the job as it is.
    pub async fn status(&self) -> Result<JobView, Error> {
        self.wait(Duration::ZERO).await
    }

    /// Returns the job as soon as it has ended, or as it is after `wait`.
    pub async fn wait(&self, wait: Duration) -> Result<JobView, Error> {
        let answer = self.long_poll(JobQuery::Await(self.job()), wait, JobQuery::Job(self.job())).await?;
        Ok(self.remember_id(answer.try_into()?))
    }

    /// Returns a page as soon as it has a member or the job has ended, or an empty one after `wait`.
    pub async fn members(&self, range: MemberRange, wait: Duration) -> Result<MemberPage, Error> {
        let (waiting, plain) = (JobQuery::AwaitMembers(self.job(), range), JobQuery::Members(self.job(), range));
        let (job, members): (JobView, Vec<MemberView>) = self.long_poll(waiting, wait, plain).await?.try_into()?;
        let page = MemberPage::new(self.remember_id(job), members, range);
        // A page that is not full, of a job that still runs, shows that the reader has caught up with the workers.
        let has_caught_up = page.job.counts.unfinished() > 0 && page.members.len() < range.limit as usize;
        if has_caught_up && !wait.is_zero() {
            tokio::time::sleep(CATCH_UP_DELAY).await;
        }
        Ok(page)
    }

    /// Runs ended members again, portion by portion, and returns their number.
    pub async fn retry(&self, wanted: &WantedRetry) -> Result<u64, Error> {
        let (mut after, mut count) = (0, 0);
        loop {
            let portion = match self.retry_portion(wanted, after).await {
                Err(why) if count > 0 => return Err(Error::PartlyRetried { count, why: Box::new(why) }),
                portion => portion?,
            };
            count += portion.count;
            let Some(next) = portion.next else { return Ok(count) };
            after = next;
        }
    }

    /// Runs one portion of the ended members again, beginning after the member with the number `after`.
    pub async fn retry_portion(&self, wanted: &WantedRetry, after: u64) -> Result<Retried, Error> {
        let mut retry = JobRetry::new(self.status().await?.kinds);
        // This destructuring assignment copies each field of `wanted` into `retry`.
        WantedRetry {
            with_lost: retry.with_lost,
            numbers: retry.numbers,
            tasks: retry.tasks,
            changes: retry.changes,
            uploads: retry.uploads,
        } = wanted.clone();
        retry.after = after;
        Ok(self.write(JobAction::Retry(Box::new(retry))).await?.try_into()?)
    }

    /// Removes the job.
    pub async fn remove(&self) -> Result<(), Error> {
        self.write(JobAction::Remove).await.map(drop)
    }

    /// Executes an action. While the job is busy stopping or removing tasks, this repeats it for half of the client's
    /// timeout.
    async fn write(&self, action: JobAction) -> Result<Answer, Error> {
        let begin = Instant::now();
        loop {
            match self.client.write(Operation::Job(self.job(), action.clone())).await {
                Err(Error::Job(JobRefusal::Busy)) if begin.elapsed() < self.client.call_timeout() / 2 => {}
                answer => return answer,
            }
            polling::pause(begin.elapsed(), BUSY_PAUSE).await;
        }
    }

    /// Returns the response to `waiting` if it arrives within `wait`, and otherwise the response to `plain`.
    async fn long_poll(&self, waiting: JobQuery, wait: Duration, plain: JobQuery) -> Result<Answer, Error> {
        if !wait.is_zero() {
            match self.client.clone().timeout(wait).read(Query::Jobs(waiting)).await {
                // The wait has expired. The query below reports any real problem.
                Err(Error::NoQuorum { .. }) => {}
                answer => return answer,
            }
        }
        self.client.read(Query::Jobs(plain)).await
    }

    fn job(&self) -> JobRef {
        JobRef::new(&self.name, self.id.get().copied())
    }

    /// Remembers the id of the job from a response, and returns the response.
    fn remember_id(&self, job: JobView) -> JobView {
        self.id.get_or_init(|| job.id);
        job
    }
}

impl MemberPage {
    fn new(job: JobView, members: Vec<MemberView>, range: MemberRange) -> Self {
        let next = members.last().map_or(range.from, |last| last.number + 1);
        let next_exists = next <= job.counts.total();
        let has_more = match range.filter {
            // A reader of results also waits for members that have not been added yet.
            MemberFilter::Ended => next_exists || (!job.is_closed && job.ended.is_none()),
            _ => next_exists && !members.is_empty(),
        };
        Self { job, members, next: has_more.then_some(next) }
    }
}

/// The delay of a reader that has caught up with the workers. Its next page has all members that end meanwhile, so it
/// sends at most 50 queries in a second.
const CATCH_UP_DELAY: Duration = Duration::from_millis(20);

/// The shortest pause before an action is repeated. Each try is an entry of the log.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
