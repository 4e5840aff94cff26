//! Tests of encrypted links over loopback.

use std::assert_matches;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use tempfile::TempDir;
use tenure_protocol::files::{FileId, FileRef, Intent};
use tenure_protocol::{NodeId, wire};
use tenure_security::{CertificateName, KeyPair, KeyringFiles, Secret, token_hash, worker_id};
use tenure_state::WorkerList;
use tokio::net::TcpStream;

use super::super::*;
use crate::links::LinkEvent;
use crate::links::tests::{down, identity, message, until, up};

type Node = (Arc<ClusterLinks>, Inbox);

fn secret() -> String {
    Secret::generate().to_text().to_string()
}

/// Writes a file with secrets.
fn write(path: &Path, secrets: &[&str]) {
    std::fs::write(path, secrets.join("\n")).unwrap();
    std::fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
}

fn keyring(cluster: &str, secret: PathBuf) -> Arc<Keyring> {
    Keyring::open(cluster, KeyringFiles { secret, tls: None }).unwrap()
}

async fn start(identity: LinkIdentity, tls: Option<Arc<Tls>>) -> Node {
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let config = Config { identity, listen, advertise: None, secret: None, tls, insecure: false };
    super::super::start(config).await.expect("loopback can be listened on")
}

/// Starts a node that encrypts.
async fn secure(node: u64, keyring: &Arc<Keyring>) -> Node {
    let identity = identity(node);
    let tls = encryption(keyring.clone(), &identity);
    start(identity, Some(tls)).await
}

fn target(links: &ClusterLinks) -> DialTarget {
    DialTarget { addr: links.address(), node: None }
}

/// Dials a node that does not accept the dialler, and returns the reason.
async fn refusal(from: &mut Node, to: &ClusterLinks) -> String {
    from.0.set_targets(vec![target(to)]);
    let why = until(&mut from.1, |event| match event {
        LinkEvent::Refused { why, .. } => Some(why.to_string()),
        LinkEvent::Up(peer) => panic!("a link with {peer:?}"),
        _ => None,
    });
    why.await
}

/// Waits until a node has logged that it gave a caller no link, for this reason.
async fn told(links: &ClusterLinks, why: &str) {
    let is_told = || links.shared.logged_refusals.lock().reasons().any(|line| line.contains(why));
    let wait = async {
        while !is_told() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), wait).await.expect(why);
}

/// Returns a file with one new secret, and its keys for the cluster `photos`.
fn photos() -> (TempDir, PathBuf, Arc<Keyring>) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("photos.secret");
    write(&path, &[&secret()]);
    let keyring = keyring("photos", path.clone());
    (folder, path, keyring)
}

