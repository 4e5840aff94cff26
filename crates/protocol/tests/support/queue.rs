//! The queue of future events in the simulations `core`, `machines` and `cluster`, ordered by time and then by age.
//!
//! # Invariants
//!
//! * Events with the same time come in the order in which they were added, so that a seed replays exactly.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The queue. The events stay in a slab, and only their times are sorted.
pub struct Queue<T> {
    heap: BinaryHeap<Reverse<(u64, u64, u32)>>,
    slab: Vec<Option<T>>,
    free: Vec<u32>,
    added: u64,
}

impl<T> Queue<T> {
    /// Creates an empty queue.
    pub fn new() -> Self {
        Self { heap: BinaryHeap::new(), slab: Vec::new(), free: Vec::new(), added: 0 }
    }

    /// Adds an event at the time `at`.
    pub fn add(&mut self, at: u64, what: T) {
        let place = match self.free.pop() {
            Some(place) => place,
            None => {
                self.slab.push(None);
                (self.slab.len() - 1) as u32
            }
        };
        self.slab[place as usize] = Some(what);
        self.added += 1;
        self.heap.push(Reverse((at, self.added, place)));
    }

    /// Removes and returns the next event, if it is not later than `until`.
    pub fn next(&mut self, until: u64) -> Option<(u64, T)> {
        let &Reverse((at, _, place)) = self.heap.peek()?;
        if at > until {
            return None;
        }
        self.heap.pop();
        self.free.push(place);
        Some((at, self.slab[place as usize].take().expect("what is in the heap is in the slab")))
    }

    /// Removes the events for which `keep` returns false.
    #[allow(dead_code, reason = "only the simulation of the core removes events")]
    pub fn retain(&mut self, keep: impl Fn(&T) -> bool) {
        let Self { heap, slab, free, .. } = self;
        heap.retain(|&Reverse((_, _, place))| {
            let is_kept = keep(slab[place as usize].as_ref().expect("what is in the heap is in the slab"));
            if !is_kept {
                slab[place as usize] = None;
                free.push(place);
            }
            is_kept
        });
    }
}
