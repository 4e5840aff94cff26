//! A state for tests, with short functions for commands. It checks all invariants after every command.

use std::time::Duration;

use bytes::Bytes;

use tenure_state::types::{Attempt, ClusterTime, Fence, Incarnation, NodeId, Seq, SessionId, TaskId, UnixTime};
use tenure_state::version::{Build, Version};
use tenure_state::*;

/// A state, its time and the changes of the last command.
#[derive(Clone)]
pub(super) struct World {
    pub(super) state: State,
    pub(super) now: ClusterTime,
    pub(super) changes: Vec<ClusterChange>,
    pub(super) client: SessionId,
    seq: Seq,
    /// The session of node 1, if it was opened.
    pub(super) worker: SessionId,
}

impl World {
    /// Returns a state of the newest version with one client session and no node.
    pub(super) fn new() -> Self {
        Self::at(Version::NEWEST)
    }

    /// Returns such a state of any version, for a test of an old rule or of a migration.
    pub(super) fn at(version: Version) -> Self {
        let mut world = Self {
            state: State::default(),
            now: ClusterTime(1_000),
            changes: Vec::new(),
            client: SessionId(0),
            seq: Seq(0),
            worker: SessionId(0),
        };
        (2..=version.0).for_each(|next| drop(world.state.raise(Version(next))));
        world.replace_client();
        world
    }

    /// Raises the version step by step.
    pub(super) fn raise_to(&mut self, version: Version) {
        while self.state.version() < version {
            assert_eq!(self.apply(Command::Raise { version: self.state.version().next() }), Answer::Ok);
        }
    }

    /// Opens a new session for the requests of the test. It lasts for an hour.
    pub(super) fn replace_client(&mut self) {
        (self.client, self.seq) = (self.register(Duration::from_hours(1)), Seq(0));
    }

    /// Returns a state with one client session, and a session of node 1 with incarnation 1.
    pub(super) fn with_worker() -> Self {
        Self::with_worker_at(Version::NEWEST)
    }

    pub(super) fn with_worker_at(version: Version) -> Self {
        let mut world = Self::at(version);
        world.worker = world.open(1, 1);
        world
    }

    pub(super) fn apply(&mut self, command: Command) -> Answer {
        let (revision, content) = (self.state.revision(), self.state.content());
        self.changes.clear();
        let answer = self.state.apply(self.now, &command, &mut self.changes);
        self.state.assert_coherent();
        assert_eq!(
            self.state.revision() > revision,
            self.state.content() != content,
            "a revision is a change: {command:?}"
        );
        answer
    }

    pub(super) fn master(&mut self, command: MasterCommand) -> Answer {
        self.apply(Command::Master(command))
    }

    /// Executes an operation as the next request of the default client session.
    pub(super) fn client(&mut self, operation: Operation) -> Answer {
        self.seq = self.seq.next();
        self.request(self.client, self.seq, self.seq, operation)
    }

    pub(super) fn request(&mut self, session: SessionId, seq: Seq, first: Seq, operation: Operation) -> Answer {
        self.apply(Command::Client { session, seq, first_incomplete: first, operation })
    }

    /// Returns one part of the details of a task, if it has a record.
    pub(super) fn part_of(&self, task: TaskId, part: TaskPart) -> Option<TaskDetails> {
        self.state.parts().tasks.details(&[task], part, self.state.time()).remove(0)
    }

    pub(super) fn details(&self, task: TaskId) -> TaskDetails {
        self.part_of(task, TaskPart::View).expect("a recorded task")
    }

    pub(super) fn register(&mut self, ttl: Duration) -> SessionId {
        match self.apply(Command::Register { ttl }) {
            Answer::Registered(session) => session,
            other => panic!("no session: {other:?}"),
        }
    }

    /// Opens the session of a node process, with a time to live of three seconds.
    pub(super) fn open(&mut self, node: u64, incarnation: u64) -> SessionId {
        match self.open_raw(node, incarnation) {
            Answer::Registered(session) => session,
            other => panic!("no session: {other:?}"),
        }
    }

    pub(super) fn open_raw(&mut self, node: u64, incarnation: u64) -> Answer {
        // The nodes of the first version named no build.
        let empty = if self.state.version() == Version::FIRST { Offer::default() } else { newest_offer() };
        self.master(MasterCommand::OpenNode {
            node: NodeId(node),
            incarnation: Incarnation(incarnation),
            offer: Offer { label: format!("n{node}"), slots: 4, ..empty }.into(),
            ttl: Duration::from_secs(3),
        })
    }

