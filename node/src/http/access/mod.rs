//! Access: tokens, and the checks of what a client may do.

pub(crate) mod admission;
pub(crate) mod guard;
pub(crate) mod holder;
pub(crate) mod join_tokens;
pub(crate) mod limited;
pub(crate) mod newcomers;
pub(crate) mod origins;
pub(crate) mod protection;
pub(crate) mod refusals;
pub(crate) mod revocation;
pub(crate) mod tokens;

use super::server::routes::Routes;

pub(super) fn routes(routes: &mut Routes) {
    tokens::routes(routes);
    join_tokens::routes(routes);
}
