//! Applies the entries of the log.
//!
//! [`State::apply`] passes each command to the part of the state that it changes, and then updates the other parts. For
//! example, when a client's session ends, its keys are removed and its locks are granted to the next claims.
//!
//! The file is mostly dispatch, in three large functions:
//!
//! * `apply` handles every command, and then lets the other parts react to its changes.
//! * `execute` handles the operation in a client's request, such as a submission or the write of a key.
//! * `decide` handles a decision of the master, such as the grant of an attempt.
//!
//! `expire` does the work that is due because time has passed. The rules themselves are in the parts of the state, such
//! as `self.tasks`, `self.keys` and `self.rights`, the coordination primitives. A part gets a `Step`, which carries the
//! time, the revision counter and the list of changes of the current command. It is unrelated to a workflow's steps.
//!
//! A part does not know how much memory the others use. So this file computes its limits before the call. The main one
//! is the *room*, the number of bytes that may still be added. It is computed in two stages.
//!
//! First, the free space under the cluster's quota depends on the data:
//!
//! * Tasks get the quota minus `bytes()`, the real size of all data.
//! * Other data gets `room_beside_tasks()`, the quota minus `charged_bytes()`. That sum counts tasks only up to a cap,
//!   so that large results cannot take the space for keys and locks.
//! * Claims on queues and members of shard sets get `room_for_consumers()`, which may exceed the quota by a sixteenth.
//!   The hosts of actors and singletons may exceed it by an eighth (`room_for_hosts`, which covers both stages).
//!
//! Second, `room_for_name`, `room_for_task` and `room_for_operation` apply the quota of the name's prefix. A `Growth`
//! says why the data grows, because work that was accepted earlier gets more room than a new request. The result has
//! the number of `bytes`, and its method `explain` makes a refusal name the quota that is full.
//!
//! A session is *hosted* by the process in which its client lives.

use std::time::Duration;

use super::bounds::{MAX_ENDED_PER_COMMAND, MAX_EXPIRED_PER_COMMAND, storable};
use super::clients::RequestAdmission;
use super::keys::{Keys, WriteContext};
use super::nodes::WorkerProcess;
use super::prefix_quotas::Growth;
use super::tasks::Tasks;
use super::tasks::features::effects::Metadata;
use super::tasks::features::jobs::Allowance;
use super::tasks::features::schedules::{Schedules, TickSubmitter};
use super::{
    About, Answer, Begun, ClaimState, ClientEnd, ClusterChange, Command, GpuSet, Host, MasterCommand, OpenSession,
    Operation, Outcome, Purge, Refused, ReleaseCause, RightOperation, RosterChange, Runner, ScheduleOperation,
    SetPurpose, ShardOperation, State, Step, Submission, Submitted, TaskDefinition, Ticket, TreeChange,
};
use crate::configuration::ConfState;
use crate::mutants::{Bug, is_on};
use crate::types::{Attempt, ClusterTime, Fence, NodeId, Revision, SessionId, TaskId};

impl State {
    /// Applies a configuration entry of the log and updates the roster from it.
    pub fn configure(&mut self, time: ClusterTime, conf: &ConfState, changes: &mut Vec<ClusterChange>) {
        self.time = self.time.max(time);
        let before = self.roster.digest();
        // Records which voters replace which. This needs the previous configuration, so it comes first.
        self.pass_seats(conf);
        self.roster.configure(conf);
        if self.roster.digest() != before {
            self.revision = self.revision.next();
        }
        self.report_next_expiry_if_changed(changes);
    }

