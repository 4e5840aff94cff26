//! The lines of the limits, and the tasks at their fronts that may take their permits.

use std::sync::Arc;

use imbl::OrdSet;

use super::turns::Position;
use super::{Account, Permits, Stage, recall};

impl Permits {
    pub(super) fn join_lines(&mut self, place: Position) {
        let Some(task) = self.tasks.get(&place.task).filter(|task| task.stage != Stage::Parked).cloned() else {
            return;
        };
        for name in task.lines() {
            let passed = first(&self.lines, name).filter(|next| place < *next);
            self.lines.insert((name.clone(), place));
            passed.into_iter().for_each(|next| self.review(next));
            self.compare_line(name);
        }
        self.review(place);
    }

    pub(super) fn leave_lines(&mut self, place: Position) {
        self.ready.remove(&place);
        self.stalled.remove(&place);
        let Some(task) = self.tasks.get(&place.task).cloned() else { return };
        for name in &task.names {
            self.lines.remove(&(name.clone(), place));
        }
        task.names.iter().for_each(|name| self.review_first(name));
    }

    pub(super) fn review_first(&mut self, name: &Arc<str>) {
        if let Some(place) = first(&self.lines, name) {
            self.review(place);
        }
        self.compare_line(name);
    }

    /// Finds out if a task in the lines of its limits may take its permits.
    fn review(&mut self, place: Position) {
        let Some(task) = self.tasks.get(&place.task) else { return };
        let free = task.names.iter().filter(|name| self.is_free_for(name, place)).count();
        let is_ready = free == task.names.len();
        recall::set(&mut self.ready, &place, is_ready);
        recall::set(&mut self.stalled, &place, free > 0 && !is_ready && task.stage != Stage::Collecting);
    }

    pub(super) fn is_free_for(&self, name: &Arc<str>, place: Position) -> bool {
        first(&self.lines, name) == Some(place) && self.accounts.get(name).is_none_or(Account::has_room)
    }
}

/// Returns the tasks of one limit in an index, in the order of its line.
pub(super) fn line(index: &OrdSet<(Arc<str>, Position)>, name: &Arc<str>) -> impl DoubleEndedIterator<Item = Position> {
    let all = (name.clone(), Position::before(i32::MAX))..=(name.clone(), Position::after(i32::MIN));
    index.range(all).map(|(_, place)| *place)
}

/// Returns the first task in one of the lines.
pub(super) fn first<L: Clone + Ord>(lines: &OrdSet<(L, Position)>, line: &L) -> Option<Position> {
    let begin = (line.clone(), Position::before(i32::MAX));
    lines.get_next(&begin).filter(|(found, _)| found == line).map(|(_, position)| *position)
}
