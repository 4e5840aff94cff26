//! Tests with masters and workers that die, freeze and come back.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_api::types::{Counter, Delivery, Member, Members, NewTask, Task, TaskEventKind, TaskState};

use crate::support::{TestCluster, comes_true, shell, sized};

#[test]
fn a_killed_master_loses_no_acknowledged_write() {
    let mut cluster = TestCluster::start();
    let mut acknowledged = BTreeSet::new();
    let (mut master, mut epoch) = cluster.master_after(0);
    for round in 0..3 {
        for number in 0..20 {
            let key = format!("write-{round}-{number}");
            if number == 10 {
                cluster.processes.kill(master);
            }
            // A failed write may or may not have been done. Only acknowledged writes are guaranteed.
            if cluster.put(&key, &key).is_ok() {
                acknowledged.insert(key);
            }
        }
        let next = cluster.master_after(epoch);
        cluster.processes.restart(master).expect("it starts again");
        cluster.ready();
        (master, epoch) = next;
        // The restarted node may have been elected meanwhile, for example because another one was slow.
        if !cluster.is_leader(master) {
            (master, epoch) = cluster.master_after(0);
        }
    }
    assert!(acknowledged.len() >= 3 * 10, "the writes before each kill are acknowledged");
    for key in &acknowledged {
        assert_eq!(cluster.get(key).as_ref(), Some(key));
    }
}

#[test]
fn a_task_survives_its_worker_that_dies_before_the_effect() {
    let mut cluster = TestCluster::start();
    let (started, effects) = (cluster.ledger("started"), cluster.ledger("effects"));
    let script = format!("{}; {}; {}", started.append("x"), effects.until_open(), effects.append("$TENURE_ATTEMPT"));
    let task = cluster.submit_script(&script);
    cluster.until("the handler begins", || started.lines().len() == 1);
    let worker = cluster.worker_of(&task);
    cluster.processes.kill(worker);
    cluster.until("another worker begins", || started.lines().len() == 2);
    effects.open();
    assert_eq!(cluster.ended(&task).state, TaskState::Done);
    assert_eq!(effects.lines(), [format!("{task}#2")], "the effect came once, of the second attempt");
    assert_eq!(cluster.count(&task, TaskEventKind::Done), 1);
}

/// Kills the node between the work and the report, but only in the first attempt.
const DIES: &str = "case $TENURE_ATTEMPT in *'#1') kill -9 $PPID; exec sleep 600;; esac";

#[test]
#[ignore = "slow"]
fn a_worker_that_dies_between_work_and_report_did_it_twice_and_is_recorded_once() {
    let mut cluster = TestCluster::start();
    let work = cluster.ledger("work");
    let task = cluster.submit_script(&format!("{}; {DIES}", work.append("$TENURE_ONCE_KEY $TENURE_FENCE")));
    assert_eq!(cluster.ended(&task).state, TaskState::Done);
    let lines = work.lines();
    let (keys, fences): (BTreeSet<_>, Vec<u64>) = lines
        .iter()
        .filter_map(|line| line.rsplit_once(' '))
        .map(|(key, fence)| (key.to_owned(), fence.parse::<u64>().expect("a fence is a number")))
        .unzip();
    assert_eq!(lines.len(), 2, "at least once: it was done twice");
    assert_eq!(keys.len(), 1, "both attempts have one once key");
    assert!(fences[0] < fences[1], "a sink that compares fences refuses the older attempt from now on");
    assert_eq!((cluster.count(&task, TaskEventKind::Done), cluster.count(&task, TaskEventKind::Assigned)), (1, 2));
    revive(&mut cluster);

    // The target of the effect stores the idempotency key together with its data.
    let (work, sink) = (cluster.ledger("work-once"), cluster.ledger("sink"));
    let script = format!("{}; {}; {DIES}", work.append("x"), sink.append_once("$TENURE_ONCE_KEY"));
    let task = cluster.submit_script(&script);
    assert_eq!(cluster.ended(&task).state, TaskState::Done);
    assert_eq!((work.lines().len(), sink.lines().len()), (2, 1), "done twice, one effect");
    assert_eq!(cluster.count(&task, TaskEventKind::Done), 1);
    revive(&mut cluster);

    // The effects are part of the report.
    let work = cluster.ledger("work-effects");
    let effects = r#"echo '{"add":"done"}' >> "$TENURE_EFFECTS"; echo "{\"put\":\"by\",\"value\":\"$TENURE_ATTEMPT\"}" >> "$TENURE_EFFECTS""#;
    let task = cluster.submit_script(&format!("{}; {effects}; {DIES}", work.append("x")));
    assert_eq!(cluster.ended(&task).state, TaskState::Done);
    assert_eq!(work.lines().len(), 2, "done twice");
    let counter: Counter = cluster.wait(cluster.client.get("/v1/counters/done")).expect("it is there");
    assert_eq!((counter.value, cluster.get("by")), (1, Some(format!("{task}#2"))), "one effect");
}

