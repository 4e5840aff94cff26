//! The record of a test's faults. Each event is printed when it happens, because a test may hang and be interrupted.
//!
//! A *schedule* is a seeded random sequence of faults here, and has nothing to do with scheduled tasks. While it runs,
//! the test calls its *workload* again and again, and numbers these calls.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{Fault, Round, Situation};

/// The faults that the schedules of a test cluster have injected, and the situations that they have brought about. It
/// is cheap to clone, and a workload can read it while a schedule runs.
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
    /// The workload's calls, from the oldest that was in progress at the injection to the last that began before the
    /// fault was undone. So they include none that a killed copy has served after its restart. The range ends at
    /// `u64::MAX` until then.
    pub calls: RangeInclusive<u64>,
    /// The time just before the injection.
    pub began: Instant,
    /// The time at which the fault was undone.
    #[doc(hidden)]
    pub undone: Option<Instant>,
    /// The time at which the cluster had recovered, or `None` until then.
    pub ended: Option<Instant>,
}

/// The kind of a line in a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// An action that the test has taken by hand, or other information.
    Note,
    /// The schedule does less than the test has asked for, or a failure of a copy does not fail the test.
    Warning,
    /// A line of the summary at the end of a schedule.
    Report,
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
    /// The calls of the present schedule's workload, if it has one in this process.
    calls: Option<Calls>,
    /// Each fault of the last schedule, with the number of calls that have run during it.
    calls_by_fault: Vec<(String, u64)>,
    /// The situations that have occurred in the last schedule.
    situations: BTreeSet<Situation>,
    /// The warnings that were not taken yet.
    warnings: Vec<String>,
    /// The seed of the last schedule.
    seed: Option<u64>,
    /// The files in which the events are marked.
    logs: Vec<PathBuf>,
}

#[derive(Default)]
struct Calls {
    begun: u64,
    in_progress: BTreeSet<u64>,
    /// The number of calls that had ended when the last fault began.
    ended_before_fault: u64,
}

impl TimelineState {
    fn newest_call(&self) -> Option<u64> {
        self.calls.as_ref().map(|calls| calls.begun.saturating_sub(1))
    }
}

impl Timeline {
    /// Returns the faults so far, in their order. Faults that the test has injected by hand are not included.
    #[must_use]
    pub fn faults(&self) -> Vec<InjectedFault> {
        self.0.state.lock().faults.clone()
    }

    /// Returns the situations that have occurred in the last schedule, as far as the cluster can see them.
    #[must_use]
    pub fn situations(&self) -> Vec<Situation> {
        self.0.state.lock().situations.iter().copied().collect()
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

    /// Begins to number the calls of a workload from zero.
    pub fn begin_workload(&self) {
        self.0.state.lock().calls = Some(Calls::default());
    }

    /// Returns the number of a call of the workload that begins.
    pub fn begin_call(&self) -> u64 {
        let mut state = self.0.state.lock();
        let calls = state.calls.get_or_insert_default();
        calls.in_progress.insert(calls.begun);
        calls.begun += 1;
        calls.begun - 1
    }

    /// Notes that a call of the workload has returned.
    pub fn end_call(&self, number: u64) {
        self.0.state.lock().calls.get_or_insert_default().in_progress.remove(&number);
    }

    /// Returns the warnings since the last call.
    #[must_use]
    pub fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.0.state.lock().warnings)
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
        let mut state = self.0.state.lock();
        state.warnings.extend((event == Event::Warning).then(|| text.to_owned()));
        // Further lines quote a log, and would be taken for the output of the process.
        let mark = format!("{:.6} {LOG_MARK} {}\n", jiff::Timestamp::now(), text.lines().next().unwrap_or_default());
        for log in &state.logs {
            // A log that cannot be written fails the test in another place.
            let _ = OpenOptions::new().append(true).open(log).and_then(|mut log| log.write_all(mark.as_bytes()));
        }
    }

    pub(super) fn begin_schedule(&self, seed: u64) {
        let mut state = self.0.state.lock();
        (state.seed, state.calls_by_fault, state.situations) = (Some(seed), Vec::new(), BTreeSet::new());
        drop(state);
        self.note(format_args!("chaos begins, seed {seed}"));
    }

    pub(super) fn begin_fault(&self, round: &Round) {
        let mut state = self.0.state.lock();
        let newest = state.newest_call();
        let oldest = state.calls.as_mut().and_then(|calls| {
            calls.ended_before_fault = calls.begun - calls.in_progress.len() as u64;
            calls.in_progress.first().copied()
        });
        let (nodes, calls) = (round.victims.clone(), oldest.or(newest).unwrap_or(0)..=u64::MAX);
        let began = Instant::now();
        state.faults.push(InjectedFault { fault: round.fault, nodes, calls, began, undone: None, ended: None });
        drop(state);
        self.record(Event::Failure, &format!("{round}{}", at_call(newest)));
    }

    /// Notes that the present fault is about to be undone, or just was. The recovery follows.
    pub(super) fn undo_fault(&self, round: &Round) {
        let mut state = self.0.state.lock();
        let newest = state.newest_call().unwrap_or(0);
        let count = state.calls.as_ref().map(|calls| calls.begun - calls.ended_before_fault);
        state.calls_by_fault.extend(count.map(|count| (round.to_string(), count)));
        if let Some(fault) = state.faults.last_mut() {
            (fault.calls, fault.undone) = (*fault.calls.start()..=newest, Some(Instant::now()));
        }
    }

    pub(super) fn end_fault(&self) {
        let mut state = self.0.state.lock();
        let newest = state.newest_call();
        if let Some(fault) = state.faults.last_mut() {
            fault.ended = Some(Instant::now());
        }
        drop(state);
        self.record(Event::Recovery, &format!("recovered{}", at_call(newest)));
    }

    pub(super) fn note_situation(&self, situation: Situation) {
        let is_new = self.0.state.lock().situations.insert(situation);
        if is_new {
            self.note(situation);
        }
    }

    /// Sums the last schedule up, which was `meant` to bring these situations about. If it is the default schedule, and
    /// has reached few of them, that is a warning.
    pub(super) fn report(&self, meant: &[Situation], is_default: bool) {
        let occurred = self.situations();
        let calls_by_fault = self.0.state.lock().calls_by_fault.clone();
        for (fault, count) in calls_by_fault {
            self.record(Event::Report, &format!("{count:>6} calls during: {fault}"));
        }
        for situation in meant {
            let verdict = if occurred.contains(situation) { "reached:    " } else { "not reached:" };
            self.record(Event::Report, &format!("{verdict} {situation}"));
        }
        if is_default && occurred.len() <= FEW_SITUATIONS {
            let share = format!("{} of {} situations", occurred.len(), meant.len());
            let advice = "keep all copies busy with concurrent calls";
            self.record(Event::Warning, &format!("the run has reached only {share}, so it shows little; {advice}"));
        }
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

/// A default schedule gives a warning if it reaches at most this number of situations.
const FEW_SITUATIONS: usize = 2;

/// The word after the date with which an event is marked in the log of a process.
pub(crate) const LOG_MARK: &str = "CHAOS";
