//! Tests of the route for backups.

use std::assert_matches;

use tenure_actors::store::backup::{Backup, BackupError};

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
    for key in ["a", "b", "c"] {
        let put = Request::new(Method::PUT, format!("/v1/kv/{key}")).bytes(vec![7; 200_000]);
        fixture.once(put).await.unwrap();
    }
    let has_no_backup = async || fixture.metrics().await.contains("\ntenure_last_backup_seconds 0\n");
    fixture.toy.chunks.store(2, Ordering::SeqCst);
    let (part, error) = read(&fixture).await;
    assert!(error.is_some_and(|error| error.is_retryable()), "the connection breaks");
    assert_matches!(Backup::read(&part[..]), Err(BackupError::Incomplete { .. }));
    assert!(has_no_backup().await);

    fixture.toy.chunks.store(usize::MAX, Ordering::SeqCst);
    let (file, error) = read(&fixture).await;
    assert_eq!(error, None);
    let backup = Backup::read(&file[..]).unwrap();
    assert_eq!(backup.saved.state(), &fixture.toy.state.lock().0);
    assert_eq!((backup.description.cluster.as_str(), backup.description.cluster_id), ("toy", ClusterId(7)));
    let sample = format!("\ntenure_last_backup_seconds {}\n", backup.description.unix_ms / 1000);
    assert!(fixture.metrics().await.contains(&sample));
}
