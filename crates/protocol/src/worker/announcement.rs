//! The worker's knowledge of whether the master has heard its present offer.
//!
//! Only a `Hello` carries the offer, and it may be lost. A `Welcome` does not name an offer, but it names the time of
//! the request to which it responds. After a change, every request is a `Hello`, so the response to any later request
//! confirms the change.

use crate::mutants::{Bug, is_on};
use crate::types::Nanos;

/// The announcement of a worker's offer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct OfferAnnouncement {
    last_request: Option<Nanos>,
    /// The time of the last request before the latest change, until a later request is answered.
    outdated_request: Option<Nanos>,
}

impl OfferAnnouncement {
    /// Records that the offer has changed.
    pub(super) fn on_change(&mut self) {
        self.outdated_request = self.last_request;
    }

    /// Records that a `Hello` or a `Renew` is sent.
    pub(super) fn on_request(&mut self, now: Nanos) {
        self.last_request = Some(now);
    }

    /// Records the response to a request. Requests at the same time cannot be told apart, so they count as the earlier
    /// one.
    pub(super) fn on_answer(&mut self, sent: Nanos) {
        self.outdated_request.take_if(|outdated| *outdated < sent || is_on(Bug::TrustsOldWelcome));
    }

    /// Returns true if the master may not know the latest change, so that the next request must be a `Hello`.
    pub(super) fn is_pending(&self) -> bool {
        self.outdated_request.is_some()
    }
}
