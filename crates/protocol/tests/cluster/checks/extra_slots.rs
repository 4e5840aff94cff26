//! The law of the extra slot: the command of a hook does not wait beside a node that runs no hook.

use tenure_protocol::access::EXEC;
use tenure_state::{Depth, MasterView, NodeSession, Requirements};

/// Returns true if a worker must take this task even though its slots are taken.
pub fn has_extra_slot(need: &Requirements, worker: &NodeSession, view: &MasterView) -> bool {
    let mut own = view.tasks.iter().filter(|task| task.assigned.is_some_and(|it| it.session == worker.session));
    let is_command = need.depth == Depth::HOOK && need.kind == EXEC;
    is_command
        && worker.outside.is_none()
        && worker.offer.slots > 0
        && own.all(|task| task.options.unpack().facts.depth != Depth::HOOK)
}
