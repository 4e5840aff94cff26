//! Snapshot images: the state as a sequence of byte chunks, and its restoration from them.
//!
//! A node writes an image when it takes a snapshot, and restores one when it restarts or receives the leader's
//! snapshot. `State::image` produces the chunks, and `ImageRestorer` takes them.
//!
//! An image is a sequence of records, each after its length. `Item` describes each kind of record. These terms occur in
//! their names:
//!
//! * The *calendar* and the *date* convert cluster time to wall-clock time. The dates of tokens are their expiry times.
//! * *Unmet needs* are the tasks for which a dead task was still waiting.
//! * A *runner* is the external worker of an attempt. *Reports* are checkpoints, progress and warnings.
//! * An *in-doubt mark* makes a task a held task.
//! * An *acknowledgement* allows the early eviction of a finished task's record. A *spent key* is the idempotency key
//!   that remains after the eviction.
//! * A *pin* keeps a task's record for another task that depends on it.
//! * The *tree* is the keys as ZooKeeper clients see them.
//! * A counter's *marks* are the idempotency keys of its additions.
//! * A schedule's *tally* records its skipped ticks.
//! * A *floor* is the revision below which idempotency keys may have been forgotten.
//!
//! Some records refer to earlier ones, so their order is fixed:
//!
//! 1. the head, with all counters and the digest;
//! 2. the roster, the cluster version unless it is the first one, the quota unless it is the standard one, the quotas
//!    of prefixes, and the calendar unless it is empty;
//! 3. client sessions, each with the worker to which it belongs, if there is one, and its stored replies;
//! 4. sessions of nodes and external workers, tasks, stopping attempts, steps, jobs, the date, the plans, undo records,
//!    unmet needs, runners, reports, in-doubt marks and acknowledgements of tasks, spent keys, erased tasks, pins, the
//!    archive, limits, the tasks that name limits, the date of the tree, and keys;
//! 5. primitives, each with its items and claims, and then the sets of shards, their revocations and later tokens;
//! 6. counters and their marks;
//! 7. join tokens, their dates, and the workers that have joined with one;
//! 8. tokens of clients, and their dates;
//! 9. schedules, each with its tally;
//! 10. paused kinds of task, and drained workers;
//! 11. passwords of sessions;
//! 12. the records of actors;
//! 13. former voters;
//! 14. idempotency keys of writes, and their floors;
//! 15. the latest epochs.
//!
//! Records of one kind are ordered by id. Chunks are split between records. Indexes, counts and hashes are not stored,
//! because they are computed from the records. The digest in the head shows whether the restored state is correct.
//!
//! # Invariants
//!
//! * Equal states have equal images, chunk by chunk. An image restores exactly the state that it was made from, or
//!   fails.
//! * An image is made from a cheap copy of the state, with no more additional memory than one chunk.
//! * Arbitrary input bytes never cause a panic, and never use more memory than a state may have (`bounds`).

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::actors::ActorItem;
use super::bounds::{MAX_KIND, MAX_REPLY_BYTES, MAX_SESSIONS, QUOTAS, Quota, check_size};
use super::counters::{Counted, Mark};
use super::idempotency::StoredAnswer;
use super::joins::{TokenRecord, WorkerRecord};
use super::keys::Attributes;
use super::migration::OldScheduleRecord;
use super::nodes::WorkerProcess;
use super::nodes::defaults::KindDefaults;
use super::rights::shards::{Cordon, Handovers, LaterTokens, Mismatch, Revocations};
use super::rights::{Head as RightHead, ItemKey, RightId, Standing};
use super::tasks::archive::ArchiveItem;
use super::tasks::features::jobs::JobItem;
use super::tasks::features::lineages::Successor;
use super::tasks::features::reports::Notes;
use super::tasks::features::schedules::{LastSkip, ScheduleRecord, Tally};
use super::tasks::features::workflows::WorkflowItem;
use super::tasks::{
    Conditions, InDoubtMark, LimitedTask, PackedTask, QueueOrder, Record, Totals, Undoing, Unmet, Window, WorkHash,
};
use super::tokens::Token;
use super::tree::Password;
use super::{PackedOptions, State};
use crate::migration::Rules;
use crate::mutants::{Bug, is_on};
use crate::types::{
    Attempt, ClaimId, ClusterTime, Fence, Incarnation, NodeId, Revision, Seq, SessionId, TaskId, UnixTime,
};
use crate::version::Version;
use crate::wire::{self, WireError};
use crate::{
    About, Answer, Calendar, KindPause, Limit, MAX_VOTERS, Outside, Progress, Roster, Runner, SetId, ShardSet,
    StoppingAttempt, TaskDefinition, TaskSpec, TokenHash, Value, WorkerOffer,
};

