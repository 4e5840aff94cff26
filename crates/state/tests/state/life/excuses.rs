//! Losses that do not count against a task, because its worker had only lost contact.

use super::*;

/// Grants this attempt of a task, and takes it back as if its worker had died.
fn lose(world: &mut World, task: TaskId, attempt: u32) -> Fence {
    world.advance(Duration::from_secs(10));
    let fence = world.assign(task, attempt);
    world.master(MasterCommand::Release { task, fence, cause: ReleaseCause::Evidence });
    fence
}

fn deaths_and_failures(world: &World, task: TaskId) -> (u32, u32) {
    let details = world.details(task);
    (details.deaths, details.failures)
}

#[test]
fn an_excuse_withdraws_one_death_and_the_retry_that_it_has_used() {
    let mut world = World::dated();
    let task = world.submit_with(task(), TaskPlan::default());
    let fences = [1, 2, 3].map(|attempt| lose(&mut world, task, attempt));
    assert_eq!(deaths_and_failures(&world, task), (3, 1));
    for fence in [fences[0], fences[0], Fence(1)] {
        world.master(MasterCommand::Excuse { task, fence });
        assert_eq!(deaths_and_failures(&world, task), (2, 0));
    }
    world.reload();
}

#[test]
fn a_task_is_excused_without_limit_only_while_it_is_lost_at_one_worker() {
    for (workers, deaths) in [(1, 0), (2, 2)] {
        let mut world = World::dated();
        let task = world.submit_with(task(), TaskPlan::default());
        for attempt in 1..=10 {
            world.worker = world.offer(u64::from(1 + attempt % workers), &["a"]);
            let fence = lose(&mut world, task, attempt);
            world.master(MasterCommand::Excuse { task, fence });
        }
        assert_eq!(deaths_and_failures(&world, task), (deaths, 0));
    }
}
