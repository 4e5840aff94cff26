//! Tests that slow HTTP clients cannot exhaust the memory of a node, nor keep it from other clients.
//!
//! They take much memory and many file descriptors, so they run with the other loads:
//!
//! ```sh
//! cargo test --test processes loads::memory::slow_clients -- --ignored --nocapture
//! ```

use std::io::{ErrorKind, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::support::{TestCluster, comes_true_within, peak_resident};

#[test]
#[ignore = "a load"]
fn slow_uploads_wait_for_memory() {
    let cluster = node();
    let request = head("PUT /v1/kv/report", &format!("content-length: {VALUE}\r\n")) + &"x".repeat(VALUE / 20 * 19);
    let _uploads = clients(&cluster, 1400, &request);
    check(&cluster, "1,400 slow uploads");
}

#[test]
#[ignore = "a load"]
fn clients_that_do_not_read_lose_their_responses() {
    let cluster = node();
    cluster.put("report", &"x".repeat(VALUE)).expect("it fits");
    let _readers = clients(&cluster, 300, &head("GET /v1/kv?prefix=report", ""));
    check(&cluster, "300 clients that do not read");
    cluster.until("a large read succeeds", || cluster.get("report").is_some());
}

#[test]
#[ignore = "a load"]
fn watchers_that_do_not_read_lose_their_streams() {
    let cluster = node();
    let _watchers = clients(&cluster, 300, &head("GET /v1/kv/report?watch&from=0", ""));
    for _ in 0..4 {
        cluster.until("a large write succeeds", || cluster.put("report", &"x".repeat(VALUE)).is_ok());
    }
    check(&cluster, "300 watchers that do not read");
}

fn node() -> TestCluster {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("it has a limit");
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).expect("a soft limit may reach the hard one");
    TestCluster::heavy(|settings| settings.nodes = 1)
}

fn head(line: &str, headers: &str) -> String {
    format!("{line} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n")
}

/// Opens connections, and sends as much of the request on each as the node accepts.
fn clients(cluster: &TestCluster, count: usize, request: &str) -> Vec<TcpStream> {
    let connect = |_| TcpStream::connect(cluster.processes.http(0)).expect("it listens");
    let mut streams = Vec::from_iter((0..count).map(connect));
    let mut unsent = vec![request.as_bytes(); count];
    for _ in 0..ROUNDS {
        for (stream, rest) in streams.iter_mut().zip(&mut unsent) {
            stream.set_nonblocking(true).expect("it is a socket");
            match stream.write(rest) {
                Ok(len) => *rest = &rest[len..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => *rest = &[],
            }
        }
        assert!(comes_true_within(ROUND_MAX, || cluster.put("small", "1").is_ok()), "the node works off a round");
    }
    streams
}

fn check(cluster: &TestCluster, load: &str) {
    cluster.put("small", "2").expect("a small write needs no budget");
    let peak_mib = peak_resident(cluster.processes.pid(0).expect("it runs")) / 1024;
    eprintln!("{load}: {peak_mib} MiB at the peak");
    assert!(peak_mib < PEAK_MAX_MIB);
}

/// The limit of the node's memory. It is less than 300 values and an idle node take together.
const PEAK_MAX_MIB: u64 = 320;

/// The size of a value, in bytes.
const VALUE: usize = 1_000_000;

/// The number of turns of each client. The node reads between two turns.
const ROUNDS: usize = 50;

/// Time limit of a round. A debug build on a busy machine needs minutes to encode 300 large responses.
const ROUND_MAX: Duration = Duration::from_mins(10);
