//! Tests of a voter whose cluster does not answer.

use std::fs;

use actors::Fatal;
use actors::links::cluster::{Caller, FileId, FileLocation, FileQuestion, Intent};
use bytes::Bytes;
use protocol::state::{TaskDetails, TaskSpec, TaskStage};
use protocol::{Incarnation, TaskId};
use sdk::handler::task_logs::Limits;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use super::peers::{Directory, Peer};
use super::sweeps::Sweep;
use super::*;

const TEXT: &str = "text";
const MEMBER: Caller = Caller { node: NodeId(2), incarnation: Incarnation(1), is_member: true };

struct Alone;

impl Directory for Alone {
    fn peer(&self, _: NodeId) -> Option<Peer> {
        None
    }

    fn others(&self) -> Vec<Peer> {
        Vec::new()
    }
}

fn voter() -> (Files, TempDir) {
    let data = tempfile::tempdir().unwrap();
    let outputs = Arc::new(OutputStore::new(Some(data.path().to_owned())));
    let logs = TaskLogs::start(None, Limits::default(), Fatal::default()).unwrap();
    let peers = Peers::new(NodeId(1), crate::fixtures::idle_client(), Arc::new(Alone), None);
    let (_, mastership) = watch::channel(KnownMaster { part: Part::Voter, ..KnownMaster::default() });
    let history = ClusterHistory::new(None, peers.clone(), mastership.clone());
    (
        Files::new(
            Parts { outputs, logs, store: None, history, archive: Default::default(), peers, mastership, zone: None },
            Handle::current(),
        ),
        data,
    )
}

pub(super) fn file(name: &str) -> FileRef {
    FileRef { id: FileId::parse(name).unwrap(), bytes: TEXT.len() as u64, sha256: Sha256::digest(TEXT).into() }
}

fn put(file: FileRef, intent: Intent) -> FileQuestion {
    FileQuestion::Put { file, age: Duration::ZERO, intent, offset: 0, part: TEXT.into() }
}

async fn voter_with_copy() -> (Files, FileRef, TempDir) {
    let ((files, data), file) = (voter(), file("t7-1.stdout"));
    assert_eq!(files.answer(MEMBER, put(file, Intent::Pair)).await, FileAnswer::Held(vec![FileLocation::Here]));
    (files, file, data)
}

#[test]
fn the_output_of_a_dead_task_gives_way_after_its_keep_time() {
    let goes = |stage, is_lingering| {
        let mut task = TaskDetails::new(TaskId(1), stage, TaskSpec::new("exec", "").into());
        task.definition.options.is_lingering = is_lingering;
        task.output_gives_way()
    };
    assert!(goes(TaskStage::Failed, true) && !goes(TaskStage::Failed, false) && !goes(TaskStage::Done, true));
}

#[tokio::test]
async fn a_node_without_an_answer_removes_nothing_and_counts_what_it_cannot_hand_over() {
    let (files, file, _data) = voter_with_copy().await;
    assert!(files.sweep(Sweep::Shortage).await.is_err());
    assert_eq!(files.hand_over().await.files, 1);
    files.ledger().forget(file.id);
    assert_eq!(files.hand_over().await.files, 1, "also after a restart");
}

#[tokio::test]
async fn a_node_that_knows_no_roster_takes_no_file_for_stored_or_lost() {
    let ((files, _data), file) = (voter(), file("t7-1.stdout"));
    assert!(!files.is_seen_in_store(file).await);
    assert!(files.read_elsewhere(None, file.id, 0, Ok(None)).await.is_err());
}

#[tokio::test]
async fn a_leaving_node_is_no_partner_but_serves_readers() {
    let (files, file, _data) = voter_with_copy().await;
    files.begin_shutdown();
    for question in [put(file, Intent::Leave), FileQuestion::Have { files: vec![file], intent: Intent::Leave }] {
        assert!(matches!(files.answer(MEMBER, question).await, FileAnswer::Refused(_)));
    }
    assert_eq!(files.read_here(file.id, 0).await, Ok(Some(TEXT.into())));
}

#[tokio::test]
async fn a_large_file_is_taken_only_from_a_leaving_node() {
    let ((files, _data), large) = (voter(), FileRef { bytes: COPY_MAX + 1, ..file("t7-1.stdout") });
    assert!(matches!(files.answer(MEMBER, put(large, Intent::Pair)).await, FileAnswer::Refused(_)));
    assert_eq!(files.answer(MEMBER, put(large, Intent::Leave)).await, FileAnswer::Taken);
}

#[tokio::test]
async fn a_token_worker_needs_a_record_of_its_attempt() {
    let ((files, _data), worker) = (voter(), Caller { is_member: false, ..MEMBER });
    assert!(matches!(files.answer(worker, put(file("t7-1.stdout"), Intent::Pair)).await, FileAnswer::Refused(_)));
}

#[tokio::test]
async fn a_damaged_copy_counts_as_absent_until_a_good_one_replaces_it() {
    let (files, file, _data) = voter_with_copy().await;
    fs::write(files.outputs.find(file.id).unwrap().path, "test").unwrap();
    assert_eq!(files.read_here(file.id, 0).await, Ok(Some(Bytes::new())));
    assert_eq!(files.held(&[file], Intent::Look).await, [FileLocation::No]);
    files.answer(MEMBER, put(file, Intent::Pair)).await;
    assert_eq!(files.read_here(file.id, 0).await, Ok(Some(TEXT.into())));
}
