//! The life of one key on a host: its queue of messages, and its successive instances.
//!
//! Suppose that a sender delivers a *batch* of messages for the sharded actor `cart/42`. The host queues the batch
//! (`enqueue`), and starts an *instance*, which is one run of that actor. It passes the messages to the instance one at
//! a time, and then *settles* the batch: it tells the sender what has become of them. A batch can also be settled
//! early, and the sender then sends the rest again. The instance is stopped when it is idle. If it fails, the next
//! instance continues with the queue.
//!
//! This code runs no actor itself. It pushes *orders*, such as `Start`, `Pass` and `Stop`, and the driver reports their
//! results to `on_started`, `on_finished` and `on_stopped`. Read `advance` first, which chooses the next order.
//!
//! Three more things decide what may run:
//!
//! * A message is a *call*, whose sender waits for a reply and may time out, or a one-way *cast*.
//! * A shard is *revoked* when it must move to another host, for which all its instances must stop. But a handler may
//!   be waiting for a nested call to this shard. So each call has a *depth*, the number of handlers that wait for it,
//!   and a revoked shard still takes the calls that are deeper than one of its other instances (`shard.takes`).
//! * Each instance starts with the shard's present fencing token (`token`). If the instance fails, work that it has
//!   begun may still take effect. The token is then *spent*, and no instance starts until the shard has a greater one.
//!
//! # Invariants
//!
//! * An instance has at most one message at a time. All others stay in the queue, which outlives the instance.
//! * The batches of different senders take turns, one message each, so that a backlog delays no other sender.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::feeds::Feeds;
use super::queue::{QueuedBatch, WaitingMessage};
use super::responses::Responses;
use super::shard::HostedShard;
use super::{HostSettings, InstanceEnd, MessageOutcome, Passed, ShardHostOrder, Trouble};
use crate::backoff::Backoff;
use crate::mutants::{Bug, is_on};
use crate::sharding::message::{DeliveryFailure, Endpoint, Response};
use crate::types::{Fence, Nanos};

#[derive(Debug)]
pub(super) struct HostedActor {
    /// The fencing token under which this host holds the key's shard.
    pub(super) grant: Fence,
    /// The size of its unsettled batches.
    pub(super) bytes: usize,
    pub(super) last_used: Nanos,
    queue: VecDeque<QueuedBatch>,
    instance: Option<InstanceRecord>,
    failed_starts: Option<Box<FailedStarts>>,
    /// True if a lack of progress was reported, and the actor has taken no message since.
    has_warned: bool,
}

#[derive(Debug)]
struct InstanceRecord {
    phase: InstancePhase,
    /// The time at which the phase began.
    since: Nanos,
    /// The time at which the instance was started, or got its last message.
    work_since: Nanos,
    /// The instance's own fencing token.
    token: Fence,
    /// The call depth of the batch that has started the instance, or from which it got its last message.
    depth: u8,
    /// True once its end cannot be a failed start: it has taken a message, or the host has told it to stop.
    has_started_well: bool,
}

#[derive(Debug)]
enum InstancePhase {
    Starting,
    Idle,
    /// The instance is handling this message. The message's batch is out of the queue meanwhile.
    Handling(Box<(WaitingMessage, QueuedBatch)>),
    Stopping,
}

/// A series of instances that have ended before their first message, and the delay until the next start.
#[derive(Debug)]
struct FailedStarts {
    since: Nanos,
    pause: Duration,
    retry_at: Nanos,
    last_reason: String,
}

/// The parts of the host that an actor works with.
pub(super) struct HostContext<'a> {
    pub(super) now: Nanos,
    pub(super) key: &'a Arc<str>,
    pub(super) settings: &'a HostSettings,
    pub(super) shard: &'a mut HostedShard,
    pub(super) responses: &'a mut Responses,
    pub(super) feeds: &'a mut Feeds,
    pub(super) orders: &'a mut Vec<ShardHostOrder>,
}

impl HostedActor {
    pub(super) fn new(now: Nanos, grant: Fence) -> Self {
        let (queue, failed_starts) = Default::default();
        Self { grant, bytes: 0, last_used: now, queue, instance: None, failed_starts, has_warned: false }
    }

    pub(super) fn has_instance(&self) -> bool {
        self.instance.is_some()
    }

    /// Returns true if a batch of this sender is unsettled. The sender may have given that batch up and sent the next
    /// one. The host must refuse the new one, because the messages of the two would otherwise alternate and lose their
    /// order.
    pub(super) fn has_batch_of(&self, sender: Endpoint) -> bool {
        self.batches().any(|batch| batch.from == sender)
    }

