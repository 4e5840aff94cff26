//! Tests of the routes for rights and counters.

use std::sync::atomic::AtomicUsize;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::BoxStream;
use tenure_api::types::{Holder, Right, RightChanges};
use tenure_state::{RightId, RightKind};

use super::*;
use crate::http::coordination::right_watch::{EventFormat, Readers};

impl Fixture {
    async fn claim(&self, path: &str, claim: Value) -> Value {
        self.post(path, claim).await.unwrap()
    }

    async fn free(&self, grant: &Value, path: &str) {
        self.once(Request::new(Method::DELETE, self::path(path, "", grant))).await.unwrap();
    }
}

/// Returns the path to change a claim in the name of its session.
fn path(right: &str, what: &str, grant: &Value) -> String {
    format!("{right}/claims/{}{what}?session={}", grant["claim"].as_str().unwrap(), grant["session"].as_str().unwrap())
}

#[tokio::test]
async fn a_lock_is_held_by_one_session_and_handed_on_in_order() {
    let fixture = fixture();
    let (one, two) = (fixture.session().await, fixture.session().await);
    let grant = fixture.claim("/v1/locks/a", json!({ "session": one, "value": "me" })).await;
    assert_eq!((&grant["state"], &grant["right"]), (&json!("held"), &json!("lock a")));
    let refused = fixture.post("/v1/locks/a", json!({ "session": two })).await.unwrap_err();
    assert_eq!((refused.code, refused.status(), refused.code.exit()), (Code::Held, 409, 6));

    let waiting = fixture.claim("/v1/locks/a", json!({ "session": two, "stay": true })).await;
    assert_eq!(waiting["state"], "waiting");
    let view = fixture.get("/v1/locks/a").await;
    assert_eq!((&view["holders"][0]["value"], &view["waiting"]), (&json!("me"), &json!(1)));
    let place = format!("/v1/locks/a/claims/{}", waiting["claim"].as_str().unwrap());
    assert_eq!(fixture.get(&format!("{place}?wait=1ms")).await["state"], "waiting");
    let mut stranger = grant.clone();
    stranger["session"] = two.clone().into();
    for (wrong, code) in [
        (path("/v1/locks/a", "", &stranger), Code::Fenced),
        (format!("/v1/locks/a/claims/{}", grant["claim"].as_str().unwrap()), Code::Usage),
    ] {
        let refused = fixture.once(Request::new(Method::DELETE, wrong)).await.unwrap_err();
        assert_eq!(refused.code, code, "a claim ends in the name of its own session");
    }
    fixture.free(&grant, "/v1/locks/a").await;
    let next = fixture.get(&format!("{place}?wait=30s")).await;
    assert_eq!(next["state"], "held");
    assert!(next["fence"].as_u64() > grant["fence"].as_u64());
    let old = path("/v1/locks/a", "", &grant);
    let fenced = fixture.once(Request::new(Method::PUT, old).bytes("late")).await.unwrap_err();
    assert_eq!((fenced.code, fenced.code.exit()), (Code::Fenced, 6));
}

#[tokio::test]
async fn an_error_names_the_right_and_its_holder() {
    let fixture = fixture();
    let (one, two) = (fixture.session().await, fixture.session().await);
    let refusal = async |path: &str| fixture.post(path, json!({ "session": two })).await.unwrap_err().message;
    let mut grant = fixture.claim("/v1/locks/a", json!({ "session": one, "value": "web\n1" })).await;
    let holder = format!("session {one} (web\\n1), with fence {}", grant["fence"]);
    assert_eq!(refusal("/v1/locks/a").await, format!("the lock `a` is held by {holder}"));
    assert_eq!(refusal("/v1/queues/a").await, "the queue `a` has no free item");

    grant["session"] = two.clone().into();
    let fenced = fixture.once(Request::new(Method::DELETE, path("/v1/locks/a", "", &grant))).await.unwrap_err();
    assert!(fenced.message.contains("the lock `a`") && fenced.message.ends_with(&holder), "{fenced:?}");

    fixture.claim("/v1/elections/b", json!({ "session": one, "value": "x".repeat(1000) })).await;
    assert!(refusal("/v1/elections/b").await.len() < 200, "a long value is cut");

    fixture.claim("/v1/semaphores/c", json!({ "session": one, "limit": 2 })).await;
    let other = fixture.post("/v1/semaphores/c", json!({ "session": two, "limit": 3 })).await.unwrap_err();
    assert_eq!(other.message, "the semaphore `c` is in use with 2 permits; use the same number");
}

