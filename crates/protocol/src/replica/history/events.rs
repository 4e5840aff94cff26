//! Events, such as an election or a failed task. The replica derives them from the entries that it applies, adds what
//! it observes itself, and reports them to clients.
//!
//! This is the part of `Replica` behind `GET /v1/events`. `derive_events` and the `note_` methods create the events
//! that follow from the log, and the `observe_` methods those that only this node has noticed. A `Fact` is an event
//! without an id yet: `rare` for a change of the cluster itself, and `frequent` if clients and tasks can cause many.
//!
//! The text of a fact is a predicate, such as "joined the cluster", whose subject is set by `node`, `task` or
//! `subject`. For an external worker, `via` is the node to which it is connected.
//!
//! # Invariants
//!
//! * No entry is written for an event, and a successful task causes none.
//! * An event about a task, a schedule or a task type has a *scope*: the name of the task type or the schedule. A
//!   client whose token is restricted to a prefix sees the event only if the scope begins with that prefix.

use std::collections::BTreeSet;

use super::event_history::Fact;
use crate::durable::Entry;
use crate::effects::Effects;
use crate::events::EventsAfter;
use crate::replica::Replica;
use crate::replica::batch::WaitingRequest;
use crate::replica::blocking_queries::{BlockingQuery, Subject};
use crate::types::{Attempt, Fence, NodeId, Revision, TaskId};
use crate::version::Version;
use tenure_state::{
    Answer, ClientEnd, ClusterChange, Command, HistoryEvent, MasterCommand, Operation, PauseOperation, Query,
    ReleaseCause, RosterChange, ScheduleOperation, State, TaskStage, TaskState, TaskView,
};

impl Replica {
    /// Responds with the events after a given id. If there are none and the client wants to wait, it gets the response
    /// later.
    pub(in crate::replica) fn answer_events(
        &mut self,
        waiter: WaitingRequest,
        query: &EventsAfter,
        effects: &mut Effects,
    ) {
        match self.find_events(query) {
            Ok(answer) => self.respond(waiter, Ok(answer), effects),
            Err(later) => self.wait(Subject::Events, waiter, Query::Events(later), effects),
        }
    }

    /// Answers the clients that wait for events, if this step had any.
    pub(in crate::replica) fn tell_events(&mut self, effects: &mut Effects) {
        if !self.event_history.take_news() {
            return;
        }
        for BlockingQuery { waiter, query, until } in self.blocking_queries.take(&Subject::Events) {
            let Query::Events(query) = query else { continue };
            match self.find_events(&query) {
                Ok(answer) => self.respond(waiter, Ok(answer), effects),
                // Events that the client may not see do not prolong its wait. Otherwise the client would take this
                // node for dead, and the query would stay for as long as there are such events.
                Err(later) => {
                    let blocked = BlockingQuery { waiter, query: Query::Events(later), until };
                    let has_room = self.blocking_queries.insert(Subject::Events, blocked);
                    assert!(has_room, "it was taken out above");
                }
            }
        }
    }

    /// Returns the response to a query, or the query that waits for the next event.
    fn find_events(&self, query: &EventsAfter) -> Result<Answer, EventsAfter> {
        let page = self.event_history.page(query, self.now, self.state.time());
        if query.waits && page.events.is_empty() && page.missing_up_to.is_none() {
            // The next search can skip the events that were searched already.
            return Err(EventsAfter { after: page.next, ..query.clone() });
        }
        Ok(Answer::Events(Box::new(page)))
    }

    /// Records the election of a master. Its first entry does not name it, so only nodes that have received its
    /// messages know which node it is.
    pub(in crate::replica) fn note_master(&mut self, entry: &Entry) {
        let epoch = entry.id.epoch;
        // This node may apply the entry after the epoch has ended.
        let leader = || self.consensus.leader().filter(|_| epoch == self.consensus.epoch());
        let master = self.monitor.master_of(epoch).or_else(leader);
        self.record(entry, Fact::rare("master.elected", format!("was elected master in epoch {epoch}")).node(master));
    }

    /// Records the differences between the voters before an entry and those after it.
    pub(in crate::replica) fn note_voters(&mut self, entry: &Entry, before: &BTreeSet<NodeId>) {
        let after = self.state.roster().voters.clone();
        for &node in after.difference(before) {
            self.record(entry, Fact::rare("voter.added", "has a vote from now on").node(node));
        }
        for &node in before.difference(&after) {
            self.record(entry, Fact::rare("voter.removed", "no longer has a vote").node(node));
        }
    }

