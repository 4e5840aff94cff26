//! Clients that submit, read and cancel tasks, and record the answers.
//!
//! The answers and the starts in the ledger must be linearizable: one task per id could have given them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tenure::builtin::exec::Report;
use tenure::diagnostic::{Code, Diagnostic};
use tenure_api::client::{Cluster, Request};
use tenure_api::types::{self, CancelTask, NewTask, Recorded, TaskState};
use tenure_protocol::linearizability::{
    CancelAnswer, ModelEnd, ObservedHistory, ObservedStage, TaskAct, TaskModel, Timed,
};
use tenure_protocol::types::Fence;
use tenure_state::Delivery;
use tokio::task::JoinHandle;

use super::{Brake, Ledger, TestCluster, shell, sized};

/// Running clients. Each asks another node first.
pub struct Submitters {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<Notes>>,
}

/// The data that all clients share.
struct Shared {
    begin: Instant,
    tokens: AtomicU64,
    /// Number of submissions that were acknowledged.
    recorded: AtomicU64,
    starts: Ledger,
    brake: Brake,
    is_over: AtomicBool,
}

/// The records of one client.
#[derive(Default)]
struct Notes {
    acts: Vec<(String, Timed<TaskAct>)>,
    /// Submissions of unknown outcome, each with the token that its script writes.
    doubtful: Vec<(u64, Timed<TaskAct>)>,
    /// The tasks whose submission was acknowledged.
    tasks: Vec<String>,
}

impl Submitters {
    /// Starts the clients.
    pub fn start(cluster: &TestCluster) -> Self {
        let shared = Arc::new(Shared {
            begin: Instant::now(),
            tokens: AtomicU64::new(1),
            recorded: AtomicU64::new(0),
            starts: cluster.ledger("starts"),
            brake: cluster.brake.clone(),
            is_over: AtomicBool::new(false),
        });
        let clients = cluster
            .spread(CLIENTS)
            .map(|nodes| {
                let shared = shared.clone();
                cluster.spawn(async move { drive(nodes.timeout(TRY), &shared).await })
            })
            .collect();
        Self { shared, clients }
    }

    /// Stops the clients when they have submitted enough, waits for all acknowledged tasks, and checks the records.
    pub fn check(self, cluster: &TestCluster) {
        cluster.until("tasks are submitted", || self.shared.recorded.load(Ordering::SeqCst) > 10);
        self.shared.is_over.store(true, Ordering::SeqCst);
        let (mut history, mut doubtful, mut tasks) = (ObservedHistory::default(), BTreeMap::new(), Vec::new());
        for client in self.clients {
            let notes = cluster.wait(client).expect("a client does not panic");
            notes.acts.into_iter().for_each(|(task, act)| history.add(task, act));
            doubtful.extend(notes.doubtful);
            tasks.extend(notes.tasks);
        }
        eprintln!("{} tasks, {} submissions of unknown outcome", tasks.len(), doubtful.len());
        for task in tasks {
            let begin = self.shared.now();
            let act = TaskAct::Look(Some(standing(&cluster.ended(&task))));
            history.add(task, Timed { begin, end: Some(self.shared.now()), act });
        }
        for line in self.shared.starts.lines() {
            let (token, task, start) = parse_start(&line).unwrap_or_else(|| panic!("in the ledger: {line}"));
            if let Some(submit) = doubtful.remove(&token) {
                history.add(task.clone(), submit);
            }
            // The ledger does not contain the time of the start.
            history.add(task, Timed { begin: 0, end: Some(u64::MAX), act: start });
        }
        assert_eq!(history.check(|_| TaskModel), Ok(0), "every task has an order");
    }
}

impl Shared {
    fn now(&self) -> u64 {
        u64::try_from(self.begin.elapsed().as_nanos()).expect("a test is short")
    }
}

async fn drive(cluster: Cluster, shared: &Shared) -> Notes {
    let mut notes = Notes::default();
    for step in 0_usize.. {
        if shared.is_over.load(Ordering::SeqCst) {
            break;
        }
        shared.brake.released().await;
        let recent = notes.tasks.len().checked_sub(1 + step % 4).map(|index| notes.tasks[index].clone());
        match (step % 5, recent) {
            (1 | 2, Some(task)) => look(&cluster, shared, task, &mut notes).await,
            (3, Some(task)) if step % 3 == 0 => cancel(&cluster, shared, task, &mut notes).await,
            _ => submit(&cluster, shared, step % 2 == 0, &mut notes).await,
        }
        // The pause lets the nodes keep up.
        tokio::time::sleep(Duration::from_millis(sized(150, 50))).await;
    }
    notes
}

