//! The responses that a host owes to its senders, and those that are ready to be sent.
//!
//! Suppose that a process, the *sender*, calls a sharded actor. It sends the actor's host a *batch* of messages for the
//! actor's key. The host now owes two responses: a report of what became of the batch's messages, and the reply to the
//! call. Until then, the batch and the call are *open* (`open`, `close`). A sender takes the ids of its batches, calls
//! and status requests from one counter.
//!
//! If a response takes long, the sender asks in a *status request* whether the host still knows these ids, which the
//! host looks up with `key_of`. `send` only collects a response, and `flush` passes them all to the host's driver.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use super::ShardHostOrder;
use crate::mutants::{Bug, is_on};
use crate::sharding::message::{Endpoint, Response};
use crate::types::Nanos;

/// The state of the exchanges with all senders.
#[derive(Debug, Default)]
pub(super) struct Responses {
    senders: BTreeMap<Endpoint, SenderExchange>,
    ready: BTreeMap<Endpoint, Vec<Response>>,
}

#[derive(Debug, Default)]
struct SenderExchange {
    /// The highest id of the sender's batches and status requests.
    highest: u64,
    /// Its open batches and calls by their ids, each with the key of its actor.
    open: BTreeMap<u64, Arc<str>>,
    last_heard: Nanos,
}

impl Responses {
    /// Notes a batch or a status request. Returns false if a later request of the same sender has overtaken it. An
    /// overtaken batch must not run, because its sender may have given up on it and sent later messages.
    pub(super) fn note_request(&mut self, now: Nanos, from: Endpoint, id: u64) -> bool {
        let sender = self.senders.entry(from).or_default();
        let is_newest = id > sender.highest || is_on(Bug::AcceptsLateBatches);
        (sender.highest, sender.last_heard) = (sender.highest.max(id), now);
        is_newest
    }

    /// Notes that a batch or a call needs a response.
    pub(super) fn open(&mut self, from: Endpoint, id: u64, key: &Arc<str>) {
        self.senders.entry(from).or_default().open.insert(id, key.clone());
    }

    /// Returns the key of a batch or a call that needs a response.
    pub(super) fn key_of(&self, from: Endpoint, id: u64) -> Option<&Arc<str>> {
        self.senders.get(&from)?.open.get(&id)
    }

    /// Notes that a batch or a call needs no further response. Returns its key if it needed one.
    pub(super) fn close(&mut self, from: Endpoint, id: u64) -> Option<Arc<str>> {
        self.senders.get_mut(&from)?.open.remove(&id)
    }

    pub(super) fn any_is_open(&self) -> bool {
        self.senders.values().any(|sender| !sender.open.is_empty())
    }

    pub(super) fn send(&mut self, to: Endpoint, response: Response) {
        self.ready.entry(to).or_default().push(response);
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

/// The size at which a frame takes no further response, in bytes.
const FRAME_BYTES: usize = 128 << 10;

/// The time for which the highest id of a silent sender is kept. No frame travels that long: a link that carries
/// nothing for ten seconds is closed, and the frames that wait for it are dropped.
const SENDER_MEMORY: Duration = Duration::from_secs(600);