    /// Returns the unsettled batches.
    pub(super) fn batches(&self) -> impl Iterator<Item = &QueuedBatch> {
        let current = match &self.instance {
            Some(InstanceRecord { phase: InstancePhase::Handling(handling), .. }) => Some(&handling.1),
            _ => None,
        };
        self.queue.iter().chain(current)
    }

    /// Returns the end of the pause after a failed start.
    pub(super) fn retry_at(&self) -> Option<Nanos> {
        self.failed_starts.as_ref().map(|starts| starts.retry_at)
    }

    /// Returns true if the host can forget this key.
    pub(super) fn is_finished(&self, cx: &HostContext<'_>) -> bool {
        let must_pause = cx.shard.revoked_at.is_none() && self.retry_at().is_some_and(|at| cx.now < at);
        self.instance.is_none() && self.queue.is_empty() && !must_pause
    }

    pub(super) fn trouble(&self, now: Nanos) -> Option<Trouble> {
        let is_long = |since| now.since(since) >= NO_PROGRESS;
        match (&self.instance, &self.failed_starts) {
            (Some(InstanceRecord { phase: InstancePhase::Handling(_), since, .. }), _) => {
                is_long(*since).then_some(Trouble::SlowHandler)
            }
            (Some(InstanceRecord { phase: InstancePhase::Starting, since, .. }), _) if is_long(*since) => {
                Some(Trouble::SlowStart)
            }
            (_, Some(starts)) => is_long(starts.since).then(|| Trouble::FailingStarts(starts.last_reason.clone())),
            _ => None,
        }
    }

    pub(super) fn enqueue(&mut self, batch: QueuedBatch, cx: &mut HostContext<'_>) {
        // Note that the sender expects a response for the batch, and one for each call in it.
        for id in batch.waiting_calls().chain([batch.id]) {
            cx.responses.open(batch.from, id, cx.key, id != batch.id);
        }
        self.bytes += batch.size;
        self.queue.push_back(batch);
    }

    /// Starts an instance, gives it the next message or stops it, whichever is due.
    pub(super) fn advance(&mut self, cx: &mut HostContext<'_>) {
        // Nothing is due while the instance is busy.
        let instance_depth = match &self.instance {
            Some(InstanceRecord { phase: InstancePhase::Starting | InstancePhase::Handling(_), .. }) => return,
            instance => instance.as_ref().map(|instance| instance.depth),
        };
        let may_start_instance = !cx.shard.is_token_spent && self.retry_at().is_none_or(|at| at <= cx.now);
        let is_idle = matches!(self.instance, Some(InstanceRecord { phase: InstancePhase::Idle, .. }));

        if let Some(revoked_at) = cx.shard.revoked_at {
            // The shard is moving. A batch stays only if it can still run here, and if the shard still takes it. All
            // other batches go back to their senders.
            let can_run = (is_idle || may_start_instance) && cx.now.since(revoked_at) < cx.settings.stop_timeout;
            self.settle_if(cx, |batch, shard| !(can_run && shard.takes(batch.depth, instance_depth)));
        }

        // An idle instance gets the next message, or stops if there is none and the shard is moving. Without an
        // instance, a waiting batch starts one.
        if is_idle {
            if !self.pass_next(cx) && cx.shard.revoked_at.is_some() {
                self.stop(cx);
            }
        } else if let Some(first_batch) = self.queue.front().filter(|_| self.instance.is_none() && may_start_instance) {
            let (token, depth) = (cx.shard.token, first_batch.depth);
            self.instance = Some(InstanceRecord {
                phase: InstancePhase::Starting,
                since: cx.now,
                work_since: cx.now,
                token,
                depth,
                has_started_well: false,
            });
            // The shard counts its instances by depth, for `takes`.
            cx.shard.add_instance(depth);
            cx.orders.push(ShardHostOrder::Start { key: cx.key.clone(), token, depth });
        }
    }

    pub(super) fn on_started(&mut self, cx: &mut HostContext<'_>) {
        if let Some(instance) = self.instance.as_mut().filter(|it| matches!(it.phase, InstancePhase::Starting)) {
            instance.enter(InstancePhase::Idle, cx.now);
        }
    }

