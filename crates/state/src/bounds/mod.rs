//! Bounds on everything that clients and nodes can put into the state, and the checks of these bounds.
//!
//! In the comments, a *step* of the state is the application of one command, and the *tree* is the ZooKeeper-style view
//! of the keys. The constants that begin with "Memory of" are estimates of overhead, which are added to a record's
//! content when it is counted against the quota. A *packed* task record is kept in its encoded form, which takes less
//! memory.
//!
//! # Invariants
//!
//! * Everything that passes these checks can be stored. Nothing else bounds the memory of a replica.
//! * Sizes are computed from the content and not from the allocator, so all replicas refuse the same commands.
//! * Every record of the state and every answer fits into a message between nodes, and so into a snapshot.
//! * Replicas of all releases give the same answer to an entry of the log, because the answer is a part of the state.
//!   So a check that earlier releases lack is made before the log ([`check_operation`]).

mod checks;
mod cost;
mod quota;

use std::time::Duration;

pub(crate) use self::checks::check_labels;
pub use self::checks::{check_batch, check_key, check_life, check_size, check_spec, check_ttl, storable};
pub use self::checks::{check_offer, check_operation, check_query, check_tasks, fitting, unit_of};
pub use self::checks::{check_parts, max_command};
pub use self::quota::Quota;
pub(super) use self::quota::{QuotaShare, QuotaShares, full};
pub use super::actors::bounds::{
    MAX_ACTOR_STEPS, MAX_ACTOR_VALUE, MAX_BATCH_MESSAGES, MAX_MAILBOX, MAX_MAILBOX_FOR_ACTORS, MAX_TAKEOVERS,
    MAX_TIMER_DELAY, MAX_TIMERS, MAX_TRIES, MAX_TURN_BYTES, MAX_TURN_EFFECTS,
};
pub use super::tasks::features::workflows::bounds::{
    KEPT_SIGNAL_IDS, MAX_CHILDREN, MAX_ERROR_DETAIL, MAX_INLINE_CHILD, MAX_LOSERS, MAX_QUEUED_SIGNALS, MAX_SOURCES,
    MAX_STEP_NAME, MAX_STEP_VALUE, MAX_STEP_VALUES, MAX_TASK_STEPS, MAX_TREE_LEVELS, MAX_WAIT, RETIRED_KEY_KEEP,
    SIGNAL_TIMEOUT, STEP_PAUSE,
};
use crate::migration::Rules;
use crate::types::Revision;
use crate::wire::{MAX_MESSAGE, MAX_TREE_VALUE, MAX_VALUE};

