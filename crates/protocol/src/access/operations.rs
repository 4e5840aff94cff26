//! The role and the names that each operation needs.
//!
//! Suppose that a client with a token for the prefix `photos/` submits a task. Before the node passes the write on, a
//! `Judge` checks that the token's role may submit tasks, and that the task type begins with `photos/`. This file is
//! the part of `Judge` that checks writes.
//!
//! Each case calls `need` with the lowest role that may make the request, and with a scope: a name or key that the
//! token's prefix must cover, `Common` for something without a name, or `Everything` for the whole cluster. A task or
//! session that is named only by its id is collected, so that the caller can look up its name and check it. A *command*
//! is a task that runs a shell command.
//!
//! The roles, from lowest to highest, are `Observer`, `Submitter`, `Operator` and `Admin`. `operation` is the entry
//! point, and each other method checks one part of an operation. `self.task`, `self.tasks` and `self.session`, from the
//! parent module, collect existing objects by their ids. In contrast, `task_spec` and `stored_task` check the
//! description of a task that does not exist yet.

use super::{AccessScope, ClientRole, EXEC, Forbidden, Judge, judge_effects};
use tenure_state::migration::{attached_to, schedule_of};
use tenure_state::{
    ActorAction, ActorOperation, Add, ClientEnd, Condition, CounterOperation, HostReport, JobAction, JobRef,
    JobSetting, KeyOperation, Life, Operation, Options, PackedHook, PauseOperation, Put, RightOperation, RosterChange,
    ScheduleDefinition, ScheduleOperation, Submission, TaskDefinition, TaskLimits, TaskSpec, TokenOperation,
    Transaction, TreeOperation, TreeStep, TurnEffect,
};

