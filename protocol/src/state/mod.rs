//! The replicated state: sessions, tasks, keys, rights and counters, and the commands that change them.
//!
//! Every replica applies the same commands in the same order and reaches the same state. The state holds everything
//! that is needed to judge a command, for example whether a fence is current and whether a request was executed before.
//! Time is the cluster time of the log. The master works on a copy of a part of the state, and updates it from the
//! changes that each command emits.
//!
//! # Invariants
//!
//! * State, answers and changes depend only on the commands and their times (I12).
//! * A command that changes the content takes at least one revision. A command that takes none has changed nothing.
//!   Every grant has a revision of its own (F5).
//! * Equal content has an equal digest. Each part stores its hash, counts and indexes beside its records and updates them together.
//! * `limits` bounds everything that clients and nodes can make grow.

mod change;
mod clients;
mod command;
mod counters;
mod digest;
mod effects;
mod figures;
mod frozen;
mod image;
mod joins;
mod keys;
pub mod limits;
mod nodes;
mod owners;
mod pauses;
mod rights;
mod roster;
mod schedules;
mod sessions;
mod tasks;
#[cfg(test)]
mod tests;
mod tokens;
mod tree;
mod version;

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

pub use change::*;
pub use command::*;
pub use counters::{Add, Counted, CounterOperation, MARK_KEEP};
pub use effects::TaskEffect;
pub(crate) use effects::check_result;
pub use figures::StateFigures;
pub use frozen::{Contents, FrozenId, FrozenState};
pub use image::{ImageError, Restore};
pub use joins::{Join, JoinedWorker, NewJoinToken, TOKEN_TTL_MAX, TOKEN_TTL_MIN, TokenHash, WorkerKey, WorkerList};
pub use owners::{About, Host, OpenSession, SessionView};
pub use pauses::{KindPause, PauseOperation, PauseView, Pauses};
pub use rights::{
    Claim, ClaimState, Claimed, Grant, Holder, Item, Mode, RightChange, RightId, RightKind, RightLine, RightOperation,
    RightView,
};
pub use roster::{MAX_EXCLUDED, MAX_VOTERS, Roster};
pub use schedules::{Agenda, MAX_TICKS, Missed, NextTick, Overlap, Schedule, ScheduleOperation, ScheduleView, Timing};
pub use tokens::{NewToken, TokenOperation, TokenView};
pub use tree::{
    AccessList, AccessRule, CONTAINER_GRACE, Caller, Connect, Connection, ImportedKey, Life, Network, PathEvent,
    PathView, Permissions, Principal, ReadPath, Stat, Stepped, Tree, TreeBatch, TreeChange, TreeFault, TreeImport,
    TreeOperation, TreeResult, TreeResults, TreeStep, is_name, is_own, is_path, parent_of,
};

use self::clients::{Admission, Clients};
use self::counters::Counters;
use self::digest::{Tag, fingerprint};
use self::effects::Metadata;
use self::joins::Joins;
pub use self::keys::{
    Changes, Condition, Delete, Expect, KeyChange, KeyEnd, KeyEvent, KeyOperation, KeyPage, KeyResult, List, Put,
    SEQUENCE_DIGITS, Transacted, Transaction, Value, Watch,
};
use self::keys::{Keys, WriteContext};
use self::limits::{MAX_ENDED_AT_ONCE, MAX_EXPIRED_AT_ONCE, MAX_OWNED, Quota, Shares};
use self::nodes::Nodes;
use self::rights::Rights;
use self::schedules::{Schedules, Submitter};
use self::tasks::Tasks;
pub use self::tasks::{
    Delivery, Description, HistoryEvent, HistoryLine, KindView, Limit, LimitOperation, LimitView, LimitWait, Need,
    Outcome, Place, PlanView, Purge, Rate, ReleaseCause, ReturnedTasks, Setbacks, Submitted, TaskFilter, TaskLimits,
    TaskPlan, TaskRange, TaskSpec, TaskStage, TaskState, TaskView, Ticket, WaitingTasks, When, replay_key,
    replayed_task,
};
use self::tokens::Tokens;
use self::tree::Passwords;
use crate::durable::ConfState;
use crate::mutants::{Bug, is_on};
use crate::types::{Attempt, ClusterTime, Epoch, Fence, Incarnation, NodeId, Revision, Seq, SessionId, TaskId};
use crate::version::Version;

/// The replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    time: ClusterTime,
    revision: Revision,
    clients: Clients,
    nodes: Nodes,
    tasks: Tasks,
    keys: Keys,
    rights: Rights,
    counters: Counters,
    roster: Roster,
    version: Version,
    quota: Quota,
    joins: Joins,
    tokens: Tokens,
    schedules: Schedules,
    pauses: Pauses,
    passwords: Passwords,
    /// The expiry time that the master was told last. It can be computed from the other fields.
    next_expiry: Option<ClusterTime>,
}

