//! Faults that the demo causes on purpose, and their consequences.
//!
//! Each task of the demo renders one *frame* of a picture. Meanwhile, `kill` crashes the master to show that its tasks
//! move to other nodes. `pause` freezes the master to show that the cluster refuses a *late result*, the result of an
//! attempt that it has already replaced. A `Reign` is one master in one epoch, and a node *holds* the tasks that it is
//! running.
//!
//! # Invariants
//!
//! * Two faults never overlap. The second one waits until the node of the first is back, so that there is always a
//!   quorum.
//! * A master is paused only while it runs a frame, because only then can it send a late result.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{TaskEvent, TaskEventKind, millis};
use tenure_cli::shell::output::Paint;
use tenure_harness::Processes;
use tenure_render::FRAMES;
use tokio::sync::watch;

use super::job::{self, JobProgress};
use super::node_poller::{NodePoller, Reign};
use super::screen::Screen;

/// A fault that the demo can cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum DemoFault {
    /// Kill the master with `kill -9` after 40 % of the frames, and restart it 3 s later
    Kill,
    /// Freeze the master with SIGSTOP after 75 % of the frames, and resume it 7 s later
    Pause,
    /// Inject no faults
    None,
}

/// A change of master that a fault caused.
#[derive(Clone, Debug)]
pub(super) struct Failover {
    pub(super) fault: DemoFault,
    pub(super) from: Reign,
    pub(super) to: Reign,
    /// Time from the fault until the next master was at work.
    pub(super) gap: Duration,
}

/// The late result that followed the pause, for the checks.
#[derive(Clone, Debug)]
pub(super) struct Late {
    /// The task whose late result was refused, and the text of the event.
    pub(super) task: String,
    pub(super) text: String,
}

/// Access to the cluster for causing faults.
pub(super) struct FaultInjector<'a> {
    pub(super) processes: &'a mut Processes,
    /// The poller that finds out which node is the master.
    pub(super) watch: &'a NodePoller,
    /// The progress of the job: its unfinished tasks, and the number of finished ones.
    pub(super) open: watch::Receiver<JobProgress>,
}

impl Failover {
    pub(super) fn to_json(&self, label: impl Fn(usize) -> String) -> Value {
        json!({
            "fault": match self.fault {
                DemoFault::Kill => "kill",
                DemoFault::Pause => "pause",
                DemoFault::None => "none",
            },
            "from": label(self.from.index),
            "from_epoch": self.from.epoch,
            "to": label(self.to.index),
            "to_epoch": self.to.epoch,
            "gap_ms": millis(self.gap),
        })
    }
}

