//! The job of the demo: one task per frame, and the result of each task.
//!
//! `tenure demo` renders the frames of an animation while it injects faults into the cluster. This file submits the
//! tasks and collects their results. They are plain tasks, and do not use the cluster's feature of jobs.
//!
//! # Invariants
//!
//! * A frame is one task, even if its submission is repeated.
//! * Results are read through any node that responds, because the node that recorded a result may be dead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::task;
use tenure_api::types::{NewTask, NewTasks, Task, TaskEvent, TaskState};
use tenure_render::{FRAMES, KIND, RenderedFrame, picture};
use tokio::sync::{mpsc, watch};

/// The tasks of all frames that were submitted so far.
pub(super) struct RenderJob {
    cluster: Cluster,
    /// A random prefix for the idempotency keys of the tasks, unique to this run of the demo.
    key_prefix: String,
    /// Number of frames that were submitted.
    submitted: u32,
}

/// The progress of the job.
#[derive(Clone, Debug, Default)]
pub(super) struct JobProgress {
    /// The recorded tasks that have not ended, as far as this process knows.
    pub(super) tasks: BTreeSet<String>,
    /// Number of tasks that have ended.
    pub(super) ended: u32,
}

/// The result of one frame.
#[derive(Clone, Debug)]
pub(super) struct Result {
    pub(super) frame: u32,
    pub(super) task: String,
    /// The frame, or the reason why there is none.
    pub(super) drawn: std::result::Result<RenderedFrame, String>,
}

impl RenderJob {
    pub(super) fn new(cluster: Cluster) -> Self {
        Self { cluster, key_prefix: format!("demo-{:032x}", rand::random::<u128>()), submitted: 0 }
    }

    /// Records tasks for the next `count` frames; returns the frame of each task.
    pub(super) async fn submit(&mut self, count: u32) -> std::result::Result<Vec<(u32, String)>, Diagnostic> {
        let frames: Vec<u32> =
            (self.submitted..(self.submitted + count).min(FRAMES)).map(|index| index * STRIDE % FRAMES).collect();
        let task = |frame: &u32| NewTask {
            retries: Some(3),
            backoff_ms: Some(100),
            once_key: Some(format!("{}-{frame}", self.key_prefix)),
            ..NewTask::new(KIND, frame)
        };
        let tasks = NewTasks { tasks: frames.iter().map(task).collect() };
        let recorded = self.cluster.fetch(task::SUBMIT_BATCH.request((), &tasks).repeatable()).await?;
        if recorded.tasks.len() != frames.len() {
            let message = format!("{} tasks were recorded for {} frames", recorded.tasks.len(), frames.len());
            return Err(Diagnostic::new(Code::Internal, message));
        }
        self.submitted += count;
        Ok(frames.into_iter().zip(recorded.tasks.into_iter().map(|task| task.id)).collect())
    }
}

/// Waits for all tasks that come through `tasks`, until the channel is closed and all of them have ended. Publishes the
/// progress through `progress`, and returns the results by frame number.
pub(super) async fn collect(
    cluster: Cluster,
    mut tasks: mpsc::Receiver<(u32, String)>,
    progress: watch::Sender<JobProgress>,
) -> std::result::Result<BTreeMap<u32, Result>, Diagnostic> {
    let mut waits = FuturesUnordered::new();
    let mut results = BTreeMap::new();
    let mut may_receive_more = true;
    loop {
        tokio::select! {
            task = tasks.recv(), if may_receive_more => match task {
                Some((frame, task)) => {
                    progress.send_modify(|progress| {
                        progress.tasks.insert(task.clone());
                    });
                    waits.push(wait(&cluster, frame, task));
                }
                None => may_receive_more = false,
            },
            Some(result) = waits.next() => {
                let result: Result = result?;
                progress.send_modify(|progress| {
                    progress.tasks.remove(&result.task);
                    progress.ended += 1;
                });
                results.insert(result.frame, result);
            }
            else => return Ok(results),
        }
    }
}

async fn wait(cluster: &Cluster, frame: u32, task: String) -> std::result::Result<Result, Diagnostic> {
    let view = cluster.ended(&task).await?;
    let drawn = match &view.state {
        TaskState::Done => match view.output() {
            // Decoding a picture keeps the CPU busy for a moment.
            Some(file) => tokio::task::block_in_place(|| picture::decode(&file)),
            None => Err("the result is not readable".to_owned()),
        },
        state => Err(format!("{state}: {}", view.message.as_deref().unwrap_or("no message"))),
    };
    Ok(Result { frame, task, drawn })
}

/// Returns the history of a task, oldest event first.
pub(super) async fn history(cluster: &Cluster, task: &str) -> std::result::Result<Vec<TaskEvent>, Diagnostic> {
    Ok(cluster.fetch(task::GET.at(task)).await?.history)
}

/// Returns the tasks of this set that a node runs at the moment.
pub(super) async fn held(
    cluster: &Cluster,
    tasks: &BTreeSet<String>,
    node: &str,
) -> std::result::Result<Vec<String>, Diagnostic> {
    let views = tasks.iter().map(|task| cluster.fetch(task::GET.at(task)));
    let views = futures_util::future::try_join_all(views).await?;
    let is_held = |view: &Task| view.state == TaskState::Assigned && view.node.as_deref() == Some(node);
    Ok(tasks.iter().zip(views).filter(|(_, view)| is_held(view)).map(|(task, _)| task.clone()).collect())
}

/// Time that the job continues while no node answers.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// Step between the numbers of frames that are submitted one after the other. Neighbouring frames take about the same
/// time. The step has no divisor in common with the number of frames, so fast and slow frames are mixed from the
/// first task to the last.
const STRIDE: u32 = 29;
