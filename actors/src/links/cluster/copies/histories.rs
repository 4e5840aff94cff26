//! The comparison of histories when a link opens (F45 in `docs/internals/rules.md`).
//!
//! Suppose that the disks of all voters are cloned for a drill, and the clones elect a master of their own. They have
//! the cluster id and the node ids of the real voters, so their hellos are valid. Therefore two nodes send each other
//! their [`History`] after their hellos, and make no link if the two conflict. A node that is in no cluster yet learns
//! the history of the one that it joins in this way.
//!
//! # Invariants
//!
//! * The comparison comes before a process can replace the link of another one, and before this node believes that it
//!   is a copy. So a process with another history neither displaces nor stops a node.
//! * A refused process is listed for the operator until it has not been found for [`LISTED_FOR`].

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tenure_protocol::history::History;
use tokio::sync::{mpsc, oneshot};

use super::super::hello::{Answer, Hello};
use super::super::hello_stream::HelloStream;
use super::super::{ClusterLinks, SharedLinkState};
use crate::links::{OtherHistory, Refusal};

/// The way to ask a node's replica for its history.
#[derive(Clone, Debug)]
pub(crate) struct HistorySource(pub(crate) mpsc::UnboundedSender<oneshot::Sender<History>>);

/// The processes with another history, each with the time at which it was last found.
#[derive(Default)]
pub(in crate::links::cluster) struct OtherHistories(BTreeMap<OtherHistory, Instant>);

impl HistorySource {
    /// Returns the history, or `None` if the node is stopping.
    pub(crate) async fn get(&self) -> Option<History> {
        let (reply, history) = oneshot::channel();
        self.0.send(reply).ok()?;
        history.await.ok()
    }
}

impl OtherHistories {
    /// Returns the processes that were found recently.
    pub(in crate::links::cluster) fn recent(&mut self) -> Vec<OtherHistory> {
        self.0.retain(|_, found| found.elapsed() < LISTED_FOR);
        self.0.keys().copied().collect()
    }
}

impl ClusterLinks {
    /// Starts to compare histories with other nodes. Must be called at most once, before the first link.
    pub(crate) fn compare_histories(&self, source: HistorySource) {
        assert!(self.shared.history.set(source).is_ok(), "a process has one history");
        self.shared.spawn(keep_checking(self.shared.clone()));
    }
}

impl SharedLinkState {
    /// Returns the history of this process. Links without a replica know of none.
    pub(in crate::links::cluster) async fn history(&self) -> io::Result<History> {
        let Some(source) = self.history.get() else { return Ok(History::default()) };
        source.get().await.ok_or_else(|| ErrorKind::Interrupted.into())
    }

    /// Exchanges histories with the process at `addr`, whose hello is `theirs`. Returns its history, or a refusal if it
    /// conflicts with ours.
    pub(in crate::links::cluster) async fn compare(
        &self,
        stream: &mut HelloStream,
        theirs: &Hello,
        addr: SocketAddr,
    ) -> io::Result<Result<History, Refusal>> {
        let compared = exchange(stream, &self.history().await?).await?;
        if compared.is_err() {
            self.note_other_history(OtherHistory { node: theirs.node, incarnation: theirs.incarnation, addr });
        }
        Ok(compared)
    }

    /// Lists a process with another history.
    pub(in crate::links::cluster) fn note_other_history(&self, process: OtherHistory) {
        let listed = &mut self.other_histories.lock().0;
        if listed.len() < LISTED_MAX || listed.contains_key(&process) {
            listed.insert(process, Instant::now());
        }
    }
}

/// Returns true if the two sides of a stream send their histories after this answer. Both sides come to the same result.
pub(in crate::links::cluster) fn are_exchanged(dialler: &Hello, Answer { hello: other, refusal }: &Answer) -> bool {
    let is_about_identity = |why: &_| matches!(why, Refusal::OldIncarnation { .. } | Refusal::RunsElsewhere { .. });
    let is_one_process = (dialler.node, dialler.incarnation) == (other.node, other.incarnation);
    dialler.sends_history()
        && other.sends_history()
        && !is_one_process
        && refusal.as_ref().is_none_or(is_about_identity)
}

/// Sends our history, and returns the history of the other side, or a refusal if the two conflict.
pub(super) async fn exchange(stream: &mut HelloStream, ours: &History) -> io::Result<Result<History, Refusal>> {
    stream.write_long(ours, HISTORY_MAX).await?;
    let theirs: History = stream.read_long(HISTORY_MAX).await?;
    Ok(if ours.conflicts_with(&theirs) { Err(Refusal::OtherHistory) } else { Ok(theirs) })
}

/// Probes the listed processes at intervals, so that they stay listed for as long as they run, also if neither side
/// dials the other.
async fn keep_checking(shared: Arc<SharedLinkState>) {
    loop {
        tokio::time::sleep(LISTED_FOR / 3).await;
        let listed = shared.other_histories.lock().recent();
        listed.into_iter().for_each(|process| shared.check_history(process.addr));
    }
}

/// The time for which a process with another history is listed after it was last found.
const LISTED_FOR: Duration = Duration::from_secs(12);

/// The maximum number of listed processes.
const LISTED_MAX: usize = 64;

/// The longest history, in bytes, encoded.
const HISTORY_MAX: usize = 8 * 1024;
