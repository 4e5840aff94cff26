//! The *print backlog* of `tenure map`: the lines that were submitted, but are not printed yet.
//!
//! `map` runs a command for each line of its input, and prints the outputs in the order of the input. If line 1 is
//! slow, it is still *in flight* while the results of lines 2 and 3 wait here. The backlog decides when the next line
//! may be submitted.
//!
//! The cluster must keep each output until `map` has received it, so `map` also adapts its pace to the quota. A small
//! output is stored in its task's record. A large one is a file on a node, which the record only names.
//!
//! A new line waits in `wait_for_capacity`, and then passes `begin`, `add` and `pop`. If the output of a line was lost,
//! the line is submitted again, and asks `take_turn` for permission first. `allows` has the limits for both.
//!
//! # Invariants
//!
//! * A slow line does not stop the lines after it, until their results take [`BYTES_MAX`]. Then no further line
//!   begins. The lines in flight still add their results.
//! * No line begins if the expected outputs of the lines in flight would take more than half of the quota.
//!   Results with a file on a node count, too, because their records may have to stay until they are printed.
//! * The first unfinished line never waits for these limits.
//! * No more lines have a task than `--jobs` allows, even if an ended line is submitted again because its output is
//!   missing.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use tenure_protocol::wire::MAX_VALUE;
use tokio::sync::watch;

use super::ended::EndedLine;

/// The unprinted lines of an invocation, by their numbers.
#[derive(Debug)]
pub(super) struct PrintBacklog {
    lines: watch::Sender<BacklogLines>,
    /// Maximum number of lines in flight.
    window: usize,
    /// The quota of the cluster, in bytes.
    quota: usize,
}

#[derive(Debug, Default)]
struct BacklogLines {
    in_flight: BTreeSet<u64>,
    /// The lines in flight whose output is missing, and that wait for their turn to be submitted again. They have no
    /// task.
    resubmitting: BTreeSet<u64>,
    /// The lines that have ended, and wait to be printed.
    results: BTreeMap<u64, EndedLine>,
    /// Size of the results, in bytes.
    bytes: usize,
    /// Size of the results with a file on a node, in bytes.
    bytes_with_files: usize,
    /// Expected size of a result, in bytes. It rises immediately with a large result, and falls slowly.
    expected_bytes: usize,
}

impl PrintBacklog {
    /// Creates a backlog for the value of `--jobs`. Without that flag, the invocation starts cautiously: until results
    /// arrive, each output is expected to have the maximum size.
    pub(super) fn new(jobs: Option<NonZeroU32>, quota_bytes: u64) -> Self {
        let window = jobs.map_or(WINDOW, |jobs| usize::try_from(jobs.get()).unwrap_or(usize::MAX).min(WINDOW_MAX));
        let lines =
            BacklogLines { expected_bytes: if jobs.is_some() { 0 } else { MAX_VALUE }, ..BacklogLines::default() };
        Self { lines: watch::Sender::new(lines), window, quota: usize::try_from(quota_bytes).unwrap_or(usize::MAX) }
    }

    /// Waits until another line may begin.
    pub(super) async fn wait_for_capacity(&self) {
        let is_open = self.lines.subscribe().wait_for(|lines| self.allows(lines, lines.in_flight.len())).await.is_ok();
        assert!(is_open, "`self` keeps the channel open");
    }

    /// Returns true if another line may begin.
    pub(super) fn has_capacity(&self) -> bool {
        let lines = self.lines.borrow();
        self.allows(&lines, lines.in_flight.len())
    }

    /// Asks for permission to submit a line again, and returns true if it is granted. Earlier lines go first.
    pub(super) fn take_turn(&self, number: u64) -> bool {
        let mut has_turn = false;
        self.lines.send_modify(|lines| {
            lines.resubmitting.insert(number);
            let earlier = lines.in_flight.range(..number).count();
            let with_task = lines.in_flight.len() - lines.resubmitting.len();
            // Only earlier lines count against the quota, so that they go first. The first unfinished line ignores the
            // limits on bytes, because all other lines wait for it.
            has_turn = with_task < self.window && (earlier == 0 || self.allows(lines, earlier));
            if has_turn {
                lines.resubmitting.remove(&number);
            }
        });
        has_turn
    }

    /// Counts a line as in flight.
    pub(super) fn begin(&self, number: u64) {
        self.lines.send_modify(|lines| lines.in_flight.extend([number]));
    }

    /// Stores a result that has arrived.
    pub(super) fn add(&self, result: EndedLine) {
        self.lines.send_modify(|lines| {
            lines.bytes += bytes(&result);
            lines.bytes_with_files += bytes_with_files(&result);
            lines.expected_bytes = bytes(&result).max(lines.expected_bytes / 16 * 15);
            lines.in_flight.remove(&result.task.line.number);
            lines.results.insert(result.task.line.number, result);
        });
    }

