//! Content hashes of the state, which are equal for equal contents on every node and with every compiler version.
//!
//! The hash of the state is the sum of the hashes of its records. A change therefore costs one subtraction and one
//! addition, and the order of changes does not matter. A record's hash is computed from its canonical encoding.
//! `std::hash` is not used, because its byte stream may change between compiler versions.
//!
//! The hash detects replicas that differ by mistake. It does not protect against deliberate collisions.
//!
//! # Invariants
//!
//! * The same content has the same digest, independent of its history.
//! * Each kind of record is hashed with its own tag, so records of different kinds cannot be confused.

use bincode::enc::write::Writer;
use bincode::error::EncodeError;
use serde::Serialize;

/// The sum of the hashes of a set of records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Sum(u64);

impl Sum {
    /// Adds the hash of a record.
    pub(super) fn add(&mut self, record: u64) {
        self.0 = self.0.wrapping_add(record);
    }

    /// Removes the hash of a record.
    pub(super) fn remove(&mut self, record: u64) {
        self.0 = self.0.wrapping_sub(record);
    }

    /// Returns the sum.
    pub(super) fn value(self) -> u64 {
        self.0
    }
}

/// The kind of content that a hash is computed from.
///
/// The position of a variant is the seed of its hashes, so new variants go at the end. A tag marked "not content" is
/// not a part of the state's hash: the state uses it for a deterministic random number or a comparison. The module that
/// uses a tag explains its record.
#[derive(Clone, Copy, Debug, Serialize)]
pub enum Tag {
    /// Numbers that belong to the state as a whole.
    Head,
    /// A session's time to live and deadline.
    Session,
    /// The number of the first incomplete request of a client session.
    Progress,
    /// A stored reply.
    Reply,
    /// A node process and its offer.
    Run,
    /// A task as its submitter described it.
    Spec,
    /// The state of a task.
    Standing,
    /// One line of a task's history.
    Line,
    /// A task as a whole.
    Task,
    /// A key.
    Key,
    /// The random part of a retry delay. This is not content.
    Jitter,
    /// The roster.
    Roster,
    /// The description of a client session.
    About,
    /// A primitive as a whole.
    Right,
    /// A claim to a primitive.
    Claim,
    /// An item of a queue.
    Item,
    /// A counter.
    Counter,
    /// The stored idempotency key of an addition to a counter.
    Mark,
    /// The version of the cluster.
    Version,
    /// The quota.
    Quota,
    /// A join token.
    JoinToken,
    /// A worker that has joined with a token.
    Worker,
    /// A token.
    Token,
    /// The plan of a task.
    Plan,
    /// A task that another one waits for.
    Need,
    /// The date.
    Date,
    /// A schedule.
    Schedule,
    /// The worker to which a client session belongs.
    Owner,
    /// A record that undoes an attempt.
    Undo,
    /// A task whose attempt is being undone.
    Undoing,
    /// A limit by name.
    Limit,
    /// A task that names limits.
    LimitedTask,
    /// A kind of task that is paused or draining.
    PausedKind,
    /// A drained worker.
    DrainedWorker,
    /// The attributes of a key in the tree.
    Attributes,
    /// The date of the tree.
    TreeDate,
    /// The password and the connection of a session.
    Password,
    /// The dates of cluster times.
    Calendar,
    /// The date at which a token expires.
    ExpiryDate,
    /// The skipped dates of a schedule, and what it waits for.
    Tally,
    /// An attempt that has lost its grant and may still run.
    Stopping,
    /// The position of a task in the lines of its limits.
    Seat,
    /// The tasks that a dead task still waited for.
    Unmet,
    /// The random choice of the admissions under a limit that favour the task that has waited longest. This is not
    /// content.
    Aging,
    /// The node and the process of an external worker.
    Outside,
    /// The external worker of an attempt.
    Runner,
    /// The options of a task.
    Options,
    /// The checkpoint or the progress of a task.
    Report,
    /// A set of shards.
    Shards,
    /// The state of a durable actor.
    ActorState,
    /// A message in a mailbox.
    Letter,
    /// The progress of a mailbox.
    Mailbox,
    /// The reply of an actor.
    ActorReply,
    /// A timer of an actor.
    Timer,
    /// A message that was set aside.
    DeadLetter,
    /// The last skip of a schedule.
    LastSkip,
    /// The mark, after a restore or a recovery, that the lost cluster may have run a task.
    Doubt,
    /// A schedule with numbered fields.
    ScheduleRecord,
    /// An acknowledged task.
    Acknowledged,
    /// The idempotency key of an evicted record.
    SpentKey,
    /// The notes of a task.
    Notes,
    /// The times at which the shards of a set were revoked.
    Revocations,
    /// A job with its settings.
    Job,
    /// The status of a job.
    JobStatus,
    /// A member of a job.
    JobMember,
    /// The defaults of a worker.
    Defaults,
    /// A finished task whose record is kept because another task depends on it.
    Pin,
    /// The origin and the place of a message.
    MessageNote,
    /// The wait of an actor for an answer.
    ActorWait,
    /// A turn that continues after the release of its shard.
    Holdover,
    /// The failed start of a singleton.
    FailedStart,
    /// A step of a task.
    Step,
    /// The undo task of a step.
    StepUndo,
    /// The sleep, the pause or the closing of a task.
    WorkflowStanding,
    /// The number of suspended attempts.
    Suspensions,
    /// The parts of the idempotency key of a child task.
    ChildKey,
    /// The method that has given a reply.
    ActorMethod,
    /// The task that has taken up the work of a finished one.
    Successor,
    /// The task that keeps its next permit of a limit.
    PermitClaim,
    /// A range of erased tasks.
    Erased,
    /// A queued signal.
    QueuedSignal,
    /// The quota of a prefix.
    PrefixQuota,
    /// The settings and the counters of the archive.
    ArchiveHead,
    /// A bundle of archived tasks.
    Bundle,
    /// The frames of archived tasks that are not on disk yet.
    ArchiveFrame,
    /// The bundle and the outcome of archived tasks.
    ArchivePlace,
    /// The idempotency key of an archived task.
    ArchivedKey,
    /// The definition with which signals start the next task of a key.
    Starter,
    /// The input of a member of a job after a restart.
    RoundInput,
    /// The size of the attachments of a task.
    Attachments,
    /// An upload.
    Upload,
    /// A write with an idempotency key. This is not content.
    IdempotentWrite,
    /// The idempotency key of a write, with its answer.
    IdempotencyKey,
    /// The revision below which idempotency keys may have been forgotten.
    IdempotencyFloor,
    /// The records of a prefix that a sweep could not archive.
    Leftover,
    /// The later fencing tokens of a shard's grant.
    LaterTokens,
    /// The work to which an idempotency key belongs.
    WorkHash,
    /// The beginning of an epoch in the log.
    Epoch,
    /// The process of a session's client.
    Process,
    /// The grants of a set of shards that are handed over.
    Handovers,
    /// The report of a process with other settings for a kind of sharded actor.
    Mismatch,
    /// The cordon of a member of a set of shards.
    Cordon,
}

