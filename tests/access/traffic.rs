//! Tests of the traffic between nodes with a secret: what other processes can read of it, and what they can cause.
//!
//! The tests that read packets need the networks of [`netns`](crate::faults::netns), so they are skipped where those are.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::Path;
use std::process::Stdio;
use std::sync::OnceLock;

use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, setsockopt, socket, sockopt};
use serde_json::Value;
use tenure_api::types::{Members, NewTask, Presence, TaskState};
use tenure_harness::{Network, Settings};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};

use crate::command_line::err;
use crate::faults::netns::on_a_network_with;
use crate::support::{Running, TestCluster, command, tenure};

#[test]
#[ignore = "slow"]
fn with_a_secret_no_text_can_be_read_in_packets() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    check_packets(vec![new_secret(folder.path(), "test.secret")], &[]);
}

/// Shows that the test above would find the strings.
#[test]
#[ignore = "slow"]
fn without_a_secret_every_text_can_be_read_in_packets() {
    check_packets(Vec::new(), &TEXTS);
}

/// Uses a cluster whose nodes have these flags. Checks which of the [`TEXTS`] are in the packets between the nodes.
fn check_packets(flags: Vec<String>, expected: &[&str]) {
    let capture: OnceLock<Capture> = OnceLock::new();
    let prepare = |settings: &mut Settings| {
        // The capture begins before the nodes start.
        capture.get_or_init(Capture::start);
        settings.flags = flags;
        settings.flags.push(format!("--label=name={NAME}"));
    };
    on_a_network_with(NODES, prepare, |network, cluster| {
        for number in 0..9 {
            cluster.put_at(number % 3, &format!("{KEY}-{number}"), VALUE).expect("a quorum is here");
        }
        let task = cluster.submit(NewTask::new("tenure.echo", &PAYLOAD));
        assert_eq!(cluster.ended(&task).state, TaskState::Done);
        let packets = capture.get().expect("it has begun").packets(network);
        for protocol in [TCP, UDP] {
            assert!(packets.iter().any(|packet| packet[9] == protocol), "no packet of protocol {protocol}");
        }
        let has = |packet: &[u8], text: &str| packet.windows(text.len()).any(|part| part == text.as_bytes());
        let found: Vec<&str> =
            TEXTS.into_iter().filter(|text| packets.iter().any(|packet| has(packet, text))).collect();
        assert_eq!(found, expected, "in {} packets", packets.len());
    });
}

#[test]
#[ignore = "slow"]
fn repeated_and_garbled_gossip_changes_nothing() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let secret = new_secret(folder.path(), "test.secret");
    let capture: OnceLock<Capture> = OnceLock::new();
    let prepare = |settings: &mut Settings| {
        capture.get_or_init(Capture::start);
        protect(settings, &secret);
    };
    on_a_network_with(NODES, prepare, |network, cluster| {
        let before = cluster.master_after(0);
        let mut gossip: [Vec<Vec<u8>>; NODES as usize] = Default::default();
        cluster.until("each node has received gossip", || {
            for packet in capture.get().expect("it has begun").packets(network) {
                let receiver = address(&packet[16..20]);
                let index = (0..3).find(|index| network.address(*index) == receiver).expect("it is a node");
                gossip[index].extend(datagram(&packet));
            }
            gossip.iter().all(|received| received.len() >= REPEATED)
        });
        // The first ones may have been lost, because their receivers were not listening yet.
        let gossip = gossip.map(|mut received| received.split_off(received.len() - REPEATED));

        let socket = UdpSocket::bind("0.0.0.0:0").expect("a free port");
        for damaged in 0..tenure_security::OVERHEAD {
            for (index, received) in gossip.iter().enumerate() {
                for datagram in received {
                    let mut garbled = datagram.clone();
                    garbled[damaged] ^= 1;
                    for bytes in [datagram, &garbled] {
                        socket.send_to(bytes, cluster.processes.link(index)).expect("the network works");
                    }
                }
            }
            cluster.put("meanwhile", "served").expect("a quorum is here");
        }
        // The first three bytes mark encrypted gossip. The next four name the secret.
        let causes = ["it is not encrypted", "it is encrypted with another secret", "it was damaged or forged"];
        check_refusals(cluster, &causes.map(|cause| (cause, 1)));
        until_members(cluster, &["n1", "n2", "n3"]);
        assert_eq!(cluster.master_after(0), before, "no election was necessary");
    });
}

