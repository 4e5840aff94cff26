//! Story: a newcomer gets a first result, either by pasting the README's program and its three-node test into an empty
//! crate, or by starting a cluster in one shell and submitting a task from another.
//!
//! The test takes the programs and the recipe for the crate from the README, so it runs exactly what a newcomer pastes.
//! A quick run skips that build, but the first program still runs as a doc test.

use nix::sys::signal::Signal;

use super::outside::{Crate, recommended_profile};
use crate::command_line::{err, out};
use crate::support::{Running, Turn, is_long, skipped, tenure};

#[test]
#[ignore = "slow"]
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
    empty.cargo(&["add", "--offline", "--path", env!("CARGO_MANIFEST_DIR"), "--no-default-features"]);
    empty.cargo(&["add", "--offline", "tokio", "--features", "macros,rt-multi-thread"]);
    empty.write("src/main.rs", &format!("{program}\n{test}"));
    assert_eq!(out(&empty.build("run", &[])), "hello, world");
    let tested = out(&empty.build("test", &["--", "--format", "pretty"]));
    assert!(tested.contains("greets_although_the_master_dies ... ok"), "{tested}");
}

#[test]
fn the_readme_and_the_guide_share_one_recipe_that_leaves_out_the_command_line() {
    let guide = include_str!("../../docs/guide/languages/rust.md");
    assert!(guide.contains(recommended_profile()));
    for page in [include_str!("../../README.md"), guide] {
        assert!(page.contains("cargo add --path ../tenure/node --no-default-features"));
    }

    let mut tree = std::process::Command::new(env!("CARGO"));
    tree.args(["tree", "--frozen", "--package=tenure", "--no-default-features", "--edges=normal", "--prefix=none"]);
    let crates = out(&tree.current_dir(env!("CARGO_MANIFEST_DIR")).output().expect("cargo runs the tests"));
    let has = |name: &str| crates.lines().any(|line| line.split(' ').next() == Some(name));
    assert!(has("tenure-sdk") && !["tenure-cli", "tenure-lab", "clap", "mimalloc"].into_iter().any(has), "{crates}");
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