/// The context in which one command is applied: the time of its entry, the revision counter and the emitted changes.
struct Step<'a> {
    time: ClusterTime,
    revision: &'a mut Revision,
    changes: &'a mut Vec<ClusterChange>,
}

impl State {
    /// Sets the voters of the genesis and the wanted number of voters, before any entry is applied.
    pub fn found(&mut self, voters: &[NodeId], target: u8) {
        self.roster.found(voters, target);
    }

    /// Turns the state of a lost cluster into the first state of its successor.
    ///
    /// The successor has one voter and wants as many as the lost cluster did. All records are kept. The lost cluster
    /// may have used more revisions and task ids than the known ones. So `beyond` chooses a number far above the last
    /// known one, usually the function [`beyond`].
    pub(crate) fn succeed(&mut self, voter: NodeId, beyond: impl Fn(u64) -> u64) {
        self.revision = Revision(beyond(self.revision.0));
        self.tasks.pass_over(|last| TaskId(beyond(last.0)));
        self.roster = Roster { target: self.roster.target.max(1), ..Roster::default() };
        self.roster.found(&[voter], self.roster.target);
        // Nodes of the lost cluster cannot be in the new one with their old data.
        self.joins = Joins::default();
        self.pauses.forget_workers();
    }

    /// Applies a configuration entry of the log and updates the roster from it.
    pub fn configure(&mut self, time: ClusterTime, conf: &ConfState, changes: &mut Vec<ClusterChange>) {
        self.time = self.time.max(time);
        let before = (self.revision, self.content());
        self.roster.configure(conf);
        self.settle(before, changes);
    }

    /// Applies one command of an entry written at `time`. Adds the changes that the master must know to `changes`.
    pub fn apply(&mut self, time: ClusterTime, command: &Command, changes: &mut Vec<ClusterChange>) -> Answer {
        self.time = self.time.max(time);
        let before = (self.revision, self.content());
        let answer = match command {
            Command::Register { ttl } => self.register(&OpenSession { ttl: *ttl, about: About::default() }),
            Command::Client { session, seq, first_incomplete, operation } => {
                match self.clients.admit(*session, *seq, *first_incomplete) {
                    Admission::Answer(answer) => Ok(answer),
                    Admission::Execute if *operation == Operation::Close => self.close(*session, changes),
                    // No reply is stored for this refusal, so the client can retry the same request later.
                    Admission::Execute if self.is_crowded(operation) => Ok(Answer::Refused(Refused::Busy)),
                    Admission::Execute => {
                        let executed = self.execute(operation, changes);
                        let answer = executed.unwrap_or_else(|why| Answer::Refused(self.quota.named_in(why)));
                        self.clients.keep(*session, *seq, answer.clone());
                        Ok(answer)
                    }
                }
            }
            Command::Renew { sessions } => Ok(Answer::Renewed { ended: self.renew(sessions, changes) }),
            &Command::Heard { session, first_incomplete } => {
                self.clients.forget_before(session, first_incomplete);
                Ok(Answer::Ok)
            }
            Command::Expire { before } => self.expire(*before, changes),
            Command::Master(command) => self.decide(command, changes),
            Command::Raise { version } => self.raise(*version),
            &Command::RegisterWorker { ttl, worker } => self.register_worker(ttl, worker),
        };
        // The command may have ended a task that had permits, or submitted one that needs them.
        self.tasks.admit(&mut Step { time: self.time, revision: &mut self.revision, changes });
        self.settle(before, changes);
        answer.unwrap_or_else(Answer::Refused)
    }

    /// Applies the first entry of a new epoch. Renews every session for its full time to live, because sessions could
    /// not be renewed while there was no leader (F10).
    pub fn begin_epoch(&mut self, time: ClusterTime, changes: &mut Vec<ClusterChange>) {
        self.time = self.time.max(time);
        let before = (self.revision, self.content());
        let sessions = [self.clients.sessions().ids(), self.nodes.sessions().ids()].concat();
        self.renew(&sessions, changes);
        self.settle(before, changes);
    }

    /// Returns the part of the state with which the master of this epoch begins.
    #[must_use]
    pub fn master_view(&self, epoch: Epoch) -> MasterView {
        MasterView {
            epoch,
            time: self.time,
            tasks: self.tasks.assigned(),
            returned: self.tasks.returned(),
            waiting: self.waiting_tasks(),
            nodes: self.nodes.sessions().iter().map(|(id, session)| session.for_master(id)).collect(),
            next_expiry: self.next_expiry(),
        }
    }

