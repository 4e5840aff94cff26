//! Access: tokens, and the checks of what a client may do.

pub mod context_verb;
pub mod join_token;
pub mod secret;
pub mod token;
