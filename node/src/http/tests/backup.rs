//! Tests of the route for backups.

use ::actors::store::backup::{Backup, BackupError};

use super::*;

/// Reads a backup to its end. Returns the bytes that have arrived, and the error if it broke off.
async fn read(fixture: &Fixture) -> (Vec<u8>, Option<Diagnostic>) {
    let mut download = fixture.cluster.open("/v1/backup").await.unwrap();
    let mut file = Vec::new();
    loop {
        match download.next().await {
            Ok(Some(bytes)) => file.extend_from_slice(&bytes),
            Ok(None) => return (file, None),
            Err(error) => return (file, Some(error)),
        }
    }
}

#[tokio::test]
async fn a_backup_is_the_whole_state_or_no_backup() {
    let fixture = fixture();
    let early = fixture.cluster.open("/v1/backup").await.unwrap_err();
    assert_eq!(early.code, Code::Invalid, "the other nodes may not know the request: {early:?}");
    fixture.toy.upgrade();
    for key in ["a", "b", "c"] {
        let put = Request::new(Method::PUT, format!("/v1/kv/{key}")).bytes(vec![7; 200_000]);
        fixture.once(put).await.unwrap();
    }
    let (file, error) = read(&fixture).await;
    assert_eq!(error, None);
    let backup = Backup::read(&file[..]).unwrap();
    assert_eq!(backup.saved.state(), &fixture.toy.state.lock().0);
    assert_eq!((backup.description.cluster.as_str(), backup.description.cluster_id), ("toy", ClusterId(7)));

    fixture.toy.chunks.store(2, Ordering::SeqCst);
    let (part, error) = read(&fixture).await;
    assert!(error.is_some_and(|error| error.is_retryable()), "the connection breaks");
    assert!(matches!(Backup::read(&part[..]), Err(BackupError::Incomplete { .. })));
}

#[tokio::test]
async fn only_an_old_command_line_is_told_to_upgrade() {
    let fixture = fixture();
    fixture.toy.upgrade();
    for (head, status) in [
        ("x-timeout-ms: 5000\r\naccept-encoding: identity\r\nhost: localhost", "422"),
        // Python's `http.client`, and Node's `http`.
        ("Host: localhost\r\nAccept-Encoding: identity\r\nX-Timeout-Ms: 5000", "200"),
        ("X-Timeout-Ms: 5000\r\nHost: localhost\r\nConnection: close", "200"),
    ] {
        // This version closes the connection without a further header.
        let answer = fixture.raw(format!("GET /v1/backup HTTP/1.0\r\n{head}\r\n\r\n")).await;
        assert_eq!(answer.split(' ').nth(1), Some(status), "{answer}");
        assert_eq!(answer.contains("upgrade `tenure`"), status != "200", "{answer}");
    }
}
