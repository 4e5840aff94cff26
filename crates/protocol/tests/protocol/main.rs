//! Tests of single state machines. Each one checks a rule that its name states.
//!
//! These tests are a program of their own, because a unit test that steps a replica, a master, a worker or a client
//! would compile most of the optimised library a second time. The modules named `inspection` show them the few private
//! facts that they need.

mod access;
mod client;
mod linearizability;
mod master;
mod replica;
mod worker;
