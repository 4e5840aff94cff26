//! Tests of the worker. The name of each test states one rule.

use std::assert_matches;
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::effects::{Effects, Event, OutgoingMessage};
use tenure_protocol::master::{Grant, ToWorker};
use tenure_protocol::message::Body;
use tenure_protocol::profile::{Profile, shortened};
use tenure_protocol::types::{Attempt, Epoch, Fence, Incarnation, Nanos, NodeId, SessionId, TaskId};
use tenure_protocol::worker::*;
use tenure_state::{Begun, Delivery, Depth, GpuSet, Options, Outcome, Refused, TaskFacts, WorkerOffer};

const OWN: NodeId = NodeId(1);
const MASTER: NodeId = NodeId(2);
const NEXT: NodeId = NodeId(3);
const SESSION: SessionId = SessionId(7);
const LAN: Profile = Profile::LAN;
const RUN: Incarnation = Incarnation(2);

fn config(slots: u32) -> Config {
    let offer = WorkerOffer { slots, kinds: ["echo".to_owned()].into(), ..WorkerOffer::default() };
    Config { node: OWN, incarnation: RUN, offer, gpu_ids: Vec::new(), profile: LAN }
}

/// A worker, and the messages and events that it has produced since the test last read them.
struct Bench {
    worker: Worker,
    now: Nanos,
    effects: Effects,
}

impl Bench {
    fn new(slots: u32) -> Self {
        let now = Nanos(1_000_000_000);
        Self { worker: Worker::new(config(slots), now), now, effects: Effects::new() }
    }

    /// A worker with two slots, welcomed by the master of epoch 1.
    fn welcome() -> Self {
        let mut bench = Self::new(2);
        bench.step(Input::LinkUp { node: MASTER });
        bench.hear(MASTER, ToWorker::Here { epoch: Epoch(1) });
        bench.greet(1);
        bench.said();
        bench
    }

    fn step(&mut self, input: Input) {
        self.worker.step(self.now, input, &mut self.effects);
    }

    fn after(&mut self, span: Duration) {
        self.now = self.now + span;
        self.step(Input::Tick);
    }

    fn hear(&mut self, from: NodeId, message: ToWorker) {
        self.step(Input::Message { from, message });
    }

    fn greet(&mut self, epoch: u64) {
        let from = if epoch == 1 { MASTER } else { NEXT };
        let (epoch, sent) = (Epoch(epoch), self.now);
        self.hear(from, ToWorker::Welcome { epoch, incarnation: RUN, session: SESSION, ttl: LAN.session, sent });
    }

    fn dispatch(&mut self, fence: u64) {
        self.dispatch_in(1, grant(fence));
    }

    fn dispatch_in(&mut self, epoch: u64, grant: Grant) {
        let from = if epoch == 1 { MASTER } else { NEXT };
        self.hear(from, ToWorker::Dispatch { epoch: Epoch(epoch), grant });
    }

    fn cancel(&mut self, fence: u64) {
        let attempt = grant(fence).attempt;
        self.hear(MASTER, ToWorker::Cancel { epoch: Epoch(1), attempt, fence: Fence(fence) });
    }

    fn judge(&mut self, fence: u64) {
        let task = grant(fence).attempt.task;
        self.hear(MASTER, ToWorker::FinishAck { epoch: Epoch(1), task, fence: Fence(fence), recorded: true });
    }

    fn finish(&mut self, fence: u64, outcome: Outcome) {
        self.step(Input::Finished { fence: Fence(fence), outcome });
    }

    fn said(&mut self) -> Vec<ToMaster> {
        std::mem::take(&mut self.effects.send)
            .into_iter()
            .map(|OutgoingMessage { body, .. }| match body {
                Body::ToMaster(message) => message,
                other => panic!("a worker speaks only to masters: {other:?}"),
            })
            .collect()
    }

    fn started(&mut self) -> Vec<Fence> {
        self.events(|event| match event {
            Event::Start(run) => Some(run.grant.fence),
            _ => None,
        })
    }

    fn aborted(&mut self) -> Vec<(Fence, AbortCause)> {
        self.events(|event| match event {
            Event::Abort { fence, why, .. } => Some((*fence, *why)),
            _ => None,
        })
    }

