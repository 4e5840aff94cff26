//! The check for work that has stopped although its processes live: deadlocks, and stuck shards and actors.

use std::time::Duration;

use api::parse::duration_text;
use api::text::counted;
use api::types::{ClusterProblem, ProblemCode};
use protocol::TaskId;
use protocol::state::{Deadlock, DeadlockCause, Query, Stalls, StuckShards};
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;

use super::report::{Report, critical_if, warning};

/// The name of this check.
pub(super) const NAME: &str = "tasks in a deadlock, and revoked shards";

pub(super) async fn all(client: &Client, report: &Report) -> Result<(), Error> {
    let Some(stalls) = client.read_if_known::<Stalls>(Query::Stalls { prefix: String::new() }).await? else {
        report.unchecked(NAME, "some nodes run an older release");
        return Ok(());
    };
    if stalls.is_cut {
        report.unchecked(NAME, "there are too many to look at all");
    }
    let deadlocks = stalls.deadlocks.iter().map(deadlock).chain(stalls.blocked.iter().map(blocked));
    let problems = deadlocks.chain(stalls.shards.iter().map(stuck));
    problems.for_each(|problem| report.add(critical_if(true, problem)));
    stalls.actors.iter().for_each(|actor| report.add(super::actors::stuck(actor)));
    Ok(())
}

fn deadlock(Deadlock { task, kind, awaited, cause, .. }: &Deadlock) -> ClusterProblem {
    let cancel = format!("end it with `tenure task cancel {task}`");
    let (why, hint) = match cause {
        DeadlockCause::Limit(name) => (
            format!("waiting tasks hold all permits of the limit `{}`", name.escape_debug()),
            format!("raise the limit, or {cancel}; give parents and children different limits"),
        ),
        DeadlockCause::OnePer(key) => (
            format!("a waiting task holds the one-per value `{}`", key.escape_debug()),
            format!("{cancel}; give parents and children different values"),
        ),
        DeadlockCause::Job(name) => (
            format!("waiting tasks take all places of the job `{}`", name.escape_debug()),
            format!("raise the job's limit of running tasks with `tenure job set NAME`, or {cancel}"),
        ),
        _ => (format!("it needs the end of {task}"), cancel),
    };
    let message = format!("deadlock: {task} of the kind `{}` waits for {awaited}, but {why}", kind.escape_debug());
    ClusterProblem { task: Some(task.to_string()), ..warning(ProblemCode::Deadlock, kind, message, hint) }
}

fn blocked((task, kind): &(TaskId, String)) -> ClusterProblem {
    let message = format!("{task} of the kind `{}` waits behind a deadlock outside your prefix", kind.escape_debug());
    let hint = "ask an operator: `tenure status` shows the cause to a token without a prefix";
    ClusterProblem { task: Some(task.to_string()), ..warning(ProblemCode::Deadlock, kind, message, hint) }
}

fn stuck(StuckShards { set, count, shard, ago, session, holder, .. }: &StuckShards) -> ClusterProblem {
    let (shards, ago) = (counted(u64::from(*count), "shard"), duration_text(Duration::from_secs(ago.as_secs())));
    let who = if holder.is_empty() { session.to_string() } else { format!("`{}` ({session})", holder.escape_debug()) };
    let name = set.to_string().escape_debug().to_string();
    let message = format!("{name} cannot move {shards}: {who} was told {ago} ago to release shard {shard}");
    let hint = format!("see why its work does not stop, or take all its shards with `tenure session kill {session}`");
    warning(ProblemCode::ShardsStuck, &set.name, message, hint)
}
