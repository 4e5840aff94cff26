//! `/metrics`: metrics in the text format of Prometheus.
//!
//! The node's own metrics are always included. The other crates record metrics through the `metrics` facade, which
//! needs a recorder. The binary installs one. An application may install its own and publish these metrics itself.
//!
//! The numbers of tasks, kinds and limits are counters of the replicated state, so no scrape visits all tasks. The
//! number of samples is bounded. A client whose token has a prefix sees only the names with this prefix.
//!
//! A scrape needs no quorum. At a node without a working master, the response is marked as stale.
//!
//! `show` collects the data, and each function `add_*` writes one group of metrics to the `MetricsPage`. For a metric
//! with labels, `page.begin` writes the header, and `page.sample` writes each value. A node whose `part` is
//! `Part::Outside` does not store the log.

use std::sync::LazyLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::http::HeaderMap;
use axum::response::IntoResponse as _;
use tenure_api::cluster::monitoring;
use tenure_api::types::ClusterProblems;
use tenure_protocol::ClusterTime;
use tenure_protocol::effects::Part;
use tenure_protocol::replica::{Stats, Status, TaskTimes};
use tenure_sdk::error::Error;
use tenure_sdk::tasks::schedules;
use tenure_state::archive::ArchiveStats;
use tenure_state::{LimitView, PrefixQuota, Room, StateStats, TokenView};

use super::catalog::Metric;
use super::exposition::MetricsPage;
use super::recorder::MetricsRecorder;
use super::resource_metrics::ResourceMetrics;
use super::workers::CachedWorkers;
use super::{actor_metrics, problems, schedule_metrics};
use crate::cluster::node_access::{Member, Presence};
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::routes::{HandlerResult, Routes};
use crate::http::server::stale;

/// Installs the recorder of this process. Only for binaries.
pub fn install() {
    if metrics::set_global_recorder(&*RECORDER).is_ok() {
        describe_recorded();
    }
}

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(monitoring::METRICS, show);
}

async fn show(state: HttpState, headers: HeaderMap, (): (), (): ()) -> HandlerResult {
    let mut page = MetricsPage::new(RECORDER.render());

    // The metrics that every node reports.
    let (status, stats) = tokio::join!(state.node.status(), state.node.stats());
    let has_master = status.as_ref().is_some_and(|status| status.master_fresh);
    if let Some(status) = &status {
        add_status(&mut page, status);
    }
    add_members(&mut page, &state.node.members());
    state.requests.add_to(&mut page);
    page.gauge("process_start_time_seconds", state.started_s);
    page.gauge("tenure_last_backup_seconds", state.last_backup_s.load(Ordering::Relaxed));
    if page.begin("tenure_audit_lines_dropped_total") {
        page.sample("tenure_audit_lines_dropped_total", &[], tenure_security::audit::dropped());
    }
    if let Some(Stats { state: state_stats, tasks: task_times }) = stats {
        let stats = restrict_to_prefix(&state, state_stats).await;
        add_tasks(&mut page, &stats);
        add_times(&mut page, &task_times);
        add_quota(&mut page, &stats.room);
        add_archive(&mut page, &stats.archive, stats.summary.time);
        add_limits(&mut page, &stats.limits);
        actor_metrics::add(&mut page, &stats);
    }

    // Only nodes that store the log report the following metrics. Otherwise the scrapes of thousands of other nodes
    // would all send their reads to those few.
    if let Some(status) = status.filter(|status| status.part != Part::Outside) {
        let client = state.client(&headers).stale();
        let read_runs = tokio::time::timeout(TIMEOUT, schedules::runs(&client));
        let workers = CachedWorkers::default();
        let read_resources = tokio::time::timeout(TIMEOUT, ResourceMetrics::read(&client, &workers));
        let read_prefixes = tokio::time::timeout(TIMEOUT, client.prefix_quotas());
        let unrestricted = state.node.client().stale();
        let read_tokens = tokio::time::timeout(TIMEOUT, unrestricted.tokens());
        let count_problems = problems::for_metrics(&state, &status, state.client(&headers), &workers);
        let (problem_counts, runs, resources, prefixes, tokens) =
            tokio::join!(count_problems, read_runs, read_resources, read_prefixes, read_tokens);

        add_problems(&mut page, problem_counts);
        if let Ok(Ok(resources)) = resources {
            resources.add_to(&mut page);
        }
        if let Ok(Ok(prefixes)) = prefixes {
            add_prefixes(&mut page, &prefixes);
        }
        if let Ok(Ok(tokens)) = tokens {
            add_tokens(&mut page, &tokens);
        }
        // A failure of this read is not hidden: the check for problems reads the same data, and counts its own failure
        // in `tenure_unchecked`.
        if let Ok(Ok(runs)) = runs {
            schedule_metrics::add(&mut page, &runs.schedules);
        }
    }

    let response = ([("content-type", "text/plain; version=0.0.4; charset=utf-8")], page.finish()).into_response();
    Ok(if has_master { response } else { stale::marked(response, &state.budget).await })
}