/// The greatest number of requests in flight per client session.
pub const WINDOW: u64 = 512;
/// The greatest number of live client sessions.
pub const MAX_SESSIONS: usize = 16_384;
/// The greatest number of live client sessions in the processes of one node. All of them end in one step when a newer
/// process proves that the older one is dead.
pub const MAX_HOSTED: usize = 4_096;
/// The greatest number of sessions that one request can renew.
pub const MAX_RENEWED: usize = 1_024;
/// The greatest number of live node sessions, apart from a small reserve for voters.
pub const MAX_NODES: usize = 4_096;
/// The greatest number of join tokens that are valid at the same time.
pub const MAX_JOIN_TOKENS: usize = 16_384;
/// The greatest number of workers that have joined with a token. Absent ones are forgotten if there is no space. Their
/// list fits into one message, also with the longest names.
pub const MAX_WORKERS: usize = 7_000;
/// The greatest total size of the offers of all nodes (their task types, labels and resources), in bytes. The list of
/// all nodes must fit into one message.
pub const MAX_OFFERED: usize = 8 * 1024 * 1024;
/// The greatest number of external workers.
pub const MAX_OUTSIDE: usize = 4_096;
/// The greatest total size of what all external workers offer, in bytes.
pub const MAX_OFFERED_OUTSIDE: usize = 32 * 1024 * 1024;
/// The greatest number of labels that a node can have or a task can require.
pub const MAX_LABELS: usize = 64;
/// The greatest number of task kinds that a node can have handlers for.
pub const MAX_KINDS: usize = 1_024;
/// The greatest total size of tasks, keys, coordination primitives and counters, in bytes, unless an operator sets
/// another [`Quota`]. Above it, operations that add data are refused.
pub const MAX_BYTES: u64 = 512 * 1024 * 1024;
/// The greatest total size of the backlog in old log entries, in bytes. With `Rules::shares_quota`,
/// [`Quota::for_backlog`] is the limit.
///
/// The backlog consists of the tasks that have not ended, and of finished tasks that are stored only for [`MIN_KEEP`].
/// A submission that finds no space must wait until some tasks have ended or their records have expired.
pub const MAX_BACKLOG: u64 = 26 * 1024 * 1024;
/// The smallest and the greatest quota, in bytes.
pub const QUOTAS: std::ops::RangeInclusive<u64> = 64 * 1024 * 1024..=1024 * 1024 * 1024 * 1024;
/// The greatest number of prefixes with their own quota.
pub const MAX_PREFIX_QUOTAS: usize = 256;
/// The greatest length of the name of a task kind, in bytes. It also applies to the names and values of labels.
pub const MAX_KIND: usize = 256;
/// The greatest number of claims on one primitive, granted or waiting. One step may have to grant all of them (F28 in
/// `docs/internals/rules.md`).
pub const MAX_CLAIMS: usize = 16_384;
/// The greatest number of queue items, or of dead tasks, that one step removes (F28).
pub const MAX_FORGOTTEN: usize = 1_024;
/// The greatest number of shards of one set.
pub const MAX_SHARDS: u32 = 4_096;
/// The greatest number of members of one set of shards. The whole set must fit into one message.
pub const MAX_SHARD_MEMBERS: usize = 4_096;
/// The greatest number of sets of shards that one session can join. All are balanced in the step in which it ends
/// (F28).
pub const MAX_JOINED_SETS: usize = 64;
/// The greatest number of parties of a barrier.
pub const MAX_PARTIES: u32 = 4_096;
/// The greatest size of the value of a claim, in bytes.
pub const MAX_CLAIM_VALUE: usize = 64 * 1024;
/// The greatest size of the outcome of a once, in bytes.
pub const MAX_OUTCOME: usize = 64 * 1024;
/// The greatest length of a key, in bytes. It also applies to idempotency keys and to the names of primitives and
/// counters.
pub const MAX_KEY: usize = 512;
/// The greatest length of the `tracestate` of a task, in bytes. W3C Trace Context asks for at least this.
pub const MAX_TRACE_STATE: usize = 512;
/// The greatest number of headers of a task.
pub const MAX_HEADERS: usize = 32;
/// The greatest length of the name of a header, in bytes.
pub const MAX_HEADER_NAME: usize = 128;
/// The greatest size of the names and values of a task's headers, in bytes. It leaves space for other headers beside a
/// W3C `baggage` header of 8 KiB.
pub const MAX_HEADER_BYTES: usize = 16 * 1024;
/// The greatest number of tasks in one submission, and of tasks that they wait for.
pub const MAX_BATCH: usize = 8_192;
/// The greatest number of tasks that one task can wait for.
pub const MAX_AFTER: usize = 1_000;
/// The greatest number of limits that a task can name.
pub const MAX_TASK_LIMITS: usize = 16;
/// The longest time for which a task's record can be kept after the task has ended.
pub const MAX_KEEP: Duration = Duration::from_hours(30 * 24);
/// The shortest time for which a task's record is kept after the task has ended, even if the submitter asked for less.
///
/// In this time, clients that wait for the task see its end, and a worker that missed the acknowledgement of its result
/// can ask again.
pub const MIN_KEEP: Duration = Duration::from_secs(10);

/// The time for which a finished task is stored, unless its submitter has chosen one.
pub const STANDARD_KEEP: Duration = Duration::from_hours(1);