impl FaultInjector<'_> {
    /// Waits until this many frames are done.
    pub(super) async fn until(&mut self, frames: u32) -> Result<(), Diagnostic> {
        self.open.wait_for(|open| open.ended >= frames).await.map(drop).map_err(|_| aborted("the job ended early"))
    }

    /// Kills the master and starts it again. Returns when the node is back.
    pub(super) async fn kill(&mut self, screen: &Screen<'_>) -> Result<Failover, Diagnostic> {
        let from = self.master()?;
        let label = self.processes.label(from.index).to_owned();
        let held = self.held(&from).await?;
        screen.event(Paint::Bad, "✕", &format!("kill -9 {label} (master, epoch {}) — on purpose", from.epoch));
        let at = Instant::now();
        self.processes.kill(from.index);
        let failover = self.failover(DemoFault::Kill, from, at, screen).await?;
        if !held.is_empty() && self.await_redispatch(&failover.from, &held, at).await? {
            screen.event(Paint::Odd, "↻", &format!("tasks of {label} assigned to other nodes: {}", held.join(", ")));
        }
        tokio::time::sleep(RESTART_AFTER.saturating_sub(at.elapsed())).await;
        self.processes.restart(failover.from.index)?;
        screen.event(Paint::Odd, "↻", &format!("{label} restarted with its data"));
        self.processes.ready(TIMEOUT).await?;
        screen.event(Paint::Good, "●", &format!("{label} is ready again"));
        Ok(failover)
    }

    /// Freezes the master while it runs a frame, and continues it later. Returns when its late result was refused.
    pub(super) async fn pause(&mut self, screen: &Screen<'_>) -> Result<(Failover, Late), Diagnostic> {
        for _ in 0..PAUSE_TRIES {
            let from = self.until_master_renders().await?;
            let label = self.processes.label(from.index).to_owned();
            let words = format!("pause {label} (master, epoch {}) for {} s — on purpose", from.epoch, PAUSE.as_secs());
            screen.event(Paint::Bad, "✕", &words);
            let at = Instant::now();
            self.processes.pause(from.index);
            let failover = self.failover(DemoFault::Pause, from, at, screen).await?;
            // The frame may have been recorded just before the pause. Then this pause leads to no late result.
            let held = self.held(&failover.from).await?;
            if held.is_empty() {
                screen.event(Paint::Dim, "·", &format!("{label} had already finished its frame: trying again"));
                self.processes.resume(failover.from.index);
                self.processes.ready(TIMEOUT).await?;
                continue;
            }
            tokio::time::sleep(PAUSE.saturating_sub(at.elapsed())).await;
            self.processes.resume(failover.from.index);
            screen.event(
                Paint::Odd,
                "●",
                &format!("{label} resumes as the old master of epoch {}", failover.from.epoch),
            );
            let late = self.refused(&failover.from, &held).await?;
            screen.event(Paint::Good, "⊘", &format!("late result of {label} refused: {}", late.text));
            return Ok((failover, late));
        }
        Err(aborted("the master was paused several times, but never while it rendered a frame"))
    }

    fn master(&self) -> Result<Reign, Diagnostic> {
        self.watch.now().ok_or_else(|| Diagnostic::new(Code::NoQuorum, "no node reports that it is the master"))
    }

    /// Waits until another master has replaced `from`, and prints it. The fault began `at` the given time.
    async fn failover(
        &self,
        fault: DemoFault,
        from: Reign,
        at: Instant,
        screen: &Screen<'_>,
    ) -> Result<Failover, Diagnostic> {
        let to = tokio::time::timeout(TIMEOUT, self.watch.after(from.epoch)).await.map_err(|_| {
            Diagnostic::new(Code::NoQuorum, format!("no new master after {} s", TIMEOUT.as_secs()))
                .hint("see the logs of the nodes")
        })?;
        let gap = to.since.saturating_duration_since(at);
        let text = format!(
            "{} is the new master (epoch {}), after {:.1} s without a master",
            self.processes.label(to.index),
            to.epoch,
            gap.as_secs_f64()
        );
        screen.event(Paint::Good, "★", &text);
        Ok(Failover { fault, from, to, gap })
    }

    /// Waits until the master runs a frame, and returns the master of that moment.
    async fn until_master_renders(&self) -> Result<Reign, Diagnostic> {
        loop {
            let reign = self.master()?;
            if !self.held(&reign).await?.is_empty() {
                return Ok(reign);
            }
            if self.open.borrow().ended >= FRAMES {
                return Err(aborted("all frames were done before the master could be paused"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the unfinished tasks that this node runs, as the other nodes know it.
    async fn held(&self, reign: &Reign) -> Result<Vec<String>, Diagnostic> {
        let open = self.open.borrow().tasks.clone();
        job::held(&self.others(reign.index), &open, &reign.node).await
    }

    /// Waits until all these tasks of a dead node were dispatched to other nodes. Returns false if that takes longer
    /// than the node stays dead: a task may have been recorded just before the node died.
    async fn await_redispatch(&self, from: &Reign, held: &[String], at: Instant) -> Result<bool, Diagnostic> {
        let cluster = self.others(from.index);
        while at.elapsed() < RESTART_AFTER {
            let mut have_all_moved = true;
            for task in held {
                let history = job::history(&cluster, task).await?;
                let last = history.iter().rev().find(|line| line.event == TaskEventKind::Assigned);
                have_all_moved &= last.is_some_and(|line| line.node.as_ref() != Some(&from.node));
            }
            if have_all_moved {
                return Ok(true);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }

    /// Waits until a late result of the paused node was refused for one of these tasks.
    async fn refused(&self, from: &Reign, held: &[String]) -> Result<Late, Diagnostic> {
        let cluster = self.others(from.index);
        let begin = Instant::now();
        while begin.elapsed() < TIMEOUT {
            for task in held {
                let history = job::history(&cluster, task).await?;
                if let Some(text) = refusal(task, &history, &from.node) {
                    return Ok(Late { task: task.clone(), text });
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let message = format!("no late result of {} was refused within {} s", held.join(", "), TIMEOUT.as_secs());
        Err(Diagnostic::new(Code::TaskFailed, message))
    }

    /// Returns a client for all nodes except the one with this index.
    fn others(&self, index: usize) -> Cluster {
        let nodes: BTreeSet<String> = (0..self.processes.len())
            .filter(|other| *other != index)
            .map(|other| self.processes.http(other).to_string())
            .collect();
        Cluster::new(nodes).timeout(job::TIMEOUT).patient()
    }
}

/// Returns a description if a late result of an attempt that ran on `node` was refused.
fn refusal(task: &str, history: &[TaskEvent], node: &str) -> Option<String> {
    let is_assigned = |line: &&TaskEvent| line.event == TaskEventKind::Assigned;
    let assigned_to_node = history.iter().filter(is_assigned).filter(|line| line.node.as_deref() == Some(node));
    let refused = history.iter().find(|line| {
        line.event == TaskEventKind::LateResultRefused
            && assigned_to_node.clone().any(|other| other.attempt == line.attempt)
    })?;
    let winner = history.iter().rev().find(is_assigned)?;
    Some(format!("attempt {task}#{} was replaced by {task}#{}", refused.attempt, winner.attempt))
}

fn aborted(why: &str) -> Diagnostic {
    Diagnostic::new(Code::TaskFailed, why)
}

const RESTART_AFTER: Duration = Duration::from_secs(3);

const PAUSE: Duration = Duration::from_secs(7);

const PAUSE_TRIES: u32 = 5;

/// Time limit for steps that should take two seconds, long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    fn history(refused_attempt: u32) -> Vec<TaskEvent> {
        let event = |event, attempt| TaskEvent { event, attempt, ..TaskEvent::default() };
        let assigned =
            |attempt, node: &str| TaskEvent { node: Some(node.to_owned()), ..event(TaskEventKind::Assigned, attempt) };
        vec![
            assigned(1, "a"),
            event(TaskEventKind::Released, 1),
            assigned(2, "b"),
            event(TaskEventKind::Done, 2),
            event(TaskEventKind::LateResultRefused, refused_attempt),
        ]
    }

    #[test]
    fn a_refusal_names_the_attempt_and_the_one_that_replaced_it() {
        assert_eq!(refusal("t3", &history(1), "a").as_deref(), Some("attempt t3#1 was replaced by t3#2"));
    }

    #[test]
    fn a_refusal_of_another_node_is_not_the_one_that_is_waited_for() {
        assert_eq!(refusal("t3", &history(2), "a"), None);
        assert_eq!(refusal("t3", &history(1)[..4], "a"), None);
    }
}
