//! The replication of the task history between nodes.
//!
//! Suppose that a voter was down for a day, and then catches up from a snapshot. It has never applied the entries of
//! the tasks that finished meanwhile, so its history has a *gap*. Each node that stores the log fetches the tasks in
//! its gaps from the voters. Until a gap is filled, searches on this node also query the voters. A node that leaves
//! asks a voter to fill its own gaps from the leaving node first.
//!
//! `KnownMaster` is this node's view of the master and of its own role. The role `Part::Outside` means that the node
//! stores no log, and so needs no history.
//!
//! `HistoryHandle` gives access to the history files of this node. Its method `wanted` lists the gaps, and a *source*
//! is a voter that is up and may fill them. The three activities are:
//!
//! * Filling: `run` calls `keep_filled`, which calls `fill_from` for each source.
//! * Searching: `complete` calls `search_voters`, and merges the pages of the voters into the local page.
//! * Leaving: `hand_over` sends `Fill` to all voters, which then call `fill_from` with the leaving node as the source.
//!
//! `answer` handles the requests of all three from other nodes.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::future::select_ok;
use futures_util::stream::FuturesUnordered;
use tenure_actors::KnownMaster;
use tenure_actors::links::cluster::{FileAnswer, FileQuestion};
use tenure_actors::task_history::{HistoryHandle, HistoryReply, HistoryRequest, Wanted, merge};
use tenure_protocol::backoff::Backoff;
use tenure_protocol::effects::Part;
use tenure_protocol::erasure::TaskSet;
use tenure_protocol::task_history::{GapCause, HistoryPage, HistorySearch};
use tenure_protocol::{ClusterTime, NodeId};
use tenure_sdk::client::ClientInternals as _;
use tenure_state::{Answer, Query};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::peers::Peers;

/// The task history of this node, and its access to the voters' histories. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ClusterHistory {
    pub(super) handle: Option<HistoryHandle>,
    peers: Peers,
    mastership: watch::Receiver<KnownMaster>,
    /// True if this node has tried to fill its gaps since it began to store the log.
    has_tried_filling: Arc<AtomicBool>,
}

/// The gaps of this node, and the nodes that may fill them.
#[derive(Default, PartialEq)]
struct GapsToFill {
    gaps: Vec<Wanted>,
    sources: Vec<NodeId>,
}

impl ClusterHistory {
    pub(crate) fn new(handle: Option<HistoryHandle>, peers: Peers, mastership: watch::Receiver<KnownMaster>) -> Self {
        Self { handle, peers, mastership, has_tried_filling: Arc::default() }
    }

    /// Fills gaps while the node holds the log.
    pub(crate) async fn run(self) {
        let Ok(handle) = self.enabled_handle() else { return };
        loop {
            self.wait_until(|known| known.part != Part::Outside && known.leader.is_some()).await;
            tokio::select! {
                () = self.keep_filled(handle) => {}
                () = self.wait_until(|known| known.part == Part::Outside) => {}
            }
            self.has_tried_filling.store(false, Ordering::Relaxed);
        }
    }

    /// Responds to a request from the node `from`.
    pub(crate) async fn answer(&self, from: NodeId, request: HistoryRequest) -> HistoryReply {
        let result = match (self.enabled_handle(), request) {
            (Err(why), _) => Err(why),
            (Ok(handle), HistoryRequest::Fetch(wanted)) => handle.fetch(wanted).await,
            (Ok(handle), HistoryRequest::Search(search)) => handle.search(search, SEARCH_MAX).await,
            (Ok(handle), HistoryRequest::Fill) => {
                match timeout(FILL_TIME_PER_REQUEST, self.fill_from(handle, from)).await {
                    Ok(result) => result.map(|()| HistoryReply::Filled),
                    Err(_) => Ok(HistoryReply::Filling),
                }
            }
        };
        result.unwrap_or_else(HistoryReply::Failed)
    }

    /// Removes the erased tasks from the history, and returns when no file contains them. `erased` is the set of all
    /// erased tasks, and `now` is the cluster time.
    pub(crate) async fn erase(&self, erased: TaskSet, now: ClusterTime) -> Result<(), String> {
        let Some(handle) = &self.handle else { return Ok(()) };
        handle.obey(erased, now).await
    }

