//! Tests with the files that release 0.3.0 has made from the secret [`FIXED`], for the cluster `photos`.
//!
//! They check that the certificates, join tokens and credentials which users already have still work with this build.

use std::sync::Arc;

use tokio::io::duplex;

use crate::keyring::tests::{FIXED, file, keyring};
use crate::{CertificateName, HttpsClient, HttpsServer, JoinToken, KeyPair, Keyring, Newcomer, Tls, unix_time};

const AUTHORITY: &str = include_str!("../tests/data/0.3.0/authority.pem");
const JOIN_TOKEN: &str = include_str!("../tests/data/0.3.0/join-token");
const WORKER: &str = include_str!("../tests/data/0.3.0/worker");

fn photos() -> Arc<Keyring> {
    let directory = tempfile::tempdir().unwrap();
    keyring("photos", file(directory.path(), "secret", &[FIXED]))
}

#[tokio::test]
async fn an_authority_file_of_the_release_fits_the_nodes_and_is_a_part_of_the_new_one() {
    assert!(photos().authorities().ends_with(AUTHORITY), "clients need it for nodes of that release");
    let (server, client) = (HttpsServer::new(photos(), vec!["n1".into()]), HttpsClient::new(AUTHORITY).unwrap());
    let (near, far) = duplex(64 * 1024);
    tokio::try_join!(server.accept(near), client.connect("n1", far)).unwrap();
}

#[tokio::test]
async fn a_join_token_and_the_credentials_of_the_release_recognise_a_member() {
    let member = Tls::new(photos(), CertificateName::new("photos", 1, "member"), unix_time);
    let token: JoinToken = JOIN_TOKEN.trim().parse().unwrap();
    let (pair, grant) = KeyPair::parse(WORKER).unwrap();
    for newcomer in
        [Newcomer::with_token("photos", &pair, &token), Newcomer::with_grant("photos", &pair, &grant.unwrap())]
    {
        let (newcomer, (near, far)) = (newcomer.unwrap(), duplex(64 * 1024));
        tokio::try_join!(member.accept_newcomer(near), newcomer.connect(far)).unwrap();
    }
}

#[tokio::test]
async fn a_worker_of_the_release_keeps_its_links() {
    // The clock of both sides. It stands at the time at which the certificate was issued, so the certificate never
    // expires.
    let issued = || KeyPair::parse(WORKER).unwrap().1.unwrap().since;
    let (pair, grant) = KeyPair::parse(WORKER).unwrap();
    let name = CertificateName::new("photos", format!("{:016x}", pair.node()), "worker");
    let worker = Tls::new(Keyring::of_worker("photos", pair, &grant.unwrap()).unwrap(), name.clone(), issued);
    let member = Tls::new(photos(), CertificateName::new("photos", 1, "member"), issued);
    let (near, far) = duplex(64 * 1024);
    let (accepted, _) = tokio::try_join!(member.accept(near), worker.connect(far)).unwrap();
    assert_eq!(accepted.contradicts(&name), None);
}
