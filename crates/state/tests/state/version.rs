//! Tests of the cluster version in the state.

use std::assert_matches;

use super::*;
use tenure_state::version::Build;

const OK: Answer = Answer::Ok;

#[test]
fn v1_the_version_rises_by_one_and_never_falls() {
    let mut world = World::at(Version::FIRST);
    let jump = |to, from| Answer::Refused(Refused::Invalid(format!("version {to} does not follow version {from}")));
    for (version, answer, after) in [
        (1, OK, 1),
        (3, jump(3, 1), 1),
        (2, OK, 2),
        (2, OK, 2),
        (1, OK, 2),
        (u16::MAX, jump(u16::MAX, 2), 2),
        (3, OK, 3),
    ] {
        assert_eq!(world.apply(Command::Raise { version: Version(version) }), answer, "to {version}");
        assert_eq!(world.state.version(), Version(after), "to {version}");
    }
}

#[test]
fn v3_a_node_that_speaks_less_gets_no_session_and_keeps_the_one_that_it_has() {
    let mut world = World::at(Version::FIRST);
    let open_old = |node, incarnation| {
        let (offer, ttl) = (Offer::default().into(), Duration::from_secs(3));
        MasterCommand::OpenNode { node: NodeId(node), incarnation: Incarnation(incarnation), offer, ttl }
    };
    world.worker = world.master(open_old(1, 1)).try_into().unwrap();
    world.apply(Command::Raise { version: Version(2) });
    let why = "the cluster has version 2, and this node's release 0.1.0 speaks only up to 1";
    let why = Refused::Invalid(why.into());
    // The second process of node 1 does not end the session of the first one either.
    for (node, incarnation) in [(1, 2), (2, 1)] {
        assert_eq!(world.master(open_old(node, incarnation)), Answer::Refused(why.clone()));
        assert_eq!(world.changes, [ClusterChange::NotOpened { node: NodeId(node), why: why.clone() }]);
    }
    assert!(world.state.has_session(world.worker));

    let build = Build { speaks: Version(2), release: "0.2.0".into() };
    let offer = Offer { labels: [(Build::LABEL.to_owned(), build.to_label())].into(), ..Offer::default() };
    let (node, incarnation, ttl) = (NodeId(2), Incarnation(1), Duration::from_secs(3));
    let answer = world.master(MasterCommand::OpenNode { node, incarnation, offer: offer.into(), ttl });
    assert_matches!(answer, Answer::Registered(_));
    assert_eq!((world.state.speakers(Version(2)), world.state.speakers(Version(1))), ((1, 2), (2, 2)));
}

#[test]
fn v4_an_image_of_a_later_version_is_refused_with_both_versions() {
    let record = |bytes: &[u8]| [&u32::try_from(bytes.len()).unwrap().to_le_bytes()[..], bytes].concat();
    let version = tenure_state::wire::encode(&tenure_state::inspection::Item::Version(Version(99)), 100).unwrap();
    // A record of a kind that this build does not know.
    let unknown = [1, 200];
    let mut restore = ImageRestorer::default();
    World::new().state.image().for_each(|chunk| restore.take(&chunk).unwrap());
    let result = restore.take(&[record(&version), record(&unknown)].concat());
    assert_eq!(result, Err(ImageError::Version { found: Version(99), known: Version::NEWEST }));
    assert_matches!(ImageRestorer::default().take(&record(&unknown)), Err(ImageError::Unreadable(_)));
}
