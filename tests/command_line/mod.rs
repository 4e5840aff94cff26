//! Tests of the command line that belong to no other subject, and of `dev` and `demo`.

mod config;
mod demo;
mod dev;
mod doctor;
mod escapes;
mod guesses;
mod lists;
mod live_views;
mod networks;
mod outputs;
mod python_worker;
mod refusals;

pub use outputs::{ask, err, out};
