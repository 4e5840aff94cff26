//! The reference for the committed log. Every entry is applied here when the first node commits it.
//!
//! The state is the product's own, so that replicas can be compared with it (I9, I12). Beside it there are simple
//! records of tasks, keys, coordination primitives and sessions. They use only the commands, the responses and the
//! changes, so they find errors in the state itself.
//!
//! # Invariants
//!
//! * Entries come in order, each once.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_protocol::durable::{ConfState, Entry, Genesis, Payload, Snapshot};
use tenure_protocol::version::Version as ClusterVersion;
use tenure_protocol::{Attempt, ClusterTime, Fence, Revision, SessionId, TaskId, wire};
use tenure_state::bounds::Quota;
use tenure_state::{
    Answer, ClientEnd, ClusterChange, Command, Condition, CounterOperation, Delivery, ImageRestorer, MasterCommand,
    Operation, Outcome, Query, Refused, ReleaseCause, Room, State, Summary, TaskEffect, TaskSpec, TaskState,
};

use crate::calls::backlog::PARKED;
use crate::calls::orders::Orders;
use crate::calls::outages::submitted_survival;
use crate::calls::plans::{Planned, Ticks};
use crate::calls::policies::Policies;
use crate::calls::undo::UndoRecords;
use crate::checks::blame::BlameLaws;
use crate::checks::book::{Book, Moment, Version};
use crate::checks::dates::{Dates, no_change_is_lost, schedules};
use crate::checks::depths::DepthBounds;
use crate::checks::hooks::{each_failure_has_one_hook, submitted_by_state};
use crate::checks::resource_holders::ResourceHolderBounds;
use crate::checks::resources::grant_fits;
use crate::checks::rights::Rights;
use crate::checks::sessions::Owners;
use crate::checks::shares::least_goes_first;
use crate::gateway::TreeRecord;
use crate::host::KINDS;
use crate::hosting::Ledger;
use crate::jobs::laws::JobBook;
use crate::jobs::laws::definition;
use crate::naive_tree::Applied;
use crate::workflows::{Laws, undo_of_step};
use crate::world::order::OrderLaws;

/// The state and the records after the latest entry.
#[derive(Default)]
pub struct Oracle {
    /// The archived tasks whose frames were damaged on any disk. No other result may be lost.
    pub damaged: BTreeSet<TaskId>,
    /// The state after the last entry.
    pub state: State,
    /// The digest after each entry, beginning with the first after the genesis.
    pub digests: Vec<u64>,
    /// Every task ever recorded, by id from one.
    pub tasks: Vec<Task>,
    /// The quota and the sizes after each entry. They decide what is refused, so they must be equal on all replicas.
    pub rooms: Vec<Room>,
    /// Tasks that have not ended.
    pub unfinished: usize,
    /// The tasks among these that no worker can run.
    pub parked: usize,
    /// The total size of the inputs of all tasks that have not ended, in bytes.
    pub waiting: u64,
    /// The number of tasks that each purge has removed, by its reason.
    pub purged: BTreeMap<String, u64>,
    /// The task of each submission, by the token in its payload.
    pub tokens: BTreeMap<u64, TaskId>,
    /// The keys.
    pub book: Book,
    /// The tree, in runs with ZooKeeper's clients.
    pub tree: Option<TreeRecord>,
    /// The shards and actors, in runs that have some.
    pub ledger: Option<Ledger>,
    /// The workflows, in runs that have some.
    pub workflows: Option<Laws>,
    /// Node sessions that expired in the last entry.
    pub expired: Vec<SessionId>,
    /// The simulated time at which each node session has expired.
    pub expired_at: BTreeMap<SessionId, u64>,
    /// The client sessions.
    pub owners: Owners,
    /// Number of attempts that the master has taken back or that ended with their session.
    pub taken_back: usize,
    /// Decisions of the log for the output of a script. `None` in other runs.
    pub decided: Option<Vec<Decided>>,
    /// The last committed configuration.
    pub conf: Option<ConfState>,
    /// The coordination primitives and their holders.
    pub rights: Rights,
    /// The ticks of schedules.
    pub ticks: Ticks,
    /// The dates of the leaders.
    pub dates: Dates,
    /// The attempts that have lost their grant and may still run.
    pub stopping: BTreeMap<TaskId, Fence>,
    /// The orders of operators, and the tasks that have permits.
    pub orders: Orders,
    /// The undo records of attempts.
    pub undo: UndoRecords,
    /// The jobs and their members.
    pub jobs: JobBook,
    /// The choices about retries.
    pub policies: Policies,
    /// The laws of the order of starts, if they apply.
    pub order: Option<OrderLaws>,
    /// The value of a counter after each addition, by revision.
    pub additions: BTreeMap<Revision, i64>,
    quota: Quota,
    counters: BTreeMap<String, i64>,
    last_fence: Fence,
    depths: DepthBounds,
    resource_holders: ResourceHolderBounds,
    pub blame: BlameLaws,
}

