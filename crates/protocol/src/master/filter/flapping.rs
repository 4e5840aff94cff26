//! Flapping workers: processes that lose their session again and again, although they keep running.
//!
//! Suppose that a worker's link fails for four seconds in every twelve. Each time, the worker loses its attempts and
//! returns with free slots, so it would get the next tasks and lose them, too. The master therefore *pauses* it from
//! its second return on: it gets only tasks that no other worker can run. If it is lost again after the pause has
//! ended, the next pause is twice as long. So the pause soon covers the time between two faults, and the worker gets
//! tasks again soon after the faults have ended.
//!
//! The master keeps these records in memory only. A restarted process has no record.
//!
//! # Invariants
//!
//! * A pause delays no task that only paused workers can run.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::backoff::Backoff;
use crate::master::candidates::ClusterView;
use crate::master::offer_index::OfferGroup;
use crate::mutants::{Bug, is_on};
use crate::profile::Profile;
use crate::types::{ClusterTime, Incarnation, NodeId};
use tenure_state::bounds::MAX_NODES;
use tenure_state::{NodeSession, Requirements};

/// The processes that have lost a session recently, and the workers that are paused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::master) struct Flapping {
    losses: BTreeMap<WorkerProcess, LostSession>,
    /// The end of each pause.
    paused: BTreeMap<NodeId, ClusterTime>,
}

/// The identity of a worker's process, which outlasts its sessions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum WorkerProcess {
    Node(NodeId, Incarnation),
    /// An external worker has a new id in each session.
    External {
        host: String,
        pid: u32,
        name: String,
    },
}

/// The latest lost session of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct LostSession {
    at: ClusterTime,
    /// The pause that begins when the process returns.
    pause: Duration,
}

impl Flapping {
    /// Records that a session has ended. `is_lost` is false if the worker has left in an orderly way.
    pub(in crate::master) fn on_ended(
        &mut self,
        session: &NodeSession,
        is_lost: bool,
        now: ClusterTime,
        profile: &Profile,
    ) {
        let was_paused = self.paused.remove(&session.node).is_some();
        // For a paused worker, even an orderly end counts as a loss. An idle external worker that stops responding
        // seems to leave in an orderly way, because its node ends the session for it.
        let Some(process) = WorkerProcess::of(session).filter(|_| is_lost || was_paused) else { return };
        // The first loss costs no pause. A loss during a pause repeats that pause, and a loss after its end doubles it.
        let pause = match self.losses.get(&process) {
            None if self.losses.len() >= MAX_NODES => return,
            None => Duration::ZERO,
            Some(loss) if was_paused => loss.pause,
            Some(loss) => Backoff::new(2 * profile.session, PAUSE_MAX).after(loss.pause),
        };
        self.losses.insert(process, LostSession { at: now, pause });
    }

    /// Records that a new session has been opened. Returns the pause of its worker, if it gets one.
    pub(in crate::master) fn on_opened(&mut self, session: &NodeSession, now: ClusterTime) -> Option<Duration> {
        let pause = self.losses.get(&WorkerProcess::of(session)?)?.pause;
        if pause.is_zero() || is_on(Bug::NeverPausesWorkers) {
            return None;
        }
        self.paused.insert(session.node, now + pause);
        Some(pause)
    }

    /// Ends the pauses that are due, and forgets old losses. Returns true if a pause has ended.
    pub(in crate::master) fn expire(&mut self, now: ClusterTime) -> bool {
        self.losses.retain(|_, loss| now < loss.at + loss.pause + LOSS_RETENTION);
        self.paused.extract_if(.., |_, until| *until <= now).count() > 0
    }

    /// Returns the end of a worker's pause, if it is paused.
    pub(in crate::master) fn paused_until(&self, worker: NodeId) -> Option<ClusterTime> {
        self.paused.get(&worker).copied()
    }
}

impl ClusterView<'_> {
    /// Returns true if this worker is paused, and a worker that is not paused can run such a task.
    pub(in crate::master) fn is_paused_for(&self, node: NodeId, requirements: &Requirements) -> bool {
        let (offers, paused) = (self.workers.offers(), &self.workers.flapping.paused);
        let can_run = |other| {
            !paused.contains_key(&other)
                && offers.offer(other).is_some_and(|offer| requirements.is_met_by(offer))
                && !self.is_ruled_out(other, requirements)
        };
        paused.contains_key(&node)
            && offers.narrowest(requirements).into_iter().flat_map(OfferGroup::workers).any(can_run)
    }
}

impl WorkerProcess {
    /// Returns `None` for an external worker that has not told its process id.
    fn of(session: &NodeSession) -> Option<Self> {
        let Some(outside) = &session.outside else { return Some(Self::Node(session.node, session.incarnation)) };
        let (host, name) = (outside.program.host.clone(), session.offer.label.clone());
        Some(Self::External { host, pid: outside.program.pid?, name })
    }
}

/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_mins(15);

/// The time after its pause for which a lost session is remembered.
const LOSS_RETENTION: Duration = Duration::from_mins(15);