#[test]
#[ignore = "slow"]
fn a_task_that_may_run_once_is_lost_with_its_worker_and_never_runs_again() {
    let mut cluster = TestCluster::start();
    let work = cluster.ledger("work");
    let script = format!("{}; {DIES}", work.append("x"));
    let task = cluster.submit(NewTask { delivery: Some(Delivery::AtMostOnce), ..shell(&script) });
    revive(&mut cluster);
    assert_eq!(cluster.ended(&task).state, TaskState::Lost);
    assert_eq!(work.lines().len(), 1);
    assert_eq!((cluster.count(&task, TaskEventKind::Assigned), cluster.count(&task, TaskEventKind::Done)), (1, 0));
}

/// Waits until a node has died, and starts it again.
fn revive(cluster: &mut TestCluster) {
    let mut dead = None;
    comes_true(|| {
        dead = (0..cluster.processes.len()).find(|index| !cluster.processes.is_alive(*index));
        dead.is_some()
    });
    cluster.processes.restart(dead.expect("a node dies")).expect("it starts again");
    cluster.ready();
}

#[test]
#[ignore = "slow"]
fn a_node_on_which_every_command_fails_fails_no_task() {
    let cluster = TestCluster::start();
    let sick = 2;
    let http = cluster.processes.http(sick);
    // A command gets the address of the node that runs it.
    let script = format!("[ \"$TENURE_NODES\" != {http} ] || exec no-such-program; sleep 0.1");
    let submit = || cluster.submit_script(&script);
    let is_failing = || {
        let answer: Members = cluster.wait(cluster.client.get("/v1/members")).expect("they are known");
        let is_marked = |member: &Member| matches!(member.failing, Some(Some(_)));
        let failing: Vec<Member> = answer.members.into_iter().filter(is_marked).collect();
        assert!(failing.iter().all(|member| member.http == Some(Some(http.to_string()))), "{failing:?}");
        !failing.is_empty()
    };
    let mut tasks: Vec<String> = (0..20).map(|_| submit()).collect();
    cluster.until("the node is known to fail", || {
        tasks.push(submit());
        is_failing()
    });
    for task in &tasks {
        assert_eq!(cluster.ended(task).state, TaskState::Done);
    }
    let script = format!("[ \"$TENURE_NODES\" != {http} ] || exit 0; sleep 0.1");
    cluster.until("the node is trusted again", || {
        assert_eq!(cluster.ended(&cluster.submit_script(&script)).state, TaskState::Done);
        !is_failing()
    });
}

#[test]
#[ignore = "slow"]
fn a_task_that_kills_its_workers_fails_and_what_ran_beside_it_does_not() {
    let mut cluster = TestCluster::with(|settings| settings.slots = 4);
    let effects = cluster.ledger("effects");
    let script = format!("{}; {}", effects.until_open(), effects.append("$TENURE_TASK"));
    let mut innocent: Vec<String> = (0..6).map(|_| cluster.submit_script(&script)).collect();
    // The killer waits for the last submission, because only the loop below restarts nodes.
    let submitted = cluster.ledger("submitted");
    // Without retries, the third death is its last.
    let killer = shell(&format!("{}; kill -9 $PPID; exec sleep 600", submitted.until_open()));
    let killer = cluster.submit(NewTask { retries: Some(0), ..killer });
    innocent.extend((0..3).map(|_| cluster.submit_script(&script)));
    submitted.open();
    // While two nodes are dead, no node answers.
    let http = cluster.http().timeout(Duration::from_secs(1));
    let has_ended = comes_true(|| {
        for index in 0..cluster.processes.len() {
            if !cluster.processes.is_alive(index) {
                cluster.processes.restart(index).expect("it starts again");
            }
        }
        cluster.wait(http.get::<Task>(format!("/v1/tasks/{killer}"))).is_ok_and(|task| task.is_final)
    });
    assert!(has_ended, "the killer goes on");
    assert_eq!(cluster.task(&killer).state, TaskState::Failed);
    effects.open();
    for task in &innocent {
        assert_eq!(cluster.ended(task).state, TaskState::Done);
    }
}

#[test]
fn a_master_that_dies_while_it_runs_a_task_costs_one_more_attempt() {
    let mut cluster = TestCluster::start();
    let (started, effects) = (cluster.ledger("started"), cluster.ledger("effects"));
    let (master, epoch) = cluster.master_after(0);
    // Each node has one slot, so with three tasks one of them runs on the master.
    let script = format!("{}; {}; {}", started.append("x"), effects.until_open(), effects.append("$TENURE_TASK"));
    let tasks: Vec<String> = (0..3).map(|_| cluster.submit_script(&script)).collect();
    cluster.until("all run", || started.lines().len() == 3);
    cluster.processes.kill(master);
    cluster.master_after(epoch);
    effects.open();
    for task in &tasks {
        assert_eq!(cluster.ended(task).state, TaskState::Done);
        assert_eq!(cluster.count(task, TaskEventKind::Done), 1);
    }
    let done: BTreeSet<String> = effects.lines().into_iter().collect();
    assert_eq!(done, tasks.into_iter().collect());
    assert_eq!(effects.lines().len(), 3, "the dead master's script died with it, before its effect");
}

