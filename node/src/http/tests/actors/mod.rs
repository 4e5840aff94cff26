//! Tests of the routes for durable actors and singletons.

pub(super) mod host;

use tenure_api::actors::{actor, dead_letters, messages};
use tenure_api::types::{ActorFailureReason, ActorReply, NewMessage, PageQuery, TurnOutcome, WantedDeadLetters};
use tenure_sdk::client::ClientInternals as _;
use tenure_state::bounds::{MAX_ACTOR_VALUE, MAX_BATCH_MESSAGES, MAX_MAILBOX};
use tenure_state::{ActorAction, ActorFailure, ActorId, ActorOperation, SetPurpose};

use self::host::Host;
use super::two_teams::unlimited;
use super::*;

const KIND: &str = "bank/account";
const ALICE: (&str, &str) = (KIND, "../50%2F ü/call");

async fn hosted(fixture: &Fixture) -> Host<'_> {
    Host::join(fixture, SetPurpose::Actors, KIND, &fixture.session().await).await
}

fn message(json: &str) -> NewMessage {
    NewMessage { message: json.parse().unwrap(), ..NewMessage::default() }
}

fn call(body: Value) -> Request {
    Request::post(messages::CALL.path(ALICE)).json(&body)
}

#[tokio::test]
async fn json_passes_unchanged_and_a_failure_is_no_reply() {
    let fixture = fixture();
    let (host, cluster) = (hosted(&fixture).await, &fixture.cluster);
    for json in ["null", r#"{"z":340282366920938463463374607431768211455,"a":0.10}"#] {
        let (answer, ()) = tokio::join!(cluster.deliver(messages::CALL, ALICE, message(json)), host.echo());
        let ActorReply { outcome, reply, .. } = answer.unwrap();
        assert_eq!((outcome, reply.unwrap().as_str()), (TurnOutcome::Replied, json));
        let shown = cluster.clone().stale(true).call(actor::GET, ALICE, &()).await.unwrap();
        assert_eq!((&*shown.key, shown.state.unwrap().as_str(), shown.node.as_deref()), (ALICE.1, json, Some("n1")));
    }
    let fails = host.fail(ActorFailure::UnreadableState("too new".into()));
    let ActorReply { outcome, reply, failure, .. } =
        tokio::join!(cluster.deliver(messages::CALL, ALICE, message("1")), fails).0.unwrap();
    assert_eq!(
        (outcome, reply, failure.unwrap().reason),
        (TurnOutcome::Failed, None, ActorFailureReason::UnreadableState)
    );
    let rejects = host.fail(ActorFailure::Rejected { text: "no".into(), reason: "[2]".into() });
    let failure =
        tokio::join!(cluster.deliver(messages::CALL, ALICE, message("1")), rejects).0.unwrap().failure.unwrap();
    assert_eq!((failure.reason, failure.rejection.unwrap().as_str()), (ActorFailureReason::Rejected, "[2]"));

    cluster.call(actor::REMOVE, ALICE, &()).await.unwrap();
    assert_eq!(cluster.call(actor::GET, ALICE, &()).await.unwrap().state, None);
    assert_eq!(cluster.call(actor::REMOVE, ALICE, &()).await.unwrap_err().code, Code::NotFound);
}

#[tokio::test]
async fn a_call_without_a_reply_may_be_applied_and_its_key_fetches_the_reply() {
    let fixture = fixture();
    let host = hosted(&fixture).await;
    let first = call(json!({ "message": 1, "keep_ms": 30_000 })).header("idempotency-key", "k");
    let late = fixture.once(first.header("x-timeout-ms", "20")).await.unwrap_err();
    assert_eq!((late.code, late.maybe_applied), (Code::Deadline, true));
    host.echo().await;
    let again =
        async || fixture.once(call(json!({ "message": 2, "once": "k" }))).await.unwrap().json::<Value>().unwrap();
    assert_eq!(again().await["reply"], 1);
    fixture.toy.pass(Duration::from_secs(31));
    assert_eq!(tokio::join!(again(), host.echo()).0["reply"], 2);
}

#[tokio::test]
async fn a_failure_frees_its_once_key_only_on_request() {
    let fixture = fixture();
    let host = hosted(&fixture).await;
    let plain = fixture.once(call(json!({ "message": 1, "once": "k" })));
    tokio::join!(plain, host.fail(ActorFailure::Failed("outage".into()))).0.unwrap();
    let keyed = NewMessage { once: Some("k".into()), ..message("1") };
    let freeing = async || fixture.cluster.deliver(messages::CALL, ALICE, keyed.clone()).await.unwrap().outcome;
    assert_eq!(freeing().await, TurnOutcome::Failed);
    assert_eq!(tokio::join!(freeing(), host.echo()).0, TurnOutcome::Replied);
}