    fn events<T>(&mut self, pick: impl Fn(&Event) -> Option<T>) -> Vec<T> {
        let picked = self.effects.publish.iter().filter_map(&pick).collect();
        self.effects.publish.retain(|event| pick(event).is_none());
        picked
    }
}

fn grant(fence: u64) -> Grant {
    Grant {
        attempt: Attempt { task: TaskId(fence), number: 1 },
        fence: Fence(fence),
        session: SESSION,
        kind: "echo".into(),
        payload: Bytes::new(),
        delivery: Delivery::AtLeastOnce,
        timeout: Duration::ZERO,
        once_key: None,
    }
}

fn done() -> Outcome {
    Outcome::done(Bytes::from_static(b"x"))
}

fn finish(fence: u64) -> ToMaster {
    ToMaster::Finish { task: TaskId(fence), fence: Fence(fence), outcome: done() }
}

fn hand_back(fence: u64, never_started: bool) -> ToMaster {
    ToMaster::HandBack { task: TaskId(fence), fence: Fence(fence), never_started }
}

/// Returns the duration of a session by the worker's clock. It is short enough for handlers to return before the
/// session ends by any clock within the bound.
fn own_end() -> Duration {
    shortened(LAN.session) - GRACE
}

fn goodbye(begun: &[u64]) -> ToMaster {
    let fences = begun.iter().copied().map(Fence).collect();
    ToMaster::Goodbye { session: SESSION, begun: Begun { fences, ..Begun::default() } }
}

fn held(messages: &[ToMaster]) -> Vec<u64> {
    let held = messages.iter().find_map(|message| match message {
        ToMaster::Hello { held, .. } | ToMaster::Renew { held, .. } => Some(held),
        _ => None,
    });
    held.expect("a report was sent").iter().map(|held| held.fence.0).collect()
}

#[test]
fn a_master_that_says_here_hears_hello_at_once() {
    let mut bench = Bench::new(2);
    bench.step(Input::LinkUp { node: MASTER });
    bench.hear(MASTER, ToWorker::Here { epoch: Epoch(1) });
    assert_matches!(bench.said()[..], [ToMaster::Hello { epoch: Epoch(1), .. }]);
}

#[test]
fn hello_is_repeated_until_it_is_answered_and_then_the_session_is_renewed() {
    let mut bench = Bench::new(2);
    bench.step(Input::LinkUp { node: MASTER });
    bench.hear(MASTER, ToWorker::Here { epoch: Epoch(1) });
    bench.after(LAN.renewal);
    assert_matches!(bench.said()[..], [ToMaster::Hello { .. }, ToMaster::Hello { .. }]);
    bench.greet(1);
    bench.after(LAN.renewal);
    assert_matches!(bench.said()[..], [ToMaster::Renew { session: SESSION, .. }]);
}

#[test]
fn a_worker_that_the_cluster_does_not_take_says_so_once() {
    let mut bench = Bench::new(2);
    bench.step(Input::LinkUp { node: MASTER });
    bench.hear(MASTER, ToWorker::Here { epoch: Epoch(1) });
    for _ in 0..3 {
        let why = Refused::Quota("the cluster is full".into());
        bench.hear(MASTER, ToWorker::Refused { epoch: Epoch(1), why });
        bench.after(LAN.renewal);
    }
    let notes = bench.events(|event| match event {
        Event::Note(line) => Some(line.clone()),
        _ => None,
    });
    assert_eq!(notes, ["this node gets no tasks: the cluster is full"]);
    assert!(bench.said().iter().all(|said| matches!(said, ToMaster::Hello { .. })), "it goes on asking");
}

#[test]
fn a_lower_epoch_is_not_obeyed() {
    let mut bench = Bench::welcome();
    bench.step(Input::LinkUp { node: NEXT });
    bench.hear(NEXT, ToWorker::Here { epoch: Epoch(2) });
    bench.dispatch(9);
    assert_eq!(bench.started(), []);
    bench.dispatch_in(2, grant(9));
    assert_eq!(bench.started(), [Fence(9)]);
}