    /// Applies one command of an entry written at `time`. Adds the changes that the master must know to `changes`.
    pub fn apply(&mut self, time: ClusterTime, command: &Command, changes: &mut Vec<ClusterChange>) -> Answer {
        let (previous, first_change) = (self.time, changes.len());
        self.time = self.time.max(time);
        // The revision and the hash of the state, with which `complete_command` finds out if anything has changed.
        let before = (self.revision, self.content_without_roster());
        let answer = match command {
            Command::Register { ttl } => self.register(&OpenSession { ttl: *ttl, about: About::default() }),
            Command::Client { session, seq, first_incomplete, operation } => {
                // A client numbers its requests with `seq`. The state stores each reply, and returns it for a repeated
                // request. The client has received all replies before `first_incomplete`, so those are dropped.
                match self.clients.admit(*session, *seq, *first_incomplete) {
                    RequestAdmission::Answer(answer) => Ok(answer),
                    RequestAdmission::Execute if *operation == Operation::Close => self.close(*session, changes),
                    // The backlog is full. No reply is stored for this refusal, so the client can retry the request.
                    RequestAdmission::Execute if self.is_crowded(operation) => Ok(Answer::Refused(Refused::Busy)),
                    RequestAdmission::Execute => {
                        // `charge_operation` updates the size of a task to which the operation has added data.
                        let executed =
                            self.execute(operation, changes).inspect(|it| self.charge_operation(operation, it));
                        let answer = executed.unwrap_or_else(|why| Answer::Refused(self.refusal(operation, why)));
                        self.clients.keep(*session, *seq, answer.clone());
                        Ok(answer)
                    }
                }
            }
            Command::Renew { sessions } => Ok(Answer::Renewed { ended: self.renew(sessions, changes) }),
            // A client confirms the replies that it has received, without making a further request.
            &Command::Heard { session, first_incomplete } => {
                self.clients.forget_before(session, first_incomplete);
                Ok(Answer::Ok)
            }
            Command::Expire { before } => self.expire(*before, changes),
            Command::Master(command) => self.decide(command, changes),
            // The cluster version rises.
            Command::Raise { version } => self.raise(*version),
            &Command::RegisterWorker { ttl, worker } => self.register_worker(ttl, worker),
            // The leader reports its wall clock.
            Command::Date(date) => {
                self.observe_date(*date, previous);
                Ok(Answer::Ok)
            }
            Command::Ticks(due) => Ok(Answer::Count(self.tick(due, &[], changes))),
            Command::LocalTicks(due) => Ok(Answer::Count(self.tick(&due.schedules, &due.local_times, changes))),
            Command::Archive(command) => {
                self.tasks.change_archive(*command);
                Ok(Answer::Ok)
            }
        };

        // Schedules and jobs react to the tasks that the command has ended.
        self.follow_runs(first_change, changes);
        self.tasks.settle_jobs(&mut Step { time: self.time, revision: &mut self.revision, changes });

        // The command may have ended a task that had permits, or submitted one that needs them. To *admit* a task is to
        // give it the permits of its limits. An entry has many commands, so each command admits only a few tasks for
        // each change that it has made, and `Expire` does the rest.
        let base_admissions =
            if matches!(command, Command::Expire { .. }) { ADMITTED_BY_EXPIRE } else { ADMITTED_BY_ANY_COMMAND };
        // Nearly every change counts, for example a submission or the end of a task. The exceptions are a few newer
        // kinds of change, because replicas of all releases must compute the same number.
        let counted_changes = changes[first_change..].iter().filter(|change| change.earns_admissions()).count();
        let admissions = base_admissions + ADMITTED_PER_CHANGE * counted_changes;
        self.tasks.admit(admissions, &mut Step { time: self.time, revision: &mut self.revision, changes });

        // Actors that wait for the tasks that the command has ended get their outcomes.
        self.answer_actors(first_change, changes);
        // Update the sizes that the changed tasks count for in the quotas of prefixes.
        self.charge_changes(&changes[first_change..]);
        self.complete_command(before, changes);
        answer.unwrap_or_else(Answer::Refused)
    }

    /// Completes the reason for a refusal with the facts that the refusing part of the state does not know.
    pub(super) fn refusal(&self, operation: &Operation, why: Refused) -> Refused {
        match (operation, why) {
            (
                Operation::Cancel { task, .. } | Operation::Step { task, .. } | Operation::Remedy { task, .. },
                Refused::NotFound,
            ) if self.tasks.is_archived(*task) => Refused::Ended,
            // The other arms improve a refusal for lack of space. A part's generic message, "the cluster is full",
            // names the default quota, so `named_in` corrects the size. `storable` cuts a message that is too long.
            (_, why) if operation.submission().is_some() => {
                let with_real_quota = self.quota.named_in(why);
                // If finished tasks cannot leave memory because the archive has stalled, report that cause instead.
                let with_cause = self.tasks.blame_archive(with_real_quota, self.pressure());
                storable(with_cause)
            }
            (_, why) => {
                // If the prefix lacks space and not the cluster, report that. Otherwise, the generic message remains.
                let with_cause = self.blame_prefix(operation, why);
                storable(self.quota.named_in(with_cause))
            }
        }
    }

    /// Applies the first entry of a new epoch. Renews every session for its full time to live, because sessions could
    /// not be renewed while there was no leader (F10 in `docs/internals/rules.md`).
    pub fn begin_epoch(&mut self, time: ClusterTime, changes: &mut Vec<ClusterChange>) {
        self.time = self.time.max(time);
        let before = (self.revision, self.content_without_roster());
        self.renew(&self.session_ids(), changes);
        self.complete_command(before, changes);
    }

    pub(super) fn register(&mut self, opening: &OpenSession) -> Result<Answer, Refused> {
        self.clients.check(opening)?;
        let is_outdated =
            |host: Host| self.nodes.of_node(host.node).is_some_and(|(_, newest)| newest > host.incarnation);
        if opening.about.host.is_some_and(is_outdated) {
            return Err(Refused::Invalid("the run that hosts the session is over".into()));
        }
        self.revision = self.revision.next();
        Ok(Answer::Registered(self.clients.open(self.revision, opening, self.time)))
    }

