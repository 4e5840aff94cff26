//! Merges the pages of results that two nodes have returned for the same search of the task history.
//!
//! A node's history can have *gaps*: periods for which it lacks the finished tasks. Another node may have them. Every
//! finished task has a serial number that is the same on all nodes, and a page lists the highest numbers first.

use std::cmp::Reverse;

use tenure_protocol::UnixTime;
use tenure_protocol::sorting::OrderBy as _;
use tenure_protocol::task_history::{GapCause, HistoryGap, HistoryPage, HistorySearch};

use super::scan::limit_of;

/// Adds the tasks of another node's page. A period stays a gap only if both pages lack it.
pub fn merge(search: &HistorySearch, page: &mut HistoryPage, other: HistoryPage) {
    page.tasks.extend(other.tasks);
    page.tasks.order_by_key(|task| Reverse(task.serial));
    page.tasks.dedup_by_key(|task| task.serial);
    // The merged page is complete only down to `floor`: the highest serial number at which either page ends, or at
    // which the merged page is full. The next page continues from there. Serial numbers begin at one.
    let full_at = page.tasks.get(limit_of(search) - 1).map(|task| task.serial);
    let floor = page.next.max(other.next).max(full_at);
    page.tasks.retain(|task| Some(task.serial) >= floor);
    page.next = floor.filter(|floor| *floor > 1);

    for own in std::mem::take(&mut page.gaps) {
        for gap in other.gaps.iter().filter_map(|other| overlap(own, *other)) {
            if !page.gaps.contains(&gap) {
                page.gaps.push(gap);
            }
        }
    }
}

/// Returns the period that is in both gaps. If one gap has no known end, it may cover any period, so the other one is
/// returned.
fn overlap(own: HistoryGap, other: HistoryGap) -> Option<HistoryGap> {
    let (Some(own_end), Some(other_end)) = (end_of(own), end_of(other)) else {
        return Some(if end_of(other).is_some() { other } else { own });
    };
    let cause = if other.cause == GapCause::Removed { other.cause } else { own.cause };
    let (from, until) = (own.from.max(other.from), Some(own_end.min(other_end)));
    (from <= until).then(|| HistoryGap::new(cause, from, until))
}

/// Returns the end of a gap, or `None` if its tasks may have any date, because the gap is still open or the wall clock
/// was set back within it.
fn end_of(gap: HistoryGap) -> Option<UnixTime> {
    gap.until.filter(|_| gap.from <= gap.until)
}
