//! Tests of the table of HTTP workers, without a cluster and without HTTP.

use std::pin::pin;

use futures_util::FutureExt as _;
use tenure_protocol::master::Grant;
use tenure_protocol::worker::{Allocation, ExternalWorkerEvent, RunOrder};
use tenure_protocol::{Attempt, Epoch, SessionId, TaskId};
use tenure_sdk::handler::task::RawHandler;
use tenure_sdk::handler::task_cx::TaskCx;
use tenure_state::{Delivery, Program};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::registration::SLOTS_MAX;
use super::*;

impl HttpWorkers {
    /// Returns a table without a state machine, in which every sign of life is answered.
    pub(crate) fn renewing_all() -> Arc<Self> {
        let workers = Arc::new(Self::new(&WorkerOffer::default()));
        let table = Arc::downgrade(&workers);
        workers.connect(move |input| {
            if let (Input::Outside(address, OutsideInput::Heard(_)), Some(table)) = (input, table.upgrade()) {
                tokio::spawn(async move { table.hear(address, ExternalWorkerEvent::Renewed(u64::MAX)) });
            }
        });
        workers
    }

    /// Returns the handler of an attempt for the first worker of its kind.
    pub(crate) fn handler_by_kind(self: &Arc<Self>, grant: &Grant) -> Arc<dyn RawHandler> {
        let table = self.table.lock();
        let owner = table.workers.values().find(|it| it.kinds.contains(&grant.kind)).map(HttpWorkerRecord::address);
        self.handler(grant, owner.expect("a worker has registered")).0
    }
}

struct Fixture {
    workers: Arc<HttpWorkers>,
    told: Arc<Mutex<Vec<Input>>>,
    revoked: CancellationToken,
    /// The allocation of every attempt.
    allocation: Allocation,
}

impl Fixture {
    fn new() -> Self {
        let own = WorkerOffer { slots: 1, kinds: ["exec".to_owned()].into(), ..WorkerOffer::default() };
        let (workers, told) = (Arc::new(HttpWorkers::new(&own)), Arc::new(Mutex::new(Vec::new())));
        let heard = told.clone();
        workers.connect(move |input| heard.lock().push(input));
        Self { workers, told, revoked: CancellationToken::new(), allocation: Allocation::default() }
    }

    /// Registers a worker, and begins its lease.
    fn register(&self, kinds: &[&str], slots: u32) -> Result<String, Diagnostic> {
        let mut registered = pin!(self.workers.register(self.request(kinds, slots)));
        let result = registered.as_mut().now_or_never().unwrap_or_else(|| {
            self.workers.hear(self.address(), ExternalWorkerEvent::Renewed(u64::MAX));
            registered.now_or_never().expect("the lease has begun")
        });
        result.map(|(id, _)| id)
    }

    /// Returns the address of the only worker.
    fn address(&self) -> Address {
        self.workers.table.lock().workers.values().next().expect("a worker has registered").address()
    }

    fn request(&self, kinds: &[&str], slots: u32) -> RegistrationRequest {
        let kinds = kinds.iter().map(|&kind| kind.to_owned()).collect();
        let revocation = self.revoked.clone().cancelled_owned().boxed();
        let (offer, program) =
            (WorkerOffer { kinds, slots, ..WorkerOffer::default() }, Program { ttl: LONG, ..Program::default() });
        RegistrationRequest {
            offer,
            gpu_ids: Vec::new(),
            defaults: Default::default(),
            program,
            moved: None,
            token: None,
            revocation,
        }
    }

    /// Starts an attempt of this kind.
    fn start(&self, fence: u64, cancel: CancellationToken) -> JoinHandle<Result<Bytes, TaskError>> {
        self.start_again(fence, 1, cancel)
    }

    fn start_again(&self, fence: u64, number: u32, cancel: CancellationToken) -> JoinHandle<Result<Bytes, TaskError>> {
        let run = self.run(fence, number);
        let handler = self.workers.handler_by_kind(&run.grant);
        let cx = TaskCx::new(&run, "test", cancel, crate::fixtures::idle_client());
        tokio::spawn(async move { handler.run(&cx, run.grant.payload).await })
    }

