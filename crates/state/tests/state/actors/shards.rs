//! The spreading of shards.

use std::assert_matches;

use super::*;
use tenure_state::dice::Dice;

fn regions() -> SetId {
    SetId::new(SetPurpose::Application, "regions")
}

fn look(world: &World) -> ShardSet {
    world.state.query(&Query::Shards(ShardQuery::Set { set: regions(), known: None })).try_into().unwrap()
}

/// Releases all revoked shards, and returns the number of shards of each member.
fn settle(world: &mut World) -> Vec<usize> {
    while let Some((member, grant)) =
        { look(world).grants().find(|(_, it)| it.is_revoked).map(|(of, it)| (of.session, it)) }
    {
        world.shards(&regions(), member, ShardAction::Release(vec![grant.fence]));
    }
    look(world).members.iter().map(|member| member.holding.grants.len()).collect()
}

#[test]
fn shares_are_even_and_only_the_share_of_the_member_that_comes_or_goes_moves() {
    for count in [1, 2, 7, 64] {
        let (mut world, mut dice) = (World::new(), Dice(u64::from(count)));
        for _ in 0..60 {
            let before = look(&world);
            let least = if before.members.len() < 2 || dice.below(2) == 0 {
                world.join_set(&regions(), count, 0);
                count as usize / (before.members.len() + 1)
            } else {
                let member = &before.members[dice.below(before.members.len() as u64) as usize];
                let action = if dice.below(2) == 0 { ShardAction::Drain } else { ShardAction::Leave };
                world.shards(&regions(), member.session, action);
                member.holding.grants.len()
            };
            let shares = settle(&mut world);
            assert_eq!(shares.iter().sum::<usize>(), count as usize);
            assert!(shares.iter().max().unwrap() - shares.iter().min().unwrap() <= 1, "{shares:?}");
            assert_eq!(look(&world).grants().filter(|(_, grant)| grant.fence.0 > before.revision.0).count(), least);
        }
        world.assert_restorable();
    }
}

#[test]
fn similar_keys_spread_over_the_members_since_version_12() {
    for (version, keys_of_members) in [(Version::FLOOR, [0, 8, 0]), (Version::V12, [2, 3, 3])] {
        let mut world = World::at(version);
        let members = [0; 3].map(|_| world.join_set(&regions(), 256, 0));
        let revoked = Vec::from_iter(look(&world).grants().filter(|(_, it)| it.is_revoked).map(|(_, it)| it.fence));
        world.shards(&regions(), members[0], ShardAction::Release(revoked));
        let set = look(&world);
        let holder = |number| set.holder(shard_of(format!("m{number}").as_bytes(), 256)).unwrap().0.session;
        assert_eq!(members.map(|member| (0..8).filter(|number| holder(*number) == member).count()), keys_of_members);
    }
}

#[test]
fn a_set_has_more_than_1024_members_only_since_version_8() {
    let mut world = World::at(Version::V7);
    // Single joins would check the whole state each time.
    let register = Command::Register { ttl: Duration::from_mins(10) };
    let members = (0..1_024).map(|_| {
        let answer = world.state.apply(world.now, &register, &mut Vec::new());
        let Answer::Registered(session) = answer else { panic!("{answer:?}") };
        session
    });
    let members = members.collect();
    world.state.restore_set(&regions(), members);
    let late = world.register(Duration::from_mins(10));
    let join = || ShardAction::Join { count: 1, value: "n".into(), version: 0 };
    assert_matches!(world.shards(&regions(), late, join()), Answer::Refused(Refused::Quota(_)));
    world.raise_to(Version::V8);
    assert_eq!(world.shards(&regions(), late, join()), Answer::Ok);
    world.assert_restorable();
}

