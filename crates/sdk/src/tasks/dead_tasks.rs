//! Dead tasks, which failed permanently or were lost: search, replay, and removal of their records.
//!
//! To *replay* a dead task is to submit a new task, its replay, with the same input. This file has the methods of
//! `Client` for the dead-letter queue. The variants of `replay_tasks` differ only in what they change: options,
//! resources, or the steps that run again.
//!
//! # Invariants
//!
//! * A dead task is replayed once, however often a client asks for it.
//! * A task is not listed if it has been replayed, even if the record of the replay has been removed.
//! * The child of a step is not listed. Its parent handles the failure, or is dead itself.

use std::time::{Duration, Instant};

use tenure_protocol::TaskId;
use tenure_state::{
    Operation, ReplayChoice, Submitted, TaskChanges, TaskDetails, TaskFilter, TaskRange, TaskStage, TaskView,
};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::tasks::replays::{ReplaySettings, describe_dead, older, replay, submitted};
use crate::tasks::search;
use crate::tasks::search::SearchResult;

/// A filter for [`Client::dead_tasks`]. A task must meet all of the conditions. The default filter matches all failed
/// tasks.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// use tenure::DeadTasks;
///
/// let reports = DeadTasks { kind: Some("report".into()), ..DeadTasks::default() };
/// println!("{} reports have failed", client.dead_tasks(&reports, 1_000).await?.len());
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadTasks {
    /// Only tasks of this task type.
    pub kind: Option<String>,
    /// Only tasks that were submitted at most this long ago.
    pub since: Option<Duration>,
    /// Only tasks that were submitted after the task with this id.
    pub after: Option<TaskId>,
    /// Only tasks that were submitted before the task with this id.
    pub before: Option<TaskId>,
    /// Includes lost tasks. A lost task is an at-most-once task whose worker died, so it may or may not have run.
    pub lost: bool,
}

/// # Dead tasks
impl Client {
    /// Lists up to `limit` dead tasks, oldest first. Dead tasks are Tenure's dead-letter queue: they have failed
    /// permanently and have not been replayed. Child tasks that were submitted by steps are not listed.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn dead_tasks(&self, wanted: &DeadTasks, limit: u32) -> Result<Vec<TaskView>, Error> {
        Ok(find(self, wanted, limit, Duration::MAX).await?.tasks)
    }

    /// Submits dead tasks again, and returns the new tasks (the replays) in the same order. A replay has the same
    /// definition, limits and idempotency key as the dead task. Each dead task is replayed only once:
    /// later calls return the same replay, so you can repeat a call that failed midway.
    ///
    /// If a task died while it was waiting for its dependencies, its replay waits for the dependencies that are still
    /// running or have been replayed. The replay is refused if a dependency has failed and was not replayed.
    ///
    /// You can also replay a cancelled replay, and the cancelled undo task of a step. A lost task is replayed even
    /// though it may already have run.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let replay = client.replay_tasks(&[TaskId(42)]).await?[0];
    /// println!("{}", String::from_utf8_lossy(&client.task(replay.task).result().await?));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if any of the tasks is not dead or has no record. In that case, no task is replayed. The
    /// same applies if a replay would repeat a step that was not undone; see [`Self::replay_tasks_deciding`]. See
    /// [`Error`] for the other errors.
    pub async fn replay_tasks(&self, tasks: &[TaskId]) -> Result<Vec<Submitted>, Error> {
        self.replay_tasks_with(tasks, TaskChanges::new()).await
    }

    /// Like [`Self::replay_tasks`], but changes the options of the replays. If a task has already been replayed, the
    /// existing replay is returned unchanged, and its field [`fresh`](Submitted::fresh) is false.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let changes = tenure::TaskChanges::new().priority(5).without_label("disk");
    /// client.replay_tasks_with(&[TaskId(42)], changes).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as for [`Self::replay_tasks`], and [`Error::Invalid`] for an invalid option.
    pub async fn replay_tasks_with(&self, tasks: &[TaskId], changes: TaskChanges) -> Result<Vec<Submitted>, Error> {
        self.replay_named(tasks, changes, None, Vec::new(), Vec::new()).await
    }

    /// Like [`Self::replay_tasks`], but runs the named step and all later steps again, regardless of their stored
    /// outcomes. The steps keep their idempotency keys, unless a step was undone. If a task has already been replayed,
    /// the existing replay is not changed.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::replay_tasks`], and [`Error::Invalid`] if a task never reached this step.
    pub async fn replay_tasks_from_step(
        &self,
        tasks: &[TaskId],
        step: impl Into<String>,
    ) -> Result<Vec<Submitted>, Error> {
        self.replay_named(tasks, TaskChanges::new(), Some(step.into()), Vec::new(), Vec::new()).await
    }

    /// Like [`Self::replay_tasks`], but keeps the values of these finished steps.
    ///
    /// If a step was undone, a replay runs that step and all later steps again, with new idempotency keys. Name a later
    /// step here if its work still stands, such as a payout. In the [steps](Self::steps) of a dead task, such steps
    /// have the flag [`is_repeated_by_replay`](tenure_state::StepRecord::is_repeated_by_replay).
    ///
    /// Also name the steps that ran after a failure that the replay repeats. Otherwise the replay is refused.
    ///
    /// If you name a step with failed children, only those children run again, even if the task has handled their
    /// failure.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::replay_tasks`], and [`Error::Invalid`] if a task has not finished one of the steps, or
    /// if the step has an undo task.
    pub async fn replay_tasks_keeping(
        &self,
        tasks: &[TaskId],
        steps: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Vec<Submitted>, Error> {
        self.replay_named(tasks, TaskChanges::new(), None, steps.into_iter().map(Into::into).collect(), Vec::new())
            .await
    }

    /// Like [`Self::replay_tasks_keeping`], but also names the steps that may run again with new idempotency keys,
    /// although they were not undone. A replay is refused unless each such step is either `kept` or `repeated`.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.replay_tasks_deciding(&[TaskId(42)], &["payout"], &["mail"]).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as for [`Self::replay_tasks_keeping`]. The error names the steps that are in neither list.
    pub async fn replay_tasks_deciding(
        &self,
        tasks: &[TaskId],
        kept: &[&str],
        repeated: &[&str],
    ) -> Result<Vec<Submitted>, Error> {
        let [kept, repeated] = [kept, repeated].map(|names| Vec::from_iter(names.iter().map(|&name| name.to_owned())));
        self.replay_named(tasks, TaskChanges::new(), None, kept, repeated).await
    }

    async fn replay_named(
        &self,
        tasks: &[TaskId],
        changes: TaskChanges,
        from_step: Option<String>,
        kept_steps: Vec<String>,
        repeated_steps: Vec<String>,
    ) -> Result<Vec<Submitted>, Error> {
        let dead = describe_dead(self, tasks).await?;
        let settings = ReplaySettings { choice: ReplayChoice::Named, changes, from_step, kept_steps, repeated_steps };
        let replays = replay(self, dead, &settings).await?;
        let left_out = |task: &TaskId| Error::Codec(format!("the cluster's response contains no replay of {task}"));
        tasks.iter().map(|task| submitted(replays[task]).ok_or_else(|| left_out(task))).collect()
    }

    /// Removes the records of dead tasks immediately, and returns the number of removed tasks. Tasks in other states
    /// are ignored. Removing a replay also removes the task that it replays.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn drop_tasks(&self, tasks: &[TaskId]) -> Result<u64, Error> {
        // Adds the tasks that these tasks replay, then the tasks that those replay, and so on.
        let (mut all, mut visited) = (tasks.to_vec(), 0);
        while visited < all.len() {
            let details = self.describe(&all[visited..]).await?;
            visited = all.len();
            all.extend(details.iter().flatten().filter(|task| task.stage.is_dead()).filter_map(older));
        }
        let mut count = 0;
        for part in all.chunks(search::PAGE as usize) {
            count += u64::try_from(self.write(Operation::ForgetTasks(part.to_vec())).await?)?;
        }
        Ok(count)
    }
}

