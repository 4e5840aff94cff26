//! The check for work that has stopped although its processes are alive: deadlocks, paused tasks, stuck shards and
//! actors.
//!
//! This is one of the checks that list the problems of a cluster for operators. `all` reads the stalls from the state,
//! and each other function words one kind of problem. It also reports tasks that have finished with signals that they
//! never received. These signals are *stranded* if the task is dead and its replay would still receive them.

use std::time::Duration;

use tenure_api::escaping;
use tenure_api::parse::duration_text;
use tenure_api::text::{counted, truncated};
use tenure_api::types::{ClusterProblem, ProblemCode};
use tenure_protocol::TaskId;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::tasks::explanation::paused_at;
use tenure_state::{Deadlock, DeadlockCause, PausedTasks, Query, Stalls, StuckShards, UndeliveredSignals};

use super::report::{ProblemReport, critical_if, warning};

/// The name of this check.
pub(super) const NAME: &str = "tasks in a deadlock or a pause, and revoked shards";

pub(super) async fn all(client: &Client, report: &ProblemReport) -> Result<(), Error> {
    let stalls: Stalls = client.read_as(Query::Stalls { prefix: String::new() }).await?;
    // The response has a size limit, and has left some stalls out.
    if stalls.is_cut {
        report.unchecked(NAME, "there are too many to look at all");
    }
    let deadlocks = stalls.deadlocks.iter().map(deadlock).chain(stalls.blocked.iter().map(blocked));
    let problems = deadlocks.chain(stalls.paused.iter().map(paused)).chain(stalls.shards.iter().map(stuck));
    problems.for_each(|problem| report.add(critical_if(true, problem)));
    stalls.actors.iter().for_each(|actor| report.add(super::actors::stuck(actor)));
    let query = Query::UndeliveredSignals { prefix: String::new() };
    let kinds: Vec<UndeliveredSignals> = client.read_as(query).await?;
    if kinds.is_empty() {
        return Ok(());
    }
    let examples = client.describe(&Vec::from_iter(kinds.iter().map(|kind| kind.example))).await?;
    for (kind, example) in kinds.iter().zip(examples) {
        // An example without a record was removed just now.
        let Some(example) = example else { continue };
        let awaits_replay = example.stage.is_dead() && example.replay.is_none();
        report.add(if awaits_replay { stranded(kind) } else { undelivered(kind) });
    }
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

fn paused(PausedTasks { kind, tasks, example, pause, .. }: &PausedTasks) -> ClusterProblem {
    let (tasks, name, why) = (counted(*tasks, "task"), kind.escape_debug(), truncated(&pause.why, CAUSE_MAX));
    let message = format!(
        "{tasks} of the kind `{name}` cannot continue; {example} is {}: {}",
        paused_at(&pause.step),
        escaping::line(&why)
    );
    let hint = format!(
        "no step is undone; remove the cause, or continue with `tenure task resume {example}`; see `tenure explain \
         {example}`"
    );
    ClusterProblem { task: Some(example.to_string()), ..warning(ProblemCode::PausedTasks, kind, message, hint) }
}

fn undelivered(UndeliveredSignals { kind, tasks, example, signal, .. }: &UndeliveredSignals) -> ClusterProblem {
    let (tasks, name, signal) = (counted(*tasks, "task"), kind.escape_debug(), signal.escape_debug());
    let message = format!(
        "{tasks} of the kind `{name}` finished with signals that were never received, such as `{signal}` in {example}"
    );
    let hint = "check the name of the signal, and send it again if it is still needed; with `tenure task signal --start`, \
                a signal that comes too late for one task starts the next one";
    ClusterProblem { task: Some(example.to_string()), ..warning(ProblemCode::UndeliveredSignals, kind, message, hint) }
}

fn stranded(UndeliveredSignals { kind, tasks, example, signal, .. }: &UndeliveredSignals) -> ClusterProblem {
    let (tasks, name, signal) = (counted(*tasks, "task"), kind.escape_debug(), signal.escape_debug());
    let message = format!("{tasks} of the kind `{name}` failed with queued signals, such as `{signal}` in {example}");
    let hint = format!(
        "only a replay receives them, so do not send them again; remove the cause, and run `tenure task replay \
         {example}` when no other task with its key is unfinished; `tenure task dead drop {example}` discards them"
    );
    ClusterProblem { task: Some(example.to_string()), ..warning(ProblemCode::UndeliveredSignals, kind, message, hint) }
}

fn stuck(StuckShards { set, count, shard, ago, session, holder, .. }: &StuckShards) -> ClusterProblem {
    let (shards, ago) = (counted(u64::from(*count), "shard"), duration_text(Duration::from_secs(ago.as_secs())));
    let who = if holder.is_empty() { session.to_string() } else { format!("`{}` ({session})", holder.escape_debug()) };
    let name = set.to_string().escape_debug().to_string();
    let message = format!("{name} cannot move {shards}: {who} was told {ago} ago to release shard {shard}");
    let hint = format!("see why its work does not stop, or take all its shards with `tenure session kill {session}`");
    warning(ProblemCode::ShardsStuck, &set.name, message, hint)
}

/// The greatest size of the cause of a pause in a message, in bytes. The explanation of the task has all of it.
const CAUSE_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn problem(step: &str, why: &str) -> ClusterProblem {
        let tasks = json!({ "kind": "order", "tasks": 3, "example": TaskId(7), "pause": { "step": step, "why": why } });
        paused(&serde_json::from_value(tasks).unwrap())
    }

    #[test]
    fn paused_tasks_are_reported_with_an_example_and_its_cause() {
        let found = problem("pay", "no\n'number'");
        let message = r"3 tasks of the kind `order` cannot continue; t7 is paused at the step `pay`: no\n'number'";
        assert_eq!((found.code.as_str(), found.message.as_str()), ("paused-tasks", message));
        assert_eq!((found.subject.as_str(), found.task.as_deref()), ("order", Some("t7")));
        assert!(found.hint.ends_with("`tenure explain t7`"), "{}", found.hint);
    }

    #[test]
    fn a_long_cause_is_cut() {
        let message = problem("", &"ü".repeat(2_000)).message;
        assert!(message.contains("is paused: ü") && message.len() < 2 * CAUSE_MAX, "{message}");
    }
}