#[tokio::test(flavor = "multi_thread")]
async fn long_messages_arrive_and_the_end_of_a_node_is_noticed() {
    let (_folder, _, keys) = photos();
    let ((a, mut inbox_a), (b, mut inbox_b)) = (secure(1, &keys).await, secure(2, &keys).await);
    a.set_targets(vec![target(&b)]);
    up(&mut inbox_a).await;
    up(&mut inbox_b).await;
    let long = Bytes::from_iter((0..wire::MAX_MESSAGE).map(|at| (at % 251) as u8));
    for _ in 0..3 {
        while a.send(NodeId(2), MessageClass::Data, long.clone()) == Err(SendError::Busy) {
            until(&mut inbox_a, |event| matches!(event, LinkEvent::Writable { .. }).then_some(())).await;
        }
        assert!(message(&mut inbox_b).await == long);
        b.send(NodeId(1), MessageClass::Control, Bytes::from_static(b"thanks")).unwrap();
        assert_eq!(message(&mut inbox_a).await, "thanks");
    }
    drop((b, inbox_b));
    assert_eq!(down(&mut inbox_a).await.1, Closed::ByPeer);
    until(&mut inbox_a, |event| matches!(event, LinkEvent::Evidence { .. }).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_are_refused_with_the_reason_and_delay_no_member() {
    let (folder, path, keys) = photos();
    let (a, mut inbox_a) = secure(1, &keys).await;
    let mut silent = Vec::new();
    for _ in 0..100 {
        silent.push(TcpStream::connect(a.address()).await.unwrap());
    }

    let other = folder.path().join("other");
    write(&other, &[&secret()]);
    let mut with_other_secret = secure(2, &keyring("photos", other)).await;
    assert!(refusal(&mut with_other_secret, &a).await.contains("another secret"));

    let videos = LinkIdentity { cluster_name: "videos".into(), ..identity(3) };
    let tls = encryption(keyring("videos", path), &videos);
    let mut of_other_cluster = start(videos, Some(tls)).await;
    assert!(refusal(&mut of_other_cluster, &a).await.contains("another cluster name"));

    let mut open = start(identity(4), None).await;
    assert_eq!(refusal(&mut open, &a).await, Refusal::SecretNeeded.to_string());

    let name = CertificateName::new("photos", NodeId(5), "member");
    let yesterday = Arc::new(Tls::new(keys.clone(), name.clone(), || unix_time() - 30 * 3600));
    let (expired, _inbox) = start(identity(5), Some(yesterday)).await;
    let mut watcher = secure(6, &keys).await;
    assert!(refusal(&mut watcher, &expired).await.contains("check the clocks"));
    while watcher.0.troubles().dials.is_empty() {
        tokio::task::yield_now().await;
    }
    assert_eq!(watcher.0.troubles().dials[&expired.address()], LinkFault::Clock);

    let mut impostor = start(identity(7), Some(Arc::new(Tls::new(keys.clone(), name, unix_time)))).await;
    assert!(refusal(&mut impostor, &a).await.contains("the certificate of tenure://photos/0000000000000005"));

    assert!(a.peers().is_empty());
    let (member, mut inbox) = secure(8, &keys).await;
    member.set_targets(vec![target(&a)]);
    up(&mut inbox).await;
    assert_eq!(up(&mut inbox_a).await.node, NodeId(8));
    for why in ["has another secret", "does not encrypt", "the certificate of tenure://photos/0000000000000005"] {
        told(&a, why).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_secret_refuses_one_without() {
    let (_folder, _, keys) = photos();
    let (mut secure, (open, _inbox)) = (secure(1, &keys).await, start(identity(2), None).await);
    assert!(refusal(&mut secure, &open).await.contains("started without a secret"));
    told(&open, &Refusal::SecretNeeded.to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn links_stay_while_the_secret_is_replaced() {
    let (folder, path, keys) = photos();
    let old = std::fs::read_to_string(&path).unwrap();
    let new = secret();
    let ((a, mut inbox_a), (b, mut inbox_b)) = (secure(1, &keys).await, secure(2, &keys).await);
    a.set_targets(vec![target(&b)]);
    let link = up(&mut inbox_a).await;
    up(&mut inbox_b).await;
    let (only_old, only_new) = (folder.path().join("old"), folder.path().join("new"));
    write(&only_old, &[&old]);
    write(&only_new, &[&new]);

    write(&path, &[&new, &old]);
    keys.reload().unwrap();
    let (newcomer, mut inbox) = secure(3, &keyring("photos", only_new)).await;
    newcomer.set_targets(vec![target(&a)]);
    up(&mut inbox).await;

    write(&path, &[&new]);
    keys.reload().unwrap();
    let mut late = secure(4, &keyring("photos", only_old)).await;
    assert!(refusal(&mut late, &a).await.contains("another secret"));

    a.send(NodeId(2), MessageClass::Data, Bytes::from_static(b"still here")).unwrap();
    assert_eq!(message(&mut inbox_b).await, "still here");
    assert!(a.peers().contains(&link), "the first link is still there");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_outlasts_its_certificates_and_new_links_get_new_ones() {
    static DAYS: AtomicU64 = AtomicU64::new(0);
    let (_folder, _, keys) = photos();
    let ageing = async |node| {
        let clock = || unix_time() + DAYS.load(Ordering::SeqCst) * 24 * 3600;
        start(
            identity(node),
            Some(Arc::new(Tls::new(keys.clone(), CertificateName::new("photos", NodeId(node), "member"), clock))),
        )
        .await
    };
    let ((a, mut inbox_a), (b, mut inbox_b)) = (ageing(1).await, ageing(2).await);
    a.set_targets(vec![target(&b)]);
    let link = up(&mut inbox_a).await;
    up(&mut inbox_b).await;
    for node in 3..6 {
        DAYS.fetch_add(2, Ordering::SeqCst);
        let (newcomer, mut inbox) = ageing(node).await;
        newcomer.set_targets(vec![target(&a)]);
        up(&mut inbox).await;
        a.send(NodeId(2), MessageClass::Data, Bytes::from_static(b"still here")).unwrap();
        assert_eq!(message(&mut inbox_b).await, "still here");
    }
    assert!(a.peers().contains(&link), "the first link is still there");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_without_the_secret_has_links_while_it_is_admitted() {
    let (_folder, _, keys) = photos();
    let (member, mut inbox) = secure(1, &keys).await;
    let workers = watch::Sender::new(None);
    let (requests, mut wanted) = tokio::sync::mpsc::channel(1);
    member.open_gate(JoinGate { workers: workers.subscribe(), requests });

    let (pair, token) = (KeyPair::generate(), keys.join_token(vec![]).unwrap());
    let node = NodeId(pair.node());
    let newcomer = tenure_security::Newcomer::with_token("photos", &pair, &token).unwrap();
    let give = async {
        let request: CredentialsRequest = wanted.recv().await.unwrap();
        assert_eq!((worker_id(&request.key), request.name.as_str()), (pair.node(), "w"));
        assert_eq!(request.token, Some(token_hash(&token.secret())));
        let grant = keys.grant(request.key, &worker_name("photos", node), unix_time()).unwrap();
        request.answer.send(Ok(grant)).unwrap();
    };
    let ask = ask_for_credentials(&newcomer, member.address(), "w", Some(token.secret()));
    let (grant, ()) = tokio::join!(ask, give);
    let keyring = Keyring::of_worker("photos", pair, &grant.unwrap()).unwrap();

    let identity = LinkIdentity { role: LinkRole::Worker, ..identity(node.0) };
    let tls = encryption(keyring, &identity);
    let mut worker = start(identity, Some(tls)).await;
    assert_eq!(refusal(&mut worker, &member).await, Refusal::NoLog.to_string());
    let list = |admitted: &[NodeId], removed: &[NodeId]| {
        let nodes = |nodes: &[NodeId]| nodes.to_vec().into();
        let (admitted, removed) = (nodes(admitted), nodes(removed));
        Some(Arc::new(WorkerList { admitted, removed, ..WorkerList::default() }))
    };
    workers.send_replace(list(&[node], &[]));
    up(&mut worker.1).await;
    assert_eq!(up(&mut inbox).await.role, LinkRole::Worker);
    workers.send_replace(list(&[], &[node]));
    assert_eq!(down(&mut inbox).await.0.node, node);
    let is_removed = |event| matches!(event, LinkEvent::Refused { why: Refusal::Removed, .. }).then_some(());
    until(&mut worker.1, is_removed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_members_read_the_output_of_the_node_that_they_expect() {
    let (_folder, _, keys) = photos();
    let (a, _inbox) = secure(1, &keys).await;
    let bytes = Bytes::from(vec![7; 256 << 10]);
    let part = OutputPart { offset: 3, bytes, is_last: true };
    let served = part.clone();
    a.output().unwrap().serve(move |_, _| std::future::ready(served.clone()));
    let attempt = tenure_protocol::Attempt { task: tenure_protocol::TaskId(1), number: 1 };
    let question = OutputQuestion { attempt, offset: 3, wait: Duration::ZERO };
    let read = async |from: &Node, node| {
        from.0.output().unwrap().read(NodeId(node), a.address(), question, LogView::default()).await
    };

    let member = secure(2, &keys).await;
    assert!(read(&member, 1).await == Ok(part));
    assert!(read(&member, 9).await.unwrap_err().contains("instead of"));
    let worker = LinkIdentity { role: LinkRole::Worker, ..identity(3) };
    let worker = start(worker.clone(), Some(encryption(keys.clone(), &worker))).await;
    assert_eq!(read(&worker, 1).await.unwrap_err(), "only members read output");
    assert!(read(&secure(4, &photos().2).await, 1).await.unwrap_err().contains("another secret"));
    assert!(read(&start(identity(5), None).await, 1).await.is_err());
}

/// Returns the longest question that sends a file, and one that reads it.
fn put_and_read() -> (FileQuestion, FileQuestion) {
    let id = FileId::parse("t1-1.stdout").unwrap();
    let (file, part) = (FileRef { id, bytes: 1 << 20, sha256: [0; 32] }, vec![7; PUT_MAX].into());
    let put = FileQuestion::Put { file, age: Duration::ZERO, intent: Intent::Pair, offset: 0, part };
    (put, FileQuestion::Read { file: id, offset: 0 })
}

#[tokio::test(flavor = "multi_thread")]
async fn members_exchange_files_and_an_admitted_worker_only_sends_them() {
    let (_folder, _, keys) = photos();
    let (a, _inbox) = secure(1, &keys).await;
    let list = WorkerList { admitted: vec![NodeId(3)].into(), ..WorkerList::default() };
    let (_list, workers) = watch::channel(Some(Arc::new(list)));
    a.open_gate(JoinGate { workers, requests: tokio::sync::mpsc::channel(1).0 });
    a.output().unwrap().serve_files(|_, _| std::future::ready(FileAnswer::Taken));
    let ask = async |node: u64, role: LinkRole, question: &FileQuestion| {
        let identity = LinkIdentity { role, ..identity(node) };
        let (links, _inbox) = start(identity.clone(), Some(encryption(keys.clone(), &identity))).await;
        links.output().unwrap().ask_files((NodeId(1), a.address()), question).await
    };
    let (put, read) = put_and_read();
    assert_eq!(ask(2, LinkRole::Node, &read).await, Ok(FileAnswer::Taken));
    assert_eq!(ask(3, LinkRole::Worker, &put).await, Ok(FileAnswer::Taken));
    assert_matches!(ask(3, LinkRole::Worker, &read).await, Ok(FileAnswer::Refused(_)));
    assert_eq!(ask(4, LinkRole::Worker, &put).await, Err(Refusal::UnknownWorker.to_string()));
    assert_eq!(ask(5, LinkRole::Client, &read).await.unwrap_err(), "only members read output");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_too_many_parts_in_memory_is_busy_and_still_answers_readers() {
    let (a, b) = (start(identity(1), None).await, start(identity(2), None).await);
    let (held, mut count) = watch::channel(0_usize);
    a.0.output().unwrap().serve_files(move |_, question| {
        let is_put = matches!(question, FileQuestion::Put { .. });
        held.send_modify(|held| *held += usize::from(is_put));
        async move { if is_put { std::future::pending().await } else { FileAnswer::NoFile } }
    });
    let (output, to, (put, read)) = (b.0.output().unwrap(), (NodeId(1), a.0.address()), put_and_read());
    for sent in 1..=exchange::LONG_REQUESTS_MAX {
        tokio::select! {
            answer = output.ask_files(to, &put) => panic!("{answer:?}"),
            _ = count.wait_for(|held| *held == sent) => {}
        }
    }
    assert_eq!(output.ask_files(to, &put).await, Ok(FileAnswer::Busy));
    assert_eq!(output.ask_files(to, &read).await, Ok(FileAnswer::NoFile));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_stream_ends_its_handshake() {
    let (_folder, _, keys) = photos();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    drop(listener.accept().await.unwrap());
    let tls = encryption(keys, &identity(1));
    let handshake = tokio::time::timeout(Duration::from_secs(30), HelloStream::connect(Some(&tls), stream));
    assert!(handshake.await.expect("it ends").is_err());
}