/// Returns the first dead tasks that meet the conditions, at most `limit`. Stops early when `timeout` has expired.
pub async fn find(client: &Client, wanted: &DeadTasks, limit: u32, timeout: Duration) -> Result<SearchResult, Error> {
    let begin = Instant::now();
    let stages = if wanted.lost { vec![TaskStage::Failed, TaskStage::Lost] } else { vec![TaskStage::Failed] };
    let since = search::begin_of(client, wanted.since).await?;
    let filter = TaskFilter { stages, kind: wanted.kind.clone(), since };
    let is_in_range = |task: TaskId| wanted.before.is_none_or(|before| task < before);
    let mut found = SearchResult { next: wanted.after, ..SearchResult::default() };
    loop {
        let range = TaskRange::After(found.next.unwrap_or_default());
        let left = limit.saturating_sub(u32::try_from(found.tasks.len()).unwrap_or(u32::MAX));
        let mut page = search::find(client, filter.clone(), range, left, timeout).await?;
        page.tasks.retain(|task| is_in_range(task.id));
        found.tasks.extend(unreplayed(client, page.tasks).await?);
        found.next = page.next.filter(|next| is_in_range(*next));
        if found.next.is_none() || found.tasks.len() >= limit as usize || begin.elapsed() >= timeout {
            return Ok(found);
        }
    }
}

/// Returns the given tasks that have not been replayed, except for the children of steps.
async fn unreplayed(client: &Client, tasks: Vec<TaskView>) -> Result<Vec<TaskView>, Error> {
    let ids: Vec<TaskId> = tasks.iter().map(|task| task.id).collect();
    let details = client.describe(&ids).await?;
    Ok(tasks.into_iter().zip(details).filter_map(|(task, details)| details.filter(is_listed).map(|_| task)).collect())
}

/// Returns true if a dead task was not replayed, and is not the child of a step.
#[must_use]
pub fn is_listed(task: &TaskDetails) -> bool {
    task.replay.is_none() && !task.definition.options.facts.is_child
}
