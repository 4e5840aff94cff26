//! Replays of dead tasks, in the order of their dependencies.
//!
//! A task that died while it waited for other tasks has a replay that waits for them again, or for their replays.
//!
//! # Invariants
//!
//! * A task waits only for older tasks, and its replay for their replays. So each replay gets the ids that it needs if
//!   the line of replays that began first is continued first.

use std::collections::{BTreeMap, BTreeSet};

use protocol::TaskId;
use protocol::sorting::CollectTree as _;
use protocol::state::{PlanView, Submitted, TaskDefinition, TaskDetails, TaskPart, TaskStage};

use super::details;
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// The way in which the tasks for a replay were chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// The caller has named each task. It is replayed even if a task that it needs has no result and no replay.
    Named,
    /// Likewise, but children and closing tasks are left out instead of being refused, and so are tasks that need them.
    Listed,
    /// The tasks meet conditions. Such a task is left out.
    Found,
}

/// The differences between replays and their dead tasks.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// The amounts that replace the resources with these names. Zero removes one.
    pub amounts: BTreeMap<String, u64>,
    /// The first step that runs again, whatever its outcome was.
    pub from_step: Option<String>,
}

/// The result of replaying one dead task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replay {
    /// The task that replays it.
    Submitted(Submitted),
    /// It was not replayed, because it needs this task, which has no result and no replay.
    Needs(TaskId),
    /// It was not replayed, because it is a child of this task.
    Child(TaskId),
    /// It was not replayed, because its children or its undo tasks have not ended.
    Closing,
}

/// Replays tasks, and returns the result for each. None is replayed unless each is dead, or a cancelled replay or undo
/// task of a step.
pub async fn replay(
    client: &Client,
    tasks: &[TaskId],
    choice: Choice,
    changes: &Changes,
) -> Result<BTreeMap<TaskId, Replay>, Error> {
    let tasks = oldest_lines_first(client, tasks).await?;
    let mut replays = Replays { client, changes, gathered: Vec::new(), done: BTreeMap::new() };
    while replays.done.len() < tasks.len() {
        let rest = &tasks[replays.done.len()..];
        for (&task, known) in rest.iter().zip(details::page(client, rest, TaskPart::Input).await?) {
            replays.add(dead(task, known)?, choice).await?;
        }
        replays.submit().await?;
    }
    Ok(replays.done)
}

/// Returns each task once, in the order in which their lines of replays began. Fails if one cannot be replayed.
async fn oldest_lines_first(client: &Client, tasks: &[TaskId]) -> Result<Vec<TaskId>, Error> {
    let known = tasks.iter().zip(client.describe(tasks).await?).map(|(&task, known)| dead(task, known));
    let known = known.collect::<Result<Vec<_>, _>>()?;
    let origins: Vec<TaskId> = known.iter().filter_map(older).collect();
    let firsts = line_ends(client, &origins, older).await?;
    let first_of = |known: &TaskDetails| older(known).map_or(known.task, |origin| firsts[&origin].task);
    let order: BTreeSet<_> = known.iter().map(|known| (first_of(known), known.task)).collect_tree();
    Ok(order.into_iter().map(|(_, task)| task).collect())
}

/// Replays that are submitted together where possible.
struct Replays<'a> {
    client: &'a Client,
    changes: &'a Changes,
    gathered: Vec<(TaskId, TaskDefinition)>,
    done: BTreeMap<TaskId, Replay>,
}

