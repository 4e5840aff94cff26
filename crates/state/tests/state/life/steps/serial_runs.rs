//! The runs of a schedule that keep its key between their attempts.

use super::*;

impl World {
    /// Defines the schedule `s`, and runs it by hand.
    fn run_schedule(&mut self, task: TaskDefinition, overlap: Overlap) -> TaskId {
        let mut schedule = Box::new(ScheduleDefinition::new(Timing::Every(60 * SECOND), task));
        schedule.overlap = overlap;
        let next = UnixTime(DATE + 60_000);
        self.client(Operation::Schedule(ScheduleOperation::Define { name: "s".into(), schedule, next }));
        self.client(Operation::Schedule(ScheduleOperation::Run("s".into())));
        self.submitted()[0]
    }

    fn serial_run(&mut self, priority: i32) -> TaskId {
        self.run_schedule(TaskSpec { priority, ..task() }.into(), Overlap::Skip)
    }

    fn grant_and_sleep(&mut self, id: TaskId) {
        let live = self.grant_next(id);
        self.sleep(live, When::In(SECOND));
    }

    fn grant_and_finish(&mut self, id: TaskId) {
        let (_, fence) = self.grant_next(id);
        assert_eq!(self.finish(id, fence, done("")), Answer::Ok);
    }

    /// Returns the task that keeps this one from its key, after a snapshot.
    fn key_holder(&mut self, id: TaskId) -> Option<TaskId> {
        self.reload();
        let holder = self.details(id).limit_wait.and_then(|wait| wait.running);
        assert_eq!(self.state.is_queued(id), holder.is_none());
        holder
    }
}

#[test]
fn a_sleeping_run_keeps_only_the_key_of_its_schedule() {
    for (overlap, key, is_kept) in [
        (Overlap::Skip, None, true),
        (Overlap::Queue, None, true),
        (Overlap::Parallel, None, false),
        (Overlap::Skip, Some("doctor/schedule"), false),
    ] {
        let mut world = limited();
        let [first, second] = [(); 2].map(|()| world.run_schedule(with_key(key), overlap));
        world.grant_and_sleep(first);
        assert_eq!(world.key_holder(second), is_kept.then_some(first), "{overlap:?}");
        world.cancel(first);
        assert_eq!(world.key_holder(second), None, "{overlap:?}");
    }
}

#[test]
fn a_run_wakes_before_older_and_more_urgent_ones() {
    let mut world = limited();
    let [older, id] = [0, 1].map(|priority| world.serial_run(priority));
    world.grant_and_sleep(id);
    let urgent = world.serial_run(i32::MAX);
    world.step(urgent, "rest", StepAction::Skip);
    assert_eq!([older, urgent].map(|run| world.key_holder(run)), [Some(id); 2]);
    world.pass(SECOND);
    for run in [id, urgent, older] {
        assert_eq!(world.key_holder(run), None);
        world.grant_and_finish(run);
    }
}

#[test]
fn the_children_and_the_undo_tasks_of_a_run_get_its_key() {
    let mut world = limited();
    let [id, next] = [1, 0].map(|priority| world.serial_run(priority));
    let live = world.grant_next(id);
    world.step(id, "charge", undoing(live.1, task()));
    let tasks = vec![JobTask::new(with_key(Some("s/schedule")), "")];
    world.step(id, "pack", children(live.1, NewChildren::new(1, 1, tasks)));
    let child = world.submitted()[0];
    world.suspend(live, "pack");
    assert_eq!(world.key_holder(next), Some(child));
    world.grant_and_finish(child);
    world.cancel(id);
    let by = world.submitted()[0];
    assert_eq!(world.key_holder(next), Some(by));
    world.grant_and_finish(by);
    assert_eq!(world.key_holder(next), None);
}

#[test]
fn a_replay_with_steps_waits_for_a_sleeping_run_and_then_keeps_the_key() {
    let mut world = limited();
    let [dead, sleeper] = [0; 2].map(|priority| world.serial_run(priority));
    let live = world.grant_next(dead);
    world.store(live, "a");
    world.finish(dead, live.1, failed("no", false));
    world.grant_and_sleep(sleeper);
    let replay = world.replay(dead);
    assert_eq!(world.key_holder(replay), Some(sleeper));
    world.cancel(sleeper);
    world.grant_and_sleep(replay);
    let next = world.serial_run(0);
    assert_eq!(world.key_holder(next), Some(replay));
}

#[test]
fn the_last_of_several_replays_keeps_only_the_key_of_its_schedule() {
    for (key, is_kept) in [(None, true), (Some("doctor/schedule"), false)] {
        let mut world = limited();
        let mut id = world.run_schedule(with_key(key), Overlap::Skip);
        for _ in 0..2 {
            let (_, fence) = world.grant_next(id);
            world.finish(id, fence, failed("no", false));
            id = world.replay(id);
        }
        world.grant_and_sleep(id);
        let next = world.run_schedule(with_key(key), Overlap::Skip);
        assert_eq!(world.key_holder(next), is_kept.then_some(id), "{key:?}");
    }
}

fn with_key(key: Option<&str>) -> TaskDefinition {
    let limits = TaskLimits { one_per: key.map(str::to_owned), ..TaskLimits::default() };
    TaskDefinition::new(task(), TaskPlan { limits, ..TaskPlan::default() })
}