    fn run(&self, fence: u64, number: u32) -> RunOrder {
        let grant = Grant {
            attempt: Attempt { task: TaskId(fence), number },
            fence: Fence(fence),
            session: SessionId(3),
            kind: "resize".into(),
            payload: Bytes::from_static(b"in"),
            delivery: Delivery::AtLeastOnce,
            timeout: Duration::ZERO,
            once_key: None,
        };
        RunOrder { grant, epoch: Epoch(1), options: Default::default(), allocation: Box::new(self.allocation.clone()) }
    }

    async fn fetch(&self, id: &str, held: &[Fence]) -> Vec<Fence> {
        self.poll(id, Some(held), None, LONG).await
    }

    async fn poll(&self, id: &str, held: Option<&[Fence]>, key: Option<&str>, wait: Duration) -> Vec<Fence> {
        let fetched = self.workers.fetch(id, Poll { held, key, max: 9, ..Poll::default() }, wait, allow).await.unwrap();
        fetched.iter().map(|attempt| attempt.cx.fence()).collect()
    }

    fn lost(&self) -> Vec<Input> {
        let told = self.told.lock();
        told.iter().filter(|input| matches!(input, Input::Lost { .. })).cloned().collect()
    }
}

const LONG: Duration = Duration::from_mins(1);

async fn allow() -> Result<(), Diagnostic> {
    Ok(())
}

#[tokio::test]
async fn a_waiting_worker_whose_token_is_revoked_takes_nothing() {
    let fixture = Fixture::new();
    let id = fixture.register(&["resize"], 1).unwrap();
    let refuse = || async { Err(Diagnostic::new(Code::Unauthorized, "the token was revoked")) };
    let attempt = fixture.start(1, CancellationToken::new());
    let refused = fixture.workers.fetch(&id, Poll { max: 1, ..Poll::default() }, LONG, refuse).await;
    assert_eq!(refused.err().map(|error| error.code), Some(Code::Unauthorized));
    fixture.revoked.cancel();
    assert!(attempt.await.unwrap().is_err());
    assert_eq!(fixture.lost(), [Input::Lost { fence: Fence(1), may_have_started: false }]);
}

#[tokio::test]
async fn a_worker_fetches_an_attempt_and_its_result_counts_once() {
    let fixture = Fixture::new();
    let id = fixture.register(&["resize"], 2).unwrap();
    let attempt = fixture.start(1, CancellationToken::new());
    assert_eq!(fixture.fetch(&id, &[]).await, [Fence(1)]);
    assert!(!fixture.workers.finish("another", Fence(1), Ok(Bytes::new())));
    assert!(fixture.workers.finish(&id, Fence(1), Ok("out".into())));
    assert!(!fixture.workers.finish(&id, Fence(1), Ok("again".into())));
    assert_eq!(attempt.await.unwrap(), Ok("out".into()));
}

#[tokio::test]
async fn an_attempt_that_the_next_poll_does_not_name_is_handed_back_and_not_out() {
    for (first, second) in [(None, None), (Some("a"), Some("b")), (Some("a"), None)] {
        let fixture = Fixture::new();
        let id = fixture.register(&["resize"], 2).unwrap();
        let attempt = fixture.start(1, CancellationToken::new());
        assert_eq!(fixture.poll(&id, Some(&[]), first, LONG).await, [Fence(1)]);
        assert_eq!(fixture.poll(&id, Some(&[]), second, Duration::ZERO).await, []);
        assert_eq!(fixture.lost(), [Input::Lost { fence: Fence(1), may_have_started: true }]);
        assert!(attempt.await.unwrap().is_err());
    }
}

#[tokio::test]
async fn a_repeated_poll_gets_its_attempt_again_until_that_has_begun() {
    let fixture = Fixture::new();
    let id = fixture.register(&["resize"], 1).unwrap();
    let attempt = fixture.start(1, CancellationToken::new());
    for _ in 0..2 {
        assert_eq!(fixture.poll(&id, Some(&[]), Some("a"), LONG).await, [Fence(1)]);
    }
    assert_eq!(fixture.workers.stopped(&id, &[Fence(1)], &[], Duration::ZERO).await, []);
    assert_eq!(fixture.poll(&id, Some(&[]), Some("a"), Duration::ZERO).await, []);
    assert!(attempt.await.unwrap().unwrap_err().message().contains("has dropped the attempt"));
    assert_eq!(fixture.lost(), [], "it counts as a failure");
}