/// Returns a state with a set of two shards, their holder, and the fences of their grants.
fn holder_of_two() -> (World, SessionId, [Fence; 2]) {
    let mut world = World::new();
    let holder = world.join_set(&regions(), 2, 0);
    let grants = [0, 1].map(|shard| look(&world).holder(shard).unwrap().1.fence);
    (world, holder, grants)
}

fn next_token(world: &mut World, holder: SessionId, grant: Fence) -> Fence {
    written(world.shards(&regions(), holder, ShardAction::NextToken(grant))).into()
}

fn is_held(world: &mut World, fence: Fence) -> bool {
    let when = vec![Condition::Held { right: regions().right(), fence }];
    let answer = world.client(Operation::Transact(Transaction { when, then: Vec::new(), or_else: Vec::new() }));
    Transacted::try_from(answer).unwrap().held
}

#[test]
fn exactly_the_tokens_of_live_grants_are_held() {
    let (mut world, holder, grants) = holder_of_two();
    let mut tokens = grants.map(|grant| vec![grant]);
    for _ in 0..20 {
        for taken in &mut tokens {
            let token = next_token(&mut world, holder, taken[0]);
            assert!(taken.iter().all(|earlier| *earlier < token));
            taken.push(token);
        }
    }
    let held = |world: &mut World| {
        let fences = (0..=world.state.revision().0 + 1).map(Fence);
        Vec::from_iter(fences.filter(|fence| is_held(world, *fence)))
    };
    let mut all = tokens.concat();
    all.sort_unstable();
    assert_eq!(held(&mut world), all);
    world.assert_restorable();

    // The holder keeps the other shard, and gets the released one again under a new grant.
    world.shards(&regions(), holder, ShardAction::Release(vec![grants[0]]));
    let again = look(&world).holder(0).unwrap().1.fence;
    assert!(all.iter().all(|token| *token < again));
    assert_eq!(held(&mut world), [tokens[1].clone(), vec![again]].concat());
    let other = world.join_set(&regions(), 2, 0);
    for (session, grant) in [(holder, grants[0]), (holder, tokens[1][1]), (other, grants[1])] {
        let answer = world.shards(&regions(), session, ShardAction::NextToken(grant));
        assert_eq!(answer, Answer::Refused(Refused::NotFound));
    }
    world.kill_session(holder);
    assert!(!all.iter().any(|token| is_held(&mut world, *token)));
    world.assert_restorable();
}

fn grants_of(world: &World) -> Vec<(SessionId, ShardGrant)> {
    let query = Query::Shards(ShardQuery::Grants { set: regions(), known: None });
    let set: ShardSet = world.state.query(&query).try_into().unwrap();
    set.grants().map(|(member, grant)| (member.session, grant)).collect()
}

#[test]
fn a_shard_that_is_handed_over_has_a_later_grant_that_only_senders_see() {
    let (mut world, holder, grants) = holder_of_two();
    let token = next_token(&mut world, holder, grants[1]);
    let next = world.join_set(&regions(), 2, 0);
    world.shards(&regions(), next, ShardAction::HandOver(grants.into()));
    assert_eq!(grants_of(&world).len(), 2, "only the holder hands a grant over");

    world.shards(&regions(), holder, ShardAction::HandOver(grants.into()));
    let [_, _, (session, later)] = grants_of(&world)[..] else { panic!("only the revoked grant is handed over") };
    assert!(session == next && later.shard == 1 && later.fence > token);
    assert!(is_held(&mut world, token) && is_held(&mut world, later.fence));
    assert!(look(&world).grants().map(|(_, grant)| grant.fence).eq(grants));
    let refused = world.shards(&regions(), holder, ShardAction::NextToken(grants[1]));
    assert_eq!(refused, Answer::Refused(Refused::NotFound), "it could exceed the later grant");
    world.assert_restorable();

    // The shard gets a holder again if the later one ends first.
    world.kill_session(next);
    let [_, _, (session, again)] = grants_of(&world)[..] else { panic!("no later grant") };
    assert!(session == holder && again.shard == 1);
    world.shards(&regions(), holder, ShardAction::Release(vec![grants[1]]));
    assert!(look(&world).grants().map(|(_, grant)| grant.fence).eq([grants[0], again.fence]));
    world.assert_restorable();
}

