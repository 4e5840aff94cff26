//! The cluster: its nodes, its master and its events.

pub(crate) mod backup;
pub(crate) mod events;
pub(crate) mod hand_over;
pub(crate) mod masters;
pub(crate) mod quota;
pub(crate) mod roster;
pub(crate) mod status;

use super::server::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    status::routes(routes);
    masters::routes(routes);
    events::routes(routes);
    roster::routes(routes);
    hand_over::routes(routes);
    quota::routes(routes);
    backup::routes(routes);
}