/// Returns the hash of the canonical encoding of a value.
pub fn fingerprint<T: Serialize>(tag: Tag, value: &T) -> u64 {
    let mut hasher = Hasher::new(tag as u64);
    bincode::serde::encode_into_writer(value, &mut hasher, bincode::config::standard().with_fixed_int_encoding())
        .expect("our own types encode, and the hasher takes every byte");
    hasher.finish()
}

/// Hashes a stream of bytes to 64 bits, eight bytes at a time. The result does not depend on how the stream is split
/// into writes.
struct Hasher {
    state: u64,
    /// Bytes that do not fill a word yet, lowest first.
    carry: u64,
    len: u64,
}

impl Hasher {
    fn new(seed: u64) -> Self {
        Self { state: seed.wrapping_mul(STEP) ^ STEP, carry: 0, len: 0 }
    }

    /// Adds the lowest `bytes` bytes of `word`. The bytes above them must be zero.
    #[inline(always)]
    fn push(&mut self, word: u64, bytes: u64) {
        let carried = self.len % 8;
        let shifted = u128::from(word) << (8 * carried);
        self.carry |= shifted as u64;
        self.len = self.len.wrapping_add(bytes);
        if carried + bytes >= 8 {
            self.mix(self.carry);
            self.carry = (shifted >> 64) as u64;
        }
    }

    #[inline]
    fn mix(&mut self, word: u64) {
        let product = u128::from(self.state ^ word) * u128::from(FACTOR);
        self.state = (product as u64 ^ (product >> 64) as u64).wrapping_add(STEP);
    }

    #[inline]
    fn finish(mut self) -> u64 {
        self.mix(self.carry);
        self.mix(self.len);
        // Final mixing: the sum of many hashes must depend on every bit of each hash.
        crate::split_mix::mix(self.state)
    }
}

impl Writer for Hasher {
    // Most calls write one integer. Inlined, they need no loop and no copy.
    #[inline(always)]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.push(u64::from_le_bytes(*word), 8);
        }
        if !rest.is_empty() {
            let mut last = [0; 8];
            last[..rest.len()].copy_from_slice(rest);
            self.push(u64::from_le_bytes(last), rest.len() as u64);
        }
        Ok(())
    }
}

/// The constants of `Hasher::mix`. `STEP` is 2^64 divided by the golden ratio. Changing either changes every hash.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
const FACTOR: u64 = 0xd6e8_feb8_6659_fd93;

#[cfg(test)]
mod tests {
    use super::*;

    fn hash_in_pieces(bytes: &[u8], size: usize) -> u64 {
        let mut hasher = Hasher::new(1);
        for piece in bytes.chunks(size) {
            hasher.write(piece).expect("the hasher takes every byte");
        }
        hasher.finish()
    }

    #[test]
    fn where_the_stream_is_cut_makes_no_difference() {
        let bytes: Vec<u8> = (0..200u8).collect();
        for len in [0, 1, 7, 8, 9, 63, 64, 65, 200] {
            let whole = hash_in_pieces(&bytes[..len], 1000);
            for size in 1..20 {
                assert_eq!(hash_in_pieces(&bytes[..len], size), whole, "{len} bytes in pieces of {size}");
            }
        }
    }

    #[test]
    fn every_byte_and_the_length_count() {
        let zeros = [0u8; 40];
        let mut seen = std::collections::BTreeSet::new();
        for len in 0..40 {
            assert!(seen.insert(hash_in_pieces(&zeros[..len], 40)));
        }
        for at in 0..40 {
            let mut one = zeros;
            one[at] = 1;
            assert!(seen.insert(hash_in_pieces(&one, 40)));
        }
    }

    #[test]
    fn the_hash_stays_what_it_was() {
        // If this value changes, old and new versions compute different hashes for equal contents.
        assert_eq!(fingerprint(Tag::Key, &("a", 7u64, Some("b"))), 13_246_639_877_449_745_728);
        assert_ne!(fingerprint(Tag::Key, &7u64), fingerprint(Tag::Task, &7u64));
    }

    #[test]
    fn a_sum_forgets_what_was_removed_whatever_the_order() {
        let mut sum = Sum::default();
        for record in [u64::MAX, 7, 9] {
            sum.add(record);
        }
        sum.remove(u64::MAX);
        sum.remove(7);
        assert_eq!(sum.value(), 9);
    }
}
