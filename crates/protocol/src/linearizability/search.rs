//! The search for a valid order of *acts*, the operations of a history. It is a depth-first search that remembers every
//! dead end.
//!
//! Tests use it to check that the operations which clients have observed are linearizable: that one order of them, in
//! which each takes effect between its start and its end, explains all responses. The `Model` gives the effect of each
//! act. An act is *missing* while it is not in the current order. Its `position` is its index in the history.
//!
//! For example, suppose that a read overlaps a write and returns the new value. The search may try the read first, but
//! the model rejects that, so it puts the write before the read. An act of unknown outcome, such as a write that timed
//! out, may take effect at any later time, or never.
//!
//! `run` keeps a stack, `path`, with one step for each act in the current order. `try_next` finds an act that can
//! follow, and `enter` pushes its step. If there is none, `leave` pops the last step.
//!
//! # Invariants
//!
//! * An act comes after all acts that had ended before it began.
//! * An act of unknown outcome is added to the order only if it changes the effect of the next act. Otherwise the order
//!   without it is just as good. So writes that no client has seen cost next to nothing, however many there are.
//! * A state that was reached with fewer acts of unknown outcome is not searched again with more of them. The acts that
//!   are left out may never have taken effect.

use std::collections::BTreeMap;

use super::{Model, Timed};

/// The reason why a history was not found to be linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckFailure {
    /// There is no valid order.
    NoOrder {
        /// The number of acts of known outcome in the longest order that was found.
        placed: usize,
        /// The position in the history of the act that cannot follow that order.
        stuck: usize,
    },
    /// The result is unknown, because the search was given up after [`TRIES_MAX`] tries.
    TooHard,
}

/// Searches for an order of `acts` that is valid for `model`.
pub fn check<M: Model>(model: &M, acts: &[Timed<M::Act>]) -> Result<(), CheckFailure> {
    OrderSearch::new(model, acts).run()
}

struct OrderSearch<'a, M: Model> {
    model: &'a M,
    acts: &'a [Timed<M::Act>],
    /// The positions of the acts of known outcome, sorted by their start time.
    known: Vec<usize>,
    /// The positions of the acts of unknown outcome, sorted by their start time.
    unknown: Vec<usize>,
    /// The acts in `known` that have a rank, as pairs of rank and position, sorted by rank. A rank is a number in a
    /// response, such as a revision, that reveals the order of the acts.
    ranked: Vec<(u64, usize)>,
    /// The acts in the current order.
    done: OrderedActs,
    /// The states that were searched already. The key is the set of acts of known outcome with the state that they led
    /// to. The value lists the sets of acts of unknown outcome that were used with it.
    seen: BTreeMap<(Bits, M::State), Vec<Bits>>,
    path: Vec<SearchStep<M::State>>,
    tries: usize,
}

/// The acts in the current order, by their positions in the history.
struct OrderedActs {
    known: Bits,
    unknown: Bits,
}

/// A set of acts, with one bit per act.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Bits(Vec<u64>);

/// One step of the current order: the state after an act, and the acts that may follow.
struct SearchStep<S> {
    state: S,
    /// The act of this step. `None` at the beginning.
    reached_by: Option<usize>,
    /// The state before this act, if its outcome is unknown.
    state_before: Option<S>,
    /// The number of acts of known outcome in the order.
    placed: usize,
    /// All acts in `known` before this index are in the order.
    known_cursor: usize,
    /// All acts in `ranked` before this index are in the order.
    ranked_cursor: usize,
    /// The acts that may follow and were not tried yet. The last one is tried first.
    next: Vec<usize>,
    /// True if the acts of unknown outcome were added to `next`.
    has_added_unknown: bool,
}