    /// Handles the outcome of the message that the instance was handling, if there is one. With `Interrupted` and
    /// `NotTaken`, the instance is ending: it may have handled the message, or has not seen it.
    pub(super) fn on_finished(&mut self, outcome: MessageOutcome, cx: &mut HostContext<'_>) {
        let Some(instance) = self.instance.as_mut().filter(|it| matches!(it.phase, InstancePhase::Handling(_))) else {
            return;
        };
        let is_ending = matches!(outcome, MessageOutcome::Interrupted | MessageOutcome::NotTaken);
        let next = if is_ending { InstancePhase::Stopping } else { InstancePhase::Idle };
        let InstancePhase::Handling(handling) = instance.enter(next, cx.now) else {
            unreachable!("the phase was checked")
        };
        let (waiting, mut batch) = *handling;
        self.last_used = cx.now;
        if outcome == MessageOutcome::Postponed {
            batch.put_back(waiting);
            return self.queue.push_front(batch);
        }
        if outcome != MessageOutcome::NotTaken {
            (instance.has_started_well, self.failed_starts, self.has_warned) = (true, None, false);
        }
        // A message that was not taken waits for the next instance. The failure of a cast is recorded in its batch. The
        // driver reports the outcome of a call separately.
        let (id, is_cast) = (waiting.message.id, !waiting.message.is_call);
        match outcome {
            MessageOutcome::NotTaken if !is_on(Bug::DropsUntakenMessages) => batch.put_back(waiting),
            MessageOutcome::Interrupted if is_cast => batch.fail(id, DeliveryFailure::Unknown),
            MessageOutcome::Unreadable(why) if is_cast => batch.fail(id, DeliveryFailure::Actor(why)),
            _ => {}
        }
        if batch.is_empty() { self.settle(batch, cx) } else { self.queue.push_back(batch) }
    }

    /// Handles the end of the instance. A message that it had not finished returns to the queue.
    pub(super) fn on_stopped(&mut self, end: InstanceEnd, cx: &mut HostContext<'_>) {
        self.on_finished(MessageOutcome::NotTaken, cx);
        let Some(instance) = self.instance.take() else { return };
        cx.shard.remove_instance(instance.depth);
        let has_failed = end != InstanceEnd::Orderly && !is_on(Bug::KeepsSpentTokens);
        // If the instance had an older token, the shard's current token is already greater, so it is not spent.
        cx.shard.is_token_spent |= has_failed && instance.token == cx.shard.token;

        // The rest handles a failed start: an instance that has ended before its first message, although messages wait
        // and the host has not stopped it for a move.
        let has_stopped_for_move = cx.shard.revoked_at.is_some() && end == InstanceEnd::Orderly;
        if instance.has_started_well || self.queue.is_empty() || has_stopped_for_move {
            return;
        }
        let reason = match end {
            InstanceEnd::Failed(why) => why,
            InstanceEnd::Orderly => "it has stopped before its first message".into(),
        };
        // A caller wants to know the reason now. The other messages go back to their senders, where they can expire.
        self.fail_calls(&DeliveryFailure::NotStarted(reason.clone()), |_| true, cx);
        self.settle_if(cx, |_, _| true);
        // The next start follows after a backoff.
        let earlier = self.failed_starts.take();
        let (since, pause) = earlier.map_or((cx.now, BACKOFF.first), |it| (it.since, BACKOFF.after(it.pause)));
        self.failed_starts =
            Some(Box::new(FailedStarts { since, pause, retry_at: cx.now + pause, last_reason: reason }));
    }

    /// Settles all batches, because the instance is being killed.
    pub(super) fn abort(&mut self, cx: &mut HostContext<'_>) {
        self.on_finished(MessageOutcome::Interrupted, cx);
        self.settle_if(cx, |_, _| true);
        if let Some(instance) = self.instance.take() {
            cx.shard.remove_instance(instance.depth);
        }
    }

    /// Fails the calls that have waited for their whole timeout.
    pub(super) fn expire_calls(&mut self, cx: &mut HostContext<'_>) {
        let now = cx.now;
        self.fail_calls(&DeliveryFailure::Expired, |call| call.has_expired(now), cx);
        self.settle_if(cx, |batch, _| batch.is_empty());
    }

    /// Stops the instance if it is idle, kills it if it does not stop, and warns of one that makes no progress.
    pub(super) fn sweep(&mut self, cx: &mut HostContext<'_>) {
        if let Some(trouble) = self.trouble(cx.now).filter(|_| !self.has_warned) {
            self.has_warned = true;
            cx.orders.push(ShardHostOrder::Warn(cx.key.clone(), trouble));
        }
        let Some(InstanceRecord { phase, since, work_since, .. }) = &self.instance else { return };
        // The instance is killed `stop_timeout` after it began to stop, or after its shard was revoked. If it has got
        // work since the revocation, the time counts from there. `advance` begins no work after one timeout, so a move
        // takes at most two.
        let moving_since = cx.shard.revoked_at.map(|revoked_at| revoked_at.max(*work_since));
        let stopping_since = moving_since.into_iter().chain(matches!(phase, InstancePhase::Stopping).then_some(*since));
        if stopping_since.min().is_some_and(|since| cx.now.since(since) >= cx.settings.stop_timeout) {
            cx.orders.push(ShardHostOrder::Kill(cx.key.clone()));
        } else if matches!(phase, InstancePhase::Idle) && cx.now.since(self.last_used) >= cx.settings.idle_timeout {
            self.stop(cx);
        }
    }

