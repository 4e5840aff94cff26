//! The checks that refuse an operation, a query or an offer beyond its bounds.
//!
//! Input comes from clients and other nodes, so every name and list in it needs a limit. The limits themselves are the
//! constants of `bounds`. The messages here are stored in the replicated state and must never change; the SDK rewords
//! some of them for users.
//!
//! The *tree* is the hierarchy of keys that ZooKeeper clients use, and a *step* is one part of a transaction, not of a
//! workflow. An *offer* is what a worker announces to the master: its task types and labels.

use std::time::Duration;

use super::{
    COMMAND_BYTES, MAX_ACCESS_BYTES, MAX_ACTOR_VALUE, MAX_ANSWER, MAX_BATCH, MAX_FORGOTTEN, MAX_IMPORTED_PARENTS,
    MAX_KEEP, MAX_KEY, MAX_KIND, MAX_KINDS, MAX_LABELS, MAX_OWNED, MAX_PAGE, MAX_PATH, MAX_RENEWED, MAX_SPAN,
    MAX_STEPS, MAX_TASK_LIMITS, MAX_TRANSACTION_READ, MAX_TREE_STEPS, MAX_TTL,
};
use crate::numbered::Numbered as _;
use crate::text::{MAX_REFUSAL, abridged};
use crate::waits::TaskWait;
use crate::wire::{MAX_COMMAND, MAX_TREE_COMMAND, MAX_VALUE};
use crate::{
    Delivery, MAX_TICKS, Operation, Query, Refused, ScheduleOperation, TaskSpec, TaskStage, TreeOperation, WorkerOffer,
};

/// Refuses a task description that is invalid or exceeds a limit.
pub fn check_spec(spec: &TaskSpec) -> Result<(), Refused> {
    if spec.kind.is_empty() {
        return invalid("a task needs a kind");
    }
    check_size(spec.kind.len(), MAX_KIND)?;
    check_size(spec.payload.len(), MAX_VALUE)?;
    if let Some(key) = &spec.once_key {
        check_key(key)?;
    }
    check_labels(spec.needs.iter())?;
    if spec.delivery == Delivery::AtMostOnce && spec.retries > 0 {
        return invalid("a task that runs at most once cannot be retried");
    }
    if spec.keep > MAX_KEEP {
        return invalid("a task is kept for 30 days at most");
    }
    if spec.backoff > MAX_SPAN || spec.timeout > MAX_SPAN {
        return invalid("a time of a task is 30 days at most");
    }
    Ok(())
}

/// Refuses a key that is empty or too long.
pub fn check_key(key: &str) -> Result<(), Refused> {
    if key.is_empty() {
        return invalid("a key must not be empty");
    }
    check_size(key.len(), MAX_KEY)
}

/// Refuses a time to live of a key that is shorter than a millisecond or longer than 30 days.
pub fn check_life(ttl: Duration) -> Result<(), Refused> {
    if ttl < Duration::from_millis(1) || ttl > MAX_KEEP {
        return invalid("a key with a time to live lives between a millisecond and 30 days");
    }
    Ok(())
}

/// Refuses a size that exceeds its limit.
pub fn check_size(len: usize, limit: usize) -> Result<(), Refused> {
    if len > limit {
        return Err(Refused::TooLarge { len: len as u64, limit: limit as u64 });
    }
    Ok(())
}

/// Refuses tasks if one of them is invalid or exceeds a limit.
///
/// # Errors
///
/// The error of the first such task.
pub fn check_tasks(tasks: &[TaskSpec]) -> Result<(), Refused> {
    tasks.iter().try_for_each(check_spec)
}

/// Returns the number of these tasks, counted from the first, that fit into one submission. It is at least one if there
/// are any tasks.
#[must_use]
pub fn fitting(tasks: &[TaskSpec]) -> usize {
    let mut bytes = COMMAND_BYTES;
    let fits = |task: &&TaskSpec| {
        bytes += task.size();
        bytes <= MAX_COMMAND
    };
    let count = tasks.iter().take(MAX_BATCH).take_while(fits).count();
    // A first task that is too large still counts, so that a caller that splits a list always makes progress.
    count.max(tasks.len().min(1))
}

