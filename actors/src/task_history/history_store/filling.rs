//! Filling a gap in the task history from another node.
//!
//! Suppose that a node was down for an hour and has caught up from a snapshot, so its history lacks the tasks that
//! finished in that hour. It sends the gap to another node, whose store returns the newest part as an excerpt
//! (`fetch`). It stores the excerpt as a segment (`fill`), and repeats this with the rest of the gap.
//!
//! `wanted` and `fill` run on the node with the gap, and `fetch` on the node that supplies it.
//!
//! The history numbers the tasks in the order in which they finish. A segment, a gap and a request each cover a range
//! of these `serial` numbers, which excludes its bound `after` and includes its bound `last`. For example, a gap after
//! 100 up to 900 may get an excerpt after 600 up to 900, which leaves a gap up to 600.
//!
//! Common tasks, dead tasks and runs of schedules are kept apart. Each of these classes has its own *series* of files,
//! the *segments*, and new tasks go to the series' `open` segment. A `Segment` value is only the *head* that describes
//! such a file. The tasks themselves are in the file's `records`.
//!
//! # Invariants
//!
//! * An excerpt keeps its age, and brings back no expired or erased task.
//! * A gap shrinks from its newest end, until the limits of age and size remove an excerpt. So filling terminates,
//!   however much history the other node keeps.

use std::io;

use tenure_protocol::task_history::GapCause;

use super::HistoryStore;
use crate::task_history::segment::Segment;
use crate::task_history::{Excerpt, HistoryReply, Wanted, frames};

impl HistoryStore {
    /// Returns the gaps that are worth filling, the most valuable first: runs of schedules, then dead tasks, then
    /// common tasks, and within a class the newest gap first.
    pub(in crate::task_history) fn wanted(&self) -> Vec<Wanted> {
        // A reply may have twice the size of a segment, because a full segment exceeds that size by one record, and
        // should not be split.
        let (bytes, mut wanted) = (2 * self.segment_max, Vec::new());
        // Nothing is wanted until the files are known to belong to this node's cluster (`has_joined`).
        for series in self.series.iter().rev().filter(|_| self.has_joined) {
            // The limits of age and size have removed the tasks up to the series' `floor`, so gaps below it are
            // skipped.
            for gap in series.gaps().take_while(|gap| gap.last.serial > series.floor.serial) {
                wanted.push(Wanted { class: series.class, after: gap.after.max(series.floor), last: gap.last, bytes });
            }
        }
        wanted
    }

    /// Returns the newest part of another node's gap that this store has.
    pub(in crate::task_history) fn fetch(&mut self, wanted: Wanted) -> io::Result<HistoryReply> {
        let series = &mut self.series[wanted.class as usize];
        // Narrows the range of a segment to the wanted gap.
        let clip = |it: Segment| Segment { after: it.after.max(wanted.after), last: it.last.min(wanted.last), ..it };
        for _ in 0..REPAIRS_MAX {
            // The newest segment that overlaps the gap. If it is damaged, it is repaired below, and the search is
            // repeated.
            let newest = series.segments().copied().rfind(|it| clip(*it).after.serial < clip(*it).last.serial);
            let Some(segment) = newest else {
                // This node lacks these tasks, too. If it has a gap at the end of the wanted range, it reports the
                // cause.
                let own_gap =
                    series.gaps().find(|gap| (gap.after.serial + 1..=gap.last.serial).contains(&wanted.last.serial));
                return Ok(HistoryReply::Missing(own_gap.map(|gap| gap.cause)));
            };
            // `whole` verifies the records, and returns the encoded tasks if all are intact.
            if let Ok(records) = series.records(&segment)
                && let Some(bodies) = segment.whole(&records)
            {
                // The open segment is sent as if it were closed now, so that an empty one has an age, too.
                let head = clip(if segment == series.open { segment.closed_at(self.now) } else { segment });
                let excerpt = Excerpt::newest(head, &bodies, wanted.bytes.min(REPLY_MAX) as usize, &self.erased);
                return Ok(HistoryReply::Excerpt(Box::new(excerpt)));
            }
            series.repair(segment, &self.erased)?;
        }
        Err(io::Error::other("several files are damaged or missing"))
    }

    /// Stores the reply of another node. Ignores it if the gap has changed since.
    pub(in crate::task_history) fn fill(&mut self, wanted: Wanted, reply: HistoryReply) -> io::Result<()> {
        let series = &mut self.series[wanted.class as usize];
        let gap = series.gaps().find(|gap| gap.last == wanted.last && gap.after <= wanted.after);
        let Some(gap) = gap else { return Ok(()) };
        match reply {
            HistoryReply::Excerpt(excerpt) => {
                let Excerpt { head, records } = *excerpt;
                // The excerpt must lie within the gap, cover at least one serial number, and be intact.
                let is_in_gap = [gap.after.serial, head.after.serial, head.last.serial, gap.last.serial].is_sorted();
                if !is_in_gap || head.after.serial == head.last.serial || head.whole(&records).is_none() {
                    return Err(io::Error::other("another node has sent an invalid excerpt"));
                }
                series.insert(gap, Excerpt::new(head, frames::bodies(&records), &self.erased))?;
                // Apply the limits of age and size, which may remove the excerpt again.
                self.trim()
            }
            // The other node lacks these tasks, too. This node only knows that they finished before its history began
            // (`Earlier`), so it adopts the other node's more exact cause.
            HistoryReply::Missing(Some(cause @ (GapCause::Removed | GapCause::Recovery)))
                if gap.cause == GapCause::Earlier =>
            {
                series.set_cause(gap.last, cause)
            }
            _ => Ok(()),
        }
    }
}

/// The maximum length of the records in a reply, in bytes. A message has at most 1 MiB.
const REPLY_MAX: u64 = 768 << 10;

/// The maximum number of damaged segments that one request repairs.
const REPAIRS_MAX: usize = 8;