    pub(in crate::replica) fn observe_suspicion(&mut self, node: NodeId) {
        self.observe(Fact::observed("node.suspected", "does not answer, so it is suspected to have failed").node(node));
    }

    /// Records that the link to a node with a session broke. The links of other processes, such as clients, end
    /// routinely, and cause no event.
    pub(in crate::replica) fn observe_broken_link(&mut self, node: NodeId) {
        if self.state.session_incarnation(node).is_some() {
            self.observe(Fact::observed("link.lost", "is no longer linked to the node that reports this").node(node));
        }
    }

    /// Records that this node no longer knows a master. `leader` is the new one, if there is one already.
    pub(in crate::replica) fn observe_lost_master(&mut self, leader: Option<NodeId>) {
        if let (Some(lost), None) = (self.leader, leader) {
            self.observe(Fact::observed("master.lost", "is no longer heard as the master").node(lost));
        }
    }

    fn observe(&mut self, fact: Fact) {
        self.event_history.record(self.now, self.state.time(), fact);
    }

    fn record(&mut self, entry: &Entry, fact: Fact) {
        self.event_history.record(self.now, entry.time, fact);
    }
}

/// Passes the events of a command that was just applied to `state` to `record`. `changes` are the command's changes,
/// and `revision` and `version` are the values before it.
pub(in crate::replica) fn derive_events(
    state: &State,
    command: &Command,
    answer: &Answer,
    changes: &[ClusterChange],
    (revision, version): (Revision, Version),
    mut record: impl FnMut(Fact),
) {
    for change in changes {
        let fact = match change {
            // The id of a session is the revision at which it was opened. So a smaller id belongs to an existing
            // session, which this command has only updated.
            ClusterChange::NodeOpened(opened) if opened.session.0 > revision.0 => Some(match &opened.outside {
                None => Fact::rare("node.joined", "joined the cluster").node(opened.node),
                Some(outside) => worker_event(opened.node, outside.via, "worker.joined", "has registered"),
            }),
            ClusterChange::NodeEnded { node, via: None, .. } => Some(node_end(command).node(*node)),
            &ClusterChange::NodeEnded { node, via: Some(via), .. } => Some(match command {
                Command::Expire { .. } => worker_event(node, via, "worker.lost", "was lost: its session has expired"),
                _ => worker_event(node, via, "worker.left", "has left, or has stopped answering"),
            }),
            ClusterChange::ClientEnded { session, cause } => {
                session_end(*cause).map(|why| Fact::frequent("session.ended", why).subject(session))
            }
            ClusterChange::Ended { task, fence, .. } => task_end(state, *task, fence.map(|(node, ..)| node)),
            ClusterChange::Pending { attempt, .. } => {
                task_view(state, attempt.task).and_then(|task| retry_event(*attempt, &task))
            }
            _ => None,
        };
        if let Some(fact) = fact {
            record(fact);
        }
    }
    if let Some(fact) = operation_event(command, answer) {
        record(fact);
    }
    let new_version = state.version();
    // The versions below the floor are only steps of one entry, and no client sees them.
    if new_version > version && new_version >= Version::FLOOR {
        let fact = Fact::rare("cluster.upgraded", format!("has version {new_version} from now on"));
        record(fact.subject("the cluster"));
    }
}

fn task_view(state: &State, task: TaskId) -> Option<Box<TaskView>> {
    match state.query(&Query::Task(task)) {
        Answer::Task(view) => Some(view),
        _ => None,
    }
}

/// Returns the event for the end of a task that has no result.
fn task_end(state: &State, id: TaskId, node: Option<NodeId>) -> Option<Fact> {
    // This check is cheap, which matters because most tasks succeed.
    if !matches!(state.task_stage(id)?, TaskStage::Failed | TaskStage::Lost) {
        return None;
    }
    let task = task_view(state, id)?;
    let fact = match &task.state {
        TaskState::Failed { message, .. } => {
            Fact::frequent("task.failed", format!("({}) failed: {}", task.kind, first_line(message)))
        }
        _ if node.is_none() => {
            Fact::frequent("task.lost", format!("({}) may have run before a restore or a recovery", task.kind))
        }
        _ => Fact::frequent("task.lost", format!("({}) may have run, and its worker is gone", task.kind)),
    };
    Some(fact.task(id).scope(&task.kind).node(node))
}