    /// Answers a query from the current state. Queries that wait for a change are answered at once too: the caller does the waiting.
    #[must_use]
    pub fn query(&self, query: &Query) -> Answer {
        match query {
            Query::Task(id) | Query::Await(id) => match self.tasks.view(*id) {
                Some(view) => Answer::Task(Box::new(view)),
                None => Answer::Refused(Refused::NotFound),
            },
            Query::Tasks { after, limit } => Answer::Tasks(self.tasks.page(*after, *limit)),
            Query::NewestTasks { before, limit } => Answer::Tasks(self.tasks.newest(*before, *limit)),
            Query::Get(key) => {
                self.keys.read(key).map_or_else(Answer::Refused, |found| Answer::Value { found, at: self.revision })
            }
            Query::Path(read) => self.tree().read(read),
            Query::List(list) => {
                let (entries, more) = self.keys.page(list);
                Answer::Keys(KeyPage { entries, more, at: self.revision })
            }
            Query::Watch(_) | Query::Events(_) => {
                Answer::Refused(Refused::Invalid("only a replica knows what changed".into()))
            }
            Query::Freeze { .. } | Query::FrozenChunk { .. } => {
                Answer::Refused(Refused::Invalid("only a replica freezes its state".into()))
            }
            Query::Nodes | Query::AwaitNodes { .. } => Answer::Nodes(
                self.nodes.sessions().iter().map(|(id, session)| session.view(id, self.tasks.held_by(id))).collect(),
            ),
            Query::Sessions { after, limit } => {
                let owned = |session| (self.keys.owned_by(session), self.rights.owned_by(session));
                Answer::Sessions(self.clients.page(*after, *limit, self.time, owned))
            }
            Query::Summary => Answer::Summary(self.summary()),
            Query::Cancelled => Answer::Count(self.tasks.cancelled()),
            Query::FindTasks { filter, range, limit } => self.tasks.find(filter, *range, *limit),
            Query::Describe { tasks, with_input } => self.tasks.describe(tasks, *with_input),
            Query::Room => Answer::Room(self.room()),
            Query::Right { right, after } => Answer::Right(Box::new(self.rights.view(right, *after))),
            Query::Waiters(right) => Answer::Waiters(self.rights.waiters(right)),
            Query::Rights { after, limit } => Answer::Rights(self.rights.page(after.as_ref(), *limit)),
            Query::AwaitRight { right, .. } => Answer::Right(Box::new(self.rights.view(right, Fence(0)))),
            Query::Claim { right, claim } | Query::AwaitClaim { right, claim } => {
                Answer::Claim(self.rights.claim_state(right, *claim))
            }
            Query::AwaitEnd { claims, .. } if claims.len() > MAX_OWNED => {
                Answer::Refused(Refused::TooLarge { len: claims.len() as u64, limit: MAX_OWNED as u64 })
            }
            Query::AwaitEnd { session, claims } => Answer::Ended(self.rights.ended(*session, claims)),
            Query::Counter(counter) => Answer::Counted(self.counters.get(counter)),
            Query::Tokens { with } => Answer::Tokens(self.tokens.list(with.as_ref(), self.time)),
            Query::Roster => {
                Answer::Roster(Box::new(RosterView { roster: self.roster.clone(), ..RosterView::default() }))
            }
            Query::Workers => Answer::Workers(self.joins.views()),
            Query::Plan(task) => Answer::Plan(self.tasks.plan_of(*task)),
            Query::Schedules { after, limit } => Answer::Schedules(self.schedules.page(after.as_deref(), *limit)),
            Query::Schedule(name) => Answer::Schedules(self.schedules.get(name).into_iter().collect()),
            Query::Kinds { after, limit } => Answer::Kinds(self.tasks.kinds(&self.pauses, after.as_deref(), *limit)),
            Query::Pauses => Answer::Pauses(self.pauses.view()),
            Query::Agenda => {
                let (has_dates, ticks) = (self.tasks.has_dates(), self.schedules.next_ticks());
                Answer::Agenda(Agenda { has_dates, ticks })
            }
            Query::Limits { after, limit } => Answer::Limits(self.tasks.limits(after.as_deref(), *limit, self.time)),
            Query::Limit(name) => Answer::Limits(self.tasks.limit(name, self.time).into_iter().collect()),
            Query::LimitWait(task) => Answer::LimitWait(self.tasks.limit_wait(*task, self.time)),
        }
    }

    /// Returns the roster: the nodes that shall vote, and those that shall not.
    #[must_use]
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Returns the workers that have joined with a token. The copy is cheap.
    #[must_use]
    pub fn workers(&self) -> &Arc<WorkerList> {
        self.joins.list()
    }

