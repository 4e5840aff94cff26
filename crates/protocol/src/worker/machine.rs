//! The state machine of the worker in one process of a node.
//!
//! Each step first handles expired deadlines, then the input, and then updates the offer and sends the messages that
//! are due. The module `worker` describes the protocol with the master.
//!
//! The worker sends its offer to the master in a `Hello`, and the master welcomes it with a session, which the worker
//! keeps alive with `Renew`. The master then dispatches attempts, each identified by the fencing token (`fence`) of its
//! grant. The worker *holds* each attempt that it starts, until the log has *judged* (recorded or rejected) the result,
//! or until the attempt is cancelled or loses its session. After that, the attempt is *gone*. If the worker cannot run
//! an attempt, it *hands it back*, so that the master can place the task again.
//!
//! `self.attempts` keeps the books: an attempt is `running`, has `ended` with a result that is not judged yet, or is
//! gone. A gone attempt whose handler was told to return and has not done so yet is *stopping*. `attempts.stop` makes a
//! running attempt stopping, and `attempts.forget` is called for a judged or cancelled one.
//!
//! Three situations complicate this:
//!
//! * **The master is unreachable.** The session then ends by the worker's own clock, and the handlers are stopped,
//!   because their tasks may soon run elsewhere. But a task can ask to survive an outage for some time. While such
//!   *survivors* run, the session is only *lapsed*, and a welcome for the same session revives it.
//! * **A handler waits for its child tasks.** Such a *waiting parent* lends its slot, so that the children can run even
//!   if all slots are taken by parents. A child is one level *deeper* than its parent.
//! * **The node shuts down.** After `Input::Drain`, the worker lets its attempts finish. After `Input::Stop`, it also
//!   asks their handlers to return early. In both cases, it leaves with a `Goodbye`.
//!
//! The same state machine also represents an external worker (`is_outside`), whose attempts run in a *program* that
//! fetches them over HTTP. If that program finishes tasks quickly, the worker *prefetches*: it asks for more attempts
//! than it has slots, and they wait at this node, so that a free slot need not wait for a commit.
//!
//! `step` is the entry point. It calls `on_time`, then the `on_*` method for the input, and finally
//! `send_due_messages`. An attempt begins in `on_dispatch`, returns in `on_finished`, and is forgotten when the master
//! acknowledges its result. The methods that compute the offer are in the child module `offer`. `is_on(Bug::..)` is
//! false except in tests that plant that bug on purpose.
//!
//! # Invariants
//!
//! * `seen` is the highest fence dispatched since the last hello. The master dispatches new grants in the order of
//!   their fences. So a grant with a lower fence that is not held was lost on the way or has ended here (F11 in
//!   `docs/internals/rules.md`).
//! * An attempt that is gone never runs again. If it is dispatched again, the worker hands it back.
//! * After `Input::Stop`, the worker holds each attempt until its handler has returned, so that no other node starts it
//!   earlier. `Goodbye` waits for the handlers, but only for a limited time.
//! * A session is renewed only with the master that welcomed the worker in the current epoch and on the current link.
//!   Any other master gets a `Hello`. So does one that may not know the present offer.

mod offer;
mod program;

use std::collections::BTreeSet;
use std::time::Duration;

use super::allocations::{Allocation, Allocations};
use super::announcement::OfferAnnouncement;
use super::attempts::{Attempts, Running, Stopping, UnjudgedResult};
use super::interrupted::Interrupted;
use super::message::{AbortCause, Config, Input, RunOrder, ToMaster, UnsentMessage};
use super::prefetch::Prefetch;
use crate::effects::{Effects, Event};
use crate::master::{Grant, ToWorker};
use crate::mutants::{Bug, is_on};
use crate::profile::GRACE;
use crate::profile::shortened;
use crate::types::{Attempt, Epoch, Fence, Nanos, NodeId, SessionId};
use crate::wire::MAX_VALUE;
use tenure_state::{
    Begun, FailureCause, GpuSet, KeeperRoom, Nesting, Outcome, PackedOptions, Refused, Resources, WorkerOffer,
    check_result,
};

