//! `tenure worker exec`: runs any program as the handler of a task type.
//!
//! The process registers as an external worker, and starts the program once per attempt. If its node is lost, it
//! continues at another node. If it loses its lease, it stops its attempts, which run again elsewhere, and registers
//! anew. Attempts with `--survive-outage` keep running for their configured time, while the process tries to resume its
//! registration. It gets attempts through *polls*, long HTTP requests, and sends a *report* with the outcome of each.
//!
//! An attempt whose program waits for other tasks is a *parent*. It takes no slot while it waits, and a worker that is
//! exiting still accepts child tasks, so that its parents can finish.
//!
//! `run` registers the worker, and calls `ExecWorker::serve` once for each registration. The `WorkerLink` is that
//! registration, and sends all its requests. `link.drain()` tells the node to send no more attempts, except for child
//! tasks. `serve` stops taking tasks in three cases, and returns when its attempts have ended:
//!
//! * A signal has arrived (`is_exiting`). The process then exits.
//! * The lease is lost. The attempts are stopped, and the process registers anew.
//! * The registration is of no further use (`is_unregistering`), and the process registers anew. This happens if the
//!   node does not know the worker, has missed a report, or is leaving while the worker cannot move to another node. It
//!   also happens if the polls of an idle worker keep failing.
//!
//! # Invariants
//!
//! * The program starts once for each fencing token, even if a node sends the attempt again.
//! * No two programs share a GPU. The process registers anew only when all its programs have ended.
//! * If a report does not get through, a short failure with the reason takes its place.
//! * SIGTERM and Ctrl-C end the process after its attempts. A second signal stops the attempts, which then run
//!   elsewhere.

use std::ffi::OsString;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::{Fuse, FusedFuture as _};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::workers;
use tenure_api::types::{NewWorker, PolledTask, PolledTasks};
use tenure_sdk::handler::exec::Program;
use tokio::task::JoinSet;

use super::link::WorkerLink;
use super::offer::OfferArgs;
use super::running::{Added, RunningAttempts};
use super::{attempt, temporary_files};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::retry::PAUSE;
use crate::shell::signals::Interrupts;
use crate::tasks::options::headings;