    /// Returns true if this node has joined with a token. It then never gets a vote or the log.
    #[must_use]
    pub fn is_worker(&self, node: NodeId) -> bool {
        self.joins.has(node)
    }

    /// Returns the tasks that wait for their first attempt, and the orders to start none. The copy is cheap.
    #[must_use]
    pub fn waiting_tasks(&self) -> WaitingTasks {
        self.tasks.waiting().with(self.pauses.clone())
    }

    /// Returns true if the master may place this task, as far as the state knows: it is pending and not held back.
    #[must_use]
    pub fn is_queued(&self, task: TaskId) -> bool {
        self.tasks.is_queued(task)
    }

    /// Returns the state of a task, if its record exists.
    #[must_use]
    pub fn task_state(&self, task: TaskId) -> Option<TaskState> {
        self.tasks.state(task)
    }

    /// Returns the state of a task without its details, if its record exists. This is much cheaper.
    #[must_use]
    pub fn task_stage(&self, task: TaskId) -> Option<TaskStage> {
        self.tasks.stage(task)
    }

    /// Returns true if the backlog of tasks has no room for this operation. It is then refused with [`Refused::Busy`],
    /// and the client can retry it later.
    #[must_use]
    pub fn is_crowded(&self, operation: &Operation) -> bool {
        let has_place = || self.tasks.backlog() + (1 << 20) <= self.tasks.backlog_limit(self.quota);
        let none = BTreeMap::new();
        let (tasks, plans): (&[TaskSpec], _) = match operation {
            Operation::Submit(tasks) => (tasks, &none),
            Operation::SubmitPlanned { tasks, plans } => (tasks, plans),
            _ => (&[], &none),
        };
        !self.tasks.has_room(tasks, plans, self.quota) || (is_on(Bug::FullForAll) && !has_place())
    }

    /// Returns true if this is the id of a live node session.
    #[must_use]
    pub fn is_node_session(&self, session: SessionId) -> bool {
        self.nodes.sessions().get(session).is_some()
    }

    /// Returns true if the reply to this request is stored.
    #[must_use]
    pub fn has_answered(&self, session: SessionId, seq: Seq) -> bool {
        self.clients.answer(session, seq).is_some()
    }

    /// Returns true if a reply is stored that the client has already received.
    #[must_use]
    pub fn keeps_before(&self, session: SessionId, first_incomplete: Seq) -> bool {
        self.clients.keeps_before(session, first_incomplete)
    }

    /// Returns true if this is the id of a live session of a client or a node.
    #[must_use]
    pub fn has_session(&self, session: SessionId) -> bool {
        self.clients.sessions().get(session).is_some() || self.nodes.sessions().get(session).is_some()
    }

    /// Returns the worker that may send requests under this session, if a worker with a join token has opened it.
    #[must_use]
    pub fn worker_of(&self, session: SessionId) -> Option<NodeId> {
        self.clients.worker(session)
    }

    /// Returns the earliest time at which a session or record expires unless it is renewed.
    #[must_use]
    pub fn next_expiry(&self) -> ClusterTime {
        self.next_expiry.unwrap_or(ClusterTime::NEVER)
    }

    /// Returns the time at which a client session expires unless it is renewed.
    #[must_use]
    pub fn session_deadline(&self, session: SessionId) -> Option<ClusterTime> {
        self.clients.sessions().get(session).map(|session| session.deadline)
    }

    /// Returns true if a grant of a right is live.
    #[must_use]
    pub fn is_held(&self, right: &RightId, fence: Fence) -> bool {
        self.rights.is_held(right, fence)
    }

    /// Returns the cluster time of the last applied entry.
    #[must_use]
    pub fn time(&self) -> ClusterTime {
        self.time
    }

