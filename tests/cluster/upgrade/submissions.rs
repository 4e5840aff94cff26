//! Clients that submit tasks at a steady rate. Every request must succeed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use tenure_api::client::Cluster;
use tenure_api::types::{NewTask, NewTasks, RecordedTasks, TaskEventKind, TaskState};
use tokio::task::JoinHandle;

use crate::support::{Brake, TIMEOUT, TestCluster, sized};

/// Running clients. Each asks another node first.
pub struct Submissions {
    begin: Instant,
    is_over: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Vec<Submitted>>>,
}

/// A task whose submission was acknowledged.
struct Submitted {
    id: String,
    input: String,
}

impl Submissions {
    /// Starts the clients, which submit 20 or 200 tasks per second together.
    pub fn start(cluster: &TestCluster) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let clients = cluster
            .spread(CLIENTS)
            .enumerate()
            .map(|(client, nodes)| {
                let (is_over, brake) = (Arc::clone(&is_over), cluster.brake.clone());
                cluster.spawn(async move { submit(nodes.timeout(TIMEOUT).patient(), client, &is_over, &brake).await })
            })
            .collect();
        Self { begin: Instant::now(), is_over, clients }
    }

    /// Stops the clients, and checks that every task has ended once, with its own result.
    pub fn check(self, cluster: &TestCluster) {
        self.is_over.store(true, Ordering::SeqCst);
        let tasks = self.clients.into_iter().map(|client| cluster.wait(client).expect("no request fails"));
        let tasks: Vec<Submitted> = tasks.flatten().collect();
        let rate = tasks.len() as f64 / self.begin.elapsed().as_secs_f64();
        eprintln!("{} tasks, {rate:.0} per second", tasks.len());
        let check = |task: Submitted| {
            let cluster = &cluster.client;
            async move {
                let ended = cluster.ended(&task.id).await.expect("the task ends");
                let ends = ended.history.iter().filter(|line| line.event == TaskEventKind::Done).count();
                assert_eq!((&ended.state, ends), (&TaskState::Done, 1), "{ended:?}");
                assert_eq!(ended.output.as_ref(), Some(&task.input), "{ended:?}");
            }
        };
        cluster.wait(stream::iter(tasks).map(check).buffer_unordered(READERS).for_each(async |()| {}));
    }
}

async fn submit(cluster: Cluster, client: usize, is_over: &AtomicBool, brake: &Brake) -> Vec<Submitted> {
    // After a pause of the cluster, the clients catch up.
    let mut ticks = tokio::time::interval(Duration::from_secs(CLIENTS as u64) / sized(20, 200));
    let mut tasks = Vec::new();
    while !is_over.load(Ordering::SeqCst) {
        ticks.tick().await;
        brake.released().await;
        let input = format!("{client}-{}", tasks.len());
        // With an idempotency key, a repeated request records no second task.
        let task = NewTask { once_key: Some(input.clone()), ..NewTask::new("tenure.echo", &input) };
        let recorded = cluster.post("/v1/tasks:batch", &NewTasks { tasks: vec![task] }).await;
        let recorded: RecordedTasks = recorded.unwrap_or_else(|error| panic!("submission {input}: {error:?}"));
        tasks.push(Submitted { id: recorded.tasks[0].id.clone(), input: format!("\"{input}\"") });
    }
    tasks
}

const CLIENTS: usize = 8;

/// Number of tasks that are read at a time.
const READERS: usize = 8;
