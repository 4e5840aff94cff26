//! The registration of `tenure worker exec` at a node: its requests, its lease, and its moves from node to node.
//!
//! The worker renews its lease with heartbeats. If its node stops responding, the worker *moves*: it resumes the same
//! registration at another node, and names the attempts that it holds, so that they keep running.
//!
//! An attempt that waits for other tasks is a *parent*. While it waits, its CPUs are *lent* to other tasks, which is
//! called a *loan*.
//!
//! The type `WorkerLink` is this registration over HTTP, and is unrelated to the links between nodes. Attempts are
//! named by their fencing tokens, so the lists `held` and `waiting` contain such tokens.
//!
//! `keep_lease` runs for the whole life of the registration, and calls `renew` in a loop. `renew` sends a heartbeat,
//! and calls `move_to_any_node` if that fails, or if the last heartbeat has shown that the node is leaving. If the
//! lease ends nevertheless, `resume_after_outage` keeps trying to move, for as long as some attempt may survive without
//! a lease. A *poll* is the request that fetches new attempts, and a *report* delivers the outcome of one.
//!
//! # Invariants
//!
//! * [`WorkerLink::keep_lease`] lets no program run beyond the lease, except for tasks that survive outages.
//! * The response to a poll counts only if no move has begun since it was sent.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde::de::DeserializeOwned;
use tenure_api::client::{Cluster, Request};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::{Endpoint, Input, Name};
use tenure_api::tasks::{task, workers};
use tenure_api::types::{
    CompleteAttempt, Document, FailAttempt, NewWorker, PageQuery, PollTasks, PolledTasks, RecordedAttempt,
    RegisteredWorker, ReleaseAttempt, ResumedWorker, Step, TaskQuery, TaskState, WorkerHeartbeat, millis,
};
use tenure_protocol::TaskId;
use tenure_protocol::backoff::Backoff;
use tenure_protocol::profile::shortened;
use tenure_protocol::sorting::OrderBy as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::running::RunningAttempts;
use crate::shell::output::Output;
use crate::shell::retry::{PAUSE, retrying};
use crate::tasks::steps::timeline;

/// A registration of this process.
pub(super) struct WorkerLink {
    cluster: Cluster,
    /// The body of the registration request. Each move sends it again.
    description: NewWorker,
    /// The secret id of the registration.
    worker: String,
    pub(super) ttl: Duration,
    /// The time from which the first lease counts.
    registered: Instant,
    /// True until the registration has ended. So long, it can be resumed at another node.
    can_move: AtomicBool,
    /// True once the worker has begun to shut down.
    is_draining: AtomicBool,
    /// True if the last response to a heartbeat calls for a move.
    should_move: AtomicBool,
    /// True from the end of the lease until the registration is resumed.
    has_lapsed: AtomicBool,
    /// The node at which the worker is registered. Each change interrupts the requests in flight.
    location: watch::Sender<RegisteredNode>,
    pub(super) output: Output,
}

/// The node of a registration.
#[derive(Clone)]
struct RegisteredNode {
    node: String,
    /// The number of moves that have been tried. It is sent with each move.
    moves: u64,
    /// False from the beginning of a move until one has succeeded.
    is_settled: bool,
}

impl WorkerLink {
    /// Registers at any node, and waits for one that is still starting.
    pub(super) async fn open(
        cluster: &Cluster,
        new: &NewWorker,
        wait: Duration,
        output: &Output,
    ) -> Result<Self, Diagnostic> {
        let notes = output.clone();
        let waiting = cluster.clone().timeout(wait).awaiting_start().noting(move |note| notes.note(note));
        let anywhere = waiting.beginning_at(RandomState::new().hash_one(()) as usize);
        // If the response is lost, the node removes the unused registration after its time to live.
        let reply = anywhere.send(workers::REGISTER.request((), new)).await?;
        let RegisteredWorker { worker, ttl_ms, .. } = reply.answer()?;
        Ok(Self {
            cluster: cluster.clone(),
            description: new.clone(),
            worker,
            ttl: Duration::from_millis(ttl_ms),
            registered: Instant::now(),
            can_move: AtomicBool::new(true),
            is_draining: AtomicBool::new(false),
            should_move: AtomicBool::new(false),
            has_lapsed: AtomicBool::new(false),
            location: watch::Sender::new(RegisteredNode { node: reply.node, moves: 0, is_settled: true }),
            output: output.clone(),
        })
    }

    /// Returns the address of the present node.
    pub(super) fn node(&self) -> String {
        self.location.borrow().node.clone()
    }