/// Refuses an operation that must not reach the log: it is too large, or its answer or its changes would be.
///
/// # Errors
///
/// [`Refused::TooLarge`], or [`Refused::Invalid`] for a key that cannot be imported.
pub fn check_operation(operation: &Operation) -> Result<(), Refused> {
    check_size(operation.size() + COMMAND_BYTES, max_command(operation))?;
    check_parts(operation)
}

/// Returns the greatest size of a command with this operation, in bytes.
pub fn max_command(operation: &Operation) -> usize {
    if matches!(operation, Operation::Tree(_)) { MAX_TREE_COMMAND } else { MAX_COMMAND }
}

/// Refuses an operation with a list that is too long. These lists need their own check, because the state would quote
/// them in full in a refusal, or because [`Operation::size`] does not count them.
pub fn check_parts(operation: &Operation) -> Result<(), Refused> {
    match operation {
        Operation::Tree(TreeOperation::Import(import)) => check_steps(import.keys.len()).and(import.check()),
        Operation::Tree(TreeOperation::Change(batch)) => check_steps(batch.transactions.iter().map(Vec::len).sum()),
        Operation::Schedule(ScheduleOperation::Tick { ticks, .. }) => check_size(ticks.len(), MAX_TICKS),
        Operation::Purge(purge) => check_size(purge.filter.stages.len(), STAGES),
        _ => Ok(()),
    }
}

/// Returns a refusal in a size that a snapshot can hold.
///
/// A refusal can quote its operation, and is stored as the reply. An old log may have an operation whose refusal is
/// very long, and the digest includes the whole message. So the message is cut only if no snapshot could hold it.
pub fn storable(refused: Refused) -> Refused {
    let cut = |text: String| if text.len() > MAX_ANSWER { abridged(&text, MAX_REFUSAL).into_owned() } else { text };
    match refused {
        Refused::Invalid(text) => Refused::Invalid(cut(text)),
        Refused::Quota(text) => Refused::Quota(cut(text)),
        other => other,
    }
}

/// Returns the unit of the numbers in a [`Refused::TooLarge`] with this limit, for example `labels`.
///
/// The refusal carries only two numbers, so the unit is inferred from the value of the limit. A new limit must
/// therefore have a value that no other limit has, or be refused with a `RefusalCode` instead. Where released limits
/// already share a value, the result names all their units.
#[must_use]
pub fn unit_of(limit: u64) -> &'static str {
    // These limits share their values, so one arm below stands for each group of them.
    const _: () = assert!(MAX_FORGOTTEN == MAX_KINDS && MAX_RENEWED == MAX_KINDS && crate::Hook::MAX_SIZE == MAX_BATCH);
    match usize::try_from(limit) {
        Ok(MAX_KEY) => "bytes of a key or name",
        Ok(MAX_KIND) => "bytes of a kind, name or label",
        Ok(MAX_ACTOR_VALUE) => "bytes of a message, reply or state of an actor",
        Ok(MAX_PATH) => "bytes of a path",
        Ok(MAX_TRANSACTION_READ) => "bytes that a transaction reads",
        Ok(MAX_IMPORTED_PARENTS) => "bytes of the paths above the imported keys",
        Ok(MAX_STEPS) => "conditions or steps of a transaction",
        Ok(MAX_LABELS) => "labels",
        Ok(MAX_BATCH) => "tasks in one submission, or bytes of a hook,",
        Ok(MAX_TASK_LIMITS) => "names of limits for one task",
        Ok(MAX_PAGE) => "tasks in one query",
        Ok(MAX_KINDS) => "tasks, sessions or kinds of task in one request",
        Ok(MAX_TICKS) => "ticks of a schedule",
        Ok(STAGES) => "states of tasks",
        _ => "bytes",
    }
}

