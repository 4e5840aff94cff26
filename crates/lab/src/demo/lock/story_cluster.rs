//! The cluster of the demo `lock-is-not-enough`. It runs each *story*, one task whose worker is frozen at a chosen
//! moment, and prints what happens.
//!
//! A `Way` is one way to guard the side effect of the task. Each attempt runs a shell script that appends its progress
//! to a *journal* file, which the demo follows. The first attempt cannot end until the *gate* file exists, so the demo
//! has time to freeze its worker before the result is reported.
//!
//! There are two plots. In `delayed`, the worker is frozen after the side effect but before it reports its result, so a
//! second attempt runs on another node. In `reported`, it is frozen after the report, so nothing runs again. Both
//! return a `Story` with the number of side effects that have occurred.
//!
//! The script logs `BEGINS`, takes a lock (`LOCKS`), causes the side effect, and logs `UNLOCKS` just before it releases
//! the lock. It logs `ENDS` after the gate. Nodes are identified by their index in `Processes`, whose `https()` returns
//! their plain HTTP addresses.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use tenure_api::client::Cluster;
use tenure_api::cluster::{roster, status};
use tenure_api::coordination::rights;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::tasks::task;
use tenure_api::text::counted;
use tenure_api::types::{Member, NewTask, Role, TaskEventKind, TaskState, TransferTarget};
use tenure_cli::shell::output::{Output, Paint};
use tenure_harness::Processes;
use tenure_sdk::handler::exec;
use tenure_sdk::handler::exec::Exec;

use super::journal::{BEGINS, ENDS, JournalLine, LOCKS, SCRIPT, UNDER_LOCK, UNLOCKS};
use super::{Story, Way, failed};
use crate::demo::job::{self, TIMEOUT};
use crate::demo::screen::Screen;

/// The cluster of a story, and the output.
pub(super) struct StoryCluster<'a> {
    processes: &'a mut Processes,
    cluster: Cluster,
    screen: Screen<'a>,
    /// Number of lines of the journal that were printed.
    shown: usize,
}

impl<'a> StoryCluster<'a> {
    pub(super) fn new(processes: &'a mut Processes, output: &'a Output, is_shown: bool) -> Self {
        let cluster = Cluster::new(processes.https()).timeout(TIMEOUT).patient();
        Self { processes, cluster, screen: Screen::new(output, is_shown), shown: 0 }
    }

    /// Runs a task whose first worker does the work and is frozen before it reports.
    pub(super) async fn delayed(&mut self, way: &Way) -> Result<Story, Diagnostic> {
        self.introduce(way, "");

        // The first attempt causes the side effect, and waits at the gate. Its node is frozen there.
        let task = self.submit(way, "delayed").await?;
        let first_worker = self.await_grant(&task, 1).await?;
        self.await_journal(&task, 1, UNLOCKS, way).await?;
        self.move_master_away(first_worker).await?;
        self.freeze(first_worker, "before it reports the result");

        // The cluster gives up on that node, and a second attempt completes the task.
        self.await_grant(&task, 2).await?;
        self.await_journal(&task, 2, UNLOCKS, way).await?;
        self.await_done(&task).await?;

        // Only the node's process is frozen, and not its script. Let the script end, so that the node has a late result
        // when it wakes up.
        std::fs::write(self.file("gate", way), "")
            .map_err(|error| failed(format!("cannot create the gate file: {error}")))?;
        self.await_journal(&task, 1, ENDS, way).await?;
        tokio::time::sleep(SCRIPT_EXIT_TIME).await;
        self.wake(first_worker).await?;
        let words = if self.is_refused(&task).await? {
            format!("{} wakes up: its late result of {task}#1 is refused", self.processes.label(first_worker))
        } else {
            format!(
                "{} wakes up and sends no result, because {task}#1 was replaced",
                self.processes.label(first_worker)
            )
        };
        self.screen.event(Paint::Good, "⊘", &words);
        let earlier_effects = 0;
        self.report_outcome(way, &task, earlier_effects, way.lesson).await
    }

    /// Runs a task whose report reaches the quorum before its worker is frozen.
    pub(super) async fn reported(&mut self, way: &Way) -> Result<Story, Diagnostic> {
        let earlier_effects = self.effects(way).await?;
        self.introduce(way, " (now frozen after the report)");
        // `delayed` has already created the gate file of this way, so the first attempt does not wait.
        let task = self.submit(way, "reported").await?;
        let first_worker = self.await_grant(&task, 1).await?;
        self.await_journal(&task, 1, UNLOCKS, way).await?;
        self.await_done(&task).await?;
        self.move_master_away(first_worker).await?;
        self.freeze(first_worker, "after it has reported the result");
        self.await_declared_dead(first_worker).await?;
        self.screen.event(
            Paint::Good,
            "●",
            &format!(
                "the session of {} has ended, and the task does not run again",
                self.processes.label(first_worker)
            ),
        );
        self.wake(first_worker).await?;
        self.report_outcome(
            way,
            &task,
            earlier_effects,
            "Result and effect were recorded before the freeze, so the task does not run again.",
        )
        .await
    }

