//! Tests of the sessions and offers of very many nodes.

use std::assert_matches;

use tenure_protocol::master::inspection::node_ttl;
use tenure_protocol::wire;
use tenure_state::bounds::{MAX_NODES, MAX_TTL};
use tenure_state::{ImageRestorer, NodeSession, Query, TaskLimits, TaskPlan, WorkerOffer, WorkerView};

use super::*;

#[test]
fn all_nodes_with_twenty_kinds_are_listed_and_outlast_a_snapshot_and_a_slow_failover() {
    let mut bench = Bench::new();
    let nodes: Vec<NodeId> = (1..=MAX_NODES as u64).map(NodeId).collect();
    nodes.iter().for_each(|&node| bench.link_up(node));
    greet_slowly(&mut bench, &nodes);

    let listed = bench.state.query(&Query::Nodes);
    let sent = wire::encode(&listed, wire::MAX_ENCODED).unwrap();
    let views = Vec::<WorkerView>::try_from(wire::decode::<Answer>(&sent, wire::MAX_ENCODED).unwrap()).unwrap();
    assert_eq!(views.len(), MAX_NODES);
    assert_eq!(bench.state.query(&Query::OLDEST_NODE), Answer::Nodes(views[..1].to_vec()));
    for kind in ["billing/reports.monthly-7", "unknown"] {
        assert_eq!(bench.state.query(&Query::Offering(kind.into())), Answer::Nodes(views[..1].to_vec()));
    }

    let mut restore = ImageRestorer::default();
    for chunk in bench.state.image() {
        restore.take(&chunk).unwrap();
    }
    bench.state = restore.finish().unwrap();
    bench.begin(2);
    greet_slowly(&mut bench, &nodes);
    assert!(bench.state.query(&Query::Nodes) == listed, "a session has changed");
}

#[test]
fn the_time_to_live_follows_the_number_of_nodes_and_no_deadline_falls() {
    let mut bench = Bench::with_workers(&[(B, 1)]);
    let (id, mut linked, mut deadline) = (bench.session(B), 3, ClusterTime(0));
    for (nodes, factor) in [(64, 1), (65, 2), (60, 2), (257, 4), (1_025, 8), (51, 1)] {
        (linked + 1..=nodes).for_each(|node| bench.link_up(NodeId(node)));
        (nodes + 1..=linked).for_each(|node| bench.link_down(NodeId(node)));
        linked = nodes;
        bench.renew(B, &[], 0);
        bench.wait(LAN.heartbeat);
        bench.settle();
        let session: NodeSession = bench.state.master_view(bench.epoch).nodes.remove(0);
        assert_eq!((session.session, session.ttl), (id, LAN.session * factor), "{nodes} nodes");
        assert_matches!(bench.said().last(), Some((B, ToWorker::Welcome { ttl, .. })) if *ttl == session.ttl);
        assert!(std::mem::replace(&mut deadline, session.deadline) <= session.deadline);
    }
}

#[test]
fn a_stretched_session_is_not_longer_than_the_state_allows() {
    let (bench, profile) = (Bench::new(), tenure_protocol::Profile { session: MAX_TTL / 3, ..LAN });
    let view = bench.state.master_view(bench.epoch);
    let mut master = Mastership::new(B, profile);
    master.step(Nanos(0), Input::Begin(Box::new(view)), &mut Effects::default());
    assert_eq!([65, MAX_NODES].map(|nodes| node_ttl(&master, nodes)), [profile.session * 2, MAX_TTL].map(Some));
}

#[test]
fn d27_a_lost_task_waits_under_a_new_master_and_after_its_permits() {
    for (one_per, has_failover) in [(None, true), (Some("k".to_owned()), false)] {
        let mut bench = Bench::with_workers(&[(B, 1), (C, 1)]);
        (4..=20).for_each(|node| bench.link_up(NodeId(node)));
        let plan = TaskPlan { limits: TaskLimits { one_per, ..TaskLimits::default() }, ..TaskPlan::default() };
        let answer = bench.operate(Operation::SubmitPlanned { tasks: vec![echo()], plans: [(0, plan)].into() });
        let Answer::Submitted(tasks) = answer else { panic!("{answer:?}") };
        let task = tasks[0].task;
        bench.settle();
        let fence = bench.grant(task).1.fence;
        bench.commit(&[Command::Master(MasterCommand::Release { task, fence, cause: ReleaseCause::Evidence })]);
        bench.commit(&[Command::Master(MasterCommand::Stopped { task, fence })]);
        bench.wait(LAN.renewal);
        if has_failover {
            bench.begin(2);
            bench.hello(B, 1, &[]);
            bench.hello(C, 1, &[]);
        }
        bench.settle();
        assert!(!bench.is_granted(task), "failover: {has_failover}");
        bench.wait(LAN.renewal);
        bench.settle();
        assert!(bench.is_granted(task), "failover: {has_failover}");
    }
}

/// Lets 512 nodes say hello in each second, and checks that all are welcomed.
fn greet_slowly(bench: &mut Bench, nodes: &[NodeId]) {
    let kinds = (0..20).map(|number| format!("billing/reports.monthly-{number}")).collect();
    let offer = Offer::from(WorkerOffer { slots: 4, kinds, ..WorkerOffer::default() });
    for some in nodes.chunks(512) {
        bench.wait(Duration::from_secs(1));
        some.iter().for_each(|&node| bench.hello_offering(node, offer.clone(), &[]));
        bench.settle();
        let welcomes = bench.said().into_iter().filter(|(_, said)| matches!(said, ToWorker::Welcome { .. }));
        assert_eq!(welcomes.count(), some.len());
    }
}