#[tokio::test]
async fn a_claim_is_where_it_is_however_long_the_answer_takes() {
    let fixture = fixture();
    let session = fixture.session().await;
    let held = fixture.claim("/v1/locks/a", json!({ "session": session })).await;
    let waits = fixture.claim("/v1/locks/a", json!({ "session": session, "stay": true })).await;
    fixture.toy.is_slow.store(true, Ordering::SeqCst);
    for wait in ["", "?wait=1ms"] {
        for (claim, state) in [(&held["claim"], "held"), (&waits["claim"], "waiting"), (&json!("c99"), "gone")] {
            let path = format!("/v1/locks/a/claims/{}{wait}", claim.as_str().unwrap());
            assert_eq!(fixture.get(&path).await["state"], state, "{path}");
        }
    }
}

#[tokio::test]
async fn whoever_waited_in_vain_without_a_quorum_is_not_told_that_somebody_holds_it() {
    let fixture = fixture();
    let session = fixture.session().await;
    fixture.claim("/v1/locks/a", json!({ "session": session })).await;
    // The wait is long enough to observe the waiting claim, even on a slow machine.
    let waits = Request::post("/v1/locks/a").json(&json!({ "session": session, "wait_ms": 5_000 }));
    let (refused, ()) = tokio::join!(fixture.once(waits), async {
        while fixture.get("/v1/locks/a").await["waiting"] != 1 {}
        fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    });
    let refused = refused.unwrap_err();
    assert_eq!((refused.code, refused.status(), refused.maybe_applied), (Code::NoQuorum, 504, true));
}

#[tokio::test]
async fn readers_share_a_lock_and_a_semaphore_counts() {
    let fixture = fixture();
    let session = fixture.session().await;
    for _ in 0..2 {
        let reader = fixture.claim("/v1/locks/a", json!({ "session": session, "shared": true })).await;
        assert_eq!(reader["state"], "held");
    }
    let permits = |count: u32| json!({ "session": session, "count": count, "limit": 3 });
    fixture.claim("/v1/semaphores/s", permits(2)).await;
    assert_eq!(fixture.post("/v1/semaphores/s", permits(2)).await.unwrap_err().code, Code::Held);
    fixture.claim("/v1/semaphores/s", permits(1)).await;
    for wrong in [json!({ "session": session }), json!({ "session": "me", "limit": 3 }), json!({ "limit": 3 })] {
        assert_eq!(fixture.post("/v1/semaphores/s", wrong).await.unwrap_err().code, Code::Usage);
    }
}

#[tokio::test]
async fn an_election_is_watched_from_what_is_to_whatever_comes() {
    let fixture = fixture();
    let session = fixture.session().await;
    let mut watch = fixture.stream("/v1/elections/e/leader?watch").await;
    watch.until("\"holders\":[]").await;
    let grant = fixture.claim("/v1/elections/e/campaign", json!({ "session": session, "value": "node-a" })).await;
    watch.until("node-a").await;
    let place = path("/v1/elections/e", "", &grant);
    fixture.once(Request::new(Method::PUT, place).bytes("node-a2")).await.unwrap();
    watch.until("node-a2").await;
    let revision = fixture.get("/v1/elections/e").await["revision"].clone();
    let unchanged = fixture.get(&format!("/v1/elections/e/leader?after={revision}&wait=1ms")).await;
    assert_eq!(unchanged["holders"][0]["value"], "node-a2");
}

#[tokio::test]
async fn a_barrier_opens_for_all_and_a_group_lists_who_is_here() {
    let fixture = fixture();
    let session = fixture.session().await;
    let party = json!({ "session": session, "parties": 2, "stay": true });
    let first = fixture.claim("/v1/barriers/b", party.clone()).await;
    assert_eq!(first["state"], "waiting");
    let second = fixture.claim("/v1/barriers/b", party).await;
    let first = fixture.get(&format!("/v1/barriers/b/claims/{}", first["claim"].as_str().unwrap())).await;
    assert_eq!((&first["state"], &second["state"]), (&json!("held"), &json!("held")));
    assert_ne!(first["leads"], second["leads"], "one of them leads");

    for value in ["x", "y"] {
        fixture.claim("/v1/groups/g", json!({ "session": session, "value": value })).await;
    }
    let group = fixture.get("/v1/groups/g").await;
    assert_eq!(group["holders"].as_array().map(Vec::len), Some(2));
    fixture.once(Request::new(Method::DELETE, format!("/v1/sessions/{session}"))).await.unwrap();
    assert_eq!(fixture.get("/v1/groups/g").await["holders"], json!([]), "whoever is gone is not in it");
}