#[tokio::test]
async fn a_poll_that_only_names_parents_lends_at_once_and_leaves_the_open_poll_valid() {
    let fixture = Fixture::new();
    let id = fixture.register(&["resize"], 1).unwrap();
    let _parent = fixture.start(1, CancellationToken::new());
    let held = fixture.fetch(&id, &[]).await;
    let mut open = pin!(fixture.poll(&id, Some(&held), Some("a"), LONG));
    assert!(open.as_mut().now_or_never().is_none());
    let _child = fixture.start(2, CancellationToken::new());
    let report = Poll { waiting: &held, parents: &held, ..Poll::default() };
    assert!(fixture.workers.fetch(&id, report, Duration::ZERO, allow).await.unwrap().is_empty());
    assert!(fixture.told.lock().contains(&Input::Lend { fence: Fence(1), loan: Loan::ToChildren }));
    assert_eq!(open.await, [Fence(2)]);
    assert_eq!(fixture.lost(), []);
}

#[tokio::test]
async fn a_poll_that_the_worker_has_given_up_takes_and_ends_nothing() {
    let fixture = Fixture::new();
    let id = fixture.register(&["resize"], 2).unwrap();
    let mut old = pin!(fixture.fetch(&id, &[]));
    assert!(old.as_mut().now_or_never().is_none());
    let attempts = [1, 2].map(|fence| fixture.start(fence, CancellationToken::new()));
    let poll = Poll { held: Some(&[]), max: 1, ..Poll::default() };
    assert_eq!(fixture.workers.fetch(&id, poll, LONG, allow).await.unwrap().len(), 1);
    assert_eq!(old.await, []);
    assert_eq!(fixture.fetch(&id, &[Fence(1)]).await, [Fence(2)]);
    assert_eq!(fixture.lost(), []);
    attempts.iter().for_each(JoinHandle::abort);
}

#[tokio::test]
async fn a_poll_without_a_key_gets_and_ends_nothing_while_it_names_a_reported_attempt() {
    let fixture = Fixture::new();
    let id = fixture.register(&["resize"], 2).unwrap();
    let _first = fixture.start(1, CancellationToken::new());
    let held = fixture.fetch(&id, &[]).await;
    assert!(fixture.workers.finish(&id, Fence(1), Ok(Bytes::new())));
    let second = fixture.start(2, CancellationToken::new());
    assert_eq!(fixture.fetch(&id, &held).await, []);
    assert_eq!(fixture.poll(&id, Some(&held), Some("a"), LONG).await, [Fence(2)]);
    assert_eq!(fixture.poll(&id, Some(&held), None, Duration::ZERO).await, []);
    assert_eq!(fixture.lost(), [], "it may have been overtaken");
    second.abort();
}

#[tokio::test]
async fn a_worker_gets_no_more_than_its_slots() {
    let fixture = Fixture::new();
    let id = fixture.register(&["resize"], 1).unwrap();
    let attempts = [1, 2].map(|fence| fixture.start(fence, CancellationToken::new()));
    let first = fixture.fetch(&id, &[]).await;
    assert_eq!(first.len(), 1);
    assert!(fixture.poll(&id, Some(&first), None, Duration::ZERO).await.is_empty());
    assert!(fixture.workers.finish(&id, first[0], Ok(Bytes::new())));
    let second = fixture.fetch(&id, &[]).await;
    assert!(second.len() == 1 && second != first);
    attempts.iter().for_each(JoinHandle::abort);
}