/// Replaces the lists in the statistics with the first entries that the request may see, if its token has a prefix.
async fn restrict_to_prefix(state: &HttpState, stats: StateStats) -> StateStats {
    if admission::name_prefix().is_empty() {
        return stats;
    }
    let client = admission::limited(state.node.client()).timeout(TIMEOUT).stale();
    let (kinds, limits, actors, singletons, shards) = tokio::join!(
        client.kinds(None, StateStats::KINDS_MAX),
        client.limits(None, StateStats::LIMITS_MAX),
        visible_rows(&stats.actors, client.actor_kinds("", StateStats::KINDS_MAX)),
        visible_rows(&stats.singletons, client.singletons("", StateStats::KINDS_MAX)),
        visible_rows(&stats.shards, client.shard_sets("", StateStats::KINDS_MAX)),
    );
    StateStats {
        kinds: kinds.unwrap_or_default(),
        limits: limits.unwrap_or_default(),
        actors,
        singletons,
        shards,
        ..stats
    }
}

/// Awaits `read`, which returns the rows that the request may see. If the unfiltered `all` is empty, no read is needed.
async fn visible_rows<T>(all: &[T], read: impl Future<Output = Result<Vec<T>, Error>>) -> Vec<T> {
    if all.is_empty() { Vec::new() } else { read.await.unwrap_or_default() }
}

fn add_status(page: &mut MetricsPage, status: &Status) {
    let is_master = status.role == tenure_protocol::effects::Role::Leader && status.master_fresh;
    page.gauge("tenure_epoch", status.epoch.0);
    page.gauge("tenure_is_master", u64::from(is_master));
    page.gauge("tenure_has_master", u64::from(status.master_fresh));
    page.gauge("tenure_commit_index", status.commit);
    page.gauge("tenure_applied_index", status.applied);
    page.gauge("tenure_log_base", status.log_base);
    page.gauge("tenure_snapshot_index", status.snapshot);
    page.gauge("tenure_revision", status.revision);
    page.gauge("tenure_voters", status.voters.len() as u64);
}

fn add_problems(page: &mut MetricsPage, (counts, found): (problems::ProblemCounts, ClusterProblems)) {
    if page.begin("tenure_problems") {
        for ((severity, code, prefix), count) in counts {
            // Prometheus does not tell an empty label from a missing one, so the owner needs a label of its own.
            let (owner, prefix) = prefix.as_deref().map_or(("cluster", ""), |prefix| ("application", prefix));
            let labels =
                [("code", code.as_str()), ("severity", severity.as_str()), ("owner", owner), ("prefix", prefix)];
            page.sample("tenure_problems", &labels, count);
        }
    }
    page.gauge("tenure_unchecked", found.unchecked.len() as u64);
    if let Some(margin) = found.margin {
        page.gauge("tenure_margin", margin as u64);
    }
}

fn add_members(page: &mut MetricsPage, members: &[Member]) {
    if page.begin("tenure_members") {
        for presence in [Presence::Alive, Presence::Suspect, Presence::Unreachable, Presence::Left] {
            let count = members.iter().filter(|member| member.presence == presence).count();
            page.sample("tenure_members", &[("state", presence.as_str())], count);
        }
    }
    let name = "tenure_round_trip_seconds";
    if page.begin(name) {
        let holds_log = |member: &&Member| member.presence == Presence::Alive && member.part != Part::Outside;
        for member in members.iter().filter(holds_log).take(PEERS_MAX) {
            if let Some(rtt) = member.rtt {
                // A rebuilt machine may have the name of the dead one.
                let id = member.node.to_string();
                page.sample(name, &[("peer", &member.name), ("peer_id", &id)], rtt.as_secs_f64());
            }
        }
    }
}

fn add_tasks(page: &mut MetricsPage, stats: &StateStats) {
    let StateStats { summary, cancelled, kinds, .. } = stats;
    if page.begin("tenure_tasks") {
        let mut add = |kind: &str, pending: u64, assigned: u64| {
            page.sample("tenure_tasks", &[("kind", kind), ("state", "pending")], pending);
            page.sample("tenure_tasks", &[("kind", kind), ("state", "assigned")], assigned);
        };
        // Each listed task type is subtracted from the totals, and the remainder gets the label `OTHER`.
        let (mut pending, mut assigned) = (summary.pending, summary.assigned);
        for kind in kinds.iter().filter(|kind| kind.kind != OTHER) {
            add(&kind.kind, kind.pending, kind.assigned);
            pending = pending.saturating_sub(kind.pending);
            assigned = assigned.saturating_sub(kind.assigned);
        }
        add(OTHER, pending, assigned);
    }
    if page.begin("tenure_sleeping_tasks") {
        page.sample("tenure_sleeping_tasks", &[], stats.asleep);
    }
    if page.begin("tenure_ended_tasks") {
        let failed = summary.failed.saturating_sub(*cancelled);
        for (state, count) in [("done", summary.done), ("failed", failed), ("cancelled", *cancelled)] {
            page.sample("tenure_ended_tasks", &[("state", state)], count);
        }
    }
}