/// `tenure worker exec KIND -- CMD`
#[derive(Debug, clap::Args)]
pub struct ExecArgs {
    /// Task type to run
    kind: String,
    /// Maximum number of tasks that run concurrently
    #[arg(long, default_value_t = 1, value_name = "COUNT", visible_alias = "concurrency")]
    slots: u32,
    /// Time to live of the worker's session: if the cluster does not hear from this process for this long, its tasks
    /// run elsewhere
    #[arg(long, default_value = "10s", value_parser = parse::duration, value_name = "TIME")]
    ttl: Duration,
    /// Name of the worker in `worker ls` and in task histories [default: HOST:PID]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Label that tasks can require with --needs, in addition to the labels of the node; may be repeated
    #[arg(long = "label", value_parser = parse::label, value_name = "KEY=VALUE", help_heading = headings::OFFER)]
    labels: Vec<(String, String)>,
    #[command(flatten)]
    offer: OfferArgs,
    /// The program and its arguments
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

pub(super) async fn run(args: ExecArgs, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let ExecArgs { kind, slots, ttl, name, labels, offer, command } = args;
    let (resources, gpu_ids) = offer.resolve()?;
    let program = Program::new(command)
        .map_err(|error| Diagnostic::new(Code::Internal, format!("cannot prepare to run commands: {error}")))?;
    let (authority, cluster) = (frame.authority_file()?, frame.cluster()?);
    let program = Arc::new(program.trusting(authority).among(cluster.nodes()));
    let (host, pid) = (tenure_platform::host_name(), std::process::id());
    let new = NewWorker {
        kinds: vec![kind],
        slots: Some(slots),
        ttl_ms: u64::try_from(ttl.as_millis()).ok(),
        name: name.or_else(|| Some(format!("{}:{pid}", host.as_ref()?))),
        host,
        pid: Some(pid),
        labels: labels.into_iter().collect(),
        resources,
        gpu_ids,
        can_move: true,
        ..NewWorker::default()
    };
    let mut interrupts = Interrupts::listen();
    let mut has_registered = false;
    loop {
        let link = tokio::select! {
            link = WorkerLink::open(&cluster, &new, frame.timeout.unwrap_or(START_TIMEOUT), &frame.output) => link,
            _ = interrupts.next() => return Ok(Exit::OK),
        };
        match link {
            Ok(link) => {
                has_registered = true;
                frame.output.note(format!("runs tasks of kind `{}` for the node at {}", new.kinds[0], link.node()));
                let (link, program, running) = (Arc::new(link), program.clone(), RunningAttempts::default());
                let mut worker = ExecWorker { link, program, running, attempts: JoinSet::new(), poll_key: 0 };
                if let Some(exit) = worker.serve(slots as usize, &mut interrupts).await {
                    return Ok(exit);
                }
            }
            // The cluster was there before, so it is expected to come back.
            Err(error) if has_registered && error.code.is_retryable() => tokio::time::sleep(PAUSE).await,
            Err(error) => return Err(error),
        }
    }
}

/// The work under one registration.
struct ExecWorker {
    link: Arc<WorkerLink>,
    program: Arc<Program>,
    running: RunningAttempts,
    attempts: JoinSet<()>,
    /// The idempotency key of the next poll, which grows with each response that is read. If the node sees the same key
    /// twice, its response was lost, and it sends the same attempts again.
    poll_key: u64,
}

impl ExecWorker {
    /// Runs attempts until a signal ends this process, and returns its exit code. Returns `None` if the process should
    /// register anew.
    async fn serve(&mut self, slots: usize, interrupts: &mut Interrupts) -> Option<Exit> {
        let (link, running) = (self.link.clone(), self.running.clone());
        // This future renews the lease, so `lease.is_terminated()` means that the lease is lost.
        let mut lease = pin!(link.keep_lease(&running).fuse());
        // The poll in flight. `pending_poll.is_terminated()` means that there is none. A poll is never cancelled for
        // another event, because a response with attempts may be in flight.
        let mut pending_poll = pin!(Fuse::terminated());
        // `is_exiting`: a signal has asked this process to exit. `is_unregistering`: this registration ends, and the
        // process registers anew unless it is also exiting.
        let (mut is_exiting, mut is_unregistering, mut has_noted_parents) = (false, false, false);
        // The pause before the next poll, and the time since which all polls have failed.
        let (mut pause, mut failing_since) = (Duration::ZERO, None);
        loop {
            let is_registration_usable = !is_unregistering && !lease.is_terminated();
            let takes_tasks = !is_exiting && is_registration_usable;
            if self.attempts.is_empty() && !takes_tasks {
                break;
            }

            // Start a poll if a slot is free. An exiting worker polls only for the children of its parents.
            let parent_count = running.waiting().len();
            let needs_children = is_exiting && parent_count > 0 && is_registration_usable;
            if needs_children && !std::mem::replace(&mut has_noted_parents, true) {
                link.output.note(TAKES_CHILDREN);
            }
            if (takes_tasks || needs_children)
                && self.attempts.len() < slots + parent_count
                && pending_poll.is_terminated()
            {
                pending_poll.set(poll(&link, &running, (slots, self.poll_key), std::mem::take(&mut pause)).fuse());
            }

            // Handle the next event.
            tokio::select! {
                exit = interrupts.next() => {
                    // The first signal lets the attempts finish, and the second one stops them.
                    if is_exiting {
                        self.stop_attempts().await;
                        self.leave().await;
                        return Some(exit);
                    }
                    is_exiting = true;
                    interrupts.skip_repeats().await;
                    link.output.note("exiting when the running tasks have finished; a second signal stops them");
                    link.drain().await;
                }
                () = &mut lease => {
                    // A node that shuts down ends the session of an idle worker.
                    let tasks = if self.attempts.is_empty() { "no task was running" } else { "its tasks run again" };
                    link.output.note(format!("the node at {} is lost; {tasks}", link.node()));
                    if running.has_resources() {
                        link.output.note("the worker registers again when all processes of these tasks have exited");
                    }
                    running.stop_all();
                }
                Some(_) = self.attempts.join_next(), if !self.attempts.is_empty() => {}
                // An attempt has begun to wait for other tasks, so its slot is free for another poll.
                () = running.lent() => {}
                poll_result = &mut pending_poll, if !lease.is_terminated() => match poll_result {
                    Ok(response) => {
                        failing_since = None;
                        pause = if response.is_leaving { PAUSE } else { Duration::ZERO };
                        is_unregistering |= self.accept(response).await;
                    }
                    // The node does not know this worker.
                    Err(error) if error.code == Code::NotFound => is_unregistering = true,
                    Err(error) => {
                        pause = PAUSE;
                        // If polls have failed for a whole TTL and the lease still holds, only heartbeats get through.
                        if failing_since.get_or_insert_with(Instant::now).elapsed() >= link.ttl {
                            failing_since = None;
                            is_unregistering |= self.hand_back_unreceived(&error);
                        }
                    }
                },
            }
        }
        if !lease.is_terminated() {
            self.leave().await;
        }
        is_exiting.then_some(Exit::OK)
    }

