//! The host of a singleton, or of the durable actors of one kind, for the life of one session.
//!
//! The host is a state machine. It gives *orders*, such as "fetch messages" or "run this batch", and its *driver*, the
//! async code around it, carries them out and returns the results as inputs.
//!
//! # A message to a durable actor
//!
//! The actors of one kind are divided into shards, which the cluster grants to the hosts of that kind. Each *grant* is
//! identified by its *fence* (fencing token). Suppose that a client sends a message to an actor of one of our shards:
//!
//! 1. `fetch` asks for work. The response lists this host's grants (`on_grant`), and has a *batch* with the waiting
//!    messages of the actor (`on_batch`). The batch is identified by its *stamp*, the revision at which it became
//!    ready.
//! 2. `begin` and `run` order the driver to run the actor's turns, one for each message.
//! 3. `on_ran` queues a *report* with the results, and `send_reports` writes the queued reports to the log together.
//! 4. The log accepts or refuses each report. This *verdict* ends the batch (`on_verdict`).
//!
//! If the batch is older than the grant, an earlier host may have tried it and crashed. So this host first *announces*
//! the batch to the log, and runs it only when that is accepted. The announcements let the cluster detect a message
//! that crashes every host that runs it. If two hosts have died while the batch's first message was waiting, the
//! cluster marks the batch as a *suspect*. A host runs only one suspect at a time, so that a further crash shows which
//! message is responsible.
//!
//! # Singletons
//!
//! A singleton is started when this host gets its grant, and stopped before the grant is released. Each of its batches
//! is announced, because the announcement also takes the messages out of the mailbox. It reports only its replies.
//! A host that gets the grant after its cordon is the last resort in a full stop. It starts the singleton only if a
//! message arrives, which may come from a task that is still running.
//!
//! # Giving a shard back
//!
//! When the cluster *revokes* a grant, the host begins no further batch under it. `release_idle_grants` releases the
//! grant when its batches have ended. `release_with_holdovers` does so earlier, so that a slow turn does not block the
//! whole shard. Such a turn continues here as a *holdover*.
//!
//! # Invariants
//!
//! * A batch runs at most once under one grant.
//! * A singleton gets a message only after the log has taken it out of the mailbox (H10 in `docs/internals/rules.md`).
//! * A grant is released only after its work has stopped, and all its reports are answered (H1). Turns that still
//!   run are the exception: they become holdovers, and are reported after the release is answered (H11).
//! * An actor has one batch in progress, also if an operator has removed it meanwhile (H11).
//! * The numbers of batches and of writes in flight are bounded.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use litemap::LiteMap;

use super::run::too_large;
use super::{GrantEvent, Grants, HostInput, HostOrder};
use crate::mutants::{Bug, is_on};
use crate::types::{Fence, Revision, SessionId};
use tenure_state::bounds::{MAX_ACTOR_STEPS, MAX_ACTOR_VALUE, MAX_BATCH_MESSAGES};
use tenure_state::{
    ActorAction, ActorFailure, ActorOperation, Fetch, HostReport, HostWork, Mail, MessageBatch, SetId, SetPurpose,
    ShardAction, ShardOperation, TurnResult, Verdicts,
};

