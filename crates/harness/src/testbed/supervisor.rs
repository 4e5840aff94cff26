//! Decides whether the exit of a process fails the test, and otherwise restarts the process.
//!
//! Suppose that a test cuts a node off from the others, and the user's application on that node exits because it has
//! lost its leadership. That is correct behaviour: in production, systemd or Kubernetes would start it again. So the
//! exit is *excused*, and the application is restarted. The same exit in a healthy cluster fails the test.
//!
//! The code calls the user's application a *program*. It either embeds a node, or runs as a *sidecar* beside a *plain*
//! node, which is a `tenure node` process. Both are identified by the node's index. A fault *affects* a program if it
//! freezes it, disturbs its proxies, leaves it without a quorum, or stops a sidecar's node. An exit is excused if a
//! fault has affected the program within the last TTL of a session (`application_session()`).
//!
//! Start with `supervise`, which runs within an operation of the test. It calls `update_excuses`, `report_panics` to
//! search the programs' logs, and `supervise_program` to judge each exit. `supervise_unattended` does the same in the
//! background, where no error can be returned. An exit that the test has requested with SIGTERM is handled separately,
//! by `begin_shutdowns` and `await_shutdowns`.
//!
//! An exit is *noted* once it is in the timeline, the test's log of events. It is *reported* once the test has received
//! an error about it, or has requested it.
//!
//! # Invariants
//!
//! * A panic that ends the process, an uncaught assertion, an abort and a segmentation fault are never excused. Neither
//!   is an exit that follows a panic, because `main` may turn the panic of a spawned task into an ordinary error. A
//!   logged assertion counts as a panic.
//! * An excused failure is a warning, with the end of the program's log.
//! * A restart does not prolong an excuse, so a program that cannot start any more fails the test.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_platform::switches::Switch;

use super::Testbed;
use super::panics::{Finding, PanicSearch};
use crate::ProxyState;
use crate::chaos::{Event, Target as _};
use crate::child::Child;
use crate::processes::POLL;

/// The supervisor's knowledge of one node and its program.
#[derive(Debug, Default)]
pub(super) struct Supervision {
    /// The time until which an exit of the program is excused. It is cleared only when the program is seen running
    /// after that time, because the supervisor polls, and does not know exactly when a program has exited.
    excused_until: Option<Instant>,
    /// The time at which the program is restarted after an excused exit.
    restart_at: Option<Instant>,
    /// The time at which the program was last started again.
    restarted: Option<Instant>,
    /// True if the test has ordered the exit of the program, or has got an error about it.
    is_exit_reported: bool,
    /// True if the exit has been written to the timeline, the test's log of events.
    is_exit_noted: bool,
    /// The time at which a plain node, which is a `tenure node` without the user's program, is restarted.
    node_restart_at: Option<Instant>,
    /// The times at which that node has recently ended.
    node_ends: Vec<Instant>,
    /// The progress of the search for panic messages in the program's log.
    panic_search: PanicSearch,
    /// The keys of the warnings that were given, at most [`WARNINGS_MAX`].
    warnings: BTreeSet<String>,
    recent_panic: Option<RecentPanic>,
    shutdown: Option<Shutdown>,
}

/// The shutdown of a program that has got SIGTERM from the test. Only `await_shutdowns` judges its exit.
#[derive(Clone, Copy, Debug)]
struct Shutdown {
    /// True if a fault affected the program when it got the signal, which excuses an error exit. If a fault that had
    /// recently ended also excused it, a random schedule of faults would hardly ever notice such an error.
    was_affected: bool,
}

/// A panic of the current process that may still lead to its exit.
#[derive(Debug)]
struct RecentPanic {
    /// Words such as `a panic at src/main.rs:4:5`.
    description: String,
    /// The time after which a program that still runs has survived the panic. A fault that affects the program
    /// postpones this time, because it can delay the exit.
    survived_at: Instant,
}

impl Testbed {
    /// Returns the panic or the exit that must fail the test, and that no operation has reported.
    pub fn final_failure(&mut self) -> Option<String> {
        self.supervise_unattended();
        // A clean exit or a death by a signal is no error here, because the test may have asked the program to end, or
        // sent it that signal.
        let is_error = |status: ExitStatus| status.code().is_some() && !is_clean(status);
        let exit = (0..self.supervised.len()).find_map(|index| {
            let status = self.unreported_exit(index)?;
            let error = is_error(status).then(|| format!("has ended by itself ({status})"));
            let what = self.describe_crash(index).or(error)?;
            Some(self.with_log(index, &what))
        });
        // `self.panic` is the first panic that must fail the test; `report_panics` sets it.
        self.panic.take().or(exit)
    }

