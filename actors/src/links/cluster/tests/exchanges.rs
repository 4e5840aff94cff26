//! Tests of the bytes with which released nodes request logs, stored outputs and files.

use std::future::ready;

use tenure_protocol::files::{FileId, FileKind};
use tenure_protocol::{Attempt, TaskId};

use super::*;
use crate::links::cluster::exchange::{ExchangeRequest, connect};

#[tokio::test(flavor = "multi_thread")]
async fn requests_and_responses_keep_their_released_bytes() {
    let (server, caller) = (start(identity(1)).await, start(identity(2)).await);
    let output = server.0.output().unwrap();
    output.serve(|question, view| {
        ready(OutputPart { offset: question.offset, bytes: "a".into(), is_last: view.stream.is_some() })
    });
    output.serve_stored(|holder, _| ready(StoredAnswer::Count(holder.0)));
    output.serve_files(|_, _| ready(FileAnswer::NoFile));

    let attempt = Attempt { task: TaskId(1), number: 2 };
    let log = OutputQuestion { attempt, offset: 3, wait: Duration::from_secs(4) };
    let view = LogView::new(Some(OutputStream::Stderr), None);
    let file = FileQuestion::Read { file: FileId { attempt, kind: FileKind::Log }, offset: 3 };
    // A frame has its length, the format byte 1, and then the value.
    let nodes = (&*caller.0, &*server.0);
    check(nodes, (log, LogView::default()), b"TENO", b"TENU\0\x06\x01\x01\x02\x03\x04\0", b"\0\0\0\x05\x01\x03\x01a\0")
        .await;
    let with_view = b"TENU\0\x06\x01\x01\x02\x03\x04\0TENU\0\x04\x01\x01\x01\0";
    check(nodes, (log, view), b"TENV", with_view, b"\0\0\0\x05\x01\x03\x01a\x01").await;
    check(nodes, (NodeId(7), StoredQuestion::Count), b"TENS", b"TENU\0\x03\x01\x07\x01", b"\0\0\0\x03\x01\x01\x07")
        .await;
    check(nodes, file, b"TENF", b"\0\0\0\x06\x01\x02\x01\x02\x02\x03", b"\0\0\0\x02\x01\x03").await;
}

/// Checks that a caller encodes a request as these bytes, and that a node responds to them with the bytes of
/// `response`.
async fn check<R: ExchangeRequest>(
    (caller, server): (&ClusterLinks, &ClusterLinks),
    request: R,
    magic: &[u8; 4],
    frame: &[u8],
    response: &[u8],
) {
    assert_eq!((&request.magic(), &request.encode().unwrap()[..]), (magic, frame));
    let mut stream = connect(&caller.shared, *magic, NodeId(1), server.address()).await.unwrap();
    for _ in 0..if R::REUSES_CONNECTION { 2 } else { 1 } {
        stream.write_all(frame).await.unwrap();
        let mut received = vec![0; response.len()];
        stream.read_exact(&mut received).await.unwrap();
        assert_eq!(received, response);
    }
}
