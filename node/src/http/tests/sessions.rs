//! Tests of the routes for sessions.

use super::*;

#[tokio::test]
async fn a_session_is_opened_renewed_shown_and_ended() {
    let fixture = fixture();
    let opened = fixture.post("/v1/sessions", json!({ "ttl_ms": 6_000, "label": "indexer" })).await.unwrap();
    let valid = opened["valid_for_ms"].as_u64().unwrap();
    assert!(valid < 5_455, "it is over for its owner before it is over: {valid}");
    let path = format!("/v1/sessions/{}", opened["session"].as_str().unwrap());
    let renewed: Value = fixture.cluster.send(Request::new(Method::PUT, path.clone())).await.unwrap().json().unwrap();
    assert_eq!((&renewed["session"], &renewed["ttl_ms"]), (&opened["session"], &json!(6_000)));
    assert!(renewed["valid_for_ms"].as_u64().unwrap() < 5_455);
    let list = fixture.get("/v1/sessions").await;
    let labels: Vec<_> = list["sessions"].as_array().unwrap().iter().map(|session| session["label"].clone()).collect();
    assert_eq!(labels.last(), Some(&json!("indexer")));
    let kinds: Vec<_> = list["sessions"].as_array().unwrap().iter().map(|session| session["kind"].clone()).collect();
    assert_eq!(kinds, [json!("requests"), json!("owner")], "the node numbers its requests under a session of its own");
    assert_eq!(fixture.get(&path).await["label"], "indexer");
    let unlabelled = fixture.post("/v1/sessions", json!({})).await.unwrap();
    let unlabelled = fixture.get(&format!("/v1/sessions/{}", unlabelled["session"].as_str().unwrap())).await;
    assert_eq!((&unlabelled["kind"], &unlabelled["label"]), (&json!("owner"), &json!("http")));
    fixture.cluster.send(Request::new(Method::DELETE, path.clone())).await.unwrap();
    for method in [Method::GET, Method::PUT, Method::DELETE] {
        let gone = fixture.once(Request::new(method, path.clone())).await.unwrap_err();
        assert_eq!(gone.code, Code::NoSession);
    }
}

#[tokio::test]
async fn sessions_holders_and_waiters_are_shown_with_their_processes() {
    let fixture = fixture();
    let processes = [json!({ "host": "web-1", "pid": 41 }), json!({ "host": "web-2" })];
    for process in &processes {
        let opened = fixture.post("/v1/sessions", json!({ "process": process })).await.unwrap();
        let session = opened["session"].as_str().unwrap();
        assert_eq!(&fixture.get(&format!("/v1/sessions/{session}")).await["process"], process);
        fixture.post("/v1/locks/stock", json!({ "session": session, "stay": true })).await.unwrap();
    }
    let list = fixture.get("/v1/sessions").await;
    let listed = Vec::from_iter(list["sessions"].as_array().unwrap().iter().map(|session| session.get("process")));
    assert_eq!(listed, [None, Some(&processes[0]), Some(&processes[1])]);
    let lock = fixture.get("/v1/locks/stock?waiters=true").await;
    assert_eq!([&lock["holders"][0]["process"], &lock["waiters"][0]["process"]], processes.each_ref());

    // The holders need the quorum only once.
    fixture.toy.fails_after_right.store(true, Ordering::SeqCst);
    assert_eq!(fixture.get("/v1/locks/stock").await["holders"][0]["process"], processes[0]);
    assert!(!fixture.toy.has_quorum.load(Ordering::SeqCst));
}

#[tokio::test]
async fn a_session_lives_as_long_as_the_timers_of_the_cluster_ask_for_unless_told_otherwise() {
    let opened = fixture().post("/v1/sessions", json!({})).await.unwrap();
    assert_eq!(opened["ttl_ms"], 30_000, "elections of the profile `wan` take long");
}

#[tokio::test]
async fn words_that_describe_no_session_are_refused() {
    let fixture = fixture();
    for wrong in [json!(7), json!({ "ttl_ms": "6s" }), json!({ "ttl_ms": 5, "owner": "me" })] {
        assert_eq!(fixture.post("/v1/sessions", wrong).await.unwrap_err().code, Code::Usage);
    }
    for ttl in [0, u64::MAX] {
        let wrong = fixture.post("/v1/sessions", json!({ "ttl_ms": ttl })).await.unwrap_err();
        assert_eq!(wrong.code, Code::Invalid);
    }
    let wrong = fixture.once(Request::get("/v1/sessions/mine")).await.unwrap_err();
    assert_eq!(wrong.code, Code::Usage);
}

#[tokio::test]
async fn a_list_longer_than_a_page_is_read_to_its_end() {
    use tenure_api::coordination::rights::{self, RightsQuery};
    use tenure_api::coordination::sessions::{self, SessionsQuery};

    let fixture = fixture();
    let about = tenure_state::About::default();
    let opening = OpenSession { ttl: Duration::from_mins(1), about };
    let backend: &dyn Backend = &*fixture.toy;
    let write = |operation| backend.call(CallWork::Write(operation), Duration::ZERO);
    for number in 0..1_005 {
        let opened = write(Operation::OpenSession(opening.clone())).await.unwrap();
        let Answer::Registered(session) = opened else { panic!("{opened:?}") };
        let claim = |kind, name: String, mode, value: &str| {
            let right = tenure_state::RightId::new(kind, name);
            let claim = tenure_state::Claim { right, session, mode, value: value.to_owned().into(), wait: false };
            write(Operation::Right(tenure_state::RightOperation::Claim(claim)))
        };
        let (mine, ours) = (tenure_state::RightKind::Lock, tenure_state::RightKind::Group);
        claim(mine, format!("{number:04}"), tenure_state::Mode::Exclusive, "").await.unwrap();
        claim(ours, "all".into(), tenure_state::Mode::Member, "here").await.unwrap();
    }
    let ids = async |after: Option<String>, limit: u32| {
        let mut pages = fixture.cluster.pages(sessions::LIST, SessionsQuery { after, limit: None }, limit);
        let mut ids = Vec::new();
        while let Some(page) = pages.next().await.unwrap() {
            ids.extend(page.sessions.into_iter().map(|row| row.session));
        }
        ids
    };
    let all = ids(None, u32::MAX).await;
    assert_eq!(all.len(), 1_006, "with that of the node itself");
    assert_eq!(ids(None, 1_002).await, all[..1_002]);
    assert_eq!(ids(Some(all[1_002].clone()), u32::MAX).await, all[1_003..]);
    let query = RightsQuery { kind: Some("lock".to_owned()), ..RightsQuery::default() };
    let (mut pages, mut locks) = (fixture.cluster.pages(rights::LIST.rows(), query, u32::MAX), Vec::new());
    while let Some(page) = pages.next().await.unwrap() {
        locks.extend(page.rights);
    }
    assert_eq!((locks.len(), &locks[1_004].json["name"]), (1_005, &json!("1004")));
    let group = tenure_state::RightId::new(tenure_state::RightKind::Group, "all");
    let group = fixture.cluster.holders(&group).await.unwrap();
    assert_eq!((group.holders.len(), group.more), (1_005, false));
}