    /// Opens or changes the session of a node that runs these kinds.
    pub(super) fn offer(&mut self, node: u64, kinds: &[&str]) -> SessionId {
        let kinds = kinds.iter().map(|kind| (*kind).to_owned()).collect();
        let offer = Offer { label: format!("n{node}"), slots: 4, kinds, ..newest_offer() };
        let (incarnation, ttl) = (Incarnation(1), Duration::from_mins(10));
        self.master(MasterCommand::OpenNode { node: NodeId(node), incarnation, offer: offer.into(), ttl })
            .try_into()
            .unwrap()
    }

    pub(super) fn submit(&mut self, spec: TaskSpec) -> TaskId {
        self.submit_all(vec![spec])[0].task
    }

    pub(super) fn submit_all(&mut self, specs: Vec<TaskSpec>) -> Vec<Submitted> {
        match self.client(Operation::Submit(specs)) {
            Answer::Submitted(tasks) => tasks,
            other => panic!("not submitted: {other:?}"),
        }
    }

    /// Grants an attempt to node 1 and returns its fencing token.
    pub(super) fn assign(&mut self, task: TaskId, number: u32) -> Fence {
        let session = self.worker;
        assert_eq!(self.assign_raw(task, number, session), Answer::Ok);
        match self.state.task_state(task).unwrap() {
            TaskState::Assigned { fence, .. } => fence,
            other => panic!("not granted: {other:?}"),
        }
    }

    pub(super) fn assign_raw(&mut self, task: TaskId, number: u32, session: SessionId) -> Answer {
        self.master(MasterCommand::Assign { attempt: Attempt { task, number }, session })
    }

    pub(super) fn finish(&mut self, task: TaskId, fence: Fence, outcome: Outcome) -> Answer {
        self.master(MasterCommand::Finish { task, fence, outcome })
    }

    pub(super) fn release(&mut self, task: TaskId, fence: Fence, cause: ReleaseCause) -> Answer {
        self.master(MasterCommand::Release { task, fence, cause })
    }

    pub(super) fn advance(&mut self, span: Duration) {
        self.now = self.now + span;
    }

    pub(super) fn expire(&mut self) -> Answer {
        self.apply(Command::Expire { before: self.now })
    }

    pub(super) fn view(&self, task: TaskId) -> TaskView {
        match self.state.query(&Query::Task(task)) {
            Answer::Task(view) => *view,
            other => panic!("no task: {other:?}"),
        }
    }

    pub(super) fn summary(&self) -> Summary {
        match self.state.query(&Query::Summary) {
            Answer::Summary(summary) => summary,
            other => panic!("no summary: {other:?}"),
        }
    }
}

pub(super) fn done(output: &'static str) -> Outcome {
    Outcome::done(Bytes::from_static(output.as_bytes()))
}

pub(super) fn failed(message: &str, retry: bool) -> Outcome {
    Outcome::Failed { message: message.into(), retry, output: Bytes::new() }
}

pub(super) fn once(kind: &str) -> TaskSpec {
    TaskSpec { delivery: Delivery::AtMostOnce, retries: 0, ..TaskSpec::new(kind, "") }
}

/// Returns an empty offer of a node that speaks the newest version.
pub(super) fn newest_offer() -> Offer {
    let build = Some(Build { speaks: Version::NEWEST, release: "1".into() });
    WorkerOffer { build, ..WorkerOffer::default() }.into()
}

pub(super) fn schedule_in(state: &State, name: &str) -> Option<ScheduleDetails> {
    Vec::<ScheduleDetails>::try_from(state.query(&Query::ScheduleDetails(ScheduleRange::Named(name.into()))))
        .unwrap()
        .pop()
}

/// Returns the entry of a log of version 3 that submits all due ticks of a schedule with an interval.
pub(super) fn due_ticks(state: &State, name: &str, now: UnixTime) -> Option<ScheduleOperation> {
    let ScheduleDetails { schedule, next: expected, .. } = schedule_in(state, name).filter(|it| !it.is_paused)?;
    let after = |date: &UnixTime| Some(schedule.timing.after((*date).into(), |_, _, _| None)?.at);
    let ticks = Vec::from_iter(std::iter::successors(Some(expected), after).take_while(|date| *date <= now));
    Some(ScheduleOperation::Tick { name: name.into(), expected, next: after(ticks.last()?)?, ticks })
}
