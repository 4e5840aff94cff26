//! Erased tasks (D48) and delivered members.

use std::collections::BTreeSet;

use super::*;
use tenure_state::dice::Dice;
use tenure_state::erasure::{Erased, Erasures};

fn erase(world: &mut World, tasks: &[TaskId]) -> (u64, Vec<TaskId>) {
    let Erased { count, kept, .. } = world.client(Operation::Erase(tasks.to_vec())).try_into().unwrap();
    (count, kept)
}

fn follow(world: &mut World, first: TaskId) -> TaskId {
    world.submit_with(task(), TaskPlan { after: [first].into(), any_end: true, ..TaskPlan::default() })
}

#[test]
fn a_follower_keeps_the_files_and_the_record_of_a_member() {
    let mut world = World::dated();
    world.start_job(JobSetting::Keep(None), vec![TaskPlan::default()]);
    let member = TaskId(1);
    let (follower, fence) = (follow(&mut world, member), world.assign(member, 1));
    world.finish(member, fence, done("1"));
    world.change_job(JobAction::Deliver(vec![member]));
    world.change_job(JobAction::Remove);
    world.pass(Duration::ZERO);
    assert!(!world.details(member).is_output_evictable());
    assert_eq!(erase(&mut world, &[member]), (0, vec![member]));
    world.cancel(follower);
    world.pass(Duration::ZERO);
    assert_eq!(erase(&mut world, &[member]), (1, Vec::new()));
}

#[test]
fn the_history_names_the_node_of_the_last_attempt() {
    let mut world = World::dated();
    let id = world.submit(task());
    let fence = world.assign(id, 1);
    world.finish(id, fence, failed("no", true));
    let (session, seq) = (world.register(Duration::from_secs(10)), Seq(1));
    let operation = Operation::Cancel { task: id, reason: String::new() };
    world.state.collect_endings();
    world.state.apply(world.now, &Command::Client { session, seq, first_incomplete: seq, operation }, &mut Vec::new());
    assert_eq!(Vec::from_iter(world.state.take_endings().map(|it| it.task.node)), [Some(NodeId(1))]);
}

#[test]
fn a_task_outlasts_the_undo_task_of_its_attempt_whose_end_names_it() {
    for (version, is_linked) in [(Version::V9, false), (Version::NEWEST, true)] {
        let mut world = World::with_version(version);
        let (id, undo) = (world.submit(task()), TaskId(2));
        let fence = world.assign(id, 1);
        world.client(Operation::AddUndo { task: id, fence, by: Box::new(task().into()) });
        world.finish(id, fence, failed("no", false));
        assert_eq!(erase(&mut world, &[id]).1.contains(&id), is_linked);

        let (session, seq) = (world.register(Duration::from_secs(10)), Seq(1));
        let operation = Operation::Cancel { task: undo, reason: String::new() };
        let cancel = Command::Client { session, seq, first_incomplete: seq, operation };
        world.state.collect_endings();
        world.state.apply(world.now, &cancel, &mut Vec::new());
        assert_eq!(Vec::from_iter(world.state.take_endings().map(|it| it.task.cause)), [Some(id)]);
        let erased = world.state.apply(
            world.now,
            &Command::Client { session, seq: Seq(2), first_incomplete: seq, operation: Operation::Erase(vec![id]) },
            &mut Vec::new(),
        );
        assert_eq!(Erased::try_from(erased).unwrap().count, 1);
    }
}

#[test]
fn a_reader_learns_of_each_erased_task_once() {
    for seed in 0..20 {
        let (mut dice, mut world) = (Dice(seed), World::dated());
        world.start_job(JobSetting::Keep(None), vec![TaskPlan::default(); 4]);
        let (mut after, mut erased) = (0, BTreeSet::new());
        for _ in 0..80 {
            let tasks = Vec::from_iter((0..3).map(|_| TaskId(dice.below(12))));
            match dice.below(12) {
                0 if world.state.is_queued(tasks[0]) => _ = follow(&mut world, tasks[0]),
                0 | 1 => _ = world.submit(task()),
                2..=4 => world.cancel(tasks[0]),
                5 | 6 => _ = world.change_job(JobAction::Deliver(tasks)),
                7 if dice.below(4) == 0 => _ = world.change_job(JobAction::Remove),
                7 | 8 => _ = world.expire(),
                _ => {
                    let (count, kept) = erase(&mut world, &tasks);
                    let page: Erasures = world.state.query(&Query::Erasures { after }).try_into().unwrap();
                    after += page.ranges.len() as u64;
                    assert!(page.ranges.iter().flat_map(|it| it.0.0..=it.1.0).all(|id| erased.insert(TaskId(id))));
                    assert_eq!(erased.iter().filter(|id| tasks.contains(id)).count() as u64, count, "seed {seed}");
                    assert!(tasks.iter().all(|id| kept.contains(id) == world.state.task_stage(*id).is_some()));
                }
            }
            assert!(erased.iter().all(|id| world.state.task_stage(*id).is_none()), "seed {seed}");
        }
        world.reload();
    }
}