impl<'a, M: Model> OrderSearch<'a, M> {
    fn new(model: &'a M, acts: &'a [Timed<M::Act>]) -> Self {
        let mut positions: Vec<usize> = (0..acts.len()).collect();
        positions.sort_by_key(|position| acts[*position].begin);
        let (known, unknown): (Vec<usize>, Vec<usize>) =
            positions.into_iter().partition(|position| acts[*position].end.is_some());
        let rank = |position: &usize| Some((model.rank(&acts[*position].act)?, *position));
        let mut ranked: Vec<(u64, usize)> = known.iter().filter_map(rank).collect();
        ranked.sort_unstable();
        let none = Bits(vec![0; acts.len().div_ceil(64)]);
        let done = OrderedActs { known: none.clone(), unknown: none };
        Self { model, acts, known, unknown, ranked, done, seen: BTreeMap::new(), path: Vec::new(), tries: 0 }
    }

    fn run(mut self) -> Result<(), CheckFailure> {
        let mut failure = CheckFailure::TooHard;
        let mut most_placed = None;
        self.enter(self.model.initial(), None, None);
        while let Some(step) = self.path.last() {
            if step.placed == self.known.len() {
                return Ok(());
            }
            if most_placed < Some(step.placed) {
                most_placed = Some(step.placed);
                failure = CheckFailure::NoOrder {
                    placed: step.placed,
                    stuck: self.stuck(step.known_cursor, step.ranked_cursor),
                };
            }
            match self.try_next() {
                Some((position, state)) => {
                    let step = self.path.last().expect("looked at above");
                    let state_before = self.acts[position].end.is_none().then(|| step.state.clone());
                    self.enter(state, Some(position), state_before);
                }
                None if self.tries > TRIES_MAX => return Err(CheckFailure::TooHard),
                None => self.leave(),
            }
        }
        Err(failure)
    }

    /// Returns the next act that can follow the current order, and the state after it.
    fn try_next(&mut self) -> Option<(usize, M::State)> {
        loop {
            if self.tries > TRIES_MAX {
                return None;
            }
            let step = self.path.last_mut().expect("called within the search");
            let Some(position) = step.next.pop() else {
                // The acts of known outcome are exhausted. Try the other acts once, and then give up.
                if std::mem::replace(&mut step.has_added_unknown, true) {
                    return None;
                }
                let known_cursor = step.known_cursor;
                let unknown = self.unknown_candidates(known_cursor);
                self.path.last_mut().expect("as above").next = unknown;
                continue;
            };
            self.tries += 1;
            let act = &self.acts[position].act;
            // An act cannot come before a missing act with a lower rank.
            let lowest_rank = self.ranked.get(step.ranked_cursor).map(|(rank, _)| *rank);
            if lowest_rank.is_some_and(|lowest| self.model.rank(act).is_some_and(|rank| rank > lowest)) {
                continue;
            }
            let Some(state) = self.model.after(&step.state, act) else { continue };
            // If the previous act has an unknown outcome and this act gives the same state without it, skip this order.
            let makes_no_difference = step
                .state_before
                .as_ref()
                .is_some_and(|state_before| self.model.after(state_before, act).as_ref() == Some(&state));
            if makes_no_difference {
                continue;
            }
            self.flip(position);
            if self.is_new(&state) {
                return Some((position, state));
            }
            self.flip(position);
        }
    }

    /// Returns true if this state was not reached before with the same or fewer acts of unknown outcome, and remembers
    /// it.
    fn is_new(&mut self, state: &M::State) -> bool {
        let choices = self.seen.entry((self.done.known.clone(), state.clone())).or_default();
        let is_new = !choices.iter().any(|fewer| fewer.is_subset_of(&self.done.unknown));
        if is_new {
            choices.push(self.done.unknown.clone());
        }
        is_new
    }

    /// Adds an act to the current order, or removes it if it is there.
    fn flip(&mut self, position: usize) {
        let is_known = self.acts[position].end.is_some();
        let acts = if is_known { &mut self.done.known } else { &mut self.done.unknown };
        acts.flip(position);
    }