    pub(super) fn can_move(&self) -> bool {
        self.can_move.load(Ordering::Relaxed)
    }

    /// Returns the time that a program gets to exit after it is told to stop.
    pub(super) fn grace_period(&self) -> Duration {
        let has_time = self.can_move() && !self.has_lapsed.load(Ordering::Relaxed);
        if has_time { GRACE_PERIOD } else { self.grace_period_without_lease() }
    }

    /// Calls an endpoint for this worker.
    pub(super) async fn call<I: Input, A: DeserializeOwned>(
        &self,
        endpoint: Endpoint<Name, I, A>,
        input: &I::Sent,
    ) -> Result<A, Diagnostic> {
        self.send(endpoint.request(&self.worker, input), Duration::ZERO).await
    }

    /// Returns the stored steps of a task, without their values.
    pub(super) async fn stored_steps(&self, task: &str) -> Result<Vec<Step>, Diagnostic> {
        let steps = timeline::read_without_values(&self.cluster, task).await?;
        Ok(steps.into_iter().map(Document::into_answer).collect())
    }

    /// Waits until no move is in progress.
    pub(super) async fn settled(&self) {
        drop(self.location.subscribe().wait_for(|location| location.is_settled).await);
    }

    /// Asks for attempts. `key` is the poll's idempotency key. The caller changes it only after it has read a response,
    /// so a poll whose response was lost is repeated with the same key.
    pub(super) async fn poll(
        &self,
        running: &RunningAttempts,
        slots: usize,
        key: u64,
    ) -> Result<PolledTasks, Diagnostic> {
        self.settled().await;
        let (held, waiting, wait) = (running.fences(), running.waiting(), self.ttl / 2);
        // The number of free slots. A waiting attempt lends its slot, so that slot counts as free.
        let max = u32::try_from((slots + waiting.len()).saturating_sub(held.len())).ok();
        let body = PollTasks { max, wait_ms: Some(millis(wait)), held: Some(held), ..lending(&waiting) };
        let request = workers::POLL.request(&self.worker, &body).header("idempotency-key", &key.to_string());
        tokio::select! {
            polled = self.send(request, wait) => polled,
            never = self.report_loans(running, waiting) => match never {},
        }
    }

    /// Tells the node when the set of waiting attempts differs from `reported`, so that the node lends their CPUs to
    /// other tasks.
    ///
    /// The report is a second poll. It takes no attempts and has no `held`, so the open poll stays valid. The node
    /// believes the request that arrives last, which may be a delayed one. So loans are repeated while they last.
    async fn report_loans(&self, running: &RunningAttempts, mut reported: Vec<u64>) -> ! {
        let mut reported_at = Instant::now();
        while running.has_resources() {
            sleep(LOAN_CHECK).await;
            let waiting = running.waiting();
            let is_due = waiting != reported || (!waiting.is_empty() && reported_at.elapsed() >= LOAN_REPEAT);
            if is_due && self.call(workers::POLL, &lending(&waiting)).await.is_ok() {
                (reported, reported_at) = (waiting, Instant::now());
            }
        }
        std::future::pending().await
    }

    /// Tells the node to send no more attempts, except for child tasks, which a waiting parent may need. No heartbeat
    /// is sent meanwhile, so this must not take long.
    pub(super) async fn drain(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
        let _ = timeout(self.ttl / 4, self.call(workers::DRAIN, &())).await;
    }

    /// Returns true if this worker is draining and has a free slot, and yet the task `awaited` is still waiting.
    pub(super) async fn is_held_up_by(&self, awaited: TaskId, running: &RunningAttempts) -> bool {
        // Each waiting attempt lends its slot, which adds one to the number of slots.
        let slots = self.description.slots.unwrap_or(1) as usize + running.waiting().len();
        if !self.is_draining.load(Ordering::Relaxed) || running.fences().len() >= slots {
            return false;
        }
        let request = task::GET.request(&awaited.to_string(), &TaskQuery::default());
        self.send(request, Duration::ZERO).await.is_ok_and(|task| task.state == TaskState::Pending)
    }

    /// Renews the lease, stops the attempts that must stop, and moves if the node fails. Returns when all must stop.
    pub(super) async fn keep_lease(&self, running: &RunningAttempts) {
        let mut lease_start = Some(self.registered);
        // The worker's lease is shorter than the node's, so that its programs have stopped before the node gives their
        // tasks to another worker.
        let lease = shortened(self.ttl) - self.grace_period_without_lease();
        while let Some(at) = lease_start {
            lease_start = match timeout_at(at + lease, self.renew(running, at + lease)).await {
                Ok(renewed) => renewed,
                Err(_) if self.can_move() => self.resume_after_outage(running, at + lease).await,
                Err(_) => None,
            };
        }
        self.can_move.store(false, Ordering::Relaxed);
    }

