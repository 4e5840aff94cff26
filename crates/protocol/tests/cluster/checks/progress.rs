//! The law of progress: after the faults have ended, work that can run does run (I13).
//!
//! It is not enough that all work ends. Another worker, a new master or the next change of an offer would hide a worker
//! that was forgotten. So this check looks at the world four times a second, and fails if one stall lasts.
//!
//! # Invariants
//!
//! * The check changes nothing and draws no random number.
//! * The slots of a worker come from its simulated handlers, and not from a state machine.

use std::collections::BTreeMap;

use tenure_protocol::waits::Unfit;
use tenure_protocol::{ClaimId, Epoch, Fence, NodeId, Revision, TaskId};
use tenure_state::bounds::MAX_DEATHS;
use tenure_state::{ActorId, Depth, MasterView, NodeSession, Requirements, SetPurpose};

use crate::checks::extra_slots::has_extra_slot;
use crate::checks::resources::has_spare;
use crate::host::KINDS;
use crate::options::{MS, SECOND};
use crate::run::served;
use crate::world::{Happening, World};

/// Work that could proceed at this moment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stall {
    /// The log has no session of a live worker, or one with other slots.
    Offer { worker: NodeId, slots: usize, recorded: Option<usize> },
    /// A task is ready, and a worker that it may use has a free slot.
    Task(TaskId),
    /// At most the margin of a resource holder holds up a task, and these attempts stay the same.
    Margin(TaskId, Vec<Fence>),
    /// A task is ready, and the master has no true reason why it waits.
    Unexplained(TaskId),
    /// A task could run, and waits for permits that no attempt uses. A start under a limit is progress.
    IdlePermit { task: TaskId, starts: u64 },
    /// An attempt is granted to a live worker that does not run it.
    Attempt(TaskId, Fence),
    /// A claim could be granted, or its owner does not know of the grant.
    Claim(ClaimId),
    /// A shard has no grant although its set has members, or its holder neither serves nor releases this grant.
    Shard(SetPurpose, Option<Fence>),
    /// An actor has messages, and no turn since this revision.
    Mailbox(ActorId, Revision),
}

impl Stall {
    /// Returns the longest time for which it may last.
    fn limit(&self) -> u64 {
        match self {
            Self::Margin(..) => MARGIN_MAX,
            Self::Shard(..) | Self::Mailbox(..) => HOST_STALL_MAX,
            _ => STALL_MAX,
        }
    }
}

/// The present stalls, each with the time at which it was first seen.
pub type Stalls = BTreeMap<Stall, u64>;

/// A node or a program that runs and reaches the cluster.
pub struct LiveWorker {
    pub id: NodeId,
    /// Its slots, including the lent ones.
    pub slots: usize,
    /// The number of attempts that lend their slots to children.
    pub parents: usize,
    /// If it is ending, the attempts for whose children it still has to take tasks.
    pub last_parents: Option<Vec<Fence>>,
    /// The attempts whose handlers have not returned.
    pub attempts: Vec<Fence>,
    /// The attempts at its node that lend their slots.
    pub lenders: Vec<Fence>,
}

impl LiveWorker {
    /// Returns true if it has a free slot that a task of this depth may use.
    fn has_room(&self, depth: Depth, view: &MasterView) -> bool {
        let own = view.tasks.iter().filter(|task| task.assigned.is_some_and(|it| self.attempts.contains(&it.fence)));
        let above = own.clone().filter(|task| task.options.unpack().facts.depth < depth);
        let mut above = above.filter_map(|task| task.assigned);
        if self.last_parents.as_ref().is_some_and(|parents| !above.any(|grant| parents.contains(&grant.fence))) {
            return false;
        }
        let peers = own.filter(|task| task.options.unpack().facts.depth == depth);
        self.attempts.len() < self.slots && (self.parents == 0 || peers.count() < self.slots - self.parents)
    }
}