/// The default time for which a dead task is stored, as long as there is space. It covers a long weekend.
pub const DEAD_KEEP: Duration = Duration::from_hours(4 * 24);
/// The greatest number of keys that one session can own, and the greatest number of claims.
pub const MAX_OWNED: usize = 4_096;
/// The greatest total length of the names of all keys that one session owns, in bytes. They are reported together when
/// the session ends.
pub const MAX_OWNED_BYTES: usize = 512 * 1024;
/// The greatest length of a key that is created through the tree, in bytes.
pub const MAX_PATH: usize = 4_096;
/// The greatest [size](crate::AccessList::size) of an access list, in bytes.
pub const MAX_ACCESS_BYTES: usize = 64 * 1024;
/// The longest time for which a key of the tree can be idle. ZooKeeper has the same limit, about 35 years.
pub const MAX_IDLE: Duration = Duration::from_millis((1 << 40) - 1);
/// The greatest revision of an imported tree, above which the cluster's own revisions must then continue. JSON numbers
/// are exact up to twice this.
pub const MAX_IMPORTED_REVISION: Revision = Revision(1 << 52);
/// The greatest number of operations in a transaction of the tree, and of keys in an import. More never fit into
/// ZooKeeper's usual packet. A transaction is applied in one step, which delays heartbeats (F28).
pub const MAX_TREE_STEPS: usize = 65_536;
/// The greatest number of rules in an access list. More never fit into [`MAX_ACCESS_BYTES`].
pub const MAX_ACCESS_RULES: usize = MAX_ACCESS_BYTES / 48;
/// The greatest total length of the paths above the keys of an import, in bytes. Each new one is reported as a change.
pub const MAX_IMPORTED_PARENTS: usize = 32 * 1024 * 1024;
/// The greatest number of conditions in a transaction, and of operations in each of its branches.
pub const MAX_STEPS: usize = 128;
/// The greatest total size of the values that one transaction reads, in bytes. They are stored with the reply until the
/// client has received it.
pub const MAX_TRANSACTION_READ: usize = 256 * 1024;
/// The greatest number of effects of one task result.
pub const MAX_EFFECTS: usize = 128;
/// The greatest number of undo records of one attempt, and of undo tasks of the steps of one task.
pub const MAX_UNDO: u32 = 64;
/// The greatest number of attempts that a leave message lists one by one.
pub const MAX_BEGUN: usize = 8_192;
/// The greatest number of lines in a task's history. Older lines are removed.
pub const MAX_HISTORY: usize = 32;
/// From this number of worker deaths on, each lost attempt of a task counts as a failure, because the task may be the
/// cause.
pub const MAX_DEATHS: u32 = 3;

/// Size of a command in the log in addition to its content, in bytes.
pub const COMMAND_BYTES: usize = 64;
/// The greatest encoded size of an answer without large values of the tree or the list of nodes, in bytes. It leaves
/// space for the other fields of a message or of a snapshot.
pub const MAX_ANSWER: usize = MAX_MESSAGE - 256;
/// The greatest number of sessions, and of records of each kind, that one `Expire` command ends. The next one
/// continues. A longer step would delay heartbeats (F28).
pub const MAX_EXPIRED_PER_COMMAND: usize = 2_048;
/// The number of changes (keys, claims and attempts of the ended sessions) after which an `Expire` ends no further
/// sessions. It also limits the ending of tasks: a step ends no further tasks once the ended ones have had this many
/// dependencies in total.
pub(super) const MAX_ENDED_PER_COMMAND: usize = 4 * MAX_EXPIRED_PER_COMMAND;
/// The number of attempts of a task whose fencing tokens are stored. Older ones are removed.
pub(super) const MAX_PAST: usize = 16;
/// The greatest length of the message of a failure or the reason of a cancellation, in bytes. Longer messages are
/// truncated.
pub const MAX_TEXT: usize = 4_096;
/// The greatest length of a string in a line of a task's history, in bytes. Longer messages are truncated.
pub const MAX_LINE: usize = 256;
/// The limit up to which the wait between two attempts doubles.
pub(super) const MAX_BACKOFF: Duration = Duration::from_hours(1);
/// Memory of an unpacked task record in addition to its content, in bytes. It includes the master's copy of the task.
pub(super) const TASK_BYTES: u64 = 1024;
/// Memory of the packed record of a waiting task in addition to its encoding, in bytes. It includes its place in a
/// queue.
pub(super) const QUEUED_BYTES: u64 = 192;
/// Memory of the master's copy of a pending task that has had an attempt, in bytes.
pub(super) const RETURNED_BYTES: u64 = TASK_BYTES - QUEUED_BYTES;
/// Memory of a queue of waiting tasks in addition to the names and labels that its tasks need, in bytes.
pub(super) const QUEUE_BYTES: u64 = 1024;
/// Memory of one label that the tasks of a queue need, in addition to its name and value, in bytes.
pub(super) const LABEL_BYTES: u64 = 128;
/// Memory of the plan of a task, without the tasks that it waits for, in bytes.
pub const PLAN_BYTES: u64 = 192;
/// Memory for each task that another one waits for, in bytes.
pub const NEED_BYTES: u64 = 96;
/// Memory of the limits that a task names, without the names, in bytes.
pub(super) const LIMITED_BYTES: u64 = 256;
/// Memory for each limit that a task names, and for its key, in addition to the name, in bytes.
pub(super) const PERMIT_BYTES: u64 = 96;
/// Memory of a limit in addition to its name, in bytes.
pub(super) const LIMIT_BYTES: u64 = 256;
/// Memory of a schedule in addition to its content, in bytes.
pub(super) const SCHEDULE_BYTES: u64 = 384;
/// Memory of a packed task record in addition to its encoding, in bytes.
pub(super) const PACKED_BYTES: u64 = 96;
/// The greatest total size of input and outcome for which the record of a finished task is packed, in bytes.
pub(super) const MAX_PACKED: usize = 4 * 1024;
/// Memory of a key in addition to its content, in bytes.
pub(super) const KEY_BYTES: u64 = 128;
/// Memory of the attributes of a key, without its access list, in bytes.
pub(super) const ATTRIBUTE_BYTES: u64 = 128;
/// The greatest total size of the names on one page of children, in bytes.
pub(super) const MAX_CHILDREN_BYTES: usize = 256 * 1024;
/// Memory of a primitive in addition to its name, claims and items, in bytes.
pub(super) const RIGHT_BYTES: u64 = 384;
/// Memory of a claim in addition to its value, in bytes.
pub(super) const CLAIM_BYTES: u64 = 320;
/// Memory of the grant of a shard, in bytes.
pub(super) const SHARD_BYTES: u64 = 32;
/// Memory of a queue item in addition to its content, in bytes.
pub(super) const ITEM_BYTES: u64 = 160;
/// Memory of a counter in addition to its name, in bytes.
pub(super) const COUNTER_BYTES: u64 = 96;
/// Memory of a counter's stored idempotency key (a mark), without the names of the counter and the key, in bytes.
pub(super) const MARK_BYTES: u64 = 192;
/// Memory of a stored reply in addition to its content, in bytes.
pub(super) const REPLY_BYTES: u64 = 160;
/// Memory of the result for an accepted message in a stored reply, in bytes.
pub(super) const SENT_BYTES: u64 = 48;
/// Memory of the result for a refused message in a stored reply, in bytes.
pub(super) const UNSENT_BYTES: u64 = 192;
/// Approximate memory of one line of task history in a stored reply, in bytes.
pub(super) const LINE_BYTES: u64 = 96;
/// The greatest number of kinds of task that are paused or draining.
pub const MAX_PAUSED: usize = 1_024;
/// The greatest number of tokens.
pub const MAX_TOKENS: usize = 1_024;
/// The total size of all stored replies, in bytes, above which new requests are refused as busy.
pub const MAX_REPLY_BYTES: u64 = 64 * 1024 * 1024;
/// The greatest number of records on one page of a list.
pub(super) const MAX_PAGE: usize = 1_000;
/// The greatest total size of results or values on one page, in bytes. A page always shows at least one record.
pub const MAX_PAGE_BYTES: usize = MAX_VALUE;