    /// Like `supervise`, for the background, where no operation of the test can receive an error. Restarts the programs
    /// that have exited because of a fault. Any other exit is noted, and fails the next operation.
    pub fn supervise_unattended(&mut self) {
        self.update_excuses();
        for index in 0..self.supervised.len() {
            self.report_panics(index);
            // An exit that would fail the test is only noted here. After any other exit, `supervise_program` restarts
            // the program. Neither call does anything if the program still runs.
            let would_fail_test =
                self.describe_crash(index).is_some() || self.supervised[index].excused_until.is_none();
            if would_fail_test {
                self.note_missed_exit(index);
            } else if !self.supervised[index].is_exit_reported
                && let Err(error) = self.supervise_program(index)
            {
                self.timeline.record(Event::Failure, &error.message);
            }
        }
    }

    /// Notes the exit of a program in the timeline, unless it is known already.
    pub(super) fn note_missed_exit(&mut self, index: usize) {
        if let Some(status) = self.unreported_exit(index)
            && !std::mem::replace(&mut self.supervised[index].is_exit_noted, true)
        {
            self.note_exit(index, "has ended", status);
        }
    }

    /// Writes an exit to the timeline, as a warning unless it is clean. A program that cannot start during a fault
    /// exits again and again with the same last line, which gives only one warning.
    fn note_exit(&mut self, index: usize, how: &str, status: ExitStatus) {
        let what = format!("{how} ({status})");
        let last_line = self.program(index).and_then(|child| child.last_lines().pop()).unwrap_or_default();
        if is_clean(status) || !self.warn_once(index, &what, format!("{what} {last_line}")) {
            self.timeline.record(Event::Failure, &format!("{} {what}", self.program_name(index)));
        }
    }

    /// Gives a warning about a program, with the end of its log. Returns false instead if one with this key was given.
    fn warn_once(&mut self, index: usize, what: &str, key: String) -> bool {
        let warnings = &mut self.supervised[index].warnings;
        let is_new = warnings.len() < WARNINGS_MAX && warnings.insert(key);
        if is_new {
            let warning = self.with_log(index, what);
            self.timeline.record(Event::Warning, &warning);
        }
        is_new
    }

    /// Returns the exit status of a program that has exited, unless the test knows of it or a restart is pending.
    fn unreported_exit(&mut self, index: usize) -> Option<ExitStatus> {
        let is_known = self.is_restarting(index) || self.supervised[index].is_exit_reported;
        self.program(index)?.ended().filter(|_| !is_known)
    }

    /// Returns the description of a program's exit if it is a crash, which no fault excuses.
    fn describe_crash(&mut self, index: usize) -> Option<String> {
        let status = self.program(index)?.ended()?;
        // The log is complete only after the exit.
        self.report_panics(index);
        match &self.supervised[index].recent_panic {
            // Without an exit code, a signal has ended the program, and the test may have sent it.
            Some(RecentPanic { description, .. }) if status.code().is_some() => {
                Some(format!("has crashed ({status}) after {description}"))
            }
            _ => is_crash(status).then(|| format!("has crashed ({status})")),
        }
    }

    /// Begins to supervise the nodes that were added since the last call. Later events of the timeline are also written
    /// to their logs.
    pub(super) fn supervise_new_nodes(&mut self) {
        for index in self.supervised.len()..self.processes.len() {
            self.timeline.mark_in(self.processes.log(index));
            self.supervised.push(Supervision::default());
        }
    }

    /// Runs `change`, which begins or ends a fault. The programs that are affected before or after the change are
    /// excused.
    pub(super) fn changing<T>(&mut self, change: impl FnOnce(&mut Self) -> T) -> T {
        self.update_excuses();
        let outcome = change(self);
        self.update_excuses();
        outcome
    }

    /// Restarts the processes that have exited because of a fault, and fails for any other exit.
    pub(super) fn supervise(&mut self) -> Result<(), Diagnostic> {
        self.update_excuses();
        for index in 0..self.supervised.len() {
            self.report_panics(index);
            self.supervise_program(index)?;
            // Without an embedding application, the nodes are plain nodes, which are supervised separately.
            if self.processes.settings.application.is_none() {
                self.supervise_node(index)?;
            }
        }
        self.panic.take().map_or(Ok(()), |panic| Err(Diagnostic::new(Code::Fatal, panic)))
    }

