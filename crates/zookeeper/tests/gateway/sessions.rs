//! Handshakes, leases of sessions, and the service of a node without a master.

use std::time::Duration;

use tenure_protocol::SessionId;
use tenure_protocol::client::CallWork;
use tenure_protocol::profile::shortened;
use tenure_state::{Answer, ClientProcess, Query};
use tenure_zookeeper::Service;
use tenure_zookeeper::wire::{Code, ConnectRequest, PING_XID, Reply, Request, Welcome};

use crate::cluster::{Cluster, HELLO, READER, Seen, TIMEOUT, resume};
use crate::messages::{create, get, set, watch};

#[test]
fn a_connection_without_a_session_ends_after_ten_seconds() {
    let mut cluster = Cluster::new();
    let clients = [cluster.open(0), cluster.open(0), cluster.greet(0, HELLO)];
    cluster.pass(Duration::from_secs(10) - TICK);
    cluster.send_bytes(clients[1], &[0]);
    assert_eq!(cluster.gateway(0).connections(), 3);
    cluster.pass(TICK);
    cluster.settle();
    assert!(clients.iter().all(|client| cluster.is_closed(*client) && cluster.welcome(*client).is_none()));
}

#[test]
fn a_session_names_the_address_of_its_client() {
    let mut cluster = Cluster::new();
    let client = cluster.greet(0, HELLO);
    cluster.settle();
    let session = SessionId(cluster.welcome(client).unwrap().session.cast_unsigned());
    let process = ClientProcess { host: "127.0.0.1".into(), pid: None };
    assert_eq!(cluster.state.query(&Query::Processes(vec![session])), Answer::Processes(vec![Some(process)]));
}

#[test]
fn a_welcome_waits_for_the_copy() {
    let mut cluster = Cluster::new();
    let client = cluster.greet(0, HELLO);
    cluster.send(client, &[Request::Ping, get("/")]);
    cluster.answer_all();
    assert_eq!(cluster.welcome(client), None);
    cluster.settle();
    assert!(cluster.welcome(client).is_some());
    assert_eq!(cluster.take_xids(client), [PING_XID, 1]);
}

#[test]
fn an_unknown_outcome_of_a_handshake_is_no_expiry() {
    let mut cluster = Cluster::new();
    let welcome = cluster.connect_with(0, HELLO).1;
    let client = cluster.greet(1, resume(welcome));
    let call = cluster.next_call();
    cluster.answer(&call, None);
    assert!(cluster.is_closed(client) && cluster.welcome(client).is_none());
}

#[test]
fn only_the_later_of_two_handshakes_gets_the_session() {
    let mut cluster = Cluster::new();
    let (first, welcome) = cluster.connect_with(0, HELLO);
    let [second, third] = [(); 2].map(|()| cluster.greet(0, resume(welcome)));
    cluster.settle();
    assert!(cluster.is_closed(first) && cluster.is_closed(second));
    assert_eq!((cluster.welcome(second), cluster.welcome(third)), (None, Some(welcome)));
    cluster.ask(third, create("/a")).unwrap();
}

#[test]
fn close_session_is_answered_although_the_news_come_first() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    cluster.send(client, &[Request::CloseSession]);
    let call = cluster.next_call();
    let answer = cluster.execute(&call);
    cluster.tell(0);
    cluster.answer(&call, Some(answer));
    assert_eq!(cluster.take(client), [Seen::Reply(1, Ok(Reply::Empty))]);
    assert!(cluster.is_closed(client));
}

#[test]
fn a_thin_lease_holds_every_reply_until_a_renewal_is_confirmed() {
    for request in [Request::Ping, get("/"), create("/a"), Request::WhoAmI] {
        let mut cluster = Cluster::new();
        let client = cluster.connect(0);
        cluster.pass(TIMEOUT / 3);
        cluster.send(client, &[request]);
        let renewal = cluster.calls.iter().position(|call| matches!(call.work, CallWork::RenewAll(_))).unwrap();
        let renewal = cluster.calls.remove(renewal).unwrap();
        cluster.settle();
        assert_eq!(cluster.take(client), []);
        let answer = cluster.execute(&renewal);
        cluster.answer(&renewal, Some(answer));
        assert_eq!(cluster.take(client).len(), 1);
    }
}

#[test]
fn a_renewal_counts_from_its_departure() {
    let mut cluster = Cluster::new();
    let client = cluster.connect(0);
    cluster.pass(TIMEOUT / 3);
    cluster.send(client, &[Request::Ping]);
    let slow = cluster.next_call();
    let answer = cluster.execute(&slow);
    cluster.pass(TIMEOUT / 3);
    cluster.answer(&slow, Some(answer));
    assert_eq!(cluster.take(client), []);
    cluster.answer_all();
    assert_eq!(cluster.take(client), [Seen::Pong]);
}

#[test]
fn a_silent_client_gets_no_renewal_and_is_closed_before_its_session_ends() {
    let mut cluster = Cluster::new();
    let (client, welcome) = cluster.connect_with(0, HELLO);
    cluster.pass(shortened(TIMEOUT) - TICK);
    assert!(!cluster.is_closed(client));
    cluster.pass(TICK);
    assert!(cluster.is_closed(client) && cluster.calls.is_empty() && lives(&cluster, welcome));
    cluster.pass(TIMEOUT / 5);
    assert_eq!(cluster.connect_with(1, resume(welcome)).1.timeout_ms, 0);
}

