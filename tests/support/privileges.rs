//! Processes without root's capabilities, so that they meet permission errors also when the tests run as root.
//!
//! A cluster that is started in one of the [`UNPRIVILEGED`] files runs its nodes in this way. While it exists, so do all
//! commands and workers that its test starts with [`super::command`]. The processes keep their user, and the test
//! itself keeps its capabilities.

use std::cell::Cell;
use std::panic::Location;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use nix::unistd::geteuid;

use super::{BINARY, skipped};

/// The privileges of the processes that this thread starts. The earlier ones apply again when it is dropped.
pub(super) struct Privileges {
    was_unprivileged: bool,
}

impl Privileges {
    /// Chooses the privileges for the test at this place in the source.
    pub(super) fn of(test: &Location) -> Self {
        let is_unprivileged = UNPRIVILEGED.iter().any(|part| test.file().contains(part));
        Self { was_unprivileged: IS_UNPRIVILEGED.replace(is_unprivileged) }
    }
}

impl Drop for Privileges {
    fn drop(&mut self) {
        IS_UNPRIVILEGED.set(self.was_unprivileged);
    }
}

/// Returns the words that precede a program in the commands of this thread. Each replaces its process with the next.
pub(super) fn wrapper() -> &'static [&'static str] {
    if IS_UNPRIVILEGED.get() && geteuid().is_root() && *CAN_DROP { &SETPRIV } else { &[] }
}

/// Returns a command that runs a program with the privileges of this thread's test.
pub(super) fn command(program: &Path) -> Command {
    let Some((first, rest)) = wrapper().split_first() else { return Command::new(program) };
    let mut command = Command::new(first);
    command.args(rest).arg(program);
    command
}

/// Returns true if the modes of files apply to the processes of the [`UNPRIVILEGED`] tests.
pub fn do_permissions_apply() -> bool {
    !geteuid().is_root() || *CAN_DROP
}

/// True if root can start a process without capabilities, and that process can still run the binary.
static CAN_DROP: LazyLock<bool> = LazyLock::new(|| {
    let trial =
        Command::new(SETPRIV[0]).args(&SETPRIV[1..]).args(["sh", "-c", r#"exec "$0" --version"#, BINARY]).output();
    let can_drop = trial.as_ref().is_ok_and(|trial| trial.status.success());
    if !can_drop {
        let why = format!(
            "running the binary without root's capabilities needs `setpriv`, and `chmod o+x` on each directory \
             above {BINARY} that root does not own: {trial:?}"
        );
        assert!(!std::env::var("TENURE_NETNS").is_ok_and(|word| word == "require"), "{why}");
        skipped(&why);
    }
    can_drop
});

thread_local! {
    static IS_UNPRIVILEGED: Cell<bool> = const { Cell::new(false) };
}

/// Root regains at each start of a program the capabilities that are in one of these two sets.
const SETPRIV: [&str; 3] = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"];

/// The tests of files and of the archive.
const UNPRIVILEGED: [&str; 3] = ["tests/files/", "tests/tasks/outputs.rs", "tests/tasks/task_logs.rs"];
