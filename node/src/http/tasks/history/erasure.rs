//! `POST /v1/tasks:erase`: finds the tasks, records their erasure, and waits for the nodes to remove their files.
//!
//! Suppose that a client erases `t42`, which had children and a failure hook. `t42` is the *named* task, and the others
//! are its *related* tasks, which are erased with it. A task that cannot be erased yet, for example because it is still
//! running, is *kept*. A request can also name an idempotency key. Its named tasks are then the key's *runs*: all tasks
//! that were submitted with that key, and their replays.
//!
//! `erase_work` handles a key with `erase_key`, and ids with `erase_ids`. Both search for the related tasks, and then
//! call `erase_named` and `erase_related`. The erasure is recorded in the log. If the request has `wait_ms`, `erase`
//! then asks all nodes to remove the files of the erased tasks, and reports the nodes that it has not reached.
//!
//! # Invariants
//!
//! * The search for related tasks precedes the erasure, which removes the links to them.
//! * A related task is erased only after its named task. So a request for a kept task can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::UnparsedBody;
use tenure_api::tasks::history::HistoryGap;
use tenure_api::types::{EraseTasks, ErasedTasks, UnreachedNode};
use tenure_protocol::TaskId;
use tenure_protocol::erasure::Erased;
use tenure_protocol::files::MaintenancePass;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::tasks::{archived, details};
use tenure_security::audit;
use tenure_state::{Operation, TaskPart};

use super::related::{PART, Related, RelatedSearch};
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body::{self, shapes};
use crate::http::server::routes::HandlerResult;
use crate::http::tasks::task::{WAIT_MAX, parsed, task_id};

/// The results of one request so far. Dropping it writes the line of the audit log, also after an error.
struct ErasureProgress<'a> {
    client: &'a Client,
    search: RelatedSearch<'a>,
    /// The name of the client, for the audit log.
    by: Option<String>,
    /// The named tasks that were handled so far, whether erased or kept.
    named: BTreeSet<TaskId>,
    /// The number of erased named tasks.
    count: u64,
    /// The named tasks that are kept.
    kept: BTreeSet<TaskId>,
    /// The number of erased related tasks.
    related: u64,
    kept_related: BTreeSet<TaskId>,
    /// The replays of the erased named tasks. They are reported, but not erased.
    replays: BTreeSet<TaskId>,
}

