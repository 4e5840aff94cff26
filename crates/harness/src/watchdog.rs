//! A process that kills the process groups of all children when this process ends, for any reason.
//!
//! Suppose that a test has started three nodes, and is then killed with SIGKILL. The nodes must not keep running.
//!
//! The kernel can kill a child whose parent has ended, but only on Linux, and not the processes that the child has
//! started. The watchdog is a shell script, because this process may be any test program.

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use nix::unistd::Pid;
use parking_lot::Mutex;

/// Starts the watchdog, unless it runs already.
pub(crate) fn start() -> io::Result<()> {
    let mut watchdog = WATCHDOG.lock();
    if watchdog.is_none() {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", SCRIPT, "tenure-watchdog"]).env_clear().current_dir("/");
        // In a group of its own, it does not get the Ctrl-C of the terminal.
        shell.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        *watchdog = Some(shell.spawn()?);
    }
    Ok(())
}

/// Adds a process group to those that end with this process.
pub(crate) fn watch(group: Pid) {
    tell("watch", group);
}

/// Removes a process group that has ended.
pub(crate) fn forget(group: Pid) {
    tell("forget", group);
}

/// Sends the script a line such as `watch -1234`. The minus sign makes `kill` treat the number as a process group.
fn tell(order: &str, group: Pid) {
    if let Some(pipe) = WATCHDOG.lock().as_mut().and_then(|watchdog| watchdog.stdin.as_mut()) {
        // This fails only if the watchdog was killed.
        let _ = pipe.write_all(format!("{order} -{group}\n").as_bytes());
    }
}

static WATCHDOG: Mutex<Option<Child>> = Mutex::new(None);

/// The watchdog. Its first loop keeps `groups`, a list that is separated by spaces. That loop ends when the pipe
/// closes, which happens when this process ends. The second loop then kills the groups that are left.
const SCRIPT: &str = r#"
trap '' HUP INT TERM
groups=' '
while read -r order group; do
    case "$order:$groups" in
        watch:*) groups="$groups$group " ;;
        forget:*" $group "*) groups="${groups%% $group *} ${groups#* $group }" ;;
    esac
done
for group in $groups; do kill -s KILL -- "$group"; done
"#;
