//! Coordination: sessions, and the locks and other primitives that they hold.

mod counters;
mod refusals;
pub(crate) mod right_watch;
pub(crate) mod rights;
pub(crate) mod sessions;
mod shards;

use super::server::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    sessions::routes(routes);
    rights::routes(routes);
    counters::routes(routes);
    shards::routes(routes);
}