    /// Completes a page of search results with the tasks that the voters have in its gaps. `asker` is the process that
    /// requested it, or `None` for this process.
    pub(crate) async fn complete(
        &self,
        asker: Option<NodeId>,
        search: &HistorySearch,
        mut page: HistoryPage,
    ) -> HistoryPage {
        if !is_complete(&page) {
            // If the voters are too slow, the results keep their gap.
            let _ = timeout(SEARCH_MAX, self.search_voters(asker, search, &mut page)).await;
        }
        page
    }

    /// Returns when a voter has filled its gaps from this node.
    pub(crate) async fn hand_over(&self) -> Result<(), String> {
        if !self.enabled_handle().is_ok_and(HistoryHandle::has_files) {
            return Ok(());
        }
        let mut offers = Vec::new();
        for voter in self.peers.voters().await {
            offers.push(Box::pin(self.hand_over_to(voter)));
        }
        if offers.is_empty() { Ok(()) } else { select_ok(offers).await.map(drop) }
    }

    pub(crate) fn has_files(&self) -> bool {
        self.handle.as_ref().is_some_and(HistoryHandle::has_files)
    }

    /// Returns true if this node has fetched all that it can, or needs no history.
    pub(crate) fn is_filled(&self) -> bool {
        self.enabled_handle().is_err()
            || self.mastership.borrow().part == Part::Outside
            || self.has_tried_filling.load(Ordering::Relaxed)
    }

    /// Fills the gaps once the replica has caught up. Afterwards, it tries again whenever the gaps or the sources
    /// change, and otherwise with a growing delay.
    async fn keep_filled(&self, handle: &HistoryHandle) {
        while !self.has_caught_up().await {
            sleep(START_PAUSE).await;
        }
        // Gossip may not have reported the voters yet.
        let began = Instant::now();
        while !self.fill(handle, &self.gaps_to_fill(handle).await).await && began.elapsed() < START_MAX {
            sleep(START_PAUSE).await;
        }
        self.has_tried_filling.store(true, Ordering::Relaxed);

        let (mut last_missing, mut last_try, mut pause) = (GapsToFill::default(), Instant::now(), CHECK_INTERVAL);
        loop {
            sleep(CHECK_INTERVAL).await;
            let missing = self.gaps_to_fill(handle).await;
            if missing != last_missing || last_try.elapsed() >= pause {
                self.fill(handle, &missing).await;
                pause = if missing == last_missing {
                    Backoff::new(CHECK_INTERVAL, RETRY_MAX).after(pause)
                } else {
                    CHECK_INTERVAL
                };
                (last_missing, last_try) = (missing, Instant::now());
            }
        }
    }

    /// Returns true if this node's replica has caught up with the cluster. By then, the history knows of any gap that a
    /// snapshot has left.
    async fn has_caught_up(&self) -> bool {
        let Ok(Answer::Summary(cluster)) = self.peers.client.read(Query::Summary).await else { return false };
        let local = self.peers.client.read_stale(Query::Summary).await;
        matches!(local, Ok(Answer::Summary(local)) if local.revision >= cluster.revision)
    }

    async fn gaps_to_fill(&self, handle: &HistoryHandle) -> GapsToFill {
        let gaps = handle.wanted().await.unwrap_or_default();
        if gaps.is_empty() {
            return GapsToFill::default();
        }
        let mut sources = self.peers.voters().await;
        if sources.is_empty() {
            return GapsToFill::default();
        }
        sources.retain(|voter| self.peers.directory.peer(*voter).is_some_and(|peer| peer.is_up));
        GapsToFill { gaps, sources }
    }

    /// Fetches from each source in turn. Returns false if there are gaps, and no source has responded for all of them.
    async fn fill(&self, handle: &HistoryHandle, missing: &GapsToFill) -> bool {
        let mut is_answered = missing.gaps.is_empty();
        for &source in &missing.sources {
            match self.fill_from(handle, source).await {
                Ok(()) => is_answered = true,
                Err(why) => tracing::debug!("a gap in the task history is not filled: {why}"),
            }
        }
        is_answered
    }