#[tokio::test]
async fn a_large_group_is_shown_page_by_page() {
    let fixture = fixture();
    let session = fixture.session().await;
    let join = |value: String| fixture.claim("/v1/groups/g", json!({ "session": session, "value": value }));
    for number in 0..20 {
        join(format!("{number:02}{}", "x".repeat(60_000))).await;
    }
    let holders = fixture.all_rows("/v1/groups/g?", "holders").await;
    let values = Vec::from_iter(holders.iter().map(|holder| holder["value"].as_str().unwrap()[..2].to_owned()));
    let first = fixture.get("/v1/groups/g").await;
    assert!(first["holders"].as_array().unwrap().len() < 20, "a mebibyte, and no more");
    // Clients of 0.11.0 continue with `more` and `after_fence`.
    let last = first["holders"].as_array().unwrap().last().unwrap();
    let second = fixture.get(&format!("/v1/groups/g?after_fence={}", last["fence"])).await;
    assert!(first["more"] == true && second["more"] == false);
    assert_eq!(second["holders"].as_array().unwrap().last(), holders.last());
    assert_eq!(values, (0..20).map(|number| format!("{number:02}")).collect::<Vec<_>>());
    // An incomplete list must not look like a complete one.
    let mut watch = fixture.stream("/v1/groups/g?watch").await;
    watch.until("after=NEXT").await;
    assert!(watch.heard.contains("event: problem") && !watch.heard.contains("event: right"), "{}", watch.heard);
    for wrong in ["/v1/groups/g?after=fx", "/v1/groups/g?after_fence=7&after=7", "/v1/groups/g?watch=change"] {
        assert_eq!(fixture.once(Request::get(wrong)).await.unwrap_err().code, Code::Usage, "{wrong}");
    }
}

#[tokio::test]
async fn what_is_done_once_is_settled_until_it_is_forgotten() {
    let fixture = fixture();
    let session = fixture.session().await;
    let grant = fixture.claim("/v1/once/migrate", json!({ "session": session })).await;
    let settle = path("/v1/once/migrate", "/settle", &grant);
    fixture.once(Request::post(settle).bytes("v7")).await.unwrap();
    let again = fixture.post("/v1/once/migrate", json!({ "session": session })).await.unwrap_err();
    assert_eq!((again.code, again.code.exit()), (Code::Settled, 6));
    assert_eq!(fixture.get("/v1/once/migrate").await["outcome"], "v7");
    let forget = || fixture.once(Request::new(Method::DELETE, "/v1/once/migrate"));
    forget().await.unwrap();
    assert_eq!(forget().await.unwrap_err().code, Code::NotFound);
}

#[tokio::test]
async fn a_queue_gives_out_the_highest_item_and_takes_it_back() {
    let fixture = fixture();
    let session = fixture.session().await;
    for (value, priority) in [("low", -1), ("high", 5)] {
        fixture.post("/v1/queues/q/items", json!({ "value": value, "priority": priority })).await.unwrap();
    }
    let take = || async { fixture.claim("/v1/queues/q", json!({ "session": session })).await };
    let taken = take().await;
    assert_eq!(taken["value"], "high");
    fixture.free(&taken, "/v1/queues/q").await;
    let again = take().await;
    assert_eq!((&again["value"], &again["item"]), (&json!("high"), &taken["item"]));
    let settle = path("/v1/queues/q", "/settle", &again);
    fixture.once(Request::post(settle)).await.unwrap();
    assert_eq!(take().await["value"], "low");
}