#[test]
#[ignore = "slow"]
fn a_master_paused_beyond_its_lease_is_replaced_and_its_late_result_refused() {
    let mut cluster = TestCluster::start();
    let (master, epoch) = cluster.master_after(0);
    // There are more frames than nodes, so the master draws some of them. A frame is drawn in one step, so the result
    // of a paused master comes late.
    let mut tasks = Vec::<String>::new();
    let node = cluster.answer(master).node;
    let mut held = None;
    cluster.until("the master draws a frame", || {
        let views: Vec<Task> = tasks.iter().map(|task| cluster.task(task)).collect();
        if views.iter().all(|view| view.is_final) {
            tasks.extend((5..sized(9, 13)).map(|frame| cluster.submit(NewTask::new("tenure.render", &frame))));
        }
        held = views.into_iter().find(|view| view.state == TaskState::Assigned && view.node.as_ref() == Some(&node));
        held.is_some()
    });
    let held = held.expect("waited for it").id;
    cluster.processes.pause(master);
    let (successor, next) = cluster.master_after(epoch);
    assert_ne!(successor, master);
    cluster.put_at(successor, "while-paused", "yes").expect("two of three are a quorum");
    for task in &tasks {
        assert_eq!(cluster.ended(task).state, TaskState::Done);
    }
    cluster.processes.resume(master);
    cluster.ready();
    let status = cluster.answer(master);
    assert!(status.epoch >= next, "it has learnt of the new epoch: {status:?}");
    assert_eq!(cluster.get("while-paused").as_deref(), Some("yes"));
    for task in &tasks {
        assert_eq!(cluster.count(task, TaskEventKind::Done), 1, "one result per task");
    }
    // If the result was not recorded just before the pause, the frame was drawn twice, and the late result was refused.
    if cluster.count(&held, TaskEventKind::Assigned) > 1 {
        cluster.until("the late result is refused", || cluster.count(&held, TaskEventKind::LateResultRefused) >= 1);
        assert_eq!(cluster.count(&held, TaskEventKind::Done), 1);
    }
}

#[test]
#[ignore = "slow"]
fn nothing_acknowledged_is_lost_when_all_are_killed_and_started_again() {
    let mut cluster = TestCluster::start();
    let effects = cluster.ledger("effects");
    let keys: Vec<String> = (0..30).map(|number| format!("key-{number}")).collect();
    for key in &keys {
        cluster.put(key, key).expect("a whole cluster acknowledges");
    }
    let done = cluster.submit(NewTask::new("tenure.echo", &"before"));
    assert_eq!(cluster.ended(&done).state, TaskState::Done);
    let script = format!("{}; {}", effects.until_open(), effects.append("$TENURE_TASK"));
    let open: Vec<String> = (0..5).map(|_| cluster.submit_script(&script)).collect();
    cluster.processes.kill_all();
    for index in 0..cluster.processes.len() {
        cluster.processes.restart(index).expect("it starts again");
    }
    cluster.ready();
    for key in &keys {
        assert_eq!(cluster.get(key).as_ref(), Some(key));
    }
    assert_eq!(cluster.task(&done).output.as_deref(), Some("\"before\""));
    effects.open();
    for task in &open {
        assert_eq!(cluster.ended(task).state, TaskState::Done);
        assert_eq!(cluster.count(task, TaskEventKind::Done), 1);
    }
    assert_eq!(effects.lines().len(), open.len(), "what was killed before its effect did it once, later");
}

#[test]
#[ignore = "slow"]
fn a_cluster_without_quorum_says_so_and_goes_on_when_it_is_back() {
    let mut cluster = TestCluster::start();
    cluster.put("before", "1").expect("a whole cluster acknowledges");
    let (master, _) = cluster.master_after(0);
    let others: Vec<usize> = (0..3).filter(|index| *index != master).collect();
    for index in &others {
        cluster.processes.kill(*index);
    }
    let alone = tenure_api::client::Cluster::new([cluster.processes.http(master).to_string()]);
    let error = cluster.wait(alone.timeout(std::time::Duration::from_secs(3)).send(crate::support::put("alone", "1")));
    let error = error.expect_err("one of three is no quorum");
    assert_eq!(error.code.exit(), 4, "{error:?}");
    for index in others {
        cluster.processes.restart(index).expect("it starts again");
    }
    cluster.ready();
    assert_eq!(cluster.get("before").as_deref(), Some("1"));
    cluster.put("after", "1").expect("a whole cluster acknowledges");
}