/// A decision of the log, for the output of a script.
pub enum Decided {
    /// A command of the master, and its result.
    Master(MasterCommand, Answer),
    /// A client session has ended.
    Over(String, ClientEnd),
    /// A task has ended with this state.
    Ended(TaskId, TaskState),
}

/// The life of one task.
pub struct Task {
    /// At-least-once or at-most-once.
    pub delivery: Delivery,
    /// The fences of its attempts, in order.
    pub fences: Vec<Fence>,
    /// The fence of the present attempt, if there is one.
    pub live: Option<Fence>,
    /// The fences of the attempts whose results were recorded.
    pub recorded: Vec<Fence>,
    /// The fence of the attempt that ran when a client cancelled the task.
    pub cancelled_under: Option<Fence>,
    /// True if it has ended.
    pub is_ended: bool,
    /// True if it has ended with a result.
    pub has_result: bool,
    /// Number of starts, on all workers.
    pub starts: u32,
    /// True if a purge or an erasure has removed it. Its record expires soon, or is gone.
    pub is_purged: bool,
    /// Its plan, if it has one.
    pub plan: Option<Planned>,
    /// The length of the outages that it survives.
    pub survive_outage: Duration,
    /// The kind of task.
    pub kind: String,
    submitted: ClusterTime,
    /// The size of its input in bytes.
    size: u64,
}

impl Oracle {
    /// Begins with the state of a genesis.
    pub fn found(&mut self, genesis: &Genesis) {
        self.state.found(&genesis.voters, genesis.target);
        self.conf = Some(ConfState { voters: genesis.voters.clone(), ..ConfState::default() });
    }

    /// Continues with the state of a recovered node. Only the numbers and the voters may have changed.
    pub fn succeed(&mut self, snapshot: &Snapshot) -> Result<(), String> {
        let mut restore = ImageRestorer::default();
        snapshot.chunks.iter().try_for_each(|chunk| restore.take(chunk)).map_err(|error| error.to_string())?;
        let state = restore.finish().map_err(|error| error.to_string())?;
        let Summary { keys, rights, sessions, pending, assigned, done, failed, .. } = summary(&self.state);
        let after = summary(&state);
        let kept = (after.keys, after.rights, after.sessions, after.pending, after.assigned, after.done, after.failed);
        if kept != (keys, rights, sessions, pending, assigned, done, failed) {
            return Err(format!("I3 a recovery kept {after:?}"));
        }
        if after.revision <= self.state.revision() {
            return Err(format!("I5 revisions go on at {} after a recovery", after.revision));
        }
        self.state = state;
        self.conf = Some(snapshot.meta.conf.clone());
        self.digests.push(self.state.digest());
        self.rooms.push(room(&self.state));
        Ok(())
    }

