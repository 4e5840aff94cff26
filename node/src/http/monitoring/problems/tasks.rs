//! Checks of the tasks: those that no worker can run, schedules that skip, held tasks, and dead tasks.
//!
//! These checks are a part of the cluster's list of problems. Each adds its findings to the `ProblemReport`. *Dead*
//! tasks have failed permanently or were lost, and *held* tasks wait for an operator after a restore or a recovery.
//!
//! The entry points are `stuck`, `held` and `dead`. `stuck` relies on the *survey*, a summary that the replicated state
//! computes. It lists the schedules that skip, and the *demands*: groups of waiting tasks with the same type and
//! labels. A survey or a search that *is cut* is incomplete.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_api::text::counted;
use tenure_api::types::{ClusterProblem, ProblemCode};
use tenure_protocol::sorting::CollectTree as _;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::handler::exec;
use tenure_sdk::tasks::{dead_tasks, held_tasks, search};
use tenure_state::{
    KindPause, KindView, Query, SkipReason, SkippingSchedule, Survey, TaskDetails, TaskFilter, TaskRange, TaskStage,
};

use super::report::{ProblemReport, critical_if, warning};
use super::unfit::{self, WorkersByKind};
use crate::http::monitoring::workers::CachedWorkers;

/// Reports the tasks that no worker will run, and the schedules that skip their runs.
///
/// `master` is a client for asking the master why a task waits. It is `None` if there is no working master.
pub(super) async fn stuck(
    client: &Client,
    master: Option<&Client>,
    cached_workers: &CachedWorkers,
    report: &ProblemReport,
) -> Result<(), Error> {
    let (worker_views, pauses) = cached_workers.with_pauses(client).await?;
    let mut workers = WorkersByKind::new();
    for view in worker_views {
        let is_drained = pauses.workers.contains(&view.node);
        let worker = (view.node, &view.offer, is_drained);
        view.offer.kinds.iter().for_each(|kind| workers.entry(kind).or_default().push(worker));
    }
    // Keep only the task types for which at least one worker can take work.
    workers.retain(|_, workers| workers.iter().any(|&(_, offer, is_drained)| offer.slots > 0 && !is_drained));
    let survey = survey(client, report).await?;
    survey.skipping.iter().for_each(|schedule| report.add(skipping(schedule)));
    // Reports the demands whose task type has workers, none of which can take the tasks.
    unfit::tasks(client, master, &survey.demands, &workers, report).await?;

    // Go through all task types, and report the draining ones, and those whose tasks wait because the type is paused or
    // has no worker. The survey's demands contain only tasks that are due, which means that they could start.
    let kinds_with_due_tasks: BTreeSet<&str> = survey.demands.iter().map(|demand| &*demand.kind).collect_tree();
    let mut page = client.kinds(None, u32::MAX).await?;
    while let Some(last) = page.last() {
        page.iter().filter(|kind| kind.pause == Some(KindPause::Draining)).for_each(|kind| report.add(draining(kind)));
        for kind in page.iter().filter(|kind| kind.pending > 0) {
            if kind.pause == Some(KindPause::Paused) {
                report.add(paused(kind));
            } else if !workers.contains_key(&*kind.kind) {
                // The problem is critical if a task of this type could start already, or if the incomplete survey
                // cannot rule that out.
                report.add(critical_if(
                    survey.is_cut || kinds_with_due_tasks.contains(&*kind.kind),
                    without_worker(kind),
                ));
            }
        }
        page = client.kinds(Some(last.kind.clone()), u32::MAX).await?;
    }
    Ok(())
}

/// Returns the survey, the state's summary of what the waiting tasks require and which schedules skip. Reports if it is
/// incomplete.
async fn survey(client: &Client, report: &ProblemReport) -> Result<Survey, Error> {
    let survey: Survey = client.read_as(Query::Survey { prefix: String::new() }).await?;
    if survey.is_cut {
        report.unchecked(SURVEY_CHECKS, "there are too many to look at all");
    }
    Ok(survey)
}

fn paused(KindView { kind, pending, .. }: &KindView) -> ClusterProblem {
    let message = format!("the kind `{}` is paused, with {}", kind.escape_debug(), counted(*pending, "waiting task"));
    // A hint is pasted into a shell, so it contains no name that a user has chosen.
    warning(ProblemCode::Paused, kind, message, "resume it with `tenure kind resume KIND`")
}

fn draining(KindView { kind, .. }: &KindView) -> ClusterProblem {
    let message = format!("the kind `{}` is draining, and refuses new tasks", kind.escape_debug());
    warning(ProblemCode::Draining, kind, message, "resume it with `tenure kind resume KIND`")
}

fn without_worker(KindView { kind, pending, .. }: &KindView) -> ClusterProblem {
    let start = if kind == exec::KIND {
        "start a node with `tenure node --allow-exec`"
    } else {
        "start a worker for this kind"
    };
    let hint = format!("{start}; `tenure worker ls` shows the workers, and which of them are drained");
    let message =
        format!("no worker can run {} of the kind `{}`", counted(*pending, "waiting task"), kind.escape_debug());
    warning(ProblemCode::NoWorker, kind, message, hint)
}