#[tokio::test]
async fn the_client_repeats_a_call_at_another_node_and_remembers_that_it_was_sent() {
    let fixture = fixture();
    let host = hosted(&fixture).await;
    for has_other_node in [true, false] {
        let dying = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let nodes = [dying.local_addr().ok(), has_other_node.then(|| fixture.server.address())];
        let cluster = Cluster::new(nodes.iter().flatten().map(SocketAddr::to_string));
        // This node passes the call on, and dies without a response.
        let dies = async {
            let (mut caller, _) = dying.accept().await.unwrap();
            drop(dying);
            let mut node = TcpStream::connect(fixture.server.address()).await.unwrap();
            tokio::select! {
                _ = tokio::io::copy(&mut caller, &mut node) => panic!("the caller has given up"),
                () = host.echo() => {}
            }
        };
        match tokio::join!(cluster.deliver(messages::CALL, ALICE, message("7")), dies).0 {
            Ok(answer) => assert_eq!(answer.reply.unwrap().as_str(), "7"),
            Err(error) => assert!(error.maybe_applied && !has_other_node, "{error:?}"),
        }
        assert_eq!(fixture.cluster.call(actor::GET, ALICE, &()).await.unwrap().waiting, 0);
    }
}

#[tokio::test]
async fn a_message_waits_for_the_first_host_only_in_a_new_cluster() {
    let fixture = fixture();
    let send = |kind| {
        fixture.cluster.fetch(messages::SEND.request((kind, "a"), &message("1")).header("x-timeout-ms", "60000"))
    };
    // The client gives up after 20 seconds, so the refusal has not waited for the time limit of the request.
    let (sent, misspelt, _) = tokio::join!(send(KIND), send("bank"), hosted(&fixture));
    assert!(sent.is_ok(), "{sent:?}");
    assert_eq!(misspelt.unwrap_err().code, Code::UnknownKind);
}

#[tokio::test]
async fn invalid_messages_and_those_for_a_full_mailbox_are_certainly_not_stored() {
    let fixture = fixture();
    hosted(&fixture).await;
    let ActorId { kind, key } = ActorId::durable(ALICE.0, ALICE.1);
    let one = tenure_state::NewMessage { body: "1".into(), is_call: false, once: None, keep: Duration::ZERO };
    let action = ActorAction::Send { key, messages: vec![one; MAX_BATCH_MESSAGES], received: Vec::new() };
    let batch = Operation::Actors(ActorOperation { kind, action });
    for _ in 0..MAX_MAILBOX as usize / MAX_BATCH_MESSAGES {
        unlimited(&fixture).write(batch.clone()).await.unwrap();
    }
    for (body, code) in [
        (json!({ "message": 1 }), Code::Busy),
        (json!({}), Code::Usage),
        (json!({ "message": 1, "keep_ms": 1 }), Code::Usage),
        (json!({ "message": 1, "once": "k", "keep_ms": u64::MAX }), Code::Invalid),
        (json!({ "message": "x".repeat(MAX_ACTOR_VALUE) }), Code::TooLarge),
    ] {
        let refused = fixture.once(call(body)).await.unwrap_err();
        assert_eq!((refused.code, refused.maybe_applied), (code, false), "{refused:?}");
    }
}

#[tokio::test]
async fn dead_letters_are_counted_listed_retried_and_removed() {
    let fixture = fixture();
    let (host, cluster, mut ids) = (hosted(&fixture).await, &fixture.cluster, Vec::new());
    for json in ["1", "2"] {
        ids.push(cluster.deliver(messages::SEND, ALICE, message(json)).await.unwrap().id);
        host.fail_for_good().await;
    }
    let metrics = fixture.metrics().await;
    assert!(metrics.contains("tenure_actor_dead_letters{kind=\"bank/account\"} 2\n"), "{metrics}");
    let rest = PageQuery { after: Some(ids[0].clone()), limit: None };
    let page = cluster.pages_of(dead_letters::LIST, KIND, rest, 10).next().await.unwrap().unwrap();
    let failure = json!({ "reason": "failed", "detail": "no funds" });
    assert_eq!(json!(page.dead_letters), json!([{ "id": ids[1], "key": ALICE.1, "message": 2, "failure": failure }]));

    for (endpoint, ids) in [(dead_letters::RETRY, ids[..1].to_vec()), (dead_letters::REMOVE, ids)] {
        assert_eq!(cluster.call(endpoint, KIND, &WantedDeadLetters { ids }).await.unwrap().count, 1);
    }
    let kind = json!({ "kind": KIND, "hosts": 1, "actors": 0, "waiting": 1, "timers": 0, "dead_letters": 0 });
    assert_eq!(fixture.get("/v1/actors").await["kinds"], json!([kind]));
}

#[tokio::test]
async fn singletons_are_listed_page_by_page_with_node_and_fence() {
    let fixture = fixture();
    for name in ["a", "b", "c"] {
        Host::join(&fixture, SetPurpose::Singleton, name, &fixture.session().await).await;
    }
    assert_eq!(fixture.get("/v1/singletons?limit=2").await["next"], "b");
    let page = fixture.get("/v1/singletons?limit=2&after=b").await;
    let last = &page["singletons"][0];
    assert!(page["next"].is_null() && last["name"] == "c" && last["node"] == "n1" && last["fence"].is_u64(), "{page}");
}