    fn register_for(&mut self, process: &crate::ClientProcess, opening: &OpenSession) -> Result<Answer, Refused> {
        process.check()?;
        let registered = self.register(opening)?;
        if let Answer::Registered(session) = registered {
            self.clients.set_process(session, process.clone());
        }
        Ok(registered)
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

    fn end_existing_client(
        &mut self,
        session: SessionId,
        cause: ClientEnd,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        self.clients.require(session)?;
        self.end_client(session, cause, changes);
        Ok(Answer::Ok)
    }

    /// Handles evidence of a process's death, which is weaker than proof. Only the client sessions that have asked for
    /// a fast release end now. The others are left to expire (F12 in `docs/internals/rules.md`).
    fn end_released(&mut self, host: Host, changes: &mut Vec<ClusterChange>) -> Result<Answer, Refused> {
        for (hosted_by, session) in self.clients.hosted(host.node) {
            let accepts_evidence = self.clients.is_fast_released(session) || is_on(Bug::EndsOnSuspicion);
            if accepts_evidence && hosted_by <= host.incarnation {
                self.end_client(session, ClientEnd::Evidence, changes);
            }
        }
        changes.push(ClusterChange::Released { host });
        Ok(Answer::Ok)
    }

    /// Ends the client sessions that lived in older processes of a node. A new process is proof that the older ones are
    /// dead (F12).
    fn end_hosted(&mut self, new: Host, changes: &mut Vec<ClusterChange>) {
        for (hosted_by, session) in self.clients.hosted(new.node) {
            if hosted_by < new.incarnation {
                self.end_client(session, ClientEnd::Proven, changes);
            }
        }
    }

    /// Ends a client session. All keys and claims that it owns end with it, under one revision.
    pub(super) fn end_client(&mut self, session: SessionId, cause: ClientEnd, changes: &mut Vec<ClusterChange>) {
        if !self.clients.close(session) {
            return;
        }
        changes.push(ClusterChange::ClientEnded { session, cause });
        // Only the session of a ZooKeeper client has a password, with which the client resumes it at another node.
        if self.passwords.remove(session) {
            changes.push(ClusterChange::Tree(TreeChange::Disconnected(session)));
        }
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        self.keys.end_session(session, step);
        // The actors come before the primitives, which include the shards. The mailboxes of the session's holdovers
        // thus get their new stamps before the shards are granted again, so the next host can tell that an earlier host
        // may have run these messages.
        self.actors.end_session(session, step);
        self.rights.end_session(session, step);
    }

    /// Executes the operation of a client's request. The caller has made sure that the request is not a duplicate.
    pub(super) fn execute(
        &mut self,
        operation: &Operation,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        // Writes of keys are frequent, and need none of the sums below.
        if matches!(operation, Operation::Put(_) | Operation::Delete(_) | Operation::Transact(_)) {
            return self.change_keys(operation, changes);
        }
        if let Operation::Idempotent(request) = operation {
            return self.execute_once(request, changes);
        }
        self.tasks.check_named_limits(operation)?;

        // The limits here are for the arms about tasks. Primitives, shards, actors and counters compute their own.
        // `room` is the number of bytes that this operation may add.
        let (used_bytes, rules) = (self.bytes(), self.rules());
        let (room, now) = (self.room_for_operation(operation, self.quota.left(used_bytes)).bytes, self.now());
        // `share` is the part of the quota that all tasks together may take. `pressure` is no limit: it holds the facts
        // that decide whether finished tasks must leave memory.
        let (share, pressure) = (self.share_of_tasks(), self.pressure());
        // `ceilings` has the quota of each prefix, with the bytes that the prefix uses for everything except tasks.
        let usage_beside_tasks = self.usage_beside(&self.tasks);
        let ceilings = usage_beside_tasks.ceilings();
        // Jobs and replays take their limits in one bundle.
        let allowance = Allowance { ceilings, ..Allowance::new(self.quota, used_bytes, share, &self.pauses) };
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };

        match operation {
            // A submission is refused if its task type is draining, or if a prefix's quota or the cluster's is full.
            Operation::Submit(_) | Operation::SubmitPlanned { .. } | Operation::SubmitWith { .. } => {
                let submission = operation.submission().unwrap_or(Submission::NONE);
                self.pauses.check_submission(submission.tasks, &self.tasks)?;
                self.tasks.check_ceilings(submission, ceilings)?;
                self.tasks.submit(submission, room, share, step).map(Answer::Submitted)
            }
            // The leader reports the date and lists the ticks itself, so only old logs have these two requests.
            Operation::SetDate(_) if rules.dates_entries() => Ok(Answer::Ok),
            Operation::Schedule(ScheduleOperation::Tick { .. }) if rules.dates_entries() => {
                Err(CONFLICT_WITHOUT_REVISION)
            }
            Operation::Schedule(operation) => {
                // Refuse a client whose clock is far behind. The schedules submit their tasks through `submitter`.
                Schedules::check_clock(operation, now.date)?;
                let (tasks, pauses) = (&mut self.tasks, &self.pauses);
                let submitter = &mut TickSubmitter { tasks, pauses, room, share, ceilings, step };
                self.schedules.execute(operation, submitter)
            }
            Operation::SetDate(date) => {
                self.tasks.set_date(*date, self.time);
                Ok(Answer::Ok)
            }
            Operation::Job(job, action) => {
                // A job is also subject to the quota of its own name's prefix, `of_job`.
                let tokens = rules.checks_tokens_for_hooks().then_some(&self.tokens);
                let allowance = Allowance { tokens, of_job: ceilings.ceiling_of(&job.name, &self.tasks), ..allowance };
                self.tasks.change_job(job, action, allowance, step)
            }
            Operation::Replay(replay) => self.tasks.replay(replay, allowance, step).map(Answer::Replayed),
            Operation::Step { task, name, action } => self.change_step((*task, name), action, changes),
            // A client's repair of a paused task.
            Operation::Remedy { task, remedy } => self.remedy(*task, remedy, changes),
            Operation::SignalWithStart(request) => self.signal_with_start(request, changes),
            Operation::Limit(operation) => self.tasks.change_limit(operation, room).map(|()| Answer::Ok),
            Operation::Cancel { task, reason } => {
                // A cancellation is never refused for lack of space, so `fit` truncates its reason instead.
                let reason = self.room_for_task(*task, Growth::Accepted, u64::MAX).fit(reason);
                self.tasks.cancel(*task, reason, &mut Step { time: self.time, revision: &mut self.revision, changes })
            }
            Operation::AddUndo { task, fence, by } => self.tasks.add_undo(*task, *fence, by, room),
            // The form of `AddUndo` in old logs.
            Operation::Undo { task, fence, by } => {
                self.tasks.add_undo(*task, *fence, &TaskDefinition::verbatim((**by).clone()), room)
            }
            Operation::Put(_) | Operation::Delete(_) | Operation::Transact(_) | Operation::Idempotent(_) => {
                unreachable!("keys come first")
            }
            // An attempt's checkpoint, progress or warning.
            Operation::Report { task, fence, report } => self.tasks.report((*task, *fence), report, room, step),
            Operation::RemoveEnded(purge) => self.tasks.remove_ended(purge),
            Operation::Tree(operation) => self.change_tree(operation, changes),
            Operation::OpenSession(opening) => self.register(opening),
            Operation::OpenSessionFor(process, opening) => self.register_for(process, opening),
            Operation::EndSession { session, cause } => self.end_existing_client(*session, *cause, changes),
            Operation::Close => unreachable!("the caller closes"),
            Operation::Right(operation) => {
                if let RightOperation::Claim(claim) = operation {
                    self.clients.require(claim.session)?;
                }
                // A claim on a queue may exceed the quota a little, because consumers are what empties a full queue.
                // `Growth::Accepted` marks such an operation.
                let growth = Growth::of(operation);
                let free =
                    if growth == Growth::Accepted { self.room_for_consumers() } else { self.room_beside_tasks() };
                let name_room = self.room_for_name(&operation.right().name, growth, free);
                let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
                self.rights.execute(operation, name_room.bytes, step).map_err(|why| name_room.explain(why))
            }
            // Releases a claim only if it is still waiting. A release adds no data, so its `room` is zero.
            &Operation::Withdraw { ref right, session, claim } => {
                if self.rights.claim_state(right, claim) == ClaimState::Waiting {
                    self.rights.execute(&RightOperation::Release { right: right.clone(), session, claim }, 0, step)?;
                }
                Ok(Answer::Claim(self.rights.claim_state(right, claim)))
            }
            Operation::Shards(operation) => self.change_shards(operation, changes),
            Operation::Actors(operation) => self.change_actors(operation, changes),
            Operation::Counter(operation) => {
                let name_room = self.room_for_name(operation.counter(), Growth::Request, self.room_beside_tasks());
                // The part of the quota for the idempotency keys of counters, which are called marks.
                let marks = self.share_of_marks();
                let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
                self.counters.execute(operation, name_room.bytes, marks, step).map_err(|why| name_room.explain(why))
            }
            Operation::Roster(change) => {
                self.change_roster(*change, changes)?;
                Ok(Answer::Ok)
            }
            Operation::Purge(purge) => {
                let purge = &Purge { reason: self.fit_common_reason(&purge.reason).to_owned(), ..purge.clone() };
                self.tasks.purge(purge, &mut Step { time: self.time, revision: &mut self.revision, changes })
            }
            Operation::SetQuota(quota) => {
                self.quota = quota.checked()?;
                Ok(Answer::Ok)
            }
            Operation::SetPrefixQuota { prefix, bytes } => self.set_prefix_quota(prefix, *bytes).map(|()| Answer::Ok),
            Operation::CreateJoinToken(token) => {
                self.joins.create(*token, now, self.rules())?;
                Ok(Answer::Ok)
            }
            // A worker joins the cluster with a token.
            Operation::Join(join) => {
                let has_session = |node: NodeId| self.nodes.of_node(node).is_some();
                self.joins.admit(join, now, self.rules(), has_session).map(|since| Answer::Joined { since })
            }
            Operation::Token(operation) => self.tokens.execute(operation, now),
            // An operator releases or drops tasks that are held after a restore or a recovery.
            Operation::DecideHeld(verdict, tasks) => self.tasks.decide_held(*verdict, tasks, step),
            // A worker sets its default options for some task types.
            Operation::DeclareDefaults(worker, defaults) => self.nodes.declare(*worker, defaults).map(|()| Answer::Ok),
            // A client has the results of these tasks, so their records may be evicted early.
            Operation::Acknowledge(tasks) => self.tasks.acknowledge(tasks, pressure),
            Operation::RemoveArchived(tasks) => self.tasks.remove_archived(tasks),
            // Removes dead tasks.
            Operation::ForgetTasks(tasks) => self.tasks.forget(tasks),
            Operation::Erase(tasks) => {
                self.tasks.erase(tasks).inspect(|_| self.tasks.erase_released_uploads(|| self.schedules.uploads()))
            }
            // A client announces an upload, a file that it sends with a command.
            Operation::Announce(announcement) => self.tasks.announce(announcement, room, ceilings, self.time),
            Operation::Pause(operation) => {
                let answer = self.pauses.execute(operation, |node| self.nodes.of_node(node).is_some())?;
                if let Some(kind) = operation.kind() {
                    self.tasks.pause_kind(kind, self.pauses.is_paused(kind));
                }
                // An operation without a task type is about the draining of a worker, which decides if its offer
                // counts.
                if operation.kind().is_none() {
                    self.review_offers();
                }
                Ok(answer)
            }
        }
    }

