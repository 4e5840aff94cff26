//! The promises of sharded actors, and the ledger that checks them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::sharding::DeliveryFailure;
use crate::types::Fence;

/// A promise of sharded actors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Law {
    OneInstance,
    InOrder,
    AtMostOnce,
    /// An accepted message is handled, or its sender reports its failure.
    HandledOrReported,
    /// A message that fails as "not handled" was not handled.
    HonestFailures,
    /// While all nodes and links work, a message fails only if its own handler has failed, or if it is a call whose
    /// actor could not start.
    NoNeedlessFailure,
    /// While all nodes and links work, a revoked shard soon begins no more handlers, however busy its actors are. And a
    /// host quiesces within the stop timeout.
    BoundedMoves,
    /// The token of a key never falls, and rises unless the previous instance has stopped in order.
    GrowingTokens,
    /// The condition `held` accepts the token of an instance for as long as the instance runs.
    HeldTokens,
    /// A host that has quiesced begins no handler, except for the calls that other handlers make.
    QuietAfterQuiescing,
    /// No call begins after its timeout.
    NoLateCall,
    /// While the links work, the port of a cancelled call closes.
    ClosedPorts,
    /// A subscriber gets each event once and in order, or a gap after it.
    EventsOrGap,
    /// While the links work, a subscriber that keeps up gets a gap only for a new instance.
    NoNeedlessGap,
    /// An actor with subscribers stops only for a move. After the faults, it runs and knows their number.
    LiveSubscriptions,
    /// In the end, each call has had one outcome, the buffers are empty, and all actors have stopped.
    AllEnds,
}

/// A message, by the index of its sender and its id.
pub(super) type MessageId = (usize, u64);

/// The history of the messages and of the instances.
#[derive(Default)]
pub(super) struct Ledger {
    pub(super) accepted: BTreeSet<MessageId>,
    pub(super) handled: BTreeSet<MessageId>,
    pub(super) failed: BTreeSet<MessageId>,
    pub(super) open_calls: BTreeSet<MessageId>,
    /// The messages whose failure says that no actor has seen them.
    unseen: BTreeSet<MessageId>,
    /// The last message of each sender that each key has handled.
    last: BTreeMap<(usize, Arc<str>), u64>,
    /// The token of the last instance of each key, and true if the next instance may have the same token.
    tokens: BTreeMap<Arc<str>, (Fence, bool)>,
}

impl Ledger {
    pub(super) fn on_accepted(&mut self, id: MessageId, is_call: bool) {
        self.accepted.insert(id);
        self.open_calls.extend(is_call.then_some(id));
    }

    pub(super) fn on_started(&mut self, key: &Arc<str>, token: Fence) -> Result<(), Law> {
        let last = self.tokens.insert(key.clone(), (token, false));
        check(last.is_none_or(|(last, may_repeat)| token > last || (token == last && may_repeat)), Law::GrowingTokens)
    }

    pub(super) fn on_stopped(&mut self, key: &Arc<str>, may_repeat_token: bool) {
        self.tokens.get_mut(key).expect("the actor has started").1 = may_repeat_token;
    }

    pub(super) fn on_handled(&mut self, key: &Arc<str>, id @ (sender, number): MessageId) -> Result<(), Law> {
        check(self.handled.insert(id), Law::AtMostOnce)?;
        check(self.last.insert((sender, key.clone()), number) < Some(number), Law::InOrder)?;
        check(!self.unseen.contains(&id), Law::HonestFailures)
    }

    pub(super) fn on_replied(&mut self, id: MessageId) -> Result<(), Law> {
        check(self.open_calls.remove(&id), Law::AllEnds)
    }

    /// Records a failure. `is_excused` is true if a fault of a node or a link may have caused it.
    pub(super) fn on_failed(&mut self, id: MessageId, why: &DeliveryFailure, is_excused: bool) -> Result<(), Law> {
        check(self.failed.insert(id), Law::AllEnds)?;
        let (is_call, was_handled) = (self.open_calls.remove(&id), self.handled.contains(&id));
        check(
            is_excused || was_handled || (is_call && matches!(why, DeliveryFailure::NotStarted(_))),
            Law::NoNeedlessFailure,
        )?;
        if !matches!(why, DeliveryFailure::Unknown | DeliveryFailure::Actor(_)) {
            self.unseen.insert(id);
            check(!was_handled, Law::HonestFailures)?;
        }
        Ok(())
    }

    /// Checks that these messages have come to an end.
    pub(super) fn check_ended(&self, messages: &BTreeSet<MessageId>) -> Result<(), Law> {
        check(messages.iter().all(|id| self.handled.contains(id) || self.failed.contains(id)), Law::HandledOrReported)
    }
}

pub(super) fn check(holds: bool, law: Law) -> Result<(), Law> {
    if holds { Ok(()) } else { Err(law) }
}
