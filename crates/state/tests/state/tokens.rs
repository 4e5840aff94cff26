//! Tests of tokens.

use std::assert_matches;

use super::*;
use tenure_state::access::{Access, ClientRole};

const OK: Answer = Answer::Ok;

fn hash(number: u16) -> TokenHash {
    let mut hash = [0; 32];
    hash[..2].copy_from_slice(&number.to_be_bytes());
    TokenHash(hash)
}

fn create(name: &str, number: u16, ttl: Option<Duration>) -> Operation {
    let access = Access { role: ClientRole::Submitter, prefix: "photos/".into() };
    Operation::Token(TokenOperation::Create(NewToken { name: name.into(), hash: hash(number), access, ttl }))
}

fn revoke(name: &str) -> Operation {
    Operation::Token(TokenOperation::Revoke(name.into()))
}

fn names(world: &World, with: Option<TokenHash>) -> Vec<String> {
    match world.state.query(&Query::Tokens { with }) {
        Answer::Tokens(tokens) => tokens.into_iter().map(|token| token.name).collect(),
        other => panic!("no tokens: {other:?}"),
    }
}

#[test]
fn a_token_is_found_by_its_hash_until_it_is_revoked() {
    let mut world = World::new();
    assert_eq!([world.client(create("b", 1, None)), world.client(create("a", 2, None))], [OK, OK]);
    assert_eq!(names(&world, None), ["a", "b"]);
    assert_eq!((names(&world, Some(hash(1))), names(&world, Some(hash(3)))), (vec!["b".to_owned()], Vec::new()));
    let again = world.client(create("a", 3, None));
    assert_eq!(again, Answer::Refused(Refused::Invalid("there is already a token `a`".into())));
    assert_eq!([world.client(revoke("a")), world.client(revoke("b"))], [OK, OK]);
    assert_eq!(world.client(revoke("a")), Answer::Refused(Refused::NotFound));
    assert!(names(&world, Some(hash(2))).is_empty() && names(&world, None).is_empty());
}

#[test]
fn the_role_for_backups_is_below_a_submitter_and_needs_version_12() {
    assert!(ClientRole::Observer < ClientRole::Backup && ClientRole::Backup < ClientRole::Submitter);
    let access = Access { role: ClientRole::Backup, prefix: String::new() };
    let token = NewToken { name: "nightly".into(), hash: hash(1), access, ttl: None };
    assert_eq!(Operation::Token(TokenOperation::Create(token)).since(), tenure_state::version::Version::V12);
    assert_eq!(create("other", 2, None).since(), tenure_state::version::Version::FLOOR);
}

#[test]
fn an_expired_token_is_invalid_and_gives_its_name_back() {
    let mut world = World::new();
    world.client(create("a", 1, Some(Duration::from_mins(1))));
    let left = |world: &World| match world.state.query(&Query::Tokens { with: None }) {
        Answer::Tokens(tokens) => tokens[0].left,
        other => panic!("no tokens: {other:?}"),
    };
    assert_eq!(left(&world), Some(Duration::from_mins(1)));
    world.advance(Duration::from_mins(1));
    world.expire();
    assert_eq!((left(&world), names(&world, Some(hash(1)))), (Some(Duration::ZERO), Vec::new()));
    assert_eq!(world.client(create("a", 2, None)), OK);
    assert_eq!((names(&world, None), names(&world, Some(hash(2)))), (vec!["a".to_owned()], vec!["a".to_owned()]));
}

#[test]
fn the_number_of_tokens_and_their_texts_are_limited() {
    let mut world = World::new();
    let long = "x".repeat(bounds::MAX_KIND + 1);
    assert_matches!(world.client(create(&long, 0, None)), Answer::Refused(Refused::TooLarge { .. }));
    assert_matches!(world.client(create("", 0, None)), Answer::Refused(Refused::Invalid(_)));
    let count = u16::try_from(bounds::MAX_TOKENS).unwrap();
    for number in 0..count {
        assert_eq!(world.client(create(&number.to_string(), number, None)), OK);
    }
    assert_matches!(world.client(create("more", count, None)), Answer::Refused(Refused::Quota(_)));
    assert_eq!([world.client(revoke("7")), world.client(create("more", count, None))], [OK, OK]);
}
