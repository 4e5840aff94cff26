//! Overtaking: decides whether a task may start ahead of a larger task that has found no worker.
//!
//! Suppose that an older task needs 8 CPUs and finds no worker, and the next task needs only 1 CPU, which is free. If
//! small tasks always took the CPUs that become free, the large task would never start. So if the smaller task would
//! take resources that the larger task lacks, the larger task *earmarks* the worker instead: it reserves resources
//! there as they become free, until it has *collected* enough. No resource is kept idle unless a task is about to be
//! overtaken.
//!
//! A job with a concurrency limit has the same problem: its small members could keep it at its limit whenever a worker
//! has enough free resources for a large one. So each large member reserves a *place* in the job, which is one of the
//! concurrent attempts that the limit allows.
//!
//! In a *placement*, the master goes through the waiting tasks in order and picks workers. Throughout this file, `next`
//! is the task that it is trying to place. A *larger* task is any task that requests resources, came before `next` and
//! found no worker; the sizes are not compared. Each placement has one `Overtaking`, and calls three methods:
//!
//! * `pass` records a task that has found no worker, and is therefore passed over.
//! * `is_job_taken` checks whether the job of `next` has a place left for it.
//! * `prevent` is called once a worker is picked for `next`, and makes the earmark. A tenant gets no earmark for more
//!   than its fair share. Otherwise its large tasks would drive out the small tasks of other tenants.
//!
//! `Candidates` has the workers and the jobs, with the capacity that this placement has left. A task's `class` has its
//! requirements, which it shares with similar tasks.

use std::collections::{BTreeMap, BTreeSet};

use super::earmarks::WaitingTask;
use crate::master::candidates::Candidates;
use crate::master::filter::PlacementRequest;
use crate::master::order::{FairShares, NextTask};
use crate::mutants::{Bug, is_on};
use crate::types::{JobId, NodeId, TaskId};
use tenure_state::{Depth, Requirements, Resources};

/// The tasks that one placement has passed over, and its new earmarks.
#[derive(Default)]
pub(in crate::master) struct Overtaking<'a> {
    /// The tasks that found no worker, in the order of the placement. Similar tasks share one search for a worker, and
    /// only the first of them is listed.
    unplaced: Vec<NextTask<'a>>,
    /// The new earmarks, each with its worker, its task and the reserved amounts.
    pub(in crate::master) earmarks: Vec<(NodeId, WaitingTask, Resources)>,
    /// The tasks for which these earmarks were made. A task gets at most one in each placement.
    earmarking_tasks: BTreeSet<TaskId>,
    pub(in crate::master) kept_places: KeptPlaces<'a>,
}

/// The jobs whose remaining places are reserved for larger members, each with one of these members.
pub(in crate::master) type KeptPlaces<'a> = BTreeMap<JobId, (TaskId, &'a Requirements)>;

impl<'a> Overtaking<'a> {
    /// Records a task that has found no worker.
    pub(in crate::master) fn pass(&mut self, task: NextTask<'a>) {
        if !task.class.requirements.resources.is_empty() && !is_on(Bug::NeverEarmarks) {
            self.unplaced.push(task);
        }
    }

    /// Returns true if all places that the job of `next` has left are reserved for larger members.
    pub(in crate::master) fn is_job_taken(&mut self, next: NextTask<'a>, candidates: &Candidates<'a>) -> bool {
        let Some(job) = next.class.requirements.job.filter(|_| !is_on(Bug::KeepsNoPlaceInJob)) else { return false };
        let (cluster, places_left) = (candidates.cluster_view(), candidates.jobs.remaining(Some(job)));
        if places_left == 0 || !cluster.live_tasks.is_limited(job) {
            return false;
        }

        // The larger members of this job: those that this placement has passed over, and those that have an earmark.
        let passed =
            self.unplaced.iter().filter(|passed| passed.class.requirements.job == Some(job) && !passed.yields_to(next));
        let earmarked = cluster.workers.earmarks().of_job(job).map(|task| (task.id, &task.requirements));
        let larger: BTreeMap<_, _> =
            passed.map(|passed| (passed.task, passed.class.requirements)).chain(earmarked).collect();
        // `next` may start if the larger members leave a place over, or if it is one of them.
        if larger.len() < places_left || larger.contains_key(&next.task) {
            return false;
        }

        // A member reserves a place only if some worker could collect its resources. All places are taken if there are
        // at least `places_left` such members.
        let member_for_last_place = larger
            .into_iter()
            .filter(|(_, requirements)| cluster.can_collect_anywhere(requirements))
            .nth(places_left - 1);
        self.kept_places.extend(member_for_last_place.map(|member| (job, member)));
        member_for_last_place.is_some()
    }

