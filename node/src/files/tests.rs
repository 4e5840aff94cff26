//! Tests of the driver on a voter whose cluster does not respond. The simulator tests the decisions.

use std::assert_matches;
use std::fs;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use tenure_actors::Fatal;
use tenure_actors::links::cluster::FileQuestion;
use tenure_protocol::Incarnation;
use tenure_protocol::effects::Part;
use tenure_protocol::files::{
    FileCaller, FileLocation, Intent, LARGE_FILE, MaintenancePass, OutputDir, Request, Response,
};
use tenure_sdk::handler::task_logs::LogLimits;

use super::peers::{Directory, FilePeer};
use super::*;

const TEXT: &str = "text";
const MEMBER: FileCaller = FileCaller { node: NodeId(2), incarnation: Incarnation(1), is_member: true };

struct Alone;

impl Directory for Alone {
    fn peer(&self, _: NodeId) -> Option<FilePeer> {
        None
    }

    fn others(&self) -> Vec<FilePeer> {
        Vec::new()
    }
}

/// The nodes of a cluster, beginning with this one.
struct Listed(Vec<FilePeer>);

impl Directory for Listed {
    fn peer(&self, node: NodeId) -> Option<FilePeer> {
        self.0.iter().find(|peer| peer.node == node).cloned()
    }

    fn others(&self) -> Vec<FilePeer> {
        self.0[1..].to_vec()
    }
}

/// Starts the files of a voter with this data directory.
fn voter(data: &TempDir) -> Arc<Files> {
    voter_with_store(data, None)
}

fn voter_with_store(data: &TempDir, store: Option<Store>) -> Arc<Files> {
    let outputs = Arc::new(OutputStore::new(Some(data.path().to_owned())));
    let logs = TaskLogs::start(None, LogLimits::default(), Fatal::default()).unwrap();
    let peers = Peers::new(NodeId(1), crate::fixtures::idle_client(), Arc::new(Alone), None);
    let (_, mastership) = watch::channel(KnownMaster { part: Part::Voter, ..KnownMaster::default() });
    let history = ClusterHistory::new(None, peers.clone(), mastership.clone());
    let archive = Default::default();
    let parts = Parts { outputs, logs, store, history, archive, peers, mastership, zone: None };
    let (files, effects) = Files::new(parts, Duration::from_hours(1), Handle::current());
    tokio::spawn(files.clone().drive(effects));
    files
}

fn file(name: &str) -> FileRef {
    FileRef { id: FileId::parse(name).unwrap(), bytes: TEXT.len() as u64, sha256: Sha256::digest(TEXT).into() }
}

fn put(file: FileRef, intent: Intent) -> FileQuestion {
    FileQuestion::Put { file, age: Duration::ZERO, intent, offset: 0, part: TEXT.into() }
}

async fn voter_with_copy() -> (Arc<Files>, FileRef, TempDir) {
    let (data, file) = (tempfile::tempdir().unwrap(), file("t7-1.stdout"));
    let files = voter(&data);
    assert_eq!(files.answer(MEMBER, put(file, Intent::Pair)).await, FileAnswer::Held(vec![FileLocation::Here]));
    (files, file, data)
}

/// Returns the number of outputs that a hand-over leaves behind.
async fn hand_over(files: &Files) -> u64 {
    loop {
        let backlog = files.poll_own_pass(MaintenancePass::HandOver, 1).await;
        if !backlog.is_working {
            return backlog.files;
        }
    }
}

#[tokio::test]
async fn a_node_without_a_response_counts_what_it_cannot_hand_over() {
    let (files, _, data) = voter_with_copy().await;
    assert_eq!(hand_over(&files).await, 1);
    assert_eq!(hand_over(&voter(&data)).await, 1, "also after a restart");
}

#[tokio::test]
async fn a_directory_that_cannot_be_listed_is_not_taken_for_an_empty_one() {
    let data = tempfile::tempdir().unwrap();
    fs::write(data.path().join("copies"), "").unwrap();
    let files = voter(&data);
    assert_ne!(hand_over(&files).await, 0);
    let listed = files.perform(Request::List { must_be_complete: false }).await;
    assert_matches!(listed, Ok(Response::Files(_)), "the sweeps continue with the other directories");
}

#[tokio::test]
async fn a_node_that_knows_no_voters_takes_no_file_for_lost() {
    let (files, _, _data) = voter_with_copy().await;
    assert!(files.read_elsewhere(None, file("t8-1.stdout").id, 0, Ok(None)).await.is_err());
}