fn skipping(SkippingSchedule { name, ago, reason, after, .. }: &SkippingSchedule) -> ClusterProblem {
    let (why, hint) = match reason {
        SkipReason::Overlap => (
            "its previous task had not ended",
            "see why that task takes so long, or see `tenure schedule set --overlap`",
        ),
        SkipReason::Draining => ("its kind accepted no new tasks", "resume the kind with `tenure kind resume KIND`"),
        SkipReason::InDoubt => (
            "its scheduled time was before a restore or a recovery",
            "the lost cluster may have run it; check that before you use `tenure schedule run NAME`",
        ),
        _ => ("the cluster was down or full, or its clock jumped", "to make up for it, use `tenure schedule run NAME`"),
    };
    let ago = jiff::SignedDuration::from_secs(ago.as_secs().cast_signed());
    let message = format!("the schedule `{}` skipped a run {ago:#} ago, because {why}", name.escape_debug());
    let task = after.filter(|_| *reason == SkipReason::Overlap).map(|task| task.to_string());
    ClusterProblem { task, ..warning(ProblemCode::ScheduleSkips, name, message, hint) }
}

/// Reports the tasks that wait for an operator after a restore or a recovery.
pub(super) async fn held(client: &Client, report: &ProblemReport) -> Result<(), Error> {
    let count = held_tasks::count(client).await?;
    if count > 0 {
        let tasks = counted(count, "task");
        let message = format!(
            "the cluster holds {tasks} that may have run, or become unnecessary, before a restore or a recovery"
        );
        let hint = "`tenure task held ls` shows them; release the tasks that still need to run, and drop the others";
        report.add(critical_if(true, warning(ProblemCode::HeldTasks, "", message, hint)));
    }
    Ok(())
}

/// Reports dead tasks. It counts only the newest ones, because each task is read with its output, which is expensive.
pub(super) async fn dead(client: &Client, report: &ProblemReport) -> Result<(), Error> {
    if client.status().await?.failed == 0 {
        return Ok(());
    }
    let filter = TaskFilter { stages: vec![TaskStage::Failed, TaskStage::Lost], ..TaskFilter::default() };
    // The search goes from the newest task backwards, and `before` is its position. A task `is_lingering` if its
    // retention period has ended, and its record is kept only for a replay. `retained` counts all such tasks to bound
    // the search, whereas `counts.older` counts only those that appear in the list of dead tasks.
    let (mut counts, mut retained, mut before) = (DeadCounts::default(), 0, None);
    while counts.recent <= DEAD_MAX && retained < RETAINED_MAX {
        let page = search::find(client, filter.clone(), TaskRange::Before(before), u32::MAX, Duration::ZERO).await?;
        let ids = Vec::from_iter(page.tasks.iter().map(|task| task.id));
        for task in client.describe(&ids).await?.iter().flatten() {
            retained += u64::from(task.definition.options.facts.is_lingering);
            counts.add(task);
        }
        before = page.next;
        if before.is_none() {
            break;
        }
    }
    let is_cut = before.is_some();
    if let Some(message) = counts.message(is_cut) {
        let hint = "`tenure task dead ls --by-error` shows why; replay or drop them";
        report.add(warning(ProblemCode::DeadTasks, "", message, hint));
    }
    Ok(())
}

/// The numbers of the tasks in the list of dead tasks.
#[derive(Default)]
struct DeadCounts {
    /// Dead tasks within their retention period.
    recent: u64,
    /// Older dead tasks, which are retained for a replay. They cause no warning, because it would stay up for days.
    older: u64,
}

impl DeadCounts {
    fn add(&mut self, task: &TaskDetails) {
        let count = if task.definition.options.facts.is_lingering { &mut self.older } else { &mut self.recent };
        // The list leaves out tasks that were replayed, and the children of steps.
        *count += u64::from(dead_tasks::is_listed(task));
    }

    /// Returns the text of the warning, if there is one. `is_cut` says that the search has left out earlier tasks.
    fn message(&self, is_cut: bool) -> Option<String> {
        let mut tasks = match self.recent {
            0 => return None,
            1..=DEAD_MAX => counted(self.recent, "recent dead task"),
            _ => format!("more than {DEAD_MAX} recent dead tasks"),
        };
        if self.older > 0 {
            tasks =
                format!("{tasks} and {}{}", if is_cut { "at least " } else { "" }, counted(self.older, "older one"));
        }
        Some(format!("{tasks}, failed or lost without a replay"))
    }
}

/// The name of the checks that need a survey.
const SURVEY_CHECKS: &str = "labels of tasks, and schedules";

/// The greatest number of dead tasks that are counted.
const DEAD_MAX: u64 = 100;

/// The number of tasks retained for a replay after which older tasks are not searched. Otherwise each check would read
/// the failures of days.
const RETAINED_MAX: u64 = 1_000;

#[cfg(test)]
mod tests {
    use tenure_protocol::TaskId;
    use tenure_state::TaskSpec;

    use super::*;

    #[test]
    fn a_dead_task_is_a_problem_only_for_its_keep_time() {
        let mut task = TaskDetails::new(TaskId(1), TaskStage::Failed, TaskSpec::new("mail", "").into());
        let (mut counts, both) =
            (DeadCounts::default(), "1 recent dead task and 1 older one, failed or lost without a replay");
        for (is_lingering, message) in [(true, None), (false, Some(both))] {
            task.definition.options.facts.is_lingering = is_lingering;
            counts.add(&task);
            assert_eq!(counts.message(false).as_deref(), message);
        }
    }
}