/// One in this many placements by the master, or admissions by a limit, favours the task that has waited longest.
/// Admissions are replicated, so another value needs a new cluster version. The same holds for [`PRIORITIES_MAX`].
pub const AGED_EVERY: u8 = 8;
/// The number of priorities that are searched for the task that has waited longest, from the lowest priority up. Tasks
/// with higher priorities go first anyway.
pub const PRIORITIES_MAX: usize = 16;
/// The message of a task whose result found no space. It is a part of the replicated state, so it never changes.
pub const NO_ROOM_FOR_RESULT: &str = "the cluster is full: there is no room for the result";

/// The longest life of a session without a renewal.
pub const MAX_TTL: Duration = Duration::from_hours(24);
/// The longest time limit of an attempt, and the longest pause that a client can choose.
pub(super) const MAX_SPAN: Duration = MAX_KEEP;

/// The limits of the tree in one cluster version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TreeLimits {
    /// The greatest size of a value, in bytes.
    pub value: usize,
    /// The greatest number of keys that one session can own, and the greatest total length of their names.
    pub owned: (usize, usize),
}

impl TreeLimits {
    /// Returns the limits of a version. They never fall.
    pub(crate) fn of(rules: Rules) -> Self {
        if rules.has_large_trees() {
            Self { value: MAX_TREE_VALUE, owned: (131_072, 32 * 1024 * 1024) }
        } else {
            Self { value: MAX_VALUE, owned: (16_384, 1024 * 1024) }
        }
    }
}

/// Returns the number of records on a page for which a client has given this limit.
pub(super) fn page_len(limit: u32) -> usize {
    MAX_PAGE.min(limit as usize)
}

/// Returns the first rows, as many as fit into one answer, but at least one. `size` counts in bytes.
pub(super) fn fitting_page<T>(rows: impl Iterator<Item = T>, size: impl Fn(&T) -> usize) -> impl Iterator<Item = T> {
    let mut bytes = 0;
    rows.take_while(move |row| {
        let is_first = bytes == 0;
        bytes += size(row);
        is_first || bytes <= MAX_PAGE_BYTES
    })
}

/// Truncates a string to at most `limit` bytes, at a character boundary.
pub(super) fn cut(text: &str, limit: usize) -> &str {
    &text[..text.floor_char_boundary(limit)]
}