    fn introduce(&mut self, way: &Way, title_suffix: &str) {
        self.shown = self.journal(way).len();
        self.screen.line("");
        self.screen.line(&format!("One task with one side effect, protected by {}{title_suffix}", way.title));
        self.screen.line(&format!("  $ {}", way.effect));
    }

    /// Submits the script as a task, and returns its id. `name` is the plot, and becomes part of the idempotency key.
    async fn submit(&self, way: &Way, name: &str) -> Result<String, Diagnostic> {
        let program = std::env::current_exe().map_err(|error| failed(format!("cannot find this program: {error}")))?;
        let file = |name| self.file(name, way).display().to_string();
        // The part of the script that runs under the lock. It calls this binary wherever the shown effect says
        // `tenure`.
        let under_lock = UNDER_LOCK.replace("EFFECT", &way.effect.replace("tenure ", "\"$TENURE\" "));
        let env = [
            ("TENURE", program.display().to_string()),
            // The file to which a side effect outside the cluster appends a line.
            ("SINK", file("sink")),
            ("JOURNAL", file("journal")),
            ("GATE", file("gate")),
            ("LOCK", format!("demo/{}", way.name)),
            ("UNDER_LOCK", under_lock),
        ];
        let env = env.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        let exec = Exec { command: ["sh", "-c", SCRIPT].map(str::to_owned).to_vec(), env, ..Exec::default() };
        let once_key = Some(format!("{}-{name}", way.name));
        // No retries, because a failed attempt must not look like one that was replaced.
        let task = NewTask { retries: Some(0), once_key, ..NewTask::new(exec::KIND, &exec) };
        Ok(self.cluster.fetch(task::SUBMIT.request((), &task).repeatable()).await?.id)
    }

