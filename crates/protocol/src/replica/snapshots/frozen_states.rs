//! Frozen states: clients read the whole state after one log entry, chunk by chunk, while the live state changes.
//! Backups are made in this way.
//!
//! The replica freezes a copy, which shares all unchanged parts with the live state. It encodes each chunk when that is
//! requested, so the *image*, the encoded state, is never held as a whole.
//!
//! A client first asks for a frozen state, under a number that it has chosen. `FrozenStates::ask` notes the request,
//! and `Replica::freeze` answers it at the end of the step. The client then calls `read` for one chunk after another.
//! `Denied::NotMaster` is the refusal for anything that this replica cannot serve, because it makes the client try
//! another node.
//!
//! # Invariants
//!
//! * All chunks that a client reads belong to one state. The request names the replica that holds it ([`FrozenId`]),
//!   and any other replica refuses.
//! * A state is frozen only at the end of a step. It is then the state after the last applied entry.
//! * At most [`STATES_MAX`] states are being read. Each is dropped when it was read to its end, or when its client has
//!   requested nothing for [`FROZEN_STATE_TIMEOUT`].

use std::fmt;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use bytes::Bytes;
use litemap::{Entry, LiteMap};

use crate::client::Denied;
use crate::durable::SnapMeta;
use crate::effects::Effects;
use crate::replica::Replica;
use crate::replica::batch::WaitingRequest;
use crate::types::Nanos;
use tenure_state::{Answer, FrozenId, FrozenState, State};

/// The frozen states of a replica, and the requests for further ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::replica) struct FrozenStates {
    /// The requests of this step, each with the number that the client has chosen.
    asked: Vec<(WaitingRequest, u64)>,
    /// The frozen states by this number.
    held: LiteMap<u64, RetainedState>,
}

/// A frozen state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RetainedState {
    view: FrozenState,
    image: ImageCursor,
    /// The time at which it is dropped.
    until: Nanos,
}

impl Replica {
    /// Freezes the state for the clients that have asked for it in this step.
    pub(in crate::replica) fn freeze(&mut self, now: Nanos, effects: &mut Effects) {
        if self.frozen_states.asked.is_empty() || self.is_broken {
            return;
        }
        // `meta` names the log entry to which the state belongs. While a received image is being installed, the log is
        // ahead of the state, so the requests are refused.
        let meta = self.consensus.snap_meta().filter(|_| !self.consensus.is_installing());
        for (waiter, number) in std::mem::take(&mut self.frozen_states.asked) {
            let id = FrozenId { node: self.node, number };
            let result = match &meta {
                Some(meta) => self.frozen_states.freeze(now, id, meta, &self.state),
                None => Err(Denied::NotMaster),
            };
            self.respond(waiter, result, effects);
        }
    }
}

impl FrozenStates {
    /// Notes a request for a frozen state, which [`Replica::freeze`] answers.
    pub(in crate::replica) fn ask(&mut self, waiter: WaitingRequest, number: u64) {
        self.asked.push((waiter, number));
    }

    /// Returns chunk number `place`. If this replica does not hold the state, another one may, so the error makes the
    /// client try another node.
    pub(in crate::replica) fn read(&mut self, now: Nanos, of: FrozenId, place: u32) -> Result<Answer, Denied> {
        let held = self.held.get_mut(&of.number).filter(|held| held.view.id == of).ok_or(Denied::NotMaster)?;
        held.until = now + FROZEN_STATE_TIMEOUT;
        held.image.chunk(place).map(Answer::FrozenChunk)
    }

    /// Forgets the states whose clients have stopped reading.
    pub(in crate::replica) fn tick(&mut self, now: Nanos) {
        self.held.retain(|_, held| now < held.until);
    }

    /// Returns the time at which [`FrozenStates::tick`] has something to do.
    pub(in crate::replica) fn next_deadline(&self) -> Nanos {
        self.held.values().map(|held| held.until).min().unwrap_or(Nanos::NEVER)
    }

    /// Freezes a copy of the state. A repeated request gets the state that the first one has frozen.
    fn freeze(&mut self, now: Nanos, id: FrozenId, meta: &SnapMeta, state: &State) -> Result<Answer, Denied> {
        let is_full = self.held.values().filter(|held| !held.image.is_read()).count() >= STATES_MAX;
        let until = now + FROZEN_STATE_TIMEOUT;
        let held = match self.held.entry(id.number) {
            Entry::Occupied(held) => held.into_mut(),
            Entry::Vacant(_) if is_full => return Err(Denied::Busy),
            Entry::Vacant(place) => {
                let view = FrozenState { id, meta: meta.clone(), version: state.version(), contents: state.contents() };
                place.insert(RetainedState { view, image: ImageCursor::new(state.clone()), until })
            }
        };
        held.until = until;
        Ok(Answer::Frozen(Box::new(held.view.clone())))
    }
}

/// The image of a frozen state, and the position up to which it was read.
struct ImageCursor {
    state: State,
    /// The number of chunks that were read.
    read: u32,
    /// The chunk that was read last. It is kept because its response may have been lost. `None` after the last chunk.
    latest: Option<Bytes>,
    /// The chunks that follow.
    rest: Box<dyn Iterator<Item = Bytes> + Send>,
}

impl ImageCursor {
    fn new(state: State) -> Self {
        let rest = Box::new(state.image().fuse());
        Self { state, read: 0, latest: None, rest }
    }