impl Replays<'_> {
    async fn add(&mut self, dead: TaskDetails, choice: Choice) -> Result<(), Error> {
        let options = &dead.definition.options;
        let child = options.parent.filter(|_| options.is_child).map(|parent| Replay::Child(parent.task));
        // The cluster would refuse these, and with them all others.
        if let Some(why) = child.or(dead.is_closing.then_some(Replay::Closing)).filter(|_| choice != Choice::Named) {
            self.done.insert(dead.task, why);
            return Ok(());
        }
        let mut replay = dead.definition.into_replay(dead.task);
        replay.options.from_step.clone_from(&self.changes.from_step);
        self.changes.amounts.iter().for_each(|(name, amount)| replay.options.resources.set(name, *amount));
        if let Some(PlanView { after, any_end, .. }) = dead.unmet.filter(|_| dead.replay.is_none()) {
            let (after, lacking) = self.successors(&after).await?;
            let is_obstacle = |need: &TaskId| match choice {
                Choice::Named => false,
                Choice::Listed => self.done.contains_key(need),
                Choice::Found => true,
            };
            if let Some(need) = lacking.into_iter().find(|need| !any_end && is_obstacle(need)) {
                self.done.insert(dead.task, Replay::Needs(need));
                return Ok(());
            }
            (replay.plan.after, replay.plan.any_end) = (after, any_end);
        }
        self.gathered.push((dead.task, replay));
        Ok(())
    }

    /// Returns the tasks to wait for instead of these: the last replay of each, or the task itself if it has not ended.
    ///
    /// Also returns those that have ended without a result or a replay, have expired, or are hidden from the client.
    async fn successors(&mut self, tasks: &[TaskId]) -> Result<(BTreeSet<TaskId>, Vec<TaskId>), Error> {
        let mut lasts = line_ends(self.client, tasks, newer).await?;
        if lasts.values().any(|last| self.gathered.iter().any(|(task, _)| *task == last.task)) {
            self.submit().await?;
            lasts = line_ends(self.client, tasks, newer).await?;
        }
        let (mut after, mut lacking) = (BTreeSet::new(), Vec::new());
        for (need, last) in lasts {
            match last.stage {
                Some(TaskStage::Done) => {}
                // A replay that has failed is still awaited, so that the outcome does not depend on how fast it failed.
                Some(stage) if !stage.is_final() || (last.task != need && stage.is_dead()) => {
                    after.insert(last.task);
                }
                _ => lacking.push(last.task),
            }
        }
        Ok((after, lacking))
    }

    async fn submit(&mut self) -> Result<(), Error> {
        let (dead, tasks): (Vec<_>, Vec<_>) = self.gathered.drain(..).unzip();
        if !tasks.is_empty() {
            let submitted = self.client.record(tasks).await?;
            self.done.extend(dead.into_iter().zip(submitted.into_iter().map(Replay::Submitted)));
        }
        Ok(())
    }
}

/// The first or the last task of a line of replays.
struct LineEnd {
    task: TaskId,
    /// `None` if its record has expired, or if the client may not see it.
    stage: Option<TaskStage>,
}

/// Returns the end of the line of each task, in the direction of `next`. One request takes a step in all lines.
async fn line_ends(
    client: &Client,
    tasks: &[TaskId],
    next: fn(&TaskDetails) -> Option<TaskId>,
) -> Result<BTreeMap<TaskId, LineEnd>, Error> {
    let mut ends = BTreeMap::new();
    let mut lines: Vec<(TaskId, TaskId)> = tasks.iter().map(|&task| (task, task)).collect();
    while !lines.is_empty() {
        let tasks: Vec<TaskId> = lines.iter().map(|&(_, task)| task).collect();
        for ((start, task), known) in std::mem::take(&mut lines).into_iter().zip(describe_own(client, &tasks).await?) {
            if let Some(next) = known.as_ref().and_then(next) {
                lines.push((start, next));
            } else {
                ends.insert(start, LineEnd { task, stage: known.map(|known| known.stage) });
            }
        }
    }
    Ok(ends)
}

/// Returns the replay of a task. Any client can choose such a once key, so only a later task counts.
fn newer(known: &TaskDetails) -> Option<TaskId> {
    known.replay.filter(|replay| *replay > known.task)
}

/// Returns the task that this one replays. Any client can name a task in a once key, so only an earlier one counts.
pub(super) fn older(known: &TaskDetails) -> Option<TaskId> {
    known.definition.options.replay_of.filter(|dead| *dead < known.task)
}

/// Returns the descriptions of these tasks. Those of other teams count as missing.
pub(super) async fn describe_own(client: &Client, tasks: &[TaskId]) -> Result<Vec<Option<TaskDetails>>, Error> {
    match client.describe(tasks).await {
        Err(Error::Denied(_)) => {}
        all => return all,
    }
    let mut known = Vec::new();
    for &task in tasks {
        match client.describe(&[task]).await {
            Err(Error::Denied(_)) => known.push(None),
            one => known.extend(one?),
        }
    }
    Ok(known)
}

/// Returns the description of a task if the task can be replayed.
fn dead(task: TaskId, known: Option<TaskDetails>) -> Result<TaskDetails, Error> {
    match known {
        Some(known)
            if known.stage.is_dead()
                || (known.stage == TaskStage::Cancelled && known.definition.options.is_replayable_if_cancelled()) =>
        {
            Ok(known)
        }
        Some(_) => Err(Error::Invalid(format!("{task} has neither failed nor been lost, so it cannot be replayed"))),
        None => Err(Error::Invalid(format!("no task {task}: it was never recorded, or its record has expired"))),
    }
}
