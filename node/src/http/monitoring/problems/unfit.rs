//! The check for tasks whose type has workers, none of which can take them.
//!
//! Suppose that tasks of the type `train` need the label `gpu=a100`, and no worker for `train` has it. The tasks that
//! have the same type, labels and resources form one *demand*, and the check reports one problem for it.
//!
//! For each demand, `tasks` needs an explanation, which groups the workers by the reason why they reject the task
//! (`Unfit`). The *closest* group is the one that comes nearest to accepting it, and `problem` turns its reason into
//! the message. There are two sources of explanations:
//!
//! * The master explains the oldest demands that are *due*, which means that their tasks could start as soon as a
//!   worker takes them (`ask_master`). It is not asked about all, because each explanation costs it a pass over all
//!   workers.
//! * This node applies those rules of the master's filter that need only the workers' offers
//!   (`closest_workers_in_offers`). These rules find every critical problem, even without a quorum.
//!
//! A problem is critical if its tasks are due and its reason *needs an operator*: like a missing label, it does not
//! disappear by waiting. The master's explanations also reveal a different problem, which `avoidance` reports: a retry
//! waits because it avoids the only free worker, at which it has failed before.

use std::collections::BTreeMap;

use tenure_api::text::counted;
use tenure_api::types::{ClusterProblem, ProblemCode, short};
use tenure_protocol::sorting::CollectTree as _;
use tenure_protocol::waits::{TaskWait, Unfit, WorkerGroup};
use tenure_protocol::{NodeId, TaskId};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::tasks::explanation::{closest_first, needs_operator, place_names, shortage};
use tenure_state::{Demand, LaterDemand, LaterDemands, Query, Requirements, ResourceDemands, Resources, WorkerOffer};

use super::report::{ProblemReport, critical_if, warning};