impl State {
    /// Returns the chunks of the snapshot image of this state. The iterator has its own copy, which is cheap, so the
    /// state can change meanwhile.
    pub fn image(&self) -> impl Iterator<Item = Bytes> + use<> {
        ImageChunks { entries: self.entries(), carried_over: None }
    }

    fn entries(&self) -> impl Iterator<Item = ImageEntry> + use<> {
        let Self {
            time,
            calendar,
            revision,
            clients,
            nodes,
            tasks,
            keys,
            rights,
            counters,
            roster,
            former_voters,
            version,
            quota,
            joins,
            tokens,
            schedules,
            pauses,
            passwords,
            actors,
            idempotency_keys,
            ..
        } = self.clone();
        let head = Head { time, revision, totals: tasks.totals(), digest: self.digest() };
        let before_tasks = [Item::Head(head), Item::Roster(roster)]
            .into_iter()
            .chain((version != Version::default() && !is_on(Bug::ForgetsVersion)).then_some(Item::Version(version)))
            .chain((quota != Quota::default() && !is_on(Bug::ForgetsQuota)).then_some(Item::Quota(quota)))
            .chain(self.prefix_quotas.items())
            .chain((!calendar.is_empty()).then_some(Item::Calendar(calendar)))
            .chain(clients.into_items())
            .chain(nodes.into_items());
        let after_tasks = keys
            .into_items()
            .chain(rights.into_items())
            .chain(counters.into_items())
            .chain(joins.into_items())
            .chain(tokens.into_items())
            .chain(schedules.into_items())
            .chain(pauses.into_items())
            .chain(passwords.into_items())
            .chain(actors.into_items())
            .chain(former_voters.into_items())
            .chain(idempotency_keys.into_items())
            .chain(self.epochs.items());
        before_tasks.map(ImageEntry::Item).chain(tasks.into_entries()).chain(after_tasks.map(ImageEntry::Item))
    }
}

/// Restores a state from the chunks of an image, in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ImageRestorer {
    head: Option<Head>,
    state: State,
    /// The client session that the next replies belong to.
    client: Option<SessionId>,
    /// The input of the next task.
    payload: Option<Bytes>,
    /// The primitive that the next items and claims belong to.
    right: Option<RightId>,
}

/// The reason why a state cannot be restored from an image.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    /// A record cannot be read.
    #[error("a record of the snapshot cannot be read: {0}")]
    Unreadable(WireError),
    /// The image is of a cluster version that this build does not speak.
    #[error("the cluster has version {found}, and this build speaks only up to {known}")]
    Version {
        /// The version of the cluster.
        found: Version,
        /// The newest version that this build speaks.
        known: Version,
    },
    /// A record is in the wrong place, duplicate, incomplete or invalid.
    #[error("the snapshot is damaged: it has {0}")]
    Misplaced(&'static str),
    /// The restored state has another digest than the head of the image.
    #[error("the state in the snapshot has digest {found:x}, expected {expected:x}")]
    Digest {
        /// The digest of the restored state.
        found: u64,
        /// The digest in the head.
        expected: u64,
    },
}