    /// Starts the attempts of a response. Returns true if this process should end its registration.
    async fn accept(&mut self, polled: PolledTasks) -> bool {
        self.poll_key += 1;
        let mut has_lost_report = false;
        for task in polled.tasks {
            has_lost_report |= !self.start(task);
        }
        if has_lost_report {
            // The node has sent a finished attempt again, so its report was lost. The node takes that attempt back when
            // this registration ends.
            self.link.drain().await;
        }
        has_lost_report || (polled.is_leaving && !self.link.can_move())
    }

    /// Gives up the attempts that failing polls have not delivered, because the node would leave them with this worker
    /// for as long as its heartbeats arrive. Returns true if the worker is idle, and should register anew.
    fn hand_back_unreceived(&mut self, error: &Diagnostic) -> bool {
        self.link.output.note(format!(
            "polls at {} keep failing, so the tasks that have not arrived are handed back: {}",
            self.link.node(),
            error.message
        ));
        // A new key tells the node that its last response was read. So it stops repeating that response, and ends the
        // attempts that the next poll does not list.
        self.poll_key += 1;
        self.attempts.is_empty()
    }

    /// Starts an attempt, unless it runs already. Returns false if the attempt has already run and ended here, which
    /// shows that its report has not reached the node.
    fn start(&mut self, task: PolledTask) -> bool {
        let stop = match self.running.add(&task, attempt::survival(&task)) {
            Added::New(stop) => stop,
            Added::Runs => return true,
            Added::HasEnded => {
                self.link
                    .output
                    .note(format!("{}: the node has sent it again, but it does not run twice", task.attempt));
                return false;
            }
        };
        let (link, program, running) = (self.link.clone(), self.program.clone(), self.running.clone());
        self.attempts.spawn(async move {
            if let Err(error) = attempt::run(&link, &program, &task, &running, &stop).await {
                link.output.note(format!("{}: {}", task.attempt, error.message));
            }
            running.end(task.fence);
        });
        true
    }

    /// Stops all attempts, and waits for them. An attempt with resources, such as a GPU, ends only when its processes
    /// have exited. If one of them survives SIGKILL, this gives up after `STOP_MAX`.
    async fn stop_attempts(&mut self) {
        self.running.stop_all();
        while !self.attempts.is_empty() {
            if tokio::time::timeout(STOP_MAX, self.attempts.join_next()).await.is_err() && self.running.has_resources()
            {
                return self
                    .link
                    .output
                    .note("a program is still running after SIGKILL; see the output of its task for its name");
            }
        }
    }

    /// Tells the node that this worker is gone. Otherwise, the node notices it later.
    async fn leave(&self) {
        let _ = self.link.call(workers::REMOVE, &()).await;
    }
}

/// Asks for attempts after a pause. `key` is the idempotency key of the poll.
async fn poll(
    link: &WorkerLink,
    running: &RunningAttempts,
    (slots, key): (usize, u64),
    pause: Duration,
) -> Result<PolledTasks, Diagnostic> {
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
    temporary_files::await_usable(&link.output).await;
    link.poll(running, slots, key).await
}

/// Time in which a stopped program ends, unless it survives SIGKILL.
const STOP_MAX: Duration = Duration::from_secs(5);

const TAKES_CHILDREN: &str = "a running task waits for other tasks, so children may still start here";

/// Time for which a registration waits for a node, unless `--timeout` is set.
const START_TIMEOUT: Duration = Duration::from_mins(1);
