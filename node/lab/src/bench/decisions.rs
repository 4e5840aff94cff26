//! Benchmark of the master's decisions while a million tasks wait.
//!
//! A decision begins when the master hears of a result, and ends when the worker's next task is granted. In between, the
//! state applies both log entries. All of it runs in this process, without disk and network.
//!
//! | the tasks differ in | |
//! |---|---|
//! | kind, priority | 4 and 5 different ones |
//! | label | a third needs `zone=a`, a third `zone=b`, and the others none |
//! | limit | half of them name one of 10 limits, each of 16 at once |

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use api::diagnostic::{Code, Diagnostic};
use cli::shell::output::Output;
use protocol::effects::{Effects, Local, Outgoing};
use protocol::master::{Input, Mastership, ToWorker};
use protocol::message::Body;
use protocol::state::bounds::Quota;
use protocol::state::{
    Answer, Command, Limit, LimitOperation, Operation, Outcome, State, TaskLimits, TaskPlan, TaskSpec, WorkerOffer,
};
use protocol::version::{Build, Version};
use protocol::worker::ToMaster;
use protocol::{ClusterTime, Epoch, Fence, Incarnation, Nanos, NodeId, Profile, Seq, SessionId, TaskId, replica};

use super::figure::Figure;

/// Measures decisions for `length`, or until a tenth of the `waiting` tasks has run.
pub(super) async fn measure(waiting: u32, length: Duration, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let mut cluster = Cluster::new()?;
    let mut submitted = 0;
    while submitted < waiting {
        let count = BATCH.min(waiting - submitted);
        cluster.submit(submitted..submitted + count)?;
        submitted += count;
        // An interrupt ends the benchmark here.
        tokio::task::yield_now().await;
    }
    output.note(format!("{waiting} tasks wait"));
    cluster.start_workers();
    let (mut spans, begin) = (Vec::new(), Instant::now());
    while begin.elapsed() < length && spans.len() < waiting as usize / 10 {
        let Some((node, task, fence)) = cluster.running.pop_front() else { break };
        let at = Instant::now();
        cluster.hear(node, ToMaster::Finish { task, fence, outcome: Outcome::done("") });
        spans.push(at.elapsed());
        cluster.collect_grants();
        if spans.len().is_multiple_of(1_000) {
            tokio::task::yield_now().await;
        }
    }
    if cluster.running.len() < SLOTS as usize * ZONES.len() {
        return Err(Diagnostic::new(Code::Internal, "the measurement is invalid: a free slot got no task"));
    }
    spans.sort_unstable();
    let us = |index: usize| spans.get(index).map_or(f64::NAN, |span| span.as_secs_f64() * 1e6);
    Ok(vec![
        Figure::new("decisions.p50", us(spans.len() / 2), "us"),
        Figure::new("decisions.p99", us(spans.len() * 99 / 100), "us"),
    ])
}

/// A master and the state of its cluster. Their time stands still.
struct Cluster {
    state: State,
    client: (SessionId, Seq),
    master: Mastership,
    effects: Effects,
    /// The granted attempts, oldest first.
    running: VecDeque<(NodeId, TaskId, Fence)>,
}

impl Cluster {
    /// Creates the state with its limits. There is no master yet.
    fn new() -> Result<Self, Diagnostic> {
        let mut state = State::default();
        let register = Command::Register { ttl: Duration::from_secs(3600) };
        let session = match state.apply(TIME, &register, &mut Vec::new()) {
            Answer::Registered(session) => session,
            other => return Err(unexpected(&other)),
        };
        while state.version() < Version::NEWEST {
            let version = state.version().next();
            state.apply(TIME, &Command::Raise { version }, &mut Vec::new());
        }
        let master = Mastership::new(OWN, Profile::LAN);
        let client = (session, Seq(0));
        let mut cluster = Self { state, client, master, effects: Effects::new(), running: VecDeque::new() };
        cluster.write(Operation::SetQuota(Quota(QUOTA)))?;
        for number in 0..LIMITS {
            let limit = Limit { at_once: Some(16), rate: None };
            cluster.write(Operation::Limit(LimitOperation::Set { name: limit_name(number), limit }))?;
        }
        Ok(cluster)
    }

    /// Submits the tasks with these numbers.
    fn submit(&mut self, numbers: std::ops::Range<u32>) -> Result<(), Diagnostic> {
        let (mut tasks, mut plans) = (Vec::new(), BTreeMap::new());
        for (index, number) in (0..).zip(numbers) {
            let (task, limits) = task(number);
            tasks.push(task);
            if !limits.is_empty() {
                plans.insert(index, TaskPlan { limits, ..TaskPlan::default() });
            }
        }
        self.write(Operation::SubmitPlanned { tasks, plans })
    }