impl World {
    /// Checks that no stall has lasted too long, and schedules the next check.
    pub fn check_progress(&mut self) {
        self.queue.add(self.time + INTERVAL, Happening::Progress);
        self.check_order();
        let earlier = std::mem::take(&mut self.stalls);
        for stall in self.find_stalls() {
            let since = earlier.get(&stall).copied().unwrap_or(self.time);
            if self.time - since > stall.limit() {
                self.judge(Err(format!("I13 no progress for {} s: {stall:?}", stall.limit() / SECOND)));
            }
            self.stalls.insert(stall, since);
        }
    }

    /// Runs until a check finds no stall that must end soon.
    pub fn run_while_stalled(&mut self) -> Result<(), String> {
        self.run_until(self.time + INTERVAL)?;
        let is_free =
            self.run_while(self.time + 4 * STALL_MAX, |world| world.stalls.keys().all(|it| it.limit() == MARGIN_MAX))?;
        if is_free { Ok(()) } else { Err(format!("I13 one stall follows another: {:?}", self.stalls)) }
    }

    fn find_stalls(&self) -> Vec<Stall> {
        let oracle = &self.check.oracle;
        let mut workers = self.live_workers();
        if self.options.offers == 0 {
            // Their waits last, so a few parents are soon overdue, and lend to any task.
            workers.iter_mut().filter(|it| it.parents <= SOON_OVERDUE).for_each(|it| it.parents = 0);
        }
        let view = oracle.state.master_view(Epoch(0));
        let mut stalls = stalls_of_workers(&workers, &view);
        stalls.extend(self.unexplained(&workers, &view).into_iter().map(Stall::Unexplained));
        let held = oracle.behind_idle_permits(&view).into_iter();
        let runnable = held.filter(|(_, need)| could_run(need, &view, &workers) && !has_suspect(&view));
        stalls.extend(runnable.map(|(task, _)| Stall::IdlePermit { task, starts: oracle.orders.starts }));
        stalls.extend(stalls_of_margins(&workers, view));
        stalls.retain(|stall| !self.avoids_flapping_worker(stall));
        let awaited = served(self).into_iter().flat_map(|at| self.hosts[at].guards.awaited());
        let untold = awaited.filter(|&claim| oracle.rights.grant(claim).flatten().is_some());
        stalls.extend(oracle.rights.grantable(&oracle.state).chain(untold).map(Stall::Claim));
        stalls.extend(self.stalls_of_hosting());
        stalls
    }

    /// Returns true if a task waits although a worker has room, because that worker is paused. The law of reasons
    /// checks that the pause ends.
    fn avoids_flapping_worker(&self, stall: &Stall) -> bool {
        let (Stall::Task(task) | Stall::Margin(task, _) | Stall::IdlePermit { task, .. }) = *stall else {
            return false;
        };
        self.ask_master(&[task]).iter().flat_map(|wait| &wait.workers).any(|it| it.unfit == Some(Unfit::FLAPPING))
    }

    fn live_workers(&self) -> Vec<LiveWorker> {
        let nodes = served(self).into_iter().map(|at| &self.hosts[at]).filter(|host| host.worker().is_some());
        let nodes = nodes.map(|host| host.live_worker(host.id, self.options.slots, host.handlers.keys().copied()));
        nodes.chain(self.live_programs()).collect()
    }
}