    /// Applies an entry. Returns an error if it breaks an invariant.
    pub fn apply(&mut self, entry: &Entry) -> Result<(), String> {
        self.expired.clear();
        let mut changes = Vec::new();
        match &entry.payload {
            Payload::Noop | Payload::Opening(_) => self.state.begin_epoch(entry.time, &mut changes),
            Payload::Config(conf) => {
                self.state.configure(entry.time, conf, &mut changes);
                self.conf = Some(conf.clone());
            }
            Payload::Commands(bytes) => {
                let commands: Vec<Command> =
                    wire::decode(bytes, wire::MAX_ENCODED).map_err(|error| format!("I12 unreadable entry: {error}"))?;
                self.has_date(&commands)?;
                for command in &commands {
                    changes.clear();
                    let (before, time) = (self.state.revision(), entry.time);
                    let named = sessions_in(command);
                    let live: Vec<SessionId> =
                        named.into_iter().filter(|session| self.state.has_session(*session)).collect();
                    let is_repeated = matches!(command, Command::Client { session, seq, .. }
                        if self.state.has_answered(*session, *seq));
                    let is_about_schedules = matches!(
                        command,
                        Command::Ticks(_) | Command::Client { operation: Operation::Schedule(_), .. }
                    );
                    let due = if is_about_schedules { schedules(&self.state) } else { Default::default() };
                    let answer = self.state.apply(entry.time, command, &mut changes);
                    self.follow_date(command)?;
                    each_failure_has_one_hook(&self.state, &changes)?;
                    self.every_date_is_accounted_for(command, &due, &changes)?;
                    self.follow_checkpoint(command, &answer, is_repeated)?;
                    self.tell(command, &answer, &changes);
                    self.owners.follow(command, &answer, &changes)?;
                    if !is_repeated {
                        no_change_is_lost(command, &answer, &due, &self.state)?;
                        let applied =
                            Applied { command, before, answer: &answer, changes: &changes, state: &self.state };
                        self.tree.iter_mut().try_for_each(|tree| tree.follow(&applied))?;
                        self.ledger.iter_mut().try_for_each(|ledger| ledger.follow(&applied))?;
                        self.policies.follow(command, &answer, &changes, &self.state)?;
                        if let Some(laws) = &mut self.workflows {
                            laws.follow(command, &answer, &changes, &self.state)?;
                        }
                    }
                    let (lives, holds) =
                        (|session| live.contains(&session), |right: &_, fence| self.rights.holds(right, fence));
                    let records = self.records(command) && !self.lacks_room_for_effects(command);
                    let moment = Moment { time, before, lives: &lives, holds: &holds, records };
                    self.book.follow(command, &answer, &changes, moment)?;
                    self.follow_purge(command, &answer, &changes)?;
                    self.follow_erasure(command, &answer);
                    self.follow_tasks(command, &answer, &changes)?;
                    changes.iter().try_for_each(|change| self.blame.follow(command, change, &self.state))?;
                    self.follow_jobs(&changes)?;
                    changes.iter().try_for_each(|change| self.depths.follow(change, &self.state))?;
                    changes.iter().try_for_each(|change| self.resource_holders.follow(change, &self.state))?;
                    changes.iter().try_for_each(|change| grant_fits(change, &self.state))?;
                    self.follow_orders(command, &answer, &changes, is_repeated)?;
                    if self.order.is_some() {
                        changes.iter().try_for_each(|change| least_goes_first(change, &self.state))?;
                    }
                    self.follow_undo(command, &answer, is_repeated)?;
                    self.follow_ticks(command, &answer, &changes, is_repeated)?;
                    self.follow_quota(command, &answer)?;
                    self.rights.follow(command, &answer, &changes, (before, &self.state))?;
                    for change in &changes {
                        if let ClusterChange::Key(change) = change {
                            self.rights.follow_write(change)?;
                        }
                    }
                    self.follow_counters(command, &answer, before)?;
                    self.follow_effects(command, records)?;
                }
            }
        }
        self.state.note_entry(entry.id, entry.payload.nonce());
        self.permits_equal_attempts()?;
        self.digests.push(self.state.digest());
        self.rooms.push(room(&self.state));
        Ok(())
    }

    /// Returns the version of the cluster.
    pub fn version(&self) -> ClusterVersion {
        self.state.version()
    }

    /// Returns the versions of a key, oldest first.
    pub fn versions(&mut self, key: &str) -> &[Version] {
        self.book.versions(key)
    }

    /// Returns the number of tasks that ended `Lost`.
    pub fn lost(&self) -> usize {
        let ids = (1..=self.tasks.len() as u64).map(TaskId);
        ids.filter(|id| matches!(self.state.task_state(*id), Some(TaskState::Lost { .. }))).count()
    }

    /// Returns a recorded task.
    pub fn task(&mut self, id: TaskId) -> Option<&mut Task> {
        self.tasks.get_mut((id.0 as usize).checked_sub(1)?)
    }

    fn tell(&mut self, command: &Command, answer: &Answer, changes: &[ClusterChange]) {
        let Some(decided) = &mut self.decided else { return };
        if let Command::Master(command) = command {
            decided.push(Decided::Master(command.clone(), answer.clone()));
        }
        for change in changes {
            if let ClusterChange::ClientEnded { session, cause } = *change
                && let Some(name) = self.owners.label(session)
            {
                decided.push(Decided::Over(name.to_owned(), cause));
            }
            if let ClusterChange::Ended { task, .. } = change
                && let Some(state) = self.state.task_state(*task)
            {
                decided.push(Decided::Ended(*task, state.clone()));
            }
        }
    }

