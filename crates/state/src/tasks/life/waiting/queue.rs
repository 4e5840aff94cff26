//! One queue of waiting tasks, which all have the same requirements.
//!
//! Whenever the master assigns tasks to workers, it compares the first tasks of many queues. A search in a long queue
//! misses the CPU cache several times, so a queue stores its first tasks separately.
//!
//! The master also needs the time limits of the tasks. They are stored only where they change: if five tasks have the
//! limits 1, 1, 1, 5 and 5 minutes, only the first and the fourth task have an entry.

use std::cmp::Reverse;
use std::ops::{Bound, Deref};
use std::time::Duration;

use imbl::{OrdMap, OrdSet};

use crate::types::TaskId;

/// The place of a task in its queue: highest priority first, then oldest first.
pub type QueuePosition = (Reverse<i32>, TaskId);

/// A queue of tasks. It can be read like a set of their positions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct TaskQueue {
    places: OrdSet<QueuePosition>,
    /// The first task.
    head: Option<QueuePosition>,
    /// The first task of each priority below the head's priority. Most queues have none, and allocate nothing for them.
    lower_heads: OrdMap<Reverse<i32>, TaskId>,
    /// The time limit of each task whose limit differs from the previous task's. So equal tasks need no memory for
    /// their limits.
    time_limit_changes: OrdMap<QueuePosition, Option<Duration>>,
}

impl TaskQueue {
    /// Returns the first task.
    #[doc(hidden)]
    pub fn head(&self) -> Option<QueuePosition> {
        self.head
    }

    /// Returns the first task of each priority, from the lowest priority upwards.
    #[doc(hidden)]
    pub fn firsts(&self) -> impl Iterator<Item = QueuePosition> {
        let lower_heads = (!self.lower_heads.is_empty()).then(|| self.lower_heads.iter().rev());
        lower_heads.into_iter().flatten().map(|(&priority, &task)| (priority, task)).chain(self.head)
    }

    /// Returns the time limit of the task at this place or, if there is none, of the task before it.
    #[doc(hidden)]
    pub fn time_limit(&self, place: QueuePosition) -> Option<Duration> {
        if self.time_limit_changes.is_empty() { None } else { *self.time_limit_changes.get_prev(&place)?.1 }
    }

    /// Returns the later tasks at which the time limit changes.
    #[doc(hidden)]
    pub fn time_limits_after(&self, place: QueuePosition) -> impl Iterator<Item = (QueuePosition, Option<Duration>)> {
        self.time_limit_changes
            .range::<_, QueuePosition>((Bound::Excluded(place), Bound::Unbounded))
            .map(|(&at, &limit)| (at, limit))
    }

    /// Adds a task. Returns true if it is new.
    pub(super) fn insert(&mut self, place @ (priority, task): QueuePosition, limit: Option<Duration>) -> bool {
        if self.time_limit(place) != limit {
            // Only the changes of the limit are stored. The following task must keep its limit, so it may need its own
            // entry.
            let next = self.places.get_next(&place).map(|&next| (next, self.time_limit(next)));
            [(place, limit)].into_iter().chain(next).for_each(|(at, limit)| self.set_time_limit(at, limit));
        }
        // Priorities are `Reverse`, so `head.0 < priority` means that the new task has a lower priority than the head.
        // In the last arm, the new task becomes the head, and the old head is the first task of a lower priority.
        match self.head {
            Some(head) if head.0 == priority => self.head = Some(head.min(place)),
            Some(head) if head.0 < priority => {
                if self.lower_heads.get(&priority).is_none_or(|first| task < *first) {
                    self.lower_heads.insert(priority, task);
                }
            }
            _ => self.lower_heads.extend(self.head.replace(place)),
        }
        self.places.insert(place).is_none()
    }

    /// Removes a task. Returns true if it was there.
    pub(super) fn remove(&mut self, place @ (priority, task): QueuePosition) -> bool {
        let was_there = self.places.remove(&place).is_some();
        // The next task may have taken its time limit from the removed one.
        if let Some(limit) = self.time_limit_changes.remove(&place)
            && let Some(&next) = self.places.get_next(&place)
        {
            self.set_time_limit(next, self.time_limit_changes.get(&next).copied().unwrap_or(limit));
        }
        if self.head == Some(place) {
            self.head = self.places.get_min().copied();
            if let Some((next, _)) = self.head.filter(|head| head.0 != priority) {
                self.lower_heads.remove(&next);
            }
        } else if self.lower_heads.get(&priority) == Some(&task) {
            match self.places.get_next(&place).filter(|next| next.0 == priority) {
                Some(&(_, next)) => self.lower_heads.insert(priority, next),
                None => self.lower_heads.remove(&priority),
            };
        }
        was_there
    }

    fn set_time_limit(&mut self, place: QueuePosition, limit: Option<Duration>) {
        self.time_limit_changes.remove(&place);
        if self.time_limit(place) != limit {
            self.time_limit_changes.insert(place, limit);
        }
    }
}

impl Deref for TaskQueue {
    type Target = OrdSet<QueuePosition>;

    fn deref(&self) -> &Self::Target {
        &self.places
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dice::Dice;

    #[test]
    fn the_first_tasks_and_the_time_limits_follow_from_the_places() {
        let limit = |(_, task): QueuePosition| (task.0 > 0).then(|| Duration::from_secs(task.0));
        let (mut random, mut queue) = (Dice(1), TaskQueue::default());
        for _ in 0..5_000 {
            let place = (Reverse(random.below(4) as i32), TaskId(random.below(3)));
            let was_there = queue.contains(&place);
            if random.below(3) == 0 {
                assert_eq!(queue.insert(place, limit(place)), !was_there);
            } else {
                assert_eq!(queue.remove(place), was_there);
            }
            assert!(queue.iter().all(|&place| queue.time_limit(place) == limit(place)));
            let mut rebuilt = TaskQueue::default();
            queue.iter().for_each(|&place| _ = rebuilt.insert(place, limit(place)));
            assert_eq!(queue, rebuilt);
            let mut firsts: Vec<QueuePosition> = queue.iter().copied().collect();
            firsts.dedup_by_key(|place| place.0);
            assert_eq!(queue.head(), firsts.first().copied());
            assert!(queue.firsts().eq(firsts.into_iter().rev()));
        }
    }
}