/// One record of an image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(private_interfaces, missing_docs, reason = "it is public only for the tests of damaged images")]
pub enum Item {
    /// The first record.
    Head(Head),
    /// The roster.
    Roster(Roster),
    /// A client session. Its owner and its process, if it has them, and its stored replies follow.
    Client { id: SessionId, ttl: Duration, deadline: ClusterTime, first_incomplete: Seq, about: About },
    /// A stored reply of the preceding client session.
    Reply { seq: Seq, answer: Answer },
    /// A node session.
    Node {
        id: SessionId,
        ttl: Duration,
        deadline: ClusterTime,
        node: NodeId,
        incarnation: Incarnation,
        offer: Box<WorkerOffer>,
    },
    /// The input of the next task, if input and result together would make the task's record too large for a message.
    Payload(Bytes),
    /// A task.
    Task(Arc<Record>),
    /// A key.
    Key(Arc<str>, Value),
    /// A primitive. Its items and claims follow.
    Right(RightId, RightHead),
    /// An item of the preceding queue.
    Queued(ItemKey, Bytes),
    /// A claim to the preceding primitive. `Standing` is its request, and its grant if it has one.
    Claim(ClaimId, Standing),
    /// A counter.
    Counter(Arc<str>, Counted),
    /// The name of a counter, the idempotency key of an addition to it, and the stored result of that addition.
    Mark(Arc<str>, Arc<str>, Mark),
    /// The version of the cluster. Absent in the first version.
    Version(Version),
    /// The quota. Absent if it is the standard one.
    Quota(Quota),
    /// A join token.
    JoinToken(TokenHash, TokenRecord),
    /// A worker that has joined with a token.
    Worker(NodeId, WorkerRecord),
    /// A token, by its hash.
    Token(TokenHash, Arc<Token>),
    /// The plan of a task, with the tasks that it waits for. The tasks come before.
    Plan(TaskId, Conditions, Vec<TaskId>),
    /// The time in milliseconds by which the date is ahead of the cluster's clock. Absent if no node has reported the
    /// date.
    Date(u64),
    /// The old form of [`Item::ScheduleRecord`].
    Schedule(Arc<str>, Box<OldScheduleRecord>),
    /// The worker to which the preceding client session belongs.
    Owner(NodeId),
    /// The old form of [`Item::UndoRecord`].
    Undo(TaskId, u32, TaskSpec),
    /// The undo task that is running for a task. The tasks come before.
    Undoing(TaskId, Undoing),
    /// A limit by name, with the starts that count for its rate.
    Limit(Arc<str>, Limit, Option<Window>),
    /// The limits that a task names. The tasks, their plans and the limits come before.
    LimitedTask(TaskId, LimitedTask),
    /// A kind of task that is paused or draining.
    PausedKind(Arc<str>, KindPause),
    /// The node of a drained worker.
    DrainedWorker(NodeId),
    /// The time in milliseconds by which the dates of keys are ahead of the cluster's clock. Absent without a tree.
    TreeDate(u64),
    /// A key with attributes, or the root of the tree.
    TreeKey(Arc<str>, Value, Arc<Attributes>),
    /// The password of a client session.
    Password(SessionId, Password),
    /// The calendar, which says which wall-clock time corresponds to a cluster time.
    Calendar(Calendar),
    /// The date at which a token expires. The tokens come before.
    TokenDate(TokenHash, UnixTime),
    /// The date at which a join token expires. The join tokens come before.
    JoinTokenDate(TokenHash, UnixTime),
    /// The skipped dates of the preceding schedule, and what it waits for.
    Tally(Arc<str>, Tally),
    /// An attempt that has lost its grant and may still run. The tasks come before, and their plans after.
    Stopping(StoppingAttempt),
    /// The limits that a task names, as in [`Item::LimitedTask`], and its `QueueOrder`: its position in the queues of
    /// the tasks that wait for permits of these limits.
    SeatedTask(TaskId, LimitedTask, QueueOrder),
    /// The unmet dependencies of a dead task: the tasks that it still waited for when it ended. The tasks come before.
    Unmet(TaskId, Unmet),
    /// The session of an external worker. `moves` increases when the worker moves to another node, and takes the place
    /// of a node's incarnation.
    Outside {
        id: SessionId,
        ttl: Duration,
        deadline: ClusterTime,
        worker: NodeId,
        moves: Incarnation,
        offer: Box<WorkerOffer>,
        outside: Outside,
    },
    /// The external worker of an attempt. The tasks come before.
    Runner(Attempt, Runner),
    /// Like [`Item::Task`], for a task with options.
    TaskWith(Arc<Record>, PackedOptions),
    /// The checkpoint of a task, with the revision of its write. The tasks come before.
    Checkpoint(TaskId, Revision, Bytes),
    /// The progress of the live attempt of a task. The tasks come before.
    Progress(TaskId, Progress),
    /// A set of shards.
    Shards(SetId, Arc<ShardSet>),
    /// A record of an actor.
    Actor(ActorItem),
    /// The last skip of the preceding schedule.
    LastSkip(Arc<str>, LastSkip),
    /// The mark, after a restore or a recovery, that the lost cluster may have run a task. Plans and undo records come
    /// before, and limits after.
    Doubt(TaskId, InDoubtMark),
    /// A schedule, by its name.
    ScheduleRecord(Arc<str>, Arc<ScheduleRecord>),
    /// A finished task whose record can be evicted when memory is short.
    Acknowledged(TaskId),
    /// The idempotency key of an evicted record, and the time at which it expires.
    SpentKey(TaskId, Arc<str>, ClusterTime),
    /// The reports of a task's attempts other than its checkpoint and its progress, such as warnings. The tasks come
    /// before.
    Notes(TaskId, Notes),
    /// The times at which shards were revoked. Their set comes before.
    Revocations(SetId, Revocations),
    /// An undo record of a task, with its number. The tasks, and the undo tasks of this one, come before.
    UndoRecord(TaskId, u32, Arc<TaskDefinition>),
    /// A voter that has replaced others, and these former voters. The roster comes before.
    FormerVoters(NodeId, Vec<NodeId>),
    /// A node that an operator has promoted.
    PromotedVoter(NodeId),
    /// A job or a member. The tasks and their stopping attempts come before.
    Job(JobItem),
    /// The defaults of a worker. Its session comes before.
    Defaults(SessionId, KindDefaults),
    /// A task, and one of its dependencies whose record must be kept for it. The tasks and their stopping attempts come
    /// before.
    Pin(TaskId, TaskId),
    /// A step of a task, or another row of a workflow. The tasks and their stopping attempts come before.
    Workflow(WorkflowItem),
    /// A finished task, and the task that has taken over its work, such as its replay. The tasks come before.
    Successor(TaskId, Successor),
    /// A task that keeps its next permits until it starts. Its limits come before.
    PermitClaim(TaskId),
    /// A range of erased tasks: its number, its first id and its last id. The tasks come before.
    Erased(u64, TaskId, TaskId),
    /// The quota of a prefix, in bytes.
    PrefixQuota(String, u64),
    /// A record of the archive. The tasks come before.
    Archive(ArchiveItem),
    /// The size of the steps, signals, checkpoints and undo records of a task under the quota of a prefix, in bytes.
    /// The tasks come before.
    Attachments(TaskId, u64),
    /// An upload. The tasks come before.
    Upload(crate::Upload),
    /// The number of task ids that uploads have taken.
    UploadIds(u64),
    /// The scope and the idempotency key of a write, with its answer.
    IdempotencyKey(Arc<str>, Arc<str>, Arc<StoredAnswer>),
    /// The revision below which a scope, or any scope, may have forgotten keys. The keys of the scope come before.
    IdempotencyFloor(Option<Arc<str>>, Revision),
    /// The fence of a shard's grant, and the further fencing tokens that its holder has taken. Its set comes before.
    LaterTokens(SetId, Fence, LaterTokens),
    /// The work to which the idempotency key of a task belongs. The tasks, spent keys and the archive come before.
    WorkHash(TaskId, WorkHash),
    /// The beginning of one of the latest epochs, since version 12.
    Epoch(crate::EpochStart),
    /// The process of the preceding client session, since version 12.
    Process(crate::ClientProcess),
    /// The grants of a set of shards that are handed over, since version 12. Its set comes before.
    Handovers(SetId, Handovers),
    /// The last report of other settings for a kind of sharded actor, since version 12. Its set comes before.
    Mismatch(SetId, Mismatch),
    /// The cordon of a member of a set of shards, since version 12. Its set comes before.
    Cordon(SetId, SessionId, Cordon),
}

