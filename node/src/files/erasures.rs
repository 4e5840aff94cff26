//! Erasures: a node follows the cluster's list of erased tasks, and removes their outputs, logs and history.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use protocol::effects::Part;
use protocol::erasure::{Erasures, TaskSet};
use protocol::state::Query;
use protocol::{ClusterTime, TaskId};
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;
use sdk::handler::outputs::OutputStore;
use sdk::mutex::lock;
use tokio::time::{sleep, timeout};

use super::Files;

/// The part of the list that this process has read.
#[derive(Default)]
pub(super) struct KnownErasures {
    tasks: Mutex<TaskSet>,
    position: tokio::sync::Mutex<Position>,
}

/// Numbers of ranges from the start of the list, which only grows.
#[derive(Default)]
struct Position {
    read: u64,
    /// The ranges whose outputs and logs are removed.
    obeyed: u64,
}

impl Files {
    /// Obeys the list for as long as the node runs. A node asks only once it holds the log, or has anything to erase.
    pub(super) async fn follow_erasures(self: Arc<Self>) {
        let mut mastership = self.mastership.clone();
        while self.part() == Part::Outside && !self.has_files().await && !self.has_logs().await {
            if matches!(timeout(INTERVAL, mastership.changed()).await, Ok(Err(_))) {
                return;
            }
        }
        loop {
            if self.peers.is_open().await
                && let Err(error) = self.obey_erasures().await
            {
                tracing::debug!("the files of erased tasks may remain: {error}");
            }
            sleep(INTERVAL).await;
        }
    }

    async fn has_logs(&self) -> bool {
        let logs = self.logs.clone();
        self.on_disk(move |_| !logs.tasks(Duration::ZERO).is_empty()).await
    }

    /// Removes the files of the tasks that a stale read shows as erased.
    pub(super) async fn obey_erasures(&self) -> Result<(), String> {
        self.obey(&self.peers.client.clone().stale()).await
    }

    /// Removes the files of all tasks that were erased before this call. The master also removes those in the store.
    pub(super) async fn erase_now(&self) -> Result<(), String> {
        // A repeated erasure also reaches a log that was still open the first time.
        self.erasures.position.lock().await.obeyed = 0;
        self.obey(&self.peers.client).await?;
        self.archive.await_erasures().await?;
        let is_master = self.mastership.borrow().is_master(self.peers.me);
        match &self.store {
            Some(store) if is_master => store.sweep(self.cluster(), &self.peers.client).await,
            _ => Ok(()),
        }
    }

    async fn obey(&self, client: &Client) -> Result<(), String> {
        let mut position = self.erasures.position.lock().await;
        let now = self.erasures.read_on(client, &mut position.read).await.map_err(|error| error.to_string())?;
        let erased = lock(&self.erasures.tasks).clone();
        // The history of a former voter has no other clock, so it also gets a list that has not changed.
        let history = self.history.obey(erased.clone(), now).await;
        if position.obeyed < position.read {
            self.remove_files(erased).await?;
            position.obeyed = position.read;
        }
        history
    }

    async fn remove_files(&self, erased: TaskSet) -> Result<(), String> {
        let logs = self.logs.clone();
        let remove_logs_and_list = move |disk: &OutputStore| {
            logs.remove(&Vec::from_iter(logs.tasks(Duration::ZERO).into_iter().filter(|task| erased.contains(*task))));
            Vec::from_iter(disk.list().map(|local| local.id).filter(|id| erased.contains(id.attempt.task)))
        };
        let files = self.on_disk(remove_logs_and_list).await;
        self.delete(files).await.map_err(|error| format!("cannot remove a file: {error}"))
    }
}

impl KnownErasures {
    pub(super) fn contains(&self, task: TaskId) -> bool {
        lock(&self.tasks).contains(task)
    }

    /// Reads the rest of the list, and returns the time of the cluster.
    async fn read_on(&self, client: &Client, read: &mut u64) -> Result<ClusterTime, Error> {
        loop {
            let page: Erasures = client.read(Query::Erasures { after: *read }).await?.try_into()?;
            if page.ranges.is_empty() {
                return Ok(page.time);
            }
            *read += page.ranges.len() as u64;
            page.ranges.into_iter().for_each(|(first, last)| lock(&self.tasks).insert(first, last));
        }
    }
}

/// Pause between two reads of the list.
const INTERVAL: Duration = Duration::from_secs(5);