/// Refuses too many steps of the tree. The refusal is not `TooLarge`, because [`MAX_TREE_STEPS`] has the same value as
/// a limit on bytes, so `unit_of` would name the wrong unit.
fn check_steps(count: usize) -> Result<(), Refused> {
    if count > MAX_TREE_STEPS {
        return invalid(&format!("a change of the tree has {count} steps, and may have {MAX_TREE_STEPS}"));
    }
    Ok(())
}

/// Refuses a query about more claims than a session can have. The refusal is not `TooLarge`, because [`MAX_OWNED`] has
/// the same value as a limit on bytes, too.
fn check_claims(count: usize) -> Result<(), Refused> {
    if count > MAX_OWNED {
        return invalid(&format!("a query names {count} claims, and a session has {MAX_OWNED} at most"));
    }
    Ok(())
}

/// Refuses a query with names or lists that exceed the limits, because a waiting query stays in memory.
///
/// # Errors
///
/// [`Refused::TooLarge`], or [`Refused::Invalid`] for too many claims.
pub fn check_query(query: &Query) -> Result<(), Refused> {
    match query {
        Query::Get(key) => check_size(key.len(), MAX_KEY),
        // A page may end with a key of the tree, which can be longer than others.
        Query::List(list) => check_size(list.prefix.len(), MAX_KEY).and(check_size(list.after.len(), MAX_PATH)),
        Query::Path(read) => check_size(read.key.len().max(read.after.len()), MAX_PATH)
            .and(check_size(read.caller.size(), MAX_ACCESS_BYTES)),
        Query::Watch(watch) => check_size(watch.prefix.len(), MAX_KEY),
        Query::Events(events) => check_size(events.prefix.len(), MAX_KEY),
        Query::Counters { prefix, after, .. } => check_size(prefix.len().max(after.len()), MAX_KEY),
        Query::Counter(name) => check_size(name.len(), MAX_KEY),
        Query::ScheduleDetails(range) => range.check(),
        Query::Jobs(query) => query.check(),
        Query::Steps(query) | Query::NewSteps(query, _) => query.check(),
        Query::SearchTasks { search, .. } => search.check(),
        Query::TaskHistory(search) => {
            search.check_known()?;
            check_size(search.stages.len(), STAGES)?;
            check_size(search.tasks.len().max(search.sources.len()), MAX_PAGE)?;
            search
                .names()
                .chain(&search.key)
                .chain(&search.command)
                .try_for_each(|name| check_size(name.len(), MAX_KEY))
        }
        Query::TaskWithKey(key) | Query::NewestWithKey(key) => check_size(key.len(), MAX_KEY),
        Query::Processes(sessions) => check_size(sessions.len(), MAX_PAGE),
        Query::Uploads(keys) => check_size(keys.len(), crate::Upload::MAX_PER_REQUEST),
        Query::Waits(tasks) => check_size(tasks.len(), TaskWait::MAX_TASKS),
        Query::Held(query) => query.check(),
        Query::Survey { prefix }
        | Query::Stalls { prefix }
        | Query::UndeliveredSignals { prefix }
        | Query::ResourceDemands { prefix }
        | Query::LaterDemands { prefix }
        | Query::FailedHooks { prefix }
        | Query::ScheduleRuns { prefix } => check_size(prefix.len(), MAX_KEY),
        Query::Limit(name) | Query::Offering(name) => check_size(name.len(), MAX_KIND),
        Query::Limits { after, .. } | Query::Kinds { after, .. } => {
            check_size(after.as_ref().map_or(0, String::len), MAX_KIND)
        }
        Query::Right { right, .. }
        | Query::Waiters(right)
        | Query::AwaitRight { right, .. }
        | Query::AwaitClaim { right, .. }
        | Query::Claim { right, .. } => check_size(right.name.len(), MAX_KEY),
        Query::Rights { after, .. } => check_size(after.as_ref().map_or(0, |right| right.name.len()), MAX_KEY),
        Query::Shards(query) => query.check(),
        Query::Actors(query) => query.check(),
        Query::AwaitEnd { claims, .. } => check_claims(claims.len()),
        Query::Details(tasks, _) => check_size(tasks.len(), MAX_PAGE),
        Query::FindTasks { filter, .. } => check_size(filter.stages.len(), STAGES)
            .and(check_size(filter.kind.as_ref().map_or(0, String::len), MAX_KIND)),
        Query::Task(_)
        | Query::Calendar
        | Query::Version
        | Query::FailedTask { .. }
        | Query::Erasures { .. }
        | Query::Checkpoint(_)
        | Query::Runners(_)
        | Query::OutsideWorkers { .. }
        | Query::OutsideAttempts(_)
        | Query::Await(_)
        | Query::TaskOutcome { .. }
        | Query::Tasks { .. }
        | Query::NewestTasks { .. }
        | Query::Nodes
        | Query::AwaitNodes { .. }
        | Query::Sessions { .. }
        | Query::Summary
        | Query::Totals
        | Query::Cancelled
        | Query::Room
        | Query::PrefixQuotas
        | Query::Capacities
        | Query::UsedResources { .. }
        | Query::BareNodes
        | Query::VoterNodes
        | Query::Freeze { .. }
        | Query::FrozenChunk { .. }
        | Query::Workers
        | Query::Tokens { .. }
        | Query::Pauses
        | Query::Roster
        | Query::Archive
        | Query::ArchiveFile { .. } => Ok(()),
        Query::Retired1(never)
        | Query::Retired2(never)
        | Query::Retired3(never)
        | Query::Retired4(never)
        | Query::Retired5(never)
        | Query::Retired6(never)
        | Query::Retired7(never)
        | Query::Retired8(never)
        | Query::Retired9(never)
        | Query::Retired10(never) => match *never {},
    }
}