    /// Returns true if the first result waits for no earlier line.
    pub(super) fn has_next(&self) -> bool {
        self.lines.borrow().has_next()
    }

    /// Takes the first result, even if an earlier line is in flight.
    pub(super) fn pop(&self) -> Option<EndedLine> {
        let mut first = None;
        self.lines.send_modify(|lines| {
            first = lines.results.pop_first().map(|(_, result)| result);
            lines.bytes -= first.as_ref().map_or(0, bytes);
            lines.bytes_with_files -= first.as_ref().map_or(0, bytes_with_files);
        });
        first
    }

    /// Returns the number of lines in flight.
    pub(super) fn in_flight(&self) -> usize {
        self.lines.borrow().in_flight.len()
    }

    /// Returns the number of waiting results.
    pub(super) fn results(&self) -> usize {
        self.lines.borrow().results.len()
    }

    /// Returns true if a line may run while `others` lines are in flight. The expected outputs must fit into half of
    /// the quota, but one line is always allowed, and never more than the window.
    fn allows(&self, lines: &BacklogLines, others: usize) -> bool {
        let affordable_lines = (self.quota / 2).saturating_sub(lines.bytes_with_files) / lines.expected_bytes.max(1);
        others < affordable_lines.clamp(1, self.window) && lines.bytes <= BYTES_MAX
    }
}

impl BacklogLines {
    fn has_next(&self) -> bool {
        self.results.keys().next().is_some_and(|ended| self.in_flight.first().is_none_or(|in_flight| ended < in_flight))
    }
}

/// Returns the memory that a result takes, estimated generously.
fn bytes(result: &EndedLine) -> usize {
    let output = result.output.report.stdout.len() + result.output.report.stderr.len();
    let output = if result.output.has_files() { output.max(FILE_BYTES) } else { output };
    let failure = result.failure.as_ref().map_or(0, String::len);
    RESULT_BYTES + result.task.line.text.len() + result.task.line.payload.len() + output + failure
}

fn bytes_with_files(result: &EndedLine) -> usize {
    if result.output.has_files() { bytes(result) } else { 0 }
}

/// Size of the waiting results above which no further line begins: enough for 100,000 lines with short outputs.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// The minimum size that is counted for an output in a file. It limits the number of files that wait for a slow line.
const FILE_BYTES: usize = 700 * 1024;

/// Memory of a result without its input, its output and its error message.
const RESULT_BYTES: usize = 512;

/// Default number of tasks in flight: enough for any number of slots, and cheap to wait for.
const WINDOW: usize = 256;

/// Maximum number of tasks in flight. More would not be faster.
const WINDOW_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tasks::map::input::InputItem;
    use crate::tasks::map::work::SubmittedLine;
    use crate::tasks::outputs::CommandOutput;

    fn result(number: u64, len: usize) -> EndedLine {
        let task = SubmittedLine { line: InputItem { number, ..InputItem::default() }, id: String::new() };
        EndedLine { task, output: CommandOutput::plain(vec![0; len]), ..EndedLine::default() }
    }

    fn fill(backlog: &PrintBacklog, first: u64) -> usize {
        (first..).take_while(|_| backlog.has_capacity()).for_each(|number| backlog.begin(number));
        backlog.in_flight()
    }

    #[test]
    fn the_lines_in_flight_follow_the_quota_and_the_sizes_of_outputs() {
        assert_eq!([64, 512].map(|mib| fill(&PrintBacklog::new(None, mib << 20), 1)), [32, 256]);
        for (len, in_flight) in [(10, 1_000), (500_000, 67)] {
            let backlog = PrintBacklog::new(NonZeroU32::new(1_000), 64 << 20);
            backlog.add(result(1, len));
            assert_eq!(fill(&backlog, 2), in_flight);
        }
    }

    #[test]
    fn a_line_that_returns_waits_for_a_free_place() {
        let backlog = PrintBacklog::new(NonZeroU32::new(1), u64::MAX);
        backlog.begin(2);
        backlog.begin(1);
        // Line 2 runs at first. Then its output is missing, too.
        assert_eq!([1, 2, 1, 2].map(|number| backlog.take_turn(number)), [false, false, true, false]);
        backlog.add(result(1, 0));
        assert!(!backlog.has_capacity() && backlog.take_turn(2));
    }

    #[test]
    fn only_the_first_line_goes_on_while_the_waiting_results_are_too_large() {
        let backlog = PrintBacklog::new(None, u64::MAX);
        (1..=3).for_each(|number| backlog.begin(number));
        backlog.add(result(3, BYTES_MAX));
        assert!(!backlog.has_capacity() && !backlog.has_next());
        assert_eq!([1, 2].map(|number| backlog.take_turn(number)), [true, false]);
        (1..=2).for_each(|number| backlog.add(result(number, 0)));
        assert!(std::iter::from_fn(|| backlog.pop()).map(|result| result.task.line.number).eq(1..=3));
        assert!(backlog.has_capacity());
    }
}
