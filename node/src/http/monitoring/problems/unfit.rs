//! The check for tasks whose kind has workers, but none with their labels or resources.
//!
//! It applies those rules of the master's filter that need only the offers, so it works without a quorum.

use std::collections::BTreeMap;

use api::text::counted;
use api::types::{ClusterProblem, ProblemCode};
use protocol::TaskId;
use protocol::state::{Demand, LaterDemand, LaterDemands, Need, Query, ResourceDemands, Resources, WorkerView};
use protocol::waits::{TaskWait, Unfit, WorkerGroup};
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;
use sdk::tasks::explanation::{closest_first, shortage};

use super::report::{Report, critical_if, warning};

/// The workers that take tasks, by kind.
pub(super) type WorkersByKind<'a> = BTreeMap<&'a str, Vec<&'a WorkerView>>;

/// Reports these tasks. `due` has the demands of the survey, which ignores resources.
pub(super) async fn tasks(
    client: &Client,
    due: &[Demand],
    workers: &WorkersByKind<'_>,
    report: &Report,
) -> Result<(), Error> {
    let sized: ResourceDemands =
        client.read_if_known(Query::ResourceDemands { prefix: String::new() }).await?.unwrap_or_default();
    let later: LaterDemands =
        client.read_if_known(Query::LaterDemands { prefix: String::new() }).await?.unwrap_or_default();
    for (what, is_cut) in [("resources of tasks", sized.is_cut), ("tasks that are not due", later.is_cut)] {
        if is_cut {
            report.unchecked(what, "there are too many to look at all");
        }
    }

    // The three lists overlap, so the first one that has a need counts its tasks.
    let mut found = BTreeMap::<Need, Finding>::new();
    let due = due.iter().map(|demand| (demand.clone(), Resources::default())).chain(sized.demands);
    for (Demand { kind, labels, tasks, example, .. }, resources) in due {
        if let Some((need, closest)) = unmet(Need { kind, labels, resources, ..Need::default() }, workers) {
            found.entry(need).or_insert(Finding { closest, tasks, due: Some(example) });
        }
    }
    for LaterDemand { kind, labels, resources, tasks, .. } in later.demands {
        if let Some((need, closest)) = unmet(Need { kind, labels, resources, ..Need::default() }, workers)
            && closest.unfit.is_some_and(Unfit::is_never)
        {
            let finding = found.entry(need).or_insert(Finding { closest, tasks: 0, due: None });
            if finding.due.is_none() {
                finding.tasks += tasks;
            }
        }
    }
    found.iter().for_each(|(need, finding)| report.add(problem(need, finding)));
    Ok(())
}

/// The tasks with one need that no worker meets.
struct Finding {
    /// The workers that come closest.
    closest: WorkerGroup,
    tasks: u64,
    /// One of the tasks, if they are due.
    due: Option<TaskId>,
}

/// Returns the part of a need that no worker of its kind meets, with the workers that come closest.
fn unmet(mut need: Need, workers: &WorkersByKind<'_>) -> Option<(Need, WorkerGroup)> {
    let workers = workers.get(need.kind.as_str())?;
    if workers.iter().any(|view| Unfit::check_without_master(&need, &view.offer, false).is_ok()) {
        return None;
    }
    let wait = TaskWait::from_offers(TaskId(0), &need, workers.iter().map(|view| (view.node, &view.offer, false)));
    let closest = closest_first(&wait).into_iter().next()?.clone();
    if closest.unfit == Some(Unfit::LABEL) {
        need.resources = Resources::default();
    }
    Some((need, closest))
}

fn problem(Need { kind, labels, resources, .. }: &Need, Finding { closest, tasks, due }: &Finding) -> ClusterProblem {
    let (why, hint) = match closest.unfit {
        Some(Unfit::LABEL) => {
            let labels = Vec::from_iter(labels.iter().map(|(name, value)| format!("{name}={value}"))).join(" and ");
            let explain = due.map(|task| format!(", or see `tenure explain {task}`")).unwrap_or_default();
            (format!("none has {}", labels.escape_debug()), format!("start a worker with these labels{explain}"))
        }
        Some(Unfit::PARENTS) => (
            format!("waiting parents hold resources, so none has free {}", shortage(resources, closest)),
            "if these tasks are their children, let the parents ask for less, or limit their number".to_owned(),
        ),
        _ => (
            format!("none offers {}", shortage(resources, closest)),
            "start a worker that offers more, or submit them again with less".to_owned(),
        ),
    };
    let message =
        format!("no worker can run {} of the kind `{}`: {why}", counted(*tasks, "waiting task"), kind.escape_debug());
    let is_critical = due.is_some() && closest.unfit.is_some_and(Unfit::is_never);
    let problem = critical_if(is_critical, warning(ProblemCode::NoWorker, kind, message, hint));
    ClusterProblem { task: due.map(|task| task.to_string()), ..problem }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parents_that_hold_the_memory_are_the_cause() {
        let resources = Resources::from_iter([("memory", 1_u64 << 30)]);
        let need = Need { kind: "exec".into(), resources, ..Need::default() };
        let finding = Finding { closest: WorkerGroup::new(Some(Unfit::PARENTS)), tasks: 1, due: None };
        let message = problem(&need, &finding).message;
        assert!(message.contains(": waiting parents hold resources, so none has free memory=1GiB"), "{message}");
    }
}
