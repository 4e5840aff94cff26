//! `tenure worker exec`: any program runs the tasks of a kind.
//!
//! The process registers at one node as an HTTP worker, and starts the program once per attempt. If the node is lost, the
//! process stops its attempts, which run again elsewhere, and registers at another node.
//!
//! # Invariants
//!
//! * An attempt stops when the node says so, or when no node has heard of this process for as long as it may be silent.
//! * The program starts once for a fence, even if a node of an older release sends the attempt again.
//! * If a report does not get through, a short failure with the reason takes its place.
//! * SIGTERM and Ctrl-C end the process after its attempts. A second signal stops the attempts, which then run elsewhere.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::client::{Cluster, Request};
use api::diagnostic::{Code, Diagnostic};
use api::endpoint::{Endpoint, Input, Name};
use api::parse;
use api::tasks::workers;
use api::types::{
    AttemptProgress, CompleteAttempt, FailAttempt, NewCheckpoint, NewOutput, NewWorker, PollTasks, PolledTask,
    PolledTasks, RecordedAttempt, RegisteredWorker, TaskProgress, WorkerHeartbeat, decoded, encoded,
};
use futures_util::FutureExt as _;
use futures_util::future::{Fuse, FusedFuture as _};
use sdk::handler::exec::{Program, ProgramReports};
use serde::de::DeserializeOwned;
use tempfile::NamedTempFile;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cluster::roster::Whom;
use crate::shell::exit::Exit;
use crate::shell::frame::Frame;
use crate::shell::output::Output;
use crate::shell::retry::{PAUSE, retrying};
use crate::shell::signals::interrupted;
use crate::tasks::drain;

/// The verbs under `worker`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Run a program for every task of a kind
    ///
    /// The program gets the input of the task on stdin, and its stdout becomes the result. TENURE_TASK, TENURE_ATTEMPT
    /// and TENURE_FENCE name the attempt. What the program writes to the file TENURE_CHECKPOINT is there again when
    /// another attempt continues the task. The last line of the file TENURE_PROGRESS, such as `42% frame 42`, is shown
    /// with the task. An exit code other than 0 means that the attempt has failed.
    ///
    /// The program inherits all other variables, also TENURE_TOKEN. To keep the token from it, use --token-file instead.
    ///
    /// SIGTERM ends this command when its running tasks have ended.
    Exec(ExecArgs),
    /// Give a node no new tasks, also after it restarts, and wait until those that it runs have ended
    ///
    /// Without --timeout, this waits as long as the tasks take.
    Drain(Whom),
    /// Give a drained node tasks again
    Undrain(Whom),
}

/// `tenure worker exec KIND -- CMD`
#[derive(Debug, clap::Args)]
pub struct ExecArgs {
    /// The kind of task
    kind: String,
    /// Number of tasks that run at the same time
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    slots: u32,
    /// Time for which this process may be silent before its tasks run elsewhere
    #[arg(long, default_value = "10s", value_parser = parse::duration, value_name = "TIME")]
    ttl: Duration,
    /// The program and its arguments
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

pub async fn run(verb: Verb, frame: &Frame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Exec(args) => exec(args, frame).await,
        Verb::Drain(Whom { node }) => drain::drain(&node, frame).await,
        Verb::Undrain(Whom { node }) => drain::undrain(&node, frame).await,
    }
}

async fn exec(ExecArgs { kind, slots, ttl, command }: ExecArgs, frame: &Frame) -> Result<Exit, Diagnostic> {
    let program = Program::new(command)
        .map_err(|error| Diagnostic::new(Code::Internal, format!("cannot prepare to run commands: {error}")))?;
    let (program, cluster) = (Arc::new(program.trusting(frame.authority_file()?)), frame.cluster()?);
    let new = NewWorker { kinds: vec![kind], slots: Some(slots), ttl_ms: u64::try_from(ttl.as_millis()).ok() };
    let mut is_known = false;
    loop {
        let link = tokio::select! {
            link = Link::open(&cluster, &new, &frame.output) => link,
            _ = interrupted() => return Ok(Exit::OK),
        };
        match link {
            Ok(link) => {
                is_known = true;
                frame.output.note(format!("runs tasks of kind `{}` for the node at {}", new.kinds[0], link.node));
                let mut worker = Worker::new(link, program.clone(), slots as usize, frame.output.clone());
                if let Some(exit) = worker.serve().await {
                    return Ok(exit);
                }
            }
            // The cluster was there before, so it is expected to come back.
            Err(error) if is_known && error.code.is_retryable() => tokio::time::sleep(PAUSE).await,
            Err(error) => return Err(error),
        }
    }
}