    fn follow_erasure(&mut self, command: &Command, answer: &Answer) {
        if let (Command::Client { operation: Operation::Erase(tasks), .. }, Answer::Erased(erased)) = (command, answer)
        {
            for &id in tasks.iter().filter(|id| !erased.kept.contains(id)) {
                self.task(id).into_iter().for_each(|task| task.is_purged = true);
            }
        }
    }

    fn follow_counters(&mut self, command: &Command, answer: &Answer, before: Revision) -> Result<(), String> {
        let Command::Client { operation: Operation::Counter(CounterOperation::Add(add)), .. } = command else {
            return Ok(());
        };
        let Answer::Counted(counted) = answer else { return Ok(()) };
        if counted.revision <= before {
            return Ok(()); // The stored answer of a repeated request, or of an addition with the same mark.
        }
        let value = self.counters.entry(add.counter.to_string()).or_default();
        *value += add.by;
        self.additions.insert(counted.revision, *value);
        if *value == counted.value { Ok(()) } else { Err(format!("I3 a counter is at {value}, told was {counted:?}")) }
    }

    /// Returns true if this is the result of the task's present attempt.
    fn records(&self, command: &Command) -> bool {
        let Command::Master(MasterCommand::Finish { task, fence, .. }) = command else { return false };
        let place = (task.0 as usize).checked_sub(1);
        let is_in_time =
            |task: &Task| task.plan.as_ref().is_none_or(|plan| plan.is_in_time(self.state.time(), self.state.date()));
        let task = place.and_then(|place| self.tasks.get(place));
        task.is_some_and(|task| task.live == Some(*fence) && is_in_time(task))
    }

    /// Returns true if a task has failed because its effects found no room. That is possible only if an operator has
    /// set a quota below what is kept already, because the backlog alone leaves room.
    fn lacks_room_for_effects(&self, command: &Command) -> bool {
        let Command::Master(MasterCommand::Finish { task, outcome: Outcome::Done { .. }, .. }) = command else {
            return false;
        };
        let Room { quota, taken, .. } = room(&self.state);
        taken + SMALL > quota.0 && matches!(self.state.task_state(*task), Some(TaskState::Failed { .. }))
    }

    /// Checks that the effects of a task are applied once if its result was recorded, and never otherwise (I5).
    fn follow_effects(&mut self, command: &Command, records: bool) -> Result<(), String> {
        let Command::Master(MasterCommand::Finish { task, fence, outcome: Outcome::Done { effects, .. } }) = command
        else {
            return Ok(());
        };
        for effect in effects {
            let (found, expected) = match effect {
                TaskEffect::Add { counter, by } => {
                    let value = self.counters.entry(counter.to_string()).or_default();
                    *value += by * i64::from(records);
                    let Answer::Counted(counted) = self.state.query(&Query::Counter(counter.clone())) else { continue };
                    (format!("{}", counted.value), format!("{value}"))
                }
                TaskEffect::Put { key, .. } | TaskEffect::Delete(key) => {
                    let Answer::Value { found, .. } = self.state.query(&Query::Get(key.clone())) else { continue };
                    (format!("{:?}", found.as_ref()), format!("{:?}", self.book.value(key)))
                }
            };
            if found != expected {
                return Err(format!(
                    "I5 {effect:?} of {task} under {fence}, recorded {records}: {found}, not {expected}"
                ));
            }
        }
        Ok(())
    }

