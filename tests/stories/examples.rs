//! Test that every program in `examples/` runs to its end.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::{BINARY, Turn};

#[test]
#[ignore = "slow"]
fn every_example_runs_to_its_end() {
    let _turn = Turn::take_heavy();
    let home = tempfile::tempdir().expect("a temporary folder");
    // The programs run concurrently, because each of them mostly waits.
    let programs: Vec<Program> = names().into_iter().map(|name| Program::start(name, home.path())).collect();
    programs.into_iter().for_each(Program::check);
}

#[test]
#[ignore = "slow"]
fn workflows_outlast_a_kill_at_each_boundary() {
    let _turn = Turn::take_heavy();
    let home = tempfile::tempdir().expect("a temporary folder");
    Program::start("workflows".to_owned(), home.path()).check();
}

#[test]
fn the_coordination_tutorial_quotes_its_example_unchanged() {
    let program = include_str!("../../examples/master_worker.rs");
    let blocks = include_str!("../../docs/start-coordination.md").split("```rs\n").skip(1);
    let excerpts: Vec<&str> = blocks.filter_map(|rest| Some(rest.split_once("```")?.0)).collect();
    assert!(!excerpts.is_empty(), "the tutorial shows code");
    for excerpt in excerpts {
        assert!(program.contains(excerpt), "examples/master_worker.rs does not contain this code:\n{excerpt}");
    }
}

/// A running example. It is killed if it is dropped before its end.
struct Program {
    name: String,
    child: Child,
    told: PathBuf,
}

impl Program {
    fn start(name: String, home: &Path) -> Self {
        let (program, told) = (example(&name), home.join(&name));
        let file = File::create(&told).expect("a file for what it says");
        let both = (file.try_clone().expect("the same file"), file);
        let mut command = Command::new(&program);
        command.current_dir(home).stdin(Stdio::null()).stdout(both.0).stderr(both.1);
        let child = command.spawn().unwrap_or_else(|error| {
            panic!("{}: {error}; `cargo test` builds it, and so does `cargo build --examples`", program.display())
        });
        Self { name, child, told }
    }

    /// Waits for the end, and checks that the program has succeeded and printed something.
    fn check(mut self) {
        let late = Instant::now() + TIMEOUT;
        let mut status = None;
        while status.is_none() && Instant::now() < late {
            status = self.child.try_wait().expect("it can be asked");
            std::thread::sleep(POLL);
        }
        let told = std::fs::read_to_string(&self.told).unwrap_or_default();
        assert!(status.is_some_and(|status| status.success()), "{} ended with {status:?}:\n{told}", self.name);
        assert!(!told.is_empty(), "{} shows nothing", self.name);
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // An error means that it has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the names of all programs in `examples/`. A program that is not listed in the manifest was not built, and
/// fails the test.
fn names() -> Vec<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples");
    let files = std::fs::read_dir(folder).expect("there are examples").map(|file| file.expect("a file").path());
    let programs = files.filter(|path| path.extension().is_some_and(|ending| ending == "rs"));
    let names: Vec<String> = programs.filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned())).collect();
    assert!(names.len() > 10, "there are examples: {names:?}");
    names
}

/// Returns the path of an example, which is next to the binary.
pub fn example(name: &str) -> PathBuf {
    Path::new(BINARY).with_file_name("examples").join(name)
}

/// Pause between two checks of a program.
const POLL: Duration = Duration::from_millis(10);

/// Far longer than any of them takes.
const TIMEOUT: Duration = Duration::from_mins(2);