#[test]
#[ignore = "slow"]
fn strangers_and_silent_connections_keep_no_node_from_joining() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let [secret, other] = ["test.secret", "other.secret"].map(|name| new_secret(folder.path(), name));
    let cluster = TestCluster::with(|settings| protect(settings, &secret));
    let before = cluster.master_after(0);
    let strangers: [&[&str]; 3] = [&["--cluster=test", &other], &["--cluster=videos", &secret], &["--cluster=test"]];
    let _strangers = strangers.map(|flags| join(&cluster, &[flags, &["--label=name=stranger"]].concat()));
    let mut silent = Vec::new();
    for node in cluster.processes.links() {
        for from in SILENT {
            silent.extend(cluster.wait(connect_silently(from, node)));
        }
    }

    let flags = ["--cluster=test", &secret, "--label=name=newcomer", "--label=place=edge"];
    let _newcomer = join(&cluster, &flags);
    let needs = [("place".to_owned(), "edge".to_owned())].into();
    let task = cluster.submit(NewTask { needs, queue: true, ..NewTask::new("tenure.noop", &()) });
    assert_eq!(cluster.ended(&task).state, TaskState::Done, "the new node works");

    let causes = [
        // Gossip of the open stranger, and of the two with other keys, which have the same address.
        ("it is not encrypted", 1),
        ("it is encrypted with another secret", 1),
        // Connections. The connections of the two strangers with other keys have the same cause and the same address.
        ("it does not encrypt", 1),
        ("it has another secret", 1),
        ("it did not identify itself in time", SILENT.len()),
    ];
    check_refusals(&cluster, &causes);
    until_members(&cluster, &["n1", "n2", "n3", "newcomer"]);
    assert_eq!(cluster.master_after(0), before, "no election was necessary");
}

/// Creates a file with a new secret. Returns the flag for a node that has this secret.
fn new_secret(folder: &Path, name: &str) -> String {
    let file = folder.join(name);
    let file = file.to_str().expect("a plain path");
    let created = tenure(&["secret", "new", file], folder);
    assert!(created.status.success(), "{}", err(&created));
    format!("--secret={file}")
}

/// Gives the nodes a secret, and logs for [`refusals`].
fn protect(settings: &mut Settings, secret: &str) {
    settings.flags = vec![secret.to_owned(), "--log-format=json".into()];
}

/// Starts a node on loopback that wants to join the cluster.
fn join(cluster: &TestCluster, flags: &[&str]) -> Running {
    let links: Vec<String> = cluster.processes.links().iter().map(ToString::to_string).collect();
    let list = format!("--join={}", links.join(","));
    let always = ["node", "--ephemeral", "--profile=wan", "--listen=127.0.0.1:0", "--http=127.0.0.1:0", &list];
    let mut node = command(&[&always[..], flags].concat(), cluster.processes.folder());
    let node = node.env_remove("TENURE_SECRET_FILE").stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    Running(node.expect("the binary is there"))
}

/// Opens more connections from one address than a node waits for. Half of them begin a TLS handshake. Then all are
/// silent.
async fn connect_silently(from: [u8; 4], node: SocketAddr) -> Vec<TcpStream> {
    let mut streams = Vec::new();
    for number in 0..20 {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(SocketAddr::from((from, 0))).expect("it belongs to loopback");
        let mut stream = socket.connect(node).await.expect("the node listens");
        if number % 2 == 0 {
            // The header of a message of 16 KiB.
            stream.write_all(&[0x16, 3, 1, 0x40, 0]).await.expect("the node waits for more");
        }
        streams.push(stream);
    }
    streams
}

/// Waits until each node has logged these causes for refusals, each at least this many times. Checks that no node has
/// logged a cause twice for one address.
fn check_refusals(cluster: &TestCluster, causes: &[(&str, usize)]) {
    for index in 0..cluster.processes.len() {
        let mut logged = Vec::new();
        cluster.until("the node logs all causes", || {
            logged = refusals(cluster, index);
            let count = |cause: &str| logged.iter().filter(|(_, why)| why.starts_with(cause)).count();
            causes.iter().all(|(cause, least)| count(cause) >= *least)
        });
        let different: BTreeSet<_> = logged.iter().collect();
        assert_eq!(different.len(), logged.len(), "{logged:#?}");
    }
}

