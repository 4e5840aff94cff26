//! Tests of the reasons why tasks wait.

use std::assert_matches;

use tenure_protocol::access::{Access, ClientRole};
use tenure_protocol::waits::{HoldCode, TaskWait, Unfit, WaitEnd};
use tenure_state::{Query, When};

use super::resources::{asking, behind_a_large_member, with_offers};
use super::*;

#[test]
fn a_task_behind_an_earmark_names_the_large_task_and_that_one_the_attempt() {
    let mut bench = with_offers(&[("cpus", 4)], &[]);
    let [running, large, small] = [3, 4, 1].map(|cpus| bench.ask(("cpus", cpus), 0));
    let (of_large, of_small) = (bench.why(large), bench.why(small));
    assert_eq!(reasons(&of_large), [Some(Unfit::IN_USE), Some(Unfit::TOO_SMALL)]);
    assert_eq!((first_end(&of_large).tasks[0].task, of_large.workers[0].most.cpus), (running, 1));
    assert_eq!(of_large.earmarked, [B]);
    assert_eq!(reasons(&of_small), [Some(Unfit::NO_TIME_LIMIT), Some(Unfit::TOO_SMALL)]);
    assert_eq!(first_end(&of_small).tasks[0].task, large);
    assert_eq!(bench.state.pending_tasks(&[running, TaskId(99)]), []);
}

#[test]
fn the_workers_are_judged_for_a_task_that_is_not_due_with_and_without_a_master() {
    let mut bench = with_offers(&[("cpus", 4)], &[("cpus", 1)]);
    let mut tasks = vec![asking(("cpus", 2), 0); 2];
    tasks.iter_mut().for_each(|task| task.plan.start = Some(When::In(Duration::from_mins(1))));
    tasks[1].spec.needs.insert("zone".into(), "moon".into());
    bench.operate(Operation::submit(tasks));
    let waits = [1, 2].map(|id| bench.why(TaskId(id)));
    assert_eq!(reasons(&waits[0]), [None, Some(Unfit::TOO_SMALL)]);
    assert_matches!(&waits[0].holds[..], [hold] if hold.code == HoldCode::PLAN && hold.end.time.is_some());
    assert!(waits[1].fits_nowhere() && waits[1].workers[0].missing_labels.contains_key("zone"));
    let by_offers = waits.map(|wait| tenure_state::with_fields!(TaskWait { is_from_master: false, ..wait })).to_vec();
    assert_eq!(bench.state.query(&Query::Waits(vec![TaskId(1), TaskId(2)])), Answer::Waits(by_offers));
}

#[test]
fn a_retry_beside_an_idle_worker_says_until_when_it_avoids_it() {
    let mut bench = Bench::with_workers(&[(B, 1), (C, 1)]);
    let task = bench.submit_all(vec![echo(); 2])[0];
    bench.settle();
    let fence = bench.grant(task).1.fence;
    bench.commit(&[Command::Master(MasterCommand::Release { task, fence, cause: ReleaseCause::TimedOut })]);
    bench.commit(&[Command::Master(MasterCommand::Stopped { task, fence })]);
    let wait = bench.why(task);
    assert_eq!(reasons(&wait), [Some(Unfit::AVOIDED), Some(Unfit::SLOTS_TAKEN)]);
    assert_eq!(wait.holds[0].code, HoldCode::NOT_DUE);
    assert!(first_end(&wait).time > wait.holds[0].end.time);
}

#[test]
fn pauses_drains_and_broken_links_are_reasons() {
    let mut bench = with_offers(&[], &[]);
    bench.pause(PauseOperation::PauseKind("echo".into()));
    bench.pause(PauseOperation::DrainWorker(B));
    bench.link_down(C);
    let task = bench.submit(echo());
    let wait = bench.why(task);
    assert_eq!(reasons(&wait), [Some(Unfit::DRAINED), Some(Unfit::UNREACHABLE)]);
    assert_eq!((wait.holds[0].code, wait.fits_nowhere()), (HoldCode::PAUSED, false));
}

#[test]
fn a_small_member_names_the_large_one_that_keeps_its_place() {
    let (mut bench, small) = behind_a_large_member();
    let hold = bench.why(small).holds.remove(0);
    assert_eq!((hold.code, hold.end.tasks[0].task), (HoldCode::JOB_KEPT, TaskId(2)));
}

#[test]
fn a_prefix_hides_the_tasks_of_other_teams() {
    let mut bench = Bench::new();
    bench.hello_offering(B, Offer { kinds: ["a/x".into(), "b/x".into()].into(), ..offer() }, &[]);
    let tasks = bench.submit_all(["b/x", "b/x", "a/x"].map(|kind| TaskSpec::new(kind, "")).to_vec());
    bench.settle();
    let answer = Answer::Waits(vec![bench.why(tasks[1]), bench.why(tasks[2])]);
    let access = Access { role: ClientRole::Observer, prefix: "a/".into() };
    let visible = Vec::<TaskWait>::try_from(access.visible(answer)).unwrap();
    assert_eq!(
        (visible.len(), first_end(&visible[0])),
        (1, &tenure_state::with_fields!(WaitEnd { unnamed: 1, ..WaitEnd::new() }))
    );
}

fn reasons(wait: &TaskWait) -> Vec<Option<Unfit>> {
    wait.workers.iter().map(|group| group.unfit).collect()
}

fn first_end(wait: &TaskWait) -> &WaitEnd {
    &wait.workers[0].examples[0].end
}

impl Bench {
    pub(super) fn why(&mut self, task: TaskId) -> TaskWait {
        self.mastership.explain(self.now, self.state.pending_tasks(&[task])).unwrap().remove(0)
    }
}