    /// Passes the current offer of a node's worker to `Tasks`, which tracks the tasks that some worker can run. A
    /// worker without a session or slots, or a drained one, counts as having no offer.
    fn review_offer(&mut self, node: NodeId) {
        let session = self.nodes.of_node(node).and_then(|(session, _)| self.nodes.sessions().get(session));
        let process =
            session.map(|it| &it.holder).filter(|process| self.has_slots(&process.offer) && !self.is_drained(process));
        self.tasks.set_offer(node, process.map(|process| &process.offer));
    }

    /// Calls [`Self::review_offer`] for all nodes with a session.
    pub(super) fn review_offers(&mut self) {
        let nodes: Vec<NodeId> = self.nodes.sessions().iter().map(|(_, session)| session.holder.node).collect();
        nodes.into_iter().for_each(|node| self.review_offer(node));
    }

    /// Applies an operator's change of a node's role. The roster covers only nodes that have the secret of the cluster.
    /// A worker that has joined with a token can only be removed, together with everything that it holds.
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
            change => self.change_seats(change),
        }
    }

    /// Calls `write` with the keys, the data that a write of keys is checked against, and the step of the command.
    pub(super) fn write_keys<T>(
        &mut self,
        changes: &mut Vec<ClusterChange>,
        write: impl FnOnce(&mut Keys, &WriteContext<'_>, &mut Step<'_>) -> T,
    ) -> T {
        let others = self.usage_beside(&self.keys);
        let context = WriteContext {
            time: self.time,
            limit: self.quota.left(self.charged_bytes() - self.keys.bytes()),
            ceilings: others.ceilings(),
            clients: &self.clients,
            rights: &self.rights,
            rules: self.rules(),
        };
        write(&mut self.keys, &context, &mut Step { time: self.time, revision: &mut self.revision, changes })
    }

    fn change_keys(&mut self, operation: &Operation, changes: &mut Vec<ClusterChange>) -> Result<Answer, Refused> {
        self.write_keys(changes, |keys, context, step| {
            // The revision that the write gets if it succeeds.
            let revision = step.upcoming();
            match operation {
                Operation::Put(put) => keys.put(put, revision, context, step.changes)?,
                Operation::Delete(delete) => keys.delete(delete, revision, context, step.changes)?,
                Operation::Transact(transaction) => {
                    return keys.transact(transaction, context, step).map(Answer::Transacted);
                }
                other => unreachable!("{other:?} is about no key"),
            }
            // The write has succeeded, so take the revision that `upcoming` has only predicted.
            step.grant();
            Ok(match operation {
                Operation::Put(put) if put.sequence => Answer::Sequenced { key: put.key_at(revision), revision },
                _ => Answer::Written(revision),
            })
        })
    }

    pub(super) fn change_shards(
        &mut self,
        operation: &ShardOperation,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        self.clients.require(operation.session)?;
        // A member that restarts must be able to join its set again, even if the cluster is full. So both kinds of set
        // may exceed the cluster's quota a little.
        let name_room = match operation.set.purpose {
            SetPurpose::Application => {
                self.room_for_name(&operation.set.name, Growth::Request, self.room_for_consumers())
            }
            SetPurpose::Singleton | SetPurpose::Actors => self.room_for_hosts(&operation.set),
        };
        let members_max = self.rules().max_shard_members();
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        let executed = self.rights.shards.execute(operation, (name_room.bytes, members_max), step);
        executed.map_err(|why| name_room.explain(why))
    }

    /// Renews the sessions that exist, and returns the others. The master is told only of the sessions of nodes.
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

    /// Executes `Command::Expire`: does a limited amount of each kind of work that is due.
    fn expire(&mut self, before: ClusterTime, changes: &mut Vec<ClusterChange>) -> Result<Answer, Refused> {
        // A session never ends before its deadline in cluster time, even if the proposer names a later time.
        let time = if is_on(Bug::ExpiresEarly) { before + Duration::from_secs(2) } else { before.min(self.time) };
        let pressure = self.pressure();
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        // Start times, deadlines, the waits of workflows, jobs, and records that were kept for a dependent task.
        self.tasks.follow_plans(time, step);
        self.tasks.follow_waits(time, step);
        self.tasks.maintain_jobs(time, pressure, step);
        self.tasks.unpin();
        // Old records are removed first. A task that ends with its session below is therefore visible after this
        // command.
        (0..MAX_EXPIRED_PER_COMMAND).take_while(|_| self.tasks.expire_one(time, pressure)).for_each(drop);
        (0..MAX_EXPIRED_PER_COMMAND).take_while(|_| self.tasks.forget_spent_key(time)).for_each(drop);

        // A *sweep* moves finished tasks from memory to the archive. The first call sweeps one prefix with a quota (a
        // team). The second sweeps the whole cluster, and packs the tasks of both calls into the archive's bundles.
        self.sweep_team(pressure);
        self.tasks.sweep(pressure);
        // Within the archive, free expired idempotency keys, and seal or remove the bundles that are due.
        self.tasks.maintain_archive(time, self.quota);

        // If memory is short, delete records before their retention ends. Unlike a sweep, this archives nothing.
        self.tasks.evict_early(self.quota, self.bytes_beside_tasks(), self.time);
        // Remove expired uploads, and the workflow steps of tasks that have no record.
        self.tasks.expire_uploads(time, || self.schedules.uploads());
        self.tasks.discard_steps();
        // When a workflow's work is undone, its idempotency key is *retired*. Forget the expired ones.
        self.tasks.expire_retired_keys(time);
        // A child that replaces an undone child needs a new key. For that, the state counts how often the child's steps
        // were undone, in *rounds*. Drop the counts that are not needed any more.
        self.tasks.discard_generations();

        // Forget old idempotency keys and old records about joins, and retry the schedules that could not continue.
        (0..MAX_EXPIRED_PER_COMMAND).take_while(|_| self.counters.forget_one(time)).for_each(drop);
        (0..MAX_EXPIRED_PER_COMMAND).take_while(|_| self.idempotency_keys.forget_one(time)).for_each(drop);
        (0..MAX_EXPIRED_PER_COMMAND).take_while(|_| self.joins.forget_one(time)).for_each(drop);
        (0..MAX_EXPIRED_PER_COMMAND).take_while(|_| self.schedules.retry_one(time)).for_each(drop);

        // Ending a session also ends all that it owns, so this loop is bounded by the number of changes, too.
        let changes_max = changes.len() + MAX_ENDED_PER_COMMAND;
        for _ in 0..MAX_EXPIRED_PER_COMMAND {
            if changes.len() > changes_max {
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
        (0..MAX_EXPIRED_PER_COMMAND).take_while(|_| self.keys.expire_one(time, step)).for_each(drop);
        (0..MAX_EXPIRED_PER_COMMAND).take_while(|_| self.actors.expire_one(time, step)).for_each(drop);
        // The next expiry is reported even if it has not changed. One `Expire` does a limited amount of work, so more
        // may be due already.
        self.report_next_expiry(changes);
        Ok(Answer::Ok)
    }

    /// Applies a decision of the master. If a decision about an attempt or a session fails, the master learns of that
    /// through a change.
    fn decide(&mut self, command: &MasterCommand, changes: &mut Vec<ClusterChange>) -> Result<Answer, Refused> {
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        // The arms that return early need no `Void` (see below). The others yield their task, if any, and their result.
        let (task, result) = match command {
            MasterCommand::OpenNode { node, incarnation, offer, ttl } => {
                let process =
                    WorkerProcess { node: *node, incarnation: *incarnation, offer: (**offer).clone(), outside: None };
                return self.open_node(process, *ttl, changes).inspect_err(|why| not_opened(*node, why, changes));
            }
            // The session of an external worker. The number of its moves between nodes serves as its incarnation.
            MasterCommand::OpenOutside { worker, moves, offer, ttl, outside } => {
                let (offer, outside) = ((**offer).clone(), Some((**outside).clone()));
                let process = WorkerProcess { node: *worker, incarnation: *moves, offer, outside };
                return self.open_outside(process, *ttl, changes).inspect_err(|why| not_opened(*worker, why, changes));
            }
            MasterCommand::EndNode { session, begun } => (None, self.end_leaving_node(*session, begun, changes)),
            MasterCommand::EndReleased(host) => return self.end_released(*host, changes),
            MasterCommand::Assign { attempt, session } => {
                (Some(attempt.task), self.assign(*attempt, *session, GpuSet::NONE, changes))
            }
            MasterCommand::AssignGpus { attempt, session, gpus } => {
                (Some(attempt.task), self.assign(*attempt, *session, *gpus, changes))
            }
            MasterCommand::AssignSubmitted { ticket, session } => {
                return self.assign_submitted(*ticket, *session, changes);
            }
            MasterCommand::Release { task, fence, cause } => {
                (Some(*task), self.tasks.release(*task, *fence, *cause, step).map(|()| Answer::Ok))
            }
            // No worker has capacity for the task, so it leaves its permits to other tasks.
            MasterCommand::PassOver { task } => {
                self.tasks.put_on_standby(*task);
                return Ok(Answer::Ok);
            }
            // The worker of a lost attempt had only lost contact, so its death no longer counts against the task.
            MasterCommand::Excuse { task, fence } => {
                self.tasks.excuse(*task, *fence, step);
                return Ok(Answer::Ok);
            }
            MasterCommand::Stopped { task, fence } => {
                self.tasks.confirm_stop(*task, *fence, step);
                return Ok(Answer::Ok);
            }
            MasterCommand::Finish { task, fence, outcome } => {
                return Ok(self.finish(*task, *fence, outcome, changes));
            }
        };
        if result.is_err() {
            let released = if let MasterCommand::Release { fence, .. } = command { Some(*fence) } else { None };
            // `Void` tells the master that its decision has changed nothing.
            changes.push(ClusterChange::Void { task, released });
        }
        result
    }

    fn finish(&mut self, task: TaskId, fence: Fence, outcome: &Outcome, changes: &mut Vec<ClusterChange>) -> Answer {
        // A decline becomes a failure if no other worker is left to try.
        let outcome = self.outcome_in_force(task, outcome);
        // A prefix that exceeds its quota first gets no new attempts (see `assign`). If it grows still further, it is
        // *overdrawn*: not even the result of a running attempt can be stored.
        let is_overdrawn = self.is_overdrawn(task);
        let (tasks, metadata, mut step) = self.for_effects(changes);
        tasks.finish((task, fence), &outcome, &mut Metadata { is_overdrawn, ..metadata }, &mut step)
    }

    /// Divides the state into the parts that a task's result or a workflow step changes together. `Metadata` has the
    /// keys and counters that its effects may write.
    pub(super) fn for_effects<'a>(
        &'a mut self,
        changes: &'a mut Vec<ClusterChange>,
    ) -> (&'a mut Tasks, Metadata<'a>, Step<'a>) {
        let others = self.charged_bytes() - self.keys.bytes() - self.counters.bytes();
        let Self { time, revision, clients, tasks, keys, rights, counters, quota, .. } = self;
        let metadata = Metadata { keys, counters, clients, rights, quota: *quota, others, is_overdrawn: false };
        (tasks, metadata, Step { time: *time, revision, changes })
    }

    /// Grants the first attempt of a task that was submitted in the same entry. The master did not know the task's id,
    /// so `ticket` names the client's request, and the id is read from the stored reply to that request.
    fn assign_submitted(
        &mut self,
        ticket: Ticket,
        session: SessionId,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        // With an idempotency key, the submission may have found an older task, for which the master has not chosen
        // this worker.
        let task = match self.clients.answer(ticket.client, ticket.seq) {
            Some(Answer::Submitted(tasks)) => tasks.get(ticket.place as usize).filter(|submitted| submitted.fresh),
            _ => None,
        };
        let result = match task {
            Some(&Submitted { task, .. }) => self.assign(Attempt { task, number: 1 }, session, GpuSet::NONE, changes),
            None => Err(Refused::NotFound),
        };
        // Tells the master that its decision about this ticket was applied, with or without success.
        changes.push(ClusterChange::Redeemed { ticket });
        result
    }

    fn assign(
        &mut self,
        attempt: Attempt,
        session: SessionId,
        gpus: GpuSet,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        let process = &self.nodes.sessions().get(session).ok_or(Refused::SessionExpired)?.holder;
        // The master may have decided before it knew of an operator's order, such as the draining of this worker.
        self.pauses.check_grant(attempt.task, self.is_drained(process), &self.tasks)?;
        // A prefix that is far over its quota gets no new attempts. Despite its name, `is_halted` tests this, and is
        // unrelated to a halted task that awaits a resume.
        let is_prefix_far_over_quota = self.is_halted(attempt.task);
        if is_prefix_far_over_quota {
            return Err(CONFLICT_WITHOUT_REVISION);
        }
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        self.tasks.assign(
            (attempt, gpus),
            session,
            process.location(),
            &process.offer,
            self.nodes.defaults_of(session),
            step,
        )?;
        // For an external worker, the grant names only the node to which it is connected, so record the worker, too.
        if process.outside.is_some() {
            self.tasks.set_runner(
                attempt,
                Runner { worker: process.node, name: process.offer.label.clone(), via: process.location() },
            );
        }
        Ok(Answer::Ok)
    }

    fn open_node(
        &mut self,
        process: WorkerProcess,
        ttl: Duration,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        let WorkerProcess { node, incarnation, .. } = process;
        // Refuse an invalid offer or TTL, and a build that cannot read the log of this cluster.
        self.check_node(&process, ttl)?;
        self.check_build(&process.offer)?;
        // The link to a removed worker may still be open for a moment.
        if self.joins.is_removed(node) {
            return Err(Refused::Invalid("an operator has removed this worker".into()));
        }
        // The node may have a session already: of a newer process, of this process, or of an older one, which ends.
        let session = match self.nodes.of_node(node) {
            Some((_, newer)) if newer > incarnation => return Err(Refused::SessionExpired),
            Some((session, known)) if known == incarnation || is_on(Bug::RunsShareSessions) => {
                self.nodes.update(session, self.time, WorkerProcess { incarnation: known, ..process }, ttl);
                session
            }
            older => {
                if let Some((session, _)) = older {
                    self.end_node(session, |_| ReleaseCause::SessionEnded, changes);
                }
                self.end_hosted(Host { node, incarnation }, changes);
                self.joins.note_return(node, self.time, self.rules());
                self.revision = self.revision.next();
                self.nodes.open(self.revision, self.time, process, ttl)
            }
        };
        Ok(self.announce_session(node, session, changes))
    }

    /// Tells the tasks and the master of a session that was opened or changed.
    pub(super) fn announce_session(
        &mut self,
        node: NodeId,
        session: SessionId,
        changes: &mut Vec<ClusterChange>,
    ) -> Answer {
        self.review_offer(node);
        let opened = self.nodes.sessions().get(session).expect("it was just opened").for_master(session);
        changes.push(ClusterChange::NodeOpened(Box::new(opened)));
        Answer::Registered(session)
    }

    /// Ends the session of a node that has sent a leave message. `begun` lists the attempts that may have started.
    fn end_leaving_node(
        &mut self,
        session: SessionId,
        begun: &Begun,
        changes: &mut Vec<ClusterChange>,
    ) -> Result<Answer, Refused> {
        self.nodes.sessions().get(session).ok_or(Refused::SessionExpired)?;
        // An attempt that may have started counts as lost (`NotHeld`). The others certainly never ran (`HandedBack`).
        let cause = |fence| if begun.contains(fence) { ReleaseCause::NotHeld } else { ReleaseCause::HandedBack };
        self.end_node(session, cause, changes);
        Ok(Answer::Ok)
    }

    /// Ends a node's session and takes back its attempts. The cause may differ for each fencing token.
    fn end_node(
        &mut self,
        session: SessionId,
        cause: impl Fn(Fence) -> ReleaseCause,
        changes: &mut Vec<ClusterChange>,
    ) {
        let Some(WorkerProcess { node, offer, outside, .. }) = self.nodes.close(session) else { return };
        changes.push(ClusterChange::NodeEnded { session, node, via: outside.as_ref().map(|outside| outside.via) });
        if outside.is_some() {
            self.pauses.forget_worker(node);
        }
        // A worker that has joined with a token is forgotten some time after its session has ended. That time is
        // shorter if it runs with `--never-vote`.
        if offer.never_votes {
            self.joins.note_departure(node, self.time, self.rules());
        } else {
            self.joins.note_absence(node, self.time, self.rules());
        }
        self.review_offer(node);
        let step = &mut Step { time: self.time, revision: &mut self.revision, changes };
        self.tasks.end_session(session, cause, step);
    }

    /// Completes a command: takes a revision if the content changed without one, and reports a changed next expiry to
    /// the master. `revision` and `content`, the hash of the state, are the values from before the command.
    ///
    /// The hash leaves out the roster. That is enough, because a command that changes the roster also stores a reply,
    /// which changes this hash.
    fn complete_command(&mut self, (revision, content): (Revision, u64), changes: &mut Vec<ClusterChange>) {
        if self.revision == revision && self.content_without_roster() != content {
            self.revision = revision.next();
        }
        self.report_next_expiry_if_changed(changes);
    }

    /// Tells the master if the next expiry has changed. `upcoming` computes the present value, and the field
    /// `next_expiry` has the one that was last reported.
    fn report_next_expiry_if_changed(&mut self, changes: &mut Vec<ClusterChange>) {
        if self.upcoming() != self.next_expiry {
            self.report_next_expiry(changes);
        }
    }

    /// Tells the master the time of the next expiry.
    fn report_next_expiry(&mut self, changes: &mut Vec<ClusterChange>) {
        self.next_expiry = self.upcoming();
        let time = self.next_expiry.unwrap_or(ClusterTime::NEVER);
        changes.push(ClusterChange::NextExpiry(time));
    }

    /// Returns the time at which the next `Expire` is needed. Zero means immediately.
    pub(super) fn upcoming(&self) -> Option<ClusterTime> {
        let pressure = self.pressure();
        if self.tasks.next_to_evict(self.quota, pressure.others).is_some() {
            return Some(ClusterTime(0));
        }
        super::earliest([
            self.clients.sessions().next_expiry(),
            self.nodes.sessions().next_expiry(),
            self.tasks.next_expiry(),
            self.tasks.next_sweep(pressure),
            self.next_team_sweep(pressure).map(|(due, _)| due),
            self.tasks.next_index_trim(self.quota),
            self.keys.next_expiry(),
            self.counters.next_expiry(),
            self.idempotency_keys.next_expiry(),
            self.joins.next_expiry(),
            self.schedules.next_retry(),
            self.actors.next_expiry(),
        ])
    }
}

fn not_opened(node: NodeId, why: &Refused, changes: &mut Vec<ClusterChange>) {
    changes.push(ClusterChange::NotOpened { node, why: why.clone() });
}

/// The refusal of a command that does not fit the present state. No revision is involved, so zero is a placeholder.
const CONFLICT_WITHOUT_REVISION: Refused = Refused::Conflict { current: Revision(0) };

/// The number of tasks waiting for permits that a command may handle for each change that it has made. This bounds the
/// work of a command, and must be the same in all releases.
const ADMITTED_PER_CHANGE: usize = 2;

/// The number of tasks waiting for permits that any command may handle, in addition to those for its changes.
const ADMITTED_BY_ANY_COMMAND: usize = 2;

/// The same number for `Expire`. It can be larger, because the master has only one `Expire` in flight. Handling this
/// many tasks takes a few milliseconds.
const ADMITTED_BY_EXPIRE: usize = 512;