#[test]
fn a_shard_has_at_most_eight_grants() {
    let mut world = World::new();
    for version in 0..12 {
        world.join_set(&regions(), 1, version);
        for (session, grant) in grants_of(&world) {
            world.shards(&regions(), session, ShardAction::HandOver(vec![grant.fence]));
        }
    }
    assert_eq!(grants_of(&world).len(), 8);
    world.assert_restorable();
}

#[test]
fn a_thousand_tokens_take_little_space_and_few_revisions() {
    let (mut world, holder, [grant, _]) = holder_of_two();
    let size = |world: &World| world.state.image().map(|chunk| chunk.len()).sum::<usize>();
    let first = next_token(&mut world, holder, grant);
    let size_before = size(&world);
    for _ in 0..1_000 {
        next_token(&mut world, holder, grant);
    }
    assert!(size(&world) < size_before + 200 && world.state.revision().0 < first.0 + 3_000);
    assert!(is_held(&mut world, first));
}

#[test]
fn a_later_token_is_not_held_after_a_restoration() {
    let (mut world, holder, [grant, _]) = holder_of_two();
    let token = next_token(&mut world, holder, grant);
    world.state.succeed(NodeId(1), |last| last + LEAP);
    world.replace_client();
    assert!(!is_held(&mut world, token));
    world.assert_restorable();
}

#[test]
fn a_grant_from_an_older_version_is_not_held_after_a_restoration() {
    let takes: [fn(&mut World) -> Fence; 2] = [
        |world| {
            world.join_set(&regions(), 1, 0);
            look(world).grants().map(|(_, grant)| grant.fence).next().expect("the only member has the shard")
        },
        |world| {
            let (right, session) = (regions().right(), world.register(Duration::from_mins(1)));
            let claim = Claim { right, session, mode: Mode::Member, value: Bytes::new(), wait: false };
            let claimed = Claimed::try_from(world.client(Operation::Right(RightOperation::Claim(claim)))).unwrap();
            claimed.fence.expect("a group admits every member")
        },
    ];
    for take in takes {
        let mut world = World::at(Version::V10);
        let fence = take(&mut world);
        assert!(is_held(&mut world, fence));

        world.state.succeed(NodeId(1), |last| last + LEAP);
        world.replace_client();
        assert_eq!(world.state.version(), Version::NEWEST);
        assert!(world.state.is_held(&regions().right(), fence), "others wait until the holder has certainly stopped");
        assert!(!is_held(&mut world, fence));
        world.assert_restorable();
    }
}

#[test]
fn only_the_newest_code_holds_shards_while_it_runs() {
    let mut world = World::new();
    let [_, newer, _] = [1, 2, 1].map(|version| world.join_set(&regions(), 4, version));
    assert_eq!(settle(&mut world), [0, 4, 0]);
    world.kill_session(newer);
    assert_eq!(settle(&mut world), [2, 2]);
}

#[test]
fn other_settings_are_shown_while_they_are_reported_and_differ() {
    let mut world = World::new();
    let report = |world: &mut World, settings: &KindSettings| {
        let action = ActorAction::NoteMismatch(settings.clone());
        world.client(Operation::Actors(ActorOperation { kind: regions(), action }))
    };
    let shown = |world: &World| world.state.stalls("reg").actors.pop().map(|stuck| stuck.cause);
    let sender = KindSettings { version: 2, host: None };
    let host = KindSettings { version: 1, host: Some(("n2".into(), 8)) };
    assert_eq!(report(&mut world, &sender), Answer::Refused(Refused::NotFound));

    let first = world.join_set(&regions(), 4, 1);
    for reported in [host, sender.clone()] {
        report(&mut world, &reported);
        assert_eq!(shown(&world), Some(StuckCause::Mismatch { reported, version: 1, shards: 4 }));
        world.assert_restorable();
    }
    world.advance(MISMATCH_KEEP);
    world.replace_client();
    assert_eq!(shown(&world), None);

    report(&mut world, &sender);
    let second = world.join_set(&regions(), 4, 2);
    assert_eq!(shown(&world), None, "the hosts have caught up");
    for session in [first, second] {
        world.kill_session(session);
    }
    world.assert_restorable();
}

