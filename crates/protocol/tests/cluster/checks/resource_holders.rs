//! The law of resource holders: tasks of the top depth with memory borrow CPUs from each other only if these are
//! overdue.

use std::collections::BTreeMap;

use tenure_protocol::{Epoch, SessionId};
use tenure_state::{ClusterChange, Depth, MasterView, NodeSession, Options, Requirements, Resources, State};

use crate::checks::check::Verdict;

/// The most CPUs that each session has offered to these tasks. A grant may rest on an earlier offer.
#[derive(Default)]
pub struct ResourceHolderBounds(BTreeMap<SessionId, u64>);

impl ResourceHolderBounds {
    /// Notes an offer, or checks a grant.
    pub fn follow(&mut self, change: &ClusterChange, state: &State) -> Verdict {
        if let ClusterChange::NodeOpened(opened) = change {
            let (most, offer) = (self.0.entry(opened.session).or_default(), &opened.offer);
            let room = offer.keeper_room.filter(|it| !it.is_overdue && offer.held_by_parents.memory > 0);
            *most = room.map_or(offer.resources.cpus + offer.held_by_parents.cpus, |it| it.cpus).max(*most);
        }
        let counts = |it: &Options| it.facts.depth == Depth::TOP && it.resources.cpus > 0 && it.resources.memory > 0;
        if let ClusterChange::Assigned(granted) = change
            && let Some(grant) = granted.assigned.filter(|_| counts(&granted.options.unpack()))
            && let Some(&most) = self.0.get(&grant.session)
        {
            let all = resource_holders(grant.session, &state.master_view(Epoch(0)));
            let used: u64 = all.into_iter().filter(counts).map(|it| it.resources.cpus).sum();
            if used > most {
                return Err(format!(
                    "M14 the resource holders of one depth have {used} of {most} processors at {}",
                    grant.node
                ));
            }
        }
        Ok(())
    }
}

/// Returns true if a task is a resource holder that needs a loan, and is not the first below all waiting resource
/// holders.
pub fn may_have_margin(need: &Requirements, worker: &NodeSession, view: &MasterView) -> bool {
    worker.offer.keeper_room.filter(|_| is_resource_holder(&need.resources)).is_some_and(|room| {
        let all = resource_holders(worker.session, view);
        let cpus: u64 = all.iter().map(|it| it.resources.cpus).sum();
        let borrows = all.len() >= room.slots as usize || cpus + need.resources.cpus > room.cpus;
        borrows && (need.depth <= room.deepest || all.iter().any(|it| it.facts.depth == need.depth))
    })
}

/// Returns the options of each resource holder at a worker.
fn resource_holders(session: SessionId, view: &MasterView) -> Vec<Options> {
    let own = view.tasks.iter().filter(|task| task.assigned.is_some_and(|it| it.session == session));
    own.map(|task| task.options.unpack()).filter(|it| is_resource_holder(&it.resources)).collect()
}

fn is_resource_holder(asked: &Resources) -> bool {
    asked.iter().any(|(name, amount)| name != "cpus" && amount > 0)
}
