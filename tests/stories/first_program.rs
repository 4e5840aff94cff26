//! Story: a newcomer gets a first result, either by pasting the README's program and its three-node test into an empty
//! crate, or by starting a cluster in one shell and submitting a task from another.
//!
//! The test takes the programs from the README, so it runs exactly the code that a newcomer pastes. The build is
//! shorter, because the crate reuses the dependencies that the workspace has already built. A quick run skips that
//! build, but the first program still runs as a doc test.

use nix::sys::signal::Signal;

use super::outside::Crate;
use crate::command_line::{err, out};
use crate::support::{Running, Turn, is_long, skipped, tenure};

#[test]
fn from_an_empty_crate_to_the_first_result() {
    let programs = programs();
    let [program, test] = programs.as_slice() else { panic!("the README has two programs: {programs:#?}") };
    assert!(program.lines().count() <= 25, "25 lines are enough");
    assert_eq!(program.matches("#[task]").count(), 1);
    if !is_long() {
        return skipped("the README's programs get a crate of their own only with TENURE_LONG=1");
    }

    let (_turn, home) = (Turn::take_heavy(), tempfile::tempdir().expect("a temporary folder"));
    let empty = Crate::empty(home.path());
    // Unlike the README, this keeps the default features. Without them, many dependencies would be built again.
    empty.cargo(&["add", "--offline", "--path", env!("CARGO_MANIFEST_DIR")]);
    empty.cargo(&["add", "--offline", "tokio", "--features", "macros,rt-multi-thread"]);
    empty.write("src/main.rs", &format!("{program}\n{test}"));
    assert_eq!(out(&empty.build("run", &[])), "hello, world");
    let tested = out(&empty.build("test", &["--", "--format", "pretty"]));
    assert!(tested.contains("greets_although_the_master_dies ... ok"), "{tested}");
}

#[test]
fn from_two_shells_to_the_first_result() {
    let (_turn, home) = (Turn::take(), tempfile::tempdir().expect("a temporary folder"));
    let mut dev = Running::dev(&[], home.path());
    let echo = tenure(&["submit", "tenure.echo", "\"hello\"", "--wait"], home.path());
    assert_eq!((out(&echo), echo.status.code()), ("\"hello\"".to_owned(), Some(0)), "{}", err(&echo));
    dev.signal(Signal::SIGINT);
    assert_eq!(dev.code(), Some(0));
}

/// Returns the programs in the README, in order.
fn programs() -> Vec<String> {
    include_str!("../../README.md")
        .split("```rust\n")
        .skip(1)
        .filter_map(|rest| Some(rest.split_once("```")?.0.to_owned()))
        .collect()
}