/// The state machine of a worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Worker {
    config: Config,

    // The master and the session.
    /// Other nodes to which a link is up.
    links: BTreeSet<NodeId>,
    /// The highest epoch that a master's message has named.
    epoch: Epoch,
    /// The master of this epoch.
    master: Option<NodeId>,
    session: Option<WorkerSession>,
    /// The session that has ended by this worker's clock, until a master says whether it has ended in the log, too. It
    /// is kept only for *survivors*, the attempts that may continue for a while without a session.
    lapsed: Option<WorkerSession>,
    /// True if this master has welcomed the worker on the current link.
    is_welcome: bool,
    /// The progress of the latest change of the offer. It is pending until the master has responded to a `Hello` with
    /// that offer.
    announcement: OfferAnnouncement,
    /// The reason why the cluster refuses this worker. Cleared by the next welcome.
    refused: Option<Refused>,

    // The attempts and their resources.
    /// The attempts that are running, that were told to stop, or whose results are not judged yet.
    attempts: Attempts,
    /// The attempts that were lost with a session although this process lived on. They are handed back after the next
    /// welcome, so that the cluster does not count a worker's death against their tasks.
    pub(super) interrupted: Interrupted,
    /// The resources and GPUs that each handler occupies until it returns.
    allocations: Allocations,
    /// The resources of the handlers that wait for other tasks.
    held_by_parents: Resources,
    /// The resources of the handlers of earlier sessions. The master does not count them, so they are not offered.
    held_by_old_sessions: Resources,
    /// The GPUs that the offer lists as taken.
    taken_gpus: GpuSet,

    // The requests to the master, and the shutdown.
    /// The highest fence that was dispatched since the last hello.
    seen: Fence,
    /// The time of the next `Hello` or `Renew`.
    next_request_at: Nanos,
    /// The factor by which the master has lengthened the session's time to live for a large cluster, according to the
    /// last `Welcome`.
    stretch: u32,
    run_state: RunState,
    /// True if the program of an external worker is ending. Its session stays until it leaves.
    is_closed: bool,

    // The facts from which the offer is computed.
    /// The kinds that this node cannot run at present.
    withheld: Vec<String>,
    /// The number of slots that waiting handlers lend, and the highest such number so far.
    lent: u32,
    most_lent: u32,
    /// The limits on the use of the lent slots, for each nesting depth of tasks.
    nesting: Option<Nesting>,
    /// The capacity for resource holders, which are tasks that keep memory or devices while they wait for other tasks.
    /// `None` unless such a task waits here.
    keeper_room: Option<KeeperRoom>,
    /// Decides how many attempts the master may send beyond the slots.
    pub(super) prefetch: Prefetch,
    /// True if the attempts run in a program outside of this node.
    is_outside: bool,
}

/// The worker's session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct WorkerSession {
    id: SessionId,
    /// The end by this worker's clock. It is early enough for handlers to return before the session ends in the
    /// replicated state.
    end: Nanos,
}

/// The stage of a graceful shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum RunState {
    Working,
    /// Only tasks that are deeper than the waiting parents start. `Goodbye` is sent when nothing is held any more, or
    /// at this deadline. The deadline is `Nanos::NEVER` until `Input::Stop` arrives or nothing is held.
    Draining(Nanos),
    /// The worker has left the cluster. This is unrelated to an attempt that is gone.
    Gone,
}

impl Worker {
    /// Creates a worker that has not heard of a master yet.
    #[must_use]
    pub fn new(mut config: Config, now: Nanos) -> Self {
        config.offer.resources.gpus = config.gpu_ids.len() as u64;
        Self {
            config,
            links: BTreeSet::new(),
            epoch: Epoch(0),
            master: None,
            session: None,
            lapsed: None,
            is_welcome: false,
            announcement: OfferAnnouncement::default(),
            refused: None,
            attempts: Attempts::default(),
            interrupted: Interrupted::default(),
            allocations: Allocations::default(),
            held_by_parents: Resources::default(),
            held_by_old_sessions: Resources::default(),
            taken_gpus: GpuSet::NONE,
            seen: Fence(0),
            next_request_at: now,
            stretch: 1,
            run_state: RunState::Working,
            is_closed: false,
            withheld: Vec::new(),
            lent: 0,
            most_lent: 0,
            nesting: None,
            keeper_room: None,
            prefetch: Prefetch::default(),
            is_outside: false,
        }
    }