    /// Sends SIGTERM to the programs of these nodes, unless they have ended or are shutting down already.
    pub(super) fn begin_shutdowns(&mut self, nodes: &[usize]) {
        let mut nodes = nodes.to_vec();
        nodes.retain(|&index| {
            !self.is_shutting_down(index) && self.program(index).is_some_and(|child| child.ended().is_none())
        });
        for &index in &nodes {
            let shutdown = Shutdown { was_affected: self.is_affected(index) };
            self.supervised[index].shutdown = Some(shutdown);
        }
        // Unfreeze all programs before the first signal. `resume` also looks for exits. After SIGTERM, it could find a
        // dead wrapper, such as `sh -c`, and kill the real program behind it in the middle of its shutdown.
        nodes.iter().for_each(|&index| self.resume(index));
        for index in nodes {
            self.report_panics(index);
            // Only a panic after the signal counts as a panic during the shutdown.
            self.supervised[index].recent_panic = None;
            self.program(index).into_iter().for_each(Child::terminate);
            self.supervised[index].is_exit_reported = true;
        }
    }

    /// Waits until those programs of these nodes that are shutting down have ended. Fails if one hangs, panics or
    /// fails. If this is cancelled, the next call still returns the verdict.
    pub(super) async fn await_shutdowns(&mut self, nodes: &[usize]) -> Result<(), Diagnostic> {
        let (began, mut verdict) = (Instant::now(), Ok(()));
        for &index in nodes {
            let Some(Shutdown { was_affected }) = self.supervised[index].shutdown else { continue };
            // Wait for the exit. If the process is only a wrapper, `ended_with_group` also waits for the real program.
            // `None` means that the time has run out.
            let status = loop {
                match self.program(index).and_then(Child::ended_with_group) {
                    None if began.elapsed() < self.rules.timeout => tokio::time::sleep(POLL).await,
                    status => break status,
                }
            };

            // Judge the exit. The verdict keeps the first failure.
            self.report_panics(index);
            let panic = self.supervised[index].recent_panic.as_ref();
            let is_excused = |status| was_affected && !is_crash(status);
            let failure = match status {
                None => Some(format!("has not exited within {:?} after SIGTERM", self.rules.timeout)),
                Some(status) if !is_clean(status) && !is_excused(status) => {
                    Some(format!("has failed during its shutdown ({status})"))
                }
                Some(_) => panic.map(|panic| format!("has logged {} during its shutdown", panic.description)),
            };
            if let Some(what) = failure {
                let error = self.failure(index, &what);
                self.timeline.record(Event::Failure, &error.message);
                verdict = verdict.and(Err(error));
            } else if let Some(status) = status.filter(|status| !is_clean(*status)) {
                self.note_exit(index, "has failed to shut down during a fault", status);
            }

            if self.program(index).is_some_and(|child| child.is_wrapper) {
                let name = self.program_name(index);
                self.timeline
                    .note(format_args!("{name} may have a wrapper that hides its exit status; start it with `exec`"));
            }
            self.program(index).into_iter().for_each(Child::kill);
        }
        verdict
    }

    /// Resets the supervision of a node's program after the test has stopped it, so that the next process starts fresh.
    pub(super) fn forget_program(&mut self, index: usize) {
        self.sidecars.get_mut(index).into_iter().for_each(|sidecar| sidecar.child = None);
        // The last panics of this process must not be blamed on the next process.
        self.report_panics(index);
        let supervised = &mut self.supervised[index];
        (supervised.recent_panic, supervised.shutdown) = (None, None);
        (supervised.excused_until, supervised.restart_at, supervised.node_restart_at) = (None, None, None);
        (supervised.is_exit_reported, supervised.is_exit_noted) = (false, false);
    }

    /// Returns true if a node, once it runs, reaches a majority of the voters.
    pub(super) fn has_quorum(&self, index: usize) -> bool {
        let running = self.running();
        let is_reached = |other: &usize| {
            *other == index || (running.contains(other) && !self.processes.nodes[index].unreachable.contains(other))
        };
        self.voters.iter().copied().filter(is_reached).count() > self.voters.len() / 2
    }

    /// Returns true if the program of a node has exited, and is about to be restarted.
    pub(super) fn is_restarting(&self, index: usize) -> bool {
        self.supervised[index].restart_at.is_some()
    }

