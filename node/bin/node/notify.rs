//! Reports of a node to the service manager that started it, for example systemd (`sd_notify(3)`).
//!
//! | the node | reports | so that the service manager |
//! |---|---|---|
//! | reads its data, or waits for other nodes | `EXTEND_TIMEOUT_USEC` | gives it more time to start |
//! | is ready, as `/readyz` defines it | `READY=1` | completes the start |
//! | works | `WATCHDOG=1` | does not restart it |
//! | stops | `STOPPING=1`, `EXTEND_TIMEOUT_USEC` | lets running tasks end |
//!
//! # Invariants
//!
//! * Each report of a started node follows a response of its actors. So a node that hangs is restarted.
//! * Without `NOTIFY_SOCKET` in the environment, the node sends nothing.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// Sends reports to the service manager, if there is one.
pub(crate) struct Notifier {
    receiver: Option<(UnixDatagram, SocketAddr)>,
    /// Interval between two reports of a node that is ready.
    pause: Duration,
}

impl Notifier {
    /// Returns the notifier for the service manager that the environment names.
    pub(crate) fn from_env() -> Self {
        Self::new(std::env::var_os)
    }

    fn new(variable: impl Fn(&'static str) -> Option<OsString>) -> Self {
        let receiver = variable("NOTIFY_SOCKET").and_then(|name| {
            let opened = open(&name);
            if let Err(error) = &opened {
                tracing::warn!(%error, "cannot report to the service manager: NOTIFY_SOCKET is {}", name.display());
            }
            opened.ok()
        });
        let number = |name| variable(name).and_then(|text| text.to_str()?.parse::<u64>().ok());
        // The variables of another process may have been passed on to this one.
        let is_own = number("WATCHDOG_PID").is_none_or(|process| process == u64::from(std::process::id()));
        let limit = number("WATCHDOG_USEC").filter(|_| is_own).map(Duration::from_micros);
        // As `sd_watchdog_enabled(3)` recommends, reports are sent at half of the watchdog's time limit.
        Self { receiver, pause: limit.map_or(PAUSE, |limit| (limit / 2).max(RETRY)) }
    }

    /// Returns true if there is a service manager.
    pub(crate) fn has_receiver(&self) -> bool {
        self.receiver.is_some()
    }

    /// Reports that the node reads its data. Never returns.
    pub(crate) async fn loading(&self) {
        self.repeat(&extension(EXTENSION), PAUSE, &async || Some("reads its data".to_owned())).await;
    }

    /// Reports the states of a started node. Never returns. `ready` resolves when the node is ready. `state` returns a
    /// description of the node in one line, or `None` if its actors do not respond.
    pub(crate) async fn started(&self, ready: impl Future<Output = ()>, state: impl AsyncFn() -> Option<String>) {
        let report = extension(EXTENSION);
        tokio::select! {
            () = ready => {}
            () = self.repeat(&report, PAUSE, &state) => unreachable!("it never ends"),
        }
        self.send("READY=1");
        self.repeat("WATCHDOG=1", self.pause, &state).await;
    }

    /// Reports that the node stops, and waits at most `drain` for its tasks.
    pub(crate) fn stopping(&self, drain: Duration) {
        let report = extension(drain.saturating_add(LEAVE_MAX));
        self.send(&format!("STOPPING=1\nSTATUS=waits for running tasks\n{report}"));
    }

    /// Sends `report` with the node's state every `pause`, forever. Sends nothing while `state` returns `None`.
    async fn repeat(&self, report: &str, pause: Duration, state: &impl AsyncFn() -> Option<String>) {
        if self.receiver.is_none() {
            return std::future::pending().await;
        }
        loop {
            let pause = match state().await {
                Some(state) => {
                    // A name of a node may contain line ends. Each line would be a report of its own.
                    self.send(&format!("{report}\nSTATUS={}", state.replace('\n', " ")));
                    pause
                }
                None => RETRY,
            };
            tokio::time::sleep(pause).await;
        }
    }

    fn send(&self, report: &str) {
        let Some((socket, address)) = &self.receiver else { return };
        if let Err(error) = socket.send_to_addr(report.as_bytes(), address) {
            tracing::warn!(%error, "cannot report to the service manager: {}", report.escape_debug());
        }
    }
}

/// Returns a socket for reports, and the address with this name. `@` begins a name in the kernel's abstract namespace.
fn open(name: &OsStr) -> io::Result<(UnixDatagram, SocketAddr)> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => tenure_platform::system().abstract_address(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_MAX))?;
    Ok((socket, address))
}

