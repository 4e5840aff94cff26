//! The order of replies, events and calls, and the freshness of reads.

use std::assert_matches;
use std::time::Duration;

use tenure_protocol::client::CallWork;
use tenure_protocol::replica::TreeNews;
use tenure_state::{Operation, TreeOperation};
use tenure_zookeeper::wire::{Code, ConnectRequest, EVENT_XID, EventKind, Reply, Request, WatchNotification, Watches};

use crate::cluster::{Cluster, HELLO, READER, Seen, TIMEOUT, resume};
use crate::messages::{auth, create, get, set, watch};

#[test]
fn a_reply_waits_for_its_revision_and_follows_its_event() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    assert_eq!(cluster.ask(client, watch("/a")), Err(Code::NO_NODE));
    cluster.send(client, &[create("/a")]);
    cluster.answer_all();
    assert_eq!(cluster.take(client), []);
    cluster.tell(0);
    assert_eq!(cluster.take(client), [created("/a"), Seen::Reply(2, Ok(Reply::Path("/a".into(), None)))]);
}

#[test]
fn news_before_the_answer_send_only_the_event() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    cluster.ask(client, watch("/a")).unwrap_err();
    cluster.send(client, &[create("/a")]);
    let call = cluster.next_call();
    let answer = cluster.execute(&call);
    cluster.tell(0);
    assert_eq!(cluster.take(client), [created("/a")]);
    cluster.answer(&call, Some(answer));
    assert_eq!(cluster.take_xids(client), [2]);
}

#[test]
fn a_read_waits_for_a_query_and_for_its_revision() {
    let mut cluster = Cluster::new();
    let (reader, writer) = (cluster.connect(0), cluster.connect(1));
    cluster.ask(reader, watch("/a")).unwrap_err();
    cluster.send(writer, &[create("/a")]);
    cluster.answer_all();
    cluster.send(reader, &[get("/a")]);
    cluster.answer_all();
    assert_eq!(cluster.take(reader), []);
    cluster.tell(0);
    assert_matches!(cluster.take(reader)[..], [Seen::Event(_), Seen::Reply(2, Ok(_))]);
}

#[test]
fn a_query_serves_only_the_reads_that_arrived_before_it() {
    let mut cluster = Cluster::new();
    let clients = [(); 3].map(|()| cluster.connect(0));
    clients.iter().for_each(|client| cluster.send(*client, &[get("/")]));
    for expected in [[1, 0, 0], [0, 1, 1]] {
        let query = cluster.next_call();
        assert!(cluster.calls.is_empty());
        let answer = cluster.execute(&query);
        cluster.answer(&query, Some(answer));
        assert_eq!(clients.map(|client| cluster.take(client).len()), expected);
    }
}

#[test]
fn a_failed_query_is_retried_after_a_pause() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    cluster.send(client, &[get("/")]);
    let query = cluster.next_call();
    cluster.answer(&query, None);
    assert!(cluster.calls.is_empty());
    cluster.pass(Duration::from_millis(50));
    cluster.answer_all();
    assert_eq!(cluster.take_xids(client), [1]);
}

#[test]
fn the_lease_of_the_leader_serves_reads_until_it_ends() {
    let mut cluster = Cluster::new();
    let (client, lease) = (cluster.connect(0), Duration::from_millis(100));
    cluster.tell_with(0, TreeNews { current_until: cluster.now + lease, ..TreeNews::default() });
    cluster.send(client, &[get("/")]);
    assert!(cluster.take_xids(client) == [1] && cluster.calls.is_empty());
    cluster.pass(lease);
    cluster.send(client, &[get("/")]);
    assert!(cluster.take(client).is_empty() && cluster.calls.len() == 1);
}

#[test]
fn a_write_serves_the_reads_that_arrived_before_it_was_sent() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    cluster.send(client, &[create("/a"), get("/a")]);
    cluster.send(client, &[get("/a")]);
    let call = cluster.next_call();
    let answer = cluster.execute(&call);
    cluster.tell(0);
    cluster.answer(&call, Some(answer));
    assert_eq!(cluster.take_xids(client), [1, 2]);
    assert_matches!(cluster.next_call().work, CallWork::Read(..));
}

