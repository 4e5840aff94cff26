//! The cost of a command: an estimate of the number of records that it changes.
//!
//! A node applies an expensive entry on a separate thread, so that its heartbeats continue. The cost decides only that.
//! So it may be wrong, and may differ between releases.

use crate::bounds::MAX_EXPIRED_PER_COMMAND;
use crate::types::{ClusterTime, Incarnation, NodeId, SessionId};
use crate::{
    ActorAction, Command, HostWork, JobAction, MasterCommand, Operation, Outcome, Remedy, RosterChange, State,
    Suspension, TreeOperation,
};

impl State {
    /// Returns the cost of the commands of one entry.
    #[doc(hidden)]
    pub fn cost_of_all(&self, commands: &[Command]) -> usize {
        total(commands.iter().map(|command| self.cost(command)))
    }

    /// Returns the cost of a command in this state, at least one.
    #[doc(hidden)]
    pub fn cost(&self, command: &Command) -> usize {
        1 + match command {
            Command::Client { session, operation, .. } => self.cost_of_operation(*session, operation),
            Command::Master(decision) => self.cost_of_decision(decision),
            Command::Expire { before } => self.cost_of_expiry(*before),
            // A new version may visit all tasks.
            Command::Raise { .. } => self.tasks.count_records(),
            Command::Renew { sessions } => sessions.len(),
            Command::Ticks(due) | Command::LocalTicks(crate::DueTicks { schedules: due, .. }) => {
                due.iter().map(|due| due.dates.len()).sum::<usize>()
            }
            _ => 0,
        }
    }

    fn cost_of_operation(&self, caller: SessionId, operation: &Operation) -> usize {
        match operation {
            Operation::Close => self.cost_of_session_end(caller),
            Operation::EndSession { session, .. } => self.cost_of_session_end(*session),
            Operation::Roster(RosterChange::Remove(node)) => self.cost_of_processes(*node, |_| true),
            Operation::Tree(TreeOperation::Close(connection)) => self.cost_of_session_end(connection.session),
            Operation::Tree(TreeOperation::Change(batch)) => batch.transactions.iter().map(Vec::len).sum(),
            // An import also visits the parents of its keys.
            Operation::Tree(TreeOperation::Import(import)) => {
                import.keys.iter().map(|imported| imported.key.split('/').count()).sum()
            }
            Operation::Transact(transaction) => transaction.then.len().max(transaction.or_else.len()),
            Operation::ForgetTasks(tasks)
            | Operation::Acknowledge(tasks)
            | Operation::Erase(tasks)
            | Operation::RemoveArchived(tasks)
            | Operation::Job(_, JobAction::Deliver(tasks)) => tasks.len(),
            Operation::SetPrefixQuota { .. } => self.tasks.count_records() + self.keys.len(),
            Operation::Announce(announcement) => announcement.uploads.len(),
            Operation::DeclareDefaults(_, defaults) => defaults.len(),
            Operation::Purge(_) | Operation::RemoveEnded(_) | Operation::DecideHeld(..) => PAGE,
            Operation::Job(_, JobAction::Add { tasks, .. }) => 2 * tasks.len(),
            Operation::Job(_, JobAction::Retry(_)) | Operation::Replay(_) => 4 * PAGE,
            Operation::Step { action, .. } => 2 * action.tasks().len() + action.effects().len(),
            Operation::Remedy { task, remedy: Remedy::Restart(_) } => self.tasks.count_steps(*task) as usize,
            Operation::SignalWithStart(_) => SEVERAL,
            Operation::Right(operation) => self.rights.cost(operation),
            Operation::Idempotent(request) => 1 + self.cost_of_operation(caller, &request.write.clone().into()),
            &Operation::Withdraw { ref right, session, claim } => {
                self.rights.cost(&crate::RightOperation::Release { right: right.clone(), session, claim })
            }
            Operation::Shards(operation) => {
                SEVERAL
                    + self.rights.shards.sets().get(&operation.set).map_or(0, |set| set.members.len())
                        / MEMBERS_PER_RECORD
            }
            Operation::Actors(operation) => match &operation.action {
                ActorAction::Send { messages, .. } => messages.len(),
                ActorAction::SendEach { messages, .. } => messages.len(),
                ActorAction::Report { reports, .. } => reports
                    .iter()
                    .map(|it| if let HostWork::Release(running) = &it.work { SEVERAL + running.len() } else { 1 })
                    .sum(),
                ActorAction::NoteStart { .. } | ActorAction::NoteMismatch(_) => 1,
                ActorAction::Remove(_) | ActorAction::RemoveEdition { .. } => PAGE,
                ActorAction::RetryDead(letters) | ActorAction::RemoveDead(letters) => letters.len(),
            },
            _ => operation.submission().map_or(0, |submission| {
                let dependencies = submission.plans.values().map(|plan| plan.after.len()).sum::<usize>();
                submission.tasks.len() + dependencies + self.tasks.bytes_to_inherit(submission.tasks) / BYTES_PER_RECORD
            }),
        }
    }

