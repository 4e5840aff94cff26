//! Nodes before version 8, whose views always include their external workers.

use protocol::state::{OutsideView, PauseView, WorkerView};

/// Takes the external workers out of the views of their nodes. A node also loses a kind that both have.
pub(crate) fn without(mut nodes: Vec<WorkerView>, workers: &[OutsideView], pauses: &PauseView) -> Vec<WorkerView> {
    for OutsideView { worker, outside, .. } in workers {
        if let Some(node) = nodes.iter_mut().find(|node| node.node == outside.via) {
            let slots = if pauses.workers.contains(&worker.node) { 0 } else { worker.offer.slots };
            node.offer.slots = node.offer.slots.saturating_sub(slots);
            node.assigned = node.assigned.saturating_sub(worker.assigned);
            node.offer.kinds.retain(|kind| !worker.offer.kinds.contains(kind));
        }
    }
    nodes
}
