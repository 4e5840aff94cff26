//! The filter rule for declines: a task does not return to a worker that cannot run it, while another worker exists.
//!
//! If the other workers leave, the task returns. Its worker declines it again, and the state then fails it.

use crate::master::candidates::ClusterView;
use crate::master::offer_index::OfferGroup;
use crate::types::NodeId;
use tenure_state::Requirements;

impl ClusterView<'_> {
    /// Returns true if this worker has declined such a task, and a suitable worker exists that has not.
    pub(in crate::master) fn is_ruled_out(&self, node: NodeId, requirements: &Requirements) -> bool {
        if requirements.declined_by.is_empty() {
            return false;
        }
        let offers = self.workers.offers();
        let has_declined = |node: NodeId| {
            let session = self.workers.get(&node).and_then(|worker| worker.session.as_ref());
            session.is_some_and(|it| requirements.declined_by.contains(&it.session))
        };
        let is_untried =
            |other| !has_declined(other) && offers.offer(other).is_some_and(|offer| requirements.is_met_by(offer));
        has_declined(node) && offers.narrowest(requirements).into_iter().flat_map(OfferGroup::workers).any(is_untried)
    }
}