    /// Returns the newest revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the approximate size of all tasks, schedules, keys, rights and counters in memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let lasting = self.schedules.bytes() + self.keys.bytes() + self.rights.bytes() + self.counters.bytes();
        self.tasks.bytes() + lasting
    }

    /// Returns the approximate size of a snapshot image of them, in bytes.
    #[must_use]
    pub fn image_bytes(&self) -> u64 {
        self.tasks.image_bytes() + (self.bytes() - self.tasks.bytes()) / 2
    }

    /// Returns the hash of the whole state, which is equal on all replicas that applied the same entries. Takes constant time.
    #[must_use]
    pub fn digest(&self) -> u64 {
        fingerprint(Tag::Head, &(self.time, self.revision, self.tasks.head(), self.content()))
    }

    fn register(&mut self, opening: &OpenSession) -> Result<Answer, Refused> {
        self.clients.check(opening)?;
        let over = |host: Host| self.nodes.of_node(host.node).is_some_and(|(_, run)| run > host.incarnation);
        if opening.about.host.is_some_and(over) {
            return Err(Refused::Invalid("the run that hosts the session is over".into()));
        }
        self.revision = self.revision.next();
        Ok(Answer::Registered(self.clients.open(self.revision, opening, self.time)))
    }

    fn register_worker(&mut self, ttl: Duration, worker: NodeId) -> Result<Answer, Refused> {
        let registered = self.register(&OpenSession { ttl, about: About::default() })?;
        if let Answer::Registered(session) = registered {
            self.clients.set_worker(session, worker);
        }
        Ok(registered)
    }

    fn close(&mut self, session: SessionId, changes: &mut Vec<ClusterChange>) -> Result<Answer, Refused> {
        self.end_client(session, ClientEnd::Closed, changes);
        Ok(Answer::Ok)
    }

    fn end_named(
        &mut self,
        session: SessionId,
        cause: ClientEnd,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        self.clients.require(session)?;
        self.end_client(session, cause, changes);
        Ok(Answer::Ok)
    }

    /// Ends the client sessions in a process that is probably dead, if they accept evidence instead of proof (F12).
    fn end_released(&mut self, host: Host, changes: &mut Vec<ClusterChange>) -> Result<Answer, Refused> {
        for (run, session) in self.clients.hosted(host.node) {
            let is_content = self.clients.is_fast_released(session) || is_on(Bug::EndsOnSuspicion);
            if is_content && run <= host.incarnation {
                self.end_client(session, ClientEnd::Evidence, changes);
            }
        }
        changes.push(ClusterChange::Released { host });
        Ok(Answer::Ok)
    }

    /// Ends the client sessions that lived in older processes of a node. A new process is proof that the older ones are dead (F12).
    fn end_hosted(&mut self, new: Host, changes: &mut Vec<ClusterChange>) {
        for (run, session) in self.clients.hosted(new.node) {
            if run < new.incarnation {
                self.end_client(session, ClientEnd::Proven, changes);
            }
        }
    }

    /// Ends a client session. All keys and claims that it owns end with it, under one revision.
    fn end_client(&mut self, session: SessionId, cause: ClientEnd, changes: &mut Vec<ClusterChange>) {
        if !self.clients.close(session) {
            return;
        }
        changes.push(ClusterChange::ClientEnded { session, cause });
        if self.passwords.remove(session) {
            changes.push(ClusterChange::Tree(TreeChange::Disconnected(session)));
        }
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        self.keys.end_session(session, step);
        self.rights.end_session(session, step);
    }

    fn execute(&mut self, operation: &Operation, changes: &mut Vec<ClusterChange>) -> Result<Answer, Refused> {
        let room = self.quota.left(self.bytes());
        let shares = Shares::of(self.quota, self.version, self.tasks.bytes(), self.counters.mark_bytes());
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        match operation {
            Operation::Submit(specs) => {
                self.pauses.check_submission(specs, &self.tasks)?;
                self.tasks.submit(specs, &BTreeMap::new(), room, shares.tasks, step).map(Answer::Submitted)
            }
            Operation::SubmitPlanned { tasks, plans } => {
                self.pauses.check_submission(tasks, &self.tasks)?;
                self.tasks.submit(tasks, plans, room, shares.tasks, step).map(Answer::Submitted)
            }
            Operation::Schedule(operation) => {
                let (tasks, pauses) = (&mut self.tasks, &self.pauses);
                let submitter = &mut Submitter { tasks, pauses, room, share: shares.tasks, step };
                self.schedules.execute(operation, submitter)
            }
            Operation::SetDate(date) => {
                self.tasks.set_date(*date, self.time);
                Ok(Answer::Ok)
            }
            Operation::Limit(operation) => self.tasks.change_limit(operation, room).map(|()| Answer::Ok),
            Operation::Cancel { task, reason } => self.tasks.cancel(*task, reason, step),
            Operation::Undo { task, fence, by } => self.tasks.add_undo(*task, *fence, by, room),
            Operation::Put(_) | Operation::Delete(_) | Operation::Transact(_) => self.change_keys(operation, changes),
            Operation::Tree(operation) => self.change_tree(operation, changes),
            Operation::OpenSession(opening) => self.register(opening),
            Operation::EndSession { session, cause } => self.end_named(*session, *cause, changes),
            Operation::Close => unreachable!("the caller closes"),
            Operation::Right(operation) => {
                if let RightOperation::Claim(claim) = operation {
                    self.clients.require(claim.session)?;
                }
                self.rights.execute(operation, room, step)
            }
            Operation::Counter(operation) => self.counters.execute(operation, room, shares.marks, step),
            Operation::Roster(change) => {
                self.change_roster(*change, changes)?;
                Ok(Answer::Ok)
            }
            Operation::Purge(purge) => self.tasks.purge(purge, step),
            Operation::SetQuota(quota) => {
                self.quota = quota.checked()?;
                Ok(Answer::Ok)
            }
            Operation::CreateJoinToken(token) => {
                self.joins.create(*token, self.time)?;
                Ok(Answer::Ok)
            }
            Operation::Join(join) => self.joins.admit(join, self.time).map(|since| Answer::Joined { since }),
            Operation::Token(operation) => self.tokens.execute(operation, self.time),
            Operation::ForgetTasks(tasks) => self.tasks.forget(tasks),
            Operation::Pause(operation) => {
                let answer = self.pauses.execute(operation, |node| self.nodes.of_node(node).is_some())?;
                if let Some(kind) = operation.kind() {
                    self.tasks.pause_kind(kind, self.pauses.is_paused(kind));
                }
                Ok(answer)
            }
        }
    }

    /// Applies an operator's change of a node's role. The roster is about nodes with the secret of the cluster. A
    /// worker without it has one role, and can only be removed, with all that it holds.
    fn change_roster(&mut self, change: RosterChange, changes: &mut Vec<ClusterChange>) -> Result<(), Refused> {
        match change {
            RosterChange::Promote(node) | RosterChange::Demote(node) if self.joins.has(node) => Err(Refused::Invalid(
                format!("{node} has joined with a token for workers, so it has no vote and cannot get one"),
            )),
            RosterChange::Remove(node) if self.joins.has(node) => {
                self.joins.remove(node, self.time);
                if let Some((session, _)) = self.nodes.of_node(node) {
                    self.end_node(session, |_| ReleaseCause::SessionEnded, changes);
                }
                for (_, session) in self.clients.hosted(node) {
                    self.end_client(session, ClientEnd::Killed, changes);
                }
                Ok(())
            }
            change => self.roster.change(change),
        }
    }

    /// Returns the greatest total size of all keys, in bytes.
    fn room_for_keys(&self) -> u64 {
        self.quota.left(self.bytes() - self.keys.bytes())
    }

    fn change_keys(&mut self, operation: &Operation, changes: &mut Vec<ClusterChange>) -> Result<Answer, Refused> {
        let limit = self.room_for_keys();
        let context = WriteContext { time: self.time, limit, clients: &self.clients, rights: &self.rights };
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        let revision = step.upcoming();
        match operation {
            Operation::Put(put) => self.keys.put(put, revision, &context, step.changes)?,
            Operation::Delete(delete) => self.keys.delete(delete, revision, &context, step.changes)?,
            Operation::Transact(transaction) => {
                return self.keys.transact(transaction, &context, step).map(Answer::Transacted);
            }
            other => unreachable!("{other:?} is about no key"),
        }
        step.grant();
        Ok(match operation {
            Operation::Put(put) if put.sequence => Answer::Sequenced { key: put.key_at(revision), revision },
            _ => Answer::Written(revision),
        })
    }

    /// Renews those of the sessions that exist, and returns the others.
    fn renew(&mut self, sessions: &[SessionId], changes: &mut Vec<ClusterChange>) -> Vec<SessionId> {
        let (mut renewed, mut ended) = (Vec::new(), Vec::new());
        for &session in sessions {
            if self.clients.renew(session, self.time).is_some() {
                continue;
            }
            match self.nodes.renew(session, self.time) {
                Some(deadline) => renewed.push((session, deadline)),
                None => ended.push(session),
            }
        }
        if !renewed.is_empty() {
            changes.push(ClusterChange::Renewed(renewed));
        }
        ended
    }

    fn expire(&mut self, before: ClusterTime, changes: &mut Vec<ClusterChange>) -> Result<Answer, Refused> {
        // A session never ends before its deadline in cluster time, even if the proposer names a later time.
        let time = if is_on(Bug::ExpiresEarly) { before + Duration::from_secs(2) } else { before.min(self.time) };
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        self.tasks.follow_plans(time, step);
        // Old records are removed first. A task that ends with its session below is therefore visible after this step.
        (0..MAX_EXPIRED_AT_ONCE).take_while(|_| self.tasks.forget_one(time)).for_each(drop);
        (0..MAX_EXPIRED_AT_ONCE).take_while(|_| self.counters.forget_one(time)).for_each(drop);
        (0..MAX_EXPIRED_AT_ONCE).take_while(|_| self.joins.forget_one(time)).for_each(drop);
        let most = changes.len() + MAX_ENDED_AT_ONCE;
        for _ in 0..MAX_EXPIRED_AT_ONCE {
            if changes.len() > most {
                break;
            }
            if let Some(session) = self.nodes.sessions().due(time) {
                self.end_node(session, |_| ReleaseCause::SessionEnded, changes);
            } else if let Some(session) = self.clients.sessions().due(time) {
                self.end_client(session, ClientEnd::Expired, changes);
            } else {
                break;
            }
        }
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        (0..MAX_EXPIRED_AT_ONCE).take_while(|_| self.keys.expire_one(time, step)).for_each(drop);
        // The next expiry is reported even if it has not changed. One step ends a limited number, so more may be due already.
        self.announce(changes);
        Ok(Answer::Ok)
    }

    fn decide(&mut self, command: &MasterCommand, changes: &mut Vec<ClusterChange>) -> Result<Answer, Refused> {
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        let (task, result) = match command {
            MasterCommand::OpenNode { node, incarnation, offer, ttl } => {
                let result = self.open_node((*node, *incarnation), offer, *ttl, changes);
                if let Err(why) = &result {
                    changes.push(ClusterChange::NotOpened { node: *node, why: why.clone() });
                }
                return result;
            }
            MasterCommand::EndNode { session, begun } => (None, self.say_goodbye(*session, begun, changes)),
            MasterCommand::EndReleased(host) => return self.end_released(*host, changes),
            MasterCommand::Assign { attempt, session } => {
                let result = match self.nodes.sessions().get(*session) {
                    Some(run) => {
                        let (tasks, node) = (&mut self.tasks, run.holder.node);
                        let allowed = self.pauses.check_grant(attempt.task, node, tasks);
                        allowed.and_then(|()| tasks.assign(*attempt, *session, node, step))
                    }
                    None => Err(Refused::SessionExpired),
                };
                (Some(attempt.task), result.map(|()| Answer::Ok))
            }
            MasterCommand::AssignSubmitted { ticket, session } => {
                return self.assign_submitted(*ticket, *session, changes);
            }
            MasterCommand::Release { task, fence, cause } => {
                (Some(*task), self.tasks.release(*task, *fence, *cause, step).map(|()| Answer::Ok))
            }
            MasterCommand::Finish { task, fence, outcome } => {
                return Ok(self.finish(*task, *fence, outcome, changes));
            }
        };
        if result.is_err() {
            changes.push(ClusterChange::Void { task });
        }
        result
    }

    fn finish(&mut self, task: TaskId, fence: Fence, outcome: &Outcome, changes: &mut Vec<ClusterChange>) -> Answer {
        let Self { time, revision, clients, tasks, schedules, keys, rights, counters, quota, .. } = self;
        let others = tasks.bytes() + schedules.bytes() + rights.bytes();
        let metadata = &mut Metadata { keys, counters, clients, rights, quota: *quota, others };
        tasks.finish((task, fence), outcome, metadata, &mut Step { time: *time, revision, changes })
    }

    fn assign_submitted(
        &mut self,
        ticket: Ticket,
        session: SessionId,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        // With a once key, the submission may have found an older task, for which the master has not chosen this worker.
        let task = match self.clients.answer(ticket.client, ticket.seq) {
            Some(Answer::Submitted(tasks)) => tasks.get(ticket.place as usize).filter(|submitted| submitted.fresh),
            _ => None,
        };
        let result = match (task, self.nodes.sessions().get(session)) {
            (Some(&Submitted { task, .. }), Some(run)) => {
                let (tasks, node) = (&mut self.tasks, run.holder.node);
                let allowed = self.pauses.check_grant(task, node, tasks);
                allowed.and_then(|()| tasks.assign(Attempt { task, number: 1 }, session, node, step))
            }
            (None, _) => Err(Refused::NotFound),
            (_, None) => Err(Refused::SessionExpired),
        };
        changes.push(ClusterChange::Redeemed { ticket });
        result.map(|()| Answer::Ok)
    }

    fn open_node(
        &mut self,
        run @ (node, incarnation): (NodeId, Incarnation),
        offer: &Offer,
        ttl: Duration,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        self.nodes.check(node, offer, ttl)?;
        self.check_build(offer)?;
        // The link to a removed worker may still be open for a moment.
        if self.joins.is_removed(node) {
            return Err(Refused::Invalid("an operator has removed this worker".into()));
        }
        let session = match self.nodes.of_node(node) {
            Some((_, newer)) if newer > incarnation => return Err(Refused::SessionExpired),
            Some((session, same)) if same == incarnation || is_on(Bug::RunsShareSessions) => {
                self.nodes.update(session, self.time, offer, ttl);
                session
            }
            older => {
                if let Some((session, _)) = older {
                    self.end_node(session, |_| ReleaseCause::SessionEnded, changes);
                }
                self.end_hosted(Host { node, incarnation }, changes);
                self.revision = self.revision.next();
                self.nodes.open(self.revision, self.time, run, offer, ttl)
            }
        };
        let opened = self.nodes.sessions().get(session).expect("it was opened above").for_master(session);
        changes.push(ClusterChange::NodeOpened(Box::new(opened)));
        Ok(Answer::Registered(session))
    }

    fn say_goodbye(
        &mut self,
        session: SessionId,
        begun: &Begun,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        self.nodes.sessions().get(session).ok_or(Refused::SessionExpired)?;
        let cause = |fence| if begun.contains(fence) { ReleaseCause::NotHeld } else { ReleaseCause::HandedBack };
        self.end_node(session, cause, changes);
        Ok(Answer::Ok)
    }

    /// Ends a node's session and takes back its attempts. The cause may differ for each fence.
    fn end_node(
        &mut self,
        session: SessionId,
        cause: impl Fn(Fence) -> ReleaseCause,
        changes: &mut Vec<ClusterChange>,
    ) {
        let Some(node) = self.nodes.close(session) else { return };
        changes.push(ClusterChange::NodeEnded { session, node });
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        self.tasks.end_session(session, cause, step);
    }

    /// Completes a step: takes a revision if the content changed without one, and reports a changed next expiry to the master.
    fn settle(&mut self, (revision, content): (Revision, u64), changes: &mut Vec<ClusterChange>) {
        if self.revision == revision && self.content() != content {
            self.revision = revision.next();
        }
        if self.upcoming() != self.next_expiry {
            self.announce(changes);
        }
    }

    fn announce(&mut self, changes: &mut Vec<ClusterChange>) {
        self.next_expiry = self.upcoming();
        changes.push(ClusterChange::NextExpiry(self.next_expiry()));
    }

    fn upcoming(&self) -> Option<ClusterTime> {
        let sessions = [self.clients.sessions().next_expiry(), self.nodes.sessions().next_expiry()];
        let records = [self.tasks.next_expiry(), self.keys.next_expiry(), self.counters.next_expiry()];
        sessions.into_iter().chain(records).chain([self.joins.next_expiry()]).flatten().min()
    }

    pub(crate) fn summary(&self) -> Summary {
        let mut summary = Summary {
            revision: self.revision,
            hash: self.digest(),
            time: self.time,
            keys: self.keys.len() as u64,
            rights: self.rights.len() as u64,
            sessions: self.clients.sessions().len() as u64,
            ..Summary::default()
        };
        self.tasks.count(&mut summary);
        summary
    }

    /// Returns the hash of the quota. It is zero for the standard one, as in builds that know no other.
    fn quota_digest(&self) -> u64 {
        if self.quota == Quota::default() { 0 } else { fingerprint(Tag::Quota, &self.quota) }
    }

    /// Returns the sum of the hashes of all records.
    fn content(&self) -> u64 {
        [
            self.clients.digest(),
            self.nodes.digest(),
            self.tasks.digest(),
            self.keys.digest(),
            self.rights.digest(),
            self.counters.digest(),
            self.roster.digest(),
            self.version_digest(),
            self.quota_digest(),
            self.joins.digest(),
            self.tokens.digest(),
            self.schedules.digest(),
            self.pauses.digest(),
            self.passwords.digest(),
        ]
        .into_iter()
        .fold(0, u64::wrapping_add)
    }
}

/// Returns the first multiple of [`LEAP`] that is more than half a leap above `last`.
pub(crate) fn beyond(last: u64) -> u64 {
    (last.saturating_add(LEAP / 2) / LEAP + 1).saturating_mul(LEAP)
}

/// The distance between the numbers of a lost cluster and those of its successor, for revisions and task ids.
///
/// The lost cluster may have continued without the recovered node. At 100,000 revisions per second without a pause,
/// half a leap lasts for a year and a half. JSON numbers are exact up to 2^53, which is reached after 900 leaps. The
/// value is a power of ten, so that people can read the numbers.
pub const LEAP: u64 = 10_000_000_000_000;

impl Hash for State {
    /// Hashes only the digest, so that a model checker does not have to visit every record.
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.digest().hash(state);
    }
}

impl Step<'_> {
    /// Returns the revision of the next grant, without taking it.
    fn upcoming(&self) -> Revision {
        self.revision.next()
    }

    /// Takes the next revision.
    fn grant(&mut self) -> Revision {
        *self.revision = self.revision.next();
        *self.revision
    }
}