#[tokio::test]
async fn the_attempts_of_a_silent_worker_are_handed_back_and_its_result_is_refused() {
    let fixture = Fixture::new();
    let id = fixture.register(&["resize"], 1).unwrap();
    let attempts = [1, 2].map(|fence| fixture.start(fence, CancellationToken::new()));
    let fetched = fixture.fetch(&id, &[]).await[0];
    fixture.workers.hear(fixture.address(), ExternalWorkerEvent::Silent);
    for attempt in attempts {
        assert!(attempt.await.unwrap().is_err());
    }
    assert_eq!(
        fixture.lost(),
        [1, 2].map(|fence| {
            let fence = Fence(fence);
            Input::Lost { fence, may_have_started: fence == fetched }
        })
    );
    assert!(!fixture.workers.finish(&id, fetched, Ok(Bytes::new())));
    assert_eq!(fixture.workers.touch(&id, None).unwrap_err().code, Code::NotFound);
}

#[tokio::test]
async fn a_task_that_lost_many_workers_fails() {
    let fixture = Fixture::new();
    let id = fixture.register(&["resize"], 1).unwrap();
    let attempt = fixture.start_again(1, 10, CancellationToken::new());
    fixture.fetch(&id, &[]).await;
    fixture.workers.remove(&id);
    assert!(attempt.await.unwrap().unwrap_err().is_retryable());
    assert_eq!(fixture.lost(), [], "the failure is reported instead");
}

#[tokio::test]
async fn attempts_that_never_began_use_up_no_free_losses() {
    let fixture = Fixture::new();
    let id = fixture.register(&["resize"], 1).unwrap();
    fixture.start_again(1, 10, CancellationToken::new());
    let poll = Poll { max: 1, ..Poll::default() };
    let mut attempt = fixture.workers.fetch(&id, poll, LONG, allow).await.unwrap().remove(0);
    assert_eq!(attempt.tries(), 10);
    attempt.previous.as_mut().unwrap().skipped = 1;
    assert_eq!(attempt.tries(), 9);
    // Without its history, each earlier attempt may have begun.
    let brought = RelayedAttempt { previous: None, is_brought: true, ..attempt };
    assert_eq!(brought.tries(), 10);
    // In a task with steps, each may also have been suspended.
    let mut run = fixture.run(1, 10);
    run.options.facts.has_steps = true;
    let cx = TaskCx::new(&run, "test", CancellationToken::new(), crate::fixtures::idle_client());
    assert_eq!(RelayedAttempt { cx, ..brought }.tries(), 1);
}

#[tokio::test]
async fn a_worker_learns_that_an_attempt_must_stop() {
    let fixture = Fixture::new();
    let id = fixture.register(&["resize"], 1).unwrap();
    let cancel = CancellationToken::new();
    let attempt = fixture.start(1, cancel.clone());
    let held = fixture.fetch(&id, &[]).await;
    assert_eq!(fixture.workers.stopped(&id, &held, &[], Duration::ZERO).await, []);
    cancel.cancel();
    assert_eq!(fixture.workers.stopped(&id, &held, &[], LONG).await, held);
    assert_eq!(fixture.workers.stopped(&id, &[Fence(9)], &[], LONG).await, [Fence(9)], "it never had this one");
    assert!(fixture.workers.stopped(&id, &held, &held, LONG).now_or_never().is_none(), "it knows of this stop");
    attempt.abort();
}

#[tokio::test]
async fn only_the_first_order_to_stop_prolongs_the_wait_for_it() {
    let fixture = Fixture::new();
    let id = fixture.register(&["resize"], 1).unwrap();
    let cancel = CancellationToken::new();
    let attempt = fixture.start(1, cancel.clone());
    let held = fixture.fetch(&id, &[]).await;
    let timing = Arc::clone(&fixture.workers.table.lock().attempts.get(Fence(1)).unwrap().timing);
    cancel.cancel();
    for is_first in [true, false] {
        assert_eq!(fixture.workers.stopped(&id, &held, &[], LONG).await, held);
        assert_eq!(timing.still_runs.notified().now_or_never().is_some(), is_first);
    }
    attempt.abort();
}

#[tokio::test]
async fn a_worker_that_drains_keeps_what_it_has_and_the_rest_is_handed_back() {
    let fixture = Fixture::new();
    let id = fixture.register(&["resize"], 1).unwrap();
    let first = fixture.start(1, CancellationToken::new());
    assert_eq!(fixture.fetch(&id, &[]).await, [Fence(1)]);
    fixture.workers.drain(&id);
    assert!(fixture.start(2, CancellationToken::new()).await.unwrap().is_err());
    assert_eq!(fixture.lost(), [Input::Lost { fence: Fence(2), may_have_started: false }]);
    assert!(fixture.workers.finish(&id, Fence(1), Ok(Bytes::new())));
    assert!(first.await.unwrap().is_ok());
}