pub(super) async fn erase(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<EraseTasks>,
) -> HandlerResult<ErasedTasks> {
    let EraseTasks { tasks, key, wait_ms, .. } = parsed(body::counted(body, &shapes::TASK_IDS)?)
        .map_err(|why| why.hint(r#"send for example {"tasks": ["t42"]} or {"key": "order-17"}"#))?;
    let ids = tasks.iter().map(|id| task_id(id)).collect::<Result<BTreeSet<_>, _>>()?;
    if key.as_deref() == Some("") {
        return Err(Diagnostic::new(Code::Usage, "the idempotency key is empty").hint("name a key, or omit the field"));
    }
    let client = state.client(&headers);
    let mut answer = state.answer(Box::pin(erase_work(&client, ids, key))).await?;
    if let Some((wait_ms, files)) = wait_ms.zip(state.node.files()) {
        let unreached =
            files.run_pass_everywhere(MaintenancePass::Erase, Duration::from_millis(wait_ms).min(WAIT_MAX)).await;
        answer.unreached = unreached.into_iter().map(|(node, reason)| UnreachedNode::new(node, reason)).collect();
    }
    Ok(answer)
}

async fn erase_work(client: &Client, tasks: BTreeSet<TaskId>, key: Option<String>) -> Result<ErasedTasks, Error> {
    // A client that may not erase gets its refusal before any search.
    admission::allow_write(&Operation::Erase(Vec::new()))?;
    if tasks.is_empty() && key.is_none() {
        // With an empty request, `job erase` learns if the cluster can erase before it removes the job.
        client.write(Operation::Erase(Vec::new())).await?;
    }
    let mut erasure = ErasureProgress::new(client, RelatedSearch::new(client));
    if let Some(key) = key {
        erasure.erase_key(&key).await?;
    }
    // Skip the ids that were already handled as runs of the key.
    let tasks = &tasks - &erasure.named;
    erasure.erase_ids(&tasks).await?;
    Ok(erasure.answer())
}

impl<'a> ErasureProgress<'a> {
    fn new(client: &'a Client, search: RelatedSearch<'a>) -> Self {
        let ([named, kept, kept_related, replays], by) = (Default::default(), admission::client_name());
        Self { client, search, by, named, count: 0, kept, related: 0, kept_related, replays }
    }

    /// Erases all runs of a key, or none.
    ///
    /// Suppose that `t1` had children and failed, and its replay `t5` has taken them over. These children can be found
    /// only through `t1`. If `t1` were erased and `t5` kept, a repeated request would miss them. So the earlier runs
    /// are erased only after the newest one.
    async fn erase_key(&mut self, key: &str) -> Result<(), Error> {
        let runs = self.search.runs_of(key).await?;
        let Some(&newest) = runs.last() else { return Ok(()) };
        if unfinished(self.client, &runs).await?.is_empty() {
            let related = self.search.related_to(&runs).await?;
            self.erase_named(&[newest]).await?;
            if !self.kept.contains(&newest) {
                self.erase_named(&Vec::from_iter(runs.range(..newest).copied())).await?;
                return self.erase_related(related).await;
            }
        }
        // A run is unfinished, or the cluster has refused to erase the newest one. So all runs are kept.
        self.named.extend(&runs);
        self.kept.extend(runs);
        Ok(())
    }

    async fn erase_ids(&mut self, tasks: &BTreeSet<TaskId>) -> Result<(), Error> {
        // Unfinished tasks are kept from the start. One that finished after the search for related tasks could have a
        // hook that the search has missed.
        let unfinished = unfinished(self.client, tasks).await?;
        let finished = tasks - &unfinished;
        let related = self.search.related_to(&finished).await?;
        self.named.extend(&unfinished);
        self.kept.extend(unfinished);
        self.erase_named(&Vec::from_iter(finished)).await?;
        self.erase_related(related).await
    }

    async fn erase_named(&mut self, tasks: &[TaskId]) -> Result<(), Error> {
        for batch in tasks.chunks(PART) {
            let Erased { count, kept, .. } = erase_with_children(self.client, batch.to_vec()).await?;
            self.named.extend(batch);
            self.count += count;
            self.kept.extend(kept);
        }
        Ok(())
    }

    /// Erases the related tasks of those named tasks that are erased. A child cannot be erased until the cluster has
    /// detached it from its erased parent, which happens in batches. So this repeats the erasure for as long as it
    /// makes progress.
    async fn erase_related(&mut self, Related { parts, replays }: Related) -> Result<(), Error> {
        // `parts` has the children, hooks and undo tasks, and `replays` has the replays of the named tasks. Both map
        // each task to the named task that it belongs to.
        let belonging_to_erased = |tasks: BTreeMap<TaskId, TaskId>| -> Vec<TaskId> {
            tasks.into_iter().filter(|(_, named)| !self.kept.contains(named)).map(|(task, _)| task).collect()
        };
        let (mut remaining, replays, mut last_progress) =
            (belonging_to_erased(parts), belonging_to_erased(replays), Instant::now());
        self.replays.extend(replays);
        loop {
            let tasks = std::mem::take(&mut remaining);
            for batch in tasks.chunks(PART) {
                let erased = Erased::try_from(self.client.write(Operation::Erase(batch.to_vec())).await?)?;
                self.related += erased.count;
                remaining.extend(erased.kept);
            }
            if remaining.len() < tasks.len() {
                last_progress = Instant::now();
            }
            if remaining.is_empty() || last_progress.elapsed() >= DETACH_TIMEOUT {
                self.kept_related.extend(remaining);
                return Ok(());
            }
            tokio::time::sleep(DETACH_PAUSE).await;
        }
    }

    fn answer(&self) -> ErasedTasks {
        let mut answer = ErasedTasks::default();
        (answer.count, answer.kept) = (self.count, id_strings(&self.kept));
        (answer.related, answer.kept_related) = (self.related, id_strings(&self.kept_related));
        answer.replays = id_strings(&self.replays);
        answer.gaps = self.search.gaps.iter().copied().map(HistoryGap::from).collect();
        let outside_prefix = (!admission::name_prefix().is_empty()).then_some(REMAINS_OUTSIDE_PREFIX);
        answer.remains = outside_prefix.into_iter().chain(REMAINS).map(str::to_owned).collect();
        answer
    }
}

impl Drop for ErasureProgress<'_> {
    fn drop(&mut self) {
        if self.count > 0 {
            let (named, count, related) = (id_strings(&self.named), self.count, self.related);
            audit::record(&audit::AuditEvent::TasksErased { named, count, related, by: self.by.take() });
        }
    }
}

/// Returns the given tasks that have not finished, or whose children or undo tasks have not.
async fn unfinished(client: &Client, tasks: &BTreeSet<TaskId>) -> Result<BTreeSet<TaskId>, Error> {
    let found = details::all(client, &Vec::from_iter(tasks.iter().copied()), TaskPart::Brief).await?;
    Ok(found.into_iter().flatten().filter(|it| !it.stage.is_final() || it.is_closing).map(|it| it.task).collect())
}

/// Erases tasks. The records of children are removed with their parent's record. The cluster cannot do that for
/// archived children, so this function removes them.
async fn erase_with_children(client: &Client, tasks: Vec<TaskId>) -> Result<Erased, Error> {
    // A *family* is an archived task (`root`) with its descendants. It must be read before the erasure.
    let mut families = Vec::new();
    if archived::exist(client).await? {
        families = archived::families(client, &tasks, |task| task.has_children).await?;
    }
    let erased = Erased::try_from(client.write(Operation::Erase(tasks)).await?)?;
    for family in families.iter().filter(|family| !erased.kept.contains(&family.root)) {
        archived::remove(client, &family.descendants).await?;
    }
    Ok(erased)
}

fn id_strings(tasks: &BTreeSet<TaskId>) -> Vec<String> {
    tasks.iter().map(TaskId::to_string).collect()
}

/// The time without progress after which the remaining related tasks count as kept.
const DETACH_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between two erasures of the same related tasks.
const DETACH_PAUSE: Duration = Duration::from_millis(100);

const REMAINS_OUTSIDE_PREFIX: &str = "related tasks whose task types lie outside the prefix of the token";

/// The data that no erasure removes. The response lists it, after the string above if that applies.
const REMAINS: [&str; 9] = [
    "other runs of a task that was named by its id, and the keys and independent tasks that a task has created",
    "the last error in the report about a failing worker, until that report ends",
    "sent files that other work uses, and for a few minutes those of a task that has just been archived",
    "backups, and the files that clients have saved",
    "the directories of nodes that never return",
    "after a recovery: `before-recovery-0` and its successors in the data directory of the recovered node",
    "after a node has found its log damaged: the files `*.damaged-*` in its data directory",
    "in a store: old versions of objects, and the directory from before a restore or a recovery",
    "the cluster's log for a minute, and then the free space in its files and on the disks",
];