    /// Tries to resume the registration after its lease has ended at `since`. Meanwhile, stops each attempt when the
    /// outage has lasted longer than that attempt may survive. Returns the time at which a new lease began, or `None`
    /// if no attempt is left or the registration has ended.
    async fn resume_after_outage(&self, running: &RunningAttempts, since: Instant) -> Option<Instant> {
        self.has_lapsed.store(true, Ordering::Relaxed);
        loop {
            let has_stopped_attempts = running.give_up(since.elapsed());
            let until = since + running.shortest_survival()?;
            self.location.send_modify(|location| location.is_settled = false);
            if has_stopped_attempts {
                // A move hands these attempts back, so their programs must have ended.
                sleep(self.grace_period_without_lease() + PAUSE).await;
            }
            match timeout_at(until, self.move_to_any_node(running, until)).await {
                Ok(Ok(sent_at)) => {
                    self.has_lapsed.store(false, Ordering::Relaxed);
                    return Some(sent_at);
                }
                Ok(Err(Code::NotFound | Code::Unauthorized)) => return None,
                Ok(Err(_)) => sleep(PAUSE).await,
                Err(_) => {}
            }
        }
    }

    /// Renews the lease, with a heartbeat or a move. Returns the time at which the successful request was sent, from
    /// which the new lease counts, or `None` if the registration has ended.
    async fn renew(&self, running: &RunningAttempts, lease_end: Instant) -> Option<Instant> {
        // The present node renews the lease until another one takes over, so the search for another node must not use
        // the lease up.
        if self.should_move.swap(false, Ordering::Relaxed)
            && let Ok(sent_at) = self.move_to_any_node(running, Instant::now() + self.ttl / 4).await
        {
            return Some(sent_at);
        }
        loop {
            let sent_at = Instant::now();
            // The node may delay its response by `wait`. That is shortened if little of the lease is left, as after a
            // slow move.
            let wait = (self.ttl / 10).min(lease_end.saturating_duration_since(sent_at) / 4);
            let body = WorkerHeartbeat {
                held: running.unstopped(),
                stopping: Vec::new(),
                wait_ms: Some(millis(wait)),
                progress: running.progress(),
            };
            let heartbeat = self.send(workers::HEARTBEAT.request(&self.worker, &body), wait);
            let heartbeat_timeout = if self.can_move() { wait + self.ttl / 5 } else { self.ttl };
            match timeout(heartbeat_timeout, heartbeat).await {
                Ok(Ok(orders)) => {
                    running.stop(&orders.stop);
                    let should_move = orders.is_leaving || !self.location.borrow().is_settled;
                    self.should_move.store(should_move && self.can_move(), Ordering::Relaxed);
                    return Some(sent_at);
                }
                Ok(Err(error)) if matches!(error.code, Code::NotFound | Code::Unauthorized) => return None,
                _ if self.can_move() => match self.move_to_any_node(running, lease_end).await {
                    Ok(sent_at) => return Some(sent_at),
                    Err(Code::NotFound | Code::Unauthorized) => return None,
                    Err(_) => sleep(PAUSE.min(wait)).await,
                },
                _ => sleep(PAUSE.min(wait)).await,
            }
        }
    }

