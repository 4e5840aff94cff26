//! Logins by SASL and by certificates.

use std::assert_matches;

use bytes::{Bytes, BytesMut};
use tenure_zookeeper::sasl::SaslResponse;
use tenure_zookeeper::wire::{Acl, Code, Create, Reply, Request};
use tenure_zookeeper::{Config, ConnectionId, Input};

use crate::cluster::{Cluster, HELLO};
use crate::messages::{auth, create, creation, get, watch};

#[test]
fn a_rule_of_sasl_admits_its_user_and_the_super_user_and_no_lookalike() {
    let mut cluster = with_users(Config::default());
    let [ada, bob, root, guest] = [(); 4].map(|()| cluster.connect(0));
    for (client, user) in [(ada, "ada"), (bob, "bob"), (root, "super")] {
        assert_eq!(log_in(&mut cluster, client, user, "secret"), Ok(()));
    }
    cluster.ask(ada, protected("auth::cdrwa")).unwrap();
    assert_matches!(
        cluster.ask(ada, Request::GetAcl { path: "/a".into() }), Ok(Reply::Acl(acl, _)) if acl == [rule("sasl:ada:cdrwa")]
    );
    cluster.ask(guest, auth(":sasl:ada")).unwrap();
    assert_eq!(
        [ada, bob, root, guest].map(|client| cluster.ask(client, get("/a")).is_ok()),
        [true, false, true, false]
    );
    assert_eq!(cluster.ask(guest, watch("/a")), Err(Code::NO_AUTH), "its event would never come");
    assert_eq!(cluster.ask(guest, protected("digest::sasl:ada:r")), Err(Code::INVALID_ACL));
}

#[test]
fn a_wrong_password_or_mechanism_fails_immediately_with_a_token() {
    let mut cluster = with_users(Config::default());
    let client = cluster.connect(0);
    assert_eq!(log_in(&mut cluster, client, "ada", "wrong"), Err(Code::AUTH_FAILED));
    assert!(cluster.is_closed(client) && cluster.has_note("the password of \"ada\" is wrong"));
    for mut cluster in [cluster, Cluster::new()] {
        let client = cluster.connect(0);
        cluster.send(client, &[Request::Sasl { token: Bytes::from_static(b"\x60a ticket") }]);
        assert!(cluster.is_closed(client));
        assert_eq!(cluster.socket(client).received[16..], [(-115_i32).to_be_bytes(), [0xff; 4]].concat());
    }
}

#[test]
fn a_port_that_requires_a_login_executes_nothing_before_it() {
    let mut cluster = with_users(Config { needs_sasl: true, ..Config::default() });
    let [guest, halfway, ada] = [(); 3].map(|()| cluster.connect(0));
    cluster.ask(halfway, Request::Sasl { token: Bytes::new() }).unwrap();
    for client in [guest, halfway] {
        assert!(cluster.ask(client, create("/a")) == Err(Code::NEEDS_SASL) && cluster.is_closed(client));
    }
    log_in(&mut cluster, ada, "ada", "secret").unwrap();
    cluster.ask(ada, create("/a")).unwrap();
}

#[test]
fn a_certificate_is_an_identity() {
    let mut cluster = Cluster::with(Config { supers: vec![":x509:CN=root".into()], ..Config::default() });
    let [ada, bob, root] = ["CN=ada,O=Example", "CN=bob", "CN=root"].map(|subject| {
        let (client, mut hello) = (cluster.open_as(0, Some(subject.into())), BytesMut::new());
        HELLO.encode(&mut hello);
        cluster.send_bytes(client, &hello);
        cluster.settle();
        cluster.welcome(client).map(|_| client).unwrap()
    });
    cluster.ask(bob, protected("x509:CN=ada,O=Example:r")).unwrap();
    assert_eq!([ada, bob, root].map(|client| cluster.ask(client, get("/a")).is_ok()), [true, false, true]);
}

fn with_users(config: Config) -> Cluster {
    let mut cluster = Cluster::with(config);
    let users = "Server { user_ada=secret user_bob=secret user_super=secret; };".parse().unwrap();
    cluster.step(0, Input::Users(users));
    cluster
}

fn log_in(cluster: &mut Cluster, client: ConnectionId, user: &str, password: &str) -> Result<(), Code> {
    let Reply::Token(Some(challenge)) = cluster.ask(client, Request::Sasl { token: Bytes::new() })? else { panic!() };
    let (response, expected) = SaslResponse::to(&challenge, user, password, "nonce").unwrap();
    let proof = cluster.ask(client, Request::Sasl { token: response.into() })?;
    assert_eq!(proof, Reply::Token(Some(expected.into())));
    Ok(())
}

fn protected(by: &str) -> Request {
    Request::Create(Create { acl: vec![rule(by)], ..creation("/a") })
}

fn rule(text: &str) -> Acl {
    text.parse().unwrap()
}
