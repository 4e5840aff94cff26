//! Access to the internals of the state, for the tests in `tests/` and for the golden bytes. Nothing else uses this
//! module.
//!
//! The tests are their own program, so that the state is not compiled a second time for them. The checks here and the
//! ones that they call are `#[inline]`, so that only a test's program contains their code. A unit test that calls
//! `State::apply` would compile nearly all of this crate again, so such a test belongs in `tests/`.

pub use crate::digest::{Tag, fingerprint};
use crate::erasure::{Erased, Erasures};
use crate::forms::Forms;
pub use crate::image::Item;
pub use crate::roster::reserve::MAX_NODE_SESSIONS;
use crate::task_history::{HistoryPage, HistorySearch, PastTask};
use crate::tasks::features::jobs::Job;
use crate::tasks::features::reports::Notes;
use crate::tasks::features::schedules::{RunSummary, ScheduleRecord};
use crate::types::{ClusterTime, SessionId};
use crate::version::Build;
use crate::waits;
use crate::{
    Actors, Clients, Command, Failing, FailureNotice, Holding, JobRetry, JobSettings, JobView, Joins, Keys, MemberView,
    NewJob, Options, Passwords, PolicyChoices, PrefixQuota, Quota, Refusal, Replay, Rights, ScheduleDefinition,
    ScheduleDetails, SetId, ShardMember, ShardSet, State, StepRecord, TaskChanges, TaskDetails, TaskSearch, Tasks,
    WorkerOffer,
};

/// The private parts of a state, for tests that read them.
pub struct StateParts<'a> {
    pub clients: &'a Clients,
    pub tasks: &'a Tasks,
    pub keys: &'a Keys,
    pub rights: &'a Rights,
    pub joins: &'a Joins,
    pub passwords: &'a Passwords,
    pub actors: &'a Actors,
}

/// The private parts of a state that tests change directly.
pub struct PartsMut<'a> {
    pub time: &'a mut ClusterTime,
    pub tasks: &'a mut Tasks,
    pub quota: &'a mut Quota,
}

impl State {
    /// Computes every hash, index, count and size again from the records, and compares them.
    #[inline]
    pub fn assert_coherent(&self) {
        self.clients.assert_coherent();
        self.nodes.assert_coherent();
        self.tasks.assert_coherent();
        self.keys.assert_coherent(&self.clients);
        self.rights.assert_coherent();
        self.counters.assert_coherent();
        self.idempotency_keys.assert_coherent();
        self.joins.assert_coherent();
        self.tokens.assert_coherent();
        self.schedules.assert_coherent();
        self.pauses.assert_coherent();
        for session in self.rights.owners().into_iter().chain(self.passwords.sessions()) {
            assert!(self.clients.sessions().get(session).is_some(), "{session} is over and claims something");
        }
        assert_eq!(self.next_expiry, self.upcoming(), "the master was not told of the next expiry");
    }

    /// Adds a set of one shard with these members, as a snapshot would.
    #[inline]
    pub fn restore_set(&mut self, id: &SetId, sessions: Vec<SessionId>) {
        let member = |session| ShardMember {
            session,
            value: "n".into(),
            version: 0,
            is_draining: false,
            holding: Holding::default(),
        };
        let set = ShardSet { count: 1, members: sessions.into_iter().map(member).collect(), ..ShardSet::default() };
        assert!(self.rights.shards.restore(id, set.into()), "the set is valid");
    }

    /// Returns true if a turn of an actor still runs at a former holder of its shard.
    #[inline]
    #[must_use]
    pub fn has_holdovers(&self) -> bool {
        self.actors.holdovers != Default::default()
    }

    /// Returns the number of client sessions.
    #[inline]
    #[must_use]
    pub fn client_sessions(&self) -> usize {
        self.clients.sessions().len()
    }

    /// Returns the parts that tests look into.
    #[inline]
    #[must_use]
    pub fn parts(&self) -> StateParts<'_> {
        let Self { clients, tasks, keys, rights, joins, passwords, actors, .. } = self;
        StateParts { clients, tasks, keys, rights, joins, passwords, actors }
    }

    /// Returns the parts that tests change without a command.
    #[inline]
    pub fn parts_mut(&mut self) -> PartsMut<'_> {
        let Self { time, tasks, quota, .. } = self;
        PartsMut { time, tasks, quota }
    }
}

/// Adds samples of the commands in the log, the records of snapshot images, and all numbered fields.
#[inline]
pub fn check_forms(forms: &mut Forms) {
    forms.check::<Vec<Command>>("Commands");
    forms.check::<Item>("Item");
    Options::check_fields(forms);
    PolicyChoices::check_fields(forms);
    WorkerOffer::check_fields(forms);
    Notes::check_fields(forms);
    TaskDetails::check_fields(forms);
    crate::TaskOutcome::check_fields(forms);
    TaskSearch::check_fields(forms);
    waits::TaskWait::check_fields(forms);
    waits::TaskHold::check_fields(forms);
    waits::WorkerGroup::check_fields(forms);
    waits::WorkerExample::check_fields(forms);
    waits::WaitEnd::check_fields(forms);
    waits::Blocker::check_fields(forms);
    ScheduleDefinition::check_fields(forms);
    FailureNotice::check_fields(forms);
    RunSummary::check_fields(forms);
    ScheduleRecord::check_fields(forms);
    ScheduleDetails::check_fields(forms);
    Job::check_fields(forms);
    NewJob::check_fields(forms);
    JobSettings::check_fields(forms);
    JobRetry::check_fields(forms);
    Replay::check_fields(forms);
    TaskChanges::check_fields(forms);
    JobView::check_fields(forms);
    MemberView::check_fields(forms);
    StepRecord::check_fields(forms);
    Refusal::check_fields(forms);
    PastTask::check_fields(forms);
    HistorySearch::check_fields(forms);
    HistoryPage::check_fields(forms);
    Erased::check_fields(forms);
    Erasures::check_fields(forms);
    crate::Upload::check_fields(forms);
    crate::Idempotent::check_fields(forms);
    PrefixQuota::check_fields(forms);
    crate::archive::ArchiveStats::check_fields(forms);
    Build::check_label(forms);
    let failing = Failing { kind: "resize".into(), since: ClusterTime(1), why: "no space".into() };
    forms.add(Failing::LABEL, failing.to_label().as_bytes());
}

/// Builds a `#[non_exhaustive]` struct with the update syntax, which Rust allows only in the crate that defines it.
#[macro_export]
#[doc(hidden)]
macro_rules! with_fields {
    ($type:path { $($field:ident $(: $value:expr)?,)* ..$base:expr }) => {{
        let mut record: $type = $base;
        $(record.$field = $crate::with_fields!(@value $field $($value)?);)*
        record
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
}