/// The node at which this process has registered.
struct Link {
    cluster: Cluster,
    node: String,
    /// The id of the registration.
    worker: String,
    ttl: Duration,
    output: Output,
}

impl Link {
    async fn open(cluster: &Cluster, new: &NewWorker, output: &Output) -> Result<Self, Diagnostic> {
        // If the answer is lost, the node removes the silent worker after its time to live.
        let reply = cluster.send(workers::REGISTER.request((), new)).await?;
        let RegisteredWorker { worker, ttl_ms, .. } = reply.answer()?;
        let ttl = Duration::from_millis(ttl_ms);
        Ok(Self { cluster: cluster.clone(), node: reply.node, worker, ttl, output: output.clone() })
    }

    /// Calls an endpoint for this worker.
    async fn ask<I: Input, A: DeserializeOwned>(
        &self,
        endpoint: Endpoint<Name, I, A>,
        input: &I::Sent,
    ) -> Result<A, Diagnostic> {
        self.send(endpoint.request(&self.worker, input), Duration::ZERO).await
    }

    /// Sends a request whose good answer may take as long as `wait`.
    async fn send<A: DeserializeOwned>(&self, request: Request<A>, wait: Duration) -> Result<A, Diagnostic> {
        self.cluster.waiting(wait).send_to(&self.node, request.waits(wait)).await?.answer()
    }

    /// Sends a report again until it has an answer, at most for as long as this process may be silent.
    async fn deliver(&self, report: Request<RecordedAttempt>) -> Result<(), Diagnostic> {
        let send = || retrying(self.ttl, || self.send(report.clone(), Duration::ZERO));
        // An answer of a proxy has this code. It may pass, as 502 does.
        for doubled in 0..PROXY_RETRIES {
            match send().await {
                Err(error) if error.code == Code::Internal => tokio::time::sleep(PAUSE * (1 << doubled)).await,
                sent => return sent.map(drop),
            }
        }
        send().await.map(drop)
    }

    /// Reports the end of an attempt. If the report does not get through, the attempt fails with the reason.
    async fn report(&self, ended: Result<CompleteAttempt, FailAttempt>) -> Result<(), Diagnostic> {
        let sent = match &ended {
            Ok(result) => self.deliver(workers::COMPLETE.request(&self.worker, result)).await,
            Err(failure) => self.deliver(workers::FAIL.request(&self.worker, failure)).await,
        };
        let error = match sent {
            Err(error) if error.code != Code::Fenced => error,
            judged => return judged,
        };
        let failure = match ended {
            Ok(CompleteAttempt { attempt, fence, .. }) => {
                let message = format!("the result was refused: {}", error.message);
                FailAttempt {
                    attempt,
                    fence,
                    message,
                    retry: Some(error.code.is_retryable()),
                    ..FailAttempt::default()
                }
            }
            Err(failure) => FailAttempt { output: String::new(), output_encoding: None, ..failure },
        };
        let message = failure.message.chars().take(MESSAGE_MAX).collect();
        self.deliver(workers::FAIL.request(&self.worker, &FailAttempt { message, ..failure })).await.and(Err(error))
    }
}

/// The attempts that run, by fence.
#[derive(Clone, Default)]
struct Running {
    attempts: Arc<Mutex<BTreeMap<u64, Attempt>>>,
    /// The fences of the last [`ENDED_MAX`] attempts that have ended.
    ended: Arc<Mutex<VecDeque<u64>>>,
}

#[derive(Default)]
struct Attempt {
    /// The signal that stops it.
    stop: CancellationToken,
    progress: Option<TaskProgress>,
}

impl Running {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Attempt>> {
        self.attempts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end(&self, fence: u64) {
        let mut ended = self.ended.lock().unwrap_or_else(PoisonError::into_inner);
        ended.push_front(fence);
        ended.truncate(ENDED_MAX);
        self.lock().remove(&fence);
    }

    fn has_ended(&self, fence: u64) -> bool {
        self.ended.lock().unwrap_or_else(PoisonError::into_inner).contains(&fence)
    }

