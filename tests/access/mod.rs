//! Tests of secrets, tokens and HTTPS.

mod audit;
mod https;
mod joins;
mod other_users;
mod secrets;
mod tokens;
mod traffic;
