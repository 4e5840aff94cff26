//! Checks of the sessions of applications. A session ends in the log only after it has ended for its application,
//! except by proof or on request (I6).
//!
//! # Invariants
//!
//! * An application relies on what its client reported last. A crashed process relies on nothing.

use std::collections::BTreeMap;

use tenure_protocol::client::{SessionLoss, Validity};
use tenure_protocol::{Nanos, SessionId};
use tenure_state::{About, Answer, ClientEnd, ClusterChange, Command, Operation};

use crate::checks::check::Verdict;
use crate::travel::place;
use crate::world::World;

/// The client sessions in the log.
#[derive(Default)]
pub struct Owners {
    /// The description of each session.
    about: BTreeMap<SessionId, About>,
    /// The session that each call has opened, by label.
    opened: BTreeMap<String, SessionId>,
    /// Sessions that have ended since the last check, with the cause.
    pub ended: Vec<(SessionId, ClientEnd)>,
}

impl Owners {
    /// Follows a command of the log.
    pub fn follow(&mut self, command: &Command, answer: &Answer, changes: &[ClusterChange]) -> Verdict {
        if let (Command::Client { operation: Operation::OpenSession(opening), .. }, &Answer::Registered(session)) =
            (command, answer)
        {
            let label = opening.about.label.clone();
            let first = *self.opened.entry(label).or_insert(session);
            if first != session {
                return Err(format!("I3 one call opened two sessions: {first} and {session}"));
            }
            self.about.insert(session, opening.about.clone());
        }
        for change in changes {
            if let ClusterChange::ClientEnded { session, cause } = *change {
                self.ended.push((session, cause));
            }
        }
        Ok(())
    }

    /// Returns the session that was opened with this label.
    pub fn named(&self, label: &str) -> Option<SessionId> {
        self.opened.get(label).copied()
    }

    /// Returns the label of a session.
    pub fn label(&self, session: SessionId) -> Option<&str> {
        self.about.get(&session).map(|about| about.label.as_str())
    }
}

impl World {
    /// Checks the sessions that have ended in the log since the last call. Each had ended for its application before,
    /// or had another good reason (I6, F12).
    pub(crate) fn sessions_end_with_a_reason(&mut self) -> Verdict {
        for (session, cause) in std::mem::take(&mut self.check.oracle.owners.ended) {
            self.note_end_for_zookeeper(session, cause)?;
            let about = self.check.oracle.owners.about.get(&session);
            match cause {
                ClientEnd::Expired if self.options.is_clock_bound_kept => {
                    self.is_over(session)?;
                    self.no_work_outlives_its_session(session)?;
                }
                ClientEnd::Evidence if !about.is_some_and(|about| about.fast_release) => {
                    return Err(format!("I6 evidence ended {session}, which asked for proof"));
                }
                ClientEnd::Proven => self.is_proven(session, about)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that no application relies on this expired session any more, by its own clock (F10).
    fn is_over(&self, session: SessionId) -> Verdict {
        for host in &self.hosts {
            if let Some(&until) = host.kept.get(&session)
                && until > self.time
            {
                let left = (until - self.time) / 1_000;
                return Err(format!("I6 {session} has expired, and {} relies on it for {left} us more", host.id));
            }
        }
        Ok(())
    }

    /// Checks that the process of a session is dead if the session ended by proof (F12).
    fn is_proven(&self, session: SessionId, about: Option<&About>) -> Verdict {
        let Some(run) = about.and_then(|about| about.host) else {
            return Err(format!("I6 {session} has no host that could have died"));
        };
        let host = &self.hosts[place(run.node)];
        let lives = host.id == run.node && host.run == run.incarnation.0 && host.machines.is_some();
        if lives { Err(format!("I6 {session} was proven dead, and its process lives")) } else { Ok(()) }
    }

    /// Records that an application may rely on its session until this time.
    pub(crate) fn note_kept(&mut self, at: usize, session: SessionId, until: Nanos) {
        let host = &mut self.hosts[at];
        host.kept.insert(session, host.global(until));
        host.guards.note(session, Validity::Until(until));
        self.history.witness.locks.is_relied_on(session);
    }

    /// Records that an application was told the end of its session. If the cluster is the source, the session must have
    /// ended.
    pub(crate) fn note_ended(&mut self, at: usize, session: SessionId, why: SessionLoss) -> Verdict {
        if let Some(until) = self.hosts[at].kept.remove(&session) {
            self.history.witness.locks.may_be_over(session, until.min(self.time));
        }
        self.hosts[at].guards.note(session, Validity::Ended(why));
        self.wake_works(at, session);
        self.lose_member(session);
        if why == SessionLoss::Gone && self.check.oracle.state.has_session(session) {
            return Err(format!("I6 {session} lives, and n{} was told that it ended", at + 1));
        }
        Ok(())
    }

    /// Records that sessions of a host may have ended: all if it crashes, otherwise those whose time has passed.
    pub(crate) fn note_relied_on(&mut self, at: usize, crashes: bool) {
        for (&session, &until) in &self.hosts[at].kept {
            if crashes || until <= self.time {
                self.history.witness.locks.may_be_over(session, until.min(self.time));
            }
        }
    }

    /// Checks that, long after the faults, no application relies on an ended session, and no session has outlived its
    /// process (I11).
    pub fn sessions_live_with_their_owners(&self) -> Verdict {
        let state = &self.check.oracle.state;
        for host in &self.hosts {
            if let Some(session) = host.kept.keys().find(|session| !state.has_session(**session)) {
                return Err(format!("I11 {session} has ended, and {} still relies on it", host.id));
            }
        }
        let is_kept = |session: &&SessionId| self.hosts.iter().any(|host| host.kept.contains_key(session));
        match self.check.oracle.owners.about.keys().find(|session| state.has_session(**session) && !is_kept(session)) {
            Some(session) => Err(format!("I11 {session} lives, and nobody relies on it any more")),
            None => Ok(()),
        }
    }
}