    /// Gives the next message to the idle instance. Returns false if there is none.
    fn pass_next(&mut self, cx: &mut HostContext<'_>) -> bool {
        while let Some(mut batch) = self.queue.pop_front() {
            let Some(next) = batch.pop() else {
                self.settle(batch, cx);
                continue;
            };
            let is_cancelled = next.message.is_call && cx.responses.key_of(batch.from, next.message.id).is_none();
            if is_cancelled || next.has_expired(cx.now) {
                batch.fail(next.message.id, DeliveryFailure::Expired);
                cx.fail_call(&batch, next.message.id, DeliveryFailure::Expired);
                self.queue.push_front(batch);
                continue;
            }
            if batch.is_in_doubt(&next, cx.now) {
                batch.put_back(next);
                self.settle(batch, cx);
                continue;
            }
            let instance = self.instance.as_mut().expect("the instance is idle");
            if batch.is_subscription {
                (instance.has_started_well, self.failed_starts) = (true, None);
                cx.open_feed(batch.from, next.message.id);
                self.queue.push_front(batch);
                continue;
            }
            // The instance takes on the depth of the batch, so it moves in the shard's counts.
            cx.shard.remove_instance(mem::replace(&mut instance.depth, batch.depth));
            cx.shard.add_instance(batch.depth);
            instance.work_since = cx.now;
            let (message, timeout) = (next.message.clone(), next.timeout(cx.now));
            cx.orders.push(ShardHostOrder::Pass(
                cx.key.clone(),
                Passed { from: batch.from, message, timeout, depth: batch.depth },
            ));
            instance.enter(InstancePhase::Handling(Box::new((next, batch))), cx.now);
            return true;
        }
        // Most actors are idle most of the time.
        self.queue.shrink_to_fit();
        false
    }

    fn stop(&mut self, cx: &mut HostContext<'_>) {
        let instance = self.instance.as_mut().expect("the instance is idle");
        instance.has_started_well = true;
        instance.enter(InstancePhase::Stopping, cx.now);
        cx.orders.push(ShardHostOrder::Stop(cx.key.clone()));
    }

    /// Fails the waiting calls that match, and tells their callers.
    fn fail_calls(
        &mut self,
        why: &DeliveryFailure,
        matches: impl Fn(&WaitingMessage) -> bool,
        cx: &mut HostContext<'_>,
    ) {
        let current = match &mut self.instance {
            Some(InstanceRecord { phase: InstancePhase::Handling(handling), .. }) => Some(&mut handling.1),
            _ => None,
        };
        for batch in self.queue.iter_mut().chain(current) {
            batch.fail_calls(why, &matches).into_iter().for_each(|(id, why)| cx.fail_call(batch, id, why));
        }
    }

    /// Settles the queued batches for which `is_due` is true, even if they have unhandled messages.
    pub(super) fn settle_if(&mut self, cx: &mut HostContext<'_>, is_due: impl Fn(&QueuedBatch, &HostedShard) -> bool) {
        for batch in mem::take(&mut self.queue) {
            if is_due(&batch, cx.shard) { self.settle(batch, cx) } else { self.queue.push_back(batch) }
        }
    }

    fn settle(&mut self, batch: QueuedBatch, cx: &mut HostContext<'_>) {
        self.bytes -= batch.size;
        for id in batch.waiting_calls().chain([batch.id]) {
            cx.responses.close(batch.from, id);
        }
        cx.responses.send(batch.from, batch.settle(cx.shard.revoked_at.is_some()));
    }
}

impl InstanceRecord {
    /// Begins a phase, and returns the last one.
    fn enter(&mut self, phase: InstancePhase, now: Nanos) -> InstancePhase {
        self.since = now;
        mem::replace(&mut self.phase, phase)
    }
}

impl HostContext<'_> {
    /// Answers a call that subscribes to the present instance.
    fn open_feed(&mut self, to: Endpoint, id: u64) {
        self.feeds.open(self.key, to, id, self.orders);
        self.responses.close(to, id);
        self.responses.reply(to, id, Ok(Bytes::new()));
    }

    /// Reports a failure to a caller immediately, because the batch of its call may not be settled for a long time.
    fn fail_call(&mut self, batch: &QueuedBatch, id: u64, why: DeliveryFailure) {
        // `close` returns `None` if the call needs no further response.
        if self.responses.close(batch.from, id).is_some() {
            self.responses.send(batch.from, Response::Reply(id, Err(why)));
        }
    }
}

/// The time without progress after which an actor is reported.
const NO_PROGRESS: Duration = Duration::from_secs(10);

/// The first and the longest pause after a failed start. A call may wait for two pauses before it gets the error, and
/// its default timeout is ten seconds.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
