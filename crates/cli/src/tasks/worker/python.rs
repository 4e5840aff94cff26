//! `tenure worker jobs.py`: starts the worker of the Python package in the user's Python environment.
//!
//! This process becomes the interpreter, so signals and the exit code need no forwarding. The package defines the
//! worker's options.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tenure_api::diagnostic::{Code, Diagnostic};

use crate::shell::context::set;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;

/// Flags of `worker python`.
#[derive(Debug, clap::Args)]
pub struct PythonArgs {
    /// Python files or module names, and the worker's options, such as --processes, --slots and --reload
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true, value_name = "MODULE")]
    words: Vec<OsString>,
}

/// Replaces this process with the worker. Returns only if that fails.
pub(super) fn run(args: PythonArgs, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let python = interpreter()?;
    let nodes = frame.nodes.iter().flat_map(|nodes| ["--node", nodes]);
    let mut worker = Command::new(&python);
    worker.args(["-m", "tenure._worker"]).args(nodes).args(frame.credentials.flags());
    worker.args(frame.output.is_quiet().then_some("--quiet")).args(args.words);
    Err(cannot_start(&python, &worker.exec()))
}

/// Returns the interpreter of the active environment, provided that it has the package.
fn interpreter() -> Result<PathBuf, Diagnostic> {
    let environment = own_environment().or_else(|| set("VIRTUAL_ENV"));
    let candidates =
        environment.map_or_else(|| vec!["python3".into(), "python".into()], |it| vec![it.join("bin/python")]);
    let mut failure = None;
    for python in candidates {
        match Command::new(&python).args(["-c", FIND_PACKAGE]).stdin(Stdio::null()).status() {
            Ok(status) if status.success() => return Ok(python),
            Ok(_) => return Err(no_package(&python)),
            Err(error) => failure = failure.or_else(|| Some(cannot_start(&python, &error))),
        }
    }
    Err(failure.expect("there is a candidate"))
}

/// Returns the virtual environment in the path by which this program was called, such as `.venv/bin/tenure`. A service
/// manager starts a worker in this way, without activating the environment.
fn own_environment() -> Option<PathBuf> {
    let program = PathBuf::from(std::env::args_os().next()?);
    let environment = program.parent()?.parent()?;
    environment.join("pyvenv.cfg").is_file().then(|| environment.to_owned())
}

fn no_package(python: &Path) -> Diagnostic {
    let why = format!("the package `tenure`, version 0.10 or later, is not installed for {}", python.display());
    Diagnostic::new(Code::Config, why).hint(
        "activate your project's virtual environment, or run `pip install ./clients/python` in Tenure's source directory",
    )
}

fn cannot_start(python: &Path, error: &io::Error) -> Diagnostic {
    Diagnostic::new(Code::Config, format!("cannot start {}: {error}", python.display()))
        .hint("a Python worker needs Python 3.9 or later; for other programs, see `tenure worker --help`")
}

/// A program that succeeds if the package has the worker's entry point. It does not import the package, which is slow.
const FIND_PACKAGE: &str = "\
import importlib.util, os, sys
places = getattr(importlib.util.find_spec('tenure'), 'submodule_search_locations', None) or ()
sys.exit(not any(os.path.exists(os.path.join(place, '_worker', '__main__.py')) for place in places))";
