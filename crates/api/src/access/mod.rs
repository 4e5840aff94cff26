//! Access: tokens, and the checks of what a client may do.

pub mod join_tokens;
pub mod tokens;
