//! Tests that every implementation passes.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use tokio::sync::mpsc;

use super::*;

pub(crate) const SYSTEMS: &[&dyn System] = &[
    #[cfg(target_os = "linux")]
    &linux::Linux,
    &portable::Portable,
];

#[tokio::test]
async fn a_timer_rings_once_for_its_last_setting_and_ends_when_it_is_dropped() {
    for system in SYSTEMS {
        let (rung, mut heard) = mpsc::unbounded_channel();
        let timer = system.timer(Box::new(move || rung.send(uptime()).unwrap())).unwrap();
        // The second wait is longer than one sleep of the fallback.
        for wait in [3, 150].map(Duration::from_millis) {
            timer.set(Duration::from_hours(1));
            let deadline = uptime() + wait;
            timer.set(wait);
            assert!(heard.recv().await.unwrap() >= deadline);
        }
        drop(timer);
        assert_eq!(heard.recv().await, None);
    }
}

#[test]
fn a_file_keeps_its_identity_under_another_name_and_has_the_space_that_was_allocated() {
    for system in SYSTEMS {
        let folder = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| folder.path().join(name));
        system.allocate(&File::create(&old).unwrap(), 1 << 20).unwrap();
        let before = system.stat(&old).unwrap();
        assert!(before.blocks >= 2048, "{before:?}");
        std::fs::rename(&old, &new).unwrap();
        assert_eq!(system.stat(&old).unwrap_err().kind(), io::ErrorKind::NotFound);
        assert_eq!(system.stat(&new).unwrap().identity, before.identity);
        assert_ne!(system.stat(folder.path()).unwrap().identity, before.identity);
        system.check_access(&new, AccessFlags::W_OK).unwrap();
        system.check_access(&new, AccessFlags::X_OK).unwrap_err();
    }
}

#[test]
fn a_group_runs_until_its_last_process_has_ended() {
    for system in SYSTEMS {
        let mut child = Command::new("cat").stdin(Stdio::piped()).process_group(0).spawn().unwrap();
        let group = Pid::from_raw(child.id().cast_signed());
        assert!(system.group_runs(group));
        child.wait().unwrap();
        assert!(!system.group_runs(group));
    }
}

#[test]
fn a_signal_with_its_default_action_is_not_ignored() {
    for system in SYSTEMS {
        // The default action of the second one is to do nothing.
        assert!(!system.ignores(Signal::SIGUSR2) && !system.ignores(Signal::SIGWINCH));
    }
}

#[test]
fn the_fallback_says_what_needs_linux() {
    let error = portable::Portable.abstract_address(b"name").unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::Unsupported);
    assert_eq!(error.to_string(), "a socket without a file needs Linux");
}