    /// Returns true if the program of a node has got SIGTERM, and the test has not finished stopping it.
    pub(super) fn is_shutting_down(&self, index: usize) -> bool {
        self.supervised[index].shutdown.is_some()
    }

    /// Notes that the program of a node has been started again.
    pub(super) fn note_start(&mut self, index: usize) {
        self.last_start = Some(Instant::now());
        self.supervised[index].restarted = self.last_start;
    }

    /// Returns true if the test must keep watching a program before it can trust it: the program is still excused, or
    /// was restarted less than a session's TTL ago. Otherwise a program that always exits soon after its start could
    /// pass the test, because only its excused exits would be seen.
    ///
    /// A program that a fault still affects is left out, because its excuse does not end.
    pub(super) fn is_on_probation(&mut self, index: usize) -> bool {
        let Supervision { excused_until, restarted, .. } = self.supervised[index];
        let is_young = restarted.is_some_and(|at| at.elapsed() < self.rules.profile.application_session());
        (excused_until.is_some() || is_young) && self.program(index).is_some() && !self.is_affected(index)
    }

    /// Returns true if a plain node has ended, and is not restarted.
    pub(super) fn is_left_down(&self, index: usize) -> bool {
        !self.rules.restarts_nodes && self.supervised[index].node_restart_at.is_some()
    }

    /// Returns true if a fault currently affects the program of a node.
    fn is_affected(&mut self, index: usize) -> bool {
        let has_broken_proxies = *self.wiring(index).proxy_state.borrow() != ProxyState::Open;
        let has_lost_its_node = !self.sidecars.is_empty() && !self.processes.is_alive(index);
        let is_cut_off = !self.has_quorum(index) || self.switches(index).get(Switch::HoldResponses).is_some();
        self.processes.is_paused(index) || is_cut_off || has_broken_proxies || has_lost_its_node
    }

    /// Extends the excuse of each affected program, and clears the expired excuses of running programs. A recent panic
    /// is extended and cleared in the same way.
    fn update_excuses(&mut self) {
        let now = Instant::now();
        let extended = now + self.rules.profile.application_session();
        for index in 0..self.supervised.len() {
            let is_affected = self.is_affected(index);
            let has_exited = self.program(index).and_then(Child::ended).is_some();
            let Supervision { excused_until, recent_panic, .. } = &mut self.supervised[index];
            // An exit is not excused by a fault that has begun after it. So a program that has exited can only keep an
            // excuse that it has already.
            if is_affected && (!has_exited || excused_until.is_some()) {
                *excused_until = Some(extended);
                if let Some(panic) = recent_panic {
                    panic.survived_at = extended;
                }
            } else if !has_exited {
                excused_until.take_if(|until| *until < now);
                recent_panic.take_if(|panic| panic.survived_at < now);
            }
        }
    }

    /// Handles the exit of a program, if it has exited: restarts it after a delay if it is excused, and fails
    /// otherwise.
    fn supervise_program(&mut self, index: usize) -> Result<(), Diagnostic> {
        if self.is_shutting_down(index) {
            return Ok(());
        }
        let Some(status) = self.program(index).and_then(Child::ended) else { return Ok(()) };
        let (name, now) = (self.program_name(index), Instant::now());
        let crash = self.describe_crash(index);

        // A crash or an exit without an excuse fails the test. The returned error reports that exit.
        self.supervised[index].is_exit_reported = crash.is_some() || self.supervised[index].excused_until.is_none();
        if let Some(what) = crash {
            return Err(self.failure(index, &what));
        } else if self.supervised[index].excused_until.is_none() {
            return Err(self.failure(index, &format!("has exited by itself ({status})")));
        }

        // The exit is excused. The first call that sees it schedules the restart, and a later call performs it.
        if !self.is_restarting(index) {
            self.note_exit(index, "has exited because of the fault", status);
        }
        let restart_at = *self.supervised[index].restart_at.get_or_insert(now + PROGRAM_RESTART_AFTER);
        if now >= restart_at && !self.processes.is_paused(index) {
            let supervised = &mut self.supervised[index];
            supervised.restart_at = None;
            supervised.excused_until.take_if(|until| *until < now);
            match self.sidecars.get_mut(index) {
                Some(sidecar) => sidecar.start()?,
                None => self.processes.restart(index)?,
            }
            self.note_start(index);
            self.timeline.record(Event::Recovery, &format!("{name} started again"));
        }
        Ok(())
    }

