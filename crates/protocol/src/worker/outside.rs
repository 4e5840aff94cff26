//! An external worker at its present node. "Outside" in the identifiers is the older name for these workers.
//!
//! An external worker is a program that fetches tasks over HTTP, such as a Python process. It cannot talk to the
//! master, so the node runs a [`Worker`] on its behalf, and gives the program a lease.
//!
//! 1. The program registers. The node gets a session for it, and passes its attempts on (see the child
//!    modules `intake` and `handout`).
//! 2. The program sends heartbeats. Each response lets it run its attempts for its time to live, counted from the
//!    request. The node responds only while the session lasts longer than that.
//! 3. If the node does not respond, the program moves to another one, and names the attempts that it has. They keep
//!    running.
//! 4. If the program is silent for its time to live, its attempts are handed back. If its node is lost, too, they are
//!    taken back when the session ends.
//!
//! The node *hands back* an attempt when it returns it to the master, and the master *takes back* an attempt when it
//! revokes it.
//!
//! `OutsideWorker` wraps that `Worker`, in its field `machine`, and the master treats it like the worker of any node.
//! The wrapper adds the program's lease, in `step`. `pass_on` converts the inner worker's effects, so that its messages
//! name the external worker as their sender.
//!
//! Clocks may run at slightly different rates. Before the program's time to live is compared with the end of the
//! session, it is therefore `shortened` by the greatest difference that is allowed.
//!
//! # Invariants
//!
//! * The lease of the program ends before its session, and before the node hands an attempt back for its silence (D19
//!   in `docs/internals/rules.md`).
//! * After a move, no attempt starts that the program may have had before (D18).
//! * A worker that has lost its session ends. It never gets another one.
//! * In an outage, the node does not hand back an attempt that may survive outages. The program keeps running it, and
//!   names it when it moves to a node (D26).

pub(super) mod handout;
pub(super) mod intake;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::machine::Worker;
use super::message::{Config, Input, RunOrder, ToMaster, UnsentMessage};
use crate::effects::{Effects, Event};
use crate::master::{Grant, ToWorker};
use crate::message::Body;
use crate::mutants::{Bug, is_on};
use crate::profile::shortened;
use crate::types::{Fence, Incarnation, Nanos, NodeId, SessionId};
use tenure_state::{Options, Program, Refused, WorkerOffer};

/// The identity of an external worker while it is connected to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Address {
    /// The id of the worker.
    pub worker: NodeId,
    /// The number of times that it had moved to another node before it came to this one.
    pub moves: Incarnation,
}

/// A message that a node sends to the master for an external worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FromOutside {
    /// The worker.
    pub sender: Address,
    /// Its process, if the message is a `Hello`.
    pub program: Option<Box<Program>>,
    /// The message.
    pub message: ToMaster,
}

/// Inputs for an external worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum OutsideInput {
    /// The program registers at this node.
    Register(Box<WorkerRegistration>),
    /// The program has sent a heartbeat with this number. It is answered with [`ExternalWorkerEvent::Renewed`].
    Heard(u64),
    /// The program takes this many attempts at a time from now on.
    Slots(u32),
    /// The program allows the node to keep attempts ready beyond its slots.
    AllowPrefetch,
    /// The program is ending, and takes only the tasks that its waiting parents may need.
    Close,
    /// The program has left. Its session ends when all its attempts have returned.
    Leave,
    /// A message from a master.
    Message {
        /// The authenticated sender.
        from: NodeId,
        /// The message.
        message: ToWorker,
    },
}

/// A program that registers at a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct WorkerRegistration {
    /// Its process.
    pub program: Program,
    /// Its name, slots, task kinds and labels. It also gets the other labels of the node.
    pub offer: WorkerOffer,
    /// The ids of its GPUs; see [`Config::gpu_ids`].
    pub gpu_ids: Vec<String>,
    /// The session and attempts that it brings from another node, if it moves.
    pub moved: Option<Moved>,
}

/// The session and the attempts of a program that moves.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Moved {
    /// Its session.
    pub session: SessionId,
    /// The attempts that it has and that are granted or stopping under this session, with the options of their tasks.
    pub held: Vec<(Grant, Options)>,
    /// The GPUs of each attempt in `held` that has some.
    pub gpu_ids: BTreeMap<Fence, Vec<String>>,
    /// The highest fence that it has ever got.
    pub last_fence: Fence,
}

/// Events about an external worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ExternalWorkerEvent {
    /// Pass this attempt on to the program, unless it has brought it along.
    Start(RunOrder),
    /// Prefetched attempts have waited too long for a slot. Report the attempts up to this fence as lost, unless the
    /// program has fetched them.
    Recall(Fence),
    /// The heartbeats up to this number may be answered.
    Renewed(u64),
    /// The lease of the program has run out. Its attempts must be reported as lost.
    Silent,
    /// This node no longer represents the worker. The cluster has refused it, if there is a reason.
    Ended(Option<Refused>),
}

/// An external worker at this node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct OutsideWorker {
    pub(super) address: Address,
    pub(super) machine: Worker,
    program: Program,
    /// The end of the program's lease at the latest. `None` after it has passed.
    lease_end: Option<Nanos>,
    /// After a move, the time until which the program may still hold a lease from its former node, because that node
    /// renews the lease until it learns of the move. `lease_end` is never set to an earlier time than this.
    former_lease: Nanos,
    /// The last heartbeat that waits for a renewal of the session.
    unanswered: Option<u64>,
    /// True if the worker had a session after the previous step, so that the loss of the session is noticed.
    had_session: bool,
}

