//! The laws of resources: for the grants in the log (M1), for the handlers that run, and for progress.

use tenure_protocol::worker::{Allocation, RunOrder};
use tenure_protocol::{Epoch, Fence, SessionId};
use tenure_state::{ClusterChange, Depth, MasterView, NodeSession, Query, Requirements, Resources, State};

use crate::checks::check::Verdict;
use crate::checks::progress::{LiveWorker, ready_tasks};
use crate::checks::resource_holders::may_have_margin;

/// An attempt whose handler has not returned.
#[derive(Clone)]
pub struct Holder {
    pub allocation: Allocation,
    /// True if it has ever lent its CPUs.
    pub has_lent: bool,
}

/// Checks that a grant fits into the offer in the log.
pub fn grant_fits(change: &ClusterChange, state: &State) -> Verdict {
    let ClusterChange::Assigned(granted) = change else { return Ok(()) };
    let asked = granted.options.unpack().resources;
    let Some(grant) = granted.assigned.filter(|_| !asked.is_empty()) else { return Ok(()) };
    let answer = state.query(&Query::UsedResources { after: SessionId(grant.session.0 - 1) });
    let (_, mut used) = Vec::<(SessionId, Resources)>::try_from(answer).expect("the answer fits").remove(0);
    used -= &asked;
    let worker = state.master_view(Epoch(0)).nodes.into_iter().find(|it| it.session == grant.session);
    let fits = worker.is_some_and(|it| it.offer.free_beside(&used).covers(&asked));
    fits.then_some(()).ok_or_else(|| format!("M1 {} is granted {asked} beside {used}", grant.node))
}

impl Holder {
    /// Returns the holder for an attempt that starts, and checks that it fits beside the others of its worker.
    pub fn start<'a>(
        run: &RunOrder,
        others: impl Iterator<Item = &'a Self>,
        (mut free, mut gpu_ids): (Resources, Vec<String>),
    ) -> (Self, Verdict) {
        let (asked, got) = (&run.options.resources, run.allocation.gpu_ids.as_deref().unwrap_or_default());
        for other in others {
            free -= &other.held(other.has_lent);
            gpu_ids.retain(|id| !other.allocation.gpu_ids.iter().flatten().any(|held| held == id));
        }
        let fits = free.covers(asked) && gpu_ids.iter().filter(|id| got.contains(id)).count() as u64 == asked.gpus;
        let named = run.options.facts.granted_gpus.get(&run.grant.attempt.number);
        let fits = fits && named.is_none_or(|it| it.positions().map(|at| format!("gpu{at}")).eq(got.iter().cloned()));
        let why = || format!("M2 {} starts with {asked} {got:?}, and free is {free} {gpu_ids:?}", run.grant.attempt);
        (Self { allocation: (*run.allocation).clone(), has_lent: false }, fits.then_some(()).ok_or_else(why))
    }

    fn held(&self, lends: bool) -> Resources {
        let mut held = self.allocation.resources.clone();
        held.cpus *= u64::from(!lends);
        held
    }
}

/// Returns true if a worker has the resources for a task, and no reason to keep them for another one.
pub fn has_spare(need: &Requirements, worker: &LiveWorker, session: &NodeSession, view: &MasterView) -> bool {
    if need.resources.is_empty() {
        return true;
    }
    let offer = &session.offer;
    let (mut free, mut attainable) = (offer.resources.clone(), offer.resources.clone());
    let held_by = |fence: &Fence| {
        let live = view.tasks.iter().find(|task| task.assigned.is_some_and(|grant| grant.fence == *fence));
        live.map(|task| task.options.unpack().resources).or_else(|| view.stopping_resources.get(fence).cloned())
    };
    for fence in &worker.attempts {
        let mut held = held_by(fence).unwrap_or_default();
        if worker.lenders.contains(fence) {
            held.cpus = 0;
            attainable -= &held;
        }
        free -= &held;
    }
    // An attempt with a time limit may have borrowed devices that an earmark has collected.
    let is_endless = |fence: &Fence| {
        view.tasks.iter().any(|task| task.spec.timeout.is_zero() && task.assigned.is_some_and(|it| it.fence == *fence))
    };
    let mut collected = free.clone();
    worker.attempts.iter().filter(|fence| !is_endless(fence)).filter_map(held_by).for_each(|held| collected += &held);
    let fits = |need: &Requirements| free.covers(&need.resources) && !may_have_margin(need, session, view);
    let may_keep = |other: Requirements| {
        other.is_met_by(offer)
            && (attainable.covers(&other.resources) || need.depth == Depth::TOP)
            && !fits(&other)
            && (collected.covers(&devices(&other)) || !devices(need).is_empty())
    };
    fits(need) && !ready_with_resources(view).any(may_keep)
}

/// Returns the needs of the ready tasks that ask for resources.
pub fn ready_with_resources(view: &MasterView) -> impl Iterator<Item = Requirements> {
    ready_tasks(view).map(|(_, need)| need).filter(|need| !need.resources.is_empty())
}

fn devices(need: &Requirements) -> Resources {
    need.resources.iter().filter(|(name, _)| !["cpus", "memory"].contains(name)).collect()
}
