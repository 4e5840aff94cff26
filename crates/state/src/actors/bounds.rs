//! Bounds on the data of actors.

use std::time::Duration;

use crate::Refused;

/// The greatest size of a state, a message or a reply, in bytes.
pub const MAX_ACTOR_VALUE: usize = 128 * 1024;
/// The number of messages in a mailbox at which further messages from clients are refused.
pub const MAX_MAILBOX: u32 = 16_384;
/// The number of messages in a mailbox at which further messages from actors are refused. It is higher, so that clients
/// cannot crowd out accepted work.
pub const MAX_MAILBOX_FOR_ACTORS: u32 = 4 * MAX_MAILBOX;
/// The greatest number of messages in a batch for a host, and in one request of a client.
pub const MAX_BATCH_MESSAGES: usize = 256;
/// The greatest number of messages, tasks and changes of timers of one turn.
pub const MAX_TURN_EFFECTS: usize = 2_048;
/// The greatest total size of the effects of one turn, in bytes.
pub const MAX_TURN_BYTES: usize = 768 * 1024;
/// The greatest number of turns and effects, or of ids, in one operation. Applying a larger operation would delay
/// heartbeats (F28 in `docs/internals/rules.md`).
pub const MAX_ACTOR_STEPS: usize = 4_096;
/// The greatest number of timers of one actor.
pub const MAX_TIMERS: usize = 1_024;
/// The longest delay of a timer.
pub const MAX_TIMER_DELAY: Duration = Duration::from_hours(100 * 366 * 24);
/// The default number of failures after which a one-way message, for whose reply no caller waits, becomes a dead
/// letter.
pub const MAX_TRIES: u32 = 5;
/// The number of hosts that may take over the first message of a mailbox from an earlier host. If all of them die, the
/// message is assumed to crash its hosts, and fails.
pub const MAX_TAKEOVERS: u32 = 3;

/// The greatest number of times that actors may wait for the result of one task. It is bounded because the command that
/// finishes the task puts a message into the mailbox of each waiting actor.
pub(super) const MAX_TASK_WAITS: usize = 1_024;
/// The greatest length of the text of a failure, in bytes. Longer messages are truncated.
pub(super) const MAX_FAILURE: usize = 4_096;

/// Returns as much of the text of a failure as is stored.
pub(super) fn shortened(text: &str) -> String {
    crate::bounds::cut(text, MAX_FAILURE).to_owned()
}

/// Memory of a record in addition to its content, in bytes. It includes the record's entries in the indexes.
pub(super) const RECORD_BYTES: u64 = 320;

/// Refuses a number that exceeds its limit. The error is `Invalid`, because [`Refused::TooLarge`] cannot name the unit.
pub(super) fn check_count(count: usize, limit: usize, unit: &str) -> Result<(), Refused> {
    if count > limit {
        return Err(Refused::Invalid(format!("{count} {unit} exceed the limit of {limit}")));
    }
    Ok(())
}