    fn follow_tasks(&mut self, command: &Command, answer: &Answer, changes: &[ClusterChange]) -> Result<(), String> {
        for change in changes {
            match change {
                ClusterChange::Shards(_)
                | ClusterChange::Mail { .. }
                | ClusterChange::Replied(_)
                | ClusterChange::DeadLetter(_)
                | ClusterChange::Prioritized(_)
                | ClusterChange::Excused(_)
                | ClusterChange::Job(_) => {}
                &ClusterChange::Submitted(id) => {
                    let undo = self.workflows.as_ref().and_then(|_| undo_of_step(&self.state, id)).map(Cow::Owned);
                    let unasked = undo.or_else(|| submitted_by_state(&self.state, id)).map(|spec| (0, spec));
                    let (place, spec) = match unasked.or_else(|| submitted(command, answer, id, &self.state)) {
                        Some(submitted) => submitted,
                        None => (0, Cow::Owned(self.undone_by(id)?)),
                    };
                    let token = token(&spec.payload);
                    if id.0 as usize != self.tasks.len() + 1 {
                        return Err(format!("I4 {id} is not the next task"));
                    }
                    self.tasks.push(Task {
                        delivery: spec.delivery,
                        fences: Vec::new(),
                        live: None,
                        recorded: Vec::new(),
                        cancelled_under: None,
                        is_ended: false,
                        has_result: false,
                        starts: 0,
                        is_purged: false,
                        plan: Planned::of(command, (id, place), &self.state),
                        survive_outage: submitted_survival(command, place),
                        kind: spec.kind.clone(),
                        submitted: self.state.time(),
                        size: spec.payload.len() as u64,
                    });
                    self.unfinished += 1;
                    self.parked += usize::from(PARKED.contains(&spec.kind.as_str()));
                    self.waiting += spec.payload.len() as u64;
                    if !spec.payload.is_empty()
                        && let Some(earlier) = self.tokens.insert(token, id)
                    {
                        return Err(format!("I3 one submission was recorded twice: as {earlier} and {id}"));
                    }
                }
                ClusterChange::Assigned(granted) => {
                    let last = self.last_fence;
                    self.starts_as_planned(granted.id)?;
                    self.starts_when_undone(granted.id)?;
                    let grant = granted.assigned.ok_or("I5 a grant has no fence")?;
                    let attempt = Attempt { task: granted.id, number: grant.number };
                    let task = self.task(attempt.task).ok_or("I4 an unknown task was assigned")?;
                    if grant.fence <= last {
                        return Err(format!("I5 {attempt} was granted under {} after {last}", grant.fence));
                    }
                    if task.is_ended || task.live.is_some() {
                        return Err(format!("I5 {attempt} was granted though the task was not pending"));
                    }
                    task.live = Some(grant.fence);
                    task.fences.push(grant.fence);
                    self.last_fence = grant.fence;
                }
                ClusterChange::Judged { task: id, fence, recorded: true } => {
                    let task = self.task(*id).ok_or("I5 a result of an unknown task was recorded")?;
                    if task.recorded.contains(fence) {
                        continue;
                    }
                    if task.live != Some(*fence) {
                        return Err(format!("I5 a stale result counted: {id} under {fence}, live is {:?}", task.live));
                    }
                    task.recorded.push(*fence);
                }
                ClusterChange::Judged { .. } => {}
                ClusterChange::Pending { attempt, fence, .. } => {
                    let task = self.task(attempt.task).ok_or("I4 an unknown task is pending again")?;
                    let was_recorded = task.recorded.contains(fence);
                    if task.live.take() != Some(*fence) || task.is_ended {
                        return Err(format!("I5 {attempt} ended under {fence}, which was not live"));
                    }
                    if task.delivery == Delivery::AtMostOnce && !is_proven_unstarted(command, *fence) {
                        return Err(format!(
                            "I5 {attempt} may run only once, may have begun, and will be granted again"
                        ));
                    }
                    self.taken_back += usize::from(!was_recorded);
                }
                ClusterChange::Ended { task: id, fence, .. } => {
                    let (now, date) = (self.state.time(), self.state.date());
                    let has_result = matches!(self.state.task_state(*id), Some(TaskState::Done { .. }));
                    let task = self.task(*id).ok_or("I4 an unknown task ended")?;
                    let is_late = task.plan.as_ref().is_some_and(|plan| !plan.is_in_time(now, date));
                    if is_late && has_result {
                        return Err(format!("D10 {id} was done after its deadline"));
                    }
                    if std::mem::replace(&mut task.is_ended, true) {
                        return Err(format!("I4 {id} ended twice"));
                    }
                    if task.live.take() != fence.map(|(_, _, fence)| fence) {
                        return Err(format!("I5 {id} ended under another grant than the live one"));
                    }
                    task.has_result = has_result;
                    if matches!(command, Command::Client { operation: Operation::Cancel { .. }, .. }) {
                        task.cancelled_under = fence.map(|(_, _, fence)| fence);
                    }
                    let (size, is_parked) = (task.size, PARKED.contains(&task.kind.as_str()));
                    if !self.stopping.contains_key(id) {
                        self.undo.follow_end(*id, has_result);
                    }
                    self.unfinished -= 1;
                    self.parked -= usize::from(is_parked);
                    self.waiting -= size;
                    self.nothing_unstarted_is_lost(*id, command)?;
                }
                ClusterChange::Stopping(stopping) => drop(self.stopping.insert(stopping.attempt.task, stopping.fence)),
                ClusterChange::Stopped { task: id, fence } => {
                    if self.stopping.get(id) == Some(fence) {
                        self.stopping.remove(id);
                        if self.task(*id).is_some_and(|task| task.is_ended) {
                            self.undo.follow_end(*id, false);
                        }
                    }
                }
                ClusterChange::NodeEnded { session, .. } => {
                    if matches!(command, Command::Expire { .. }) {
                        self.expired.push(*session);
                    }
                }
                ClusterChange::Void { .. }
                | ClusterChange::NotOpened { .. }
                | ClusterChange::Redeemed { .. }
                | ClusterChange::NodeOpened(_)
                | ClusterChange::Renewed(_)
                | ClusterChange::ClientEnded { .. }
                | ClusterChange::Released { .. }
                | ClusterChange::Due(_)
                | ClusterChange::Undone(_)
                | ClusterChange::HeldBack(_)
                | ClusterChange::Readmitted(_)
                | ClusterChange::Key(_)
                | ClusterChange::Tree(_)
                | ClusterChange::Right(_)
                | ClusterChange::NextExpiry(_) => {}
            }
        }
        self.evidence_moves_only_what_may_run_again(command, answer)
    }

