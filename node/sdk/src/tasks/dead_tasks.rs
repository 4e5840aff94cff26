//! Dead tasks, which failed for good or were lost: search, replay, and removal of their records.
//!
//! # Invariants
//!
//! * A dead task is replayed once, however often a client asks for it.
//! * A task is not listed if another one has taken up its work, even if the record of that one is gone.
//! * The child of a step is not listed. Its parent handles the failure, or is dead itself.

use std::time::{Duration, Instant};

use protocol::TaskId;
use protocol::state::{
    Operation, ReplayChoice, Submitted, TaskChanges, TaskDetails, TaskFilter, TaskRange, TaskStage, TaskView,
};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::tasks::replays::{Wanted, describe_dead, older, replay, submitted};
use crate::tasks::search;
use crate::tasks::search::Found;

/// The conditions for [`Client::dead_tasks`]. All of them must hold. Without any, all tasks that failed are meant.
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
    /// Only tasks of this kind.
    pub kind: Option<String>,
    /// Only tasks that were submitted within this time.
    pub since: Option<Duration>,
    /// Only tasks that were submitted after this one.
    pub after: Option<TaskId>,
    /// Only tasks that were submitted before this one.
    pub before: Option<TaskId>,
    /// Also tasks that were lost. They may have run, and were not allowed to run twice.
    pub lost: bool,
}

impl Client {
    /// Lists tasks that failed for good and were not replayed, oldest first, at most `limit`. The children of steps
    /// are left out.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
    pub async fn dead_tasks(&self, wanted: &DeadTasks, limit: u32) -> Result<Vec<TaskView>, Error> {
        Ok(find(self, wanted, limit, Duration::MAX).await?.tasks)
    }

    /// Submits dead tasks again, and returns the new tasks in the same order. They have the same description and the
    /// same limits, but another once key. Each dead task is replayed once: later calls return the same new task.
    ///
    /// If a task died while it waited for others, its replay waits for those that still run or were replayed.
    ///
    /// A cancelled replay, and the cancelled undo task of a step, count as dead here. A task that was lost may have
    /// run, and is replayed nevertheless. If the call fails midway, call it again.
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
    /// [`Error::Invalid`] if one of the tasks is not dead or has no record; then none is replayed. The same while a
    /// node of an earlier release is in the cluster; see [`Error`].
    pub async fn replay_tasks(&self, tasks: &[TaskId]) -> Result<Vec<Submitted>, Error> {
        self.replay_tasks_with(tasks, TaskChanges::new()).await
    }

    /// Does the same as [`Self::replay_tasks`] with other options. A replay that exists already does not change, and is
    /// not [`fresh`](Submitted::fresh).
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
        self.replay_named(tasks, changes, None).await
    }

    /// Does the same as [`Self::replay_tasks`] with other amounts, such as `[("memory", 16 << 30)]`. Zero removes an
    /// amount, and those that are not named stay. A replay that exists already does not change.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::replay_tasks`], and [`Error::Invalid`] for an invalid name or amount.
    pub async fn replay_tasks_with_resources(
        &self,
        tasks: &[TaskId],
        amounts: impl IntoIterator<Item = (impl Into<String>, u64)>,
    ) -> Result<Vec<Submitted>, Error> {
        self.replay_tasks_with(tasks, TaskChanges::new().resources(amounts)).await
    }

    /// Does the same as [`Self::replay_tasks`], but this step and all later ones run again, whatever their outcomes
    /// were. They keep their keys. A replay that exists already does not change.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::replay_tasks`], and [`Error::Invalid`] if a task has not come to this step, or if its
    /// steps are undone.
    pub async fn replay_tasks_from_step(
        &self,
        tasks: &[TaskId],
        step: impl Into<String>,
    ) -> Result<Vec<Submitted>, Error> {
        self.replay_named(tasks, TaskChanges::new(), Some(step.into())).await
    }

    async fn replay_named(
        &self,
        tasks: &[TaskId],
        changes: TaskChanges,
        from_step: Option<String>,
    ) -> Result<Vec<Submitted>, Error> {
        let dead = describe_dead(self, tasks).await?;
        let replays = replay(self, dead, &Wanted { choice: ReplayChoice::Named, changes, from_step }).await?;
        let left_out = |task: &TaskId| Error::Codec(format!("the cluster's answer contains no replay of {task}"));
        tasks.iter().map(|task| submitted(replays[task]).ok_or_else(|| left_out(task))).collect()
    }

    /// Removes the records of dead tasks at once, and returns their number. Tasks in other states stay. If one of them
    /// is a replay, the task that it replays is removed, too.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
    pub async fn drop_tasks(&self, tasks: &[TaskId]) -> Result<u64, Error> {
        let (mut all, mut followed) = (tasks.to_vec(), 0);
        while followed < all.len() {
            let known = self.describe(&all[followed..]).await?;
            followed = all.len();
            all.extend(known.iter().flatten().filter(|task| task.stage.is_dead()).filter_map(older));
        }
        let mut count = 0;
        for part in all.chunks(search::PAGE as usize) {
            count += u64::try_from(self.write(Operation::ForgetTasks(part.to_vec())).await?)?;
        }
        Ok(count)
    }
}

/// Returns the first dead tasks that meet the conditions, at most `limit`. Stops early when `timeout` has expired.
pub async fn find(client: &Client, wanted: &DeadTasks, limit: u32, timeout: Duration) -> Result<Found, Error> {
    let begin = Instant::now();
    let stages = if wanted.lost { vec![TaskStage::Failed, TaskStage::Lost] } else { vec![TaskStage::Failed] };
    let since = search::begin_of(client, wanted.since).await?;
    let filter = TaskFilter { stages, kind: wanted.kind.clone(), since };
    let is_early = |task: TaskId| wanted.before.is_none_or(|before| task < before);
    let mut found = Found { next: wanted.after, ..Found::default() };
    loop {
        let range = TaskRange::After(found.next.unwrap_or_default());
        let left = limit.saturating_sub(u32::try_from(found.tasks.len()).unwrap_or(u32::MAX));
        let mut page = search::find(client, filter.clone(), range, left, timeout).await?;
        page.tasks.retain(|task| is_early(task.id));
        found.tasks.extend(unreplayed(client, page.tasks).await?);
        found.next = page.next.filter(|next| is_early(*next));
        if found.next.is_none() || found.tasks.len() >= limit as usize || begin.elapsed() >= timeout {
            return Ok(found);
        }
    }
}

/// Returns those of these tasks that were not replayed. Children of steps are left out.
async fn unreplayed(client: &Client, tasks: Vec<TaskView>) -> Result<Vec<TaskView>, Error> {
    let ids: Vec<TaskId> = tasks.iter().map(|task| task.id).collect();
    let known = client.describe(&ids).await?;
    Ok(tasks.into_iter().zip(known).filter_map(|(task, known)| known.filter(is_listed).map(|_| task)).collect())
}

/// Returns true if a dead task was not replayed, and is not the child of a step.
#[must_use]
pub fn is_listed(task: &TaskDetails) -> bool {
    task.replay.is_none() && !task.definition.options.is_child
}
