//! Tests of the reads of archived tasks.

use tenure_state::AttemptReport;
use tenure_state::archive::{ArchiveCommand, ArchiveMode, ArchiveSettings};

use super::*;

#[tokio::test]
async fn an_archived_task_is_read_once() {
    let fixture = fixture();
    let toy = &fixture.toy;
    let worker = toy.add_worker("tenure.echo");
    let settings = ArchiveSettings { mode: ArchiveMode::Eager, retention: Duration::from_hours(24), bytes: 1 << 30 };
    toy.apply(&Command::Archive(ArchiveCommand::Configure(settings)));
    let id = fixture.echo().await;
    let task = tenure_api::parse::task(&id).unwrap();
    toy.grant_first(worker, task);
    let (fence, report) = (toy.fence(task), AttemptReport::Warning("cut".into()));
    toy.call(CallWork::Write(Operation::Report { task, fence, report }), Duration::ZERO).await.unwrap();
    toy.finish(worker, task, Outcome::done("1"));
    (0..3).for_each(|_| toy.pass(Duration::from_secs(5)));

    let list = format!("/v1/tasks?ended={id}");
    let paths = [format!("/v1/tasks/{id}"), format!("/v1/tasks/{id}?wait=30s"), format!("{list}&wait=30s"), list];
    let mut responses = Vec::new();
    for path in &paths {
        responses.push(fixture.get(path).await);
        assert_eq!(toy.archive_reads.swap(0, Ordering::SeqCst), 1, "{path}");
    }
    assert_eq!((&responses[1]["warning"], &responses[2]["tasks"][0]["warning"]), (&json!("cut"), &json!("cut")));
}

#[tokio::test]
async fn a_page_of_tasks_ends_when_its_results_are_large() {
    let fixture = fixture();
    let toy = &fixture.toy;
    let worker = toy.add_worker("tenure.echo");
    for _ in 0..8 {
        let task = tenure_api::parse::task(&fixture.echo().await).unwrap();
        toy.grant_first(worker, task);
        toy.finish(worker, task, Outcome::done(vec![b'x'; 700_000]));
    }
    let (mut after, mut lengths) = (Some("t0".to_owned()), Vec::new());
    while let Some(last) = after {
        let page = fixture.get(&format!("/v1/tasks?limit=1000&after={last}")).await;
        lengths.push(page["tasks"].as_array().unwrap().len());
        after = page["next"].as_str().map(str::to_owned);
    }
    assert!(lengths.iter().sum::<usize>() == 8 && lengths.iter().all(|length| *length <= 6), "{lengths:?}");
}