/// The host. Its driver passes all waiting inputs to [`ActorHost::step`], and then takes all orders. It drops the host
/// and all its work when the session ends, or when the host [has ended](ActorHost::has_ended).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ActorHost {
    /// The actor kind. It also names the set of shards of which this host is a member.
    kind: SetId,
    session: SessionId,
    /// The version of the application's actor code on this host.
    code_version: u32,
    membership: HostMembership,
    /// The revision of this member's cordon, if it has one.
    cordon: Option<Revision>,
    /// The grants that the cluster has last reported, from which the changes of the next response are computed.
    seen: Grants,
    /// The grants that have not ended, with this host's progress in releasing them.
    grants: BTreeMap<Fence, HostedGrant>,
    /// The batches in progress.
    batches: BTreeMap<BatchId, HostedBatch>,
    /// The suspect batches among them. Only the first has begun, so that a crash of this process is not blamed on the
    /// others.
    suspects: VecDeque<BatchId>,
    /// The keys of the durable actors that have an announced or running batch. The value is the actor's next batch, if
    /// that has already arrived and must wait.
    busy: BTreeMap<Arc<str>, Option<MessageBatch>>,
    /// The grants whose release is in flight while some of their turns still run. The reports of these turns wait here
    /// until the release is answered.
    releasing: LiteMap<Fence, Vec<HostReport>>,
    /// The reports that wait for a write.
    unsent: VecDeque<HostReport>,
    /// The batches of the reports in flight, by the numbers of their writes.
    sent: LiteMap<u64, Vec<BatchId>>,
    /// The number of the last write.
    last_write: u64,
    is_fetching: bool,
    /// The fence of the singleton that is starting.
    starting: Option<Fence>,
    /// The maximum number of messages that a singleton takes in one batch.
    capacity: usize,
    orders: VecDeque<HostOrder>,
}

