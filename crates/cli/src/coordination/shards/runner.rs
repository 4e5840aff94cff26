//! The command of one shard: its start under a guardian, its restarts and its end. A *guardian* is the helper process
//! that supervises one command, and kills it before the session expires.
//!
//! `tenure shards` (see `holder.rs`) calls `ShardRunner::run` for each shard that it is granted, and steers it with
//! *orders* of the type `RunnerCommand`. A *command* here is always the user's program.
//!
//! # Invariants
//!
//! * A command starts again only after all processes of its last run have ended.
//! * If a guardian is killed, the commands of all shards end. The processes that it has supervised become children of
//!   this process. This process must kill them, but cannot tell them from its other children.

use std::ffi::OsString;
use std::pin::pin;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::backoff::Backoff;
use tokio::sync::{Semaphore, broadcast, watch};
use tokio::time::{sleep, timeout};

use crate::coordination::guardian::{GuardedCommand, GuardedEnd, GuardianWatch, Variable};
use crate::coordination::held_session::{HeldSession, LOST_HINT};
use crate::coordination::sentinel::Sentinel;
use crate::shell::output::Output;

/// The settings and resources that the commands of all shards share.
pub(super) struct ShardRunner<'a> {
    set: &'a str,
    pub(super) session: &'a HeldSession,
    command: &'a [OsString],
    count: u32,
    grace: Duration,
    pub(super) output: &'a Output,
    /// A helper process that lives as long as any guardian. The local node ends a session when its processes have
    /// ended, but watches only a few of them, so it watches this one in place of all guardians.
    sentinel: Sentinel,
    /// Limits the number of commands that start concurrently.
    starts: Semaphore,
    signals: broadcast::Sender<Signal>,
}

/// An order for the command of a shard. Each order is stricter than the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RunnerCommand {
    /// Run, and start again after an end.
    Run,
    /// Stop within the grace period.
    Stop,
    /// Stop immediately.
    Kill,
}

/// The latest order for one shard.
type Orders = watch::Receiver<RunnerCommand>;

impl<'a> ShardRunner<'a> {
    /// Prepares to run a command for shards of a set that has `count` of them.
    pub(super) fn new(
        set: &'a str,
        session: &'a mut HeldSession,
        command: &'a [OsString],
        count: u32,
        grace: Duration,
        output: &'a Output,
    ) -> Result<Self, Diagnostic> {
        let sentinel = Sentinel::start(session.watched())
            .map_err(|error| Diagnostic::new(Code::Internal, format!("cannot start a process: {error}")))?;
        let (starts, signals) = (Semaphore::new(CONCURRENT_STARTS), broadcast::Sender::new(SIGNALS_MAX));
        Ok(Self { set, session, command, count, grace, output, sentinel, starts, signals })
    }

    /// Returns the error for a member that has lost its shards.
    pub(super) fn lost(&self, why: &str) -> Diagnostic {
        let what =
            format!("the shards of `{}` were lost, and their commands were stopped: {why}", self.set.escape_debug());
        Diagnostic::new(Code::Lost, what).hint(LOST_HINT)
    }

    /// Sends a signal to all commands.
    pub(super) fn pass_on(&self, signal: Signal) {
        let _ = self.signals.send(signal); // This fails if no command is running.
    }

    /// Keeps the command of a grant running until another order comes. Returns when all its processes have ended.
    pub(super) async fn run(&self, shard: u32, fence: u64, mut orders: Orders) -> Result<(), Diagnostic> {
        let note = |text: &str| self.output.note(format!("shard {shard}: {text}"));
        note(&format!("granted with fencing token {fence}"));
        let (environment, mut pause) = (self.environment(shard, fence), Duration::ZERO);
        while let Some(mut guarded) = self.start(&environment, &mut orders).await? {
            let began = Instant::now();
            let code = self.supervise(&mut guarded, &mut orders).await?;
            if *orders.borrow() != RunnerCommand::Run {
                break;
            }
            self.check_restart(&mut guarded)?;
            pause = next_pause(pause, began.elapsed());
            note(&format!("the command ended with exit code {code}; it starts again in {pause:?}"));
            let _ = timeout(pause, wait_for_order(&mut orders, RunnerCommand::Stop)).await;
        }
        note("stopped");
        Ok(())
    }