/// Returns the report that the present start or stop may take this much longer.
fn extension(time: Duration) -> String {
    format!("EXTEND_TIMEOUT_USEC={}", time.as_micros())
}

/// Interval between two reports if there is no watchdog.
const PAUSE: Duration = Duration::from_secs(10);

/// Additional time that each report during the start asks for. It covers some reports that come late.
const EXTENSION: Duration = Duration::from_mins(1);

/// Interval between two queries to actors that do not respond.
const RETRY: Duration = Duration::from_millis(10);

/// Limit for the time in which a node leaves the cluster after its tasks have ended. See [`tenure::Node::shutdown`]:
/// seven election timeouts of the slowest profile, and four seconds.
const LEAVE_MAX: Duration = Duration::from_secs(20);

/// Time limit for one report. The service manager may be busy.
const SEND_MAX: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::net::UnixDatagram as Receiver;

    use super::*;

    /// Returns a notifier that has these variables in its environment.
    fn notifier(variables: &[(&str, &OsStr)]) -> Notifier {
        Notifier::new(|name| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.into()))
    }

    async fn next(receiver: &Receiver) -> String {
        let mut bytes = [0; 512];
        let length = receiver.recv(&mut bytes).await.expect("the socket is open");
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    }

    #[tokio::test]
    async fn a_node_reports_only_what_its_actors_have_answered() {
        let folder = tempfile::tempdir().expect("there is room");
        let path = folder.path().join("notify");
        let receiver = Receiver::bind(&path).expect("the folder is new");
        let notifier = notifier(&[("NOTIFY_SOCKET", path.as_os_str()), ("WATCHDOG_USEC", OsStr::new("1000"))]);
        notifier.stopping(Duration::from_secs(30));
        assert_eq!(next(&receiver).await, "STOPPING=1\nSTATUS=waits for running tasks\nEXTEND_TIMEOUT_USEC=50000000");
        let questions = Cell::new(0);
        let state = async || {
            questions.set(questions.get() + 1);
            (questions.get() > 3).then(|| format!("answer\n{}", questions.get()))
        };
        let reports = async {
            assert_eq!(next(&receiver).await, "READY=1");
            assert_eq!(next(&receiver).await, "WATCHDOG=1\nSTATUS=answer 4");
            assert_eq!(next(&receiver).await, "WATCHDOG=1\nSTATUS=answer 5");
        };
        tokio::select! {
            () = notifier.started(std::future::ready(()), state) => unreachable!("it never ends"),
            () = reports => {}
        }
    }

    #[tokio::test]
    async fn a_start_may_take_longer_than_the_service_manager_allows() {
        let name = format!("tenure-test-notify-{}", std::process::id());
        let address = tenure_platform::system().abstract_address(name.as_bytes()).expect("the name is short");
        let receiver = UnixDatagram::bind_addr(&address).expect("the name is free");
        receiver.set_nonblocking(true).expect("the socket is open");
        let receiver = Receiver::from_std(receiver).expect("this is a runtime");
        let notifier = notifier(&[("NOTIFY_SOCKET", OsStr::new(&format!("@{name}")))]);
        let waits = async || Some("waits for b:7400".to_owned());
        tokio::select! {
            () = notifier.loading() => unreachable!("it never ends"),
            report = next(&receiver) => assert_eq!(report, "EXTEND_TIMEOUT_USEC=60000000\nSTATUS=reads its data"),
        }
        tokio::select! {
            () = notifier.started(std::future::pending(), waits) => unreachable!("it never ends"),
            report = next(&receiver) => assert_eq!(report, "EXTEND_TIMEOUT_USEC=60000000\nSTATUS=waits for b:7400"),
        }
    }

    #[test]
    fn the_watchdog_of_another_process_does_not_count() {
        let pause = |process: &str| {
            let variables = [("WATCHDOG_USEC", OsStr::new("60000000")), ("WATCHDOG_PID", OsStr::new(process))];
            notifier(&variables).pause
        };
        assert_eq!(pause(&std::process::id().to_string()), Duration::from_secs(30));
        assert_eq!(pause("0"), PAUSE);
    }
}
