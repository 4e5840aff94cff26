//! Watches: a client that asks for changes gets them immediately, or as soon as there are any.
//!
//! For example, a client asks for the changes under `config/` after revision 40. If there are none, its query waits
//! until an entry changes such a key.
//!
//! Every replica that holds the log answers from its own history. It keeps nothing about a watch except the waiting
//! query. After each response, the client asks again, at this replica or at another one.
//!
//! # Invariants
//!
//! * The changes between two revisions are reported completely and in order. They are reported once if the client
//!   continues from the revision that the last response named.
//! * A replica that has not reached the revision of a query lets it wait. It reports nothing older.
//! * An entry answers every waiting watch that it concerns. So the entries before it hold nothing for a watch that
//!   still waits, and the history may drop their changes.

use std::collections::BTreeSet;

use crate::effects::Effects;
use crate::mutants::{Bug, is_on};
use crate::replica::Replica;
use crate::replica::batch::WaitingRequest;
use crate::replica::blocking_queries::{BlockingQuery, Subject};
use crate::types::Revision;
use tenure_state::bounds::MAX_KEY;
use tenure_state::{Answer, Changes, ClusterChange, Query, Refused, Watch};

impl Replica {
    /// Answers a watch with the changes after its revision, or lets it wait if there are none. The watch is refused if
    /// the history has already dropped changes that it needs.
    pub(in crate::replica) fn answer_watch(&mut self, waiter: WaitingRequest, watch: &Watch, effects: &mut Effects) {
        let (len, limit) = (watch.prefix.len() as u64, MAX_KEY as u64);
        if len > limit {
            return self.respond(waiter, Ok(Answer::Refused(Refused::TooLarge { len, limit })), effects);
        }
        match self.change_history.since(watch, self.state.revision()) {
            Err(oldest) => self.respond(waiter, Ok(Answer::Refused(Refused::Compacted { oldest })), effects),
            // If the history will soon drop changes after this revision, the client gets a newer one immediately.
            // Otherwise a client that only waits for a short time would ask from the same revision until the changes
            // are dropped.
            Ok(Changes { changes, next }) if changes.is_empty() && !self.change_history.forgets_soon(watch.after) => {
                // The next check can skip the changes that were searched already.
                let watch = Watch { after: next, prefix: watch.prefix.clone() };
                self.wait(Subject::Keys(watch.prefix.clone()), waiter, Query::Watch(watch), effects);
            }
            Ok(changes) => self.respond(waiter, Ok(Answer::Changes(changes)), effects),
        }
    }

    /// Answers a linearizable watch, which does not wait. So the client learns that it has all acknowledged changes.
    pub(in crate::replica) fn answer_watch_immediately(
        &mut self,
        waiter: WaitingRequest,
        watch: &Watch,
        effects: &mut Effects,
    ) {
        match self.change_history.since(watch, self.state.revision()) {
            Ok(changes) if watch.prefix.len() <= MAX_KEY => self.respond(waiter, Ok(Answer::Changes(changes)), effects),
            // `answer_watch` refuses the watch in both remaining cases.
            _ => self.answer_watch(waiter, watch, effects),
        }
    }

    /// Reports that nothing has changed for a while. So the client knows that the watch works, and where to continue.
    pub(in crate::replica) fn report_progress(&mut self, waiter: WaitingRequest, watch: &Watch, effects: &mut Effects) {
        let next = watch.after.max(self.state.revision());
        self.respond(waiter, Ok(Answer::Changes(Changes { changes: Vec::new(), next })), effects);
    }

    /// Records the key changes of an entry, and answers the watches that wait for them.
    pub(in crate::replica) fn answer_watching(&mut self, changes: &mut Vec<ClusterChange>, effects: &mut Effects) {
        let mut before = self.change_history.newest();
        let mut watched = BTreeSet::new();
        for change in changes.extract_if(.., |change| matches!(change, ClusterChange::Key(_))) {
            let ClusterChange::Key(change) = change else { continue };
            if !self.blocking_queries.is_empty() {
                watched.extend(self.blocking_queries.watching(&change.key));
            }
            if is_on(Bug::WatchSkipsHalfAnEntry) {
                before = self.change_history.newest();
            }
            self.change_history.note(change);
        }
        for subject in watched {
            self.repeat_watches(&subject, before, effects);
        }
    }

    /// Repeats the watches that wait for this subject. They continue after `before`, the newest change of the earlier
    /// entries, unless they began to wait later or wait for a later revision.
    pub(in crate::replica) fn repeat_watches(&mut self, subject: &Subject, before: Revision, effects: &mut Effects) {
        for BlockingQuery { waiter, query, .. } in self.blocking_queries.take(subject) {
            if let Query::Watch(Watch { prefix, after }) = query {
                self.answer_watch(waiter, &Watch { prefix, after: after.max(before) }, effects);
            }
        }
    }
}