    fn environment(&self, shard: u32, fence: u64) -> [Variable; 4] {
        [
            ("TENURE_SHARD", Some(shard.to_string().into())),
            ("TENURE_SHARDS", Some(self.count.to_string().into())),
            ("TENURE_FENCE", Some(fence.to_string().into())),
            ("TENURE_SESSION", Some(self.session.id().into())),
        ]
    }

    /// Starts the command, unless the order to stop comes first.
    async fn start(&self, environment: &[Variable], orders: &mut Orders) -> Result<Option<GuardedCommand>, Diagnostic> {
        let _permit = tokio::select! {
            biased;
            () = wait_for_order(orders, RunnerCommand::Stop) => return Ok(None),
            permit = self.starts.acquire() => permit,
        };
        // The guardian gets the session's expiry, and the time that the command has between SIGTERM and SIGKILL.
        let deadline = (*self.session.until().borrow(), self.grace);
        GuardedCommand::start(self.command, environment, deadline, GuardianWatch::Through(&self.sentinel))
            .await
            .map(Some)
    }

    /// Passes renewals, signals and orders on to a command until it has ended. Returns its exit code.
    async fn supervise(&self, guarded: &mut GuardedCommand, orders: &mut Orders) -> Result<u8, Diagnostic> {
        // `until` is the time at which the session expires. The guardian needs each new value.
        let (mut until, mut signals) = (self.session.until(), self.signals.subscribe());
        // The session may have been renewed during the start.
        until.mark_changed();
        let (mut grace, mut is_stopping) = (pin!(sleep(self.grace)), false);
        let ended = loop {
            tokio::select! {
                ended = guarded.ended() => break ended?,
                Ok(()) = until.changed() => guarded.set_expiry(*until.borrow_and_update()),
                Ok(signal) = signals.recv() => guarded.forward(signal),
                // `Stop` begins the grace period. From then on, only `Kill` is news.
                () = wait_for_order(orders, if is_stopping { RunnerCommand::Kill } else { RunnerCommand::Stop }) => {
                    if *orders.borrow() == RunnerCommand::Kill {
                        break guarded.kill().await?;
                    }
                    guarded.signal_all(Signal::SIGTERM);
                    grace.set(sleep(self.grace));
                    is_stopping = true;
                }
                () = &mut grace, if is_stopping => break guarded.kill().await?,
            }
        };
        match ended {
            GuardedEnd::Guarded(code) => Ok(code),
            // The guardian itself was killed, so the command's processes may still be running.
            GuardedEnd::Unguarded => Err(self.lost("a process that supervises a command was killed")),
        }
    }

    /// Returns an error if a command that has ended without an order must not start again.
    fn check_restart(&self, guarded: &mut GuardedCommand) -> Result<(), Diagnostic> {
        // The guardian may have stopped the command because the session is about to expire.
        if self.session.ends_within(self.grace) {
            return Err(self.lost(self.session.end_reason()));
        }
        if guarded.has_failed_to_start() {
            let why = format!("cannot start `{}`", self.command[0].display());
            return Err(Diagnostic::new(Code::Usage, why).hint("check that the program exists and is executable"));
        }
        Ok(())
    }
}

/// Waits for this order or a stricter one.
async fn wait_for_order(orders: &mut Orders, least: RunnerCommand) {
    let _ = orders.wait_for(|order| *order >= least).await; // A closed channel counts as such an order.
}

/// Returns the pause before a command starts again.
fn next_pause(last: Duration, lifetime: Duration) -> Duration {
    if lifetime >= STABLE_AFTER { BACKOFF.first } else { BACKOFF.after(last) }
}

/// Time after which a command counts as running stably, so that its restart delay is reset.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// The delays before the restarts of a command.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));

/// Number of commands that start at the same time. Hundreds of starts would delay the renewals of the session.
const CONCURRENT_STARTS: usize = 4;

/// Number of signals that may wait to be passed on.
const SIGNALS_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_has_a_limit_and_is_short_again_after_a_steady_run() {
        assert_eq!(next_pause(BACKOFF.longest, Duration::ZERO), BACKOFF.longest);
        assert_eq!(next_pause(BACKOFF.longest, STABLE_AFTER), BACKOFF.first);
    }
}
