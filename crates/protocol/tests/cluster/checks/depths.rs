//! The bound on the attempts of one depth at a worker.

use std::collections::BTreeMap;

use tenure_protocol::{Epoch, SessionId};
use tenure_state::{ClusterChange, Depth, State};

use crate::checks::check::Verdict;

/// The bounds that the sessions of workers have offered.
#[derive(Default)]
pub struct DepthBounds(BTreeMap<SessionId, Bound>);

#[derive(Default)]
struct Bound {
    /// The widest bound so far, because a grant may rest on an earlier offer.
    per_depth: u32,
    has_parents: bool,
}

impl DepthBounds {
    /// Notes an offer, or checks a grant.
    pub fn follow(&mut self, change: &ClusterChange, state: &State) -> Verdict {
        if let ClusterChange::NodeOpened(opened) = change {
            let (bound, offer) = (self.0.entry(opened.session).or_default(), &opened.offer);
            bound.per_depth =
                bound.per_depth.max(offer.nesting.map_or(offer.slots + offer.prefetch, |it| it.per_depth));
            bound.has_parents = offer.nesting.is_some();
        }
        if let ClusterChange::Assigned(granted) = change
            && let Some(grant) = granted.assigned
            && let Some(&Bound { per_depth, has_parents: true }) = self.0.get(&grant.session)
        {
            let (view, depth) = (state.master_view(Epoch(0)), granted.options.unpack().facts.depth);
            let own = view.tasks.iter().filter(|task| task.assigned.is_some_and(|it| it.session == grant.session));
            let peers = own.filter(|task| task.options.unpack().facts.depth == depth).count();
            if depth != Depth::MAX && peers > per_depth as usize {
                return Err(format!("D40 {} has {peers} attempts of {depth:?}, and takes {per_depth}", grant.node));
            }
        }
        Ok(())
    }
}
