//! The health check of `tenure group join`: a shell command that runs at intervals.
//!
//! For example, a web server should be listed in its group only while it responds. The process is a member while the
//! check succeeds, and leaves the group while it fails.

use std::ffi::{OsStr, OsString};
use std::mem::DropGuard;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use tenure_api::parse;
use tokio::sync::watch;

use crate::shell::output::Output;

/// The health check of a member.
#[derive(Debug, clap::Args)]
pub struct HealthCheck {
    /// Be a member only while this shell command exits with 0. The check runs repeatedly, and its output is discarded.
    /// Implies --rejoin
    #[arg(long, value_name = "SCRIPT")]
    health_check: Option<OsString>,
    /// Time between the end of one health check and the start of the next
    #[arg(long, default_value = "1s", value_parser = positive, value_name = "TIME", requires = "health_check")]
    health_interval: Duration,
    /// Time after which a health check is killed and counts as failed
    #[arg(long, default_value = "2s", value_parser = positive, value_name = "TIME", requires = "health_check")]
    health_timeout: Duration,
}

impl HealthCheck {
    /// Returns true if the user has given a health check.
    pub(super) fn is_checked(&self) -> bool {
        self.health_check.is_some()
    }

    /// Runs the check again and again, and publishes its result. Without a check, the member is always healthy.
    pub(super) async fn report(&self, is_healthy: &watch::Sender<bool>, output: &Output) -> ! {
        let Some(script) = &self.health_check else {
            is_healthy.send_replace(true);
            std::future::pending::<!>().await
        };
        let mut has_failed = false;
        loop {
            let result = check(script, self.health_timeout).await;
            is_healthy.send_if_modified(|known| std::mem::replace(known, result.is_ok()) != result.is_ok());
            if let Some(why) = result.as_ref().err().filter(|_| !has_failed) {
                output.note(format!("the health check failed ({why}); not a member until it passes"));
            }
            has_failed = result.is_err();
            tokio::time::sleep(self.health_interval).await;
        }
    }
}

/// Runs the check once, and returns the reason if it fails. Kills the processes that it leaves behind.
async fn check(script: &OsStr, timeout: Duration) -> Result<(), String> {
    let mut command = tokio::process::Command::new("sh");
    command.arg("-c").arg(script).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    let mut shell = command.spawn().map_err(|error| format!("cannot start `sh`: {error}"))?;
    let leader = Pid::from_raw(shell.id().expect("the shell has not been awaited").cast_signed());
    let group = DropGuard::new(leader, |leader| {
        let _ = killpg(leader, Signal::SIGKILL); // It may be empty.
    });
    let status = tokio::time::timeout(timeout, shell.wait()).await;
    drop(group);
    let _ = tokio::time::timeout(REAP_TIMEOUT, reap(&mut shell, leader)).await;
    match status {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(status.code().map_or_else(|| status.to_string(), |code| format!("exit code {code}"))),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no result within {}", parse::duration_text(timeout))),
    }
}

/// Collects the killed processes of a check. This process adopts orphans, so they would otherwise stay as zombies.
async fn reap(shell: &mut tokio::process::Child, group: Pid) {
    let _ = shell.wait().await;
    while waitpid(Pid::from_raw(-group.as_raw()), Some(WaitPidFlag::WNOHANG)).is_ok() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn positive(text: &str) -> Result<Duration, String> {
    Some(parse::duration(text)?).filter(|time| !time.is_zero()).ok_or_else(|| "it must be longer than zero".to_owned())
}

/// Time limit for the end of killed processes. A process that waits for a broken disk ends only after that wait.
const REAP_TIMEOUT: Duration = Duration::from_secs(1);