#[tokio::test]
async fn a_file_is_absent_only_after_the_store_has_answered() {
    let (data, sought) = (tempfile::tempdir().unwrap(), vec![file("t8-1.stdout")]);
    let root = data.path().join("store");
    let files = voter_with_store(&data, Some(Store::new(root.to_str().unwrap(), None).unwrap()));
    assert_eq!(files.have(NodeId(1), sought.clone(), Intent::Look).await, Ok(vec![FileLocation::Unknown]));
    for (intent, expected) in [(Intent::Look, FileLocation::Unknown), (Intent::Pair, FileLocation::No)] {
        let answer = files.answer(MEMBER, FileQuestion::Have { files: sought.clone(), intent }).await;
        assert_eq!(answer, FileAnswer::Held(vec![expected]));
    }
    fs::create_dir(root).unwrap();
    assert_eq!(files.have(NodeId(1), sought, Intent::Look).await, Ok(vec![FileLocation::No]));
}

#[tokio::test]
async fn a_leaving_node_is_no_partner_but_serves_readers() {
    let (files, file, _data) = voter_with_copy().await;
    files.begin_shutdown();
    for question in [put(file, Intent::Leave), FileQuestion::Have { files: vec![file], intent: Intent::Leave }] {
        assert_matches!(files.answer(MEMBER, question).await, FileAnswer::Refused(_));
    }
    assert_eq!(files.read_here(file.id, 0).await, Ok(Some(TEXT.into())));
}

#[tokio::test]
async fn an_output_of_any_size_is_taken_but_no_overlong_log() {
    let (files, _, _data) = voter_with_copy().await;
    let [output, log] = ["t8-1.stdout", "t8-1.log"].map(|name| FileRef { bytes: LARGE_FILE + 1, ..file(name) });
    assert_eq!(files.answer(MEMBER, put(output, Intent::Pair)).await, FileAnswer::Taken);
    assert_matches!(files.answer(MEMBER, put(log, Intent::Leave)).await, FileAnswer::Refused(_));
}

#[tokio::test]
async fn a_token_worker_needs_a_record_of_its_attempt() {
    let ((files, _, _data), worker) = (voter_with_copy().await, FileCaller { is_member: false, ..MEMBER });
    assert_matches!(files.answer(worker, put(file("t8-1.stdout"), Intent::Pair)).await, FileAnswer::Refused(_));
}

#[tokio::test]
async fn a_cached_upload_is_not_evictable_after_it_was_confirmed() {
    let ((files, _, _data), upload) = (voter_with_copy().await, file("t8-0.upload"));
    assert!(files.outputs.cache(NodeId(1), upload, 0, TEXT.as_bytes()).unwrap());
    let answer = files.answer(MEMBER, FileQuestion::Have { files: vec![upload], intent: Intent::Leave }).await;
    assert_eq!(answer, FileAnswer::Held(vec![FileLocation::Here]));
    assert_eq!(files.outputs.find(upload.id).unwrap().dir, OutputDir::Copies);
}

#[tokio::test]
async fn only_a_damaged_copy_is_replaced_and_until_then_it_counts_as_absent() {
    let (files, file, _data) = voter_with_copy().await;
    files.delete_if_damaged(file.id).await.unwrap();
    fs::write(files.outputs.find(file.id).expect("an intact file stays").path, "test").unwrap();
    assert_eq!(files.read_here(file.id, 0).await, Ok(Some(Bytes::new())));
    assert_eq!(files.have(NodeId(1), vec![file], Intent::Look).await, Ok(vec![FileLocation::No]));
    files.answer(MEMBER, put(file, Intent::Pair)).await;
    assert_eq!(files.read_here(file.id, 0).await, Ok(Some(TEXT.into())));
}

#[tokio::test]
async fn a_replaced_node_is_not_confused_with_its_successor() {
    let link = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
    let nodes = [(1, "n1", true), (2, "n1", false), (3, "n3", false)].map(|(id, name, is_up)| FilePeer {
        node: NodeId(id),
        incarnation: Incarnation(1),
        name: name.into(),
        link,
        is_up,
        has_left: false,
    });
    let peers = Peers::new(NodeId(1), crate::fixtures::idle_client(), Arc::new(Listed(nodes.to_vec())), None);
    let former = format!("former n1 ({})", tenure_api::types::short(NodeId(2)));
    assert_eq!([1, 2, 3].map(|id| peers.distinct_name_of(NodeId(id))), ["n1", former.as_str(), "n3"]);
}
