//! The check for tasks whose resources no worker can give.

use std::collections::BTreeMap;

use api::text::counted;
use api::types::{ClusterProblem, ProblemCode};
use protocol::state::{Demand, Need, Query, ResourceDemands, Resources, WorkerOffer};
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;
use sdk::tasks::explanation::shortage;

use super::report::{Report, critical_if, warning};

/// Reports these tasks. `workers` has the offers by kind.
pub(super) async fn missing(
    client: &Client,
    workers: &BTreeMap<&str, Vec<&WorkerOffer>>,
    report: &Report,
) -> Result<(), Error> {
    let query = Query::ResourceDemands { prefix: String::new() };
    let ResourceDemands { demands, is_cut, .. } = client.read_if_known(query).await?.unwrap_or_default();
    if is_cut {
        report.unchecked("resources of tasks", "there are too many to look at all");
    }
    let problems = demands.iter().filter_map(|(demand, asked)| problem(demand, asked, workers.get(&*demand.kind)?));
    problems.for_each(|problem| report.add(problem));
    Ok(())
}

fn problem(demand: &Demand, asked: &Resources, workers: &[&WorkerOffer]) -> Option<ClusterProblem> {
    let Demand { kind, labels, tasks, example, .. } = demand;
    let need = Need::new(kind.clone(), labels.clone(), false);
    let able = || workers.iter().filter(|offer| need.is_met_by(offer));
    let beside_parents = shortage(asked, able().map(|offer| offer.attainable()))?;
    let at_all = shortage(asked, able().map(|offer| offer.resources.clone()));
    let (why, hint) = match &at_all {
        Some(missing) => {
            (format!("none offers {missing}"), "start a worker that offers more, or submit them again with less")
        }
        None => (
            format!("tasks that wait for other tasks leave none {beside_parents}"),
            "if those wait for these, let the parents ask for less, or limit their number",
        ),
    };
    let message =
        format!("no worker can run {} of the kind `{}`: {why}", counted(*tasks, "waiting task"), kind.escape_debug());
    let problem = critical_if(at_all.is_some(), warning(ProblemCode::NoWorker, kind, message, hint));
    Some(ClusterProblem { task: Some(example.to_string()), ..problem })
}