    /// Returns the chunk with the number `place`, or `None` after the end of the image. `place` must name the next
    /// chunk, or the previous one if its response was lost. Any other number is refused.
    fn chunk(&mut self, place: u32) -> Result<Option<Bytes>, Denied> {
        if place == self.read {
            self.latest = self.rest.next();
            self.read = self.read.saturating_add(1);
            if self.latest.is_none() {
                // The image has ended, so free the state. Only this last, empty response may still be repeated.
                self.state = State::default();
                self.rest = Box::new(std::iter::empty());
            }
        } else if place.saturating_add(1) != self.read {
            return Err(Denied::NotMaster);
        }
        Ok(self.latest.clone())
    }

    /// Returns true if the image was read to its end.
    fn is_read(&self) -> bool {
        self.read > 0 && self.latest.is_none()
    }
}

// An iterator can be neither copied nor compared. But the state and the number of chunks determine the rest.

impl Clone for ImageCursor {
    fn clone(&self) -> Self {
        let mut copy = Self::new(self.state.clone());
        (0..self.read).for_each(|_| copy.latest = copy.rest.next());
        Self { read: self.read, ..copy }
    }
}

impl PartialEq for ImageCursor {
    fn eq(&self, other: &Self) -> bool {
        (self.read, &self.state) == (other.read, &other.state)
    }
}

impl Eq for ImageCursor {}

impl Hash for ImageCursor {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.read, &self.state).hash(hasher);
    }
}

impl fmt::Debug for ImageCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ImageCursor").field("read", &self.read).finish_non_exhaustive()
    }
}

/// The number of frozen states that may be read at a time. In the worst case, each of them takes as much memory as the
/// live state.
const STATES_MAX: usize = 2;

/// The time after which a frozen state is dropped if no chunk is requested. The output of a backup may stand still for
/// a while, for example until its user has entered a password.
pub const FROZEN_STATE_TIMEOUT: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::CHUNK_BYTES;
    use crate::types::{ClusterTime, NodeId, Seq};
    use tenure_state::{Command, ImageRestorer, Operation, Put};

    const ID: FrozenId = FrozenId { node: NodeId(1), number: 7 };

    /// Returns a state with three large keys.
    fn state() -> State {
        let mut state = State::default();
        let mut apply = |command| state.apply(ClusterTime(1), &command, &mut Vec::new());
        let Answer::Registered(session) = apply(Command::Register { ttl: Duration::from_mins(1) }) else {
            panic!("a session opens")
        };
        for (seq, key) in (1..).map(Seq).zip(["a", "b", "c"]) {
            let operation = Operation::Put(Put::new(key, vec![7; CHUNK_BYTES]));
            apply(Command::Client { session, seq, first_incomplete: seq, operation });
        }
        state
    }

    fn meta() -> SnapMeta {
        SnapMeta { last: crate::durable::GENESIS, time: ClusterTime(1), conf: Default::default() }
    }

    fn chunk(states: &mut FrozenStates, place: u32) -> Result<Option<Bytes>, Denied> {
        match states.read(Nanos(1), ID, place) {
            Ok(Answer::FrozenChunk(chunk)) => Ok(chunk),
            Ok(other) => panic!("no chunk: {other:?}"),
            Err(why) => Err(why),
        }
    }

    #[test]
    fn a_frozen_state_stays_as_it_was_and_is_read_in_order() {
        let mut live = state();
        let mut states = FrozenStates::default();
        let frozen = states.freeze(Nanos(1), ID, &meta(), &live);
        let before = live.clone();
        live.apply(ClusterTime(2), &Command::Register { ttl: Duration::from_mins(1) }, &mut Vec::new());
        assert_eq!(states.freeze(Nanos(1), ID, &meta(), &live), frozen, "a repeated request gets the same state");

        let (mut restore, mut place) = (ImageRestorer::default(), 0);
        while let Some(found) = chunk(&mut states, place).unwrap() {
            assert_eq!(chunk(&mut states, place), Ok(Some(found.clone())), "an answer may be lost");
            assert_eq!(chunk(&mut states, place + 2), Err(Denied::NotMaster));
            let mut copy = states.clone();
            assert_eq!(copy, states);
            assert_eq!(chunk(&mut copy, place + 1), chunk(&mut states.clone(), place + 1));
            restore.take(&found).unwrap();
            place += 1;
        }
        assert!(place > 3, "one record for each chunk: {place}");
        assert_eq!(chunk(&mut states, place), Ok(None));
        assert!(states.held[&ID.number].image.is_read(), "it takes no place any more");
        assert_eq!(restore.finish().unwrap(), before);
    }

    #[test]
    fn frozen_states_are_few_and_do_not_stay() {
        let (live, mut states) = (state(), FrozenStates::default());
        let mut freeze = |now, number| states.freeze(now, FrozenId { number, ..ID }, &meta(), &live).err();
        for number in 0..STATES_MAX as u64 {
            assert_eq!(freeze(Nanos(number), number), None);
        }
        assert_eq!(freeze(Nanos(9), 9), Some(Denied::Busy));
        assert_eq!(states.read(Nanos(9), FrozenId { node: NodeId(2), number: 1 }, 0), Err(Denied::NotMaster));
        assert!(states.read(Nanos(9), FrozenId { number: 1, ..ID }, 0).is_ok());
        assert_eq!(states.next_deadline(), Nanos(0) + FROZEN_STATE_TIMEOUT);
        states.tick(states.next_deadline());
        assert_eq!(states.held.keys().collect::<Vec<_>>(), [&1], "one is still being read");
        states.tick(states.next_deadline());
        assert_eq!(states, FrozenStates::default());
        assert_eq!(states.next_deadline(), Nanos::NEVER);
    }
}