    /// Handles one input and adds the resulting effects to `effects`.
    pub fn step(&mut self, now: Nanos, input: Input, effects: &mut Effects) {
        let prefetch_size_before = self.prefetch.size();
        // Deadlines come first: an input must not use a session that has already ended by this clock.
        self.on_time(now, effects);
        match input {
            Input::Message { from, message } => self.on_message(now, from, message, effects),
            Input::Finished { fence, outcome } => self.on_finished(now, fence, outcome, effects),
            Input::LinkUp { node } => {
                self.links.insert(node);
            }
            Input::LinkDown { node } => self.on_link_down(node),
            Input::Drain => self.on_drain(now, effects),
            Input::Stop => self.on_stop(now, effects),
            Input::Tick => {}
            Input::Withhold(kinds) => self.withhold(now, kinds),
            Input::Lost { fence, may_have_started } => self.on_lost(now, fence, may_have_started, effects),
            Input::Lend { fence, loan } => self.attempts.lend(fence, loan),
            // These inputs concern the code around this state machine, and change nothing here.
            Input::Began { .. } | Input::Outside(..) | Input::Unsent { .. } | Input::Writable => {}
        }
        // Update the offer: the slots that waiting handlers lend, the resources that they and the handlers of earlier
        // sessions hold, and the capacity for more tasks that hold resources while they wait.
        self.lend(now);
        self.review_resources(now);
        self.review_resource_holders(now);
        // The offer also says how many attempts to prefetch. `announce_offer` schedules a `Hello`.
        if self.prefetch.size() != prefetch_size_before {
            self.announce_offer(now);
        }
        self.send_due_messages(now, effects);
    }

