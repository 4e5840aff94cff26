//! The sessions of external workers (D18).

use std::assert_matches;

use super::*;

const WORKER: NodeId = NodeId(77);

fn open(world: &mut World, worker: NodeId, moves: u64, via: u64) -> Answer {
    open_with_build(world, (worker, moves, via), newest_offer())
}

/// Opens a session whose offer names the build of `empty`.
fn open_with_build(world: &mut World, (worker, moves, via): (NodeId, u64, u64), empty: Offer) -> Answer {
    let offer = Offer { label: "mailer".into(), slots: 2, kinds: ["mail".to_owned()].into(), ..empty };
    let outside = Box::new(Outside { via: NodeId(via), program: Program::default() });
    let (moves, ttl) = (Incarnation(moves), Duration::from_secs(10));
    world.master(MasterCommand::OpenOutside { worker, moves, offer: offer.into(), ttl, outside })
}

#[test]
fn a_move_keeps_the_session_and_its_attempts_and_opens_none() {
    let mut world = World::dated();
    assert_eq!(open(&mut world, WORKER, 1, 1), Answer::Refused(Refused::SessionExpired));
    let session = open(&mut world, WORKER, 0, 1).try_into().unwrap();
    let task = world.submit(TaskSpec::new("mail", ""));
    world.assign_raw(task, 1, session);
    assert_eq!(open(&mut world, WORKER, 2, 2), Answer::Registered(session));
    assert_eq!(open(&mut world, WORKER, 1, 1), Answer::Refused(Refused::SessionExpired));
    world.reload();
    assert_matches!(world.view(task).state, TaskState::Assigned { number: 1, .. });
    let runner = Runner { worker: WORKER, name: "mailer".into(), via: NodeId(2) };
    assert_eq!(world.state.query(&Query::Runners(task)), Answer::Runners(vec![(1, runner)]));

    world.advance(Duration::from_secs(11));
    world.expire();
    assert!(world.state.is_queued(task));
    assert_eq!(world.state.query(&Query::OutsideAttempts(WORKER)), Answer::OutsideAttempts(None));
}

#[test]
fn an_outside_worker_is_no_node_but_counts_for_its_node_and_is_drained_with_it() {
    let mut world = World::dated();
    assert_matches!(open(&mut world, NodeId(1), 0, 1), Answer::Refused(Refused::Invalid(_)));
    let session = open(&mut world, WORKER, 0, 1).try_into().unwrap();
    let nodes = Vec::<WorkerView>::try_from(world.state.query(&Query::Nodes)).unwrap();
    assert_eq!((nodes.len(), nodes[0].offer.slots, nodes[0].offer.kinds.len()), (1, 6, 2));
    assert_eq!(world.state.speakers(Version::V4), (1, 1));

    let task = world.submit(TaskSpec::new("mail", ""));
    for drained in [NodeId(1), WORKER] {
        world.client(Operation::Pause(PauseOperation::DrainWorker(drained)));
        assert_matches!(world.assign_raw(task, 1, session), Answer::Refused(_));
        world.client(Operation::Pause(PauseOperation::ResumeWorker(drained)));
    }
    assert_eq!(world.assign_raw(task, 1, session), Answer::Ok);
}

#[test]
fn d18_a_drained_node_drains_only_the_workers_that_cannot_move() {
    let mut world = World::with_version(Version::V9);
    let labels = [(Build::LABEL.to_owned(), Build { speaks: Version::NEWEST, release: "1".into() }.to_label())].into();
    let offer = Offer { label: "mailer".into(), slots: 2, kinds: ["mail".to_owned()].into(), labels };
    let [movable, bound]: [SessionId; 2] = [(77, true), (78, false)].map(|(id, can_move)| {
        let outside = Box::new(Outside { via: NodeId(1), program: Program { can_move, ..Program::default() } });
        let (worker, moves, ttl) = (NodeId(id), Incarnation(0), Duration::from_secs(10));
        let offer = offer.clone().into();
        world.master(MasterCommand::OpenOutside { worker, moves, offer, ttl, outside }).try_into().unwrap()
    });
    let task = world.submit(TaskSpec::new("mail", ""));
    world.client(Operation::Pause(PauseOperation::DrainWorker(NodeId(1))));
    assert_matches!(world.assign_raw(task, 1, movable), Answer::Refused(_), "old entries keep their meaning");
    world.apply(Command::Raise { version: Version::V10 });
    world.reload();
    assert_matches!(world.assign_raw(task, 1, bound), Answer::Refused(_));
    assert_eq!(world.assign_raw(task, 1, movable), Answer::Ok);
}

#[test]
fn no_worker_resumes_its_session_in_a_restored_cluster() {
    let mut world = World::dated();
    let session = open(&mut world, WORKER, 0, 1).try_into().unwrap();
    let task = world.submit(TaskSpec::new("mail", ""));
    world.assign_raw(task, 1, session);
    world.state.succeed(NodeId(9), |last| last + 1_000);
    assert_eq!(world.state.query(&Query::OutsideAttempts(WORKER)), Answer::OutsideAttempts(None));
    for moves in [1, u64::MAX] {
        assert_eq!(open(&mut world, WORKER, moves, 9), Answer::Refused(Refused::SessionExpired));
    }
    assert_matches!(world.view(task).state, TaskState::Assigned { .. });
    world.advance(Duration::from_secs(11));
    world.expire();
    assert!(world.state.is_queued(task));
}

#[test]
fn pages_have_every_outside_worker_once() {
    let mut world = World::dated();
    (10..15).for_each(|id| drop(open(&mut world, NodeId(id), 0, 1)));
    let (mut ids, mut next) = (Vec::new(), Some(NodeId(0)));
    while let Some(after) = next {
        let page = OutsidePage::try_from(world.state.query(&Query::OutsideWorkers { after, limit: 2 })).unwrap();
        ids.extend(page.workers.iter().map(|view| view.worker.node.0));
        next = page.next;
    }
    assert_eq!(ids, [10, 11, 12, 13, 14]);
}

#[test]
fn v3_an_outside_worker_neither_begins_at_nor_moves_to_a_node_that_speaks_less() {
    let mut world = World::with_version(Version::V7);
    let session = open(&mut world, WORKER, 0, 1).try_into().unwrap();
    world.apply(Command::Raise { version: Version::V8 });
    let why = "the cluster has version 8, and this node's release 0.1.0 speaks only up to 1";
    for (worker, moves) in [(WORKER, 1), (NodeId(78), 0)] {
        assert_eq!(
            open_with_build(&mut world, (worker, moves, 2), Offer::default()),
            Answer::Refused(Refused::Invalid(why.into()))
        );
    }
    assert!(world.state.has_session(session));
}
