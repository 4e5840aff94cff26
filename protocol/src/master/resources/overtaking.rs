//! The decision whether a task may overtake larger ones that have found no room in the same placement.
//!
//! If it would take resources that such a task lacks, that task earmarks the worker instead (M3). So nothing is kept
//! idle unless a task is about to be overtaken.
//!
//! A tenant makes no earmark for more than its share. Otherwise its large tasks would drive out the small ones of others.
//!
//! In a job with a limit, a larger member also keeps one place. Otherwise the job could be full whenever a worker has room.

use std::collections::{BTreeMap, BTreeSet};

use super::earmarks::WaitingTask;
use crate::master::candidates::Candidates;
use crate::master::filter::Applicant;
use crate::master::order::{Next, Shares};
use crate::mutants::{Bug, is_on};
use crate::state::{Depth, Need, Resources};
use crate::types::{JobId, NodeId, TaskId};

/// The tasks that one placement has passed over, and its new earmarks.
#[derive(Default)]
pub(in crate::master) struct Overtaking<'a> {
    /// The first task of each choice of workers without room, in the order of the placement.
    passed: Vec<Next<'a>>,
    pub(in crate::master) earmarks: Vec<(NodeId, WaitingTask, Resources)>,
    /// The tasks of these earmarks.
    served: BTreeSet<TaskId>,
    pub(in crate::master) kept_places: KeptPlaces<'a>,
}

/// The jobs whose remaining places are kept for larger members, each with one of these.
pub(in crate::master) type KeptPlaces<'a> = BTreeMap<JobId, (TaskId, &'a Need)>;

impl<'a> Overtaking<'a> {
    /// Records a task that has found no room.
    pub(in crate::master) fn pass(&mut self, task: Next<'a>) {
        if !task.wish.need.resources.is_empty() && !is_on(Bug::NeverEarmarks) {
            self.passed.push(task);
        }
    }

    /// Returns true if all places that the job of `next` has left are kept for larger members.
    pub(in crate::master) fn is_job_taken(&mut self, next: Next<'a>, candidates: &Candidates<'a>) -> bool {
        let Some(job) = next.wish.need.job.filter(|_| !is_on(Bug::KeepsNoPlaceInJob)) else { return false };
        let (ground, left) = (candidates.ground(), candidates.jobs.left(Some(job)));
        if left == 0 || !ground.live_tasks.is_limited(job) {
            return false;
        }
        let passed = self.passed.iter().filter(|passed| passed.wish.need.job == Some(job) && !passed.yields_to(next));
        let earmarked = ground.workers.earmarks().of_job(job).map(|task| (task.id, &task.need));
        let larger: BTreeMap<_, _> = passed.map(|passed| (passed.task, passed.wish.need)).chain(earmarked).collect();
        if larger.len() < left || larger.contains_key(&next.task) {
            return false;
        }
        let last = larger.into_iter().filter(|(_, need)| ground.can_collect_anywhere(need)).nth(left - 1);
        self.kept_places.extend(last.map(|member| (job, member)));
        last.is_some()
    }

    /// Earmarks a worker if `next` must not overtake there, and returns true then.
    pub(in crate::master) fn prevent(
        &mut self,
        next: Next<'a>,
        node: NodeId,
        shares: &Shares<'_>,
        candidates: &mut Candidates<'a>,
    ) -> bool {
        let (ground, asked) = (candidates.ground(), &next.wish.need.resources);
        if asked.is_empty() || self.passed.is_empty() {
            return false;
        }
        let offer = ground.workers.offers().offer(node).expect("the worker was picked");
        let binds = |larger: &Resources| next.wish.need.depth == Depth::TOP || !offer.needs_parents_to_end(larger);
        for passed in self.passed.iter().filter(|passed| !passed.yields_to(next)) {
            let (id, priority, need) = (passed.task, passed.priority, passed.wish.need);
            let worker = candidates.meet(node);
            let wanted = worker.keepers.with_margin(need);
            if offer.resources.covers(&need.resources)
                && worker.spare.is_contested(&worker.free, (id, wanted.as_ref()), next.wish.need)
                && ground.can_collect(node, need)
                && binds(&wanted.resources)
                && candidates.jobs.has(need.job)
                && !self.served.contains(&id)
                && ground.workers.earmarks().may_add(id, node, ground.now)
                && !(passed.is_rival_of(next) && shares.has_enough(need, next.wish.need))
                && let Some(larger) = Applicant::new(passed.wish, Some(node), candidates)
                && larger.blame.may_collect(candidates.meet(node))
            {
                let kept = candidates.earmark(node, (id, wanted.as_ref()));
                self.served.insert(id);
                self.earmarks.push((node, WaitingTask { id, priority, need: need.clone() }, kept));
                return true;
            }
        }
        false
    }
}

impl Next<'_> {
    /// Returns true if `next` is one of the next members of the same job. A job ends sooner if these fill its gaps.
    fn yields_to(self, next: Self) -> bool {
        let job = self.wish.need.job;
        job.is_some()
            && (job, self.priority) == (next.wish.need.job, next.priority)
            && next.task.0.saturating_sub(self.task.0) <= LEEWAY
    }

    /// Returns true if the shares of their tenants decide between the two.
    fn is_rival_of(self, next: Self) -> bool {
        self.priority == next.priority && self.wish.need.tenant != next.wish.need.tenant
    }
}

/// The greatest distance of ids at which later members of its job overtake a task freely.
const LEEWAY: u64 = 64;