impl OutsideWorker {
    /// Creates an external worker beside the worker of the node.
    pub(super) fn new(
        node_worker: &Worker,
        address: Address,
        new: WorkerRegistration,
        now: Nanos,
        effects: &mut Effects,
    ) -> Self {
        let WorkerRegistration { program, mut offer, gpu_ids, moved } = new;
        let Config { offer: node_offer, profile, .. } = node_worker.config();
        // Tasks that need the name of the node may run here, too.
        let name = (!node_offer.label.is_empty()).then(|| ("name".to_owned(), node_offer.label.clone()));
        offer.labels = name.into_iter().chain(node_offer.labels.clone()).chain(offer.labels).collect();
        offer.build.clone_from(&node_offer.build);
        // `beside` creates a second `Worker` on this node.
        let mut machine = node_worker
            .beside(Config { incarnation: address.moves, offer, gpu_ids, ..node_worker.config().clone() }, now);
        // The first deadline is the time to live of the whole session, which is the program's lease plus a margin.
        let lease_end = now + program.session_ttl(profile);
        let former_lease = if moved.is_some() { lease_end } else { now };
        let (had_session, mut started) = (moved.is_some(), Effects::new());
        if let Some(moved) = moved {
            // The session's real end is unknown until the master confirms the move. `step` answers a heartbeat only if
            // the session lasts for a full lease, so an end one nanosecond short of that makes every heartbeat wait.
            machine.adopt(moved, now + shortened(program.ttl) - Duration::from_nanos(1), &mut started);
        }
        let worker =
            Self { address, machine, program, lease_end: Some(lease_end), former_lease, unanswered: None, had_session };
        worker.pass_on(started, effects);
        worker
    }

    /// Notes a heartbeat, unless the lease has already ended. `step` answers it once the session lasts long enough.
    pub(super) fn hear(&mut self, now: Nanos, number: u64) {
        if self.lease_end.is_some_and(|lease_end| now < lease_end) {
            self.unanswered = Some(number);
        }
    }

    /// Handles an input of the state machine. Returns false if the worker has ended.
    pub(super) fn step(&mut self, now: Nanos, input: Input, effects: &mut Effects) -> bool {
        let mut inner = Effects::new();

        // The program's lease has just run out.
        if self.lease_end.take_if(|lease_end| *lease_end <= now).is_some() {
            // The program may not be to blame. Without a master, the session is not renewed, and once it no longer
            // covers a lease, the node cannot answer heartbeats. If the program has attempts that survive outages
            // (`has_survivors`), end the worker here without handing them back, so that the program can move with them.
            let could_answer = self.machine.session_end().is_some_and(|end| now + shortened(self.program.ttl) <= end);
            if !could_answer && self.program.can_move && self.machine.has_survivors() {
                return false;
            }
            self.unanswered = None;
            self.tell(ExternalWorkerEvent::Silent, effects);
            // The program's lease is over, so the worker takes no further attempts, and ends when its attempts have
            // returned.
            self.machine.step(now, Input::Drain, &mut inner);
        }

        self.machine.step(now, input, &mut inner);
        self.pass_on(inner, effects);
        // Attempts that were granted ahead of a free slot (prefetched) are recalled if they have waited too long.
        if let Some(fence) = self.machine.prefetch.take_recall(now) {
            self.tell(ExternalWorkerEvent::Recall(fence), effects);
        }

        let end = self.machine.session_end();
        // A heartbeat is answered only if the session outlasts the lease that the response gives to the program.
        let is_covered = |end: Nanos| now + shortened(self.program.ttl) <= end || is_on(Bug::LeaseOutlivesSession);
        if let Some(number) = self.unanswered.take_if(|_| end.is_some_and(is_covered)) {
            self.lease_end = Some(self.former_lease.max(now + self.program.ttl));
            self.tell(ExternalWorkerEvent::Renewed(number), effects);
        }

        let has_lost_session = self.had_session && end.is_none();
        self.had_session = end.is_some();
        !(has_lost_session || self.machine.is_drained() || self.machine.refusal().is_some())
    }

    /// Does the same as [`Worker::send_again`].
    pub(super) fn send_again(&mut self, now: Nanos, message: UnsentMessage, effects: &mut Effects) -> Option<usize> {
        let mut inner = Effects::new();
        let bytes = self.machine.send_again(now, message, &mut inner);
        self.pass_on(inner, effects);
        bytes
    }

    /// Ends the worker at this node without notifying the master. Its session stays, for a move or until it expires.
    pub(super) fn end(mut self, effects: &mut Effects) {
        self.machine.abort_all(effects);
        self.tell(ExternalWorkerEvent::Ended(self.machine.refusal().cloned()), effects);
    }

    /// Returns the time at which a tick has something to do.
    pub(super) fn next_deadline(&self) -> Nanos {
        self.machine.next_deadline().min(self.lease_end.unwrap_or(Nanos::NEVER))
    }

    /// Converts the effects of the inner state machine into messages and events of an external worker.
    fn pass_on(&self, inner: Effects, effects: &mut Effects) {
        for outgoing in inner.send {
            let Body::ToMaster(message) = outgoing.body else { continue };
            let program = matches!(message, ToMaster::Hello { .. }).then(|| Box::new(self.program.clone()));
            effects.send(outgoing.to, Body::FromOutside(FromOutside { sender: self.address, program, message }));
        }
        for event in inner.publish {
            match event {
                Event::Start(run) => self.tell(ExternalWorkerEvent::Start(run), effects),
                Event::Abort { .. } => effects.publish.push(event),
                _ => {}
            }
        }
    }

    fn tell(&self, event: ExternalWorkerEvent, effects: &mut Effects) {
        effects.publish.push(Event::Outside(self.address, event));
    }
}