#[test]
fn without_watches_a_write_is_answered_before_the_copy_has_it_and_the_next_read_waits() {
    let mut cluster = Cluster::new();
    let (client, _) = cluster.connect_with(0, READER);
    cluster.send(client, &[create("/a")]);
    cluster.answer_all();
    assert!(cluster.take_xids(client) == [1] && !cluster.gateway(0).is_eager());
    cluster.send(client, &[get("/a")]);
    assert!(cluster.take(client).is_empty() && cluster.gateway(0).is_eager());
    assert_matches!(cluster.next_call().work, CallWork::Read(..), "the answer brings the commit index");
    cluster.tell(0);
    assert_eq!(cluster.take_xids(client), [2]);
}

#[test]
fn the_write_of_another_client_wakes_a_read_whose_query_has_failed() {
    let mut cluster = Cluster::new();
    let (reader, writer) = (cluster.connect(0), cluster.connect(0));
    cluster.send(reader, &[get("/")]);
    cluster.send(writer, &[create("/a")]);
    let (query, write) = (cluster.next_call(), cluster.next_call());
    let answer = cluster.execute(&write);
    cluster.tell(0);
    cluster.answer(&write, Some(answer));
    cluster.answer(&query, None);
    assert_eq!(cluster.take_xids(reader), [1]);
}

#[test]
fn a_new_lease_of_the_leader_wakes_a_read_whose_query_has_failed() {
    let mut cluster = Cluster::new();
    let (reader, other) = (cluster.connect(0), cluster.connect(0));
    cluster.send(reader, &[get("/")]);
    let query = cluster.next_call();
    cluster.answer(&query, None);
    cluster.tell_with(0, TreeNews { current_until: cluster.now + TIMEOUT, ..TreeNews::default() });
    cluster.send(other, &[Request::Ping]);
    assert_eq!(cluster.take_xids(reader), [1]);
}

#[test]
fn a_client_that_accepts_old_data_waits_only_for_sync() {
    let mut cluster = Cluster::new();
    let (reader, writer) = (cluster.connect_with(0, READER).0, cluster.connect(1));
    cluster.send(writer, &[create("/a")]);
    cluster.answer_all();
    cluster.send(reader, &[get("/a"), Request::Sync { path: "/".into() }, get("/a")]);
    cluster.answer_all();
    assert_eq!(cluster.take(reader), [Seen::Reply(1, Err(Code::NO_NODE))]);
    cluster.tell(0);
    assert_matches!(cluster.take(reader)[..], [Seen::Reply(2, Ok(_)), Seen::Reply(3, Ok(_))]);
}

#[test]
fn writes_that_wait_share_the_next_call_with_the_reads_between_them() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    for request in [create("/a"), create("/a"), set("/a", 1), set("/a", 2), get("/a"), set("/a", 3), Request::Ping] {
        cluster.send(client, &[request]);
    }
    assert_eq!(batches(&mut cluster), [1, 5]);
    let seen = cluster.take(client);
    assert_matches!(
        &seen[..], [
        Seen::Pong,
        Seen::Reply(1, Ok(_)),
        Seen::Reply(2, Err(Code::NODE_EXISTS)),
        Seen::Reply(3, Ok(_)),
        Seen::Reply(4, Ok(_)),
        Seen::Reply(5, Ok(Reply::Data(Some(data), _))),
        Seen::Reply(6, Ok(_)),
    ] if data.len() == 2
    );
}

#[test]
fn large_writes_take_several_calls() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    cluster.send(client, &[100_000, 100_000, 100_000, 1_000_000, 1].map(|len| set("/", len)));
    assert_eq!(batches(&mut cluster), [2, 1, 1, 1]);
    assert_eq!(cluster.take_xids(client), [1, 2, 3, 4, 5]);
}

#[test]
fn an_unknown_outcome_closes_the_connection_and_keeps_the_session() {
    let mut cluster = Cluster::new();
    let (client, welcome) = cluster.connect_with(0, HELLO);
    cluster.send(client, &[create("/a")]);
    cluster.send(client, &[create("/b")]);
    let late = cluster.next_call();
    cluster.answer(&late, None);
    assert!(cluster.is_closed(client) && cluster.take(client).is_empty());
    let (client, resumed) = cluster.connect_with(1, resume(welcome));
    assert_eq!(resumed, welcome);
    cluster.execute(&late);
    assert_eq!(["/a", "/b"].map(|path| cluster.ask(client, get(path))), [Err(Code::NO_NODE), Err(Code::NO_NODE)]);
}

