//! The law of shares: no start passes a like task whose submitter holds less, or whose tenant holds less under the same
//! submitter.
//!
//! It needs a cluster without faults and tasks of one priority. Starts with resources may be earmarked, and hooks go
//! out of turn, so both only count towards the shares.

use std::time::Duration;

use tenure_protocol::Epoch;
use tenure_state::{ClusterChange, Depth, LiveTask, MasterView, Requirements, Resources, State, TaskState};

use crate::checks::check::Verdict;
use crate::checks::progress::ready_tasks;

/// Checks a grant.
pub fn least_goes_first(change: &ClusterChange, state: &State) -> Verdict {
    let ClusterChange::Assigned(granted) = change else { return Ok(()) };
    let (need, mut view) = (need_of(granted), state.master_view(Epoch(0)));
    view.tasks.retain(|task| task.id != granted.id);
    let passed = ready_tasks(&view).find(|(task, other)| {
        matches!(state.task_state(*task), Some(TaskState::Pending { not_before }) if not_before + LAG < view.time)
            && need.resources.is_empty()
            && need.depth != Depth::HOOK
            && Requirements { submitter: need.submitter.clone(), ..other.clone() }.is_like(&need)
            && holds_less(other, &need, &view)
    });
    passed.map_or(Ok(()), |(task, _)| Err(format!("M7 {} passes {task}, whose share is smaller", granted.id)))
}

fn holds_less(need: &Requirements, rival: &Requirements, view: &MasterView) -> bool {
    let is_by_tenant = need.submitter == rival.submitter;
    share(need, is_by_tenant, view) < share(rival, is_by_tenant, view)
}

fn share(need: &Requirements, is_by_tenant: bool, view: &MasterView) -> f64 {
    let is_own = |it: &Requirements| {
        (&it.kind, &it.submitter) == (&need.kind, &need.submitter) && (!is_by_tenant || it.tenant == need.tenant)
    };
    let offers = || view.nodes.iter().map(|it| &it.offer).filter(|offer| offer.kinds.contains(&need.kind));
    let own: Vec<Requirements> = view.tasks.iter().map(need_of).filter(is_own).collect();
    let held: Resources = own.iter().map(|it| &it.resources).sum();
    let offered: Resources = offers().map(|offer| &offer.resources).sum();
    let of_slots = own.len() as f64 / offers().map(|offer| f64::from(offer.slots)).sum::<f64>();
    held.iter().map(|(name, amount)| amount as f64 / offered.get(name) as f64).fold(of_slots, f64::max)
}

fn need_of(task: &LiveTask) -> Requirements {
    Requirements::of(&task.spec).with_options(&task.options)
}

/// The longest time between a decision and its entry, without faults.
pub const LAG: Duration = Duration::from_millis(200);
