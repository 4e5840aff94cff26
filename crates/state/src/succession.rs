//! Succession: the state of a lost cluster becomes the initial state of a new cluster, its *successor*, in a recovery
//! or a restore.
//!
//! That state lacks the last writes of the lost cluster, which causes two problems with locks:
//!
//! * A client may have acquired a lock after the backup. The state does not know of the lock, so the client must not be
//!   allowed to continue with its session.
//! * A client that holds a lock in the backup may still be working, until its session ends by its own clock. So the
//!   lock must not be granted to another client immediately.
//!
//! Therefore each session gets a new id that no client knows, and keeps its locks until it expires under that id.
//!
//! The lost cluster may also have run tasks after the backup. Work that must not run twice is therefore marked as *in
//! doubt*, and the successor does not start it until an operator decides.
//!
//! # Invariants
//!
//! * No client can renew, resume or use a session of the lost cluster, and its claims have ended (F33 in
//!   `docs/internals/rules.md`).
//! * No external worker can resume its session. Its attempts keep their permits until the session has expired.
//! * A lock or other primitive that was held stays held, with the same fencing token, for the time to live of its
//!   session. It satisfies no condition of a transaction.
//! * At-most-once work that the lost cluster may have done waits for an operator (F34).
//! * So do the undo tasks and the at-most-once children of its workflows.

use std::collections::BTreeMap;

use super::joins::Joins;
use super::tasks::InDoubtMark;
use super::{OpenSession, Roster, SessionView, State};
use crate::types::{NodeId, Revision, SessionId, TaskId};
use crate::version::Version;

/// The amounts of at-most-once work that a cluster may have done after a given state, such as a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct InDoubt {
    /// Pending tasks, including those that undo steps. A successor holds them.
    pub waiting: u64,
    /// Assigned tasks. They end as lost.
    pub running: u64,
    /// Undo records. Their tasks are held.
    pub undo_records: u64,
    /// Dead tasks without a replay. Their replays are held.
    pub dead: u64,
    /// Schedules. The tasks for their missed scheduled times are held.
    pub schedules: u64,
}

impl State {
    /// Counts the work that a successor of this state would not start automatically. Visits all tasks.
    #[must_use]
    pub fn in_doubt(&self) -> InDoubt {
        let mut found = InDoubt { schedules: self.schedules.at_most_once().count() as u64, ..InDoubt::default() };
        for (_, mark) in self.tasks.in_doubt_marks_of_successor() {
            match mark {
                InDoubtMark::Start => found.waiting += 1,
                InDoubtMark::Attempt => found.running += 1,
                InDoubtMark::Undo => found.undo_records += 1,
                InDoubtMark::Replay => found.dead += 1,
                InDoubtMark::AllSteps | InDoubtMark::Steps => {}
            }
        }
        found
    }

    /// Counts the unfinished workflows that have begun, by kind. Returns `None` if no task can run further steps.
    #[must_use]
    pub fn workflows_in_doubt(&self) -> Option<BTreeMap<String, u64>> {
        self.tasks.may_take_steps().then(|| self.tasks.open_workflows())
    }

    /// Turns the state of a lost cluster into the first state of its successor.
    ///
    /// The successor has one voter and wants as many as the lost cluster did. The lost cluster may have used more
    /// revisions and task ids than the known ones, so the successor skips ahead: `above` maps the last known number to
    /// one that the lost cluster has not reached.
    #[doc(hidden)]
    pub fn succeed(&mut self, voter: NodeId, above: impl Fn(u64) -> u64) {
        // This depends on the version of the lost cluster, so it is read before the rise.
        let may_take_steps = self.tasks.may_take_steps();
        // A new cluster has no older nodes, so it begins at the newest version.
        while self.version < Version::NEWEST {
            self.raise(self.version.next()).expect("it is the next version");
        }
        // The id of a session is the revision at which it was opened, so no existing session has a greater id than
        // this.
        let newest_session = SessionId::from(self.revision);
        self.revision = Revision(above(self.revision.0));
        // The idempotency keys of the last writes are lost with them, so a repetition of an older write with an
        // unknown key must be refused. The *floor* is the revision below which keys may have been forgotten.
        self.idempotency_keys.raise_floor(None, self.revision);
        // Skip the task ids, too.
        self.tasks.pass_over(|last| TaskId(above(last.0)));

        // Take all sessions away from their clients. `abandon` opens a new session for each old one. The new ones have
        // greater ids, which ends the loop.
        while let Some(session) = self.oldest_session().filter(|session| session.id <= newest_session) {
            self.abandon(session);
        }
        // External workers must not resume their sessions either.
        self.abandon_outside();
        if may_take_steps {
            // The lost cluster may have run further steps of any existing task, so all their steps are in doubt.
            self.tasks.inherit_workflows();
        }
        self.mark_work_in_doubt();

        // Start with `voter` as the only voter. `target` is the wanted number of voters.
        self.roster = Roster { target: self.roster.target.max(1), ..Roster::default() };
        self.former_voters = super::FormerVoters::default();
        self.epochs = super::Epochs::default();
        self.roster.found(&[voter], self.roster.target);
        // Nodes of the lost cluster cannot be in the new one with their old data.
        self.joins = Joins::default();
        self.pauses.forget_workers();

        // Recompute the data that is derived from the sessions and the tasks.
        self.review_offers();
        self.next_expiry = self.upcoming();
    }

    /// Marks the tasks and schedules that are in doubt.
    fn mark_work_in_doubt(&mut self) {
        for (task, mark) in self.tasks.in_doubt_marks_of_successor().collect::<Vec<_>>() {
            if self.tasks.mark_in_doubt(task, mark) && mark == InDoubtMark::Start {
                // A schedule must not wait for a held task.
                self.schedules.on_end(task);
            }
        }
        for name in self.schedules.at_most_once().cloned().collect::<Vec<_>>() {
            // Record the time of the succession, so that the tasks for the missed scheduled times can be held.
            self.schedules.inherit(&name, self.time);
        }
    }

    fn oldest_session(&self) -> Option<SessionView> {
        self.clients.page(SessionId(0), 1, self.time, |_| (0, 0)).pop()
    }

    /// Ends a session from its client's point of view. Its keys and grants pass to a new session that has no client.
    fn abandon(&mut self, SessionView { id, ttl, about, .. }: SessionView) {
        let process = self.clients.process(id).cloned();
        self.clients.close(id);
        self.passwords.remove(id);
        self.revision = self.revision.next();
        let new_session = self.clients.open(self.revision, &OpenSession { ttl, about }, self.time);
        if let Some(process) = process {
            self.clients.set_process(new_session, process);
        }
        self.keys.transfer(id, new_session);
        self.actors.holdovers.transfer(id, new_session);
        self.rights.transfer(id, new_session, &mut self.revision);
    }
}
