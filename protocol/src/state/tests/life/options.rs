//! The options of tasks, as they are given and as earlier releases write them.

use super::*;

fn options(all: &[TaskOption]) -> Options {
    let mut options = Options::default();
    options.extend(all.iter().cloned());
    options
}

fn submit(world: &mut World, spec: TaskSpec, place: u32, options: Options) -> Answer {
    world.client(Operation::SubmitWith { tasks: vec![spec], plans: [].into(), options: [(place, options)].into() })
}

/// Returns the task as the master gets it with its first grant.
fn granted(world: &mut World, task: TaskId) -> LiveTask {
    world.assign(task, 1);
    world.state.master_view(Epoch(1)).tasks.into_iter().find(|live| live.id == task).unwrap()
}

#[test]
fn options_outlast_a_snapshot_and_reach_the_master_whatever_the_size_of_the_input() {
    let given =
        options(&[TaskOption::Tenant("ada".into()), TaskOption::Trace("00-1".into()), TaskOption::ReplayOf(TaskId(9))]);
    for size in [0, crate::wire::MAX_VALUE] {
        let mut world = World::dated();
        submit(&mut world, TaskSpec::new("a", vec![7; size]), 0, given.clone());
        world.reload();
        let need = Need::of(&task()).for_tenant(Some("ada"));
        assert_eq!(world.state.waiting_tasks().queue(&need).map(imbl::OrdSet::len), Some(1));
        assert_eq!(granted(&mut world, TaskId(1)).options, given);
        world.reload();
    }
}

#[test]
fn the_labels_and_once_keys_of_earlier_releases_become_options() {
    let mut world = World::dated();
    let mut spec = TaskSpec { once_key: Some(encodings::attached_key("s7", 1)), ..task() };
    spec.set_tenant("ada");
    encodings::set_trace(&mut spec, "00-1");
    let id = world.submit(spec);
    let LiveTask { spec, options, .. } = granted(&mut world, id);
    assert_eq!(
        (options.tenant(), options.trace(), options.attached_to()),
        (Some("ada"), Some("00-1"), Some(SessionId(7)))
    );
    assert!(spec.needs.is_empty());
    let described = world.state.query(&Query::Describe { tasks: vec![id], with_input: false });
    let described = Vec::<Option<Description>>::try_from(described).unwrap().remove(0).unwrap();
    assert_eq!(described.spec.tenant(), Some("ada"), "released programs read it there");
}

#[test]
fn options_without_a_task_or_with_a_bad_text_are_refused() {
    let mut world = World::dated();
    for (place, tenant) in [(1, "ada".to_owned()), (0, String::new()), (0, "a".repeat(257))] {
        let answer = submit(&mut world, task(), place, options(&[TaskOption::Tenant(tenant)]));
        assert!(matches!(answer, Answer::Refused(_)), "{answer:?}");
    }
}
