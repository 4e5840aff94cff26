//! The law of keepers: tasks of one depth that keep resources while they wait borrow nothing from each other (M14).

use std::collections::BTreeMap;

use protocol::state::{ClusterChange, Depth, MasterView, Need, NodeSession, Resources, State};
use protocol::{Epoch, SessionId};

use crate::checks::check::Verdict;

/// The most processors that each session has offered to the keepers of a depth. A grant may rest on an earlier offer.
#[derive(Default)]
pub struct KeeperBounds(BTreeMap<SessionId, u64>);

impl KeeperBounds {
    /// Notes an offer, or checks a grant.
    pub fn follow(&mut self, change: &ClusterChange, state: &State) -> Verdict {
        if let ClusterChange::NodeOpened(opened) = change {
            let (most, offer) = (self.0.entry(opened.session).or_default(), &opened.offer);
            *most =
                offer.keeper_room.map_or(offer.resources.cpus + offer.held_by_parents.cpus, |it| it.cpus).max(*most);
        }
        if let ClusterChange::Assigned(granted) = change
            && let options = granted.options.unpack()
            && let Some(grant) =
                granted.assigned.filter(|_| options.resources.cpus > 0 && is_keeper(&options.resources))
            && let Some(&most) = self.0.get(&grant.session).filter(|_| options.depth != Depth::MAX)
        {
            let used: u64 = processors(grant.session, options.depth, &state.master_view(Epoch(0))).iter().sum();
            if used >= most + options.resources.cpus {
                return Err(format!("M14 the keepers of one depth have {used} of {most} processors at {}", grant.node));
            }
        }
        Ok(())
    }
}

/// Returns true if a task could start only with a loan of the keepers of its depth.
pub fn would_borrow(need: &Need, worker: &NodeSession, view: &MasterView) -> bool {
    worker.offer.keeper_room.filter(|_| is_keeper(&need.resources)).is_some_and(|room| {
        let peers = processors(worker.session, need.depth, view);
        peers.len() >= room.slots as usize || peers.iter().sum::<u64>() + need.resources.cpus > room.cpus
    })
}

/// Returns the processors of each keeper of one depth at a worker.
fn processors(session: SessionId, depth: Depth, view: &MasterView) -> Vec<u64> {
    let own = view.tasks.iter().filter(|task| task.assigned.is_some_and(|it| it.session == session));
    let peers = own.map(|task| task.options.unpack()).filter(|it| it.depth == depth && is_keeper(&it.resources));
    peers.map(|it| it.resources.cpus).collect()
}

fn is_keeper(asked: &Resources) -> bool {
    asked.iter().any(|(name, amount)| name != "cpus" && amount > 0)
}
