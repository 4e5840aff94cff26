//! The routines that maintain the files of tasks, and the pauses between their runs. A node repeats them for as long as
//! it runs.
//!
//! `FileReplica` asks the timetable which routines are due, runs their procedures, and reports when each has ended. A
//! *sweep* checks which of the files on the disk or in the output store are still needed. A *shortage* means that a
//! writer has lacked disk space.

use std::collections::BTreeMap;
use std::time::Duration;

use super::procedures::{DiskSweep, ErasureCheck, LogExpiry, LossSearch, Occasion, Procedure, Repair, StoreSweep};
use super::step_context::StepContext;
use crate::Nanos;

/// An activity that is repeated. One run of each routine is in progress at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Routine {
    /// Fills the ledger, the list of files that this node must keep, after the start and without pauses. It is repeated
    /// until it succeeds.
    FirstSweep,
    /// Slowly compares the files on the disk with the records of their tasks, and deletes the needless ones.
    Sweep,
    /// Runs only after a writer has lacked disk space.
    ShortageSweep,
    /// Deletes the needless objects in the output store.
    StoreSweep,
    /// Deletes the old logs of tasks that have no record.
    LogExpiry,
    /// Copies the files that have lost their second copy.
    Repair,
    /// Deletes the files of erased tasks.
    Erasure,
    /// Looks for the outputs that are suspected to be lost.
    SuspectCheck,
    /// On the master, looks for the outputs of all finished commands, to find the suspects.
    Audit,
}

/// The times at which the routines run.
pub(super) struct Timetable {
    /// The next start of each routine that is not running.
    due: BTreeMap<Routine, Nanos>,
    /// The start of each routine that is running.
    running: BTreeMap<Routine, Nanos>,
    /// True if a writer has lacked disk space since the last sweep for a shortage began.
    has_shortage: bool,
    /// The pause between two searches for expired logs.
    expiry_pause: Duration,
}

impl Routine {
    pub(super) fn procedure(self, cx: &mut StepContext<'_>) -> Box<dyn Procedure> {
        match self {
            Self::FirstSweep => Box::new(DiskSweep::new(Occasion::Urgent)),
            Self::Sweep => Box::new(DiskSweep::new(Occasion::Routine)),
            Self::ShortageSweep => Box::new(DiskSweep::new(Occasion::Shortage)),
            Self::StoreSweep => Box::new(StoreSweep::routine(cx)),
            Self::LogExpiry => Box::new(LogExpiry::default()),
            Self::Repair => Box::new(Repair::routine()),
            Self::Erasure => Box::new(ErasureCheck::routine()),
            Self::SuspectCheck => Box::new(LossSearch::among_suspects(cx)),
            Self::Audit => Box::new(LossSearch::audit(cx)),
        }
    }
}

impl Timetable {
    pub(super) fn new(log_retention: Duration, now: Nanos) -> Self {
        let due = [
            (Routine::FirstSweep, now),
            (Routine::ShortageSweep, now),
            (Routine::Erasure, now),
            (Routine::Repair, now + REPAIR_PAUSE),
            (Routine::StoreSweep, now + PAUSE),
            (Routine::LogExpiry, now + PAUSE),
            (Routine::SuspectCheck, now + PAUSE),
            (Routine::Audit, now + PAUSE),
        ];
        let expiry_pause = PAUSE + (log_retention / 10).min(EXPIRY_PAUSE_MAX);
        Self { due: due.into(), running: BTreeMap::new(), has_shortage: false, expiry_pause }
    }

    pub(super) fn note_shortage(&mut self) {
        self.has_shortage = true;
    }

    /// Lets a routine run now, unless it is running.
    pub(super) fn bring_forward(&mut self, routine: Routine, now: Nanos) {
        self.due.entry(routine).and_modify(|due| *due = now);
    }

    /// Returns a routine that is due, and counts it as running.
    pub(super) fn take_due(&mut self, now: Nanos) -> Option<Routine> {
        let (routine, _) = self.eligible().find(|(_, due)| *due <= now)?;
        self.due.remove(&routine);
        self.running.insert(routine, now);
        self.has_shortage &= routine != Routine::ShortageSweep;
        Some(routine)
    }

    /// Schedules the next run of a routine that has ended. After a failure, that run tries again.
    pub(super) fn finish(&mut self, routine: Routine, is_success: bool, now: Nanos) {
        let began = self.running.remove(&routine).expect("only a running routine ends");
        let pause = match routine {
            Routine::Repair => REPAIR_PAUSE,
            Routine::Erasure => ERASURE_PAUSE,
            Routine::StoreSweep => STORE_PAUSE,
            // A shortage may last, and each sweep reads records from the master. So the sweeps run at most a quarter of
            // the time.
            Routine::ShortageSweep => now.since(began) * 3,
            Routine::LogExpiry if is_success => self.expiry_pause,
            _ => PAUSE,
        };
        // The periodic sweep takes over once the first sweep has succeeded.
        let next = if routine == Routine::FirstSweep && is_success { Routine::Sweep } else { routine };
        self.due.insert(next, now + pause);
    }

    pub(super) fn next_deadline(&self) -> Nanos {
        self.eligible().map(|(_, due)| due).min().unwrap_or(Nanos::NEVER)
    }

    /// Returns the routines that wait for their next run, with its time. The sweep for a shortage is left out unless
    /// there has been a shortage.
    fn eligible(&self) -> impl Iterator<Item = (Routine, Nanos)> {
        let due = self.due.iter().map(|(routine, due)| (*routine, *due));
        due.filter(|(routine, _)| *routine != Routine::ShortageSweep || self.has_shortage)
    }
}

/// Pause between two runs of most routines.
const PAUSE: Duration = Duration::from_secs(3);

/// Pause between two searches for lost partners and due retries.
const REPAIR_PAUSE: Duration = Duration::from_secs(1);

/// Pause between two reads of the list of erased tasks.
const ERASURE_PAUSE: Duration = Duration::from_secs(5);

/// Pause between two sweeps of the store. Providers charge for each listing.
const STORE_PAUSE: Duration = Duration::from_secs(15);

/// Maximum time that is added to `PAUSE` between two searches for expired logs.
const EXPIRY_PAUSE_MAX: Duration = Duration::from_hours(1);