    fn progress(&self) -> Vec<AttemptProgress> {
        let running = self.lock();
        let all = running.iter().filter_map(|(&fence, attempt)| Some((fence, attempt.progress.clone()?)));
        all.map(|(fence, progress)| AttemptProgress::new(fence, progress)).collect()
    }

    fn fences(&self) -> Vec<u64> {
        self.lock().keys().copied().collect()
    }

    /// Returns the attempts that were not told to stop.
    fn unstopped(&self) -> Vec<u64> {
        self.lock().iter().filter(|(_, attempt)| !attempt.stop.is_cancelled()).map(|(&fence, _)| fence).collect()
    }

    fn stop_all(&self) {
        self.lock().values().for_each(|attempt| attempt.stop.cancel());
    }
}

/// The work for one node.
struct Worker {
    link: Arc<Link>,
    program: Arc<Program>,
    slots: usize,
    output: Output,
    running: Running,
    attempts: JoinSet<()>,
    /// The number of answers to polls that were read. As the key of a poll, it tells the node if an answer was lost.
    answers: u64,
}

impl Worker {
    fn new(link: Link, program: Arc<Program>, slots: usize, output: Output) -> Self {
        let (running, attempts) = (Running::default(), JoinSet::new());
        Self { link: Arc::new(link), program, slots, output, running, attempts, answers: 0 }
    }

    /// Runs attempts until a signal ends this process, and returns its exit code. Returns `None` if the process should
    /// register at another node.
    async fn serve(&mut self) -> Option<Exit> {
        let lost = CancellationToken::new();
        let mut pulse = pin!(keep(self.link.clone(), self.running.clone()));
        let mut signal = pin!(interrupted());
        // A poll is never given up for another event, because its answer may be in flight with attempts.
        let mut polling = pin!(Fuse::terminated());
        let (mut is_ending, mut is_moving) = (false, false);
        let mut heard = Instant::now();
        loop {
            if self.attempts.is_empty() && (is_ending || is_moving || lost.is_cancelled()) {
                break;
            }
            let may_poll = !is_ending && !is_moving && !lost.is_cancelled() && self.attempts.len() < self.slots;
            if may_poll && polling.is_terminated() {
                polling.set(poll(self.link.clone(), self.running.fences(), self.slots, self.answers).fuse());
            }
            tokio::select! {
                exit = &mut signal => {
                    signal.set(interrupted());
                    if is_ending {
                        self.running.stop_all();
                        while self.attempts.join_next().await.is_some() {}
                        self.leave().await;
                        return Some(exit);
                    }
                    is_ending = true;
                    self.output.note("ends when its running tasks have ended; a second signal stops them");
                    self.drain().await;
                }
                () = &mut pulse, if !lost.is_cancelled() => {
                    self.output.note(format!("the node at {} is lost; its tasks run again", self.link.node));
                    self.running.stop_all();
                    lost.cancel();
                }
                Some(_) = self.attempts.join_next(), if !self.attempts.is_empty() => {}
                polled = &mut polling, if !lost.is_cancelled() => match polled {
                    Ok(polled) => {
                        heard = Instant::now();
                        is_moving |= self.accept(polled).await;
                    }
                    Err(error) if error.code == Code::NotFound => is_moving = true,
                    // Its process has probably ended, and with it its right to run these attempts.
                    Err(error) if error.code == Code::Unreachable && heard.elapsed() > self.link.ttl / 4 => {
                        self.running.stop_all();
                        lost.cancel();
                    }
                    Err(_) => tokio::time::sleep(PAUSE).await,
                },
            }
        }
        if !lost.is_cancelled() {
            self.leave().await;
        }
        is_ending.then_some(Exit::OK)
    }

    /// Starts the attempts of an answer. Returns true if this process should register again.
    async fn accept(&mut self, polled: PolledTasks) -> bool {
        self.answers += 1;
        let mut is_stuck = false;
        for task in polled.tasks {
            is_stuck |= !self.start(task);
        }
        if is_stuck {
            // No report gets through. The node takes the attempt back when this registration ends.
            self.drain().await;
        }
        is_stuck || polled.is_leaving
    }

    /// Tells the node to send no more attempts. No heartbeat is sent meanwhile, so this must not take long.
    async fn drain(&self) {
        let drain = self.link.ask(workers::DRAIN, &());
        let _ = tokio::time::timeout(self.link.ttl / 4, drain).await;
    }