#[test]
fn an_attempt_starts_once_however_often_it_is_dispatched() {
    let mut bench = Bench::welcome();
    bench.dispatch(9);
    bench.dispatch(9);
    assert_eq!(bench.started(), [Fence(9)]);
    bench.finish(9, done());
    assert_eq!(bench.said(), [finish(9)]);
    bench.dispatch(9);
    assert_eq!(bench.said(), [finish(9)], "its result is told again");
    bench.judge(9);
    bench.dispatch(9);
    assert_eq!(bench.started(), [], "a late duplicate does not run it again (F8)");
}

#[test]
fn a_result_is_reported_until_it_is_judged() {
    let mut bench = Bench::welcome();
    bench.dispatch(9);
    bench.finish(9, done());
    bench.said();
    bench.after(LAN.renewal);
    let said = bench.said();
    assert_eq!((said[1].clone(), held(&said)), (finish(9), vec![9]), "the session comes first");
    bench.judge(9);
    bench.after(LAN.renewal);
    let said = bench.said();
    assert_eq!((said.len(), held(&said)), (1, vec![]));
}

#[test]
fn a_new_master_hears_the_results_that_are_not_judged_and_what_is_held() {
    let mut bench = Bench::welcome();
    bench.dispatch(8);
    bench.dispatch(9);
    bench.step(Input::LinkDown { node: MASTER });
    bench.finish(9, done());
    assert_eq!(bench.said(), [], "nobody can be told");
    bench.step(Input::LinkUp { node: NEXT });
    bench.hear(NEXT, ToWorker::Here { epoch: Epoch(2) });
    let said = bench.said();
    assert_eq!((said[1].clone(), held(&said)), (finish(9), vec![8, 9]));
    assert_eq!(bench.aborted(), [], "attempts survive a failover");
}

#[test]
fn when_the_session_ends_by_our_own_clock_everything_that_runs_is_stopped() {
    let mut bench = Bench::welcome();
    bench.dispatch(9);
    bench.step(Input::LinkDown { node: MASTER });
    bench.after(own_end() - Duration::from_millis(1));
    assert_eq!(bench.aborted(), []);
    bench.after(Duration::from_millis(1));
    assert_eq!(bench.aborted(), [(Fence(9), AbortCause::SessionLost)]);
    assert_eq!(bench.worker.session(), None);
}

#[test]
fn a_session_counts_from_the_moment_its_renewal_was_asked_for() {
    let mut bench = Bench::welcome();
    bench.after(LAN.renewal);
    let asked = bench.now;
    bench.now = bench.now + Duration::from_secs(1);
    let (epoch, session, ttl) = (Epoch(1), SESSION, LAN.session);
    bench.hear(MASTER, ToWorker::Welcome { epoch, incarnation: RUN, session, ttl, sent: asked });
    bench.step(Input::LinkDown { node: MASTER });
    assert_eq!(bench.worker.next_deadline(), asked + own_end());
}

#[test]
fn a_result_that_was_ready_before_the_stop_was_seen_is_still_reported() {
    let mut bench = Bench::welcome();
    bench.dispatch(8);
    bench.dispatch(9);
    bench.step(Input::LinkDown { node: MASTER });
    bench.after(LAN.session);
    bench.finish(8, done());
    bench.finish(9, Outcome::Failed { message: "stopped".into(), retry: true, output: Bytes::new() });
    bench.step(Input::LinkUp { node: MASTER });
    bench.hear(MASTER, ToWorker::Here { epoch: Epoch(1) });
    let said = bench.said();
    assert_eq!((said[1].clone(), held(&said)), (finish(8), vec![8]), "and a failure by being stopped is none");
}

#[test]
fn what_was_stopped_does_not_start_again_and_is_handed_back() {
    let mut bench = Bench::welcome();
    bench.dispatch(9);
    bench.hear(MASTER, ToWorker::Unknown { epoch: Epoch(1) });
    assert_eq!(bench.aborted(), [(Fence(9), AbortCause::SessionLost)]);
    bench.greet(1);
    bench.started();
    bench.said();
    bench.dispatch(9);
    assert_eq!(bench.started(), []);
    assert_eq!(bench.said(), [hand_back(9, false)]);
}

