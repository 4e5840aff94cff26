//! A bounded queue of messages, such as the node's log, with a thread that writes them to stderr.
//!
//! Suppose that stderr is a pipe whose reader has stalled. A direct write would block whichever thread logs a message.
//! With the queue, only the queue's own thread waits, and lines are dropped when the queue is full.
//!
//! # Invariants
//!
//! * Adding a line never waits for the output. A line is written as a whole and in order, or it is counted as dropped.
//! * The lock is not held during a write.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// The queue. Its thread runs until the process ends.
pub struct LineQueue {
    state: Mutex<QueuedLines>,
    /// Notified when an empty queue gets a line.
    filled: Condvar,
    /// Notified when all lines are written.
    drained: Condvar,
    /// Called for each dropped line, while the lock is held.
    on_drop: fn(),
}

#[derive(Default)]
struct QueuedLines {
    lines: VecDeque<Vec<u8>>,
    /// The size of the lines, including the one that is being written.
    bytes: usize,
    /// The number of dropped lines that the log does not mention yet.
    dropped: u64,
}

impl LineQueue {
    /// Starts the thread. When the output works again after lines were dropped, it calls `report` with their number.
    /// `on_drop` is called for each dropped line, and must not use the queue.
    ///
    /// # Errors
    ///
    /// If the thread cannot be started.
    pub fn start(
        output: impl Write + Send + 'static,
        on_drop: fn(),
        report: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Arc<Self>> {
        let queue =
            Arc::new(Self { state: Mutex::default(), filled: Condvar::new(), drained: Condvar::new(), on_drop });
        let shared = Arc::clone(&queue);
        std::thread::Builder::new().name("tenure-log".into()).spawn(move || shared.write_forever(output, report))?;
        Ok(queue)
    }

    /// Adds a line, or drops it if the queue is full.
    pub fn push(&self, line: Vec<u8>) {
        let mut state = self.state.lock();
        if state.bytes >= BYTES_MAX {
            return self.note_dropped(&mut state);
        }
        state.bytes += line.len();
        state.lines.push_back(line);
        if state.lines.len() == 1 {
            self.filled.notify_one();
        }
    }

    /// Waits until all lines are written, for at most `limit`. Returns true if they are.
    pub fn flush(&self, limit: Duration) -> bool {
        let mut state = self.state.lock();
        self.drained.wait_while_for(&mut state, |state| state.bytes > 0, limit);
        state.bytes == 0
    }

    fn write_forever(&self, mut output: impl Write, report: impl Fn(u64)) {
        loop {
            let mut state = self.state.lock();
            self.filled.wait_while(&mut state, |state| state.lines.is_empty());
            let Some(line) = state.lines.pop_front() else { continue };
            drop(state);
            let is_written = output.write_all(&line).is_ok();
            let mut state = self.state.lock();
            if !is_written {
                self.note_dropped(&mut state);
            } else if state.dropped > 0 && state.bytes < BYTES_MAX / 2 {
                // The queue has enough free space again, so the report will not be dropped, too.
                let dropped = std::mem::take(&mut state.dropped);
                // The report is a log line itself, so `push` needs the lock.
                drop(state);
                report(dropped);
                state = self.state.lock();
            }
            state.bytes -= line.len();
            if state.bytes == 0 {
                self.drained.notify_all();
            }
        }
    }

    fn note_dropped(&self, state: &mut QueuedLines) {
        state.dropped += 1;
        (self.on_drop)();
    }
}

/// The size from which the queue is full. It holds about ten thousand lines.
const BYTES_MAX: usize = 2 << 20;

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn a_stalled_reader_blocks_no_caller_and_learns_how_many_lines_it_has_missed() {
        let ((mut reader, writer), (reports, reported)) = (io::pipe().unwrap(), channel());
        let queue = LineQueue::start(writer, || {}, move |dropped| reports.send(dropped).unwrap()).unwrap();
        // The pipe has no space for even one line.
        (0..10).for_each(|number| queue.push(vec![number; BYTES_MAX / 4]));
        assert!(!queue.flush(Duration::from_millis(10)));
        let mut text = vec![0; BYTES_MAX];
        reader.read_exact(&mut text).unwrap();
        assert!(text.chunks(BYTES_MAX / 4).zip(0..).all(|(line, number)| line.iter().all(|byte| *byte == number)));
        assert!(queue.flush(Duration::from_mins(10)));
        assert_eq!(Vec::from_iter(reported.try_iter()), [6]);
    }

    #[test]
    fn a_closed_output_holds_no_lines_back() {
        let (_, writer) = io::pipe().unwrap();
        let queue = LineQueue::start(writer, || {}, |_| {}).unwrap();
        queue.push(b"lost\n".to_vec());
        assert!(queue.flush(Duration::from_mins(10)));
    }
}
