//! The at-most-once work of a lost cluster (F34).

use super::*;

impl World {
    /// Continues as the successor of a state, from its first snapshot.
    pub(super) fn succeed_from(&mut self, mut saved: State) {
        let used = self.state.revision().0;
        saved.succeed(NodeId(9), |last| last.max(used) + 1_000);
        (self.now, self.state) = (saved.time(), saved);
        self.state.assert_coherent();
        self.reload();
        self.client = self.register(Duration::from_hours(1));
    }

    fn succeed(&mut self) {
        self.succeed_from(self.state.clone());
    }

    pub(super) fn held(&self) -> Vec<TaskId> {
        let query = HeldQuery::Find { filter: TaskFilter::default(), range: TaskRange::After(TaskId(0)), limit: 1_000 };
        let Answer::Found { tasks, .. } = self.state.query(&Query::Held(query)) else { panic!("no tasks") };
        assert_eq!(self.count_held(""), tasks.len() as u64);
        for task in &tasks {
            let mut notable =
                self.state.parts().tasks.details(&[task.id], tenure_state::TaskPart::Notable, self.state.time());
            assert!(notable.remove(0).unwrap().is_held);
        }
        tasks.iter().map(|task| task.id).collect()
    }

    fn count_held(&self, prefix: &str) -> u64 {
        self.state.query(&Query::Held(HeldQuery::Count(prefix.into()))).try_into().unwrap()
    }

    pub(super) fn decide(&mut self, verdict: HeldVerdict, task: TaskId) -> bool {
        self.client(Operation::DecideHeld(verdict, [task].into())) == Answer::Purged { count: 1, next: None }
    }

    /// Adds a schedule whose task runs at most once, every ten seconds.
    pub(super) fn schedule_once(&mut self, overlap: Overlap, missed: Missed) {
        let timing = Timing::Every(Duration::from_secs(10));
        let schedule = Box::new(Schedule { timing, task: once("a"), overlap, missed, limits: TaskLimits::default() });
        let set = ScheduleOperation::Set { name: "s".into(), schedule, next: UnixTime(DATE + 10_000) };
        assert_eq!(self.client(Operation::Schedule(set)), Answer::Ok);
    }

    /// Lets the leader propose the dates that are due.
    pub(super) fn tick_at(&mut self, date: u64) {
        self.tell(date);
        self.apply(self.state.due_dates(UnixTime(date), |_, _, _| None).into());
    }
}

#[test]
fn a_held_task_gives_its_permits_away_and_keeps_its_plan() {
    let mut world = World::dated();
    let (first, other) = (world.submit_with(once("a"), keyed()), world.submit_with(task(), keyed()));
    let minute = Duration::from_mins(1);
    let later = world.submit_with(once("a"), TaskPlan { start: Some(When::In(minute)), ..TaskPlan::default() });
    world.succeed();
    world.succeed();
    assert_eq!((world.held(), world.count_held("a"), world.count_held("b")), (vec![first, later], 2, 0));
    assert!(world.state.is_queued(other) && !world.decide(HeldVerdict::Drop, other));
    assert!(world.decide(HeldVerdict::Release, later) && !world.state.is_queued(later));
    world.advance(minute);
    world.expire();
    assert!(world.state.is_queued(later));
}

#[test]
fn a_held_task_whose_plan_fails_is_lost() {
    let mut world = World::dated();
    let second = Duration::from_secs(1);
    let late = world.submit_with(once("a"), TaskPlan { deadline: Some(When::In(second)), ..TaskPlan::default() });
    let follower = world.submit_with(once("a"), TaskPlan { after: [late].into(), ..TaskPlan::default() });
    world.succeed();
    world.advance(second);
    world.expire();
    assert_eq!([late, follower].map(|task| world.state.task_stage(task)), [Some(TaskStage::Lost); 2]);
}

#[test]
fn a_purge_passes_over_a_held_task() {
    let mut world = World::dated();
    let (held, _) = (world.submit(once("a")), world.submit(task()));
    world.succeed();
    let purge = Purge { filter: TaskFilter::default(), after: TaskId(0), before: None, reason: String::new() };
    assert_eq!(world.client(Operation::Purge(purge)), Answer::Purged { count: 1, next: None });
    assert_eq!(world.held(), [held]);
}

#[test]
fn a_released_task_does_not_end_with_the_session_of_its_submitter() {
    for mut world in [World::new(), World::dated()] {
        let once_key = Some(migration::attached_key("s7", 1));
        let held = world.submit(TaskSpec { once_key: once_key.clone(), ..once("a") });
        world.succeed();
        assert!(world.decide(HeldVerdict::Release, held));
        world.reload();
        let worker = world.offer(2, &["a"]);
        assert_eq!(world.assign_raw(held, 1, worker), Answer::Ok);
        assert_eq!(
            world.state.parts().tasks.assigned()[0].options.unpack_for("a", once_key.as_deref()).attached_to,
            None
        );
    }
}

#[test]
fn a_skipped_date_of_the_lost_cluster_is_told_apart() {
    let mut world = World::dated();
    world.schedule_once(Overlap::Skip, Missed::Once);
    world.succeed();
    world.tick_at(DATE + 45_000);
    assert_eq!(world.state.survey("").skipping[0].reason, SkipReason::InDoubt);
}

#[test]
fn the_successor_of_old_data_has_the_newest_version_and_holds_its_doubts() {
    for version in 1..Version::V8.0 {
        let mut world = World::at(Version(version));
        world.submit(task());
        let task =
            if version < Version::V3.0 { world.submit(once("a")) } else { world.submit_with(once("a"), keyed()) };
        world.succeed();
        assert_eq!((world.state.version(), world.held()), (Version::NEWEST, vec![task]));
    }
}

#[test]
fn missed_dates_are_held_and_delay_no_later_one() {
    for (missed, held) in [(Missed::Once, 2), (Missed::Skip, 2), (Missed::All, 4)] {
        for overlap in [Overlap::Skip, Overlap::Queue, Overlap::Parallel] {
            let mut world = World::dated();
            world.schedule_once(overlap, missed);
            world.tick_at(DATE + 10_000);
            world.succeed();
            // The clock of the new leader is wrong at first.
            world.tick_at(DATE - HOUR);
            world.tick_at(DATE + 45_000);
            world.advance(Duration::from_secs(5));
            world.tick_at(DATE + 50_000);
            assert_eq!((world.held().len(), world.state.waiting_tasks().len()), (held, 1), "{missed:?} {overlap:?}");
        }
    }
}

#[test]
fn an_old_backup_does_not_fill_the_cluster_with_held_tasks() {
    let mut world = World::dated();
    world.schedule_once(Overlap::Skip, Missed::All);
    world.succeed();
    let date = DATE + 1_000 * HOUR;
    world.tell(date);
    for _ in 0..110 {
        let due = world.state.due_dates(UnixTime(date), |_, _, _| None);
        world.state.apply(world.now, &due.into(), &mut Vec::new());
    }
    assert_eq!(world.count_held(""), 10_000);
}
