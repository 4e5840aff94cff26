//! Tests of a node that a service manager runs. The test takes the place of systemd.

use std::os::unix::net::UnixDatagram;
use std::process::Stdio;

use nix::sys::signal::Signal;

use crate::support::{Running, TIMEOUT, Turn, command};

#[test]
#[ignore = "slow"]
fn a_reload_does_not_stop_a_node_that_has_nothing_to_read_again() {
    let _turn = Turn::take();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("notify");
    let manager = UnixDatagram::bind(&path).expect("the folder is new");
    manager.set_read_timeout(Some(TIMEOUT)).expect("it is open");
    let mut node = command(&["node", "--ephemeral", "--listen=127.0.0.1:0", "--http=127.0.0.1:0"], folder.path());
    node.env_remove("TENURE_SECRET_FILE").env_remove("WATCHDOG_PID");
    node.env("NOTIFY_SOCKET", &path).env("WATCHDOG_USEC", "20000");
    let node = Running(node.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the binary is there"));
    let next = || {
        let mut report = [0; 512];
        let length = manager.recv(&mut report).expect("the node reports");
        String::from_utf8_lossy(&report[..length]).into_owned()
    };
    while next() != "READY=1" {}
    node.signal(Signal::SIGHUP);
    // A node that stops reports that immediately, and then nothing.
    for _ in 0..50 {
        let report = next();
        assert!(report.starts_with("WATCHDOG=1"), "{report}");
    }
}
