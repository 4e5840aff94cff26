//! Tests of shares and backfilling.

use tenure_protocol::waits::Unfit;
use tenure_state::{TaskDefinition, WorkerOffer};

use super::resources::{asking, with_offers};
use super::*;

#[test]
fn a_short_job_waits_for_few_long_lines_of_any_size() {
    for (long, short, waited) in [(0, 0, 1), (8, 0, 0), (8, 1, 1), (4, 1, 1), (8, 3, 1), (2, 4, 2)] {
        let mut bench = with_offers(&[("cpus", 16)], &[]);
        bench.pause(PauseOperation::DrainWorker(C));
        let lines = bench.add(vec![task("long", long, 0); 30]);
        let quick = bench.add(vec![task("short", short, 0); 30]);
        lines[..waited].iter().for_each(|&line| bench.complete(line));
        for task in quick {
            assert!(bench.is_granted(task), "{task} with {short} processors beside lines with {long}");
            bench.complete(task);
        }
    }
}

#[test]
fn a_submitter_gets_its_share_however_many_tenants_another_one_has() {
    for tenants in [1, 7, 200] {
        let mut bench = Bench::new();
        let of = |submitter: &str, tenant: usize| {
            let mut task = TaskDefinition::from(echo());
            (task.options.submitter, task.options.tenant) = (Some(submitter.into()), Some(tenant.to_string()));
            task
        };
        let many = bench.add((0..200).map(|number| of("ada", number % tenants)).collect());
        let few = bench.add(vec![of("bob", 0); 8]);
        bench.hello_offering(B, WorkerOffer { slots: 8, ..offer().into() }.into(), &[]);
        bench.settle();
        let granted = |tasks: &[TaskId]| tasks.iter().filter(|&&task| bench.is_granted(task)).count();
        assert_eq!((granted(&many), granted(&few)), (4, 4), "{tenants} tenants");
    }
}

#[test]
fn a_share_lapses_after_ten_minutes_without_a_start() {
    for (seconds, has_lapsed) in [(1, false), (600, true)] {
        let mut bench = with_offers(&[("cpus", 2)], &[]);
        let tasks = bench.add(["a", "b", "a", "b"].map(|tenant| task(tenant, 1, 0)).to_vec());
        bench.keep_offering(seconds, 2, 0);
        bench.complete(tasks[1]);
        assert_eq!(bench.is_granted(tasks[2]), has_lapsed);
    }
}

#[test]
fn a_task_passes_an_earmark_if_it_ends_in_time_or_leaves_enough() {
    let mut bench = with_offers(&[("cpus", 8)], &[]);
    let sizes = [(4, 60), (7, 0), (1, 0), (1, 0), (1, 61), (1, 59)];
    let tasks = bench.add(sizes.map(|(cpus, limit)| task("a", cpus, limit)).to_vec());
    assert_eq!(Vec::from_iter(tasks.iter().map(|&it| bench.is_granted(it))), [true, false, true, false, false, true]);
    for (task, unfit) in [(tasks[3], Unfit::NO_TIME_LIMIT), (tasks[4], Unfit::EARMARKED)] {
        let group = bench.why(task).workers.remove(0);
        assert_eq!((group.unfit, group.examples[0].end.time), (Some(unfit), Some(time(bench.now) + 60_000 * MS)));
    }
    [tasks[5], tasks[0]].into_iter().for_each(|task| bench.complete(task));
    assert!(bench.is_granted(tasks[1]));
}

#[test]
fn urgent_tasks_with_a_limit_pass_the_earmark_of_a_low_priority() {
    for limit in [0, 7 * 24 * 3600] {
        let mut bench = with_offers(&[("cpus", 4)], &[]);
        let large = bench.add(vec![task("a", 1, limit), asking(("cpus", 4), -10)])[1];
        bench.add(vec![task("b", 1, 5); 30]).into_iter().for_each(|task| bench.complete(task));
        assert_eq!(bench.why(large).earmarked, [B]);
    }
}

#[test]
fn a_task_that_borrows_a_collected_gpu_releases_no_processor() {
    let mut bench = with_offers(&[("cpus", 4), ("gpus", 1)], &[]);
    let mut tasks = vec![task("a", 2, 60), task("a", 4, 0), task("a", 0, 30)];
    tasks[1..].iter_mut().for_each(|task| task.options.resources.gpus = 1);
    let (borrower, small) = (bench.add(tasks)[2], bench.ask(("cpus", 1), 0));
    assert!(bench.is_granted(borrower) && !bench.is_granted(small));
}

fn task(tenant: &str, cpus: u64, limit_s: u64) -> TaskDefinition {
    let mut task = asking(("cpus", cpus), 0);
    (task.options.tenant, task.spec.timeout) = (Some(tenant.into()), Duration::from_secs(limit_s));
    task
}

impl Bench {
    fn add(&mut self, tasks: Vec<TaskDefinition>) -> Vec<TaskId> {
        let Answer::Submitted(submitted) = self.operate(Operation::submit(tasks)) else { panic!("it was refused") };
        self.settle();
        submitted.into_iter().map(|it| it.task).collect()
    }
}