    /// Waits until this attempt of a task is granted, and returns the index of its worker.
    async fn await_grant(&self, task: &str, number: usize) -> Result<usize, Diagnostic> {
        let begin = Instant::now();
        while begin.elapsed() < TIMEOUT {
            if let Some(label) = self.workers(task).await?.get(number - 1) {
                self.screen.event(Paint::Odd, "→", &format!("attempt {task}#{number} is assigned to {label}"));
                let index = (0..self.processes.len()).find(|index| self.processes.label(*index) == label);
                return index.ok_or_else(|| failed(format!("{label} is not a node of this cluster")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(failed(format!("{task}#{number} was not granted within {} s", TIMEOUT.as_secs())))
    }

    /// Waits until the journal shows that an attempt has reached this point. Prints the new lines of the journal.
    async fn await_journal(&mut self, task: &str, number: usize, what: &str, way: &Way) -> Result<(), Diagnostic> {
        let begin = Instant::now();
        let attempt = format!("{task}#{number}");
        while begin.elapsed() < TIMEOUT {
            let journal = self.journal(way);
            for line in &journal[self.shown..] {
                self.screen.event(Paint::Dim, "·", &line.words());
            }
            self.shown = journal.len();
            if journal.iter().any(|line| line.attempt == attempt && line.what == what) {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let view = self.cluster.fetch(task::GET.document().at(task)).await?;
        let seconds = TIMEOUT.as_secs();
        Err(failed(format!("{attempt} did not reach the step `{what}` within {seconds} s: {}", view.json)))
    }

    async fn await_done(&self, task: &str) -> Result<(), Diagnostic> {
        let view = self.cluster.ended(task).await?;
        if view.state != TaskState::Done {
            let message = view.message.as_deref().unwrap_or_default();
            return Err(failed(format!("{task} is {:?}: {message:?}", view.state.as_str())));
        }
        self.screen.event(Paint::Good, "●", &format!("{task} is done"));
        Ok(())
    }

    /// Makes another node the master, if this one is.
    async fn move_master_away(&self, index: usize) -> Result<(), Diagnostic> {
        let status = self.processes.status(index).await;
        if status.is_none_or(|status| status.role != Role::Leader) {
            return Ok(());
        }
        let transfer_target = self.processes.label((index + 1) % self.processes.len());
        let target = TransferTarget { to: Some(transfer_target.to_owned()) };
        let request = roster::TRANSFER.request((), &target).waits(TIMEOUT);
        Cluster::new(self.processes.https()).send(request).await?;
        self.screen.event(
            Paint::Dim,
            "★",
            &format!("{transfer_target} becomes master first, so that only a worker is frozen"),
        );
        Ok(())
    }

    /// Freezes the process of a node, and directs further requests to the other nodes.
    fn freeze(&mut self, index: usize, when: &str) {
        let words = format!("{} is frozen {when} — on purpose", self.processes.label(index));
        self.screen.event(Paint::Bad, "✕", &words);
        self.processes.pause(index);
        let others = (0..self.processes.len()).filter(|other| *other != index);
        let others: Vec<String> = others.map(|other| self.processes.http(other).to_string()).collect();
        self.cluster = Cluster::new(others).timeout(TIMEOUT).patient();
    }

    /// Waits until the cluster no longer counts a frozen node as a worker.
    async fn await_declared_dead(&self, index: usize) -> Result<(), Diagnostic> {
        let begin = Instant::now();
        while begin.elapsed() < TIMEOUT {
            let answer = self.cluster.fetch(status::MEMBERS.at(())).await?;
            let works = |member: &Member| member.label == self.processes.label(index) && member.session.is_some();
            if !answer.members.iter().any(works) {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(failed(format!("{} is still a worker after {} s", self.processes.label(index), TIMEOUT.as_secs())))
    }

    async fn wake(&mut self, index: usize) -> Result<(), Diagnostic> {
        self.processes.resume(index);
        self.processes.ready(TIMEOUT).await?;
        self.cluster = Cluster::new(self.processes.https()).timeout(TIMEOUT).patient();
        Ok(())
    }

    /// Returns true if a late result of this task was refused. A worker that wakes up may also notice first that its
    /// lease has expired. It then sends no result.
    async fn is_refused(&self, task: &str) -> Result<bool, Diagnostic> {
        let begin = Instant::now();
        while begin.elapsed() < LATE_RESULT_TIMEOUT {
            let history = job::history(&self.cluster, task).await?;
            if history.iter().any(|line| line.event == TaskEventKind::LateResultRefused) {
                return Ok(true);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }

    /// Returns the outcome of a task, and prints it. `earlier_effects` is the number of effects from earlier stories,
    /// which do not count.
    async fn report_outcome(
        &self,
        way: &Way,
        task: &str,
        earlier_effects: usize,
        lesson: &str,
    ) -> Result<Story, Diagnostic> {
        let journal: Vec<JournalLine> =
            self.journal(way).into_iter().filter(|line| line.attempt.split('#').next() == Some(task)).collect();
        // The fencing tokens in the lines of one type: the attempt's own for `BEGINS`, and the lock's for `LOCKS`.
        let fences = |what| journal.iter().filter(move |line| line.what == what).map(|line| line.fence);
        let story = Story {
            effects: self.effects(way).await?.saturating_sub(earlier_effects),
            attempts: self.workers(task).await?.into_iter().zip(fences(BEGINS)).collect(),
            locks: fences(LOCKS).collect(),
        };
        self.screen.line(&format!("  {}. {}", counted(story.effects, "effect"), lesson));
        Ok(story)
    }

    /// Returns the number of effects: the lines of a file outside the cluster, or the value of a counter.
    async fn effects(&self, way: &Way) -> Result<usize, Diagnostic> {
        // A command that writes to `TENURE_EFFECTS` changes the counter atomically with the task's result.
        if way.effect.contains("TENURE_EFFECTS") {
            let counter = self.cluster.fetch(rights::GET_COUNTER.at("lock-is-not-enough")).await?;
            return Ok(usize::try_from(counter.value).unwrap_or_default());
        }
        Ok(std::fs::read_to_string(self.file("sink", way)).unwrap_or_default().lines().count())
    }

    /// Returns the names of the workers that got a task, in order.
    async fn workers(&self, task: &str) -> Result<Vec<String>, Diagnostic> {
        let history = job::history(&self.cluster, task).await?;
        let assigned = history.into_iter().filter(|line| line.event == TaskEventKind::Assigned);
        Ok(assigned.filter_map(|line| line.label).collect())
    }

    /// Returns the lines that the scripts have written, oldest first.
    fn journal(&self, way: &Way) -> Vec<JournalLine> {
        let text = std::fs::read_to_string(self.file("journal", way)).unwrap_or_default();
        text.split_inclusive('\n').filter_map(|line| JournalLine::read(line.strip_suffix('\n')?)).collect()
    }

    fn file(&self, name: &str, way: &Way) -> PathBuf {
        self.processes.folder().join(format!("{name}-{}", way.name))
    }
}

/// Time between the last line of a script and its end.
const SCRIPT_EXIT_TIME: Duration = Duration::from_millis(100);

/// Time limit for a late result. A worker sends it as soon as it wakes up.
const LATE_RESULT_TIMEOUT: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(20);