#[test]
fn a_busy_client_gets_ten_renewals_per_timeout_and_never_waits() {
    let mut cluster = Cluster::new();
    let ((client, welcome), mut renewals) = (cluster.connect_with(0, HELLO), 0);
    for _ in 0..300 {
        cluster.send(client, &[Request::Ping]);
        assert_eq!(cluster.take(client), [Seen::Pong]);
        cluster.pass(TIMEOUT / 100);
        renewals += cluster.calls.len();
        cluster.answer_all();
    }
    assert!(renewals == 30 && lives(&cluster, welcome), "{renewals}");
}

#[test]
fn failed_renewals_are_retried_until_the_lease_ends() {
    let mut cluster = Cluster::new();
    let (client, welcome) = cluster.connect_with(0, HELLO);
    cluster.pass(TIMEOUT / 3);
    cluster.send(client, &[Request::Ping]);
    while !cluster.is_closed(client) {
        let renewal = cluster.next_call();
        cluster.answer(&renewal, None);
        assert!(cluster.calls.is_empty());
        cluster.pass(Duration::from_millis(50));
    }
    assert!(cluster.take(client).is_empty() && lives(&cluster, welcome));
}

#[test]
fn the_last_sign_of_life_is_passed_on_when_the_connection_breaks() {
    let mut cluster = Cluster::new();
    let (client, welcome) = cluster.connect_with(0, HELLO);
    cluster.pass(TIMEOUT / 20);
    cluster.send(client, &[Request::Ping]);
    cluster.close(client);
    cluster.settle();
    cluster.pass(TIMEOUT - TICK);
    assert!(lives(&cluster, welcome));
    cluster.pass(TIMEOUT / 20);
    assert!(!lives(&cluster, welcome));
}

#[test]
fn a_node_without_a_master_serves_only_clients_that_accept_old_data() {
    let mut cluster = Cluster::new();
    let before = cluster.connect(0);
    cluster.ask(before, create("/a")).unwrap();
    cluster.serve(0, Service::ReadOnly);
    let (refused, reader) = (cluster.greet(0, HELLO), cluster.greet(0, READER));
    assert!(cluster.is_closed(before) && cluster.is_closed(refused) && cluster.welcome(refused).is_none());
    assert_eq!(cluster.welcome(reader).unwrap().read_only, Some(true));
    cluster.calls.clear();
    for _ in 0..5 {
        cluster.pass(TIMEOUT / 3);
        cluster.send(reader, &[watch("/a"), set("/a", 1), Request::Sync { path: "/".into() }]);
        let seen = cluster.take(reader);
        let [Seen::Reply(_, Ok(_)), Seen::Reply(_, Err(write)), Seen::Reply(_, Err(sync))] = seen[..] else { panic!() };
        assert!([write, sync] == [Code::NOT_READ_ONLY; 2] && cluster.calls.is_empty());
    }
    cluster.serve(0, Service::Full);
    assert!(cluster.is_closed(reader));
}

#[test]
fn a_node_without_a_master_checks_the_password_and_reports_no_expiry() {
    let mut cluster = Cluster::new();
    let welcome = cluster.connect_with(1, HELLO).1;
    cluster.serve(0, Service::ReadOnly);
    let hello = ConnectRequest { read_only: Some(true), ..resume(welcome) };
    let (right, wrong) = (cluster.greet(0, hello), cluster.greet(0, ConnectRequest { password: [9; 16], ..hello }));
    assert_eq!(cluster.welcome(right), Some(Welcome { read_only: Some(true), ..welcome }));
    assert!(cluster.is_closed(wrong) && cluster.welcome(wrong).is_none());
}

#[test]
fn a_slow_reader_at_a_node_without_a_master_needs_no_renewal() {
    let mut cluster = Cluster::new();
    let writer = cluster.connect(1);
    cluster.ask(writer, set("/", 600_000)).unwrap();
    cluster.serve(0, Service::ReadOnly);
    let reader = cluster.connect_with(0, READER).0;
    cluster.stop_reading(reader);
    cluster.send(reader, &[get("/"), get("/"), get("/")]);
    cluster.pass(TIMEOUT / 3);
    cluster.resume_reading(reader);
    assert_eq!(cluster.take_xids(reader), [1, 2, 3]);
}

#[test]
fn a_node_without_service_refuses_all_clients() {
    let mut cluster = Cluster::new();
    let before = cluster.connect_with(0, READER).0;
    cluster.serve(0, Service::None);
    for client in [before, cluster.greet(0, HELLO), cluster.greet(0, READER)] {
        assert!(cluster.is_closed(client) && cluster.welcome(client).is_none());
    }
}

fn lives(cluster: &Cluster, welcome: Welcome) -> bool {
    cluster.state.has_session(SessionId(welcome.session.cast_unsigned()))
}

const TICK: Duration = Duration::from_millis(1);
