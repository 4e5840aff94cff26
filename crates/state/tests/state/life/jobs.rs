//! Members of jobs beside the other rules for tasks.

use super::deadlocks::{limited, under};
use super::*;
use tenure_state::coverage::sized;
use tenure_state::dice::Dice;

impl World {
    fn set_job(&mut self, setting: JobSetting) -> JobView {
        self.change_job(JobAction::Configure(vec![setting])).try_into().unwrap()
    }

    /// Returns the ids of the tasks that wait only for a worker.
    fn with_permits(&mut self) -> Vec<u64> {
        self.expire();
        (1..=30).filter(|id| self.state.parts().tasks.is_queued(TaskId(*id))).collect()
    }
}

fn at_most(members: u32) -> JobSetting {
    JobSetting::MaxRunning(Some(members))
}

#[test]
fn a_full_job_leaves_the_permits_to_others() {
    let mut world = limited();
    world.start_job(at_most(2), vec![under(&["two"]); 3]);
    assert_eq!(world.with_permits(), [1, 2]);
    world.set_job(at_most(1));
    assert_eq!(world.with_permits(), [1]);

    let fence = world.assign(TaskId(1), 1);
    world.begin(under(&["two"]));
    world.reload();
    world.finish(TaskId(1), fence, done(""));
    assert_eq!(world.with_permits(), [2]);
}

#[test]
fn permits_follow_the_priority_and_the_pause_of_a_job() {
    let mut world = limited();
    world.start_job(at_most(2), vec![under(&["one"])]);
    world.submit_with(task(), under(&["one"]));
    for (setting, admitted) in [
        (JobSetting::Paused(true), 2),
        (JobSetting::Priority(1), 2),
        (JobSetting::Paused(false), 1),
        (JobSetting::Priority(-1), 2),
    ] {
        world.set_job(setting.clone());
        assert_eq!(world.with_permits(), [admitted], "{setting:?}");
        world.reload();
    }
}

#[test]
fn a_priority_reaches_large_inputs_in_smaller_portions() {
    let mut world = limited();
    world.change_job(JobAction::Open(Box::default()));
    for first in 1..=2 {
        let spec = TaskSpec::new("a", vec![0_u8; bounds::MAX_PAGE_BYTES / 2 + 1]);
        world.change_job(JobAction::Add { first, tasks: vec![JobTask::new(spec.into(), "")] });
    }
    let priorities = |world: &mut World| [1, 2].map(|id| world.details(TaskId(id)).definition.spec.priority);
    world.set_job(JobSetting::Priority(5));
    assert_eq!(priorities(&mut world), [5, 0]);
    world.reload();
    world.expire();
    assert_eq!(priorities(&mut world), [5, 5]);
}

#[test]
fn members_that_wait_for_a_limit_or_a_key_take_no_place_in_their_job() {
    let mut with_key = under(&["free"]);
    with_key.limits.one_per = Some("k".into());
    for plan in [under(&["one"]), with_key] {
        let mut world = limited();
        world.allow("free", 100);
        world.start_job(at_most(2), vec![plan.clone(), plan.clone(), plan, under(&["free"])]);
        assert_eq!(world.with_permits(), [1, 4]);
    }
}

#[test]
fn any_job_under_limits_ends_and_takes_no_permits_beyond_its_room() {
    let draw = |dice: &mut Dice| {
        let names = ["one", "two", "free"];
        let mut plan = under(&[(); 2].map(|()| names[dice.below(3) as usize]));
        plan.limits.one_per = (dice.below(3) == 0).then(|| "k".into());
        plan
    };
    for seed in 0..sized(8, 30) {
        let (mut world, mut dice, mut running) = (limited(), Dice(seed), Vec::<(TaskId, Fence)>::new());
        world.allow("free", 100);
        world.start_job(at_most(1), (0..12).map(|_| draw(&mut dice)).collect());
        for _ in 0..6 {
            world.submit_with(TaskSpec { priority: dice.below(3) as i32 - 1, ..task() }, draw(&mut dice));
        }
        // Each step starts or finishes one of the 18 tasks.
        for _ in 0..36 {
            world.set_job(JobSetting::Priority(dice.below(3) as i32 - 1));
            let most = 1 + dice.below(3);
            let job = world.set_job(at_most(most as u32));
            let queued = world.with_permits();
            let members = queued.iter().filter(|id| **id <= 12).count() as u64;
            assert!(members <= most.saturating_sub(job.counts.running), "seed {seed}: {queued:?}");
            if let Some(&id) = queued.first().filter(|_| running.is_empty() || dice.below(2) == 0) {
                running.push((TaskId(id), world.assign(TaskId(id), 1)));
            } else {
                let (task, fence) = running.pop().unwrap_or_else(|| panic!("seed {seed} is stuck"));
                world.finish(task, fence, done(""));
            }
        }
    }
}

#[test]
fn a_member_that_waits_for_another_one_of_its_full_job_is_a_deadlock() {
    let mut world = limited();
    world.start_job(at_most(1), vec![TaskPlan::default(); 2]);
    let fence = world.assign(TaskId(1), 1);
    world.wait_for((TaskId(1), fence), Some(TaskId(2)));
    assert_eq!(world.causes(), [DeadlockCause::Job("job".into())]);
    world.set_job(JobSetting::Paused(true));
    assert_eq!((world.causes(), world.survey("").demands), (vec![], vec![]));
    assert!(world.details(TaskId(2)).is_job_paused);
    world.set_job(JobSetting::Paused(false));
    world.set_job(at_most(2));
    assert_eq!(world.causes(), []);
}
