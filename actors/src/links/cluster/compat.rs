//! Links to earlier releases, which do not read bundles and get each message in a frame of its own.
//!
//! A gateway that reads bundles is in a second group. The hello has no field to say so, and older peers ignore the group.

use ractor::{ActorCell, pg};

/// Tells the peers that this gateway reads bundles.
pub(super) fn announce_bundles(name: &str, gateway: ActorCell) {
    pg::join(bundles_group(name), vec![gateway]);
}

/// Returns true if the gateway behind this proxy reads bundles.
pub(super) fn takes_bundles(name: &str, proxy: &ActorCell) -> bool {
    pg::get_members(&bundles_group(name)).iter().any(|member| member.get_id() == proxy.get_id())
}

/// Returns the name of the group by which this gateway says that it reads bundles.
pub(super) fn bundles_group(gateway: &str) -> String {
    format!("{gateway}/bundles")
}
