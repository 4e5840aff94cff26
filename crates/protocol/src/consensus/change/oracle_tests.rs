//! Compares configuration changes with the test data of etcd-io/raft, step by step.
//!
//! A step there is a list of operations on single nodes (`v1 l2 r3 u4`). A change in this crate has a [`TargetConfig`]
//! instead, so the operations are first applied to a target. etcd also has simple changes of one voter without a joint
//! configuration. The test builds them from `enter` and `leave`, and refuses a step that etcd would not allow as a
//! simple change.

use std::fs;

use super::*;
use crate::consensus::oracle;

/// Returns the configuration after a step, or the message with which etcd refuses it.
fn step(conf: &ConfState, verb: &str, operations: &str) -> Result<ConfState, &'static str> {
    let target = played(conf, operations);
    match verb {
        "leave-joint" if !is_joint(conf) => Err("can't leave a non-joint config"),
        "leave-joint" => Ok(leave(conf)),
        "enter-joint" => match enter(conf, &target) {
            Err(ChangeRefusal::UnderWay) => Err("config is already joint"),
            Err(_) if conf.voters.is_empty() => Err("can't make a zero-voter config joint"),
            entered => Ok(entered.expect("nothing else is refused in these tests")),
        },
        "simple" => simple(conf, &target),
        other => panic!("no such verb: {other}"),
    }
}

fn simple(conf: &ConfState, target: &TargetConfig) -> Result<ConfState, &'static str> {
    if target.voters.is_empty() {
        return Err("removed all voters");
    }
    if conf.voters.is_empty() {
        // There is no configuration yet. In this crate a cluster begins with a genesis.
        let (voters, learners) = (sorted(&target.voters), sorted(&target.learners));
        return Ok(ConfState { voters, learners, ..ConfState::default() });
    }
    let joint = enter(conf, target).map_err(|why| match why {
        ChangeRefusal::UnderWay => "can't apply simple config change in joint config",
        other => panic!("not refused there: {other}"),
    })?;
    let only = |one: &[NodeId], other: &[NodeId]| one.iter().filter(|node| !other.contains(node)).count();
    if only(&joint.voters, &joint.outgoing) + only(&joint.outgoing, &joint.voters) > 1 {
        return Err("more than one voter changed without entering joint config");
    }
    Ok(leave(&joint))
}

/// Returns the target of a list of operations.
fn played(conf: &ConfState, operations: &str) -> TargetConfig {
    let mut target = TargetConfig { voters: conf.voters.clone(), learners: conf.learners.clone() };
    for word in operations.split_whitespace() {
        let (verb, node) = word.split_at(1);
        let node = NodeId(node.parse().expect("an operation ends with a node"));
        if verb == "u" || node == NodeId(0) {
            continue;
        }
        target.voters.retain(|voter| *voter != node);
        target.learners.retain(|learner| *learner != node);
        match verb {
            "v" => target.voters.push(node),
            "l" => target.learners.push(node),
            "r" => {}
            other => panic!("no such operation: {other}"),
        }
    }
    target
}

/// Formats a configuration as etcd does.
fn written(conf: &ConfState) -> String {
    let list = |nodes: &[NodeId]| nodes.iter().map(|node| node.0.to_string()).collect::<Vec<_>>().join(" ");
    let mut words = format!("voters=({})", list(&conf.voters));
    for (name, nodes) in
        [("&&", &conf.outgoing), (" learners=", &conf.learners), (" learners_next=", &conf.learners_next)]
    {
        if !nodes.is_empty() {
            words += &format!("{name}({})", list(nodes));
        }
    }
    words
}

#[test]
fn every_step_of_the_oracle_reaches_the_same_configuration() {
    let Some(folder) = oracle::folder("confchange") else { return };
    let mut steps = 0;
    for file in fs::read_dir(folder).expect("the oracle is readable") {
        let path = file.expect("readable").path();
        let text = fs::read_to_string(&path).expect("the oracle is readable");
        let mut conf = ConfState::default();
        for case in text.split("\n\n") {
            let lines: Vec<&str> = case.lines().filter(|line| !line.starts_with('#')).collect();
            let Some(rule) = lines.iter().position(|line| *line == "----") else { continue };
            let verb = lines[0].split_whitespace().next().expect("a step has a verb");
            // In etcd, each joint configuration says if it is left automatically. Here that is always so.
            let expected = lines[rule + 1].trim_end_matches(" autoleave");
            let reached = step(&conf, verb, &lines[1..rule].join(" "));
            let ours = reached.as_ref().map_or_else(|why| (*why).to_owned(), written);
            assert_eq!(ours, expected, "{}: step {steps}, {lines:?} from {}", path.display(), written(&conf));
            conf = reached.unwrap_or(conf);
            steps += 1;
        }
    }
    println!("{steps} steps");
    assert!(steps >= 58, "only {steps} steps were found");
}
