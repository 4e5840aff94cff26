//! The labels that waiting tasks need, as a survey reports them.

use super::*;

fn needing(kind: &str, zone: &str) -> TaskSpec {
    TaskSpec { needs: [("zone".into(), zone.into())].into(), ..TaskSpec::new(kind, "") }
}

#[test]
fn new_tasks_and_retries_with_the_same_labels_are_one_demand() {
    let mut world = World::dated();
    let [retried, waiting, running] = [(); 3].map(|()| world.submit(needing("a", "east")));
    let other = world.submit(needing("b", "east"));
    let plain = world.submit(task());
    world.submit_with(task(), TaskPlan { after: [plain].into(), ..TaskPlan::default() });
    world.assign(running, 1);
    let fence = world.assign(retried, 1);
    world.finish(retried, fence, failed("no", true));

    let demands =
        |prefix| Vec::from_iter(world.survey(prefix).demands.iter().map(|found| (found.tasks, found.example)));
    assert_eq!(demands(""), [(1, plain), (2, waiting), (1, other)]);
    assert_eq!(demands("b"), [(1, other)]);
    assert!(!world.survey("").is_cut);
}

#[test]
fn a_task_under_a_limit_is_a_demand_although_it_gets_no_permit() {
    let mut world = World::dated();
    let tasks = ["a", "b"].map(|kind| world.submit_with(needing(kind, "east"), keyed()));
    world.expire();
    let examples = |prefix| Vec::from_iter(world.survey(prefix).demands.iter().map(|found| found.example));
    assert_eq!(examples(""), tasks);
    assert_eq!(examples("b"), tasks[1..]);
}

#[test]
fn tasks_for_later_are_counted_until_they_are_due() {
    let mut world = World::dated();
    let plan = TaskPlan { start: Some(When::In(Duration::from_mins(1))), ..TaskPlan::default() };
    for (kind, retries) in [("a", 0), ("a", 3), ("b", 3)] {
        world.submit_with(TaskSpec { retries, ..needing(kind, "east") }, plan.clone());
    }
    let counts = |world: &World, prefix: &str| {
        let later: LaterDemands = world.state.query(&Query::LaterDemands { prefix: prefix.into() }).try_into().unwrap();
        Vec::from_iter(later.demands.iter().map(|demand| demand.tasks))
    };
    assert_eq!((counts(&world, ""), counts(&world, "a")), (vec![2, 1], vec![2]));
    world.pass(Duration::from_secs(61));
    assert!(counts(&world, "").is_empty());
}

#[test]
fn a_survey_of_very_many_labels_says_that_it_is_cut() {
    let mut world = World::dated();
    for batch in 0..10 {
        world.submit_all((0..1_000).map(|zone| needing("a", &format!("{batch}-{zone}"))).collect());
    }
    let survey = world.survey("");
    assert!(survey.is_cut && (100..10_000).contains(&survey.demands.len()), "{}", survey.demands.len());
}