    /// Tries each node once, and the present one last. Returns the time at which the successful request was sent.
    /// The errors `NotFound` (the registration has ended) and `Unauthorized` (the token is refused) are final.
    ///
    /// `search_end` limits only the search for a node that can reach the master. The request to move is not cut off at
    /// that time, because it needs a commit, and a new try would need another commit.
    async fn move_to_any_node(&self, running: &RunningAttempts, search_end: Instant) -> Result<Instant, Code> {
        let present = self.node();
        let mut others: Vec<&String> = self.cluster.nodes().iter().filter(|node| **node != present).collect();
        let random = RandomState::new();
        others.order_by_key(|node| random.hash_one(node));
        // The search takes each node out of its list. It reaches `last` only when `others` is empty.
        let mut last = vec![&present];
        let mut refusals = 0;
        while !last.is_empty() {
            let nodes = if others.is_empty() { &mut last } else { &mut others };
            let found = timeout_at(search_end, self.take_node_with_master(nodes)).await;
            let Some(node) = found.map_err(|_| Code::Unreachable)? else { continue };
            self.location.send_modify(|location| (location.moves, location.is_settled) = (location.moves + 1, false));
            let (sent_at, moves, (held, last_fence)) = (Instant::now(), self.location.borrow().moves, running.held());
            let resume = Some(ResumedWorker { worker: self.worker.clone(), moves, held, last_fence });
            // This request is not marked as repeatable, because the node would then get only a part of the time.
            let request =
                Request::post(workers::REGISTER.path(())).json(&NewWorker { resume, ..self.description.clone() });
            match self.cluster.clone().timeout(self.ttl).send_to(node, request).await {
                Ok(_) => {
                    self.output.note(format!("continuing with the node at {node}"));
                    self.location.send_replace(RegisteredNode { node: node.clone(), moves, is_settled: true });
                    if self.is_draining.load(Ordering::Relaxed) {
                        self.drain().await;
                    }
                    return Ok(sent_at);
                }
                // Another node may refuse the token only because it belongs to another cluster, so that is final only
                // with a majority. Unlike in `Cluster::send`, one refusal by the present node is final, because that
                // node has accepted the registration.
                Err(error) if error.code == Code::Unauthorized => {
                    refusals += 1;
                    if *node == present || refusals > self.cluster.nodes().len() / 2 {
                        return Err(error.code);
                    }
                }
                Err(error) if error.code == Code::NotFound => return Err(error.code),
                Err(_) => {}
            }
        }
        Err(Code::Unreachable)
    }

    /// Returns the first of these nodes that passes the probe `reaches_master`. Removes that node from `nodes`, and
    /// also the nodes that have failed the probe before it.
    ///
    /// The probes overlap, because a few unreachable nodes in a row would use up the lease. They begin one after the
    /// other, so that the workers of a lost node do not all move to the fastest node.
    async fn take_node_with_master<'a>(&self, nodes: &mut Vec<&'a String>) -> Option<&'a String> {
        let mut probes = FuturesUnordered::new();
        for (step, &node) in nodes.iter().enumerate() {
            let delay = (self.ttl / 20).mul_f64(step as f64 / nodes.len() as f64);
            probes.push(async move {
                sleep(delay).await;
                (node, self.reaches_master(node).await)
            });
        }
        while let Some((node, has_master)) = probes.next().await {
            nodes.retain(|other| *other != node);
            if has_master {
                return Some(node);
            }
        }
        None
    }

    /// Returns true if a node can reach the master. The probe is a linearizable read, which needs a master but no
    /// commit. A permanent error counts as true, so that the move itself reports it.
    async fn reaches_master(&self, node: &str) -> bool {
        // No worker follows the highest possible id, so this listing is always empty and cheap to read.
        let empty_page = PageQuery { after: Some(format!("{:x}", u64::MAX)), limit: None };
        let reply =
            self.cluster.clone().timeout(self.ttl / 5).send_to(node, workers::LIST.request((), &empty_page)).await;
        !reply.is_err_and(|error| error.code.is_retryable())
    }

    /// Returns the grace period of a program that is stopped because the lease ends. [`Self::keep_lease`] shortens the
    /// lease by this time.
    fn grace_period_without_lease(&self) -> Duration {
        GRACE_PERIOD.min(self.ttl / 6)
    }

    /// Sends a request whose response may take as long as `wait`. A move ends it with a retryable error.
    async fn send<A: DeserializeOwned>(&self, request: Request<A>, wait: Duration) -> Result<A, Diagnostic> {
        let mut location = self.location.subscribe();
        let (node, cluster) = (location.borrow().node.clone(), self.cluster.waiting(wait));
        let moving = || {
            Diagnostic::new(Code::Unreachable, format!("the worker is moving from the node at {node} to another one"))
        };
        tokio::select! {
            biased;
            _ = location.changed() => Err(moving()),
            reply = cluster.send_to(&node, request.waits(wait)) => match reply {
                Err(error) if error.code == Code::NotFound && self.can_move() => Err(moving()),
                reply => reply?.answer(),
            },
        }
    }

    /// Sends a report again until it has a response, at most for a lease and the `outage` that its attempt survives.
    async fn deliver(&self, report: Request<RecordedAttempt>, outage: Duration) -> Result<(), Diagnostic> {
        let send = || retrying(self.ttl + outage, || self.send(report.clone(), Duration::ZERO));
        // An error response from a proxy has the code `Internal`. It may be transient, like a 502, so it is retried.
        let backoff = Backoff::new(PAUSE, Duration::MAX);
        for retry in 0..PROXY_RETRIES {
            match send().await {
                Err(error) if error.code == Code::Internal => sleep(backoff.nth(retry)).await,
                sent => return sent.map(drop),
            }
        }
        send().await.map(drop)
    }

    /// Reports the end of an attempt. If the report does not get through, the attempt fails with the reason. But it is
    /// handed back if its result has reached no master, because its program has not failed.
    pub(super) async fn report(
        &self,
        ended: Result<CompleteAttempt, FailAttempt>,
        outage: Duration,
    ) -> Result<(), Diagnostic> {
        let sent = match &ended {
            Ok(result) => self.deliver(workers::COMPLETE.request(&self.worker, result), outage).await,
            Err(failure) => self.deliver(workers::FAIL.request(&self.worker, failure), outage).await,
        };
        // Success and `Fenced`, which means that the attempt was replaced, are final. After any other error, the
        // attempt must still end: it is handed back, or gets a short failure report without output.
        let error = match sent {
            Err(error) if error.code != Code::Fenced => error,
            judged => return judged,
        };
        if let Ok(result) = &ended
            && error.code.is_retryable()
        {
            let why = format!("its result was not recorded: {}", error.message);
            let mut release = ReleaseAttempt::default();
            (release.fence, release.message) = (result.fence, why.chars().take(MESSAGE_MAX).collect());
            // If this fails, too, the attempt ends with the registration, or when the next poll omits it.
            let _ = retrying(self.ttl, || self.call(workers::RELEASE, &release)).await;
            return Err(error);
        }
        let failure = match ended {
            Ok(CompleteAttempt { attempt, fence, .. }) => {
                let message = format!("the result was refused: {}", error.message);
                FailAttempt { attempt, fence, message, retry: Some(false), ..FailAttempt::default() }
            }
            Err(failure) => FailAttempt { output: String::new(), output_encoding: None, ..failure },
        };
        let message = failure.message.chars().take(MESSAGE_MAX).collect();
        self.deliver(workers::FAIL.request(&self.worker, &FailAttempt { message, ..failure }), Duration::ZERO)
            .await
            .and(Err(error))
    }
}