#[tokio::test]
async fn a_recall_hands_back_only_the_attempts_that_were_not_fetched() {
    let fixture = Fixture::new();
    let (id, address) = (fixture.register(&["resize"], 1).unwrap(), fixture.address());
    let start = |fence| fixture.start(fence, CancellationToken::new());
    let fetch = async |held| {
        let poll = Poll { held: Some(held), max: 1, prefetch: true, ..Poll::default() };
        fixture.workers.fetch(&id, poll, LONG, allow).await.unwrap()[0].cx.fence()
    };
    let [_fetched, recalled, _later] = [1, 2, 4].map(start);
    assert_eq!(fetch(&[]).await, Fence(1));
    assert!(fixture.told.lock().contains(&Input::Outside(address, OutsideInput::AllowPrefetch)));
    fixture.workers.hear(address, ExternalWorkerEvent::Recall(Fence(3)));
    assert!(recalled.await.unwrap().is_err());
    assert!(start(3).await.unwrap().is_err(), "the recall has overtaken this handler");
    assert_eq!(fixture.lost(), [2, 3].map(|fence| Input::Lost { fence: Fence(fence), may_have_started: false }));
    assert_eq!(fetch(&[Fence(1)]).await, Fence(4), "the only slot is free before the report");
    assert!(fixture.workers.finish(&id, Fence(1), Ok(Bytes::new())));
}

#[tokio::test]
async fn an_invalid_offer_and_a_kind_of_the_node_itself_are_refused() {
    let fixture = Fixture::new();
    let refusal = |kinds: &[&str], slots| fixture.register(kinds, slots).unwrap_err();
    assert!(refusal(&["exec"], 1).message.contains("runs the kind `exec` itself"));
    for (kinds, slots) in [(&[][..], 1), (&["a"][..], 0), (&["a"][..], SLOTS_MAX + 1), (&[""][..], 1)] {
        assert_eq!(refusal(kinds, slots).code, Code::Invalid, "{kinds:?} {slots}");
    }
}

#[tokio::test]
async fn a_registration_that_stalls_beyond_its_ttl_can_be_retried() {
    let expired = ExternalWorkerEvent::Ended(Some(tenure_state::Refused::SessionExpired));
    for event in [ExternalWorkerEvent::Silent, ExternalWorkerEvent::Ended(None), expired] {
        let fixture = Fixture::new();
        let new = fixture.request(&["resize"], 1);
        let mut registered = pin!(fixture.workers.register(new));
        assert!(registered.as_mut().now_or_never().is_none());
        fixture.workers.hear(fixture.address(), event);
        let error = registered.await.unwrap_err();
        assert_eq!((error.status(), error.is_retryable()), (503, true), "{error:?}");
    }
}

#[test]
fn a_secret_leads_to_its_worker_only_with_the_same_token() {
    let ids = [None, Some(1), Some(2)].map(|byte| worker_id("secret", byte.map(|byte| TokenHash([byte; 32]))));
    assert_eq!(BTreeSet::from(ids).len(), 3);
}

#[tokio::test]
async fn a_stopped_attempt_with_resources_ends_when_a_poll_leaves_it_out() {
    let mut fixture = Fixture::new();
    fixture.allocation.resources.gpus = 1;
    let id = fixture.register(&["resize"], 1).unwrap();
    let cancel = CancellationToken::new();
    let attempt = fixture.start(1, cancel.clone());
    assert_eq!(fixture.fetch(&id, &[]).await, [Fence(1)]);
    cancel.cancel();
    fixture.poll(&id, Some(&[Fence(1)]), None, Duration::ZERO).await;
    assert!(fixture.workers.runs(Fence(1)));
    fixture.poll(&id, Some(&[]), None, Duration::ZERO).await;
    assert!(attempt.await.unwrap().is_err());
}
