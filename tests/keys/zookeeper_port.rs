//! Tests of the port for ZooKeeper's clients that need no such client: its settings, and a node without a quorum.
//! `tests/zookeeper` has those with real clients.

use std::assert_matches;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Stdio;

use bytes::BytesMut;
use nix::sys::signal::Signal;
use tenure_zookeeper::wire::{self, Acl, Code, ConnectRequest, Create, Header, Reply, Request, Welcome, op};

use crate::support::{Running, TIMEOUT, TestCluster, Turn, command};

#[test]
#[ignore = "slow"]
fn a_node_without_a_quorum_serves_only_clients_that_accept_old_data() {
    let mut cluster = TestCluster::with(|settings| settings.zookeeper = Some(ANY_PORT));
    let address = cluster.processes.zookeepers()[0];
    cluster.put("app/colour", "blue").expect("a whole cluster acknowledges");
    cluster.until("it serves", || word(address, "isro") == "rw");
    let read = Request::GetData { path: "/app/colour".into(), watch: false };
    let (mut strict, _) = connect(address, false).expect("it serves");
    assert_matches!(call(&mut strict, &read), Ok(Reply::Data(Some(data), _)) if data == "blue");

    cluster.processes.kill(1);
    cluster.processes.kill(2);
    assert_eq!(frame(&mut strict), None, "the client is sent to the other nodes");
    cluster.until("it is read-only", || word(address, "isro") == "ro");
    assert!(word(address, "srvr").contains("not currently serving"));
    assert!(connect(address, false).is_none());
    let (mut reader, welcome) = connect(address, true).expect("it serves old data");
    assert_eq!(welcome.read_only, Some(true));
    assert_matches!(call(&mut reader, &read), Ok(Reply::Data(Some(data), _)) if data == "blue");
    let create = Create { op: op::CREATE, path: "/new".into(), data: None, acl: Acl::open(), flags: 0, ttl_ms: None };
    assert_eq!(call(&mut reader, &Request::Create(create)), Err(Code::NOT_READ_ONLY));

    cluster.processes.restart(1).expect("it starts again");
    cluster.until("it serves again", || word(address, "isro") == "rw");
    assert_eq!(frame(&mut reader), None, "the client can get a real session");
}

#[test]
fn a_dev_cluster_opens_the_ports_on_request() {
    let (_turn, folder) = (Turn::take(), tempfile::tempdir().expect("a temporary folder"));
    let mut dev = command(&["dev", "--zookeeper", "127.0.0.1:0", "-o", "jsonl"], folder.path());
    let mut dev = Running(dev.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("the binary is there"));
    let line = BufReader::new(dev.0.stdout.take().expect("it is a pipe")).lines().next().expect("it speaks");
    let started: serde_json::Value = serde_json::from_str(&line.expect("a text")).expect("a document");
    for index in 0..3 {
        let address = started["nodes"][index]["zookeeper"].as_str().and_then(|address| address.parse().ok());
        assert_eq!(word(address.expect("each node has one"), "ruok"), "imok");
    }
    dev.signal(Signal::SIGINT);
    assert_eq!(dev.code(), Some(0));
}

#[test]
#[ignore = "slow"]
fn only_clients_from_the_allowed_networks_are_served() {
    let cluster = TestCluster::with(|settings| {
        (settings.nodes, settings.zookeeper) = (1, Some(ANY_PORT));
        settings.flags = vec!["--zookeeper-allow=10.0.0.0/8, fd00::/8".into()];
    });
    assert_eq!(word(cluster.processes.zookeepers()[0], "ruok"), "");
    let log = || std::fs::read_to_string(cluster.processes.log(0)).unwrap_or_default();
    cluster.until("the log has the reason", || log().contains("it is in no network of --zookeeper-allow"));
}

#[test]
#[ignore = "slow"]
fn a_port_that_would_bypass_tokens_or_has_wrong_settings_is_refused() {
    let (_turn, folder) = (Turn::take(), tempfile::tempdir().expect("a temporary folder"));
    let node = ["node", "--ephemeral", "--listen=127.0.0.1:0", "--http=127.0.0.1:0"];
    for (flags, reason) in [
        (&["--zookeeper=0.0.0.0:0"][..], "--zookeeper-allow"),
        (&["--zookeeper=127.0.0.1:0", "--require-token", "--insecure"], "--zookeeper-allow"),
        (&["--zookeeper=127.0.0.1:0", "--zookeeper-allow=intranet"], "`intranet` is not an IP address"),
        (&["--zookeeper=127.0.0.1:0", "--zookeeper-min-session=1m"], "session timeouts"),
        (&["--zookeeper=2181"], "HOST:PORT"),
    ] {
        let refused = command(&[&node, flags].concat(), folder.path()).output().expect("the binary is there");
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && said.contains(reason), "{flags:?}: {said}");
    }
}

const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

fn open(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("the port is open");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a time above zero");
    stream
}

/// Returns the answer to a four-letter word. It is empty if the node closes the connection.
fn word(address: SocketAddr, word: &str) -> String {
    let (mut stream, mut answer) = (open(address), String::new());
    let _ = stream.write_all(word.as_bytes()).and_then(|()| stream.read_to_string(&mut answer));
    answer
}

/// Opens a session. Returns `None` if the node closes the connection.
fn connect(address: SocketAddr, read_only: bool) -> Option<(TcpStream, Welcome)> {
    let (mut stream, mut hello) = (open(address), BytesMut::new());
    ConnectRequest { timeout_ms: 40_000, read_only: Some(read_only), ..ConnectRequest::default() }.encode(&mut hello);
    stream.write_all(&hello).expect("the connection is new");
    let welcome = Welcome::decode(&frame(&mut stream)?).expect("a valid frame");
    Some((stream, welcome))
}

fn call(stream: &mut TcpStream, request: &Request) -> Result<Reply, Code> {
    let mut bytes = BytesMut::new();
    request.encode(1, &mut bytes);
    stream.write_all(&bytes).expect("the connection is open");
    let frame = frame(stream).expect("the node replies");
    let (header, body) = Header::decode(&frame).expect("a valid frame");
    if header.code == Code::OK {
        Ok(Reply::decode(request.op(), body).expect("a valid reply"))
    } else {
        Err(header.code)
    }
}

/// Returns the next frame, or `None` at the end of the connection.
fn frame(stream: &mut TcpStream) -> Option<bytes::Bytes> {
    let (mut received, mut buffer) = (BytesMut::new(), [0; 1024]);
    loop {
        if let Some(frame) = wire::take_frame(&mut received, wire::FRAME_MAX).expect("a valid length") {
            return Some(frame);
        }
        match stream.read(&mut buffer).expect("the node answers or closes in time") {
            0 => return None,
            len => received.extend_from_slice(&buffer[..len]),
        }
    }
}
