//! Replays and retries in a cluster before version 9. The client builds each replay, and submits it.
//!
//! Suppose that t2 depended on t1 and died because t1 failed. If both are replayed, the replay of t2 must wait for the
//! replay of t1. It needs the id of that replay, so that replay must be submitted first.
//!
//! A task, its replay, the replay of that replay and so on form a *chain*. `older` and `newer` follow a chain by one
//! task in each direction. `submit` sorts the dead tasks, and passes each to `Replays::add`. That builds the replay,
//! and replaces each dependency with the last task of that dependency's chain.
//!
//! Throughout, `known` is the cluster's description of a task, a `TaskDetails`. A *need* is a dependency. The
//! `ReplayChoice` says how the user has chosen the tasks: `Named` one by one, `Listed` in bulk, or by a search.
//!
//! # Invariants
//!
//! * A task can depend only on older tasks, and its replay depends on their replays. So a chain depends only on chains
//!   that began earlier, and each replay gets the ids that it needs if these chains are continued first.

use std::collections::{BTreeMap, BTreeSet};

use protocol::TaskId;
use protocol::sorting::CollectTree as _;
use protocol::state::{JobRetry, PlanView, ReplayChoice, Replayed, TaskDefinition, TaskDetails, TaskPart, TaskStage};
use protocol::version::Version;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::tasks::details;
use crate::tasks::replays::{ReplaySettings, dead, describe_own, older};

/// Returns true if the cluster builds replays itself, so that this module is not needed.
pub(crate) async fn are_known(client: &Client) -> Result<bool, Error> {
    client.has_reached(Version::V9).await
}

/// Converts the retry of a job for a cluster of version 8, and returns it unchanged for a newer one. Version 8 expects
/// the new resources in a field of their own, and does not know the field `tasks`. Other changes cannot be converted.
pub(crate) async fn adapted(client: &Client, mut retry: JobRetry) -> Result<JobRetry, Error> {
    if !are_known(client).await? {
        (retry.resources, retry.tasks) = (std::mem::take(&mut retry.changes.resources), None);
    }
    Ok(retry)
}

/// Submits the replays of the dead tasks that `known` describes, and returns the result for each.
pub(crate) async fn submit(
    client: &Client,
    known: &[TaskDetails],
    settings: &ReplaySettings,
) -> Result<BTreeMap<TaskId, Replayed>, Error> {
    let tasks = oldest_chains_first(client, known).await?;
    let mut replays = Replays { client, settings, unsubmitted: Vec::new(), done: BTreeMap::new() };
    // Each round reads the inputs of as many tasks as fit into one response, and leaves a result in `done` for each.
    while replays.done.len() < tasks.len() {
        let rest = &tasks[replays.done.len()..];
        for (&task, known) in rest.iter().zip(details::page(client, rest, TaskPart::Input).await?) {
            // `dead` returns an error unless the task can be replayed.
            replays.add(dead(task, known)?).await?;
        }
        replays.submit().await?;
    }
    Ok(replays.done)
}

/// Returns each task once, in the order in which their chains of replays began.
async fn oldest_chains_first(client: &Client, known: &[TaskDetails]) -> Result<Vec<TaskId>, Error> {
    // Find the first task of each chain. A task that is no replay has no `older` task, and begins its chain itself.
    let origins: Vec<TaskId> = known.iter().filter_map(older).collect();
    let chain_starts = chain_ends(client, &origins, older).await?;
    let first_of = |known: &TaskDetails| older(known).map_or(known.task, |origin| chain_starts[&origin].task);
    let order: BTreeSet<_> = known.iter().map(|known| (first_of(known), known.task)).collect_tree();
    Ok(order.into_iter().map(|(_, task)| task).collect())
}

/// Replays that are submitted together where possible.
struct Replays<'a> {
    client: &'a Client,
    settings: &'a ReplaySettings,
    /// The replays that are not submitted yet. Each entry has the dead task, a dependency without a result that
    /// its replay will not wait for, if any, and the replay.
    unsubmitted: Vec<((TaskId, Option<TaskId>), TaskDefinition)>,
    /// The result for each dead task that was replayed or left out.
    done: BTreeMap<TaskId, Replayed>,
}