#[test]
fn a_gap_in_the_news_closes_the_connection_and_set_watches_fills_it() {
    let mut cluster = Cluster::new();
    let ((client, welcome), writer) = (cluster.connect_with(0, HELLO), cluster.connect(1));
    cluster.ask(client, watch("/a")).unwrap_err();
    cluster.send(writer, &[create("/a")]);
    cluster.send(client, &[get("/a")]);
    cluster.answer_all();
    cluster.tell_with(0, TreeNews { has_gap: true, ..TreeNews::default() });
    assert!(cluster.is_closed(client) && cluster.take(client).is_empty());
    let client = cluster.connect_with(0, resume(welcome)).0;
    cluster.send(client, &[Request::SetWatches(Watches { absent: vec!["/a".into()], ..Watches::default() })]);
    cluster.settle();
    assert_eq!(cluster.take(client), [created("/a"), Seen::Reply(1, Ok(Reply::Empty))]);
}

/// The C client takes the zxid of every frame. If its connection broke here, it would never learn of the change.
#[test]
fn no_newer_zxid_overtakes_set_watches() {
    let mut cluster = Cluster::new();
    let ((_, welcome), writer) = (cluster.connect_with(0, HELLO), cluster.connect(1));
    cluster.ask(writer, create("/a")).unwrap();
    let zxid = cluster.state.revision().0.cast_signed();
    cluster.ask(writer, set("/a", 1)).unwrap();
    let client = cluster.connect_with(0, ConnectRequest { last_zxid: zxid, ..resume(welcome) }).0;
    let watches = Request::SetWatches(Watches { zxid, data: vec!["/a".into()], ..Watches::default() });
    cluster.send(client, &[auth("a:b"), watches, Request::Ping]);
    assert_eq!(cluster.take_with_zxids(client), [(Seen::Pong, zxid), (Seen::Reply(1, Ok(Reply::Empty)), zxid)]);
    cluster.settle();
    assert_eq!(cluster.take_xids(client), [EVENT_XID, 2]);
}

/// The master renews the session, so the pings alone would keep the client here forever.
#[test]
fn a_node_whose_copy_stands_still_sends_a_waiting_client_away() {
    for requests in [vec![create("/a"), get("/a")], vec![get("/")]] {
        let mut cluster = Cluster::new();
        let (client, writer) = (cluster.connect(0), cluster.connect(1));
        cluster.send(writer, &[create("/b")]);
        cluster.send(client, &requests);
        for _ in 0..5 {
            cluster.answer_all();
            cluster.pass(TIMEOUT / 3);
            cluster.send(client, &[Request::Ping]);
        }
        assert!(cluster.is_closed(client) && cluster.has_note("behind the cluster"));
        assert!(!cluster.take_xids(client).contains(&(requests.len() as i32)), "the read is not answered");
    }
}

#[test]
fn short_waits_for_the_copy_do_not_add_up() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    for round in 1..20 {
        cluster.send(client, &[set("/", 1), get("/")]);
        cluster.answer_all();
        cluster.pass(TIMEOUT / 3);
        cluster.settle();
        assert_eq!(cluster.take_xids(client), [2 * round - 1, 2 * round]);
    }
}

fn created(path: &str) -> Seen {
    Seen::Event(WatchNotification { kind: EventKind::Created, path: path.into() })
}

/// Answers the calls one by one, each of which must be the only one. Returns the number of writes in each batch.
fn batches(cluster: &mut Cluster) -> Vec<usize> {
    let mut sizes = Vec::new();
    while let Some(call) = cluster.calls.pop_front() {
        assert!(cluster.calls.is_empty());
        if let CallWork::Write(Operation::Tree(TreeOperation::Change(batch))) = &call.work {
            sizes.push(batch.transactions.len());
        }
        let answer = cluster.execute(&call);
        cluster.tell(0);
        cluster.answer(&call, Some(answer));
    }
    sizes
}