fn stalls_of_workers(workers: &[LiveWorker], view: &MasterView) -> Vec<Stall> {
    let mut stalls = Vec::new();
    for LiveWorker { id, slots, attempts, last_parents, .. } in workers {
        let slots = if last_parents.is_some() { 0 } else { *slots };
        let recorded = view.nodes.iter().find(|session| session.node == *id).map(|it| (it.session, it.offer.slots));
        let (session, recorded) = recorded.map(|(session, slots)| (session, slots as usize)).unzip();
        if recorded != Some(slots) {
            stalls.push(Stall::Offer { worker: *id, slots, recorded });
        }
        let grants = view.tasks.iter().filter_map(|task| Some((task.id, task.assigned?)));
        let idle = grants.filter(|(_, grant)| Some(grant.session) == session && !attempts.contains(&grant.fence));
        stalls.extend(idle.map(|(task, grant)| Stall::Attempt(task, grant.fence)));
    }
    if !has_suspect(view) {
        let runnable = ready_tasks(view).filter(|(_, need)| could_run(need, view, workers));
        stalls.extend(runnable.map(|(task, _)| Stall::Task(task)));
    }
    stalls
}

fn stalls_of_margins(workers: &[LiveWorker], mut view: MasterView) -> Vec<Stall> {
    if view.nodes.iter().all(|it| it.offer.keeper_room.is_none()) || has_suspect(&view) {
        return Vec::new();
    }
    view.nodes.iter_mut().for_each(|it| it.offer.keeper_room = None);
    let attempts = Vec::from_iter(workers.iter().flat_map(|it| &it.attempts).copied());
    let runnable = ready_tasks(&view).filter(|(_, need)| could_run(need, &view, workers));
    runnable.map(|(task, _)| Stall::Margin(task, attempts.clone())).collect()
}

/// Returns the first task of each queue, and the tasks whose next attempt is due.
pub fn ready_tasks(view: &MasterView) -> impl Iterator<Item = (TaskId, Requirements)> {
    let queues = view.waiting.for_workers(view.nodes.iter().map(|session| &session.offer), "");
    let fresh = queues.into_iter().filter_map(|(need, queue)| Some((queue.get_min()?.1, need.clone())));
    let due = view.returned.clone().filter(|task| task.not_before <= view.time);
    fresh.chain(due.map(|task| (task.id, Requirements::of(&task.spec).with_options(&task.options))))
}

/// Returns true if the master has no reason to let a task wait. A kind that fails may wait for the best worker or GPU.
fn could_run(need: &Requirements, view: &MasterView, workers: &[LiveWorker]) -> bool {
    let has_room = |session: &&NodeSession| {
        let worker = workers.iter().find(|it| it.id == session.node);
        let with_slot = worker.filter(|it| it.has_room(need.depth, view) || has_extra_slot(need, session, view));
        with_slot.is_some_and(|it| has_spare(need, it, session, view))
    };
    let pauses = view.waiting.pauses();
    let is_drained = |it: &NodeSession| pauses.drains(it.node, it.outside.as_ref());
    let fit = view.nodes.iter().filter(|session| need.is_met_by(&session.offer) && !is_drained(session));
    let (with_room, busy): (Vec<_>, Vec<_>) = fit.partition(has_room);
    let never_fails = need.kind == KINDS[0];
    !pauses.is_paused(&need.kind)
        && view.waiting.may_start(need)
        && !with_room.is_empty()
        && (never_fails || (busy.is_empty() && need.resources.gpus == 0))
}

/// Returns true if the master may keep workers idle, to find out whether a task kills them.
fn has_suspect(view: &MasterView) -> bool {
    let tasks = view.tasks.iter().cloned().chain(view.returned.clone());
    tasks.filter_map(|task| task.failure_history).any(|failure_history| failure_history.deaths + 1 >= MAX_DEATHS)
}

/// The time between two checks.
const INTERVAL: u64 = 250 * MS;

/// The longest time for which a stall may last. It leaves time for the session of a lost process to expire.
const STALL_MAX: u64 = 5 * SECOND;

/// That time for shards and mailboxes. Their hosts have sessions of up to six seconds, which a new master extends.
const HOST_STALL_MAX: u64 = 7 * SECOND;

/// That time for a margin: ten minutes by the clock of a worker, which may be slow.
const MARGIN_MAX: u64 = 615 * SECOND;

/// The number of parents at one worker that become overdue well within that time.
const SOON_OVERDUE: usize = 2;