    /// Checks that a purge removes exactly the waiting tasks that meet its conditions, and counts them (I4). The
    /// records of the tasks here are those before the purge.
    fn follow_purge(&mut self, command: &Command, answer: &Answer, changes: &[ClusterChange]) -> Result<(), String> {
        let (Command::Client { operation: Operation::Purge(purge), .. }, &Answer::Purged { count, next }) =
            (command, answer)
        else {
            return Ok(());
        };
        let ended = changes.iter().filter_map(|change| match change {
            ClusterChange::Ended { task, .. } => Some(task.0 as usize - 1),
            _ => None,
        });
        let removed: Vec<usize> = ended.collect();
        if self.purged.contains_key(&purge.reason) {
            let is_stored = removed.is_empty();
            return if is_stored { Ok(()) } else { Err(format!("I3 {purge:?} was executed twice")) };
        }
        let end = purge.before.map_or(u64::MAX, |before| before.0).min(next.map_or(u64::MAX, |next| next.0 + 1));
        let is_meant = |task: &Task| {
            let is_waiting = !task.is_ended && task.live.is_none();
            is_waiting
                && purge.filter.kind.as_ref().is_none_or(|kind| *kind == task.kind)
                && purge.filter.since.is_none_or(|since| task.submitted >= since)
        };
        let range = purge.after.0 as usize..self.tasks.len().min(end.saturating_sub(1) as usize);
        let meant: Vec<usize> = range.filter(|place| is_meant(&self.tasks[*place])).collect();
        if removed != meant || count != meant.len() as u64 {
            let (removed, meant) = (removed.len(), meant.len());
            return Err(format!("I4 {purge:?} removed {removed} tasks and told {count}, and {meant} were meant"));
        }
        removed.into_iter().for_each(|place| self.tasks[place].is_purged = true);
        self.purged.insert(purge.reason.clone(), count);
        Ok(())
    }