impl Replays<'_> {
    /// Builds the replay of a dead task, or records why the task is left out.
    async fn add(&mut self, dead: TaskDetails) -> Result<(), Error> {
        let (options, choice) = (&dead.definition.options, self.settings.choice);
        // A child, and a task that is still closing, cannot be replayed.
        let child = options.parent.filter(|_| options.is_child).map(|parent| Replayed::Child(parent.task));
        // The cluster would refuse such a replay, and with it the whole batch. So it is left out, unless the user has
        // named the task and should get that error.
        if let Some(why) =
            child.or(dead.is_closing.then_some(Replayed::Closing)).filter(|_| choice != ReplayChoice::Named)
        {
            self.done.insert(dead.task, why);
            return Ok(());
        }

        let mut replay = dead.definition.into_replay(dead.task);
        replay.options.from_step.clone_from(&self.settings.from_step);
        self.settings.changes.apply_to(&mut replay);

        let mut dropped_dependency = None;
        // `unmet` has the dependencies that the task still waited for when it died. With `any_end`, a dependency may
        // end in any state, even without a result. The dependencies do not matter if the task already has a replay,
        // because the submission is then a duplicate by its idempotency key.
        if let Some(PlanView { after, any_end, .. }) = dead.unmet.filter(|_| dead.replay.is_none()) {
            let (after, without_result) = self.successors(&after).await?;
            // Decides if a dependency without a result prevents the replay. It never does for a task that the user has
            // named. For a task from a list, it does only if the dependency is in the list too, and so has been dealt
            // with already. For a task that was found by a search, it always does.
            let is_obstacle = |need: &TaskId| match choice {
                ReplayChoice::Named => false,
                ReplayChoice::Listed => self.done.contains_key(need),
                _ => true,
            };
            dropped_dependency = without_result.first().copied().filter(|_| !any_end);
            if let Some(need) = without_result.into_iter().find(|need| !any_end && is_obstacle(need)) {
                self.done.insert(dead.task, Replayed::Needs(need));
                return Ok(());
            }
            (replay.plan.after, replay.plan.any_end) = (after, any_end);
        }
        self.unsubmitted.push(((dead.task, dropped_dependency), replay));
        Ok(())
    }

    /// Returns the tasks to wait for instead of these: the last replay of each, or the task itself if it has not ended.
    ///
    /// Also returns those that have ended without a result or a replay, have expired, or are hidden from the client.
    async fn successors(&mut self, tasks: &[TaskId]) -> Result<(BTreeSet<TaskId>, Vec<TaskId>), Error> {
        let mut latest_replays = chain_ends(self.client, tasks, newer).await?;
        // A chain may end in a task whose replay is not submitted yet. That replay needs an id to be awaited.
        if latest_replays.values().any(|last| self.unsubmitted.iter().any(|((task, _), _)| *task == last.task)) {
            self.submit().await?;
            latest_replays = chain_ends(self.client, tasks, newer).await?;
        }
        let (mut after, mut without_result) = (BTreeSet::new(), Vec::new());
        for (need, last) in latest_replays {
            match last.stage {
                Some(TaskStage::Done) => {}
                // A replay that has failed is still awaited, so that the outcome does not depend on how fast it failed.
                Some(stage) if !stage.is_final() || (last.task != need && stage.is_dead()) => {
                    after.insert(last.task);
                }
                _ => without_result.push(last.task),
            }
        }
        Ok((after, without_result))
    }

    /// Submits the replays that have been built so far, and moves their results to `done`.
    async fn submit(&mut self) -> Result<(), Error> {
        let (dead, tasks): (Vec<_>, Vec<_>) = self.unsubmitted.drain(..).unzip();
        if !tasks.is_empty() {
            let submitted = self.client.record(tasks).await?;
            self.done.extend(
                dead.into_iter().zip(submitted).map(|((task, dropped), replay)| (task, Replayed::new(replay, dropped))),
            );
        }
        Ok(())
    }
}

/// The first or the last task of a chain of replays.
struct ChainEnd {
    task: TaskId,
    /// `None` if its record has expired, or if the client may not see it.
    stage: Option<TaskStage>,
}

/// Returns the end of the chain of each task: its first task if `next` is `older`, and its last one if `next` is
/// `newer`. Each request advances all chains by one task.
async fn chain_ends(
    client: &Client,
    tasks: &[TaskId],
    next: fn(&TaskDetails) -> Option<TaskId>,
) -> Result<BTreeMap<TaskId, ChainEnd>, Error> {
    let mut ends = BTreeMap::new();
    // The chains that are still being followed, each as the given task and the task that was reached from it.
    let mut chains: Vec<(TaskId, TaskId)> = tasks.iter().map(|&task| (task, task)).collect();
    while !chains.is_empty() {
        let tasks: Vec<TaskId> = chains.iter().map(|&(_, task)| task).collect();
        for ((start, task), known) in std::mem::take(&mut chains).into_iter().zip(describe_own(client, &tasks).await?) {
            if let Some(next) = known.as_ref().and_then(next) {
                chains.push((start, next));
            } else {
                ends.insert(start, ChainEnd { task, stage: known.map(|known| known.stage) });
            }
        }
    }
    Ok(ends)
}

/// Returns the replay of a task. The cluster finds the replay by its idempotency key. Any client could use that key for
/// an unrelated task, so only a task with a greater id counts.
fn newer(known: &TaskDetails) -> Option<TaskId> {
    known.replay.filter(|replay| *replay > known.task)
}
