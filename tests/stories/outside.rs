//! Crates outside of the workspace, like an application's crates. They have the profile that the README recommends, so
//! Cargo builds Tenure and its dependencies again for them. Only tests of the full size have such crates.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::command_line::{err, out};
use crate::support::BINARY;

/// A crate outside of the workspace.
pub struct Crate(PathBuf);

impl Crate {
    /// Creates an empty crate with `cargo new`.
    pub fn empty(home: &Path) -> Self {
        let new = Self(home.to_path_buf()).cargo(&["new", "--quiet", "--vcs", "none", "hello"]);
        assert!(new.status.success());
        let empty = Self(home.join("hello"));
        empty.write("Cargo.toml", &format!("{}\n{}", read(&empty.0.join("Cargo.toml")), recommended_profile()));
        empty.locked()
    }

    /// Uses the dependency versions of the workspace, which are downloaded already.
    fn locked(self) -> Self {
        self.write("Cargo.lock", &read(&workspace().join("Cargo.lock")));
        self
    }

    pub fn write(&self, file: &str, text: &str) {
        std::fs::write(self.0.join(file), text).expect("the crate is ours");
    }

    /// Runs a command of cargo that builds the crate.
    #[track_caller]
    pub fn build(&self, verb: &str, args: &[&str]) -> Output {
        self.cargo(&[&[verb, "--offline", "--quiet"], args].concat())
    }

    /// Runs cargo in the crate. It must succeed.
    #[track_caller]
    pub fn cargo(&self, args: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO"));
        command.args(args).current_dir(&self.0).env("CARGO_TARGET_DIR", target()).env("NO_COLOR", "1");
        let output = command.output().expect("whoever runs tests has cargo");
        assert!(output.status.success(), "cargo {args:?}: {}\n{}", out(&output), err(&output));
        output
    }
}

/// Returns the build directory of all crates.
fn target() -> &'static Path {
    Path::new(BINARY).ancestors().nth(2).expect("the binary lies in target/debug")
}

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the profile that the README recommends to applications.
pub fn recommended_profile() -> &'static str {
    let (_, rest) = include_str!("../../README.md").split_once("```toml\n").expect("the README has a profile");
    rest.split_once("```").expect("the block ends").0
}