    /// Requests each gap from a node. If a response fills only part of a gap, the rest is requested next.
    async fn fill_from(&self, handle: &HistoryHandle, source: NodeId) -> Result<(), String> {
        let mut asked = HashSet::new();
        loop {
            // `insert` returns false for a gap that was requested before, so the loop ends even if the source cannot
            // fill it.
            let next = handle.wanted().await?.into_iter().find(|gap| asked.insert(*gap));
            let Some(gap) = next else { return Ok(()) };
            let reply = self.ask(source, HistoryRequest::Fetch(gap)).await?;
            let began = Instant::now();
            handle.fill(gap, reply).await?;
            // Pause for as long as the write took, so that the replicated log has the disk for at least half of the
            // time.
            sleep(began.elapsed()).await;
        }
    }

    async fn search_voters(&self, asker: Option<NodeId>, search: &HistorySearch, page: &mut HistoryPage) {
        let voters = self.peers.voters().await;
        // If a voter asks, it queries the other voters itself. Its request may come from this same function on that
        // node, so querying the voters here could cause an endless loop.
        if asker.is_some_and(|asker| voters.contains(&asker)) {
            return;
        }
        let mut replies = FuturesUnordered::new();
        for voter in voters {
            if voter != page.node {
                replies.push(self.ask(voter, HistoryRequest::Search(Box::new(search.clone()))));
            }
        }
        while !is_complete(page)
            && let Some(reply) = replies.next().await
        {
            if let Ok(HistoryReply::Page(other)) = reply {
                merge(search, page, *other);
            }
        }
    }

    /// Repeats the request `Fill` until the voter has finished. A voter that needs more time replies with `Filling`.
    async fn hand_over_to(&self, voter: NodeId) -> Result<(), String> {
        for _ in 0..FILL_REQUESTS_MAX {
            if self.ask(voter, HistoryRequest::Fill).await? == HistoryReply::Filled {
                return Ok(());
            }
        }
        Err("no voter has taken the whole task history in time".to_owned())
    }

    async fn ask(&self, node: NodeId, request: HistoryRequest) -> Result<HistoryReply, String> {
        let why = match self.peers.ask_untracked(node, &FileQuestion::History(request)).await? {
            FileAnswer::History(HistoryReply::Failed(why)) | FileAnswer::Refused(why) => why,
            FileAnswer::History(reply) => return Ok(reply),
            _ => "it is busy".to_owned(),
        };
        let name = self.peers.directory.peer(node).map_or_else(|| node.to_string(), |peer| peer.name);
        Err(format!("node {name}: {why}"))
    }

    /// Returns the handle, unless the history is off.
    fn enabled_handle(&self) -> Result<&HistoryHandle, String> {
        self.handle.as_ref().filter(|handle| handle.is_on()).ok_or_else(|| "it keeps no task history".to_owned())
    }

    /// Waits until this node's view of the master meets a condition. Never returns if the node has stopped.
    async fn wait_until(&self, condition: fn(&KnownMaster) -> bool) {
        let has_stopped = self.mastership.clone().wait_for(condition).await.is_err();
        if has_stopped {
            std::future::pending::<()>().await;
        }
    }
}

/// Returns true if a page lacks only tasks that were removed from the history. Such a gap is normal, because every
/// history eventually removes its oldest tasks.
fn is_complete(page: &HistoryPage) -> bool {
    page.gaps.iter().all(|gap| gap.cause == GapCause::Removed)
}

/// The interval at which a node checks for new gaps and voters. The check sends no message.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time after which the voters are asked again for a gap that they could not fill.
const RETRY_MAX: Duration = Duration::from_mins(1);

/// The delay between two tries while the node is starting.
const START_PAUSE: Duration = Duration::from_millis(100);

/// The time for which a starting node retries if no voter responds.
const START_MAX: Duration = Duration::from_secs(3);

/// The time that a search waits for the voters.
const SEARCH_MAX: Duration = Duration::from_secs(1);

/// The time for which a voter fills its gaps before it responds to a leaving node. The request times out after five
/// seconds.
const FILL_TIME_PER_REQUEST: Duration = Duration::from_secs(3);

/// The number of such requests after which a leaving node gives up: ten minutes in all.
const FILL_REQUESTS_MAX: usize = 200;
