//! Keeps the nodes of `tenure dev` running, and prints each change of the master.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use api::cluster::status;
use api::diagnostic::{Code, Diagnostic};
use api::types::Master;
use cli::shell::context::Context;
use cli::shell::output::{Output, Paint};
use harness::Processes;

use super::LOOK_EVERY;

/// The cluster, and what was printed about it.
pub(super) struct Supervisor<'a> {
    pub(super) processes: &'a mut Processes,
    pub(super) output: &'a Output,
    context: &'a Context,
    no_restart: bool,
    /// The epoch of the last master that was printed.
    epoch: u64,
    /// The times at which each node has recently ended by itself.
    ends: Vec<Vec<Instant>>,
    /// True for each node whose end was printed, until it runs again.
    is_reported: Vec<bool>,
}

impl<'a> Supervisor<'a> {
    pub(super) async fn new(
        processes: &'a mut Processes,
        context: &'a Context,
        no_restart: bool,
        output: &'a Output,
    ) -> Self {
        let (epoch, nodes) = (master(processes).await.map_or(0, |(_, epoch)| epoch), processes.len());
        let (ends, is_reported) = (vec![Vec::new(); nodes], vec![false; nodes]);
        Self { processes, output, context, no_restart, epoch, ends, is_reported }
    }

    /// Watches the cluster until a node cannot be started, or ends too often. Cancellation safe.
    pub(super) async fn watch(&mut self) -> Result<Infallible, Diagnostic> {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            self.context.keep();
            if let Some((label, epoch)) = master(self.processes).await.filter(|(_, epoch)| *epoch > self.epoch) {
                self.output.note(format!("{} {label} is master, epoch {epoch}", self.output.symbol("★")));
                self.epoch = epoch;
            }
            for index in 0..self.processes.len() {
                self.restart_if_ended(index)?;
            }
        }
    }

    /// Watches the cluster until this future has ended, and returns its output.
    pub(super) async fn watch_until<T>(&mut self, future: impl Future<Output = T>) -> Result<T, Diagnostic> {
        tokio::select! {
            Err(error) = self.watch() => Err(error),
            output = future => Ok(output),
        }
    }

    /// Prints an event after a symbol.
    pub(super) fn note(&self, paint: Paint, symbol: &'static str, event: &str) {
        self.output.note(format!("{} {event}", self.output.paint_err(paint, self.output.symbol(symbol))));
    }

    fn restart_if_ended(&mut self, index: usize) -> Result<(), Diagnostic> {
        let Some((status, log)) = self.processes.ended(index) else {
            self.is_reported[index] = false;
            return Ok(());
        };
        let label = self.processes.label(index).to_owned();
        if !std::mem::replace(&mut self.is_reported[index], true) {
            self.note(Paint::Bad, "✕", &format!("{label} ended ({status})"));
            self.ends[index].retain(|at| at.elapsed() < RESTART_WINDOW);
            self.ends[index].push(Instant::now());
        }
        if self.no_restart {
            return Ok(());
        }
        if self.ends[index].len() > RESTARTS_MAX {
            let why = format!("{label} ended more than {RESTARTS_MAX} times within a minute");
            return Err(log.into_iter().fold(Diagnostic::new(Code::Fatal, why), Diagnostic::cause));
        }
        if self.ends[index].last().is_none_or(|at| at.elapsed() >= RESTART_AFTER) {
            self.processes.restart(index)?;
            self.is_reported[index] = false;
            let pid = self.processes.pid(index).unwrap_or(0);
            self.note(Paint::Odd, "↻", &format!("{label} started again, pid {pid}"));
        }
        Ok(())
    }
}

/// Returns the label and the epoch of the master, from the first node that hears one.
async fn master(processes: &Processes) -> Option<(String, u64)> {
    for index in (0..processes.len()).filter(|index| !processes.is_paused(*index)) {
        if let Some(master) = processes.get::<Master>(index, &status::MASTER.path(())).await
            && master.master_is_fresh
        {
            return Some((master.master_label, master.epoch));
        }
    }
    None
}

/// Pause before a node is restarted: long enough to see in another terminal that the cluster works without it.
const RESTART_AFTER: Duration = Duration::from_secs(2);

const RESTART_WINDOW: Duration = Duration::from_secs(60);

const RESTARTS_MAX: usize = 10;