/// A record that is about to be written to an image.
pub(super) enum ImageEntry {
    /// A record that is encoded now.
    Item(Item),
    /// An [`Item::Task`] whose record is stored encoded. There can be a million of them, so they are copied as they
    /// are.
    PackedTask(PackedTask),
}

/// The time, the digest and all counters that are not part of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Head {
    time: ClusterTime,
    revision: Revision,
    totals: Totals,
    digest: u64,
}

/// Counts the stored states of actors in a chunk of an image. Records of later releases are skipped.
#[must_use]
pub fn actors_in_chunk(mut chunk: &[u8]) -> u64 {
    let is_state =
        |record: &&[u8]| matches!(wire::decode(record, wire::MAX_ENCODED), Ok(Item::Actor(ActorItem::State(..))));
    std::iter::from_fn(|| take_record(&mut chunk)).filter(is_state).count() as u64
}

/// Removes the first record from a chunk, if it is complete.
fn take_record<'a>(chunk: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, rest) = chunk.split_first_chunk::<4>()?;
    let (record, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    *chunk = rest;
    Some(record)
}

impl ImageRestorer {
    /// Adds the next chunk.
    ///
    /// # Errors
    ///
    /// If this is not the next chunk of an image. The restoration has then failed and cannot continue.
    pub fn take(&mut self, chunk: &[u8]) -> Result<(), ImageError> {
        let mut rest = chunk;
        while !rest.is_empty() {
            let record = take_record(&mut rest).ok_or(ImageError::Misplaced("an incomplete record"))?;
            self.add(wire::decode(record, wire::MAX_ENCODED).map_err(|why| self.unreadable(why))?)?;
        }
        Ok(())
    }

