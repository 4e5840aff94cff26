//! Benchmark of tasks that do nothing, so that only the cost of the cluster itself is measured.

use std::time::{Duration, Instant};

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use tenure_api::diagnostic::Diagnostic;
use tenure_sdk::client::Client;
use tenure_sdk::error::Error;
use tenure_state::TaskSpec;

use super::figure::Figure;
use super::load::Load;
use super::rig::Rig;

/// Measures single tasks for the time `length` at each width, and then one large batch. `rig` is the cluster under
/// test.
pub(super) async fn measure(rig: &Rig, length: Duration) -> Result<Vec<Figure>, Diagnostic> {
    let mut figures = Vec::new();
    for width in WIDTHS {
        figures.extend(single(rig, width, length).await?);
    }
    let (submit, finish) = batch(&rig.client, TaskSpec::new(KIND, ""), BATCH_TASKS).await?;
    figures.push(Figure::new("tasks.batch_submit.per_s", BATCH_TASKS as f64 / submit.as_secs_f64(), "1/s"));
    figures.push(Figure::new("tasks.batch_finish.per_s", BATCH_TASKS as f64 / finish.as_secs_f64(), "1/s"));
    Ok(figures)
}

/// Measures only single tasks, with `width` of them in flight. The latency is the time from the submission until the
/// result is known.
pub async fn single(rig: &Rig, width: usize, length: Duration) -> Result<Vec<Figure>, Diagnostic> {
    let name = format!("tasks.{width}");
    let load = Load { name: &name, width, length };
    let run_one_task = async |_| rig.client.submit_raw(KIND, "").keep(KEEP).await?.result().await.map(drop);
    Ok(load.run(rig, run_one_task).await?)
}

/// Submits many tasks as a batch, and waits for all results. Returns the time that the submission took, and the total
/// time.
pub async fn batch(client: &Client, spec: TaskSpec, count: usize) -> Result<(Duration, Duration), Error> {
    let begin = Instant::now();
    let mut tasks = Vec::new();
    for piece in vec![TaskSpec { keep: KEEP, ..spec }; count].chunks(TASKS_PER_REQUEST) {
        tasks.extend(client.submit_all(piece.to_vec()).await?);
    }
    let submit = begin.elapsed();
    // The results are requested in the order of submission, so most tasks have already ended.
    stream::iter(tasks)
        .map(|task| async move { client.task(task.task).result().await })
        .buffered(CONCURRENT_WAITS)
        .try_for_each(|_| async { Ok(()) })
        .await?;
    Ok((submit, begin.elapsed()))
}

const KIND: &str = "tenure.noop";

/// The numbers of single tasks in flight that are measured.
const WIDTHS: [usize; 2] = [1, 256];

const BATCH_TASKS: usize = 5000;

const TASKS_PER_REQUEST: usize = 500;

const CONCURRENT_WAITS: usize = 64;

/// Long enough for reading the result, and short enough not to fill the cluster.
const KEEP: Duration = Duration::from_mins(2);