#[test]
fn what_was_stopped_does_not_start_again_when_much_has_ended_since() {
    let mut bench = Bench::welcome();
    bench.dispatch(9);
    for fence in 10..=10 + GONE_MAX as u64 {
        bench.dispatch(fence);
        bench.finish(fence, done());
        bench.judge(fence);
    }
    bench.hear(MASTER, ToWorker::Unknown { epoch: Epoch(1) });
    bench.greet(1);
    bench.started();
    bench.said();
    for fence in [9, 10] {
        bench.dispatch(fence);
        assert_eq!((bench.started(), bench.said()), (vec![], vec![hand_back(fence, false)]));
    }
}

#[test]
fn messages_that_found_no_room_leave_when_the_link_has_some_or_a_result_is_judged() {
    let (now, epoch, mut workers) = (Nanos(1), Epoch(1), Workers::new(config(4), Nanos(1)));
    let mut step = |input| {
        let mut effects = Effects::new();
        workers.step(now, input, &mut effects);
        let name = |outgoing: OutgoingMessage| match outgoing.body {
            Body::ToMaster(ToMaster::Finish { fence, .. }) => UnsentMessage::Result(fence),
            _ => UnsentMessage::Request,
        };
        Vec::from_iter(effects.send.into_iter().map(name))
    };
    let from_master = |message| Input::Message { from: MASTER, message };
    step(Input::LinkUp { node: MASTER });
    step(from_master(ToWorker::Welcome { epoch, incarnation: RUN, session: SESSION, ttl: LAN.session, sent: now }));
    let results = [8, 9, 10, 11].map(|fence| {
        step(from_master(ToWorker::Dispatch { epoch, grant: grant(fence) }));
        step(Input::Finished { fence: Fence(fence), outcome: Outcome::done(vec![7; 1 << 20]) });
        UnsentMessage::Result(Fence(fence))
    });
    for message in results.into_iter().chain([UnsentMessage::Request]) {
        assert_eq!(step(Input::Unsent { message, sender: None }), []);
    }
    assert_eq!(
        step(Input::Writable),
        [UnsentMessage::Request, results[0], results[1]],
        "one more than the window takes"
    );
    let task = grant(8).attempt.task;
    assert_eq!(step(from_master(ToWorker::FinishAck { epoch, task, fence: Fence(8), recorded: true })), [results[2]]);
    assert_eq!(step(Input::Writable), [results[3]]);
    assert_eq!(step(Input::Writable), []);
}

#[test]
fn a_full_worker_hands_back_and_does_not_run_it_later() {
    let mut bench = Bench::welcome();
    for fence in [7, 8, 9] {
        bench.dispatch(fence);
    }
    assert_eq!(bench.started(), [Fence(7), Fence(8)]);
    assert_eq!(bench.said(), [hand_back(9, true)]);
    bench.finish(7, done());
    bench.said();
    bench.dispatch(9);
    assert_eq!((bench.started(), bench.said()), (vec![], vec![hand_back(9, true)]));
}

#[test]
fn what_was_granted_under_a_session_that_we_do_not_know_waits_for_the_welcome() {
    let mut bench = Bench::welcome();
    let later = Grant { session: SessionId(8), ..grant(9) };
    bench.dispatch_in(1, later.clone());
    assert_eq!((bench.said(), bench.started()), (vec![], vec![]));
    let (epoch, session, ttl, sent) = (Epoch(1), SessionId(8), LAN.session, bench.now);
    bench.hear(MASTER, ToWorker::Welcome { epoch, incarnation: RUN, session, ttl, sent });
    bench.dispatch_in(1, later);
    assert_eq!(bench.started(), [Fence(9)]);
}