    /// Checks that the backlog stays within its part of the quota when tasks are added, and that a full backlog leaves
    /// room for everything else (I10).
    fn follow_quota(&mut self, command: &Command, answer: &Answer) -> Result<(), String> {
        let Command::Client { operation, .. } = command else { return Ok(()) };
        match (operation, answer) {
            (Operation::SetQuota(quota), Answer::Ok) => self.quota = *quota,
            (Operation::Submit(_), Answer::Submitted(tasks)) if tasks.iter().any(|task| task.fresh) => {
                let most = self.quota.0 / 8 * 7;
                if self.waiting > most {
                    return Err(format!("I10 the backlog has {} bytes of inputs, and may have {most}", self.waiting));
                }
            }
            (Operation::Submit(_), _) => {}
            // Only tasks fill a simulated cluster.
            (Operation::Put(_) | Operation::Right(_), Answer::Refused(Refused::Quota(why)))
                if why.contains("all that is kept") =>
            {
                return Err(format!("D22 tasks left no room for {operation:?}"));
            }
            (_, Answer::Refused(Refused::Quota(why))) if why.contains("all that is kept") => {
                let Room { quota, taken, .. } = room(&self.state);
                if taken + SMALL < quota.0 {
                    return Err(format!("I10 {operation:?} was refused with {taken} bytes taken of {quota:?}: {why}"));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that an at-most-once task which never started is lost only with the session of its worker or to a newer
    /// process of it (F8).
    fn nothing_unstarted_is_lost(&mut self, id: TaskId, command: &Command) -> Result<(), String> {
        let is_lost = matches!(self.state.task_state(id), Some(TaskState::Lost { .. }));
        let is_excused = matches!(command, Command::Expire { .. } | Command::Master(MasterCommand::OpenNode { .. }));
        let has_started = self.task(id).is_some_and(|task| task.starts > 0);
        // The node of an external worker cannot always tell what the program has got.
        let is_outside = || self.state.query(&Query::Runners(id)) != Answer::Runners(Vec::new());
        if is_lost && !is_excused && !has_started && !is_outside() {
            return Err(format!("I5 {id} may run only once, never started, and is lost by {command:?}"));
        }
        Ok(())
    }

    /// Checks that evidence of death takes back only at-least-once attempts (D5, F8).
    fn evidence_moves_only_what_may_run_again(&mut self, command: &Command, answer: &Answer) -> Result<(), String> {
        let Command::Master(MasterCommand::Release { task: id, cause: ReleaseCause::Evidence, .. }) = command else {
            return Ok(());
        };
        let delivery = self.task(*id).map(|task| task.delivery);
        if *answer == Answer::Ok && delivery == Some(Delivery::AtMostOnce) {
            return Err(format!("I5 evidence took back {id}, which may run only once"));
        }
        Ok(())
    }
}

/// An upper bound of what an operation other than a submission adds to the state here, in bytes.
const SMALL: u64 = 1 << 20;

/// Returns the quota of a state, and how much of it is taken.
pub fn room(state: &State) -> Room {
    match state.query(&Query::Room) {
        Answer::Room(room) => room,
        other => panic!("not a room: {other:?}"),
    }
}

fn summary(state: &State) -> Summary {
    match state.query(&Query::Summary) {
        Answer::Summary(summary) => summary,
        other => panic!("not a summary: {other:?}"),
    }
}

/// Returns true if this command proves that an attempt never started (F8).
fn is_proven_unstarted(command: &Command, fence: Fence) -> bool {
    match command {
        Command::Master(MasterCommand::Release { cause, .. }) => *cause == ReleaseCause::HandedBack,
        Command::Master(MasterCommand::EndNode { begun, .. }) => !begun.contains(fence),
        _ => false,
    }
}

/// Returns the sessions in the conditions of a transaction.
fn sessions_in(command: &Command) -> Vec<SessionId> {
    let Command::Client { operation: Operation::Transact(transaction), .. } = command else { return Vec::new() };
    let sessions = transaction.when.iter().filter_map(|condition| match condition {
        Condition::Lives(session) => Some(*session),
        _ => None,
    });
    sessions.collect()
}

/// Returns the place and the description of a task that this command has recorded.
fn submitted<'a>(
    command: &'a Command,
    answer: &Answer,
    id: TaskId,
    state: &State,
) -> Option<(usize, Cow<'a, TaskSpec>)> {
    // All schedules and actors submit this task.
    let scheduled = || Cow::Owned(TaskSpec::new(KINDS[0], ""));
    if let Command::Ticks(_) | Command::Client { operation: Operation::Actors(_), .. } = command {
        return Some((0, scheduled()));
    }
    if let Answer::Replayed(_) = answer {
        return Some((0, Cow::Owned(definition(state, id)?.spec)));
    }
    let Answer::Submitted(tasks) = answer else { return None };
    let place = tasks.iter().position(|submitted| submitted.fresh && submitted.task == id)?;
    let spec = match command {
        Command::Client {
            operation:
                Operation::Submit(tasks) | Operation::SubmitPlanned { tasks, .. } | Operation::SubmitWith { tasks, .. },
            ..
        } => Cow::Borrowed(tasks.get(place)?),
        Command::Client { operation: Operation::Schedule(_), .. } => scheduled(),
        _ => return None,
    };
    Some((place, spec))
}

/// Returns the token of a value or payload from a simulated client.
pub fn token(bytes: &[u8]) -> u64 {
    bytes.first_chunk().map_or(0, |chunk| u64::from_be_bytes(*chunk))
}
