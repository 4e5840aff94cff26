//! The terminal of a command that runs under a lock or another primitive.
//!
//! The command has a process group of its own, and a terminal lets only its foreground group read. Under
//! `tenure lock NAME -- vim`, the editor would be stopped at its first read. So this process *lends* the terminal: it
//! makes the command's group the foreground group, which then also gets Ctrl-C.
//!
//! # Invariants
//!
//! * The terminal is lent only if both stdin and stdout are that terminal. Otherwise another program of this process
//!   group may need it: the program before this one in a pipeline (`sudo … | tenure lock …` asks for a password), the
//!   program after it (`… | less`), or the script that started this one in the background, with `/dev/null` as stdin.
//!   The kernel stops a program that reads from a terminal that its group does not have.

use std::fs::File;
use std::io::{IsTerminal as _, stdin, stdout};

use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::{Pid, getpgrp, tcgetpgrp, tcsetpgrp};

/// A terminal that was lent to another process group. When this value is dropped, the terminal comes back.
pub(crate) struct Terminal {
    terminal: File,
    own_group: Pid,
}

impl Terminal {
    /// Lends the terminal to a process group, if this process has it.
    pub(crate) fn lend(group: Pid) -> Option<Self> {
        let own_group = getpgrp();
        // `tcgetpgrp` succeeds only for the controlling terminal of this process, so it also checks that stdin is that
        // terminal.
        if !stdout().is_terminal() || tcgetpgrp(stdin()).ok()? != own_group {
            return None;
        }
        let terminal = File::options().read(true).write(true).open("/dev/tty").ok()?;
        set_foreground(&terminal, group)?;
        // The group may have read from the terminal before, and was then stopped.
        let _ = killpg(group, Signal::SIGCONT);
        Some(Self { terminal, own_group })
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = set_foreground(&self.terminal, self.own_group);
    }
}

/// Puts a process group into the foreground. This also works from the background, because the signal that would stop
/// this process is blocked.
fn set_foreground(terminal: &File, group: Pid) -> Option<()> {
    let mut blocked = SigSet::empty();
    blocked.add(Signal::SIGTTOU);
    blocked.thread_block().ok()?;
    let given = tcsetpgrp(terminal, group);
    let _ = blocked.thread_unblock();
    given.ok()
}