    fn write(&mut self, operation: Operation) -> Result<(), Diagnostic> {
        self.client.1 = self.client.1.next();
        let (session, seq) = self.client;
        let command = Command::Client { session, seq, first_incomplete: seq, operation };
        match self.state.apply(TIME, &command, &mut Vec::new()) {
            Answer::Ok | Answer::Submitted(_) => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Starts the master and one worker in each zone, and fills their slots.
    fn start_workers(&mut self) {
        let build = Build { speaks: Version::NEWEST, release: env!("CARGO_PKG_VERSION").to_owned() };
        let view = self.state.master_view(EPOCH);
        self.step(Input::Begin(Box::new(view)));
        for (node, zone) in (OWN.0 + 1..).map(NodeId).zip(ZONES) {
            self.step(Input::LinkUp { node, incarnation: Incarnation(1) });
            let offer = WorkerOffer {
                label: node.to_string(),
                slots: SLOTS,
                kinds: (0..KINDS).map(kind_name).collect(),
                labels: [("zone".to_owned(), zone.to_owned())].into(),
                build: Some(build.clone()),
                ..WorkerOffer::default()
            };
            self.hear(node, ToMaster::Hello { epoch: EPOCH, offer: offer.into(), held: Vec::new(), sent: NOW });
        }
        self.collect_grants();
    }

    /// Handles a message from a worker, and applies what the master proposes until it proposes nothing more.
    fn hear(&mut self, from: NodeId, message: ToMaster) {
        self.step(Input::Message { from, incarnation: Incarnation(1), message });
        while !self.effects.local.is_empty() {
            let mut changes = Vec::new();
            for local in std::mem::take(&mut self.effects.local) {
                let Local::Replica(replica::Input::Propose { commands, .. }) = local else { continue };
                for command in &commands {
                    self.state.apply(TIME, command, &mut changes);
                }
            }
            let waiting = self.state.waiting_tasks();
            self.step(Input::Applied { epoch: EPOCH, time: TIME, waiting, changes });
        }
    }

    fn step(&mut self, input: Input) {
        self.master.step(NOW, input, &mut self.effects);
    }

    /// Takes the grants from the messages to the workers.
    fn collect_grants(&mut self) {
        for Outgoing { to, body, .. } in self.effects.send.drain(..) {
            if let Body::ToWorker(ToWorker::Dispatch { grant, .. }) = body {
                self.running.push_back((to, grant.attempt.task, grant.fence));
            }
        }
        self.effects.publish.clear();
    }
}

/// Returns the task with this number, and its limits.
fn task(number: u32) -> (TaskSpec, TaskLimits) {
    // Neighbours have nothing in common, so a few thousand tasks have all properties already.
    let mut rest = number.wrapping_mul(2_654_435_761);
    let mut pick = |choices: u32| {
        let choice = rest % choices;
        rest /= choices;
        choice
    };
    let (kind, zone, priority) = (pick(KINDS), pick(3), pick(5));
    let (is_limited, limit) = (pick(2) == 0, pick(LIMITS));
    let mut task = TaskSpec::new(kind_name(kind), PAYLOAD);
    task.priority = i32::try_from(priority).unwrap_or(0);
    if let Some(zone) = ZONES.get(zone as usize) {
        task.needs.insert("zone".to_owned(), (*zone).to_owned());
    }
    let names = is_limited.then(|| limit_name(limit)).into_iter().collect();
    (task, TaskLimits { names, one_per: None })
}

fn kind_name(number: u32) -> String {
    format!("kind-{number}")
}

fn limit_name(number: u32) -> String {
    format!("limit-{number}")
}

fn unexpected(answer: &Answer) -> Diagnostic {
    Diagnostic::new(Code::Internal, format!("the state answered {answer:?}"))
}

const OWN: NodeId = NodeId(1);

const EPOCH: Epoch = Epoch(1);

/// The same moment on the clock of the master and on that of the cluster.
const NOW: Nanos = Nanos(60_000_000_000);
const TIME: ClusterTime = ClusterTime(60_000);

const ZONES: [&str; 2] = ["a", "b"];

const KINDS: u32 = 4;

const LIMITS: u32 = 10;

/// The slots of each worker.
const SLOTS: u32 = 64;

const PAYLOAD: &[u8] = &[b'p'; 100];

const BATCH: u32 = 500;

/// Enough for all tasks with their limits.
const QUOTA: u64 = 8 << 30;

#[cfg(test)]
mod tests {
    use cli::shell::output::{Color, Format};

    use super::*;

    #[tokio::test]
    async fn every_decision_grants_a_task() {
        let output = Output::new(Format::Table, Color::Never, true, true);
        let figures = measure(2_000, Duration::from_secs(600), &output).await.unwrap();
        assert!(figures.iter().all(|figure| figure.value > 0.0), "{figures:?}");
    }
}