    /// Starts an attempt, unless it runs already. Returns false if it has ended already.
    fn start(&mut self, task: PolledTask) -> bool {
        // An attempt is among the ended ones before it leaves the running ones, so this order misses none.
        if self.running.lock().contains_key(&task.fence) {
            return true;
        }
        if self.running.has_ended(task.fence) {
            self.output.note(format!("{}: the node has sent it again, but it does not run twice", task.attempt));
            return false;
        }
        let stop = CancellationToken::new();
        self.running.lock().insert(task.fence, Attempt { stop: stop.clone(), progress: None });
        let (link, program, running) = (self.link.clone(), self.program.clone(), self.running.clone());
        let output = self.output.clone();
        self.attempts.spawn(async move {
            if let Err(error) = run_attempt(&link, &program, &task, &running, &stop).await {
                output.note(format!("{}: {}", task.attempt, error.message));
            }
            running.end(task.fence);
        });
        true
    }

    /// Tells the node that this worker is gone. Otherwise, the node notices it later.
    async fn leave(&self) {
        let _ = self.link.ask(workers::REMOVE, &()).await;
    }
}

/// Asks for attempts.
async fn poll(link: Arc<Link>, held: Vec<u64>, slots: usize, key: u64) -> Result<PolledTasks, Diagnostic> {
    let (wait, max) = (link.ttl / 2, u32::try_from(slots - held.len().min(slots)).ok());
    let wait_ms = u64::try_from(wait.as_millis()).ok();
    let request = workers::POLL.request(&link.worker, &PollTasks { max, wait_ms, held: Some(held) });
    link.send(request.header("idempotency-key", &key.to_string()), wait).await
}

/// Tells the node that this process lives, and stops the attempts that must stop. Returns when the node is lost.
async fn keep(link: Arc<Link>, running: Running) {
    let mut heard = Instant::now();
    let wait = link.ttl / 10;
    loop {
        let (held, asked) = (running.unstopped(), Instant::now());
        let wait_ms = u64::try_from(wait.as_millis()).ok();
        let body = WorkerHeartbeat { held, wait_ms, progress: running.progress() };
        // A node that does not answer is given up in time, because it then gives the attempts to others.
        let left = link.ttl.saturating_sub(heard.elapsed());
        match tokio::time::timeout(left, link.send(workers::HEARTBEAT.request(&link.worker, &body), wait)).await {
            Ok(Ok(orders)) => {
                heard = asked;
                let running = running.lock();
                orders.stop.iter().filter_map(|fence| running.get(fence)).for_each(|attempt| attempt.stop.cancel());
            }
            Ok(Err(error)) if matches!(error.code, Code::NotFound | Code::Unauthorized) => return,
            Ok(Err(_)) if heard.elapsed() < link.ttl => tokio::time::sleep(PAUSE).await,
            Ok(Err(_)) | Err(_) => return,
        }
    }
}

/// Runs the program for one attempt and reports the result.
async fn run_attempt(
    link: &Link,
    program: &Program,
    task: &PolledTask,
    running: &Running,
    stop: &CancellationToken,
) -> Result<(), Diagnostic> {
    let mut known = decoded(task.checkpoint.as_deref(), task.checkpoint_encoding.as_ref()).unwrap_or_default();
    let (file, reports) = match checkpoint_file(&known).and_then(|file| Ok((file, program.reports(task)?))) {
        Ok(files) => files,
        Err(error) => {
            let failure = FailAttempt {
                attempt: task.attempt.clone(),
                fence: task.fence,
                message: format!("the worker cannot create files in its temporary folder: {error}"),
                ..FailAttempt::default()
            };
            return link.report(Err(failure)).await;
        }
    };
    let stopped = async {
        stop.cancelled().await;
        LAST_WORDS
    };
    let mut run = pin!(program.run(task, &link.node, file.path(), &reports, stopped));
    let mut output = pin!(send_output(link, task.fence, &reports).fuse());
    let ended = loop {
        tokio::select! {
            ended = &mut run => break ended,
            () = &mut output => {}
            () = tokio::time::sleep(CHECKPOINT_EVERY) => {
                let progress = reports.progress();
                running.lock().get_mut(&task.fence).into_iter().for_each(|attempt| attempt.progress = progress.clone());
                save(link, task.fence, file.path(), &mut known).await;
            }
        }
    };
    // The next attempt may follow a stop soon, so the checkpoint goes before the rest of the log.
    if ended.is_err() {
        let saved = save(link, task.fence, file.path(), &mut known);
        // After a stop, the node may be lost.
        let limit = if stop.is_cancelled() { LAST_CHECKPOINT } else { Duration::MAX };
        let _ = tokio::time::timeout(limit, saved).await;
    }
    if !output.is_terminated() {
        // The result is more important than the rest of the log.
        let _ = tokio::time::timeout(OUTPUT_TIMEOUT, output).await;
    }
    if ended.is_err() && stop.is_cancelled() {
        // The node knows that this attempt was stopped, or that this process is leaving.
        return Ok(());
    }
    link.report(ended).await
}

/// Sends the output of a program to the node, for the log of the attempt, until the program has ended.
async fn send_output(link: &Link, fence: u64, reports: &ProgramReports) {
    let mut position = 0;
    loop {
        let (offset, bytes, is_last) = reports.output(position).await;
        if !bytes.is_empty() {
            let (output, output_encoding) = encoded(&bytes);
            let new = NewOutput { fence, offset: Some(offset), output: output.unwrap_or_default(), output_encoding };
            match link.ask(workers::LOG, &new).await {
                Ok(_) => position = offset + bytes.len() as u64,
                Err(error) if error.code.is_retryable() => tokio::time::sleep(PAUSE).await,
                // The node does not know the attempt any more, or is of an older release.
                Err(_) => return,
            }
        } else if is_last {
            return;
        }
        // Many programs write line by line. One request takes several lines.
        if bytes.len() < OUTPUT_MIN {
            tokio::time::sleep(OUTPUT_EVERY).await;
        }
    }
}

/// Creates the file with the last checkpoint, which the program can replace.
fn checkpoint_file(known: &[u8]) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::with_prefix("tenure-checkpoint-")?;
    file.write_all(known)?;
    file.flush()?;
    Ok(file)
}