    /// Returns the time at which [`Input::Tick`] has something to do.
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        let request = if self.run_state != RunState::Gone && self.reachable_master().is_some() {
            self.next_request_at
        } else {
            Nanos::NEVER
        };
        let session_end = self.session.map_or(Nanos::NEVER, |session| session.end);
        let attempt_timeout = self.attempts.next_deadline();
        let goodbye = if let RunState::Draining(until) = self.run_state { until } else { Nanos::NEVER };
        let survival_end = self.survivors().map(|(_, until)| until).min().unwrap_or(Nanos::NEVER);
        // The offer can change with time, through the loans of slots and through the size of the prefetch.
        let offer_change = self.attempts.loans.next_deadline().min(self.prefetch.next_deadline());
        request.min(session_end).min(attempt_timeout).min(goodbye).min(survival_end).min(offer_change)
    }

    /// Returns true if the worker has left the cluster. Before that, its attempts have ended and their results were
    /// judged, unless it was told to [stop](Input::Stop).
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.run_state == RunState::Gone
    }

    /// Returns the number of running attempts.
    #[must_use]
    pub fn running(&self) -> usize {
        self.attempts.running().len()
    }

    /// Returns the session under which attempts run here, if it is valid by this worker's clock.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        self.session.map(|session| session.id)
    }

    // ---- time ----

    fn on_time(&mut self, now: Nanos, effects: &mut Effects) {
        self.prefetch.on_time(now, self.config.offer.slots);
        if self.session.is_some_and(|session| session.end <= now) {
            effects
                .publish
                .push(Event::Warning("the session of this worker has expired, by the clock of this node".into()));
            self.lapse(now, effects);
        }
        // Stop the attempts whose time to survive the outage has run out. For an ordinary attempt, that time is zero.
        if self.lapsed.is_some() {
            let given_up: Vec<Fence> =
                self.survivors().filter(|&(_, until)| until <= now).map(|(fence, _)| fence).collect();
            self.abort(&given_up, AbortCause::SessionLost, effects);
        }
        // Tell the handlers that have exceeded their time limit to return.
        if self.attempts.next_deadline() <= now {
            for fence in self.attempts.late(now) {
                self.time_out(fence, effects);
            }
        }
    }

    fn time_out(&mut self, fence: Fence, effects: &mut Effects) {
        if let Some(attempt) = self.attempts.time_out(fence) {
            effects.publish.push(Event::Abort { attempt, fence, why: AbortCause::TimedOut });
        }
    }

    /// Ends the session by this worker's clock. From then on, each running attempt has only its own time to survive.
    fn lapse(&mut self, now: Nanos, effects: &mut Effects) {
        if !self.has_survivors() {
            return self.lose_session(now, effects);
        }
        effects.note("attempts that survive outages continue without a master");
        self.lapsed = self.session.take();
        self.schedule_hello(now);
        self.abort_stopping(effects);
    }

    /// Returns the attempts that run under a lapsed session, each with the time at which it must stop.
    fn survivors(&self) -> impl Iterator<Item = (Fence, Nanos)> {
        let running = self.attempts.running();
        self.lapsed.into_iter().flat_map(move |WorkerSession { end, .. }| {
            running.iter().map(move |(&fence, running)| (fence, end + running.survive_outage))
        })
    }

    /// Gives up the session and all its attempts, and schedules a `Hello` that asks for a new one.
    fn lose_session(&mut self, now: Nanos, effects: &mut Effects) {
        (self.session, self.lapsed) = (None, None);
        self.is_welcome = false;
        self.next_request_at = now;
        if !is_on(Bug::OutlivesItsSession) {
            self.abort_all(effects);
        }
    }

    /// Stops all handlers immediately, because their session has ended. Handlers that are already stopping lose the
    /// rest of their grace period.
    pub(super) fn abort_all(&mut self, effects: &mut Effects) {
        self.abort_stopping(effects);
        let running: Vec<Fence> = self.attempts.running().keys().copied().collect();
        self.abort(&running, AbortCause::SessionLost, effects);
    }

    fn abort_stopping(&self, effects: &mut Effects) {
        for (&fence, &Stopping { attempt, .. }) in self.attempts.stopping() {
            effects.publish.push(Event::Abort { attempt, fence, why: AbortCause::SessionLost });
        }
    }

    /// Tells these handlers to return. Unlike in `on_stop`, their attempts are gone immediately (`Attempts::stop`).
    fn abort(&mut self, fences: &[Fence], why: AbortCause, effects: &mut Effects) {
        for &fence in fences {
            if let Some(Running { attempt, .. }) = self.attempts.stop(fence) {
                if why == AbortCause::SessionLost {
                    self.interrupted.add(attempt.task, fence);
                }
                effects.publish.push(Event::Abort { attempt, fence, why });
            }
        }
    }

    // ---- messages from the master ----

    fn on_message(&mut self, now: Nanos, from: NodeId, message: ToWorker, effects: &mut Effects) {
        let epoch = message.epoch();
        if epoch < self.epoch {
            return;
        }
        // A new master must get a `Hello`.
        if epoch > self.epoch || self.master != Some(from) {
            self.epoch = epoch;
            self.master = Some(from);
            self.is_welcome = false;
            self.next_request_at = now;
        }
        match message {
            // The master announces itself, for example on a new link.
            ToWorker::Here { .. } => self.schedule_hello(now),
            // A response to an earlier process of this node. It came too late and arrived on the link of this process.
            ToWorker::Welcome { incarnation, .. } if incarnation != self.config.incarnation => {}
            // `sent` is the time at which this worker sent the request. The session's lifetime counts from then.
            ToWorker::Welcome { session, ttl, sent, .. } => {
                // The request cannot have been sent later than now.
                let sent = sent.min(now);
                self.announcement.on_answer(sent);
                self.stretch = self.config.profile.stretch_of(ttl);
                self.next_request_at = self.next_request_at.min(now + self.renewal());
                // End the session early here: by an allowance for clock drift, and by the time that handlers get to
                // return.
                let local_ttl = shortened(ttl).saturating_sub(GRACE);
                self.on_welcome(now, WorkerSession { id: session, end: sent + local_ttl }, effects);
            }
            // The master does not know the session.
            ToWorker::Unknown { .. } => self.lose_session(now, effects),
            ToWorker::Refused { why, .. } => self.on_refused(why, effects),
            ToWorker::Dispatch { grant, .. } => self.on_dispatch(now, grant, PackedOptions::default(), effects),
            ToWorker::DispatchWith { grant, options, .. } => self.on_dispatch(now, grant, options, effects),
            ToWorker::Cancel { attempt, fence, .. } => self.on_cancel(attempt, fence, effects),
            // Unlike `Cancel`, this asks for a confirmation. It is sent here if no such handler is still stopping, and
            // otherwise when the handler returns.
            ToWorker::Stop { attempt, fence, .. } => {
                self.on_cancel(attempt, fence, effects);
                if !self.attempts.await_stop(fence) || is_on(Bug::ConfirmsStopEarly) {
                    self.send_to_master(ToMaster::Stopped { task: attempt.task, fence }, effects);
                }
            }
            // The log has judged the result. This message lacks the number of the attempt, so 0 stands in for it.
            ToWorker::FinishAck { task, fence, .. } => self.attempts.forget(fence, Attempt { task, number: 0 }),
        }
    }

    /// Schedules a `Hello`, which names all held attempts, because the master or the link to it may be new.
    fn schedule_hello(&mut self, now: Nanos) {
        self.is_welcome = false;
        self.next_request_at = now;
    }

    fn on_welcome(&mut self, now: Nanos, offered: WorkerSession, effects: &mut Effects) {
        if self.run_state == RunState::Gone || offered.end <= now {
            return;
        }

        // A renewal never shortens the session. If the welcome is for the lapsed session, its survivors continue.
        let is_same_session = self.session.is_some_and(|own| own.id == offered.id);
        let end = self.session.filter(|_| is_same_session).map_or(offered.end, |own| own.end.max(offered.end));
        if self.lapsed.take().is_some_and(|lapsed| lapsed.id == offered.id) {
            effects.note(format!("the session of this worker continues, with {} attempts", self.running()));
        } else if !is_same_session {
            // Attempts of an older session lost their permission to run when that session ended.
            self.abort_all(effects);
        }

        // Any welcome other than a routine renewal makes the worker report the attempts that it lost with an earlier
        // session. A routine renewal on the same link then shows that the master has received those reports.
        if is_same_session && self.is_welcome {
            self.interrupted.forget_reported();
        } else {
            self.interrupted.report(offered.id).into_iter().for_each(|message| self.send_to_master(message, effects));
        }
        self.session = Some(WorkerSession { id: offered.id, end });
        self.is_welcome = true;
        self.refused = None;
    }

    /// Logs the reason once. The worker keeps asking, because the cluster may accept it later.
    fn on_refused(&mut self, why: Refused, effects: &mut Effects) {
        if self.refused.as_ref() == Some(&why) {
            return;
        }
        match &why {
            Refused::Quota(words) | Refused::Invalid(words) => {
                effects.note(format!("this node gets no tasks: {words}"))
            }
            Refused::TooLarge { len, limit } => effects.note(format!(
                "this node gets no tasks: a task kind or label is too long, or there are too many: {len}, limit {limit}"
            )),
            other => effects.note(format!("this node gets no tasks: {other:?}")),
        }
        self.refused = Some(why);
    }

    fn on_dispatch(&mut self, now: Nanos, grant: Grant, options: PackedOptions, effects: &mut Effects) {
        let (fence, attempt) = (grant.fence, grant.attempt);
        let is_for_current_session = self.session.is_some_and(|session| session.id == grant.session);
        // A known fence may have been dispatched here before, so its attempt must not start again.
        let is_fence_known = self.attempts.is_known(fence) && !is_on(Bug::StartsTwice);
        if !is_for_current_session && !is_fence_known {
            // Either the response about our session is lost or in flight; then the master dispatches this again after
            // the next answer. Or the grant is for an earlier process of this node, which may have started it.
            return;
        }
        self.seen = self.seen.max(fence);

        // A repeated dispatch starts nothing. If its attempt has ended, the result is sent again.
        if self.attempts.running().contains_key(&fence) {
            return;
        }
        if let Some(ended) = self.attempts.ended().get(&fence) {
            self.send_to_master(
                ToMaster::Finish { task: attempt.task, fence, outcome: ended.outcome.clone() },
                effects,
            );
            return;
        }

        // Decide whether the new attempt can start here.
        let has_handler = self.config.offer.kinds.contains(&grant.kind);
        // The master may have granted it before it heard that the kind is withheld.
        let is_kind_withdrawn = self.withheld.contains(&grant.kind);
        // A worker that is shutting down accepts only tasks that are deeper than its waiting parents, which could not
        // end otherwise. Hooks have a special depth, which `as_parent` counts as the top level.
        let is_depth_accepted = self.min_depth().is_some_and(|min_depth| options.depth().as_parent() >= min_depth);
        let may_start = is_depth_accepted
            && self.has_room(grant.delivery, options.depth())
            && !is_fence_known
            && !is_kind_withdrawn;
        let gpus = options.gpus_of(attempt.number);

        // Hand the attempt back if it may not start, or if its resources are not free. The master may have chosen GPUs
        // that are in use here; `review_gpus` then puts that into the offer.
        let Some(allocation) = self.find_allocation(&options, gpus).filter(|_| may_start) else {
            self.review_gpus(now, gpus);
            // `decline` marks the attempt as gone, and tells if it is certain that it never started here.
            let never_started = self.attempts.decline(fence, attempt);
            return self.hand_back(now, attempt, fence, never_started, effects);
        };
        if !has_handler {
            let outcome = failure(&no_handler(&grant.kind, &self.config.offer), /* retry */ false);
            self.report(fence, attempt, outcome, effects);
            return;
        }

        // The executor stops the attempt in time and reports its output. This later deadline applies only if the
        // executor reports nothing.
        let has_deadline = !grant.timeout.is_zero() && !self.is_outside;
        let deadline = if has_deadline { now + grant.timeout + LAST_WORDS } else { Nanos::NEVER };
        // All slots, including the lent ones, are taken. So this is a prefetched attempt, which has to wait for one.
        if self.prefetch.is_expected() && self.running() >= self.slots_with(self.lent) as usize {
            self.prefetch.queue(now, fence);
        }
        self.prefetch.on_attempt(now);
        self.start(grant, options, allocation, deadline, effects);
    }

    /// Returns a grant to the master. If the attempt `never_started`, even an at-most-once task may run elsewhere.
    fn hand_back(&mut self, now: Nanos, attempt: Attempt, fence: Fence, never_started: bool, effects: &mut Effects) {
        self.send_to_master(ToMaster::HandBack { task: attempt.task, fence, never_started }, effects);
        // A worker that prefetches has asked for too much, so it stops prefetching for a while.
        if never_started && self.prefetch.is_expected() {
            self.prefetch.pause(now);
            // The master considers this worker full until its next request.
            self.next_request_at = self.next_request_at.min(now + HAND_BACK_PAUSE);
        }
    }

    fn start(
        &mut self,
        grant: Grant,
        options: PackedOptions,
        allocation: Allocation,
        deadline: Nanos,
        effects: &mut Effects,
    ) {
        self.allocations.insert(grant.fence, grant.session, &allocation);
        let (attempt, survive_outage, depth) = (grant.attempt, options.survive_outage(), options.depth().as_parent());
        self.attempts.start(grant.fence, Running { attempt, deadline, is_late: false, survive_outage, depth });
        let options = Box::new(options.unpack_for(&grant.kind, grant.once_key.as_deref()));
        effects.publish.push(Event::Start(RunOrder {
            grant,
            epoch: self.epoch,
            options,
            allocation: Box::new(allocation),
        }));
    }

    fn on_cancel(&mut self, attempt: Attempt, fence: Fence, effects: &mut Effects) {
        if self.attempts.ended().contains_key(&fence) {
            return; // It has a result, which the log judges.
        }
        self.abort(&[fence], AbortCause::Cancelled, effects);
        self.attempts.forget(fence, attempt);
    }

    // ---- local events ----

    /// Handles the return of a handler. If the handler was told to stop, its success is reported, and the log judges it
    /// (D5). Its failure is not, because it only says that the handler was stopped.
    fn on_finished(&mut self, now: Nanos, fence: Fence, outcome: Outcome, effects: &mut Effects) {
        // Free the attempt's resources. The prefetch counts the successes, to measure the speed of the worker.
        self.prefetch.on_end(fence);
        self.allocations.remove(fence);
        if matches!(outcome, Outcome::Done { .. }) {
            self.prefetch.on_result(now, self.running(), self.config.offer.slots);
        }

        // The attempt has missed its deadline, so it fails as timed out, whatever its handler has returned.
        if let Some(&Running { attempt, is_late: true, .. }) = self.attempts.running().get(&fence) {
            let has_reported_timeout = matches!(outcome, Outcome::Faulted { cause: FailureCause::TimedOut, .. });
            let outcome = if has_reported_timeout {
                bounded(outcome)
            } else {
                failure("it ran longer than it may", /* retry */ true)
            };
            return self.report(fence, attempt, outcome, effects);
        }

        // After `Input::Stop`, the attempt was held until its handler returned. The shutdown is the likely cause of a
        // failure, so the attempt is marked as gone without a report, and another node may start it.
        if self.is_stopping() && matches!(outcome, Outcome::Failed { .. } | Outcome::Faulted { .. }) {
            self.attempts.stop(fence);
        }
        // If the master has sent `ToWorker::Stop` for this attempt, it waits to hear that the handler has returned.
        if let Some(Stopping { attempt, is_awaited: true }) = self.attempts.on_returned(fence) {
            self.send_to_master(ToMaster::Stopped { task: attempt.task, fence }, effects);
        }

        // Report the outcome. The flag is true if the handler was told to stop, in which case only a success counts.
        match self.attempts.reporting_attempt(fence) {
            Some((attempt, false)) => self.report(fence, attempt, bounded(outcome), effects),
            Some((attempt, true)) if matches!(outcome, Outcome::Done { .. }) => {
                self.report(fence, attempt, bounded(outcome), effects);
            }
            _ => {}
        }
    }

    /// Hands an attempt back because its external program is lost. Its handler still has to return. If the program had
    /// a result ready, the result may still be reported.
    fn on_lost(&mut self, now: Nanos, fence: Fence, may_have_started: bool, effects: &mut Effects) {
        let lost = if may_have_started { self.attempts.stop(fence) } else { self.attempts.cancel_unstarted(fence) };
        if let Some(Running { attempt, .. }) = lost {
            self.hand_back(now, attempt, fence, !may_have_started, effects);
        }
    }

    fn on_link_down(&mut self, node: NodeId) {
        self.links.remove(&node);
        if self.master == Some(node) {
            self.is_welcome = false;
        }
    }

    fn on_drain(&mut self, now: Nanos, effects: &mut Effects) {
        if self.run_state == RunState::Working {
            effects.note(format!("draining: {} attempts still run", self.running()));
            // `top_parent` is the least depth of the waiting parents, if there are any.
            if self.attempts.loans.top_parent().is_some() {
                effects.note("some of them wait for other tasks, so children may still start here");
            }
            self.run_state = RunState::Draining(Nanos::NEVER);
            // `Goodbye` is sent after the response to a `Hello`. The known master may have lost its role without any
            // sign here, above all if it is this node. The next master answers the `Hello`, and so it receives the
            // `Goodbye`.
            self.announce_offer(now);
        }
    }

    /// Begins a shutdown with a deadline, and asks all handlers to return. Their attempts stay held meanwhile. A result
    /// that one of them reports nevertheless is still judged, if it comes in time.
    fn on_stop(&mut self, now: Nanos, effects: &mut Effects) {
        self.on_drain(now, effects);
        self.leave_by(now + LAST_WORDS + self.config.profile.election_timeout);
        let running = self.attempts.running();
        if !running.is_empty() {
            effects.note(format!("stopping {} attempts; at-least-once tasks run again on another node", running.len()));
        }
        let abort = |(&fence, running): (&Fence, &Running)| {
            let attempt = running.attempt;
            Event::Abort { attempt, fence, why: AbortCause::Leaving }
        };
        effects.publish.extend(running.iter().map(abort));
    }

    /// Returns true if the shutdown has a deadline. It gets one from `Input::Stop`, or when nothing is held any more.
    fn is_stopping(&self) -> bool {
        matches!(self.run_state, RunState::Draining(until) if until != Nanos::NEVER)
    }

    fn leave_by(&mut self, time: Nanos) {
        if let RunState::Draining(until) = &mut self.run_state {
            *until = time.min(*until);
        }
    }

    /// Sends an outcome to the master, and keeps it for sending again until the log has judged it.
    fn report(&mut self, fence: Fence, attempt: Attempt, outcome: Outcome, effects: &mut Effects) {
        self.attempts.end(fence, UnjudgedResult { attempt, outcome: outcome.clone() });
        self.send_to_master(ToMaster::Finish { task: attempt.task, fence, outcome }, effects);
    }

    // ---- messages to the master ----

    /// Sends the messages that are due: `Goodbye`, `Hello` or `Renew`, and then all results that are not judged yet.
    /// Results come last, because they may fill the link.
    fn send_due_messages(&mut self, now: Nanos, effects: &mut Effects) {
        self.say_goodbye(now, effects);
        if self.run_state == RunState::Gone || now < self.next_request_at || self.reachable_master().is_none() {
            return;
        }
        self.next_request_at = now + self.renewal();
        self.send_request(now, effects);
        for (&fence, ended) in self.attempts.ended() {
            let outcome = ended.outcome.clone();
            self.send_to_master(ToMaster::Finish { task: ended.attempt.task, fence, outcome }, effects);
        }
    }

    /// Sends `Hello` or `Renew`.
    fn send_request(&mut self, now: Nanos, effects: &mut Effects) {
        let (epoch, held, sent) = (self.epoch, self.attempts.held(), now);
        self.announcement.on_request(now);
        match self.session.filter(|_| self.is_welcome && !self.announcement.is_pending()) {
            Some(WorkerSession { id: session, .. }) => {
                self.send_to_master(ToMaster::Renew { epoch, session, held, seen: self.seen, sent }, effects);
            }
            None => {
                self.seen = Fence(0);
                self.send_to_master(ToMaster::Hello { epoch, offer: Box::new(self.offer()), held, sent }, effects);
            }
        }
    }

    /// Sends a message again that did not fit on the congested link. Returns the size of its result in bytes, or `None`
    /// if the message is no longer needed.
    pub(super) fn send_again(&mut self, now: Nanos, message: UnsentMessage, effects: &mut Effects) -> Option<usize> {
        self.reachable_master().filter(|_| self.run_state != RunState::Gone)?;
        let UnsentMessage::Result(fence) = message else {
            self.send_request(now, effects);
            return Some(0);
        };
        let UnjudgedResult { attempt, outcome } = self.attempts.ended().get(&fence)?.clone();
        let bytes = outcome.size();
        self.send_to_master(ToMaster::Finish { task: attempt.task, fence, outcome }, effects);
        Some(bytes)
    }

    /// Sends `Goodbye` if nothing is held and the master has welcomed this worker, or if the time for it has ended.
    fn say_goodbye(&mut self, now: Nanos, effects: &mut Effects) {
        if self.attempts.is_empty() {
            // The next master is expected to announce itself within this time.
            self.leave_by(now + self.config.profile.election_timeout);
        }
        let RunState::Draining(until) = self.run_state else { return };
        // With a master, wait for its welcome even without a session: a `Hello` in flight may open one. Without a
        // master, wait only if there is a session to close.
        let can_leave_early = if self.reachable_master().is_some() { self.is_welcome } else { self.session.is_none() };
        if now < until && !(self.attempts.is_empty() && can_leave_early) {
            return;
        }
        self.run_state = RunState::Gone;
        // Handlers that have not returned by now lose their permission to run with the session.
        self.abort_all(effects);
        if let Some(WorkerSession { id, .. }) = self.session.take() {
            // `begun` names the attempts that may have started here, so the master knows that all others have not.
            let begun = if is_on(Bug::GoodbyeNamesNothing) { Begun::default() } else { self.attempts.begun() };
            self.send_to_master(ToMaster::Goodbye { session: id, begun }, effects);
        }
        effects.publish.push(Event::Drained);
    }

    fn send_to_master(&self, message: ToMaster, effects: &mut Effects) {
        if let Some(master) = self.reachable_master() {
            effects.send(master, message);
        }
    }

    /// Returns the interval between two requests. A longer session is renewed less often, except for an external
    /// worker. Its session is long only because it must cover the lease of the program, so it has no time to spare.
    fn renewal(&self) -> Duration {
        let stretch = if self.session.is_some() && !self.is_outside { self.stretch } else { 1 };
        self.config.profile.renewal * stretch
    }

    /// Returns the master if messages can reach it.
    fn reachable_master(&self) -> Option<NodeId> {
        self.master.filter(|master| *master == self.config.node || self.links.contains(master))
    }
}