/// For each task type that some worker accepts, its workers: the id, the offer, and true if the worker is drained.
pub(super) type WorkersByKind<'a> = BTreeMap<&'a str, Vec<(NodeId, &'a WorkerOffer, bool)>>;

/// Reports the tasks that no worker can take. `due` has the due demands without regard to resources. This function also
/// reads the due demands that request resources, and the demands that are not due yet.
pub(super) async fn tasks(
    client: &Client,
    master: Option<&Client>,
    due: &[Demand],
    workers: &WorkersByKind<'_>,
    report: &ProblemReport,
) -> Result<(), Error> {
    let with_resources: ResourceDemands = client.read_as(Query::ResourceDemands { prefix: String::new() }).await?;
    let later: LaterDemands = client.read_as(Query::LaterDemands { prefix: String::new() }).await?;
    for (what, is_cut) in [("resources of tasks", with_resources.is_cut), ("tasks that are not due", later.is_cut)] {
        if is_cut {
            report.unchecked(what, "there are too many to look at all");
        }
    }

    // Only the task types that have workers are checked here.
    let all_due = due.iter().map(|demand| (demand.clone(), Resources::default())).chain(with_resources.demands);
    let due_with_workers = Vec::from_iter(all_due.filter(|(demand, _)| workers.contains_key(demand.kind.as_str())));
    let explanations = ask_master(master, &due_with_workers).await.unwrap_or_default();
    explanations.values().filter_map(avoidance).for_each(|problem| report.add(problem));

    // A due task that requests resources is in two demands: one from `due`, which ignores its resources, and one from
    // `with_resources`. If both lead to the same unmet need, only the first counts, so that no task is counted twice.
    let mut unmet_needs = BTreeMap::<Requirements, UnmetNeed>::new();
    for (index, (Demand { kind, labels, tasks, example, .. }, resources)) in due_with_workers.into_iter().enumerate() {
        let need = Requirements { kind, labels, resources, ..Requirements::default() };
        // If the master's explanation shows no lasting obstacle, the offers are still checked. The master gives only
        // the first reason of each worker, so "no free slot" can hide that waiting parents hold the resources.
        if let Some(closest) =
            explanations.get(&index).and_then(closest_workers).or_else(|| closest_workers_in_offers(&need, workers))
        {
            let reported_need = unmet_part(need, &closest, &unmet_needs);
            unmet_needs.entry(reported_need).or_insert(UnmetNeed { closest, tasks, due: Some(example) });
        }
    }

    // Tasks that are not due are counted only if no due task has the same unmet need.
    for LaterDemand { kind, labels, resources, tasks, .. } in later.demands {
        let need = Requirements { kind, labels, resources, ..Requirements::default() };
        if let Some(closest) = closest_workers_in_offers(&need, workers).filter(needs_operator) {
            let reported_need = unmet_part(need, &closest, &unmet_needs);
            let finding = unmet_needs.entry(reported_need).or_insert(UnmetNeed { closest, tasks: 0, due: None });
            if finding.due.is_none() {
                finding.tasks += tasks;
            }
        }
    }

    unmet_needs.iter().for_each(|(need, finding)| report.add(problem(need, finding)));
    Ok(())
}

/// The tasks that share a set of requirements which no worker meets.
struct UnmetNeed {
    /// The workers that come closest.
    closest: WorkerGroup,
    tasks: u64,
    /// One of the tasks, if they are due.
    due: Option<TaskId>,
}

/// Asks the master why the oldest example tasks wait. Returns its explanations by the index of their demand.
async fn ask_master(master: Option<&Client>, due: &[(Demand, Resources)]) -> Option<BTreeMap<usize, TaskWait>> {
    let master = master.filter(|_| !due.is_empty())?;
    // A task that requests resources may be the example of two demands. The later demand includes the resources, so its
    // index replaces the earlier one.
    let mut indexes = BTreeMap::new();
    for (index, (demand, _)) in due.iter().enumerate() {
        indexes.insert(demand.example, index);
    }
    // The map is sorted by task id, so the oldest tasks come first.
    let oldest = indexes.keys().copied().take(TaskWait::MAX_TASKS).collect();
    let waits: Vec<TaskWait> = master.read_as(Query::Waits(oldest)).await.ok()?;
    Some(waits.into_iter().filter_map(|wait| Some((*indexes.get(&wait.task)?, wait))).collect_tree())
}

/// Returns the workers that come closest, unless the task only waits for its turn at some worker. `wait` is the
/// explanation of one task.
fn closest_workers(wait: &TaskWait) -> Option<WorkerGroup> {
    // Besides the reasons that need an operator, two may last indefinitely: waiting parents hold the resources, or the
    // master cannot reach the workers.
    let is_stuck =
        |it: &WorkerGroup| needs_operator(it) || matches!(it.unfit, Some(Unfit::PARENTS | Unfit::UNREACHABLE));
    // Workers that do not run this task type at all say nothing about the obstacle.
    let closest = closest_first(wait).into_iter().find(|group| group.unfit != Some(Unfit::KIND))?;
    wait.workers.iter().all(is_stuck).then(|| closest.clone())
}

/// Like `closest_workers`, but judges only from the workers' offers, without the master.
fn closest_workers_in_offers(need: &Requirements, workers: &WorkersByKind<'_>) -> Option<WorkerGroup> {
    let workers = workers.get(need.kind.as_str())?;
    if workers.iter().any(|&(_, offer, is_drained)| Unfit::check_without_master(need, offer, is_drained).is_ok()) {
        return None;
    }
    // Build an explanation like the master's. The id of its task is not used.
    closest_workers(&TaskWait::from_offers(TaskId(0), need, workers.iter().copied()))
}

/// Returns the requirements under which a problem is reported. If the obstacle does not depend on the requested
/// resources, such as a missing label, the resources are left out. Tasks that differ only in their resources then share
/// one problem.
fn unmet_part(
    need: Requirements,
    closest: &WorkerGroup,
    unmet_needs: &BTreeMap<Requirements, UnmetNeed>,
) -> Requirements {
    let any_size = Requirements { resources: Resources::default(), ..need.clone() };
    let is_known = unmet_needs.get(&any_size).is_some_and(|finding| finding.closest.unfit == closest.unfit);
    if is_known || matches!(closest.unfit, Some(Unfit::LABEL | Unfit::MODULE)) { any_size } else { need }
}

/// Returns a problem if a retry avoids a worker or GPU, which then stays idle for as long as other attempts run.
fn avoidance(wait: &TaskWait) -> Option<ClusterProblem> {
    let TaskWait { task, kind, holds, .. } = wait;
    let closest = closest_first(wait).into_iter().next().filter(|group| group.unfit == Some(Unfit::AVOIDED))?;
    // There is no problem if the task may not start anyway, or if the avoidance of one of these workers ends at a
    // known time.
    if !holds.is_empty() || closest.examples.iter().any(|it| it.end.time.is_some()) {
        return None;
    }
    let (name, places) = (kind.escape_debug(), names(closest));
    let message =
        format!("{task} of the kind `{name}` avoids {places} after a failure, and no other worker or GPU is free");
    let hint = format!("wait, add a worker, or repair and restart that one; see `tenure explain {task}`");
    Some(ClusterProblem { task: Some(task.to_string()), ..warning(ProblemCode::NoWorker, kind, message, hint) })
}

fn names(group: &WorkerGroup) -> String {
    place_names(group, |it| if it.name.is_empty() { short(it.worker) } else { it.name.escape_debug().to_string() })
}

/// Words the problem of one unmet need, according to the reason of the closest workers.
fn problem(
    Requirements { kind, labels, resources, .. }: &Requirements,
    UnmetNeed { closest, tasks, due }: &UnmetNeed,
) -> ClusterProblem {
    let (why, hint) = match closest.unfit {
        Some(Unfit::LABEL) => {
            let labels = Vec::from_iter(labels.iter().map(|(name, value)| format!("{name}={value}"))).join(" and ");
            let explain = due.map(|task| format!(", or see `tenure explain {task}`")).unwrap_or_default();
            (format!("none has {}", labels.escape_debug()), format!("start a worker with these labels{explain}"))
        }
        Some(Unfit::MODULE) => (
            format!("the function of that name on {} is from another module", names(closest)),
            "start a worker for the module that was called, or give a function that has moved its name with `name=`"
                .to_owned(),
        ),
        Some(Unfit::PARENTS) => (
            format!("waiting parents hold resources, so none has free {}", shortage(resources, closest)),
            "if these tasks are their children, let the parents ask for less, or limit their number".to_owned(),
        ),
        Some(Unfit::UNREACHABLE) => (
            format!("the master cannot reach {}", names(closest)),
            "see if these workers run, and if their links to the master work".to_owned(),
        ),
        Some(Unfit::DRAINED | Unfit::ZERO_SLOTS) => (
            format!("the suitable ones are drained or have no slots: {}", names(closest)),
            "start another such worker; `tenure worker ls` shows which ones are drained".to_owned(),
        ),
        _ => (
            format!("none offers {}", shortage(resources, closest)),
            "start a worker that offers more, or submit the tasks again with lower requirements".to_owned(),
        ),
    };
    let message =
        format!("no worker can run {} of the kind `{}`: {why}", counted(*tasks, "waiting task"), kind.escape_debug());
    let is_critical = due.is_some() && needs_operator(closest);
    let problem = critical_if(is_critical, warning(ProblemCode::NoWorker, kind, message, hint));
    ClusterProblem { task: due.map(|task| task.to_string()), ..problem }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parents_that_hold_the_memory_are_the_cause() {
        let resources = Resources::from_iter([("memory", 1_u64 << 30)]);
        let need = Requirements { kind: "exec".into(), resources, ..Requirements::default() };
        let finding = UnmetNeed { closest: WorkerGroup::new(Some(Unfit::PARENTS)), tasks: 1, due: None };
        let message = problem(&need, &finding).message;
        assert!(message.contains(": waiting parents hold resources, so none has free memory=1GiB"), "{message}");
    }
}
