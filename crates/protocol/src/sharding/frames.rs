//! The frames that a sender is about to send. Small batches for one host share a frame, because a link spends more on a
//! frame than on the bytes of a small message.
//!
//! # Invariants
//!
//! * The requests for one host leave in the order in which they were added.
//! * Only [`Request::DeliverTimed`] shares frames. A sender uses it from cluster version 12 on, when all hosts and
//!   relays can read [`ShardFrame::Batches`].

use std::collections::BTreeMap;

use super::message::{Endpoint, Request, ShardFrame};

/// The unsent frames of a sender, by host.
#[derive(Debug, Default)]
pub struct UnsentFrames(BTreeMap<Endpoint, Vec<UnsentFrame>>);

#[derive(Debug)]
struct UnsentFrame {
    requests: Vec<Request>,
    /// The bytes that further batches may take.
    room: usize,
}

impl UnsentFrames {
    /// Adds a request to the last frame for its host, or else to a new frame.
    pub fn push(&mut self, to: Endpoint, request: Request) {
        let size = match &request {
            Request::DeliverTimed(batch, ..) => batch.key.len() + batch.size(),
            _ => usize::MAX,
        };
        let frames = self.0.entry(to).or_default();
        if let Some(last) = frames.last_mut().filter(|last| size < last.room) {
            last.requests.push(request);
            last.room -= size;
        } else {
            frames.push(UnsentFrame { requests: vec![request], room: SHARED_BYTES.saturating_sub(size) });
        }
    }

    /// Returns true if no frame waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Passes all frames to `send`.
    pub fn flush(&mut self, mut send: impl FnMut(Endpoint, ShardFrame)) {
        for (to, frames) in std::mem::take(&mut self.0) {
            for UnsentFrame { requests, .. } in frames {
                match <[Request; 1]>::try_from(requests) {
                    Ok([request]) => send(to, ShardFrame::Request(request)),
                    Err(requests) => send(to, ShardFrame::Batches(requests)),
                }
            }
        }
    }
}

/// The limit on the size of the batches that share a frame, in bytes. A link sends such a frame in one piece.
const SHARED_BYTES: usize = 32 << 10;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::sharding::{Batch, Callers, Message, Response};
    use crate::types::{Fence, NodeId};

    fn batch(id: u64, len: usize) -> Batch {
        let messages = vec![Message { id: 0, is_call: false, body: vec![0; len].into() }];
        Batch { id, fence: Fence(1), version: 0, key: "key".into(), messages }
    }

    fn timed(id: u64, len: usize) -> Request {
        Request::DeliverTimed(batch(id, len), Callers::default(), Duration::ZERO)
    }

    /// Returns the frames for these requests, each with the port of its host.
    fn frames(requests: impl IntoIterator<Item = (u64, Request)>) -> Vec<(u64, ShardFrame)> {
        let (mut unsent, mut sent) = (UnsentFrames::default(), Vec::new());
        for (port, request) in requests {
            unsent.push(Endpoint { node: NodeId(1), port }, request);
        }
        unsent.flush(|to, frame| sent.push((to.port, frame)));
        assert!(unsent.is_empty());
        sent
    }

    #[test]
    fn small_batches_for_one_host_share_a_frame_and_are_bounced_together() {
        let shared = ShardFrame::Batches(vec![timed(1, 0), timed(3, 0)]);
        let sent = frames([(7, timed(1, 0)), (8, timed(2, 0)), (7, timed(3, 0))]);
        assert_eq!(sent, [(7, shared.clone()), (8, ShardFrame::Request(timed(2, 0)))]);
        assert_eq!(shared.bounce(), Some(ShardFrame::Responses(vec![Response::Retry(1), Response::Retry(3)])));
    }

    #[test]
    fn other_requests_have_frames_of_their_own_and_are_not_overtaken() {
        let below_version_12 = Request::DeliverWith(batch(2, 0), Callers::default());
        for other in [timed(2, SHARED_BYTES), below_version_12, Request::Ask { id: 2, open: vec![1] }] {
            let requests = [timed(1, 0), other.clone(), other, timed(3, 0)];
            let alone = requests.clone().map(|request| (7, ShardFrame::Request(request)));
            assert_eq!(frames(requests.map(|request| (7, request))), alone);
        }
    }

    #[test]
    fn a_full_frame_takes_no_further_batch() {
        let sent = frames((1..=5).map(|id| (7, timed(id, SHARED_BYTES / 3))));
        assert_eq!(Vec::from_iter(sent.iter().map(|(_, frame)| frame.requests().len())), [2, 2, 1]);
    }
}
