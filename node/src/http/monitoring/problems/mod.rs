//! `GET /v1/problems`: a list of everything that is wrong in the cluster, for operators.
//!
//! The checks read gossip, the links and the state of a single node, so they work without a quorum. They read with the
//! permissions of the request, so a token with a prefix learns no other names. If there is a master, it adds its
//! reasons why tasks wait.
//!
//! Each submodule has the checks of one area, which add their findings to a shared `ProblemReport`. A check that has to
//! wait runs inside `report.check`, which gives it a name and a time limit.
//!
//! # Invariants
//!
//! * A check that fails, takes too long, or sees only a part is named in the response. It never counts as passed.

mod actors;
mod archive;
mod data;
mod failing;
mod fleet;
mod margin;
mod nodes;
mod owners;
mod report;
mod runs;
mod seats;
mod stalls;
mod symptoms;
mod tasks;
mod unfit;
mod voters;

use std::time::Duration;

use axum::http::HeaderMap;
use tenure_api::cluster::problems;
use tenure_api::types::ClusterProblems;
use tenure_protocol::access::NodeRequest;
use tenure_protocol::replica::Status;
use tenure_sdk::client::{Client, ClientInternals as _};

use self::owners::Prefixes;
pub(super) use self::report::ProblemCounts;
use self::report::ProblemReport;
use super::workers::CachedWorkers;
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::cluster::status::not_running;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(problems::LIST, list);
}

async fn list(state: HttpState, headers: HeaderMap, (): (), (): ()) -> HandlerResult<ClusterProblems> {
    // The caller needs the permission to read the status.
    admission::allow(NodeRequest::Status)?;
    let status = state.node.status().await.ok_or_else(not_running)?;
    let client = state.client(&headers);
    let stale = client.clone().stale();
    let report = ProblemReport::new(TIMEOUT.min(client.call_timeout() / 2));
    let workers = CachedWorkers::default();
    tokio::join!(
        run_bounded_checks(&state, &status, client, &workers, &report),
        report.check(ClusterProblems::DEAD_TASKS_CHECK, tasks::dead(&stale, &report))
    );
    Ok(report.finish())
}

/// Returns the numbers of problems and their list, for a scrape. It leaves out dead tasks, because their search may
/// visit all tasks.
pub(super) async fn for_metrics(
    state: &HttpState,
    status: &Status,
    client: Client,
    workers: &CachedWorkers,
) -> (ProblemCounts, ClusterProblems) {
    let report = ProblemReport::new(TIMEOUT);
    run_bounded_checks(state, status, client, workers, &report).await;
    (report.counts(), report.finish())
}

/// Runs the checks whose cost does not grow with the number of tasks.
async fn run_bounded_checks(
    state: &HttpState,
    status: &Status,
    client: Client,
    workers: &CachedWorkers,
    report: &ProblemReport,
) {
    // `master` is a client for the questions that only a working master can answer. Its timeout is short, so that a
    // master that does not respond leaves time for the rest of the check. All other reads are stale reads.
    let master = status.master_fresh.then(|| client.clone().timeout(report.timeout / 3));
    let client = &client.stale();

    // These checks need only what this node knows already. They look for a missing or often changing master, for the
    // alarms that nodes publish through gossip, for slow disks, processes and networks (`symptoms`), and for many
    // unreachable nodes (`fleet`).
    nodes::master(&*state.node, status, report);
    nodes::gone_back(&*state.node, status, report);
    nodes::clocks(&*state.node, status, report);
    nodes::master_changes(&state.masters, report);
    nodes::alarms(&*state.node, report);
    symptoms::all(&*state.node, status, report);
    fleet::losses(&*state.node, report);

    // These checks read the replicated state. `runs` finds failed runs of schedules and failed hooks, `stalls` finds
    // deadlocks, paused tasks and stuck shards, and `failing` finds workers and GPUs at which tasks fail that succeed
    // elsewhere.
    tokio::join!(
        report.check("voters", voters::check(&*state.node, status, client, master.as_ref(), report)),
        report.check("quota", data::room(client, report)),
        report.check("waiting tasks and schedules", tasks::stuck(client, master.as_ref(), workers, report)),
        report.check(runs::NAME, runs::failures(client, report)),
        report.check("held tasks", tasks::held(client, report)),
        report.check(stalls::NAME, stalls::all(client, report)),
        report.check("workers", failing::places(client, workers, report)),
        report.check("actors", actors::all(client, report)),
        report.check("prefixes of applications", async {
            Prefixes::read(&*state.node).await.map(|prefixes| report.set_prefixes(prefixes))
        }),
    );
}

/// Time limit for each check. They run concurrently.
const TIMEOUT: Duration = Duration::from_secs(1);