async fn submit(cluster: &Cluster, shared: &Shared, is_once: bool, notes: &mut Notes) {
    let token = shared.tokens.fetch_add(1, Ordering::SeqCst);
    let line = format!("{token} $TENURE_TASK $TENURE_ATTEMPT $TENURE_FENCE");
    let script = format!("{}; echo $TENURE_FENCE", shared.starts.append(&line));
    let delivery = if is_once { types::Delivery::AtMostOnce } else { types::Delivery::AtLeastOnce };
    let task = NewTask { delivery: Some(delivery), ..shell(&script) };
    let begin = shared.now();
    let answer = cluster.send(Request::post("/v1/tasks").json(&task)).await;
    let end = shared.now();
    let act = TaskAct::Submit(if is_once { Delivery::AtMostOnce } else { Delivery::AtLeastOnce });
    match answer.map(|reply| reply.json::<Recorded>()) {
        Ok(Ok(recorded)) => {
            shared.recorded.fetch_add(1, Ordering::SeqCst);
            notes.tasks.push(recorded.id.clone());
            notes.acts.push((recorded.id, Timed { begin, end: Some(end), act }));
        }
        Err(error) if !error.maybe_applied => {}
        _ => notes.doubtful.push((token, Timed { begin, end: None, act })),
    }
}

async fn look(cluster: &Cluster, shared: &Shared, task: String, notes: &mut Notes) {
    let begin = shared.now();
    let seen = match cluster.send(Request::get(format!("/v1/tasks/{task}"))).await {
        Ok(reply) => Some(standing(&reply.json().expect("a task is JSON"))),
        Err(Diagnostic { code: Code::NotFound, .. }) => None,
        Err(_) => return,
    };
    notes.acts.push((task, Timed { begin, end: Some(shared.now()), act: TaskAct::Look(seen) }));
}

async fn cancel(cluster: &Cluster, shared: &Shared, task: String, notes: &mut Notes) {
    let begin = shared.now();
    let request = Request::post(format!("/v1/tasks/{task}/cancel")).json(&CancelTask { reason: "no use".into() });
    let answer = match cluster.send(request).await {
        Ok(_) => CancelAnswer::Done,
        Err(error) if error.maybe_applied => CancelAnswer::Unknown,
        Err(Diagnostic { code: Code::Ended, .. }) => CancelAnswer::Ended,
        Err(_) => return,
    };
    let end = (answer != CancelAnswer::Unknown).then(|| shared.now());
    notes.acts.push((task, Timed { begin, end, act: TaskAct::Cancel(answer) }));
}

/// Returns the state of a task. Its result is the fence of the attempt that was recorded.
fn standing(task: &types::Task) -> ObservedStage {
    ObservedStage::Ended(match &task.state {
        TaskState::Pending | TaskState::Assigned => return ObservedStage::Live(task.attempts),
        TaskState::Done => {
            ModelEnd::Done(Fence(printed(task).unwrap_or_else(|| panic!("no fence was printed: {task:?}"))))
        }
        TaskState::Failed => ModelEnd::Failed,
        TaskState::Cancelled => ModelEnd::Cancelled,
        TaskState::Lost => ModelEnd::Lost,
        TaskState::Other(other) => panic!("no state {other}"),
    })
}

fn printed(task: &types::Task) -> Option<u64> {
    let report = Report::parse(&task.output()?)?;
    String::from_utf8(report.stdout).ok()?.trim().parse().ok()
}

/// Returns the token, the task and the start in a line of the ledger.
fn parse_start(line: &str) -> Option<(u64, String, TaskAct)> {
    let mut words = line.split(' ');
    let (token, task, attempt, fence) = (words.next()?, words.next()?, words.next()?, words.next()?);
    let number = attempt.rsplit_once('#')?.1.parse().ok()?;
    Some((token.parse().ok()?, task.to_owned(), TaskAct::Start { number, fence: Fence(fence.parse().ok()?) }))
}

const CLIENTS: usize = 3;

const TRY: Duration = Duration::from_secs(2);
