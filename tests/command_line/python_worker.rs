//! Tests of how `tenure worker MODULE` finds its interpreter. The tests of the Python package cover the worker itself.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Output;

use crate::command_line::{err, out};
use crate::support::{BINARY, command_of, write_script};

/// Creates a virtual environment whose interpreter prints the environment's name and its arguments.
fn environment(home: &Path, name: &str, has_package: bool) -> PathBuf {
    let (root, found) = (home.join(name), u8::from(!has_package));
    fs::create_dir_all(root.join("bin")).unwrap();
    fs::write(root.join("pyvenv.cfg"), "").unwrap();
    let script = write_script(&root, &format!("[ \"$1\" != -c ] || exit {found}\necho {name} \"$@\"; exit 7"));
    symlink(script, root.join("bin/python")).unwrap();
    symlink(BINARY, root.join("bin/tenure")).unwrap();
    root
}

fn worker(program: &Path, path: &Path, active: Option<&Path>) -> Output {
    let words = ["--node", "a:1", "worker", "--context", "prod", "jobs.py", "--slots", "8", "--help"];
    let mut command = command_of(program, &words, path);
    command.env("PATH", path.join("bin")).env("VIRTUAL_ENV", active.unwrap_or(Path::new(""))).output().unwrap()
}

#[test]
#[ignore = "slow"]
fn a_worker_runs_in_the_most_specific_environment() {
    let home = tempfile::tempdir().unwrap();
    let [system, active, own] = ["system", "active", "own"].map(|name| environment(home.path(), name, true));
    let (installed, in_environment) = (Path::new(BINARY), own.join("bin/tenure"));
    for (output, name) in [
        (worker(installed, &system, None), "system"),
        (worker(installed, &system, Some(&active)), "active"),
        (worker(&in_environment, &system, Some(&active)), "own"),
    ] {
        let expected = format!("{name} -m tenure._worker --node a:1 --context prod jobs.py --slots 8 --help");
        assert_eq!((out(&output), output.status.code()), (expected, Some(7)), "{}", err(&output));
    }
}

#[test]
#[ignore = "slow"]
fn a_missing_interpreter_or_package_is_named() {
    let home = tempfile::tempdir().unwrap();
    let bare = environment(home.path(), "bare", false);
    let said = err(&worker(Path::new(BINARY), home.path(), Some(&bare)));
    assert!(said.contains("is not installed for") && said.contains("bare/bin/python"), "{said}");
    let said = err(&worker(Path::new(BINARY), home.path(), None));
    assert!(said.contains("cannot start python3"), "{said}");
}