#[tokio::test]
async fn a_counter_counts_an_addition_under_a_key_once() {
    let fixture = fixture();
    let add = |body: Value| Request::post("/v1/counters/c").json(&body);
    assert_eq!(fixture.get("/v1/counters/c").await["value"], 0);
    for _ in 0..2 {
        let sum = fixture.once(add(json!({ "by": 5 })).header("idempotency-key", "r1")).await.unwrap();
        assert_eq!(sum.json::<Value>().unwrap()["value"], 5);
    }
    fixture.once(add(json!({ "by": -1 }))).await.unwrap();
    assert_eq!(fixture.get("/v1/counters/c").await["value"], 4);
    let wrong = fixture.once(add(json!({ "by": "many" }))).await.unwrap_err();
    assert_eq!(wrong.code, Code::Usage);
    fixture.once(Request::new(Method::DELETE, "/v1/counters/c")).await.unwrap();
    assert_eq!(fixture.get("/v1/counters/c").await["value"], 0);
}

#[tokio::test]
async fn the_rights_in_use_are_listed_by_kind_and_name() {
    let fixture = fixture();
    let session = fixture.session().await;
    for path in ["/v1/locks/b", "/v1/locks/a", "/v1/elections/e"] {
        fixture.claim(path, json!({ "session": session })).await;
    }
    fixture.claim("/v1/locks/a", json!({ "session": session, "stay": true })).await;
    let names =
        |list: Value| list["rights"].as_array().unwrap().iter().map(|right| right["right"].clone()).collect::<Vec<_>>();
    let all = fixture.get("/v1/rights").await;
    assert_eq!((&all["rights"][0]["session"], &all["rights"][0]["waiting"]), (&json!(session), &json!(1)));
    assert_eq!(names(all), ["lock a", "lock b", "election e"]);
    assert_eq!(names(fixture.get("/v1/rights?kind=lock&limit=1").await), ["lock a"]);
    assert_eq!(names(fixture.get("/v1/rights?after=lock%20a&kind=lock").await), ["lock b"]);
    assert_eq!(names(fixture.get("/v1/rights?after=lock%20a&kind=election").await), ["election e"]);
    assert_eq!(names(fixture.get("/v1/rights?after=election%20a&kind=lock").await), [""; 0], "all locks come before");
    assert_eq!(names(fixture.get("/v1/rights?kind=queue").await), [""; 0]);
    for wrong in ["/v1/rights?kind=padlock", "/v1/rights?after=lock", "/v1/rights?limit=few"] {
        assert_eq!(fixture.once(Request::get(wrong)).await.unwrap_err().code, Code::Usage, "{wrong}");
    }
}

#[tokio::test]
async fn without_a_quorum_nobody_is_said_to_stand_in_line() {
    let fixture = fixture();
    let session = fixture.session().await;
    fixture.claim("/v1/locks/a", json!({ "session": session })).await;
    let waiting = fixture.claim("/v1/locks/a", json!({ "session": session, "stay": true })).await;
    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    let place = format!("/v1/locks/a/claims/{}?wait=1ms", waiting["claim"].as_str().unwrap());
    for path in [place.as_str(), "/v1/locks/a", "/v1/locks/a?after=1&wait=1ms", "/v1/counters/c"] {
        let error = fixture.once(Request::get(path)).await.unwrap_err();
        assert_eq!((error.code, error.status()), (Code::NoQuorum, 503), "{path}");
    }
}

impl Fixture {
    /// Adds a member to the group `g`.
    async fn join(&self, session: &str, value: &str) -> Value {
        self.claim("/v1/groups/g", json!({ "session": session, "value": value })).await
    }
}

impl Listener {
    /// Reads the next event, and returns its name and its document.
    async fn event(&mut self) -> (String, Value) {
        self.until("\n\n").await;
        let end = self.heard.find("\n\n").unwrap() + 2;
        parts(&self.heard.drain(..end).collect::<String>())
    }
}

/// Returns the name and the document of an event.
fn parts(event: &str) -> (String, Value) {
    let field = |name: &'static str| event.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    (field("event: ").to_owned(), serde_json::from_str(field("data: ")).unwrap())
}

fn values(holders: &[Holder]) -> Vec<&str> {
    holders.iter().map(|holder| holder.value.as_deref().unwrap()).collect()
}