/// Returns the event for the end of a node's session.
fn node_end(command: &Command) -> Fact {
    match command {
        // `begun` is the range of fencing tokens of the attempts that may have started. A node that leaves names a
        // bounded range in its leave message. If its process has died, the master uses an unbounded range.
        Command::Master(MasterCommand::EndNode { begun, .. }) if begun.through < Fence(u64::MAX) => {
            Fact::rare("node.left", "left the cluster")
        }
        Command::Client { operation: Operation::Roster(RosterChange::Remove(_)), .. } => {
            Fact::rare("node.left", "was removed by an operator")
        }
        Command::Master(MasterCommand::EndNode { .. }) => Fact::rare("node.lost", "was lost: its process has ended"),
        Command::Master(MasterCommand::OpenNode { .. }) => {
            Fact::rare("node.lost", "was lost: a new process has taken its place")
        }
        _ => Fact::rare("node.lost", "was lost: it did not renew its session in time"),
    }
}

/// Returns the end of a session in words, or `None` if its client closed it.
fn session_end(cause: ClientEnd) -> Option<&'static str> {
    match cause {
        ClientEnd::Closed => None,
        ClientEnd::Expired => Some("ended: its client did not renew it in time"),
        ClientEnd::Killed => Some("ended at the request of a client"),
        ClientEnd::Proven => Some("ended: the process of its client has ended"),
        ClientEnd::Evidence => Some("ended: the node of its client is probably dead"),
    }
}

/// Returns the event for an attempt after which the task runs again. There is none if the attempt never started.
fn retry_event(attempt: Attempt, task: &TaskView) -> Option<Fact> {
    let why = match &task.history.last()?.what {
        HistoryEvent::Failed(message) => format!("failed: {}", first_line(message)),
        HistoryEvent::Released(cause) => match cause {
            ReleaseCause::HandedBack => return None,
            ReleaseCause::TimedOut => "ran longer than it may".to_owned(),
            ReleaseCause::Evidence | ReleaseCause::SessionEnded => "lost its worker".to_owned(),
            ReleaseCause::NotHeld => "was given up by its worker".to_owned(),
        },
        _ => return None,
    };
    let node = task.history.iter().rev().find_map(|line| match line.what {
        HistoryEvent::Assigned(node) => Some(node),
        _ => None,
    });
    let fact = Fact::frequent("task.retried", format!("({}) runs again: attempt {} {why}", task.kind, attempt.number));
    Some(fact.task(attempt.task).scope(&task.kind).node(node))
}

/// Returns the event for an order of an operator, or for dates that a schedule has missed.
fn operation_event(command: &Command, answer: &Answer) -> Option<Fact> {
    let Command::Client { operation, .. } = command else { return None };
    match (operation, answer) {
        (Operation::Schedule(ScheduleOperation::Tick { name, expected, ticks, next }), Answer::Submitted(_))
            // The schedule has moved past its expected time without a task for that time.
            if next > expected && ticks.first() != Some(expected) =>
        {
            let fact = Fact::frequent("schedule.missed", "submitted no task, because the scheduled time was missed");
            Some(fact.subject(format!("schedule {name}")).scope(name))
        }
        (Operation::Pause(order), Answer::Ok) => Some(match order {
            PauseOperation::PauseKind(kind) => kind_event(kind, "kind.paused", "is paused: no attempts start"),
            PauseOperation::DrainKind(kind) => kind_event(kind, "kind.draining", "accepts no new tasks"),
            PauseOperation::ResumeKind(kind) => kind_event(kind, "kind.resumed", "runs again"),
            PauseOperation::DrainWorker(node) => Fact::rare("worker.drained", "gets no more tasks").node(*node),
            PauseOperation::ResumeWorker(node) => Fact::rare("worker.resumed", "gets tasks again").node(*node),
        }),
        _ => None,
    }
}

fn worker_event(worker: NodeId, via: NodeId, name: &'static str, predicate: &str) -> Fact {
    Fact::frequent(name, predicate).subject(format!("worker {worker}")).node(via)
}

fn kind_event(kind: &str, name: &'static str, predicate: &str) -> Fact {
    Fact::rare(name, predicate).subject(format!("kind {kind}")).scope(kind)
}

/// Returns the first line of a message.
fn first_line(message: &str) -> &str {
    message.lines().next().unwrap_or_default()
}