impl Judge<'_> {
    pub(super) fn operation(&mut self, operation: &Operation) -> Result<(), Forbidden> {
        use ClientRole::{Admin, Observer, Operator, Submitter};
        match operation {
            Operation::Submit(_) | Operation::SubmitPlanned { .. } | Operation::SubmitWith { .. } => {
                let Submission { tasks, plans, options } = operation.submission().unwrap_or(Submission::NONE);
                self.need(Submitter, AccessScope::Common)?;
                options.values().try_for_each(|options| self.task_options(&options.unpack()))?;
                tasks.iter().try_for_each(|task| self.task_spec(task))?;
                plans.values().try_for_each(|plan| self.task_limits(&plan.limits))?;
                // Waiting for a task reveals whether it has succeeded, so the client must be allowed to see it.
                plans.values().flat_map(|plan| &plan.after).try_for_each(|task| self.task(Observer, *task))
            }
            Operation::Cancel { task, .. } | Operation::Report { task, .. } => self.task(Submitter, *task),
            // `Remedy` ends the pause of a task. The state refuses to change the input of a command, so a submitter
            // cannot use this to run its own.
            Operation::Remedy { task, .. } => self.task(Submitter, *task),
            Operation::AddUndo { task, by, .. } => self.task(Submitter, *task).and_then(|()| self.stored_task(by)),
            Operation::Undo { task, by, .. } => {
                self.task(Submitter, *task)?;
                self.task_spec(by)
            }
            Operation::Step { task, action, .. } => {
                self.task(Submitter, *task)?;
                action.tasks().into_iter().try_for_each(|task| self.stored_task(task))?;
                // The client must also be allowed to write the keys and counters that the step changes.
                judge_effects(self.access, action.effects())
            }
            // The state sends the signal only to a task of this kind.
            Operation::SignalWithStart(request) => self.stored_task(&request.task),
            Operation::Put(put) => self.put(put),
            Operation::Delete(delete) => self.need(Submitter, AccessScope::Key(&delete.key)),
            Operation::Transact(transaction) => self.transaction(transaction),
            Operation::Tree(operation) => self.tree(operation),
            // `Close` ends only the session of the request itself.
            Operation::Close => self.need(Submitter, AccessScope::Common),
            Operation::OpenSession(opening) | Operation::OpenSessionFor(_, opening) => {
                self.need(Submitter, AccessScope::Name(&opening.about.label))
            }
            Operation::EndSession { session, cause: ClientEnd::Closed | ClientEnd::Killed } => self.session(*session),
            // Only nodes know that a process is dead, or that time has passed.
            Operation::EndSession { cause: ClientEnd::Expired | ClientEnd::Proven | ClientEnd::Evidence, .. } => {
                self.need(Admin, AccessScope::Everything)
            }
            Operation::Right(
                operation @ (RightOperation::Claim(_)
                | RightOperation::Release { .. }
                | RightOperation::SetValue { .. }
                | RightOperation::Settle { .. }
                | RightOperation::Push { .. }
                | RightOperation::Forget(_)),
            ) => {
                self.need(Submitter, AccessScope::Name(&operation.right().name))?;
                // The other operations need a claim that the session has already.
                if let RightOperation::Claim(claim) = operation { self.session(claim.session) } else { Ok(()) }
            }
            // `Withdraw` ends a claim that has not been granted.
            Operation::Withdraw { right, .. } => self.need(Submitter, AccessScope::Name(&right.name)),
            Operation::Idempotent(request) => {
                // Idempotency keys are stored in scopes, and all scopes get equal shares of memory. So a team may use
                // only the scope that equals its prefix. Otherwise it could take more than its share.
                let is_own_scope = *request.scope == *self.access.prefix;
                self.need(Submitter, if is_own_scope { AccessScope::Common } else { AccessScope::Everything })?;
                self.operation(&request.write.clone().into())
            }
            Operation::Shards(operation) => {
                self.need(Submitter, AccessScope::Name(&operation.set.name))?;
                self.session(operation.session)
            }
            // The state checks that the tasks have no other kinds, and no names outside the prefix.
            Operation::Replay(replay) => {
                self.kinds(replay.kinds.iter()).and(self.need(Submitter, AccessScope::Name(&replay.prefix)))
            }
            Operation::Job(job, action) => self.job(job, action),
            Operation::Actors(operation) => self.actors(operation),
            Operation::Counter(CounterOperation::Add(Add { counter, .. }) | CounterOperation::Remove(counter)) => {
                self.need(Submitter, AccessScope::Name(counter))
            }
            Operation::Roster(RosterChange::Promote(_) | RosterChange::Demote(_) | RosterChange::Remove(_)) => {
                self.need(Operator, AccessScope::Everything)
            }
            Operation::Purge(purge) | Operation::RemoveEnded(purge) => {
                self.need(Operator, purge.filter.kind.as_deref().map_or(AccessScope::Everything, AccessScope::Name))
            }
            // `Announce` records uploads. They are for commands, which need the same permission.
            Operation::Announce(_) => self.need(Operator, AccessScope::Everything),
            Operation::SetQuota(_)
            | Operation::SetPrefixQuota { .. }
            | Operation::Pause(PauseOperation::DrainWorker(_) | PauseOperation::ResumeWorker(_)) => {
                self.need(Operator, AccessScope::Everything)
            }
            Operation::Pause(
                PauseOperation::PauseKind(kind) | PauseOperation::DrainKind(kind) | PauseOperation::ResumeKind(kind),
            ) => self.need(Operator, AccessScope::Name(kind)),
            // This decides about tasks that wait for an operator after a restore or a recovery.
            Operation::DecideHeld(_, tasks) => self.tasks(Operator, &Vec::from_iter(tasks.iter().copied())),
            Operation::DeclareDefaults(_, defaults) => {
                self.kinds(defaults.keys())?;
                let mut safeguards = defaults.values().filter_map(|choices| choices.safeguards.as_ref());
                safeguards.try_for_each(|safeguards| self.task_limits(&safeguards.limits))
            }
            Operation::Acknowledge(tasks) => self.tasks(Submitter, tasks),
            Operation::ForgetTasks(tasks) | Operation::Erase(tasks) | Operation::RemoveArchived(tasks) => {
                self.tasks(Operator, tasks)
            }
            // Only nodes know the date.
            Operation::Schedule(ScheduleOperation::Tick { .. }) => self.need(Admin, AccessScope::Everything),
            Operation::Schedule(operation) => {
                self.need(Operator, AccessScope::Name(operation.name()))?;
                match operation {
                    ScheduleOperation::Set { schedule, .. } => {
                        self.stored_task(&ScheduleDefinition::verbatim(schedule).task)
                    }
                    ScheduleOperation::Define { schedule, .. } | ScheduleOperation::Replace { schedule, .. } => {
                        self.schedule(schedule)
                    }
                    ScheduleOperation::Remove(_)
                    | ScheduleOperation::Pause(_)
                    | ScheduleOperation::Resume { .. }
                    | ScheduleOperation::ResumeLocal { .. }
                    | ScheduleOperation::Run(_)
                    | ScheduleOperation::IfEdition { .. }
                    | ScheduleOperation::Tick { .. } => Ok(()),
                }
            }
            Operation::Limit(operation) => self.need(Operator, AccessScope::Name(operation.name())),
            // Only nodes with the secret of the cluster admit workers, or report the date.
            Operation::CreateJoinToken(_)
            | Operation::SetDate(_)
            | Operation::Join(_)
            | Operation::Token(TokenOperation::Create(_) | TokenOperation::Revoke(_)) => {
                self.need(Admin, AccessScope::Everything)
            }
        }
    }

    fn actors(&mut self, ActorOperation { kind, action }: &ActorOperation) -> Result<(), Forbidden> {
        match action {
            ActorAction::Send { .. }
            | ActorAction::SendEach { .. }
            | ActorAction::NoteStart { .. }
            | ActorAction::NoteMismatch(_) => self.need(ClientRole::Submitter, AccessScope::Name(&kind.name)),
            ActorAction::Report { session, reports } => {
                self.need(ClientRole::Submitter, AccessScope::Name(&kind.name))?;
                self.session(*session)?;
                reports.iter().flat_map(HostReport::effects).try_for_each(|effect| match effect {
                    TurnEffect::Send(to, _) => self.need(ClientRole::Submitter, AccessScope::Name(&to.kind.name)),
                    TurnEffect::Submit(task) => self.task_spec(task),
                    TurnEffect::SetTimer { .. }
                    | TurnEffect::CancelTimer(_)
                    | TurnEffect::CancelTimers
                    | TurnEffect::Await(_) => Ok(()),
                })
            }
            ActorAction::Remove(_)
            | ActorAction::RemoveEdition { .. }
            | ActorAction::RetryDead(_)
            | ActorAction::RemoveDead(_) => self.need(ClientRole::Operator, AccessScope::Name(&kind.name)),
        }
    }

    fn job(&mut self, job: &JobRef, action: &JobAction) -> Result<(), Forbidden> {
        self.need(ClientRole::Submitter, AccessScope::Name(&job.name))?;
        match action {
            JobAction::Open(new) => {
                new.after.iter().try_for_each(|name| self.need(ClientRole::Submitter, AccessScope::Name(name)))?;
                self.job_settings(&new.settings)
            }
            JobAction::Configure(settings) => self.job_settings(settings),
            JobAction::Add { tasks, .. } => tasks.iter().try_for_each(|task| self.stored_task(&task.definition)),
            // Another client may have added the members. The state checks that they have no other kinds.
            JobAction::Retry(retry) => self.kinds(retry.kinds.iter()),
            JobAction::Close { .. }
            | JobAction::Cancel
            | JobAction::CancelBecause(_)
            | JobAction::Remove
            | JobAction::Deliver(_) => Ok(()),
        }
    }

    fn job_settings(&mut self, settings: &[JobSetting]) -> Result<(), Forbidden> {
        settings.iter().filter_map(JobSetting::hook).try_for_each(|hook| self.stored_task(&hook.task))
    }

    /// Checks that the client may submit tasks of all these kinds.
    fn kinds<'k>(&mut self, mut kinds: impl Iterator<Item = &'k String>) -> Result<(), Forbidden> {
        self.need(ClientRole::Submitter, AccessScope::Common)?;
        kinds.try_for_each(|kind| self.task_spec(&TaskSpec::new(kind, "")))
    }

    /// Checks the kind and the idempotency key of a new task.
    fn task_spec(&mut self, task: &TaskSpec) -> Result<(), Forbidden> {
        // `EXEC` is the task type of shell commands. `has_command` records that the request contains one.
        self.has_command |= task.kind == EXEC;
        let role = if task.kind == EXEC { ClientRole::Operator } else { ClientRole::Submitter };
        self.need(role, AccessScope::Name(&task.kind))?;
        // A command can reach all names through its node, so it needs a token without a prefix, or with exactly `exec`.
        // A prefix such as `e`, which happens to cover `exec`, must not allow that.
        if task.kind == EXEC && self.access.prefix != EXEC {
            self.need(role, AccessScope::Everything)?;
        }
        let Some(key) = &task.once_key else { return Ok(()) };
        // An idempotency key may name the session to which its task is attached, or the schedule that submits it.
        match attached_to(key) {
            Some(session) => self.session(session),
            // The key has the form that another team's schedule uses for its ticks. That schedule would submit nothing
            // if its key were already used, so only a token without a prefix may use it.
            None if schedule_of(key).is_some_and(|name| !self.access.covers(name)) => {
                self.need(role, AccessScope::Name(key)).and(self.need(role, AccessScope::Everything))
            }
            None => self.need(role, AccessScope::Name(key)),
        }
    }

    pub(super) fn schedule(&mut self, schedule: &ScheduleDefinition) -> Result<(), Forbidden> {
        self.stored_task(&schedule.task)?;
        schedule.on_failure.iter().try_for_each(|hook| self.stored_task(&hook.task))
    }

    /// Checks a task definition with its limits and options, such as the task of a schedule, a hook or an undo record.
    /// It does not check the tasks that the definition waits for.
    fn stored_task(&mut self, task: &TaskDefinition) -> Result<(), Forbidden> {
        self.task_spec(&task.spec)?;
        self.task_limits(&task.plan.limits)?;
        self.task_options(&task.options)
    }

    fn task_options(&mut self, options: &Options) -> Result<(), Forbidden> {
        // This option marks the task as a run of a schedule. Its failure would start the hook of that schedule, which
        // may be any task.
        if options.schedule.is_some() {
            self.need(ClientRole::Operator, AccessScope::Everything)?;
        }
        // A hook's *notice* describes the failure for which the hook was submitted. It can name any task, and with
        // `may_read` it lets the hook read that task.
        if options.hook_for.as_ref().is_some_and(|notice| notice.may_read) {
            self.need(ClientRole::Submitter, AccessScope::Everything)?;
        }
        for name in options.hook_for.iter().flat_map(|notice| notice.names()) {
            self.need(ClientRole::Submitter, AccessScope::Name(name))?;
        }
        if let Some(mut hook) = options.on_failure.as_ref().and_then(PackedHook::unpack) {
            // The state refuses a hook that has a hook itself, so that one needs no check, and the recursion ends here.
            hook.task.options.on_failure = None;
            self.stored_task(&hook.task)?;
        }
        options.attached_to.map_or(Ok(()), |session| self.session(session))
    }

    /// Checks the names of the limits that a task would count against, which it shares with other tasks.
    fn task_limits(&self, TaskLimits { names, one_per }: &TaskLimits) -> Result<(), Forbidden> {
        names.iter().chain(one_per).try_for_each(|name| self.need(ClientRole::Submitter, AccessScope::Name(name)))
    }

    fn put(&mut self, put: &Put) -> Result<(), Forbidden> {
        self.need(ClientRole::Submitter, AccessScope::Key(&put.key))?;
        put.owner.map_or(Ok(()), |owner| self.session(owner))
    }

    fn transaction(&mut self, transaction: &Transaction) -> Result<(), Forbidden> {
        // A transaction takes space in the log, even if it only reads.
        self.need(ClientRole::Submitter, AccessScope::Common)?;
        for condition in &transaction.when {
            let scope = match condition {
                Condition::Key { key, .. } | Condition::Value { key, .. } => AccessScope::Key(key),
                Condition::Lives(_) => AccessScope::Common,
                Condition::Held { right, .. } => AccessScope::Name(&right.name),
            };
            self.need(ClientRole::Observer, scope)?;
        }
        for step in transaction.then.iter().chain(&transaction.or_else) {
            match step {
                KeyOperation::Get(key) => self.need(ClientRole::Observer, AccessScope::Key(key))?,
                KeyOperation::Put(put) => self.put(put)?,
                KeyOperation::Delete(delete) => self.need(ClientRole::Submitter, AccessScope::Key(&delete.key))?,
                KeyOperation::Update(update) => self.need(ClientRole::Submitter, AccessScope::Key(&update.key))?,
            }
        }
        Ok(())
    }

    /// Checks a write to the tree, which is the view of the keys that ZooKeeper clients use.
    fn tree(&mut self, operation: &TreeOperation) -> Result<(), Forbidden> {
        let batch = match operation {
            TreeOperation::Change(batch) => batch,
            TreeOperation::Connect(_)
            | TreeOperation::ConnectFor(..)
            | TreeOperation::Close(_)
            | TreeOperation::Import(_) => {
                return self.need(ClientRole::Admin, AccessScope::Everything);
            }
        };
        // Only an admin may act under a ZooKeeper identity.
        self.caller(&batch.caller)?;
        self.need(ClientRole::Submitter, AccessScope::Common)?;
        for step in batch.transactions.iter().flatten() {
            self.need(ClientRole::Submitter, AccessScope::Key(step.key()))?;
            if let TreeStep::Create { life: Life::Session(owner), .. } = step {
                self.session(*owner)?;
            }
        }
        Ok(())
    }
}
