//! The laws of blame, from the grants and the outcomes in the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_protocol::types::{ClusterTime, JobId};
use tenure_protocol::waits::{TaskWait, Unfit};
use tenure_protocol::{Epoch, NodeId, SessionId, TaskId};
use tenure_state::{
    ClusterChange, Command, GpuSet, LiveTask, MasterCommand, MasterView, Outcome, ReleaseCause, Requirements, State,
};

use crate::checks::check::Verdict;

/// The attempts so far, as far as they can justify blame.
#[derive(Default)]
pub struct BlameLaws {
    workers: BTreeMap<SessionId, NodeId>,
    /// The last grant of each task.
    grants: BTreeMap<TaskId, Grant>,
    failed: Vec<Grant>,
    /// The failures that left one try, unless their kind has succeeded at that worker since.
    uncleared: BTreeMap<TaskId, (Grant, ClusterTime)>,
    /// The workers at which a work has failed that succeeded later.
    proven: BTreeSet<(NodeId, Work)>,
}

#[derive(Clone)]
struct Grant {
    task: TaskId,
    work: Work,
    worker: NodeId,
    session: SessionId,
    gpus: GpuSet,
    has_one_retry: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Work {
    kind: String,
    job: Option<JobId>,
    submitter: String,
    tenant: String,
}

impl BlameLaws {
    /// Checks and records one change by a command.
    pub fn follow(&mut self, command: &Command, change: &ClusterChange, state: &State) -> Verdict {
        match (command, change) {
            (_, ClusterChange::NodeOpened(opened)) => {
                self.workers.insert(opened.session, opened.node);
                if let Some(failing) = &opened.offer.failing
                    && !self.proven.iter().any(|(worker, work)| *worker == opened.node && work.kind == failing.kind)
                {
                    return Err(format!("M11 {} is reported as failing without a success elsewhere", opened.node));
                }
            }
            (_, ClusterChange::Assigned(task)) => return self.on_grant(task, state),
            (Command::Master(decision), ClusterChange::Pending { attempt, .. }) => {
                self.on_end(attempt.task, decision, state)
            }
            (Command::Master(decision), ClusterChange::Ended { task, .. }) => self.on_end(*task, decision, state),
            _ => {}
        }
        Ok(())
    }

    /// Returns true if a task waits at a worker because of the failures of another work.
    pub fn is_barred_by_others(&self, wait: &TaskWait, need: &Requirements) -> bool {
        let failing = wait.workers.iter().filter(|group| group.unfit == Some(Unfit::FAILING));
        failing.flat_map(|group| &group.examples).any(|it| !self.proven.contains(&(it.worker, Work::of(need))))
    }

    fn on_grant(&mut self, task: &LiveTask, state: &State) -> Verdict {
        let session = task.assigned.expect("it has a grant").session;
        let Some(&worker) = self.workers.get(&session) else { return Ok(()) };
        let options = task.options.unpack();
        let gpus = options.facts.granted_gpus.get(&task.attempts).copied().unwrap_or_default();
        // A stored step gives the retries back.
        let has_one_retry = !options.facts.has_steps
            && task.failure_history.as_ref().map_or(0, |it| it.failures) + 1 == task.spec.retries;
        let work = Work::of(&need_of(task));
        self.grants.insert(task.id, Grant { task: task.id, work, worker, session, gpus, has_one_retry });
        if let Some((failure, time)) = self.uncleared.remove(&task.id)
            && (failure.session, failure.gpus) == (session, gpus)
            && !options.facts.has_steps
            && time + LAG < state.time()
            && self.runs_at_untried_worker(task, &state.master_view(Epoch(0)))
        {
            return Err(format!("M12 the last try of {} returns to {worker}, and its work runs elsewhere", task.id));
        }
        Ok(())
    }

    fn on_end(&mut self, id: TaskId, decision: &MasterCommand, state: &State) {
        let Some(grant) = self.grants.remove(&id) else { return };
        match *decision {
            MasterCommand::Finish { task, outcome: Outcome::Failed { .. }, .. }
            | MasterCommand::Release { task, cause: ReleaseCause::TimedOut, .. }
                if task == id =>
            {
                self.uncleared.extend(grant.has_one_retry.then(|| (id, (grant.clone(), state.time()))));
                self.failed.push(grant);
            }
            MasterCommand::Finish { task, .. } if task == id => {
                self.uncleared.retain(|_, (it, _)| (it.worker, &it.work.kind) != (grant.worker, &grant.work.kind));
                for Grant { worker, work, .. } in
                    self.failed.iter().filter(|it| it.task == id || it.work == grant.work).cloned()
                {
                    self.proven.insert((worker, work));
                }
            }
            _ => {}
        }
    }

    fn runs_at_untried_worker(&self, task: &LiveTask, view: &MasterView) -> bool {
        let (need, pauses) = (need_of(task), view.waiting.pauses());
        let peers = view.tasks.iter().filter(|peer| Work::of(&need_of(peer)) == Work::of(&need));
        let settled = peers.filter_map(|peer| peer.assigned).filter(|grant| grant.since + LAG < view.time);
        settled.filter_map(|grant| view.nodes.iter().find(|it| it.session == grant.session)).any(|it| {
            let is_drained = pauses.drains(it.node, it.outside.as_ref());
            let is_tried =
                self.failed.iter().any(|failure| failure.worker == it.node && failure.work.kind == need.kind)
                    || task
                        .failure_history
                        .as_ref()
                        .is_some_and(|failure_history| failure_history.lost_on.contains(&it.node));
            let has_parents = !it.offer.held_by_parents.is_empty();
            need.is_met_by(&it.offer) && !has_parents && it.offer.slots > 0 && !is_drained && !is_tried
        })
    }
}

impl Work {
    fn of(need: &Requirements) -> Self {
        let [submitter, tenant] =
            [&need.submitter, &need.tenant].map(|name| if need.job.is_some() { String::new() } else { name.clone() });
        Self { kind: need.kind.clone(), job: need.job, submitter, tenant }
    }
}

fn need_of(task: &LiveTask) -> Requirements {
    Requirements::of(&task.spec).with_options(&task.options)
}

/// The time after which the master has certainly seen where a work runs.
const LAG: Duration = Duration::from_secs(10);
