//! A linearizability checker for the histories that clients have observed.
//!
//! The history of one object (a key, a task, a lock) is a set of operations, here called acts. Each has a start and, if
//! its outcome is known, an end. The history is linearizable if there is an order of the acts with two properties:
//!
//! * An act that ended before another one began comes before it.
//! * A single object that executes the acts in this order, one after the other, gives the observed responses.
//!
//! An act of unknown outcome may come anywhere after its start, or be left out.
//!
//! The search is the one of Wing and Gong ("Testing and verifying concurrent objects", 1993) with the memoization of
//! Lowe ("Testing for linearizability", 2017): a state that was reached with the same acts is searched only once. The
//! histories of different objects are checked separately, because a set of objects is linearizable exactly if each of
//! them is.
//!
//! # Invariants
//!
//! * The checker knows nothing of logs, epochs or nodes. It uses only what a client could have recorded.
//! * If a history is too hard to check, the checker says so and gives no wrong verdict.

mod lock;
mod register;
mod search;
mod task;

use std::collections::BTreeMap;
use std::fmt::Debug;

pub use lock::{Lock, LockAct, LockState};
pub use register::{KnownRevision, ModelValue, RegisterAct, RegisterModel, RegisterState, WriteAnswer};
pub use search::{CheckFailure, TRIES_MAX, check};
pub use task::{CancelAnswer, ModelEnd, ModelStage, ModelState, ObservedStage, TaskAct, TaskModel};

/// The sequential behaviour of an object, which one client after the other uses.
pub trait Model {
    /// The state of the object, as far as the responses have revealed it.
    type State: Clone + Ord;
    /// An operation with its response.
    type Act: PartialEq;

    /// Returns the state before the first act.
    fn initial(&self) -> Self::State;

    /// Returns the state after this act, or `None` if the object could not have given this response. An act of unknown
    /// outcome has taken effect here. The case in which it has no effect is the order that leaves it out.
    fn after(&self, state: &Self::State, act: &Self::Act) -> Option<Self::State>;

    /// Returns true if two acts have the same effect at every position.
    fn is_same(&self, one: &Self::Act, other: &Self::Act) -> bool {
        one == other
    }

    /// Returns the rank of this act, if its response reveals one, for example a revision. Acts with a rank come in the
    /// order of their ranks. This must follow from [`Model::after`] too. The rank only makes the search much shorter.
    fn rank(&self, act: &Self::Act) -> Option<u64> {
        let _ = act;
        None
    }
}

/// An act with its times. Times only need to be comparable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timed<A> {
    /// The time at which the client sent the request, or a little earlier.
    pub begin: u64,
    /// The time at which the client received the response, or a little later. `None` if the outcome is unknown: the act
    /// may take effect at any later time, or never.
    pub end: Option<u64>,
    /// The act.
    pub act: A,
}

/// The observed histories of many objects of one kind.
#[derive(Clone, Debug)]
pub struct ObservedHistory<K, A> {
    acts: BTreeMap<K, Vec<Timed<A>>>,
}

impl<K: Ord + Clone + Debug, A: PartialEq + Debug> ObservedHistory<K, A> {
    /// Adds an act to the history of an object.
    pub fn add(&mut self, key: K, act: Timed<A>) {
        self.acts.entry(key).or_default().push(act);
    }

    /// Returns the number of acts.
    #[must_use]
    pub fn len(&self) -> usize {
        self.acts.values().map(Vec::len).sum()
    }

    /// Returns true if there are no acts.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.acts.is_empty()
    }

    /// Returns the history of each object.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &[Timed<A>])> {
        self.acts.iter().map(|(key, acts)| (key, acts.as_slice()))
    }

    /// Checks the history of every object separately, against the model that `model` creates from it. Returns the
    /// number of histories that were too hard to check, or a description of the first one that is not linearizable.
    pub fn check<M: Model<Act = A>>(&self, model: impl Fn(&[Timed<A>]) -> M) -> Result<usize, String> {
        let mut too_hard = 0;
        for (key, acts) in &self.acts {
            match check(&model(acts), acts) {
                Ok(()) => {}
                Err(CheckFailure::TooHard) => too_hard += 1,
                Err(CheckFailure::NoOrder { placed, stuck }) => return Err(no_order(key, acts, placed, stuck)),
            }
        }
        Ok(too_hard)
    }
}

impl<K, A> Default for ObservedHistory<K, A> {
    fn default() -> Self {
        Self { acts: BTreeMap::new() }
    }
}

/// Describes an act that has no valid position, with the acts that overlap it.
fn no_order<A: Debug>(key: &impl Debug, acts: &[Timed<A>], placed: usize, stuck: usize) -> String {
    let stuck = &acts[stuck];
    let is_near = |act: &&Timed<A>| act.end.is_none_or(|end| end >= stuck.begin) && Some(act.begin) <= stuck.end;
    let near: Vec<String> = acts.iter().filter(is_near).map(|act| format!("{act:?}")).collect();
    format!(
        "{key:?}: no order of the operations explains {stuck:?}; {placed} fit before it; concurrent with it: {}",
        near.join("; ")
    )
}