    /// Restarts a `tenure node` that has ended, for example because the user of `tenure dev` has killed it.
    fn supervise_node(&mut self, index: usize) -> Result<(), Diagnostic> {
        let Some((status, log)) = self.processes.ended(index) else { return Ok(()) };
        let (label, now) = (self.processes.label(index).to_owned(), Instant::now());
        let Supervision { node_restart_at, node_ends, .. } = &mut self.supervised[index];
        // The first call that sees the exit counts it, and schedules the restart.
        let restart_at = *node_restart_at.get_or_insert_with(|| {
            self.timeline.record(Event::Failure, &format!("{label} ended ({status})"));
            node_ends.retain(|at| at.elapsed() < NODE_RESTART_WINDOW);
            node_ends.push(now);
            now + NODE_RESTART_AFTER
        });
        if self.rules.restarts_nodes && node_ends.len() > NODE_RESTARTS_MAX {
            let why = format!("{label} ended more than {NODE_RESTARTS_MAX} times within a minute");
            return Err(log.into_iter().fold(Diagnostic::new(Code::Fatal, why), Diagnostic::cause));
        }
        if self.rules.restarts_nodes && now >= restart_at && !self.processes.is_paused(index) {
            *node_restart_at = None;
            self.processes.restart(index)?;
            let pid = self.processes.pid(index).unwrap_or(0);
            self.timeline.record(Event::Recovery, &format!("{label} started again, pid {pid}"));
        }
        Ok(())
    }

    /// Searches the log of a program for new failures, and warns of each. The last panic becomes the `recent_panic`. If
    /// a failure must fail the test, `self.panic` keeps it for the next operation.
    fn report_panics(&mut self, index: usize) {
        if !self.has_program() {
            return;
        }
        let log = self.program_log(index);
        // The test may have removed the log.
        for finding in self.supervised[index].panic_search.find_new(&log).unwrap_or_default() {
            let (what, description) = match &finding {
                Finding::Panic(place) => (format!("has panicked {place}"), Some(format!("a panic {place}"))),
                Finding::UncaughtAssertion(line) | Finding::Assertion(line) => {
                    (format!("has failed an assertion, {line}"), Some(format!("the failed assertion {line}")))
                }
                Finding::DeadThread(line) => (format!("has lost a thread to {line}"), None),
            };
            let is_fatal = matches!(finding, Finding::UncaughtAssertion(_))
                || (self.rules.fails_on_panic && description.is_some());
            self.warn_once(index, &what, what.clone());
            if is_fatal && self.panic.is_none() {
                self.panic = Some(self.with_log(index, &what));
            }
            if let Some(description) = description {
                let survived_at = Instant::now() + self.rules.profile.application_session();
                self.supervised[index].recent_panic = Some(RecentPanic { description, survived_at });
            }
        }
    }
}

/// Returns true for the ways in which a program ends properly after SIGTERM. A shell and the JVM add 128 to the signal.
fn is_clean(status: ExitStatus) -> bool {
    let sigterm = Signal::SIGTERM as i32;
    status.success() || status.signal() == Some(sigterm) || status.code() == Some(128 + sigterm)
}

/// Returns true if a program has ended by a panic, an abort or an illegal operation.
fn is_crash(status: ExitStatus) -> bool {
    let signal = status.signal().or(status.code().and_then(|code| code.checked_sub(128)));
    let crashes = [Signal::SIGABRT, Signal::SIGSEGV, Signal::SIGBUS, Signal::SIGILL, Signal::SIGFPE, Signal::SIGTRAP];
    status.code() == Some(PANIC_STATUS) || crashes.iter().any(|crash| signal == Some(*crash as i32))
}

/// The exit status of a Rust program whose main thread has panicked.
const PANIC_STATUS: i32 = 101;

/// The maximum number of warnings about the program of one node. Further exits are ordinary lines of the timeline.
const WARNINGS_MAX: usize = 32;

/// The pause before a program is restarted, which keeps one that cannot start during a fault from spinning.
const PROGRAM_RESTART_AFTER: Duration = Duration::from_secs(1);

/// The pause before a plain node is restarted: long enough to see in another terminal that the cluster works without
/// it.
const NODE_RESTART_AFTER: Duration = Duration::from_secs(2);

/// A plain node that ends more than `NODE_RESTARTS_MAX` times within this period fails the test.
const NODE_RESTART_WINDOW: Duration = Duration::from_mins(1);
const NODE_RESTARTS_MAX: usize = 10;
