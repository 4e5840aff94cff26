//! Tests of the route for events: pages, streams and the prefix of a token.

use tenure_api::client::Credentials;
use tenure_protocol::access::{Access, ClientRole};

use super::*;

impl Toy {
    /// Adds an event about node 2, or about a task with this name.
    fn happen(&self, id: &str, name: &str, subject: Option<&str>) {
        let event = ClusterEvent {
            id: id.parse().unwrap(),
            name: name.into(),
            time: ClusterTime(7_000),
            age: Duration::from_secs(1),
            node: Some(NodeId(2)),
            subject: subject.map(str::to_owned),
            predicate: "was lost".into(),
        };
        self.events.lock().push(event);
    }
}

fn ids(page: &Value) -> Vec<&str> {
    page["events"].as_array().unwrap().iter().map(|event| event["id"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn events_are_read_in_pages_that_name_a_gap() {
    let fixture = fixture();
    fixture.toy.happen("7-1", "node.lost", None);
    fixture.toy.happen("9-1", "task.failed", Some("t42"));
    let all = fixture.get("/v1/events").await;
    assert_eq!((ids(&all), &all["next"], &all["missing_up_to"]), (vec!["7-1", "9-1"], &json!("9-1"), &json!("5")));
    let first = &all["events"][0];
    assert_eq!((&first["name"], &first["label"]), (&json!("node.lost"), &json!("n2")));
    assert_eq!((&first["text"], &first["at_ms"]), (&json!("n2 was lost"), &json!(7_000)));
    assert_eq!(all["events"][1]["text"], "t42 was lost");
    let rest = fixture.get("/v1/events?after=7-1").await;
    assert_eq!((ids(&rest), &rest["missing_up_to"]), (vec!["9-1"], &Value::Null));

    let happening = async { fixture.toy.happen("9-2", "node.joined", None) };
    let (next, ()) = tokio::join!(fixture.get("/v1/events?after=9-1&wait=60s"), happening);
    assert_eq!(ids(&next), ["9-2"]);
    for wrong in ["/v1/events?after=soon", "/v1/events?from=7-1"] {
        assert_eq!(fixture.once(Request::get(wrong)).await.unwrap_err().code, Code::Usage, "{wrong}");
    }
}

#[tokio::test]
async fn a_stream_names_a_gap_and_continues_after_the_last_event_of_the_client() {
    let fixture = fixture();
    fixture.toy.happen("7-1", "node.lost", None);
    let mut stream = fixture.stream("/v1/events?watch").await;
    stream.until(r#""id":"7-1""#).await;
    let gap = stream.heard.find("event: gap").expect("events may be missing");
    assert!(gap < stream.heard.find(r#""id":"7-1""#).unwrap(), "{}", stream.heard);
    fixture.toy.happen("8-1", "master.elected", None);
    stream.until(r#""id":"8-1""#).await;
    assert_eq!(stream.heard.matches("event: gap").count(), 1, "{}", stream.heard);
    let request = Request::get("/v1/events").header("last-event-id", "7-1");
    let rest: Value = fixture.once(request).await.unwrap().json().unwrap();
    assert_eq!(ids(&rest), ["8-1"]);
}

#[tokio::test]
async fn a_token_with_a_prefix_sees_its_own_events_and_those_of_the_cluster() {
    let fixture = protected(None, |settings| settings.needs_token = true);
    fixture.toy.happen("7-1", "node.lost", None);
    fixture.toy.happen("7-2", "task.failed", Some("photos/a"));
    fixture.toy.happen("7-3", "task.failed", Some("videos/a"));
    let own = Client::new(fixture.toy.clone(), tenure_protocol::Profile::WAN);
    let access = Access { role: ClientRole::Observer, prefix: "photos/".into() };
    let token = own.create_token("photos", access, None).await.unwrap();
    let photos = fixture.cluster.clone().with(Credentials::default().token(token));
    let page: Value = photos.get("/v1/events").await.unwrap();
    assert_eq!(ids(&page), ["7-1", "7-2"]);
    for prefix in ["", "videos/"] {
        let refused = photos.get::<Value>(format!("/v1/events?prefix={prefix}")).await.unwrap_err();
        assert_eq!(refused.code, Code::Forbidden, "{prefix}");
    }
    let library = own.events("7-2".parse().unwrap(), Duration::ZERO).await.unwrap();
    assert_eq!(library.events.len(), 1);
}