/// The fence and the stamp of a batch.
type BatchId = (Fence, Revision);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum HostedBatch {
    /// The batch runs when the log has accepted its announcement.
    Announced(MessageBatch),
    /// The handler of the actor with this key runs.
    Running(Arc<str>),
    /// The turns have run, and their report waits for its verdict.
    Reported,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct HostedGrant {
    /// The stamp of the newest batch.
    newest: Revision,
    stage: GrantStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum GrantStage {
    /// The singleton starts when its first batch arrives.
    Dormant,
    /// New batches may begin.
    Working,
    /// The last batches are in progress.
    Revoked,
    /// The singleton was told to stop, or is stopping itself.
    Stopping,
    /// The last reports are in flight.
    Stopped,
    /// The release was ordered, and the cluster has not reported the end of the grant yet.
    Released,
}

/// The state of this host in the set of shards. A draining member gives up its shards, and then leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum HostMembership {
    Member,
    Draining,
    Left,
}

impl ActorHost {
    /// Returns the host for a session that has joined the set of this kind with this version.
    #[must_use]
    pub fn new(kind: SetId, session: SessionId, version: u32) -> Self {
        Self {
            kind,
            session,
            code_version: version,
            membership: HostMembership::Member,
            cordon: None,
            seen: Grants::default(),
            grants: BTreeMap::new(),
            batches: BTreeMap::new(),
            suspects: VecDeque::new(),
            busy: BTreeMap::new(),
            releasing: LiteMap::new(),
            unsent: VecDeque::new(),
            sent: LiteMap::new(),
            last_write: 0,
            is_fetching: false,
            starting: None,
            capacity: MAX_BATCH_MESSAGES,
            orders: VecDeque::new(),
        }
    }

    /// Handles one input.
    pub fn step(&mut self, input: HostInput) {
        match input {
            // The response to a fetch. `holding` lists all grants of this host, and `seen` turns it into changes.
            HostInput::Mail(Mail { holding, batches }) => {
                self.is_fetching = false;
                self.seen.update(&holding).into_iter().for_each(|event| self.on_grant(event));
                batches.into_iter().for_each(|batch| self.on_batch(batch));
            }
            HostInput::Left => self.membership = HostMembership::Left,
            HostInput::Draining if self.membership == HostMembership::Left => {}
            HostInput::Draining => self.membership = HostMembership::Draining,
            HostInput::Cordoned(revision) => self.cordon = Some(revision),
            HostInput::Started(fence) => {
                self.starting.take_if(|starting| *starting == fence);
                // A batch that arrived while the singleton was starting has not been announced yet.
                if let Some((&id, _)) = self.batches.first_key_value() {
                    self.announce(id);
                }
            }
            // Messages that a singleton has taken are lost if it fails, so it takes only as many as it can handle soon.
            HostInput::Capacity(messages) => self.capacity = messages.max(1),
            HostInput::Ran { fence, stamp, turns } => self.on_ran((fence, stamp), turns),
            // The singleton has answered a call.
            HostInput::Reply(fence, id, result) => {
                let work = HostWork::Reply(id, storable(result));
                self.unsent.push_back(HostReport { key: "".into(), fence, stamp: NO_STAMP, work });
            }
            HostInput::ReportVerdicts(number, Verdicts { accepted, taken }) => {
                for (id, is_accepted) in self.sent.remove(&number).into_iter().flatten().zip(accepted) {
                    // The callers of the other messages have stopped waiting since the batch was fetched.
                    if let (Some(taken), Some(HostedBatch::Announced(batch))) = (&taken, self.batches.get_mut(&id)) {
                        batch.messages.retain_mut(|message| {
                            let found = taken.iter().find(|(id, _)| *id == message.id);
                            found.map(|(_, time_left)| message.time_left = *time_left).is_some()
                        });
                    }
                    self.on_verdict(id, is_accepted);
                }
            }
            // The singleton has failed or is stopping itself.
            HostInput::Ending(fence) => self.on_end(fence, GrantStage::Stopping),
            HostInput::Stopped(fence) => self.on_end(fence, GrantStage::Stopped),
        }
    }

    /// Returns the orders that follow from the inputs so far.
    pub fn take_orders(&mut self) -> impl Iterator<Item = HostOrder> + use<> {
        self.release_with_holdovers();
        while !self.unsent.is_empty() && self.sent.len() < WRITES_MAX {
            self.send_reports();
        }
        self.release_idle_grants();
        self.fetch();
        std::mem::take(&mut self.orders).into_iter()
    }

    /// Returns the number of batches in progress.
    #[must_use]
    pub fn batches(&self) -> usize {
        self.batches.len()
    }

    /// Returns true if the session is no member any more, and has no holdovers to complete.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        // A member that has left while it still held a grant was removed by another party. It ends immediately.
        let was_removed = || self.grants.values().any(|grant| grant.stage != GrantStage::Released);
        self.membership == HostMembership::Left && (self.batches.is_empty() || was_removed())
    }

    fn is_singleton(&self) -> bool {
        self.kind.purpose == SetPurpose::Singleton
    }

    fn on_grant(&mut self, event: GrantEvent) {
        match event {
            GrantEvent::Granted(grant) => {
                let stage = match (grant.is_revoked, self.is_singleton()) {
                    // A grant that arrives already revoked has no work to stop, so it only needs its release.
                    (true, _) => GrantStage::Stopped,
                    (false, true) => GrantStage::Dormant,
                    (false, false) => GrantStage::Working,
                };
                self.grants.insert(grant.fence, HostedGrant { newest: Revision(0), stage });
                if stage == GrantStage::Dormant && self.cordon.is_none_or(|cordon| grant.fence <= Fence::from(cordon)) {
                    self.start_singleton(grant.fence);
                }
            }
            GrantEvent::Revoked(grant) => {
                match self.grants.get_mut(&grant.fence).map(|grant| &mut grant.stage) {
                    Some(stage @ GrantStage::Working) => *stage = GrantStage::Revoked,
                    Some(stage @ GrantStage::Dormant) => *stage = GrantStage::Stopped,
                    _ => {}
                }
                self.drop_waiting_suspects(grant.fence);
            }
            GrantEvent::Ended(grant) => {
                let stage = self.grants.remove(&grant.fence).map(|grant| grant.stage);
                // Another client has released the grant in the name of this session.
                if self.is_singleton() && matches!(stage, Some(GrantStage::Working | GrantStage::Revoked)) {
                    self.orders.push_back(HostOrder::Stop(grant.fence));
                }
            }
        }
    }

    fn start_singleton(&mut self, fence: Fence) {
        self.grants.entry(fence).and_modify(|grant| grant.stage = GrantStage::Working);
        self.starting = Some(fence);
        self.orders.push_back(HostOrder::Start(fence));
    }

    /// Drops the batches of a singleton that is stopping or has stopped, and moves its grant to `stage`.
    fn on_end(&mut self, fence: Fence, stage: GrantStage) {
        self.batches.retain(|(of, _), _| *of != fence);
        self.grants.entry(fence).and_modify(|grant| grant.stage = stage);
    }

    /// Begins a fetched batch, unless it was seen before. If its actor is busy, the batch waits in `busy`.
    fn on_batch(&mut self, batch: MessageBatch) {
        let Some(grant) = self.grants.get_mut(&batch.fence).filter(|grant| batch.stamp > grant.newest) else { return };
        grant.newest = batch.stamp;
        if grant.stage == GrantStage::Dormant {
            self.start_singleton(batch.fence);
        }
        match self.busy.get_mut(&batch.key) {
            Some(next) if !is_on(Bug::OverlapsTurns) => *next = Some(batch),
            _ => self.begin(batch),
        }
    }

    /// Runs a batch immediately if that is safe, and otherwise announces it first. A batch that this host must not run
    /// is dropped, and its messages stay in the log.
    fn begin(&mut self, batch: MessageBatch) {
        let id @ (fence, stamp) = (batch.fence, batch.stamp);
        if self.grants.get(&fence).is_none_or(|grant| grant.stage != GrantStage::Working)
            || self.needs_newer_code(&batch)
        {
            return;
        }
        if !self.is_singleton() {
            self.busy.insert(batch.key.clone(), None);
        }
        // Stamps and fences are both revisions, so a greater stamp means that the batch became ready after the grant.
        // No other host has tried such a batch, except as a holdover, so it needs no announcement.
        if !self.is_singleton() && Fence::from(stamp) > fence {
            return self.run(batch);
        }
        // The announcement waits while the singleton is starting, or while another suspect is in progress.
        let must_wait = self.starting == Some(fence) || (batch.is_suspect && !self.suspects.is_empty());
        self.suspects.extend(batch.is_suspect.then_some(id));
        self.batches.insert(id, HostedBatch::Announced(batch));
        if !must_wait {
            self.announce(id);
        }
    }

    /// Returns true if a batch must wait for a host with newer code. It would fail here, and its first message has no
    /// caller to receive the error.
    fn needs_newer_code(&self, MessageBatch { state, messages, .. }: &MessageBatch) -> bool {
        state.as_ref().is_some_and(|state| state.version > self.code_version)
            && messages.first().is_some_and(|first| !first.is_call)
    }

    /// Queues the announcement of a batch. For a singleton, the announcement also takes the messages out of the
    /// mailbox.
    fn announce(&mut self, id @ (fence, stamp): BatchId) {
        let is_singleton = self.is_singleton();
        let Some(HostedBatch::Announced(batch)) = self.batches.get_mut(&id) else { return };
        batch.messages.truncate(self.capacity);
        // `Take` removes a singleton's messages up to the last one. `Begin` only announces a durable actor's batch.
        let last = batch.messages.last().filter(|_| is_singleton);
        let work = last.map_or(HostWork::Begin, |last| HostWork::Take(last.id));
        self.unsent.push_back(HostReport { key: batch.key.clone(), fence, stamp, work });
        if is_singleton && is_on(Bug::PassesBeforeTaking) {
            let batch = batch.clone();
            self.run(batch);
        }
    }

    fn run(&mut self, batch: MessageBatch) {
        self.batches.insert((batch.fence, batch.stamp), HostedBatch::Running(batch.key.clone()));
        self.orders.push_back(HostOrder::Run(batch));
    }

    /// Handles the end of a batch's run. A durable actor's results are queued as a report, and its next batch may
    /// begin. For a singleton, `turns` is `None`, and the batch ends here.
    fn on_ran(&mut self, id @ (fence, stamp): BatchId, turns: Option<HostWork>) {
        if let (Some(HostedBatch::Running(key)), Some(turns)) = (self.batches.remove(&id), turns) {
            self.batches.insert(id, HostedBatch::Reported);
            let report = HostReport { key: key.clone(), fence, stamp, work: turns };
            match self.releasing.get_mut(&fence) {
                Some(waiting) => waiting.push(report),
                None => self.unsent.push_back(report),
            }
            self.on_idle(&key);
        }
    }

    /// Begins the batch that has waited for the last one of this actor.
    fn on_idle(&mut self, key: &str) {
        if let Some(next) = self.busy.remove(key).flatten() {
            self.begin(next);
        }
    }

    /// Leaves the suspects that have not begun under a revoked grant to the next holder.
    fn drop_waiting_suspects(&mut self, fence: Fence) {
        // The first suspect has already begun, so it stays.
        for id in self.suspects.split_off(self.suspects.len().min(1)) {
            if id.0 != fence {
                self.suspects.push_back(id);
            } else if let Some(HostedBatch::Announced(batch)) = self.batches.remove(&id) {
                self.busy.remove(&batch.key);
            }
        }
    }

    /// Handles the log's verdict on an announcement or a report. When the first suspect is done, announces the next.
    fn on_verdict(&mut self, id @ (fence, stamp): BatchId, is_accepted: bool) {
        match self.batches.remove(&id) {
            Some(HostedBatch::Announced(batch)) if is_accepted => return self.run(batch),
            // The announcement was refused, so the batch is dropped and its actor is free for the next one.
            Some(HostedBatch::Announced(batch)) => self.on_idle(&batch.key),
            // This verdict is about no batch. If it answers a release, the reports of the holdovers, which have waited
            // in `releasing`, may be sent.
            None if stamp == NO_STAMP => self.unsent.extend(self.releasing.remove(&fence).into_iter().flatten()),
            // The results of the batch's turns were accepted or refused. Either way, the batch has ended.
            _ => {}
        }
        if self.suspects.pop_front_if(|first| *first == id).is_some()
            && let Some(&next) = self.suspects.front()
        {
            self.announce(next);
        }
    }

    /// Writes the oldest reports that fit into one operation.
    fn send_reports(&mut self) {
        let (mut bytes, mut steps) = (0, 0);
        // A report's `steps` measure the work of applying it: one for the report, and one for each turn, effect or
        // running batch in it.
        let fitting = self.unsent.iter().take_while(|report| {
            (bytes, steps) = (bytes + report.size(), steps + report.steps());
            bytes <= WRITE_BYTES && steps <= MAX_ACTOR_STEPS / 4
        });
        let reports: Vec<_> = self.unsent.drain(..fitting.count().max(1)).collect();
        self.last_write += 1;
        self.sent.insert(self.last_write, reports.iter().map(|report| (report.fence, report.stamp)).collect());
        let action = ActorAction::Report { session: self.session, reports };
        self.orders.push_back(HostOrder::Report(self.last_write, ActorOperation { kind: self.kind.clone(), action }));
    }

    /// Releases the revoked grants whose only work is turns that still run.
    fn release_with_holdovers(&mut self) {
        // Holdovers exist only for durable actors.
        if self.is_singleton() {
            return;
        }
        for (&fence, grant) in self.grants.iter_mut().filter(|(_, grant)| grant.stage == GrantStage::Revoked) {
            let running = self.batches.range(batch_ids_under(fence)).map(|(&(_, stamp), batch)| match batch {
                HostedBatch::Running(key) => Some((key.clone(), stamp)),
                HostedBatch::Announced(_) | HostedBatch::Reported => None,
            });
            // The result is `None` if any batch of the grant still waits for a verdict.
            if let Some(running) = running.collect::<Option<Vec<_>>>()
                && (1..=HOLDOVERS_MAX).contains(&running.len())
            {
                grant.stage = GrantStage::Released;
                self.releasing.insert(fence, Vec::new());
                // The release lists the holdovers. Every report needs an actor's key, so this one takes the first of
                // them.
                let key = running[0].0.clone();
                self.unsent.push_back(HostReport { key, fence, stamp: NO_STAMP, work: HostWork::Release(running) });
            }
        }
    }

    /// Releases the revoked grants that have no batch in progress. A singleton is first told to stop, and its grant is
    /// released in a later call, when it has stopped.
    fn release_idle_grants(&mut self) {
        let (is_singleton, mut released) = (self.is_singleton(), Vec::new());
        // A write in flight may carry replies of the singleton, which must be in the log before the release.
        let has_replies = is_singleton && !self.sent.is_empty();
        for (&fence, HostedGrant { stage, .. }) in &mut self.grants {
            let is_idle = || self.batches.range(batch_ids_under(fence)).next().is_none();
            if *stage == GrantStage::Revoked && is_idle() {
                self.orders.extend(is_singleton.then_some(HostOrder::Stop(fence)));
                *stage = if is_singleton && !is_on(Bug::ReleasesBeforeTheStop) {
                    GrantStage::Stopping
                } else {
                    GrantStage::Stopped
                };
            }
            if *stage == GrantStage::Stopped && !has_replies {
                *stage = GrantStage::Released;
                released.push(fence);
            }
        }
        if !released.is_empty() {
            let (set, session, action) = (self.kind.clone(), self.session, ShardAction::Release(released));
            self.orders.push_back(HostOrder::Release(ShardOperation { set, session, action }));
        }
    }

    /// Asks for as many batches as the host can take. A singleton gets one at a time, so the others stay in the log.
    fn fetch(&mut self) {
        let room = if self.is_singleton() { 1 } else { BATCHES_MAX }.saturating_sub(self.batches.len());
        // A draining member fetches even if it has no room. It gets no batches, but the response tells it which grants
        // are revoked.
        let room = room.max(usize::from(self.membership == HostMembership::Draining));
        if self.is_fetching || room == 0 {
            return;
        }
        self.is_fetching = true;
        // `known` and `after` say which grants and batches this host has seen, so that it gets only newer ones.
        self.orders.push_back(HostOrder::Fetch(Fetch {
            kind: self.kind.clone(),
            session: self.session,
            known: self.seen.revision(),
            after: self.grants.iter().map(|(fence, grant)| (*fence, grant.newest)).collect(),
            limit: room.min(FETCH_MAX) as u32,
        }));
    }
}

/// Returns the ids of all batches under a grant.
fn batch_ids_under(fence: Fence) -> std::ops::Range<BatchId> {
    (fence, NO_STAMP)..(fence.next(), NO_STAMP)
}

/// Returns the result of a singleton in a size that can be reported.
fn storable(result: TurnResult) -> TurnResult {
    match result {
        Ok(reply) if reply.len() > MAX_ACTOR_VALUE => Err(too_large(reply.len(), MAX_ACTOR_VALUE, "bytes of reply")),
        result => result.map_err(ActorFailure::shortened),
    }
}

/// The number of durable actors of one kind that a host runs at the same time.
const BATCHES_MAX: usize = 4_096;

/// The maximum number of holdovers when a shard is released, so that their keys fit into one operation.
const HOLDOVERS_MAX: usize = 1_024;

/// The stamp of a report that is about no batch.
const NO_STAMP: Revision = Revision(0);

/// The number of batches in one response.
const FETCH_MAX: usize = 256;

/// The number of writes in flight. Further reports wait, and then share one.
const WRITES_MAX: usize = 4;

/// The size of a write with several reports, in bytes. All writes in flight fit into the window of a link.
const WRITE_BYTES: usize = 96 * 1024;
