//! The responses that a host owes to its senders, and those that are ready to be sent.
//!
//! Suppose that a process, the *sender*, calls a sharded actor. It sends the actor's host a *batch* of messages for the
//! actor's key. The host now owes two responses: a report of what became of the batch's messages, and the reply to the
//! call. Until then, the batch and the call are *open* (`open`, `close`). A sender takes the ids of its batches, calls
//! and status requests from one counter.
//!
//! If a response takes long, the sender asks in a *status request* whether the host still knows these ids, which the
//! host looks up with `key_of`. `send` only collects a response, and `flush` passes them all to the host's driver.
//!
//! A call is also closed when its sender cancels it, or stops asking about it. The actor then does not begin the call,
//! or sees its reply port close (H22 in `docs/internals/rules.md`).

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::ShardHostOrder;
use crate::mutants::{Bug, is_on};
use crate::sharding::message::{DeliveryFailure, Endpoint, Response};
use crate::types::Nanos;
use tenure_state::ActorFailure;

/// The state of the exchanges with all senders.
#[derive(Debug, Default)]
pub(super) struct Responses {
    senders: BTreeMap<Endpoint, SenderExchange>,
    ready: BTreeMap<Endpoint, Vec<Response>>,
    /// The responses that wait for `release_held`, or for a later response to the same sender.
    held: BTreeMap<Endpoint, Vec<Response>>,
}

#[derive(Debug, Default)]
struct SenderExchange {
    /// The highest id of the sender's batches and status requests.
    highest: u64,
    /// Its open batches and calls by their ids, each with the key of its actor, and with true for a call.
    open: BTreeMap<u64, (Arc<str>, bool)>,
    last_heard: Nanos,
    /// The reviews since its last request. A count, unlike a time, stands still while this process is frozen.
    silent_reviews: u32,
    /// True if it has sent a request of cluster version 12, and so understands the responses of that version.
    speaks_v12: bool,
}

impl Responses {
    /// Notes a batch or a status request. Returns false if a later request of the same sender has overtaken it. An
    /// overtaken batch must not run, because its sender may have given up on it and sent later messages.
    pub(super) fn note_request(&mut self, now: Nanos, from: Endpoint, id: u64) -> bool {
        let sender = self.senders.entry(from).or_default();
        let is_newest = id > sender.highest || is_on(Bug::AcceptsLateBatches);
        (sender.highest, sender.last_heard, sender.silent_reviews) = (sender.highest.max(id), now, 0);
        is_newest
    }

    pub(super) fn note_v12(&mut self, from: Endpoint) {
        self.senders.entry(from).or_default().speaks_v12 = true;
    }

    /// Notes that a batch or a call needs a response.
    pub(super) fn open(&mut self, from: Endpoint, id: u64, key: &Arc<str>, is_call: bool) {
        self.senders.entry(from).or_default().open.insert(id, (key.clone(), is_call));
    }

    /// Returns the key of a batch or a call that needs a response.
    pub(super) fn key_of(&self, from: Endpoint, id: u64) -> Option<&Arc<str>> {
        self.senders.get(&from)?.open.get(&id).map(|(key, _)| key)
    }

    /// Notes that a batch or a call needs no further response. Returns its key if it needed one.
    pub(super) fn close(&mut self, from: Endpoint, id: u64) -> Option<Arc<str>> {
        self.senders.get_mut(&from)?.open.remove(&id).map(|(key, _)| key)
    }

    /// Closes the calls whose callers have stopped waiting.
    pub(super) fn cancel(&mut self, from: Endpoint, calls: &[u64], orders: &mut Vec<ShardHostOrder>) {
        let were_open = calls.iter().filter(|id| self.close(from, **id).is_some());
        orders.extend(were_open.map(|id| ShardHostOrder::ClosePort(from, *id)));
    }

    /// Closes the calls of the senders that have been silent for too long. A sender that waits asks about its calls.
    pub(super) fn review(&mut self, orders: &mut Vec<ShardHostOrder>) {
        for (from, sender) in self.senders.iter_mut().filter(|(_, sender)| !sender.open.is_empty()) {
            sender.silent_reviews = sender.silent_reviews.saturating_add(1);
            if sender.silent_reviews > SILENT_REVIEWS {
                let calls = sender.open.extract_if(.., |_, (_, is_call)| *is_call);
                orders.extend(calls.map(|(id, _)| ShardHostOrder::ClosePort(*from, id)));
            }
        }
    }

    /// Sends the outcome of a call, in a form that its sender understands.
    pub(super) fn reply(&mut self, to: Endpoint, id: u64, outcome: Result<Bytes, DeliveryFailure>) {
        let outcome = outcome.map_err(|why| match why {
            DeliveryFailure::Moved if !self.senders.get(&to).is_some_and(|sender| sender.speaks_v12) => {
                DeliveryFailure::Actor(ActorFailure::Failed("the actor has moved".into()))
            }
            why => why,
        });
        self.send(to, Response::Reply(id, outcome));
    }

    pub(super) fn any_is_open(&self) -> bool {
        self.senders.values().any(|sender| !sender.open.is_empty())
    }

    pub(super) fn send(&mut self, to: Endpoint, response: Response) {
        let ready = self.ready.entry(to).or_default();
        ready.extend(self.held.remove(&to).into_iter().flatten());
        ready.push(response);
    }

    /// Holds a response back until `release_held`. It keeps its order with the other responses to this sender.
    pub(super) fn send_soon(&mut self, to: Endpoint, response: Response) {
        self.held.entry(to).or_default().push(response);
    }

    pub(super) fn release_held(&mut self) {
        mem::take(&mut self.held).into_iter().for_each(|(to, held)| self.ready.entry(to).or_default().extend(held));
    }

    /// Turns the responses that are ready into orders. Responses to one sender share frames.
    pub(super) fn flush(&mut self, orders: &mut Vec<ShardHostOrder>) {
        for (to, responses) in mem::take(&mut self.ready) {
            let (mut frame, mut bytes) = (Vec::new(), 0);
            for response in responses {
                if bytes >= FRAME_BYTES {
                    orders.push(ShardHostOrder::Respond(to, mem::take(&mut frame)));
                    bytes = 0;
                }
                bytes += response.size();
                frame.push(response);
            }
            orders.push(ShardHostOrder::Respond(to, frame));
        }
    }

    pub(super) fn forget_silent_senders(&mut self, now: Nanos) {
        self.senders.retain(|_, sender| !sender.open.is_empty() || now.since(sender.last_heard) < SENDER_MEMORY);
    }
}

/// The interval at which a host looks for silent senders and subscribers, and the number of such reviews after which it
/// gives them up.
pub(super) const REVIEW: Duration = Duration::from_secs(1);
pub(super) const SILENT_REVIEWS: u32 = 10;

/// The size at which a frame takes no further response, in bytes.
const FRAME_BYTES: usize = 128 << 10;

/// The time for which the highest id of a silent sender is kept. No frame travels that long: a link that carries
/// nothing for ten seconds is closed, and the frames that wait for it are dropped.
const SENDER_MEMORY: Duration = Duration::from_mins(10);
