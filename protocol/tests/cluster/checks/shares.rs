//! The law of shares: no start passes a like task whose tenant holds less (M7).
//!
//! It needs a cluster without faults and tasks of one priority. Starts with resources may be earmarked, and hooks go
//! out of turn, so both only count towards the shares.

use std::time::Duration;

use protocol::Epoch;
use protocol::state::{ClusterChange, Depth, LiveTask, MasterView, Requirements, Resources, State, TaskState};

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
            && other.is_like(&need)
            && share(other, &view) < share(&need, &view)
    });
    passed.map_or(Ok(()), |(task, _)| Err(format!("M7 {} passes {task}, whose tenant holds less", granted.id)))
}

fn share(need: &Requirements, view: &MasterView) -> f64 {
    let offers = || view.nodes.iter().map(|it| &it.offer).filter(|offer| offer.kinds.contains(&need.kind));
    let own: Vec<Requirements> =
        view.tasks.iter().map(need_of).filter(|it| it.kind == need.kind && it.tenant == need.tenant).collect();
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