/// Refuses a time to live of a session that is shorter than a millisecond or longer than a day.
pub fn check_ttl(ttl: Duration) -> Result<(), Refused> {
    if ttl < Duration::from_millis(1) || ttl > MAX_TTL {
        return invalid("a session lives between a millisecond and a day without a renewal");
    }
    Ok(())
}

/// Refuses an offer that exceeds a limit.
///
/// # Errors
///
/// [`Refused::TooLarge`] if there are more than [`MAX_LABELS`] labels or [`MAX_KINDS`] kinds, or if one text has more
/// than [`MAX_KIND`] bytes.
pub fn check_offer(offer: &WorkerOffer) -> Result<(), Refused> {
    check_size(offer.label.len(), MAX_KIND)?;
    check_size(offer.kinds.len(), MAX_KINDS)?;
    check_size(offer.modules.len(), MAX_KINDS)?;
    for name in offer.kinds.iter().chain(offer.modules.keys()).chain(offer.modules.values()) {
        check_size(name.len(), MAX_KIND)?;
    }
    check_labels(offer.counted_labels().iter())
}

/// Refuses a submission with too many tasks, or with an invalid one.
pub fn check_batch(specs: &[TaskSpec]) -> Result<(), Refused> {
    check_size(specs.len(), MAX_BATCH)?;
    check_tasks(specs)
}

pub(crate) fn check_labels<'a>(labels: impl ExactSizeIterator<Item = (&'a String, &'a String)>) -> Result<(), Refused> {
    check_size(labels.len(), MAX_LABELS)?;
    for (name, value) in labels {
        check_size(name.len(), MAX_KIND)?;
        check_size(value.len(), MAX_KIND)?;
    }
    Ok(())
}

fn invalid(why: &str) -> Result<(), Refused> {
    Err(Refused::Invalid(why.into()))
}

/// The number of states that a task can have. A filter need not list more.
const STAGES: usize = TaskStage::ALL.len();
