//! The check of the capacities: the quota, its shares, the quotas of prefixes, and the fixed limits of the cluster.
//!
//! It finds one group of the problems that `tenure status` shows. A capacity that is nearly used up causes a warning,
//! and an exhausted one is critical.
//!
//! A `Capacity` is one limited resource, with the amount that is taken and its limit. A *share* is a capacity that is a
//! part of the quota, such as the part that the records of tasks may take.

use tenure_api::parse::memory_text;
use tenure_api::text::quoted;
use tenure_api::types::{ClusterProblem, ProblemCode, Severity};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_state::{Capacity, PrefixQuota, Query, Resource};

use super::archive;
use super::report::{ProblemReport, critical_if, warning};

pub(super) async fn room(client: &Client, report: &ProblemReport) -> Result<(), Error> {
    let capacities: Vec<Capacity> = client.read_as(Query::Capacities).await?;
    let severity_of = |resource| capacities.iter().find(|other| other.resource == resource).and_then(severity);
    let is_worth_reporting = |capacity: &&Capacity| match capacity.resource {
        // The backlog is a part of all tasks, so a problem of the same severity about the backlog already covers this
        // one.
        Resource::Tasks => severity(capacity) != severity_of(Resource::Backlog),
        // Until keys are refused, the warning about all data is enough.
        Resource::Keys => capacity.is_exhausted(),
        _ => capacity.taken > 0,
    };
    let steps_bytes = capacities.iter().find(|one| one.resource == Resource::Steps).map_or(0, |steps| steps.taken);
    let near_limit = capacities.iter().filter(|capacity| severity(capacity).is_some());
    near_limit.filter(is_worth_reporting).for_each(|capacity| report.add(problem(capacity, steps_bytes)));
    let (prefixes, archive) = tokio::join!(client.prefix_quotas(), archive::check(client, &capacities, report));
    prefixes?.iter().filter_map(problem_of_prefix).for_each(|problem| report.add(problem));
    archive
}

fn severity(capacity: &Capacity) -> Option<Severity> {
    if capacity.is_exhausted() {
        return Some(Severity::Critical);
    }
    let from = if capacity.resource == Resource::Backlog { BACKLOG_PERCENT } else { WARNING_PERCENT };
    (capacity.percent() >= from).then_some(Severity::Warning)
}

fn problem(capacity: &Capacity, steps_bytes: u64) -> ClusterProblem {
    let (percent_used, limit, mib) = (capacity.percent(), capacity.limit, capacity.limit.div_ceil(1 << 20));
    // These closures return the code and the message for a share of the quota, for a fixed limit in bytes, and for a
    // fixed limit on a number of things.
    let share = |what| (ProblemCode::Quota, format!("{what} take {percent_used} % of their {mib} MiB of the quota"));
    let size = |what| (ProblemCode::Capacity, format!("{what} take {percent_used} % of their limit of {mib} MiB"));
    let count = |who, what| (ProblemCode::Capacity, format!("{who} has {} of at most {limit} {what}", capacity.taken));
    // `refused` names what the cluster refuses when the capacity is exhausted.
    let ((code, mut message), refused, remedy) = match capacity.resource {
        Resource::Data => (
            (ProblemCode::Quota, format!("the data takes {percent_used} % of the quota of {mib} MiB")),
            "tasks",
            "delete keys or tasks",
        ),
        Resource::Backlog => (
            (ProblemCode::Backlog, format!("the backlog of tasks takes {percent_used} % of its limit of {mib} MiB")),
            "tasks",
            "add workers, remove waiting tasks with `tenure task purge`",
        ),
        Resource::Steps => (
            (
                ProblemCode::Quota,
                format!("the steps of tasks take {percent_used} % of the {mib} MiB that are left for them"),
            ),
            "steps",
            REMOVE_STEPS,
        ),
        Resource::Tasks if steps_bytes > capacity.taken / 2 => {
            (share("tasks, mostly with their steps,"), "tasks", REMOVE_STEPS)
        }
        Resource::Tasks => (
            share("the records of tasks"),
            "tasks",
            "remove finished tasks with `tenure task purge --ended` and jobs with `tenure job rm NAME`, keep tasks \
             for a shorter time",
        ),
        Resource::Keys => (
            (ProblemCode::Quota, format!("the quota of {mib} MiB is used up")),
            "keys, locks and counters",
            "delete keys, queue items or actors",
        ),
        Resource::OnceKeys => {
            (share("the idempotency keys of counters"), "idempotency keys", "wait an hour until they expire")
        }
        Resource::Messages => (
            share("the messages and replies of actors"),
            "messages",
            "add hosts, keep idempotency keys for a shorter time, delete other data",
        ),
        Resource::Replies => (size("unconfirmed replies"), "writes", CLOSE_SESSIONS),
        Resource::Sessions => (count("the cluster", "sessions"), "sessions", CLOSE_SESSIONS),
        Resource::HostedSessions => (count("one node", "sessions"), "sessions at that node", CLOSE_SESSIONS),
        Resource::Nodes => (count("the cluster", "nodes"), "nodes", "run fewer nodes with more slots"),
        Resource::Workers => (count("the cluster", "outside workers"), "workers", "run fewer workers with more slots"),
        Resource::NodeOffers => (size("the kinds and labels of nodes"), "nodes", "use fewer or shorter names"),
        Resource::WorkerOffers => (size("the kinds and labels of workers"), "workers", "use fewer or shorter names"),
    };
    if capacity.is_exhausted() {
        message = format!("{message}; there is little or no space for new {refused}");
    }
    let raise = if code == ProblemCode::Capacity {
        ""
    } else {
        ", or ask an operator to raise the quota with `tenure quota SIZE`"
    };
    critical_if(capacity.is_exhausted(), warning(code, "", message, format!("{remedy}{raise}")))
}

/// Returns the problem of a prefix that is near its quota. It is only a warning, because the rest of the cluster keeps
/// working.
fn problem_of_prefix(PrefixQuota { prefix, quota, taken, .. }: &PrefixQuota) -> Option<ClusterProblem> {
    let percent_used = taken.saturating_mul(100).checked_div(*quota).unwrap_or(100);
    (percent_used >= WARNING_PERCENT).then(|| {
        let (name, limit, word) = (prefix.escape_debug(), memory_text(*quota), quoted(prefix));
        let message = format!("the prefix `{name}` takes {percent_used} % of its quota of {limit}");
        let hint = format!(
            "remove its jobs or keys, keep its tasks for less time, or ask an operator to run \
             `tenure quota --prefix {word} SIZE`"
        );
        warning(ProblemCode::Quota, prefix, message, hint)
    })
}

const REMOVE_STEPS: &str = "steps stay as long as the record of their task: let such tasks finish or cancel them, and \
     then remove them with `tenure task purge --ended`";

const CLOSE_SESSIONS: &str = "`tenure session ls` shows the clients; stop those that hang or leak sessions";

/// The used part of a capacity from which it needs attention.
const WARNING_PERCENT: u64 = 90;

/// The same for the backlog, which grows faster.
const BACKLOG_PERCENT: u64 = 80;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_named_if_they_take_most_of_the_room_of_tasks() {
        let tasks: Capacity = serde_json::from_str(r#"{"resource": "Tasks", "taken": 100, "limit": 100}"#).unwrap();
        assert!(problem(&tasks, 90).message.contains("steps"));
        assert!(!problem(&tasks, 10).message.contains("steps"));
    }
}
