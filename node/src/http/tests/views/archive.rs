//! Tests of memory and the archive in the status and the metrics.

use super::*;

const HOUR: Duration = Duration::from_hours(1);

/// Returns a cluster whose archive has a retention period of a day, but reaches back only for two hours.
fn trimmed() -> Fixture {
    let fixture = fixture();
    let mut archive = fixture.toy.archive_stats();
    (archive.is_on, archive.tasks, archive.bytes, archive.memory_bytes) = (true, 7, 900, 50);
    (archive.retained_bytes, archive.retained_limit, archive.retention) = (600, 800, 24 * HOUR);
    archive.trimmed_until = Some(fixture.toy.state.lock().0.time());
    *fixture.toy.archive.lock() = Some(archive);
    fixture.toy.pass(2 * HOUR);
    fixture
}

#[tokio::test]
async fn the_status_shows_the_memory() {
    let fixture = fixture();
    fixture.echo().await;
    let status = fixture.get("/v1/status").await;
    assert!(status["memory"]["taken_bytes"].as_u64() > Some(0), "{status}");
    assert_eq!(status["memory"]["quota_bytes"], fixture.get("/v1/quota").await["quota_bytes"]);
}

#[tokio::test]
async fn the_status_shows_the_archive_without_a_quorum() {
    let fixture = trimmed();
    fixture.toy.has_quorum.store(false, Ordering::SeqCst);
    let status = fixture.get("/v1/status").await;
    let expected = json!({
        "is_on": true, "tasks": 7, "disk_bytes": 900, "retained_bytes": 600, "retained_max_bytes": 800,
        "memory_bytes": 50, "retention_ms": 86_400_000, "trimmed_to_ms": 7_200_000, "stalled_for_ms": null,
    });
    assert_eq!(status["archive"], expected);
    assert!(status["memory"].is_object(), "{status}");
}

#[tokio::test]
async fn the_metrics_show_the_size_and_the_reach_of_the_archive() {
    let fixture = trimmed();
    let metrics = fixture.metrics().await;
    for sample in [
        "tasks 7",
        "bytes 900",
        "retained_bytes 600",
        "retained_limit_bytes 800",
        "memory_bytes 50",
        "retention_seconds 86400",
        "reach_seconds 7200",
        "stalled_seconds 0",
    ] {
        assert!(metrics.contains(&format!("_archive_{sample}\n")), "{sample}\n{metrics}");
    }
}
