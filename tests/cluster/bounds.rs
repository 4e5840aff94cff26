//! Tests that a node returns memory to the system, and that a limit of open files leaves room for other requests beside
//! streams. The tests of memory under a flood are in `tests/loads/memory/floods.rs`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use tenure_api::types::TaskState;

use crate::support::{BINARY, TestCluster, resident, write_script};

#[test]
#[ignore = "slow"]
fn a_node_returns_the_memory_of_deleted_keys() {
    // The log holds the values until a snapshot replaces it.
    let cluster =
        TestCluster::heavy(|settings| (settings.nodes, settings.flags) = (1, vec!["--snapshot-every=400".into()]));
    let (client, pid) = (cluster.library(), cluster.processes.pid(0).expect("it runs"));
    let keys = (0..1000).map(|number| format!("k{number}"));
    for key in keys.clone() {
        cluster.wait(client.kv().put(key, vec![b'v'; 100_000]).into_future()).expect("there is room");
    }
    let full = resident(pid);
    for key in keys {
        cluster.wait(client.kv().delete(key).into_future()).expect("it is deleted");
    }
    cluster.until("half of the 100 MB is returned", || resident(pid) + 50_000 < full);
}

#[test]
#[ignore = "slow"]
fn a_node_asks_for_no_huge_pages_and_leaves_them_to_commands() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let pid = cluster.processes.pid(0).expect("it runs");
    let mappings = std::fs::read_to_string(format!("/proc/{pid}/smaps")).expect("it runs");
    assert_eq!(mappings.lines().find(|line| line.starts_with("VmFlags:") && line.contains(" hg")), None);
    let own = std::process::id();
    let script = format!(r#"[ "$(grep ^THP /proc/self/status)" = "$(grep ^THP /proc/{own}/status)" ]"#);
    assert_eq!(cluster.ended(&cluster.submit_script(&script)).state, TaskState::Done);
}

#[test]
#[ignore = "slow"]
fn a_node_that_may_open_few_files_serves_requests_beside_streams() {
    let tools = tempfile::tempdir().expect("a temporary folder");
    let program = write_script(tools.path(), &format!("ulimit -n {FILES}; exec {BINARY} \"$@\""));
    let cluster = TestCluster::with(|settings| {
        settings.nodes = 1;
        settings.program = program;
    });

    let mut streams = Vec::new();
    let refusal = loop {
        match stream(&cluster) {
            Ok(stream) => streams.push(stream),
            Err(refusal) => break refusal,
        }
        assert!(streams.len() < FILES, "there is no limit");
    };
    assert!(streams.len() > FILES / 4, "only {} streams", streams.len());
    let limit = format!("at most {} streams", streams.len());
    for part in [&*limit, &format!("{FILES} files"), "ulimit -n", "LimitNOFILE="] {
        assert!(refusal.contains(part), "{part} is not in {refusal}");
    }
    cluster.put("beside", "them").expect("a write is served");
    assert_eq!(cluster.get("beside").as_deref(), Some("them"));
    let task = cluster.submit_script("true");
    assert_eq!(cluster.ended(&task).state, TaskState::Done, "there are files for a command, too");
}

/// Opens a stream at the first node. If the node refuses it, returns the answer.
fn stream(cluster: &TestCluster) -> Result<TcpStream, String> {
    let http = cluster.processes.http(0);
    let mut stream = TcpStream::connect(http).expect("the node listens");
    write!(stream, "GET /v1/kv?watch HTTP/1.1\r\nhost: {http}\r\nconnection: close\r\n\r\n").expect("it is sent");
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("it answers");
    if status.ends_with(b"200") {
        return Ok(stream);
    }
    let mut refusal = String::new();
    stream.read_to_string(&mut refusal).expect("it is text");
    Err(refusal)
}

/// Maximum number of open files of a node in one test.
const FILES: usize = 256;