#[test]
fn a_task_without_a_handler_fails_for_good_in_words() {
    let mut bench = Bench::welcome();
    bench.dispatch_in(1, Grant { kind: "paint".into(), ..grant(9) });
    match &bench.said()[..] {
        [ToMaster::Finish { outcome: Outcome::Failed { message, retry: false, .. }, .. }] => {
            assert!(message.contains("`paint`") && message.contains("echo"), "{message}");
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_attempt_that_runs_too_long_is_stopped_and_reported_as_failed() {
    let mut bench = Bench::welcome();
    bench.dispatch_in(1, Grant { timeout: Duration::from_millis(100), ..grant(9) });
    bench.after(Duration::from_millis(100));
    assert_eq!(bench.aborted(), [], "it may say what it has come to");
    bench.after(LAST_WORDS);
    assert_eq!(bench.aborted(), [(Fence(9), AbortCause::TimedOut)]);
    assert!(bench.said().iter().all(|message| matches!(message, ToMaster::Renew { .. })), "its handler still runs");
    bench.finish(9, done());
    let reported = bench.said();
    assert_matches!(reported[..], [ToMaster::Finish { outcome: Outcome::Failed { retry: true, .. }, .. }]);
    bench.finish(9, done());
    assert_eq!(bench.said(), [], "one attempt has one result");
}

#[test]
fn a_cancelled_attempt_is_stopped_and_not_reported() {
    let mut bench = Bench::welcome();
    bench.dispatch(9);
    bench.cancel(9);
    assert_eq!(bench.aborted(), [(Fence(9), AbortCause::Cancelled)]);
    assert_eq!(bench.said(), []);
    bench.cancel(9);
    assert_eq!(bench.aborted(), []);
    assert_eq!(bench.started(), [Fence(9)]);
    bench.dispatch(9);
    assert_eq!(bench.started(), [], "an overtaken dispatch does not run it after all");
}

#[test]
fn a_result_that_waits_for_its_judgement_survives_a_cancel() {
    let mut bench = Bench::welcome();
    bench.dispatch(9);
    bench.finish(9, done());
    bench.cancel(9);
    bench.said();
    bench.after(LAN.renewal);
    assert_eq!(held(&bench.said()), [9]);
}

#[test]
fn a_draining_worker_takes_nothing_waits_for_what_runs_and_says_goodbye() {
    let mut bench = Bench::welcome();
    bench.dispatch(8);
    bench.step(Input::Drain);
    match &bench.said()[..] {
        [ToMaster::Hello { offer, .. }] => assert_eq!(offer.slots, 0),
        other => panic!("{other:?}"),
    }
    bench.greet(1);
    bench.dispatch(9);
    assert_eq!(bench.said(), [hand_back(9, true)]);
    bench.finish(8, done());
    assert_eq!(bench.said(), [finish(8)]);
    assert!(!bench.worker.is_drained(), "the result is not judged yet");
    bench.judge(8);
    assert_eq!(bench.said(), [goodbye(&[])]);
    assert!(bench.worker.is_drained());
    assert_eq!(bench.worker.next_deadline(), Nanos::NEVER);
}

#[test]
fn a_worker_that_is_told_to_stop_says_goodbye_when_its_handlers_have_returned() {
    let mut bench = Bench::welcome();
    bench.dispatch(8);
    bench.dispatch(9);
    bench.step(Input::Drain);
    bench.greet(1);
    bench.said();
    bench.step(Input::Stop);
    assert_eq!(bench.aborted(), [(Fence(8), AbortCause::Leaving), (Fence(9), AbortCause::Leaving)]);
    bench.after(LAN.renewal);
    assert_eq!(held(&bench.said()), [8, 9], "no other node may begin them yet");
    bench.finish(8, Outcome::Failed { message: "stopped".into(), retry: true, output: Bytes::new() });
    assert_eq!(bench.said(), [], "9 is still at work");
    bench.after(LAN.renewal);
    assert_eq!(held(&bench.said()), [9]);
    bench.finish(9, done());
    assert_eq!(bench.said(), [finish(9)], "what it reached is judged");
    bench.judge(9);
    assert_eq!(bench.said(), [goodbye(&[8])]);
    assert!(bench.worker.is_drained());
}

#[test]
fn a_worker_that_is_told_to_stop_waits_for_no_handler_for_ever() {
    let mut bench = Bench::welcome();
    bench.dispatch(8);
    bench.step(Input::Stop);
    bench.aborted();
    bench.greet(1);
    bench.after(LAST_WORDS);
    bench.greet(1);
    bench.after(LAN.election_timeout - Duration::from_millis(1));
    assert!(!bench.worker.is_drained());
    bench.said();
    bench.after(Duration::from_millis(1));
    assert_eq!(bench.said(), [goodbye(&[8])]);
    assert_eq!(bench.aborted(), [(Fence(8), AbortCause::SessionLost)], "another node may begin it");
    assert!(bench.worker.is_drained());
    bench.finish(8, Outcome::Failed { message: "stopped".into(), retry: true, output: Bytes::new() });
    assert_eq!(bench.said(), []);
}

#[test]
fn an_idle_worker_says_goodbye_to_the_next_master_when_the_last_one_has_gone() {
    let mut bench = Bench::welcome();
    bench.step(Input::LinkDown { node: MASTER });
    bench.step(Input::Drain);
    assert!(!bench.worker.is_drained(), "nobody hears it");
    bench.step(Input::LinkUp { node: NEXT });
    bench.hear(NEXT, ToWorker::Here { epoch: Epoch(2) });
    bench.said();
    bench.greet(2);
    assert_eq!(bench.said(), [goodbye(&[])]);
    let mut bench = Bench::welcome();
    bench.step(Input::LinkDown { node: MASTER });
    bench.step(Input::Drain);
    bench.after(LAN.election_timeout);
    assert!(bench.worker.is_drained(), "nor is it waited for");
}

#[test]
fn no_run_takes_over_the_session_of_the_run_before() {
    let mut bench = Bench::new(2);
    bench.step(Input::LinkUp { node: MASTER });
    bench.hear(MASTER, ToWorker::Here { epoch: Epoch(1) });
    bench.said();
    // The master was sending this when the link of the new process came up.
    let (epoch, session, ttl, sent) = (Epoch(1), SESSION, LAN.session, bench.now);
    let incarnation = Incarnation(RUN.0 - 1);
    bench.hear(MASTER, ToWorker::Welcome { epoch, incarnation, session, ttl, sent });
    bench.dispatch(9);
    assert_eq!((bench.started(), bench.said()), (vec![], vec![]), "the run before may have begun it");
    bench.greet(1);
    bench.dispatch(9);
    assert_eq!(bench.started(), [Fence(9)]);
}

#[test]
fn whoever_drains_answers_for_no_run_but_its_own() {
    let mut bench = Bench::new(2);
    bench.step(Input::LinkUp { node: MASTER });
    bench.hear(MASTER, ToWorker::Here { epoch: Epoch(1) });
    bench.step(Input::Drain);
    bench.said();
    bench.dispatch(9);
    assert_eq!(bench.said(), [], "the run before may have begun it: nobody may say that it never started");
}

#[test]
fn a_worker_whose_own_node_has_just_stopped_to_lead_says_goodbye_to_the_next_master() {
    let mut bench = Bench::welcome();
    // Its master has transferred leadership, and nothing tells the worker: no link goes down.
    bench.step(Input::Drain);
    match &bench.said()[..] {
        [ToMaster::Hello { offer, .. }] => assert_eq!(offer.slots, 0),
        other => panic!("{other:?}"),
    }
    bench.step(Input::LinkUp { node: NEXT });
    bench.hear(NEXT, ToWorker::Here { epoch: Epoch(2) });
    bench.said();
    bench.greet(2);
    assert_eq!(bench.said(), [goodbye(&[])]);
}

#[test]
fn a_goodbye_names_what_may_have_begun_here() {
    let mut bench = Bench::welcome();
    bench.dispatch(7);
    bench.hear(MASTER, ToWorker::Unknown { epoch: Epoch(1) });
    bench.finish(7, Outcome::Failed { message: "stopped".into(), retry: true, output: Bytes::new() });
    bench.greet(1);
    bench.dispatch(8);
    bench.finish(8, done());
    bench.judge(8);
    bench.said();
    bench.step(Input::Drain);
    bench.said();
    bench.greet(1);
    assert_eq!(bench.said(), [goodbye(&[7])], "of 9, which is on its way, it has said that it never began here");
    bench.dispatch(9);
    assert_eq!((bench.started(), bench.said()), (vec![Fence(7), Fence(8)], vec![]));
}

#[test]
fn of_what_it_has_forgotten_a_worker_says_that_it_may_have_begun() {
    let mut bench = Bench::welcome();
    for fence in 1..=GONE_MAX as u64 + 2 {
        bench.dispatch(fence);
        bench.finish(fence, done());
        bench.judge(fence);
    }
    bench.step(Input::Drain);
    bench.said();
    bench.greet(1);
    let begun = Begun { through: Fence(2), fences: Vec::new() };
    assert_eq!(bench.said(), [ToMaster::Goodbye { session: SESSION, begun }]);
}

#[test]
fn a_result_that_the_log_cannot_carry_is_a_failure_in_words() {
    let mut bench = Bench::welcome();
    bench.dispatch(9);
    bench.finish(9, Outcome::done(Bytes::from(vec![0; tenure_protocol::wire::MAX_VALUE + 1])));
    match &bench.said()[..] {
        [ToMaster::Finish { outcome: Outcome::Failed { message, retry: false, .. }, .. }] => {
            assert!(message.contains("1048577 bytes"), "{message}");
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_attempt_whose_outside_program_is_lost_is_handed_back_and_its_failure_is_not_reported() {
    let mut bench = Bench::welcome();
    for (fence, may_have_started) in [(1, true), (2, false)] {
        bench.dispatch_in(1, grant(fence));
        assert_eq!(bench.started(), [Fence(fence)]);
        bench.step(Input::Lost { fence: Fence(fence), may_have_started });
        assert_eq!(bench.said(), [hand_back(fence, !may_have_started)]);
        bench.finish(fence, Outcome::Failed { message: "lost".into(), retry: true, output: Bytes::new() });
        assert_eq!(bench.said(), []);
    }
}

#[test]
fn a_draining_worker_with_a_waiting_parent_starts_a_child_and_no_hook() {
    let mut bench = Bench::welcome();
    bench.dispatch(1);
    bench.step(Input::Lend { fence: Fence(1), loan: Loan::ToChildren });
    bench.step(Input::Drain);
    for (fence, depth) in [(2, Depth::HOOK), (3, Depth::TOP.below())] {
        let options = at_depth(depth).into();
        bench.hear(MASTER, ToWorker::DispatchWith { epoch: Epoch(1), grant: grant(fence), options });
    }
    assert_eq!(bench.started(), [1, 3].map(Fence));
}

fn at_depth(depth: Depth) -> Options {
    tenure_state::with_fields!(Options { facts: TaskFacts { depth, ..TaskFacts::default() }, ..Options::new() })
}

#[test]
fn one_hook_starts_beyond_the_slots() {
    let mut bench = Bench::welcome();
    (1..=3).for_each(|fence| bench.dispatch(fence));
    for fence in [4, 5] {
        let options = at_depth(Depth::HOOK).into();
        bench.hear(MASTER, ToWorker::DispatchWith { epoch: Epoch(1), grant: grant(fence), options });
    }
    assert_eq!(bench.started(), [1, 2, 4].map(Fence));
}

#[test]
fn a_handler_that_waits_for_another_task_lends_its_slot_until_it_goes_on_or_ends() {
    let mut bench = Bench::welcome();
    let mut offered = |input| {
        bench.step(input);
        bench.after(Duration::from_millis(1));
        bench.said().into_iter().find_map(|said| match said {
            ToMaster::Hello { offer, .. } => Some(offer.slots),
            _ => None,
        })
    };
    let lend = |fence, loan| Input::Lend { fence: Fence(fence), loan };
    for fence in [1, 2] {
        offered(Input::Message { from: MASTER, message: ToWorker::Dispatch { epoch: Epoch(1), grant: grant(fence) } });
    }
    assert_eq!(
        [lend(1, Loan::ToAny), lend(2, Loan::ToChildren), lend(9, Loan::ToAny), lend(1, Loan::None)].map(&mut offered),
        [Some(3), Some(4), None, Some(3)]
    );
    assert_eq!(offered(Input::Finished { fence: Fence(2), outcome: Outcome::done("") }), Some(2));
}

#[test]
fn a_lent_slot_is_offered_until_a_request_with_it_is_answered() {
    let mut bench = Bench::welcome();
    bench.dispatch(1);
    bench.step(Input::Lend { fence: Fence(1), loan: Loan::ToAny });
    // This answers a request from before the change.
    bench.greet(1);
    for _ in 0..2 {
        bench.after(LAN.renewal);
        assert_matches!(&bench.said()[..], [ToMaster::Hello { offer, .. }] if offer.slots == 3);
    }
    bench.greet(1);
    bench.after(LAN.renewal);
    assert_matches!(bench.said()[..], [ToMaster::Renew { .. }]);
}

/// Returns a worker whose session has just lapsed. Attempt 1 was stopped, and attempt 2 survives for [`OUTAGE`].
fn in_outage() -> Bench {
    let mut bench = Bench::welcome();
    bench.dispatch(1);
    let options =
        tenure_state::with_fields!(tenure_state::Options { survive_outage: OUTAGE, ..Default::default() }).into();
    bench.hear(MASTER, ToWorker::DispatchWith { epoch: Epoch(1), grant: grant(2), options });
    bench.after(own_end());
    assert_eq!(bench.aborted(), [(Fence(1), AbortCause::SessionLost)]);
    bench.finish(1, done());
    bench
}

const OUTAGE: Duration = Duration::from_mins(1);

#[test]
fn a_survivor_stops_when_its_time_has_passed() {
    let mut bench = in_outage();
    bench.step(Input::LinkDown { node: MASTER });
    assert_eq!(bench.worker.next_deadline(), bench.now + OUTAGE);
    bench.after(OUTAGE);
    assert_eq!(bench.aborted(), [(Fence(2), AbortCause::SessionLost)]);
}

#[test]
fn an_adopted_survivor_has_its_whole_time_in_the_next_outage() {
    let mut bench = in_outage();
    bench.after(OUTAGE / 2);
    bench.greet(2);
    bench.after(OUTAGE);
    assert!(bench.aborted().is_empty());
}

#[test]
fn a_survivor_stops_when_a_master_says_that_its_session_has_ended() {
    let (epoch, sent) = (Epoch(1), in_outage().now);
    let other = ToWorker::Welcome { epoch, incarnation: RUN, session: SessionId(8), ttl: LAN.session, sent };
    for message in [other, ToWorker::Unknown { epoch }] {
        let mut bench = in_outage();
        bench.hear(MASTER, message);
        assert_eq!(bench.aborted(), [(Fence(2), AbortCause::SessionLost)]);
    }
}

#[test]
fn renewals_follow_the_time_to_live_of_the_last_welcome() {
    let mut bench = Bench::welcome();
    let (epoch, session, ttl, sent) = (Epoch(1), SESSION, 8 * LAN.session, bench.now);
    bench.hear(MASTER, ToWorker::Welcome { epoch, incarnation: RUN, session, ttl, sent });
    for (renewals, requests) in [(1, 1), (7, 0), (1, 1)] {
        bench.after(LAN.renewal * renewals);
        assert_eq!(bench.said().len(), requests);
    }
    bench.greet(1);
    bench.after(LAN.renewal);
    assert_matches!(bench.said()[..], [ToMaster::Renew { .. }]);
}

#[test]
fn a_grant_for_a_taken_gpu_goes_back_and_the_offer_lists_that_gpu_until_it_is_free() {
    let mut bench = Bench::new(3);
    bench.worker = Worker::new(Config { gpu_ids: vec!["4".into(), "5".into()], ..config(3) }, bench.now);
    bench.step(Input::LinkUp { node: MASTER });
    bench.greet(1);
    let second = GpuSet::from_iter([1]);
    let options = tenure_state::with_fields!(Options {
        resources: [("gpus", 1)].into_iter().collect(),
        facts: TaskFacts { granted_gpus: [(1, second)].into(), ..TaskFacts::default() },
        ..Options::new()
    });
    for fence in [1, 2] {
        bench.said();
        bench.hear(
            MASTER,
            ToWorker::DispatchWith { epoch: Epoch(1), grant: grant(fence), options: options.clone().into() },
        );
    }
    let started =
        bench.events(|event| if let Event::Start(run) = event { run.allocation.gpu_ids.clone() } else { None });
    assert_eq!(started, [["5"]]);
    let taken = |message: &ToMaster| match message {
        ToMaster::Hello { offer, .. } => offer.gpus.as_ref().map(|gpus| gpus.taken),
        _ => None,
    };
    let said = bench.said();
    assert_eq!((&said[0], taken(&said[1])), (&hand_back(2, true), Some(second)));
    bench.finish(1, done());
    assert_eq!(bench.said().iter().find_map(taken), Some(GpuSet::NONE));
}