    fn cost_of_decision(&self, decision: &MasterCommand) -> usize {
        match decision {
            MasterCommand::OpenNode { node, incarnation, .. } => {
                self.cost_of_processes(*node, |old| old < *incarnation)
            }
            MasterCommand::EndReleased(host) => self.cost_of_processes(host.node, |old| old <= host.incarnation),
            MasterCommand::EndNode { session, .. } => self.cost_of_session_end(*session),
            MasterCommand::Finish { outcome: Outcome::Done { effects, .. }, .. } => effects.len(),
            MasterCommand::Finish { task, outcome: Outcome::Suspended(Suspension::Restart(restart)), .. } => {
                restart.effects.len() + self.tasks.count_steps(*task) as usize
            }
            _ => 0,
        }
    }

    fn cost_of_expiry(&self, before: ClusterTime) -> usize {
        let due = self.nodes.sessions().all_due(before).chain(self.clients.sessions().all_due(before));
        SEVERAL + total(due.take(MAX_EXPIRED_PER_COMMAND).map(|session| self.cost_of_session_end(session)))
    }

    /// Returns the cost of the end of all sessions in those processes of a node for whose incarnation `is_ending`
    /// returns true.
    fn cost_of_processes(&self, node: NodeId, is_ending: impl Fn(Incarnation) -> bool) -> usize {
        let own = self.nodes.of_node(node).map(|(session, incarnation)| (incarnation, session));
        let sessions = self.clients.hosted(node).into_iter().chain(own);
        total(
            sessions
                .filter(|(incarnation, _)| is_ending(*incarnation))
                .map(|(_, session)| self.cost_of_session_end(session)),
        )
    }

    /// Returns the cost of the end of a session, with its keys, claims and attempts.
    fn cost_of_session_end(&self, session: SessionId) -> usize {
        let owned = self.keys.owned_by(session) + self.rights.owned_by(session) + self.tasks.held_by(session);
        1 + owned as usize
            + self.rights.shards.members_beside(session) / MEMBERS_PER_RECORD
            + total(self.rights.granted_after_end(session))
    }
}

/// Adds up costs until they exceed [`COUNTED_MAX`], so that the estimate itself stays cheap.
fn total(costs: impl Iterator<Item = usize>) -> usize {
    let mut sum = 0;
    for cost in costs {
        sum += cost;
        if sum > COUNTED_MAX {
            break;
        }
    }
    sum
}

/// The cost at which counting ends. It must not be below `HEAVY_COST` in the crate `protocol`, the cost from which an
/// entry is applied on a separate thread.
const COUNTED_MAX: usize = 16_384;

/// Visiting this many members of a set of shards costs as much as changing one record.
const MEMBERS_PER_RECORD: usize = 16;

/// Copying this many bytes of steps costs as much as changing one record.
const BYTES_PER_RECORD: usize = 512;

/// The cost of a command that works through one page of records, such as a purge.
const PAGE: usize = 1_024;

/// The cost of a command that changes a limited number of records, and usually a few.
const SEVERAL: usize = 64;
