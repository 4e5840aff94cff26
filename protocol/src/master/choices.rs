//! The choices of workers during one placement, by their numbers.
//!
//! A choice for tasks with resources is made only when it is needed. In a full cluster, the first task usually takes
//! the only gap, and the choices for all other sizes would be in vain.

use super::candidates::{Candidates, Choice};
use super::live_tasks::Wish;
use crate::state::Need;

/// The choices of the demands that a placement visits.
pub(super) struct Choices<'a>(Vec<Entry<'a>>);

enum Entry<'a> {
    Deferred(Wish<'a>),
    Open(Box<Choice<'a>>),
    /// No worker has room. That lasts, because loads only grow during a placement.
    Closed,
}

impl<'a> Choices<'a> {
    /// Creates the list for at most so many choices.
    pub(super) fn new(most: usize) -> Self {
        Self(Vec::with_capacity(most))
    }

    /// Adds the choice for a demand, and returns its number.
    pub(super) fn add(&mut self, wish: Wish<'a>) -> usize {
        self.0.push(Entry::Deferred(wish));
        self.0.len() - 1
    }

    /// Returns a choice, unless it is closed or has no workers.
    pub(super) fn get(&mut self, number: usize, candidates: &mut Candidates<'a>) -> Option<&mut Choice<'a>> {
        let entry = self.0.get_mut(number)?;
        if let Entry::Deferred(wish) = *entry {
            let choice = if candidates.may_cover(wish.need) { Choice::new(wish, candidates) } else { None };
            *entry = choice.map_or(Entry::Closed, |choice| Entry::Open(Box::new(choice)));
        }
        if let Entry::Open(choice) = entry { Some(choice) } else { None }
    }

    /// Begins a choice again for a task with another time limit, which other workers may admit.
    pub(super) fn adapt(&mut self, number: usize, wish: Wish<'a>) {
        match self.0.get_mut(number) {
            Some(Entry::Open(choice)) if choice.wish().time_limit == wish.time_limit => {}
            Some(Entry::Closed) | None => {}
            Some(entry) => *entry = Entry::Deferred(wish),
        }
    }

    pub(super) fn close(&mut self, number: usize) {
        if let Some(entry) = self.0.get_mut(number) {
            *entry = Entry::Closed;
        }
    }

    /// Returns true if a worker of this choice has room.
    pub(super) fn has_room(&mut self, number: usize, candidates: &mut Candidates<'a>) -> bool {
        self.get(number, candidates).is_some_and(|choice| choice.has_room(candidates))
    }

    /// Returns false if no choice has room. It drops the last ones that have none, so no choice may be added later.
    pub(super) fn may_have_room(&mut self, candidates: &mut Candidates<'a>) -> bool {
        while let Some(last) = self.0.last() {
            let may_have_room = match last.need().filter(|need| !need.resources.is_empty()) {
                Some(need) => candidates.may_cover(need),
                None => self.has_room(self.0.len() - 1, candidates),
            };
            if may_have_room {
                return true;
            }
            self.0.pop();
        }
        false
    }
}

impl<'a> Entry<'a> {
    fn need(&self) -> Option<&'a Need> {
        match self {
            Self::Deferred(wish) => Some(wish.need),
            Self::Open(choice) => Some(choice.need()),
            Self::Closed => None,
        }
    }
}
