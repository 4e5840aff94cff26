//! The stored outputs of a running node: it answers questions about them, passes on those about other nodes, and
//! removes the files of tasks that the cluster has forgotten. On a short disk, those of acknowledged and lingering
//! tasks go, too.
//!
//! # Invariants
//!
//! * A file is removed only after a linearizable read has not found its task, or has found that it gives way. The task
//!   was recorded before the file was created, so a node that is behind or cut off removes nothing.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use actors::links::cluster::Output;
use api::types::short;
use membership::Membership;
use protocol::state::{TaskDetails, TaskStage};
use protocol::{NodeId, TaskId};
use sdk::client::{Client, ClientInternals as _};
use sdk::handler::outputs::{OutputStore, StoredAnswer, StoredQuestion};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::cluster::member_tags;
use crate::cluster::node_access::Presence;

/// The access of a node to the stored outputs of the cluster.
pub(super) struct Outputs {
    store: Arc<OutputStore>,
    membership: Membership,
    exchange: Option<Output>,
}

/// The occasion for a check of all files.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sweep {
    /// The files of forgotten tasks go, at a slow pace.
    Routine,
    /// A writer waits for room. The files of acknowledged and lingering tasks go, too.
    Shortage,
}

impl Outputs {
    /// Answers the questions of other processes until the result is dropped.
    pub(super) fn serve(store: Arc<OutputStore>, membership: Membership, exchange: Option<Output>) -> Arc<Self> {
        let outputs = Arc::new(Self { store, membership, exchange });
        if let Some(exchange) = &outputs.exchange {
            let weak = Arc::downgrade(&outputs);
            exchange.serve_stored(move |holder, question| ask(weak.clone(), holder, question));
        }
        outputs
    }

    /// Removes needless files, for as long as the node runs. After an error, the next round tries again.
    pub(super) async fn sweep(self: Arc<Self>, client: Client) {
        tokio::join!(self.sweep_regularly(&client), self.sweep_for_room(&client));
    }

    async fn sweep_regularly(&self, client: &Client) {
        loop {
            sleep(ROUND_PAUSE).await;
            let _ = sweep_once(self.store.clone(), client, Sweep::Routine).await;
        }
    }

    async fn sweep_for_room(&self, client: &Client) {
        loop {
            self.store.shortage().await;
            let begin = Instant::now();
            let _ = sweep_once(self.store.clone(), client, Sweep::Shortage).await;
            // A shortage may last, and must not keep the master busy.
            sleep(begin.elapsed() * 3).await;
        }
    }

    async fn answer(&self, holder: NodeId, question: StoredQuestion) -> Result<StoredAnswer, String> {
        let view = self.membership.members();
        if holder == view.me.node {
            return self.answer_here(question).await;
        }
        let Some(member) = view.members.get(&holder).map(member_tags::row) else {
            // A recovery gives a node another id, and leaves its files. No id of a task is used twice.
            return match self.answer_here(question).await? {
                part @ StoredAnswer::Part(_) => Ok(part),
                _ => Err(format!("its node {} is not in the cluster", short(holder))),
            };
        };
        match (member.presence, &self.exchange) {
            (Presence::Left, _) => Err(format!("its node {} has left the cluster", member.name)),
            (Presence::Unreachable, _) | (_, None) => Err(format!("its node {} does not answer", member.name)),
            (Presence::Alive | Presence::Suspect, Some(exchange)) => {
                let answer = exchange.ask_stored((holder, member.link), holder, question).await;
                answer.map_err(|why| format!("its node {} does not answer: {why}", member.name))
            }
        }
    }

    async fn answer_here(&self, question: StoredQuestion) -> Result<StoredAnswer, String> {
        let store = self.store.clone();
        spawn_blocking(move || store.answer(question)).await.map_err(|_| STOPPED.to_owned())
    }
}

/// Answers a question about the stored outputs of any node.
pub(super) async fn ask(outputs: Weak<Outputs>, holder: NodeId, question: StoredQuestion) -> StoredAnswer {
    let Some(outputs) = outputs.upgrade() else { return StoredAnswer::Unavailable(STOPPED.into()) };
    outputs.answer(holder, question).await.unwrap_or_else(StoredAnswer::Unavailable)
}

/// Checks each file once, page by page. Returns `None` if the cluster does not answer.
async fn sweep_once(store: Arc<OutputStore>, client: &Client, sweep: Sweep) -> Option<()> {
    let mut files = spawn_blocking(move || store.files()).await.ok()?;
    loop {
        let listed = spawn_blocking(move || {
            let page: (Vec<TaskId>, Vec<PathBuf>) = files.by_ref().take(PAGE).unzip();
            (page, files)
        });
        let ((tasks, paths), rest) = listed.await.ok()?;
        if tasks.is_empty() {
            return Some(());
        }
        files = rest;
        let records = client.describe(&tasks).await.ok()?;
        let removal = spawn_blocking(move || {
            let needless = paths
                .iter()
                .zip(records)
                .filter(|(_, record)| record.as_ref().is_none_or(|task| sweep == Sweep::Shortage && gives_way(task)));
            needless.filter(|(path, _)| std::fs::remove_file(path).is_ok()).count()
        });
        let kept = tasks.len() - removal.await.ok()?;
        if sweep == Sweep::Routine {
            sleep(PAUSE_PER_KEPT * kept as u32).await;
        }
    }
}

/// Returns true if the files of a task may make room for new ones. A done task lingers because a replay needs its output.
fn gives_way(task: &TaskDetails) -> bool {
    task.is_acknowledged || (task.definition.options.is_lingering && task.stage != TaskStage::Done)
}

const STOPPED: &str = "the asked node has stopped";

/// Number of files whose tasks are read together.
const PAGE: usize = 500;

/// Pause between two rounds over all files.
const ROUND_PAUSE: Duration = Duration::from_secs(3);

/// Pause for each file that stays. So a job that is kept costs the master little, and one that was removed goes at once.
const PAUSE_PER_KEPT: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use actors::store::spare::stored::FOLDER;

    use super::*;

    #[test]
    fn the_output_of_a_dead_task_gives_way_after_its_keep_time() {
        let goes = |stage, is_lingering| {
            let mut task = TaskDetails::new(TaskId(1), stage, protocol::state::TaskSpec::new("exec", "").into());
            task.definition.options.is_lingering = is_lingering;
            gives_way(&task)
        };
        assert!(goes(TaskStage::Failed, true) && !goes(TaskStage::Failed, false) && !goes(TaskStage::Done, true));
    }

    #[tokio::test]
    async fn a_node_without_an_answer_removes_nothing() {
        let data = tempfile::tempdir().unwrap();
        let file = data.path().join(FOLDER).join("t7-1.stdout");
        std::fs::create_dir(data.path().join(FOLDER)).and_then(|()| std::fs::write(&file, "text")).unwrap();
        let store = Arc::new(OutputStore::new(Some(data.path().to_owned())));
        assert_eq!(sweep_once(store, &crate::fixtures::idle_client(), Sweep::Shortage).await, None);
        assert!(file.exists());
    }
}
