//! Durable actors and singletons of applications.

mod actor;
mod dead_letters;
mod messages;
mod singletons;

use super::server::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    actor::routes(routes);
    messages::routes(routes);
    dead_letters::routes(routes);
    singletons::routes(routes);
}