fn add_times(page: &mut MetricsPage, times: &TaskTimes) {
    page.histogram("tenure_task_wait_seconds", &times.waits);
    page.histogram("tenure_task_run_seconds", &times.runs);
    let name = "tenure_task_retries_total";
    if page.begin(name) {
        page.sample(name, &[], times.retries);
    }
    let name = "tenure_task_ends_total";
    if page.begin(name) {
        let TaskTimes { done, failed, cancelled, lost, .. } = *times;
        for (state, count) in [("done", done), ("failed", failed), ("cancelled", cancelled), ("lost", lost)] {
            page.sample(name, &[("state", state)], count);
        }
    }
}

fn add_quota(page: &mut MetricsPage, room: &Room) {
    page.gauge("tenure_backlog_bytes", room.backlog);
    page.gauge("tenure_backlog_limit_bytes", room.backlog_limit);
    page.gauge("tenure_data_bytes", room.taken);
    page.gauge("tenure_quota_bytes", room.quota.0);
}

fn add_prefixes(page: &mut MetricsPage, prefixes: &[PrefixQuota]) {
    let mut add = |name: &str, bytes: fn(&PrefixQuota) -> u64| {
        if page.begin(name) {
            prefixes.iter().for_each(|one| page.sample(name, &[("prefix", &one.prefix)], bytes(one)));
        }
    };
    add("tenure_prefix_data_bytes", |one| one.taken);
    add("tenure_prefix_quota_bytes", |one| one.quota);
}

/// Adds the tokens that will expire. A request with a prefix sees only the tokens within that prefix.
fn add_tokens(page: &mut MetricsPage, tokens: &[TokenView]) {
    let (metric, now) = ("tenure_token_expiry_seconds", tenure_security::unix_time());
    if page.begin(metric) {
        for TokenView { name, access, left } in tokens.iter().filter(|token| admission::covers(&token.access.prefix)) {
            if let Some(left) = left.filter(|left| !left.is_zero()) {
                page.sample(metric, &[("token", name), ("prefix", &access.prefix)], now.saturating_add(left.as_secs()));
            }
        }
    }
}

fn add_archive(page: &mut MetricsPage, archive: &ArchiveStats, now: ClusterTime) {
    // How far the archive reaches into the past: the whole retention period, unless it had to be trimmed.
    let reach = archive.trimmed_until.map_or(archive.retention, |end| now.since(end));
    page.gauge("tenure_dead_task_bytes", archive.dead_task_bytes);
    page.gauge("tenure_archive_tasks", archive.tasks);
    page.gauge("tenure_archive_bytes", archive.bytes);
    page.gauge("tenure_archive_retained_bytes", archive.retained_bytes);
    page.gauge("tenure_archive_retained_limit_bytes", archive.retained_limit);
    page.gauge("tenure_archive_memory_bytes", archive.memory_bytes);
    page.gauge("tenure_archive_retention_seconds", archive.retention.as_secs());
    page.gauge("tenure_archive_reach_seconds", reach.as_secs());
    page.gauge("tenure_archive_stalled_seconds", archive.stalled_for.unwrap_or_default().as_secs());
}

fn add_limits(page: &mut MetricsPage, limits: &[LimitView]) {
    if page.begin("tenure_limit_permits") {
        limits.iter().for_each(|limit| page.sample("tenure_limit_permits", &[("limit", &limit.name)], limit.taken));
    }
    if page.begin("tenure_limit_permits_max") {
        for limit in limits {
            if let Some(most) = limit.limit.and_then(|limit| limit.at_once) {
                page.sample("tenure_limit_permits_max", &[("limit", &limit.name)], most);
            }
        }
    }
    if page.begin("tenure_limit_waiting_tasks") {
        for limit in limits {
            page.sample("tenure_limit_waiting_tasks", &[("limit", &limit.name)], limit.waiting);
        }
    }
}

/// Describes the metrics that all crates record.
fn describe_recorded() {
    for &Metric { name, kind, help, .. } in Metric::all() {
        match kind {
            "counter" => metrics::describe_counter!(name, help),
            "gauge" => metrics::describe_gauge!(name, help),
            _ => metrics::describe_histogram!(name, help),
        }
    }
}

/// The label of all task types that have no samples of their own.
const OTHER: &str = "other";

/// The number of nodes whose round-trip time is shown.
const PEERS_MAX: usize = 32;

/// Time limit for each read from the cluster during a scrape. The other metrics are useful even if a read fails.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The recorder of the metrics that other crates report. It stays empty unless `install` is called.
static RECORDER: LazyLock<MetricsRecorder> = LazyLock::new(MetricsRecorder::default);
