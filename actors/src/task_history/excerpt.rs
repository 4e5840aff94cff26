//! An excerpt: a part of a segment of the task history, which is stored as a segment of its own.
//!
//! A *segment* is one file of the history, and its *head* (the type `Segment`) summarises it. Finished tasks have
//! rising serial numbers, and a *mark* is a position in that sequence. A segment covers the tasks after the mark
//! `after`, up to the mark `last`. A *gap* is a range that no segment covers.
//!
//! For example, if the middle of a segment is damaged, the intact records before and after the damage become two
//! excerpts, with a gap between them. Excerpts are also made to rewrite a segment without its erased tasks, and to send
//! tasks to a node that lacks them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_protocol::erasure::TaskSet;
use tenure_protocol::task_history::{GapCause, Mark, PastTask};

use super::frames;
use super::segment::Segment;

/// All tasks of one class that finished within a range of serial numbers. There may be none. The history sorts its
/// tasks into three classes, and each class has its own segments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Excerpt {
    /// The summary of the excerpt, with its range of serial numbers.
    pub(super) head: Segment,
    /// The encoded tasks, each in a frame.
    pub(super) records: Bytes,
}

impl Excerpt {
    /// Creates an excerpt with the range and the age of the segment `like`, and with the tasks that are not erased.
    /// `bodies` are the encoded tasks. A *record* is such a body in the frame with which it is stored in a file.
    pub(super) fn new<'a>(like: Segment, bodies: impl IntoIterator<Item = &'a [u8]>, erased: &TaskSet) -> Self {
        let (mut head, mut records) = (Segment { len: 0, ..like }, Vec::new());
        let last_write = like.times.1;
        for task in frames::tasks(bodies).filter(|task| !erased.contains(task.id)) {
            // This appends the task's record, and updates the head's length, dates and ids. It also changes `times`,
            // the times of the first and the last write, which are restored below so that the age stays the same.
            head.add(&task, last_write, &mut records);
        }
        Self { head: Segment { times: like.times, ..head }, records: records.into() }
    }

    /// Returns the last tasks in the range of a segment's head, as many as fit into `bytes`, but at least one if there
    /// is any.
    pub(super) fn newest(mut head: Segment, bodies: &[&[u8]], bytes: usize, erased: &TaskSet) -> Self {
        let mark_of = |body: &[u8]| frames::decode::<PastTask>(body).as_ref().map(Mark::from).unwrap_or_default();
        // Keep only the tasks in the head's range. `bodies` is sorted by serial number, so the number of tasks up to a
        // mark is also the index of the first task after it.
        let count_up_to = |mark: Mark| bodies.partition_point(|body| mark_of(body).serial <= mark.serial);
        let mut bodies = bodies.get(count_up_to(head.after)..count_up_to(head.last)).unwrap_or_default();

        let mut len = 0;
        // Adds up the sizes from the newest task backwards, and finds the first task that does not fit any more.
        let last_omitted = bodies.iter().rposition(|body| {
            let is_newest = len == 0;
            len += frames::len(&[*body]);
            len > bytes && !is_newest
        });
        // The excerpt then covers only the range after that task.
        if let Some(last_omitted) = last_omitted {
            (head.after, bodies) = (mark_of(bodies[last_omitted]), &bodies[last_omitted + 1..]);
        }
        Self::new(head, bodies.iter().copied(), erased)
    }

    /// Splits a segment at its damaged places. The first excerpt begins with the segment, and the last one ends with
    /// it.
    pub(super) fn salvage(segment: Segment, records: &[u8], erased: &TaskSet) -> Vec<Self> {
        // Returns the head of an excerpt that begins after a gap. Its range is empty so far.
        let behind_damage = |after: Mark| Segment { after, last: after, cause: GapCause::Damage, ..segment };
        // `head` and `bodies` are the excerpt that is being collected, which begins with an empty range. `intact_end`
        // is the byte offset after its last record.
        let mut head = Segment { last: segment.after, ..segment };
        let (mut bodies, mut intact_end) = (Vec::<&[u8]>::new(), 0);
        let mut excerpts = Vec::new();
        for chain in segment.chains(records) {
            // A chain is a run of intact records, and `place` is its range of bytes. If bytes and serial numbers are
            // missing before it, there is damage: the current excerpt ends, and a new one begins.
            if chain.place.start > intact_end && chain.after.serial > head.last.serial {
                excerpts.push(Self::new(head, bodies.drain(..), erased));
                head = behind_damage(chain.after);
            }
            (head.last, intact_end) = (chain.last, chain.place.end);
            bodies.extend(chain.bodies);
        }
        // Damage at the end of the segment is followed by an excerpt with an empty range.
        if segment.len > intact_end as u64 && segment.last.serial > head.last.serial {
            excerpts.push(Self::new(head, bodies.drain(..), erased));
            head = behind_damage(segment.last);
        }
        excerpts.push(Self::new(Segment { last: segment.last, ..head }, bodies, erased));
        excerpts
    }
}