    /// Extends the path by the step that the act `reached_by` has led to.
    fn enter(&mut self, state: M::State, reached_by: Option<usize>, state_before: Option<M::State>) {
        let (placed, mut known_cursor, mut ranked_cursor) =
            self.path.last().map_or((0, 0, 0), |step| (step.placed, step.known_cursor, step.ranked_cursor));
        // Only acts of known outcome count, and those have no `state_before`.
        let placed = placed + usize::from(reached_by.is_some() && state_before.is_none());
        while self.known.get(known_cursor).is_some_and(|position| self.done.known.has(*position)) {
            known_cursor += 1;
        }
        while self.ranked.get(ranked_cursor).is_some_and(|(_, position)| self.done.known.has(*position)) {
            ranked_cursor += 1;
        }
        let mut next = self.candidates(known_cursor);
        // In most cases the act that ended first is the next one.
        next.sort_by_key(|position| std::cmp::Reverse(self.acts[*position].end));
        self.path.push(SearchStep {
            state,
            reached_by,
            state_before,
            placed,
            known_cursor,
            ranked_cursor,
            next,
            has_added_unknown: false,
        });
    }

    /// Backtracks: removes the last act from the current order.
    fn leave(&mut self) {
        if let Some(position) = self.path.pop().and_then(|step| step.reached_by) {
            self.flip(position);
        }
    }

    /// Returns the acts of known outcome that may follow: they began before any other missing one had ended.
    fn candidates(&self, known_cursor: usize) -> Vec<usize> {
        let mut first_end = u64::MAX;
        let mut found = Vec::new();
        for &position in self.known[known_cursor..].iter().filter(|position| !self.done.known.has(**position)) {
            if self.acts[position].begin > first_end {
                break;
            }
            first_end = first_end.min(self.acts[position].end.unwrap_or(u64::MAX));
            found.push(position);
        }
        found
    }

    /// Returns the acts of unknown outcome that may follow. Of acts with the same effect, it returns only the first.
    fn unknown_candidates(&self, known_cursor: usize) -> Vec<usize> {
        let first_end = self.acts[self.first_to_end(known_cursor)].end.unwrap_or(u64::MAX);
        let mut found: Vec<usize> = Vec::new();
        for &position in self.unknown.iter().filter(|position| !self.done.unknown.has(**position)) {
            if self.acts[position].begin > first_end {
                break;
            }
            if !found.iter().any(|other| self.model.is_same(&self.acts[*other].act, &self.acts[position].act)) {
                found.push(position);
            }
        }
        found.reverse();
        found
    }

    /// Returns the act that most likely prevents a valid order. That is the act that comes next by its rank, if it
    /// began after another missing act had ended. Otherwise it is the missing act that ends first.
    fn stuck(&self, known_cursor: usize, ranked_cursor: usize) -> usize {
        let candidates = self.candidates(known_cursor);
        let late = self
            .ranked
            .get(ranked_cursor)
            .map(|(_, position)| *position)
            .filter(|position| !candidates.contains(position));
        late.unwrap_or_else(|| self.first_to_end(known_cursor))
    }

    /// Returns the act that ends first among the missing acts of known outcome.
    fn first_to_end(&self, known_cursor: usize) -> usize {
        let candidates = self.candidates(known_cursor).into_iter();
        candidates.min_by_key(|position| self.acts[*position].end).expect("the order lacks something")
    }
}

impl Bits {
    fn is_subset_of(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).all(|(own, other)| own & !other == 0)
    }

    fn has(&self, position: usize) -> bool {
        self.0[position / 64] & (1 << (position % 64)) != 0
    }

    fn flip(&mut self, position: usize) {
        self.0[position / 64] ^= 1 << (position % 64);
    }
}

/// The number of tries after which the search is given up. That takes about a second and at most some ten megabytes.
pub const TRIES_MAX: usize = 200_000;