    /// Returns the restored state, after the last chunk.
    ///
    /// # Errors
    ///
    /// If records are missing, or the state differs from the one that the image was made from.
    pub fn finish(mut self) -> Result<State, ImageError> {
        let head = self.head.ok_or(ImageError::Misplaced("no head"))?;
        if self.payload.is_some() {
            return Err(ImageError::Misplaced("an input without its task"));
        }
        if !self.state.actors.is_complete() {
            return Err(ImageError::Misplaced("a message without its mailbox"));
        }
        // The remaining data is not stored in the image, and is derived from the restored records.
        self.state.review_offers();
        self.state.next_expiry = self.state.upcoming();
        match self.state.digest() {
            found if found == head.digest || is_on(Bug::ForgetsReplies) => Ok(self.state),
            found => Err(ImageError::Digest { found, expected: head.digest }),
        }
    }

    /// Returns the error for a record that cannot be decoded. A later version may have records that this build does not
    /// know.
    fn unreadable(&self, why: WireError) -> ImageError {
        let (found, known) = (self.state.version, Version::NEWEST);
        if found > known { ImageError::Version { found, known } } else { ImageError::Unreadable(why) }
    }

    /// Adds one record to the state. Each `restore` method returns false for an invalid or duplicate record.
    fn add(&mut self, item: Item) -> Result<(), ImageError> {
        // The head must be the first record, and no other record may be a head.
        if self.head.is_none() != matches!(item, Item::Head(_)) {
            return Err(ImageError::Misplaced("no head at its beginning, or a second one"));
        }
        if self.payload.is_some() && !matches!(item, Item::Task(_) | Item::TaskWith(..)) {
            return Err(ImageError::Misplaced("an input without its task"));
        }
        let state = &mut self.state;
        let is_accepted = match item {
            Item::Head(head) => {
                (state.time, state.revision) = (head.time, head.revision);
                state.tasks.restore_totals(head.totals);
                if is_on(Bug::WeighsByBuild) {
                    state.tasks.weigh_for(Rules::of(Version::NEWEST));
                }
                self.head = Some(head);
                head.revision.0 <= COUNTER_MAX && head.totals.is_sound(COUNTER_MAX)
            }
            Item::Roster(roster) => {
                state.roster = roster;
                state.roster.wished().len() <= MAX_VOTERS
            }
            Item::Version(version) => {
                state.adopt(version);
                version > Version::default()
            }
            Item::Quota(quota) => {
                state.quota = quota;
                quota != Quota::default() && quota.checked().is_ok()
            }
            Item::PrefixQuota(prefix, bytes) => {
                state.rules().has_prefix_quotas() && state.set_prefix_quota(&prefix, Some(bytes)).is_ok()
            }
            Item::Client { id, ttl, deadline, first_incomplete, about } => {
                self.client = Some(id);
                check_size(about.label.len(), MAX_KIND).is_ok()
                    && state.clients.restore(id, ttl, deadline, first_incomplete, about)
                    && state.clients.sessions().len() <= MAX_SESSIONS
            }
            Item::Reply { .. } if is_on(Bug::ForgetsReplies) => true,
            Item::Reply { seq, answer } => {
                let client = self.client.ok_or(ImageError::Misplaced("an answer without its client"))?;
                state.clients.restore_reply(client, seq, answer) && state.clients.bytes() <= 2 * MAX_REPLY_BYTES
            }
            Item::Node { id, ttl, deadline, node, incarnation, offer } => state.nodes.restore(
                id,
                ttl,
                deadline,
                WorkerProcess { node, incarnation, offer: *offer, outside: None },
            ),
            Item::Outside { id, ttl, deadline, worker, moves, offer, outside } => {
                let process = WorkerProcess { node: worker, incarnation: moves, offer: *offer, outside: Some(outside) };
                state.nodes.restore(id, ttl, deadline, process)
            }
            Item::Runner(..)
            | Item::Checkpoint(..)
            | Item::Progress(..)
            | Item::Notes(..)
            | Item::Plan(..)
            | Item::Date(..)
            | Item::Undoing(..)
            | Item::Undo(..)
            | Item::UndoRecord(..)
            | Item::Limit(..)
            | Item::LimitedTask(..)
            | Item::SeatedTask(..)
            | Item::PermitClaim(_)
            | Item::Acknowledged(..)
            | Item::Pin(..)
            | Item::SpentKey(..)
            | Item::WorkHash(..)
            | Item::Doubt(..)
            | Item::Workflow(..)
            | Item::Job(..)
            | Item::Stopping(..)
            | Item::Successor(..)
            | Item::Erased(..)
            | Item::Archive(..)
            | Item::Attachments(..)
            | Item::Upload(..)
            | Item::UploadIds(..)
            | Item::Unmet(..) => state.tasks.restore_row(item),
            Item::Defaults(session, defaults) => state.nodes.restore_defaults(session, defaults),
            Item::Payload(payload) => {
                self.payload = Some(payload);
                true
            }
            Item::Task(record) => state.tasks.restore(record, PackedOptions::default(), self.payload.take()),
            Item::TaskWith(record, options) => state.tasks.restore(record, options, self.payload.take()),
            Item::Key(key, value) => state.keys.restore(key, (value, None), state.revision, &state.clients),
            Item::TreeDate(ahead_ms) => state.keys.restore_date(ahead_ms),
            Item::TreeKey(key, value, attributes) => {
                let attributes = Some(Arc::unwrap_or_clone(attributes));
                state.keys.restore(key, (value, attributes), state.revision, &state.clients)
            }
            Item::Password(session, password) => {
                state.clients.require(session).is_ok() && state.passwords.set(session, password)
            }
            Item::Right(right, head) => {
                self.right = Some(right.clone());
                state.rights.restore(right, head)
            }
            Item::Queued(key, value) => {
                let queue = self.right.as_ref().ok_or(ImageError::Misplaced("an item without its queue"))?;
                state.rights.restore_item(queue, key, value)
            }
            Item::Claim(id, claim) => {
                let right = self.right.as_ref().ok_or(ImageError::Misplaced("a claim without its right"))?;
                state.clients.sessions().get(claim.session).is_some() && state.rights.restore_claim(right, id, claim)
            }
            Item::Counter(counter, counted) => state.counters.restore(counter, counted),
            Item::Mark(counter, once, mark) => state.counters.restore_mark(&counter, &once, mark),
            Item::JoinToken(hash, token) => state.joins.restore_token(hash, token),
            Item::Worker(node, worker) => state.joins.restore_worker(node, worker),
            Item::Token(hash, token) => state.tokens.restore(hash, token),
            Item::Schedule(name, old) => state.schedules.restore(name, Arc::new((*old).into())),
            Item::Calendar(calendar) => state.calendar.restore(calendar),
            Item::TokenDate(hash, date) => state.tokens.restore_date(hash, date),
            Item::JoinTokenDate(hash, date) => state.joins.restore_date(hash, date),
            Item::LastSkip(name, skip) => state.schedules.restore_last_skip(&name, skip),
            Item::ScheduleRecord(name, record) => state.schedules.restore(name, record),
            Item::Tally(name, tally) => state.schedules.restore_tally(&name, tally),
            Item::Owner(worker) => {
                let client = self.client.ok_or(ImageError::Misplaced("an owner without its client"))?;
                state.clients.set_worker(client, worker)
            }
            Item::Process(process) => {
                let client = self.client.ok_or(ImageError::Misplaced("a process without its client"))?;
                let is_valid = process.check().is_ok() && state.clients.process(client).is_none();
                state.clients.set_process(client, process);
                is_valid && state.version >= Version::V12
            }
            Item::PausedKind(kind, pause) => {
                state.tasks.pause_kind(&kind, pause == KindPause::Paused);
                state.pauses.restore_kind(&kind, pause)
            }
            Item::DrainedWorker(node) => state.pauses.restore_worker(node),
            Item::Shards(id, set) => {
                set.members.iter().all(|member| state.clients.require(member.session).is_ok())
                    && state.rights.shards.restore(&id, set)
            }
            Item::Revocations(id, times) => state.rights.shards.restore_revocations(&id, times),
            Item::Handovers(id, grants) => state.rights.shards.restore_handovers(&id, grants),
            Item::Mismatch(id, report) => state.rights.shards.restore_mismatch(&id, report),
            Item::Cordon(id, session, cordon) => state.rights.shards.restore_cordon(id, session, cordon),
            Item::LaterTokens(id, grant, tokens) => state.rights.shards.restore_later_tokens(id, grant, tokens),
            Item::Epoch(start) => state.version >= Version::V12 && state.epochs.restore(start),
            Item::PromotedVoter(node) => state.former_voters.restore_promoted(node),
            Item::FormerVoters(voter, replaced) => state.former_voters.restore(&state.roster, voter, replaced),
            Item::IdempotencyKey(scope, key, stored) => state.idempotency_keys.restore(&scope, &key, stored),
            Item::IdempotencyFloor(scope, floor) => state.idempotency_keys.raise_floor(scope.as_deref(), floor),
            Item::Actor(item) => state.actors.restore(item, state.revision),
        };
        if !is_accepted || state.bytes() > CONTENT_MAX {
            return Err(ImageError::Misplaced("an invalid or misplaced record"));
        }
        Ok(())
    }
}