#[test]
fn after_a_restoration_shards_wait_for_the_sessions_of_their_former_holders() {
    let mut world = World::new();
    let former = world.join_set(&regions(), 2, 0);
    world.state.succeed(NodeId(1), |last| last + LEAP);
    world.advance(Duration::from_mins(5));
    world.client = world.register(Duration::from_hours(1));
    assert_eq!(world.shards(&regions(), former, ShardAction::Leave), Answer::Refused(Refused::NoSession(former)));
    let next = world.join_set(&regions(), 2, 0);
    let held = |world: &World| look(world).grants().filter(|(member, _)| member.session == next).count();
    assert_eq!(held(&world), 0);
    world.advance(Duration::from_mins(5));
    world.expire();
    assert_eq!(held(&world), 2);
}

#[test]
fn a_shard_is_stuck_a_minute_after_its_revocation_or_after_the_upgrade() {
    let mut world = World::at(Version::V7);
    let holder = world.join_set(&regions(), 6, 0);
    let stuck_after = |world: &mut World, seconds| {
        world.advance(Duration::from_secs(seconds));
        world.client = world.register(Duration::from_mins(10));
        world.assert_restorable();
        world.state.stalls("reg").shards.pop().map(|stuck| (stuck.session, stuck.count, stuck.ago.as_secs()))
    };
    world.join_set(&regions(), 6, 0);
    assert_eq!(stuck_after(&mut world, 100), None);
    world.raise_to(Version::V8);
    assert_eq!(stuck_after(&mut world, 59), None);
    world.join_set(&regions(), 6, 0);
    assert_eq!(stuck_after(&mut world, 1), Some((holder, 3, 60)));
    assert_eq!(stuck_after(&mut world, 60), Some((holder, 4, 120)));
    assert_eq!(world.state.stalls("other"), Stalls::default());
    settle(&mut world);
    assert_eq!(stuck_after(&mut world, 0), None);
}

#[test]
fn the_shard_of_a_key_never_changes() {
    assert_eq!(shard_of(b"123456789", 1000), 0xe306_9283 % 1000);
}

#[test]
fn a_cordoned_member_takes_shards_only_while_no_other_member_can() {
    let mut world = World::new();
    let [first, second, third] = [(); 3].map(|()| world.join_set(&regions(), 6, 0));
    assert_eq!(settle(&mut world), [2, 2, 2]);
    let cordon = world.shards(&regions(), first, ShardAction::Cordon);
    assert_eq!(world.shards(&regions(), first, ShardAction::Cordon), cordon);
    assert!(look(&world).members[0].is_draining);
    world.assert_restorable();

    world.shards(&regions(), second, ShardAction::Drain);
    assert_eq!(settle(&mut world), [2, 4]);
    world.kill_session(third);
    assert_eq!(settle(&mut world), [6]);
    world.join_set(&regions(), 6, 0);
    assert_eq!(settle(&mut world), [2, 4]);
    assert!(look(&world).members[0].holding.grants.iter().all(|grant| grant.fence.0 <= written(cordon.clone()).0));

    world.shards(&regions(), first, ShardAction::Drain);
    assert_eq!(settle(&mut world), [6]);
    assert_eq!(world.shards(&regions(), first, ShardAction::Cordon), Answer::Refused(Refused::NotFound));
    world.assert_restorable();
}
