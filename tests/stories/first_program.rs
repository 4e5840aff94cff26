//! Story: ten minutes to the first result. There is an empty crate with one dependency and the program of the README. A
//! cluster and a task come from two other shells, and the program's own test uses three nodes.
//!
//! The test takes the programs from the README, so it runs exactly what a newcomer pastes. Only the build time differs,
//! because the crate uses the dependencies that the workspace has already built.

use nix::sys::signal::Signal;

use super::outside::Crate;
use crate::command_line::{err, out};
use crate::support::{Running, Turn, tenure};

#[test]
fn from_an_empty_crate_to_the_first_result() {
    let _turn = Turn::take();
    let home = tempfile::tempdir().expect("a temporary folder");
    let empty = Crate::empty(home.path());
    empty.cargo(&["add", "--offline", "--path", env!("CARGO_MANIFEST_DIR")]);
    empty.cargo(&["add", "--offline", "tokio", "--features", "macros,rt-multi-thread"]);

    let programs = programs();
    let [program, test] = programs.as_slice() else { panic!("the first page has two programs: {programs:#?}") };
    assert!(program.lines().count() <= 25, "25 lines are enough");
    assert_eq!(program.matches("#[task]").count(), 1);
    empty.write("src/main.rs", &format!("{program}\n{test}"));

    assert_eq!(out(&empty.cargo(&["run", "--offline", "--quiet"])), "hello, world");

    let mut dev = Running::dev(&[], home.path());
    let echo = tenure(&["submit", "tenure.echo", "\"hello\"", "--wait"], home.path());
    assert_eq!((out(&echo), echo.status.code()), ("\"hello\"".to_owned(), Some(0)), "{}", err(&echo));
    dev.signal(Signal::SIGINT);
    assert_eq!(dev.code(), Some(0));

    let tested = out(&empty.cargo(&["test", "--offline", "--quiet", "--", "--format", "pretty"]));
    assert!(tested.contains("greets_although_the_master_dies ... ok"), "{tested}");
}

/// Returns the programs in the README, in order.
fn programs() -> Vec<String> {
    include_str!("../../README.md")
        .split("```rust\n")
        .skip(1)
        .filter_map(|rest| Some(rest.split_once("```")?.0.to_owned()))
        .collect()
}