/// Returns a poll that only names the waiting attempts.
fn lending(waiting: &[u64]) -> PollTasks {
    PollTasks { max: Some(0), waiting: waiting.to_vec(), parents: waiting.to_vec(), ..PollTasks::default() }
}

/// Interval between two checks of the waiting attempts during a poll. It also keeps a report of loans from overtaking
/// that poll.
const LOAN_CHECK: Duration = Duration::from_millis(250);

/// Interval at which unchanged loans are reported again during a poll.
const LOAN_REPEAT: Duration = Duration::from_secs(2);

/// Number of times that a report is repeated if its response does not come from a node.
const PROXY_RETRIES: u32 = 3;

/// Maximum length of the failure that replaces a report, in characters.
const MESSAGE_MAX: usize = 256;

/// The grace period of a program that is told to stop. The node waits a little longer.
const GRACE_PERIOD: Duration = Duration::from_millis(1_500);

#[cfg(test)]
mod tests {
    use tenure_api::types::PolledTask;

    use super::*;
    use crate::shell::output::{Color, Format};
    use crate::tasks::mock_node::MockNode;

    #[tokio::test]
    async fn an_unchanged_loan_is_reported_again_because_a_delayed_request_may_have_ended_it() {
        let node = MockNode::bind();
        let (cluster, output) = (Cluster::new([node.address()]), Output::new(Format::Table, Color::Never, true, true));
        let (reported, twice) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || {
            node.receive("}").answer("201 Created", r#"{"schema":"tenure/v1","worker":"w","ttl_ms":300000}"#);
            for _ in 0..2 {
                node.receive(r#"{"max":0,"waiting":[7],"parents":[7]}"#)
                    .answer("200 OK", r#"{"schema":"tenure/v1","tasks":[]}"#);
            }
            reported.send(())
        });
        let link = WorkerLink::open(&cluster, &NewWorker::default(), cluster.call_timeout(), &output).await.unwrap();
        let running = RunningAttempts::default();
        let resources = [("cpus".to_owned(), 1)].into();
        running.add(&PolledTask { fence: 7, resources, ..PolledTask::default() }, Duration::ZERO);
        running.set_waiting(7, true);
        tokio::select! {
            never = link.report_loans(&running, Vec::new()) => match never {},
            twice = timeout(Duration::from_mins(1), twice) => twice.expect("the report is repeated").unwrap(),
        }
    }
}