/// Returns the refusals in the log of a node: the address of the other process, and the cause.
fn refusals(cluster: &TestCluster, index: usize) -> Vec<(IpAddr, String)> {
    let log = std::fs::read_to_string(cluster.processes.log(index)).expect("it has a log");
    let refusal = |line: &str| {
        let line: Value = serde_json::from_str(line).ok()?;
        let from: SocketAddr = line["from"].as_str()?.parse().ok()?;
        Some((from.ip(), line["why"].as_str()?.to_owned()))
    };
    log.lines().filter_map(refusal).collect()
}

/// Waits until each node sees exactly these members, all of them alive.
fn until_members(cluster: &TestCluster, names: &[&str]) {
    cluster.until(&format!("all nodes see {names:?}"), || {
        (0..cluster.processes.len()).all(|index| {
            let seen: Members = cluster.wait(cluster.processes.get(index, "/v1/members")).unwrap_or_default();
            let is_alive = seen.members.iter().all(|member| member.state == Some(Presence::Alive));
            is_alive && seen.members.iter().map(|member| member.label.as_str()).eq(names.iter().copied())
        })
    });
}

/// A capture of all IPv4 packets that arrive in one network namespace.
struct Capture(OwnedFd);

impl Capture {
    /// Begins in the namespace of this thread.
    fn start() -> Self {
        let packets = socket(AddressFamily::Packet, SockType::Datagram, SockFlag::SOCK_CLOEXEC, SockProtocol::EthIp);
        let packets = packets.expect("root may read packets");
        setsockopt(&packets, sockopt::RcvBufForce, &CAPTURE_MAX).expect("root may have a large buffer");
        Self(packets)
    }

    /// Returns the packets from one node to another that have arrived since the last call, from the IP header on.
    fn packets(&self, network: &Network) -> Vec<Vec<u8>> {
        let nodes: Vec<IpAddr> = (0..3).map(|index| network.address(index)).collect();
        let mut packets = Vec::new();
        let mut buffer = vec![0; PACKET_MAX];
        loop {
            let length = match recv(self.0.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT) {
                Ok(length) => length,
                Err(Errno::EAGAIN) => return packets,
                Err(error) => panic!("packets cannot be read: {error}"),
            };
            let packet = &buffer[..length];
            if [12, 16].iter().all(|&at| nodes.contains(&address(&packet[at..at + 4]))) {
                packets.push(packet.to_vec());
            }
        }
    }
}

/// Returns the content of a packet, if it is a UDP datagram.
fn datagram(packet: &[u8]) -> Option<Vec<u8>> {
    let header = usize::from(packet[0] & 15) * 4;
    (packet[9] == UDP).then(|| packet[header + 8..].to_vec())
}

fn address(bytes: &[u8]) -> IpAddr {
    <[u8; 4]>::try_from(bytes).expect("an IPv4 address has four bytes").into()
}

/// Strings that occur nowhere else: the beginning of a key, a value, the payload of a task, and the name of the nodes.
const TEXTS: [&str; 4] = [KEY, VALUE, PAYLOAD, NAME];
const KEY: &str = "text-of-a-key";
const VALUE: &str = "text-of-a-value";
const PAYLOAD: &str = "text-of-a-payload";
const NAME: &str = "text-of-a-name";

const NODES: u8 = 3;

/// Number of datagrams that each node receives again.
const REPEATED: usize = 4;

/// The addresses from which silent connections come.
const SILENT: [[u8; 4]; 2] = [[127, 0, 0, 2], [127, 0, 0, 3]];

/// The numbers of the protocols in the IP header.
const TCP: u8 = 6;
const UDP: u8 = 17;

/// Size of the buffer for packets that were not read yet, in bytes.
const CAPTURE_MAX: usize = 64 << 20;

/// The longest packet, in bytes.
const PACKET_MAX: usize = 1 << 16;