#[tokio::test]
async fn the_changes_of_a_group_add_up_to_its_list() {
    let fixture = fixture();
    let session = fixture.session().await;
    let oldest = fixture.join(&session, "a").await;
    fixture.join(&session, "b").await;
    let mut watch = fixture.stream("/v1/groups/g?watch=changes").await;
    let (name, right) = watch.event().await;
    let mut right: Right = serde_json::from_value(right).unwrap();
    assert_eq!((name.as_str(), values(&right.holders)), ("right", vec!["a", "b"]));
    for (step, joined, updated, left) in [("join", "c", "", ""), ("set", "", "a2", ""), ("leave", "", "", "a2")] {
        match step {
            "join" => drop(fixture.join(&session, "c").await),
            "set" => {
                let set = Request::new(Method::PUT, path("/v1/groups/g", "", &oldest)).bytes("a2");
                fixture.once(set).await.unwrap();
            }
            _ => fixture.free(&oldest, "/v1/groups/g").await,
        }
        let (name, changes) = watch.event().await;
        let changes: RightChanges = serde_json::from_value(changes).unwrap();
        let lists = [&changes.joined, &changes.updated, &changes.left].map(|holders| values(holders).concat());
        assert_eq!((name.as_str(), lists), ("changed", [joined, updated, left].map(str::to_owned)));

        right.revision = changes.revision;
        right.holders.retain(|holder| changes.left.iter().all(|left| left.fence != holder.fence));
        for updated in changes.updated {
            let place = right.holders.iter().position(|holder| holder.fence == updated.fence).unwrap();
            right.holders[place] = updated;
        }
        right.holders.extend(changes.joined);
        let current: Right = serde_json::from_value(fixture.get("/v1/groups/g").await).unwrap();
        assert_eq!(right, current, "{step}");
    }
}

/// The test cluster behind a link that counts the calls, and can delay the responses about changes.
struct Link {
    toy: Arc<Toy>,
    calls: AtomicUsize,
    /// The number of changes that the cluster has reported.
    changes: AtomicUsize,
    is_delayed: AtomicBool,
    /// Cloned by each query that waits for a change.
    waiting: Arc<()>,
}

impl Backend for Link {
    fn call(&self, work: CallWork, timeout: Duration) -> BoxFuture<'_, Result<Answer, Error>> {
        Box::pin(async move {
            self.calls.fetch_add(1, Ordering::SeqCst);
            if !matches!(work, CallWork::Read(Query::AwaitRight { .. }, _)) {
                return self.toy.call(work, timeout).await;
            }
            let _waiting = self.waiting.clone();
            let answer = self.toy.call(work, timeout).await;
            self.changes.fetch_add(1, Ordering::SeqCst);
            while self.is_delayed.load(Ordering::SeqCst) {
                tokio::task::yield_now().await;
            }
            answer
        })
    }

    fn keep(&self, opening: OpenSession, timeout: Duration) -> BoxFuture<'_, Result<KeptSession, Error>> {
        self.toy.keep(opening, timeout)
    }

    fn end(&self, session: SessionId) {
        self.toy.end(session);
    }

    fn host(&self) -> Option<tenure_state::Host> {
        self.toy.host()
    }
}

/// The streams of the group `g` at one node, without HTTP.
struct Watching {
    link: Arc<Link>,
    readers: Readers,
}

impl Watching {
    fn new(fixture: &Fixture) -> Self {
        let link = Link {
            toy: fixture.toy.clone(),
            calls: AtomicUsize::new(0),
            changes: AtomicUsize::new(0),
            is_delayed: AtomicBool::new(false),
            waiting: Arc::new(()),
        };
        Self { link: Arc::new(link), readers: Readers::new(Budget::default()) }
    }

    fn stream(&self, form: EventFormat) -> BoxStream<'static, Bytes> {
        let client = Client::new(self.link.clone(), tenure_protocol::Profile::WAN);
        Box::pin(self.readers.follow(client, RightId::new(RightKind::Group, "g"), false, form))
    }

    /// Delays the next answer about a change, until `is_delayed` is false again.
    async fn delay(&self, change: impl Future<Output = Value>) -> Value {
        let before = self.link.changes.load(Ordering::SeqCst);
        self.link.is_delayed.store(true, Ordering::SeqCst);
        let answer = change.await;
        while self.link.changes.load(Ordering::SeqCst) == before {
            tokio::task::yield_now().await;
        }
        answer
    }
}

async fn next(stream: &mut BoxStream<'static, Bytes>) -> (String, Value) {
    parts(std::str::from_utf8(&stream.next().await.unwrap()).unwrap())
}

/// Returns the values in the next event, which must contain the whole group.
async fn members(stream: &mut BoxStream<'static, Bytes>) -> String {
    let (name, right) = next(stream).await;
    assert_eq!(name, "right", "{right}");
    values(&serde_json::from_value::<Right>(right).unwrap().holders).concat()
}