fn failure(message: &str, retry: bool) -> Outcome {
    Outcome::Failed { message: message.into(), retry, output: bytes::Bytes::new() }
}

fn no_handler(kind: &str, offer: &WorkerOffer) -> String {
    let known: Vec<&str> = offer.kinds.iter().map(String::as_str).collect();
    format!("this node has no handler for task kind `{kind}`; it has: {}", known.join(", "))
}

/// Returns the outcome in a size that the log can carry. A result that is too large becomes a failure without retry,
/// because another attempt would produce it again.
fn bounded(mut outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Done { ref output, ref effects } => match check_result(output, effects) {
            Ok(()) => outcome,
            Err(why) => failure(&why, /* retry */ false),
        },
        Outcome::Failed { ref mut message, ref mut output, .. }
        | Outcome::Faulted { ref mut message, ref mut output, .. }
        | Outcome::Declined { ref mut message, ref mut output, .. } => {
            if message.len() > MESSAGE_MAX {
                let end = (0..=MESSAGE_MAX).rev().find(|&end| message.is_char_boundary(end)).unwrap_or(0);
                message.truncate(end);
            }
            output.truncate(MAX_VALUE);
            outcome
        }
        Outcome::Suspended(suspension) => Outcome::Suspended(suspension.bounded()),
    }
}

/// Time that an attempt has to end and to report its output, after its timeout or after its node was told to stop.
pub const LAST_WORDS: Duration = Duration::from_secs(2);

/// The time from a hand-back to the next request, at a worker that prefetches. Several hand-backs share that request.
const HAND_BACK_PAUSE: Duration = Duration::from_millis(20);

/// The maximum length of a failure message, in bytes.
const MESSAGE_MAX: usize = 4096;
