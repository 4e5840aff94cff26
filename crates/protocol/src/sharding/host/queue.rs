//! The messages that a host keeps for one actor, and the responses that settle their batches. To *settle* a batch is to
//! tell its sender what has become of each message.
//!
//! A sender delivers the messages for a sharded actor in batches. A message is either one-way or a *call*, whose caller
//! waits for a reply. If the shard moves after the actor has handled three of five messages, the response says so, and
//! the sender sends the other two to the next host.

use std::collections::VecDeque;
use std::time::Duration;

use crate::profile::shortened;
use crate::sharding::message::{Batch, Callers, DeliveryFailure, Endpoint, Message, Response};
use crate::types::Nanos;

/// A batch from which the actor takes one message at a time.
#[derive(Debug)]
pub(super) struct QueuedBatch {
    pub(super) from: Endpoint,
    pub(super) id: u64,
    /// The size of all its messages, in bytes.
    pub(super) size: usize,
    /// The greatest depth of its calls, and of the calls behind it at the sender. A call from outside of an actor has
    /// the depth zero, and a call from a handler is one deeper than the message that is being handled.
    pub(super) depth: u8,
    /// True if its calls open feeds, and are not passed to the actor.
    pub(super) is_subscription: bool,
    /// The longest time for which it may have travelled.
    travel: Duration,
    /// The number of messages with which it arrived.
    len: usize,
    waiting: VecDeque<WaitingMessage>,
    /// The ids of the messages that have failed, with the reasons.
    failed: Vec<(u64, DeliveryFailure)>,
}

/// The kind of request in which a batch has arrived.
#[derive(Clone, Copy, Debug)]
pub(super) enum Arrival {
    /// Messages that have travelled for at most this time.
    Messages(Duration),
    Subscriptions,
}

/// A message that the actor has not taken.
#[derive(Debug)]
pub(super) struct WaitingMessage {
    pub(super) message: Message,
    /// Its index in the batch as it arrived.
    position: usize,
    /// The latest time at which the caller gives up, if the sender has told it.
    deadline: Option<Nanos>,
}

impl QueuedBatch {
    /// Queues a batch that has just arrived.
    pub(super) fn new(now: Nanos, from: Endpoint, batch: Batch, callers: Callers, arrival: Arrival) -> Self {
        let size = batch.size().max(1);
        let Callers { depth, timeouts } = callers;
        // `timeouts` has one entry for each call, and none for one-way messages.
        let mut timeouts = timeouts.into_iter();
        let waiting = VecDeque::from_iter(batch.messages.into_iter().enumerate().map(|(position, message)| {
            let timeout = message.is_call.then(|| timeouts.next()).flatten();
            WaitingMessage { message, position, deadline: timeout.map(|timeout| now + timeout.min(TIMEOUT_MAX)) }
        }));
        let (is_subscription, travel) = match arrival {
            Arrival::Messages(travel) => (false, travel),
            Arrival::Subscriptions => (true, Duration::ZERO),
        };
        Self {
            from,
            id: batch.id,
            size,
            depth,
            is_subscription,
            travel,
            len: waiting.len(),
            waiting,
            failed: Vec::new(),
        }
    }

    /// Returns true if the caller of this message may or may not have timed out. Only the sender can decide that.
    pub(super) fn is_in_doubt(&self, message: &WaitingMessage, now: Nanos) -> bool {
        message.timeout(now).is_some_and(|left| is_in_doubt(left, self.travel))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the ids of the calls that wait.
    pub(super) fn waiting_calls(&self) -> impl Iterator<Item = u64> {
        self.waiting.iter().filter(|it| it.message.is_call).map(|it| it.message.id)
    }

    pub(super) fn pop(&mut self) -> Option<WaitingMessage> {
        self.waiting.pop_front()
    }

    pub(super) fn put_back(&mut self, message: WaitingMessage) {
        self.waiting.push_front(message);
    }

    /// Records the failure of a message that was removed.
    pub(super) fn fail(&mut self, id: u64, why: DeliveryFailure) {
        self.failed.push((id, why));
    }

    /// Fails the waiting calls that match, and returns their ids with the failure.
    pub(super) fn fail_calls(
        &mut self,
        why: &DeliveryFailure,
        matches: impl Fn(&WaitingMessage) -> bool,
    ) -> Vec<(u64, DeliveryFailure)> {
        let first = self.failed.len();
        self.waiting.retain(|it| {
            let has_failed = it.message.is_call && matches(it);
            self.failed.extend(has_failed.then(|| (it.message.id, why.clone())));
            !has_failed
        });
        self.failed[first..].to_vec()
    }

    /// Returns the response that tells the sender what has become of each message. `is_moving` is true if the shard is
    /// moving to another host.
    pub(super) fn settle(self, is_moving: bool) -> Response {
        match self.waiting.front() {
            // The actor has taken all messages, and none has failed.
            None if self.failed.is_empty() => Response::Handled(self.id),
            // No message was taken, so the sender sends the whole batch again. If the shard is moving, the sender
            // gets `Settled` instead, which also reports the move.
            Some(_) if self.waiting.len() == self.len && !is_moving => Response::Retry(self.id),
            // The sender learns how many messages are done, and which have failed. It sends the rest again.
            next => {
                let done = next.map_or(self.len, |next| next.position) as u32;
                Response::Settled { batch: self.id, done, failed: self.failed, is_moving }
            }
        }
    }
}

impl WaitingMessage {
    /// Returns the time that the caller still waits.
    pub(super) fn timeout(&self, now: Nanos) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.since(now))
    }

    pub(super) fn has_expired(&self, now: Nanos) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }
}

/// Returns true if a call with this much time left may have timed out while it travelled, but has not certainly done so.
pub(super) fn is_in_doubt(left: Duration, travel: Duration) -> bool {
    !left.is_zero() && shortened(left) < travel
}

/// The longest timeout that a host accepts from the network.
const TIMEOUT_MAX: Duration = Duration::from_hours(24);