    /// Returns true if `next` must not overtake a larger task at this worker. In that case, the larger task earmarks
    /// the worker.
    pub(in crate::master) fn prevent(
        &mut self,
        next: NextTask<'a>,
        node: NodeId,
        shares: &FairShares<'_>,
        candidates: &mut Candidates<'a>,
    ) -> bool {
        let (cluster, next_resources) = (candidates.cluster_view(), &next.class.requirements.resources);
        if next_resources.is_empty() || self.unplaced.is_empty() {
            return false;
        }
        let offer = cluster.workers.offers().offer(node).expect("the worker was picked");

        // An earmark is useless unless it stops `next`, and there is one case in which it may not. A parent task keeps
        // its resources while it waits for its children. If the larger task needs these resources, its earmark lets
        // child tasks through, because the parent would otherwise never end. Such an earmark stops `next` only if
        // `next` has no parent, which is the depth `TOP`.
        let would_block_next =
            |larger: &Resources| next.class.requirements.depth == Depth::TOP || !offer.needs_parents_to_end(larger);

        // Find the first larger task that may earmark this worker.
        for passed in self.unplaced.iter().filter(|passed| !passed.yields_to(next)) {
            let (id, priority, requirements) = (passed.task, passed.priority, passed.class.requirements);
            let worker = candidates.examine(node);
            // The amounts that must be free for the larger task. If waiting parents hold resources on this worker, a
            // margin may be added to what the task has requested.
            let wanted = worker.resource_holders.with_margin(requirements);

            // First, an earmark must help the larger task, which requires that the worker is large enough for it.
            let would_help = offer.resources.covers(&requirements.resources)
                // The free amount of some resource is not enough for both tasks.
                && worker.spare.is_contested(&worker.free, (id, wanted.as_ref()), next.class.requirements)
                // The larger task could start here once enough attempts have ended.
                && cluster.can_collect(node, requirements)
                && would_block_next(&wanted.resources);

            // Second, the larger task must be entitled to an earmark.
            if would_help
                // Its job, if it has one, lets one more member start.
                && candidates.jobs.has(requirements.job)
                // It has not got one in this placement yet.
                && !self.earmarking_tasks.contains(&id)
                // If it has earmarked other workers, it has waited long enough to get one more.
                && cluster.workers.earmarks().may_add(id, node, cluster.now)
                // Its submitter or tenant does not have its fair share already, compared with the owner of `next`.
                && !(passed.is_rival_of(next) && shares.has_enough(requirements, next.class.requirements))
                // Earlier failures of similar tasks (`blame`) do not bar it from this worker or its free GPUs.
                && let Some(larger) = PlacementRequest::new(passed.class, Some(node), candidates)
                && larger.blame.may_collect(candidates.examine(node))
            {
                let reserved = candidates.earmark(node, (id, wanted.as_ref()));
                self.earmarking_tasks.insert(id);
                self.earmarks.push((node, WaitingTask { id, priority, requirements: requirements.clone() }, reserved));
                return true;
            }
        }
        false
    }
}

impl NextTask<'_> {
    /// Returns true if `next` is a slightly later member of the same job, which may overtake this task. A job ends
    /// sooner if such members use the resources that would otherwise be idle.
    fn yields_to(self, next: Self) -> bool {
        let job = self.class.requirements.job;
        job.is_some()
            && (job, self.priority) == (next.class.requirements.job, next.priority)
            && next.task.0.saturating_sub(self.task.0) <= LEEWAY
    }

    /// Returns true if fair shares decide between this task and `next`: they have the same priority, but different
    /// submitters or tenants.
    fn is_rival_of(self, next: Self) -> bool {
        self.priority == next.priority && self.class.requirements.is_rival_of(next.class.requirements)
    }
}

/// The greatest difference of ids at which a later member of a job may overtake an earlier one without causing an
/// earmark.
const LEEWAY: u64 = 64;