/// Stores the checkpoint if the program has changed it. The next call tries again if this fails.
async fn save(link: &Link, fence: u64, path: &Path, known: &mut Vec<u8>) {
    let mut written = Vec::new();
    let is_file = std::fs::metadata(path).is_ok_and(|about| about.is_file());
    let is_read =
        is_file && File::open(path).and_then(|file| file.take(CHECKPOINT_MAX + 1).read_to_end(&mut written)).is_ok();
    // A program empties the file before it writes the next checkpoint.
    if !is_read || written.is_empty() || written == *known {
        return;
    }
    if written.len() as u64 > CHECKPOINT_MAX {
        if known.len() as u64 <= CHECKPOINT_MAX {
            link.output
                .note(format!("a checkpoint is not stored: it has more than {CHECKPOINT_MAX} bytes (fence {fence})"));
        }
        *known = written;
        return;
    }
    let (checkpoint, checkpoint_encoding) = encoded(&written);
    let new = NewCheckpoint { fence, checkpoint: checkpoint.unwrap_or_default(), checkpoint_encoding };
    if link.ask(workers::CHECKPOINT, &new).await.is_ok() {
        *known = written;
    }
}

/// Number of ended attempts that are remembered. A node has no more slots for HTTP workers.
const ENDED_MAX: usize = 4096;

/// Number of times that a report is repeated whose answer does not come from a node.
const PROXY_RETRIES: u32 = 3;

/// Maximum length of the failure that replaces a report, in characters.
const MESSAGE_MAX: usize = 256;

/// Time that a program has to end after it was told to. The node waits a little longer.
const LAST_WORDS: Duration = Duration::from_millis(1_500);

/// Time for sending the checkpoint of a program that was stopped.
const LAST_CHECKPOINT: Duration = Duration::from_secs(2);

/// Interval between two looks at the checkpoint of a program.
const CHECKPOINT_EVERY: Duration = Duration::from_millis(500);

/// Pause after a request with little output of a program.
const OUTPUT_EVERY: Duration = Duration::from_millis(100);

/// Number of bytes of output from which on there is no such pause.
const OUTPUT_MIN: usize = 64 * 1024;

/// Time for sending the rest of the output of a program that has ended.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum size of a checkpoint, in bytes.
const CHECKPOINT_MAX: u64 = 256 * 1024;
