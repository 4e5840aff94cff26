//! Tests of the output of tasks.

use tenure_sdk::handler::outputs::OutputStream;

use super::*;

impl Fixture {
    /// Submits a task, and assigns it to this node, without running it. Returns the attempt.
    async fn assigned(&self) -> Attempt {
        let session = self.toy.add_worker_at(TOY_NODE, "tenure.echo");
        let attempt = Attempt { task: tenure_api::parse::task(&self.echo().await).unwrap(), number: 1 };
        self.toy.apply(&Command::Master(MasterCommand::Assign { attempt, session }));
        attempt
    }

    async fn part(&self, task: TaskId, parameters: &str) -> tenure_api::client::Reply {
        let wait = Duration::from_secs(20);
        let request = Request::get(format!("/v1/tasks/{task}/logs?wait=20s{parameters}"));
        self.cluster.waiting(wait).send(request.waits(wait)).await.unwrap()
    }
}

#[tokio::test]
async fn the_output_of_a_task_comes_while_it_runs() {
    let fixture = fixture();
    let attempt = fixture.assigned().await;
    let log = fixture.task_logs.begin(attempt);
    log.write_now(b"one\n");
    let first = fixture.part(attempt.task, "").await;
    assert_eq!((&first.body[..], first.header("x-last")), (&b"one\n"[..], None));
    assert_eq!((first.header("x-attempt"), first.header("x-offset")), (Some(&*attempt.to_string()), Some("0")));
    let (next, ()) = tokio::join!(fixture.part(attempt.task, "&offset=4"), async { log.write_now(b"two\n") });
    assert_eq!(&next.body[..], b"two\n");
    log.close();
    let end = fixture.part(attempt.task, "&offset=8").await;
    assert_eq!((&end.body[..], end.header("x-last")), (&b""[..], Some("true")));
    for parameters in ["", "?follow", "?attempt=1"] {
        let all = fixture.once(Request::get(format!("/v1/tasks/{}/logs{parameters}", attempt.task))).await.unwrap();
        assert_eq!(&all.body[..], b"one\ntwo\n", "{parameters}");
    }
}

#[tokio::test]
async fn a_client_reads_the_end_of_the_output_or_one_stream() {
    let fixture = fixture();
    let attempt = fixture.assigned().await;
    let log = fixture.task_logs.begin(attempt);
    for (stream, text) in [(OutputStream::Stdout, b"ab"), (OutputStream::Stderr, b"XY"), (OutputStream::Stdout, b"cd")]
    {
        log.with_stream(Some(stream)).write_now(text);
    }
    log.close();
    let read = |query: &str| fixture.once(Request::get(format!("/v1/tasks/{}/logs?{query}", attempt.task)));
    for (query, offset, text) in [
        ("follow", "0", "abXYcd"),
        ("tail_bytes=3", "3", "Ycd"),
        ("tail_bytes=0", "6", ""),
        ("tail_bytes=9&offset=1", "1", "bXYcd"),
        ("stream=stderr", "0", "XY"),
        ("stream=stdout&tail_bytes=3", "1", "bcd"),
    ] {
        let reply = read(query).await.unwrap();
        assert_eq!((reply.header("x-offset"), &reply.body[..]), (Some(offset), text.as_bytes()), "{query}");
    }
    assert_eq!(read("stream=both").await.unwrap_err().code, Code::Usage);
}

#[tokio::test]
async fn a_removed_log_is_not_an_empty_one() {
    let fixture = fixture();
    let attempt = fixture.assigned().await;
    let log = fixture.task_logs.begin(attempt);
    log.write_now(b"one\n");
    assert_eq!(fixture.part(attempt.task, "").await.header("x-removed"), None);
    log.close();
    fixture.task_logs.remove(&[attempt.task]);
    for (query, removed) in [("", Some("true")), ("&tail_bytes=2", Some("true")), ("&offset=4", None)] {
        let reply = fixture.part(attempt.task, query).await;
        assert_eq!((reply.header("x-offset"), reply.header("x-removed")), (Some("4"), removed), "{query}");
    }
}

#[tokio::test]
async fn the_output_does_not_end_before_the_attempt_has_begun() {
    let fixture = fixture();
    let attempt = fixture.assigned().await;
    assert_eq!(fixture.part(attempt.task, "").await.header("x-last"), None);
    let outcome = Outcome::Done { output: bytes::Bytes::new(), effects: Vec::new() };
    let fence = fixture.toy.fence(attempt.task);
    fixture.toy.apply(&Command::Master(MasterCommand::Finish { task: attempt.task, fence, outcome }));
    assert_eq!(fixture.part(attempt.task, "").await.header("x-last"), Some("true"));
}

#[tokio::test]
async fn a_missing_output_is_explained() {
    let fixture = fixture();
    let refused = async |path: String| fixture.once(Request::get(path)).await.unwrap_err();
    assert!(refused("/v1/tasks/t99/logs".into()).await.message.contains("no task t99"));
    let waiting = fixture.echo().await;
    let error = refused(format!("/v1/tasks/{waiting}/logs")).await;
    assert_eq!((error.code, error.message), (Code::NotFound, format!("{waiting} has not run yet")));
    let attempt = fixture.assigned().await;
    let error = refused(format!("/v1/tasks/{}/logs?attempt=2", attempt.task)).await;
    assert!(error.message.contains("the last one is 1"), "{}", error.message);
    // The third node does not respond.
    let session = fixture.toy.add_worker_at(NodeId(3), "tenure.echo");
    let lost = Attempt { task: tenure_api::parse::task(&fixture.echo().await).unwrap(), number: 1 };
    fixture.toy.apply(&Command::Master(MasterCommand::Assign { attempt: lost, session }));
    let error = refused(format!("/v1/tasks/{}/logs", lost.task)).await;
    assert_eq!(error.message, format!("the log of {lost} cannot be read: the node n3 does not answer"));
}
