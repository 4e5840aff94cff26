//! The record of a test's faults. Each event is printed when it happens, because a test may hang and be interrupted.
//!
//! A *schedule* is a seeded random sequence of faults here, and has nothing to do with scheduled tasks. While it runs,
//! the test calls its *workload* again and again, and numbers these calls.

use std::fmt::Display;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{Fault, Round};

/// The faults that the schedules of a test cluster have injected. It is cheap to clone, and a workload can read it
/// while a schedule runs.
#[derive(Clone)]
pub struct Timeline(Arc<SharedTimeline>);

/// One fault of a schedule, from its injection until the cluster has recovered.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InjectedFault {
    /// The kind of fault.
    pub fault: Fault,
    /// The nodes that it has hit.
    pub nodes: Vec<usize>,
    /// The numbers of the workload's calls that overlap with it. The range ends at `u64::MAX` while the fault lasts.
    pub calls: RangeInclusive<u64>,
    /// The time just before the injection.
    pub began: Instant,
    /// The time at which the cluster had recovered, or `None` while the fault lasts.
    pub ended: Option<Instant>,
}

/// The kind of a line in a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// An action that the test has taken by hand, or other information.
    Note,
    /// The schedule does less than the test has asked for.
    Warning,
    /// A fault of a schedule begins, or a process has ended.
    Failure,
    /// A fault of a schedule has ended, or a process was restarted.
    Recovery,
}

struct SharedTimeline {
    began: Instant,
    print: Printer,
    state: Mutex<TimelineState>,
}

type Printer = Box<dyn Fn(Duration, Event, &str) + Send + Sync>;

#[derive(Default)]
struct TimelineState {
    faults: Vec<InjectedFault>,
    /// The number of the workload's present call, if there is a workload.
    call: Option<u64>,
    /// The seed of the last schedule.
    seed: Option<u64>,
    /// The files in which the events are marked.
    logs: Vec<PathBuf>,
}

impl Timeline {
    /// Returns the faults so far, in their order. Faults that the test has injected by hand are not included.
    #[must_use]
    pub fn faults(&self) -> Vec<InjectedFault> {
        self.0.state.lock().faults.clone()
    }
}

#[doc(hidden)]
impl Timeline {
    /// Creates a timeline that passes each line to `print`, with the time since its creation.
    pub fn new(print: impl Fn(Duration, Event, &str) + Send + Sync + 'static) -> Self {
        Self(Arc::new(SharedTimeline { began: Instant::now(), print: Box::new(print), state: Mutex::default() }))
    }

    /// Creates the timeline of a Rust test, whose output Cargo shows only if the test fails. Warnings always show.
    #[must_use]
    pub fn of_test() -> Self {
        Self::new(|time, event, text| match event {
            // Cargo captures only the output of the printing macros.
            Event::Warning => drop(std::io::stderr().write_all(format!("warning: {text}\n").as_bytes())),
            _ => eprintln!("{:>8.2} s  {text}", time.as_secs_f64()),
        })
    }

    /// Records an action of the test.
    pub fn note(&self, text: impl Display) {
        self.record(Event::Note, &text.to_string());
    }

    /// Sets the number of the workload's call that begins.
    pub fn set_call(&self, number: u64) {
        self.0.state.lock().call = Some(number);
    }

    /// Tells a Rust test how to repeat its last schedule.
    pub fn print_seed(&self) {
        if let Some(seed) = self.0.state.lock().seed {
            eprintln!("to repeat this schedule, set TENURE_SEED={seed}");
        }
    }

    /// Appends each later event to this log file of a process, too.
    pub(crate) fn mark_in(&self, log: PathBuf) {
        self.0.state.lock().logs.push(log);
    }

    pub(crate) fn record(&self, event: Event, text: &str) {
        (self.0.print)(self.0.began.elapsed(), event, text);
        let mark = format!("{:.6} {LOG_MARK} {text}\n", jiff::Timestamp::now());
        for log in &self.0.state.lock().logs {
            // A log that cannot be written fails the test in another place.
            let _ = OpenOptions::new().append(true).open(log).and_then(|mut log| log.write_all(mark.as_bytes()));
        }
    }

    pub(super) fn begin_schedule(&self, seed: u64) {
        self.0.state.lock().seed = Some(seed);
        self.note(format_args!("chaos begins, seed {seed}"));
    }

    pub(super) fn begin_fault(&self, round: &Round) {
        let mut state = self.0.state.lock();
        let (call, nodes) = (state.call, round.victims.clone());
        let calls = call.unwrap_or(0)..=u64::MAX;
        state.faults.push(InjectedFault { fault: round.fault, nodes, calls, began: Instant::now(), ended: None });
        drop(state);
        self.record(Event::Failure, &format!("{round}{}", at_call(call)));
    }

    pub(super) fn end_fault(&self) {
        let mut state = self.0.state.lock();
        let call = state.call;
        if let Some(fault) = state.faults.last_mut() {
            (fault.calls, fault.ended) = (*fault.calls.start()..=call.unwrap_or(0), Some(Instant::now()));
        }
        drop(state);
        self.record(Event::Recovery, &format!("recovered{}", at_call(call)));
    }
}

impl std::fmt::Debug for Timeline {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.faults()).finish()
    }
}

fn at_call(call: Option<u64>) -> String {
    call.map_or_else(String::new, |call| format!(", at call {call}"))
}

/// The word after the date with which an event is marked in the log of a process.
pub(crate) const LOG_MARK: &str = "CHAOS";