/// An iterator that collects records into chunks.
struct ImageChunks<I> {
    entries: I,
    /// A record that did not fit into the previous chunk.
    carried_over: Option<Vec<u8>>,
}

impl<I: Iterator<Item = ImageEntry>> Iterator for ImageChunks<I> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut chunk = BytesMut::new();
        while let Some(record) = self.carried_over.take().or_else(|| self.entries.next().map(|entry| encode(&entry))) {
            // Each record is preceded by four bytes with its length.
            if !chunk.is_empty() && chunk.len() + record.len() + 4 > CHUNK_BYTES {
                self.carried_over = Some(record);
                break;
            }
            chunk.put_u32_le(u32::try_from(record.len()).expect("no record is larger than a message"));
            chunk.put_slice(&record);
        }
        (!chunk.is_empty()).then(|| chunk.freeze())
    }
}

pub(crate) fn encode(entry: &ImageEntry) -> Vec<u8> {
    match entry {
        ImageEntry::Item(item) => {
            wire::encode(item, wire::MAX_ENCODED).expect("limits keep every record below the size of a message")
        }
        ImageEntry::PackedTask(task) => {
            let (encoded, has_options) = task.encoded();
            wire::encode_variant(if has_options { TASK_WITH } else { TASK }, encoded)
        }
    }
}

/// The variant indexes of [`Item::Task`] and [`Item::TaskWith`], with which their encodings begin.
const TASK: u8 = 6;
const TASK_WITH: u8 = 40;

/// The greatest size of a restored state, in bytes. The state's own quota cannot serve as the limit, because an
/// operator may have set it below the present size. Even the greatest quota is not enough: results may take twice the
/// quota, and the last one may exceed that.
const CONTENT_MAX: u64 = 4 * *QUOTAS.end();

/// The greatest revision, task id or count that is accepted from an image. No cluster reaches it, and greater numbers
/// could overflow later.
const COUNTER_MAX: u64 = 1 << 62;

/// The largest size of a chunk, in bytes. A single record that is larger gets its own chunk. With the headers that the
/// store and the link add, a chunk fits into 256 KiB: that is one page of the store's database, and half of the bulk
/// data that may be in flight on a link.
pub const CHUNK_BYTES: usize = 252 * 1024;