#[tokio::test]
async fn all_streams_of_a_right_share_its_queries_and_events() {
    let fixture = fixture();
    let session = fixture.session().await;
    let watching = Watching::new(&fixture);
    let mut streams: Vec<_> = (0..50).map(|_| watching.stream(EventFormat::Whole)).collect();
    for stream in &mut streams {
        assert_eq!(members(stream).await, "");
    }
    fixture.join(&session, "a").await;
    let events: Vec<Bytes> =
        join_all(streams.iter_mut().map(|stream| stream.next())).await.into_iter().flatten().collect();
    assert_eq!(events.len(), 50);
    assert!(events.iter().all(|event| event.as_ptr() == events[0].as_ptr()), "it is encoded once");
    let calls = watching.link.calls.load(Ordering::SeqCst);
    assert!(calls <= 3, "one for the first state, and one for each change: {calls}");
    drop(streams);
    while Arc::strong_count(&watching.link.waiting) > 1 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_late_stream_begins_with_the_current_state_and_none_goes_back() {
    let fixture = fixture();
    let session = fixture.session().await;
    let watching = Watching::new(&fixture);
    let mut early = watching.stream(EventFormat::Whole);
    assert_eq!(members(&mut early).await, "");

    // The delayed answer shows a member that has left before the second stream begins.
    let gone = watching.delay(fixture.join(&session, "a")).await;
    fixture.free(&gone, "/v1/groups/g").await;
    let mut late = watching.stream(EventFormat::Whole);
    assert_eq!(members(&mut late).await, "");
    watching.link.is_delayed.store(false, Ordering::SeqCst);
    fixture.join(&session, "b").await;
    for stream in [&mut early, &mut late] {
        assert_eq!(members(stream).await, "b");
    }

    // The delayed answer lacks a member that has joined before the third stream begins.
    watching.delay(fixture.join(&session, "c")).await;
    fixture.join(&session, "d").await;
    let mut last = watching.stream(EventFormat::Whole);
    for stream in [&mut early, &mut late, &mut last] {
        assert_eq!(members(stream).await, "bcd");
    }
    watching.link.is_delayed.store(false, Ordering::SeqCst);
    fixture.join(&session, "e").await;
    assert_eq!(members(&mut early).await, "bcde");
}

#[tokio::test]
async fn a_stream_that_misses_a_change_gets_the_whole_right_again() {
    let fixture = fixture();
    let session = fixture.session().await;
    let watching = Watching::new(&fixture);
    let (mut fast, mut slow) = (watching.stream(EventFormat::Changes), watching.stream(EventFormat::Changes));
    for stream in [&mut fast, &mut slow] {
        assert_eq!(members(stream).await, "");
    }
    for value in ["a", "b"] {
        fixture.join(&session, value).await;
        assert_eq!(next(&mut fast).await.0, "changed");
    }
    assert_eq!(members(&mut slow).await, "ab");
    fixture.join(&session, "c").await;
    assert_eq!(next(&mut fast).await, next(&mut slow).await, "both get the difference");
}

#[tokio::test]
async fn a_problem_ends_the_streams_that_it_concerns() {
    let fixture = fixture();
    let session = fixture.session().await;
    let watching = Watching::new(&fixture);
    let mut early = watching.stream(EventFormat::Whole);
    assert_eq!(members(&mut early).await, "");
    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    let mut late = watching.stream(EventFormat::Whole);
    let (name, problem) = next(&mut late).await;
    assert_eq!((name.as_str(), &problem["code"]), ("problem", &json!("no-quorum")));
    assert_eq!(late.next().await, None);
    fixture.toy.has_quorum.store(true, Ordering::SeqCst);
    fixture.join(&session, "a").await;
    assert_eq!(members(&mut early).await, "a", "it waits for a quorum");

    // These values do not fit into one event.
    for _ in 0..20 {
        fixture.join(&session, &"x".repeat(60_000)).await;
    }
    let events: Vec<Bytes> = early.by_ref().collect().await;
    assert!(events.last().unwrap().starts_with(b"event: problem\n"));
    fixture.once(Request::new(Method::DELETE, format!("/v1/sessions/{session}"))).await.unwrap();
    assert_eq!(members(&mut watching.stream(EventFormat::Whole)).await, "", "the next stream begins with a new query");
}
