//! Archived tasks (A1, A3): readers get the same answers as from memory, and the rules for ended tasks still hold.

use std::assert_matches;
use std::collections::BTreeMap;

use tenure_state::archive::{
    ArchiveCommand, ArchiveMode, ArchiveSettings, ArchiveStats, BundleFiles, FileName, Unavailable,
};
use tenure_state::bounds::Quota;
use tenure_state::dice::Dice;

use super::*;

const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);

/// A state, and the files that its nodes have written.
struct Archived {
    world: World,
    disk: Disk,
}

#[derive(Default)]
struct Disk(BTreeMap<(u64, TaskId), Vec<Bytes>>);

impl BundleFiles for Disk {
    fn frames(&mut self, file: FileName, task: TaskId) -> Result<Option<Vec<Bytes>>, Unavailable> {
        self.0.get(&(file.bundle, task)).cloned().map(Some).ok_or(Unavailable(file))
    }
}

impl Archived {
    fn new(mode: ArchiveMode) -> Self {
        let mut this = Self { world: World::dated(), disk: Disk::default() };
        this.configure(mode, 1 << 30);
        this
    }

    fn configure(&mut self, mode: ArchiveMode, bytes: u64) {
        let settings = ArchiveSettings { mode, retention: 7 * DAY, bytes };
        self.world.apply(Command::Archive(ArchiveCommand::Configure(settings)));
    }

    /// Lets time pass. The nodes write the sealed bundles, and the sessions of the test are replaced.
    fn pass(&mut self, span: Duration) {
        self.world.pass(span);
        self.world.pass(SECOND);
        self.world.reload();
        let catalog = self.world.state.catalog().clone();
        for bundle in catalog.bundles_from(0).filter(|bundle| bundle.file().is_some()) {
            for frame in catalog.frames_of(bundle.number()).into_iter().flatten() {
                self.disk.0.entry((bundle.number(), frame.task)).or_default().push(frame.bytes.clone());
            }
        }
        self.world.apply(Command::Archive(ArchiveCommand::Stored { through: catalog.sealed_through() }));
        self.world.reload();
        self.world.replace_client();
        self.world.worker = self.world.offer(1, &["a", "b"]);
    }

    fn run(&mut self, spec: TaskSpec, output: impl Into<Bytes>) -> TaskId {
        let id = self.world.submit(spec);
        let fence = self.world.assign(id, 1);
        self.world.finish(id, fence, Outcome::done(output));
        id
    }

    /// Answers a query as a replica does.
    fn ask(&mut self, query: &Query) -> Answer {
        let from_memory = self.world.state.query(query);
        let read = self.world.state.archive_read(query, &from_memory);
        let mut answer = read.map_or(from_memory, |read| read.answer(&mut self.disk).unwrap());
        if let Answer::Details(found) = &mut answer {
            found.iter_mut().flatten().for_each(|details| details.is_archived = false);
        }
        answer
    }

    fn has(&mut self, task: TaskId) -> bool {
        matches!(self.ask(&Query::Task(task)), Answer::Task(_))
    }

    fn stats(&self) -> ArchiveStats {
        self.world.state.query(&Query::Archive).try_into().unwrap()
    }

    /// Returns all tasks that a search finds, page by page.
    fn search(&mut self, search: &TaskSearch, is_forward: bool, limit: u32) -> Vec<TaskView> {
        let (mut all, mut last) = (Vec::new(), None);
        loop {
            let range = if is_forward { TaskRange::After(last.unwrap_or_default()) } else { TaskRange::Before(last) };
            let query = Query::SearchTasks { search: Box::new(search.clone()), range, limit };
            let Answer::Found { tasks, next, .. } = self.ask(&query) else { panic!("it is a valid search") };
            all.extend(tasks);
            if next.is_none() {
                return all;
            }
            last = next;
        }
    }
}

fn with_key(key: &str) -> TaskSpec {
    TaskSpec { once_key: Some(key.into()), ..task() }
}

/// Runs a workflow with one step and two children, of which the second fails.
fn workflow(world: &mut World) -> (TaskId, Vec<TaskId>) {
    let live = world.start();
    world.store(live, "quote");
    let children = world.spawn(live, 2);
    for (&child, outcome) in children.iter().zip([done("packed"), failed("no", false)]) {
        let fence = world.assign(child, 1);
        world.finish(child, fence, outcome);
    }
    world.finish(live.0, live.1, done("shipped"));
    (live.0, children)
}

#[test]
fn every_query_has_the_same_answer_from_the_archive() {
    for seed in 0..6 {
        let (mut dice, mut it) = (Dice(seed), Archived::new(ArchiveMode::On));
        let (parent, _) = workflow(&mut it.world);
        for number in 0..25 {
            let keep = if dice.below(3) == 0 { DAY } else { task().keep };
            let spec =
                TaskSpec { kind: ["a", "b"][dice.below(2) as usize].into(), keep, ..with_key(&format!("k{number}")) };
            match dice.below(6) {
                0 => drop(it.world.submit(spec)),
                1 => {
                    let id = it.world.submit(spec);
                    it.world.cancel(id);
                }
                2 => drop(it.run(spec, vec![7; 600_000])),
                _ => drop(it.run(spec, "small")),
            }
        }
        let answers = |it: &mut Archived| {
            let mut single = vec![Query::Cancelled];
            for id in (0..31).map(TaskId) {
                let key = format!("k{}", id.0);
                single.extend([Query::Task(id), Query::Runners(id), Query::Steps(StepQuery::new(id))]);
                single.extend(
                    [TaskPart::Row, TaskPart::View, TaskPart::Input].map(|part| Query::Details(vec![id], part)),
                );
                single.push(Query::TaskOutcome { task: id, waits: false });
                single.extend([Query::TaskWithKey(key.clone()), Query::NewestWithKey(key)]);
                single
                    .extend([Query::Tasks { after: id, limit: 1 }, Query::NewestTasks { before: Some(id), limit: 1 }]);
            }
            let filter = |stages, kind: Option<&str>| TaskFilter { stages, kind: kind.map(Into::into), since: None };
            let searches = [
                TaskSearch::default(),
                TaskSearch::new(filter(vec![TaskStage::Cancelled, TaskStage::Failed], None)),
                TaskSearch::new(filter(Vec::new(), Some("b"))),
                with_fields!(TaskSearch { parent: Some(parent), ..TaskSearch::default() }),
                with_fields!(TaskSearch { roots: true, prefix: "a".into(), ..TaskSearch::default() }),
            ];
            let ways = [(true, 1), (false, 3), (true, 1_000), (false, 1_000)];
            let lists: Vec<_> =
                searches.iter().flat_map(|search| ways.map(|way| it.search(search, way.0, way.1))).collect();
            (
                single.into_iter().map(|query| (it.ask(&query), query)).collect::<Vec<_>>(),
                lists,
                it.world.summary().done,
            )
        };
        let before = answers(&mut it);
        it.configure(ArchiveMode::Eager, 1 << 30);
        it.world.pass(Duration::ZERO);
        assert!(it.world.state.task_stage(parent).is_none() && it.stats().tasks > 10, "seed {seed}");
        for _ in ["before the files exist", "from the files"] {
            let after = answers(&mut it);
            for ((old, query), (new, _)) in before.0.iter().zip(&after.0) {
                assert!(
                    without_hints(old) == without_hints(new),
                    "seed {seed}, {query:?}: {:.2000}",
                    format!("{old:?} {new:?}")
                );
            }
            assert!((&before.1, before.2) == (&after.1, after.2), "seed {seed}");
            it.pass(SECOND);
        }
        assert!(it.stats().memory_bytes < 20_000, "the results have left memory");
    }
}

/// Removes what only concerns live work: the copy of a child that saves a worker a request, and what a replay needs.
fn without_hints(answer: &Answer) -> Answer {
    let mut answer = answer.clone();
    match &mut answer {
        Answer::Steps(page) => page.steps.iter_mut().for_each(|step| step.only_child = None),
        Answer::Details(found) => found.iter_mut().flatten().for_each(|details| details.lingers_until = None),
        _ => {}
    }
    answer
}

#[test]
fn a_default_keep_is_followed_by_the_retention_and_a_chosen_one_is_not() {
    for mode in [ArchiveMode::On, ArchiveMode::Eager] {
        let mut it = Archived::new(mode);
        let default = it.run(with_key("order"), "1");
        let chosen = it.run(TaskSpec { keep: 30 * MINUTE, ..task() }, "2");
        let (parent, children) = workflow(&mut it.world);
        it.pass(29 * MINUTE);
        assert!(it.has(chosen) && !it.world.submit_all(vec![with_key("order")])[0].fresh);
        it.pass(MINUTE);
        assert!(!it.has(chosen) && it.world.state.catalog().bundle_of(chosen).is_none());
        it.pass(31 * MINUTE);
        assert!(it.world.submit_all(vec![with_key("order")])[0].fresh, "the key has expired with the `keep` time");
        it.pass(6 * DAY);
        assert!([default, parent, children[0], children[1]].into_iter().all(|task| it.has(task)), "{mode:?}");
        let Answer::Details(found) = it.ask(&Query::Details(vec![default], TaskPart::Brief)) else {
            panic!("no details")
        };
        assert!(found[0].as_ref().unwrap().is_past_keep);
        let failed = TaskSearch::new(TaskFilter { stages: vec![TaskStage::Failed], ..TaskFilter::default() });
        assert_eq!(it.search(&failed, true, 10), [], "an old child is no dead task that waits for a replay");
        it.pass(DAY);
        assert!(!it.has(default) && (it.stats().tasks, it.stats().bytes) == (0, 0));
    }
}

#[test]
fn the_size_limit_removes_only_tasks_whose_keep_has_passed() {
    let mut it = Archived::new(ArchiveMode::Eager);
    it.configure(ArchiveMode::Eager, 15_000);
    let tasks = [(); 3].map(|()| (it.run(task(), vec![0; 10_000]), it.pass(10 * MINUTE)).0);
    assert_eq!(tasks.map(|task| it.has(task)), [true; 3]);
    it.pass(61 * MINUTE);
    assert_eq!(tasks.map(|task| it.has(task)), [false, false, true]);
    assert!(it.stats().trimmed_until.is_some());
}

#[test]
fn a_task_can_depend_on_an_archived_one_and_keeps_its_result() {
    let mut it = Archived::new(ArchiveMode::Eager);
    let (good, bad) = (it.run(task(), "1"), it.world.submit(task()));
    it.world.cancel(bad);
    it.pass(SECOND);
    it.pass(2 * DAY);
    let after = |task| TaskPlan { after: [task].into(), ..TaskPlan::default() };
    let [follower, doomed] = [good, bad].map(|first| it.world.submit_with(task(), after(first)));
    it.configure(ArchiveMode::Eager, 0);
    it.pass(8 * DAY);
    assert!(it.world.state.is_queued(follower) && it.world.state.task_stage(doomed) == Some(TaskStage::Failed));
    assert!(it.has(good));
    assert_eq!(it.world.client(Operation::RemoveArchived(vec![good])), Answer::Count(0));
    it.world.cancel(follower);
    it.pass(2 * MINUTE);
    it.pass(2 * MINUTE);
    assert!(!it.has(good));
}

#[test]
fn an_erasure_reaches_the_archive_and_frees_the_key() {
    for is_stored in [false, true] {
        let mut it = Archived::new(ArchiveMode::Eager);
        let [erased, other] = ["erased", "other"].map(|key| it.run(with_key(key), "secret"));
        if is_stored {
            it.pass(SECOND)
        } else {
            it.world.pass(Duration::ZERO)
        }
        let cancel = Operation::Cancel { task: erased, reason: String::new() };
        assert_eq!(it.world.client(cancel), Answer::Refused(Refused::Ended));
        it.world.client(Operation::Erase(vec![erased]));
        assert_eq!((it.has(erased), it.has(other), it.stats().tasks), (false, true, 1));
        assert!(!it.world.state.image().any(|chunk| chunk.windows(6).any(|part| part == b"erased")));
        assert!(it.world.submit_all(vec![with_key("erased")])[0].fresh);
    }
}

#[test]
fn finished_tasks_keep_their_share_and_a_stalled_archive_is_named() {
    let mut it = Archived::new(ArchiveMode::On);
    it.world.client(Operation::SetQuota(Quota(64 << 20)));
    let result = Bytes::from(vec![7; 1 << 20]);
    let first = it.run(task(), result.clone());
    for _ in 0..12 {
        it.run(task(), result.clone());
        it.pass(SECOND);
        assert!(it.world.state.bytes() < 9 << 20);
    }
    assert!(it.has(first) && it.world.state.task_stage(first).is_none());

    // No node writes its files any more.
    let submit = Operation::Submit(vec![TaskSpec::new("a", result.clone())]);
    while !it.world.state.is_crowded(&submit) {
        it.run(task(), result.clone());
        it.world.pass(Duration::ZERO);
    }
    assert_eq!(it.stats().stalled_for, None, "a submission waits for a slow disk");
    it.world.pass(11 * SECOND);
    let Answer::Refused(Refused::Quota(why)) = it.world.client(submit.clone()) else { panic!("the cluster is full") };
    assert!(why.contains("free disk space") && it.stats().stalled_for.is_some(), "{why}");
    it.pass(SECOND);
    it.pass(SECOND);
    assert_matches!(it.world.client(submit), Answer::Submitted(_));
}

#[test]
fn before_version_11_a_result_counts_for_the_quota_of_its_prefix_until_its_keep_ends() {
    let mut it = Archived { world: World::with_version(Version::V10), disk: Disk::default() };
    it.configure(ArchiveMode::Eager, 1 << 30);
    it.world.client(Operation::SetPrefixQuota { prefix: "a".into(), bytes: Some(10_000) });
    let first = it.run(task(), vec![0; 20_000]);
    it.pass(MINUTE);
    assert_eq!(code_of(it.world.client(Operation::Submit(vec![task()]))), RefusalCode::PREFIX_QUOTA);
    it.pass(60 * MINUTE);
    it.world.submit(task());
    assert!(it.has(first));
}

#[test]
fn the_results_of_a_team_leave_memory_up_to_a_bound_on_disk() {
    let mut it = Archived::new(ArchiveMode::On);
    it.world.client(Operation::SetPrefixQuota { prefix: "a".into(), bytes: Some(10_000) });
    let mut results = Vec::new();
    // A bound of 64 quotas has room for six of these. The seventh crosses it, and the eighth stays in memory.
    for _ in 0..8 {
        results.push(it.run(task(), vec![0; 100_000]));
        let may_wait = it.world.state.is_crowded(&Operation::Submit(vec![task()]));
        assert_eq!(may_wait, results.len() < 8, "a submission waits only for a sweep that will come");
        it.pass(SECOND);
    }
    assert_eq!(it.stats().tasks, 7);
    assert!(results.iter().all(|task| it.has(*task)));
    assert_eq!(code_of(it.world.client(Operation::Submit(vec![task()]))), RefusalCode::PREFIX_QUOTA);
    it.run(TaskSpec::new("b", ""), "another team is not affected");

    it.pass(61 * MINUTE);
    it.world.submit(task());
}

#[test]
fn teams_share_no_bundle_and_pay_for_the_keys_of_their_archived_tasks() {
    let mut it = Archived::new(ArchiveMode::Eager);
    it.world.client(Operation::SetPrefixQuota { prefix: "a".into(), bytes: Some(100_000) });
    let [own, other] = [with_key("a-7"), TaskSpec::new("b", "")].map(|spec| it.run(spec, "done"));
    it.pass(SECOND);
    let bundle = |task| it.world.state.catalog().bundle_of(task).expect("it is archived").number();
    assert_ne!(bundle(own), bundle(other));
    let taken =
        |it: &Archived| Vec::<PrefixQuota>::try_from(it.world.state.query(&Query::PrefixQuotas)).unwrap()[0].taken;
    assert_eq!(taken(&it), (192 + 3) + (320 + 1 + 48), "a key, and a bundle with one run");
    it.pass(61 * MINUTE);
    assert_eq!(taken(&it), 0);
}

#[test]
fn a_team_pays_for_the_index_of_results_that_share_no_bundle() {
    let mut it = Archived::new(ArchiveMode::On);
    it.world.client(Operation::SetPrefixQuota { prefix: "a".into(), bytes: Some(20_000) });
    let spec = |days| TaskSpec { keep: days * DAY / 4, ..task() };
    let is_full = |it: &Archived| {
        Vec::<PrefixQuota>::try_from(it.world.state.query(&Query::PrefixQuotas)).unwrap()[0].taken > 19_000
    };
    for number in 1..100 {
        if is_full(&it) {
            break;
        }
        it.run(spec(number), "");
        it.pass(SECOND);
    }
    assert!(is_full(&it) && it.stats().tasks > 20, "{:?}", it.stats());
    it.pass(30 * DAY);
    (0..5).for_each(|_| it.pass(SECOND));
    assert!(!is_full(&it));
}

#[test]
fn a_result_that_a_follower_needs_delays_no_other_and_is_archived_later() {
    let mut it = Archived::new(ArchiveMode::On);
    it.world.client(Operation::SetPrefixQuota { prefix: "a".into(), bytes: Some(100_000) });
    let needed = it.run(task(), vec![0; 20_000]);
    let follower =
        it.world.submit_with(TaskSpec::new("c", ""), TaskPlan { after: [needed].into(), ..TaskPlan::default() });
    it.pass(SECOND);
    assert!(it.world.state.next_expiry() > it.world.state.time(), "the sweep rests");
    let later = it.run(task(), vec![0; 20_000]);
    it.pass(SECOND);
    assert_eq!([needed, later].map(|task| it.world.state.task_stage(task).is_some()), [true, false]);

    it.world.client(Operation::Cancel { task: follower, reason: String::new() });
    it.pass(MINUTE);
    assert!(it.world.state.task_stage(needed).is_none() && it.has(needed));
}

#[test]
fn an_acknowledged_result_is_archived_and_not_deleted_when_memory_is_short() {
    let mut it = Archived::new(ArchiveMode::On);
    it.world.client(Operation::SetQuota(Quota(64 << 20)));
    let tasks = [(); 40].map(|()| it.run(task(), vec![7; 1 << 20]));
    it.world.client(Operation::Acknowledge(tasks.to_vec()));
    (0..10).for_each(|_| it.pass(SECOND));
    assert!(tasks.into_iter().all(|task| it.has(task)) && it.world.state.bytes() < 9 << 20);
}

#[test]
fn the_acknowledged_results_of_teams_are_archived_and_not_deleted_when_memory_is_short() {
    let mut it = Archived::new(ArchiveMode::On);
    it.world.client(Operation::SetQuota(Quota(64 << 20)));
    for prefix in ["a", "b"] {
        it.world.client(Operation::SetPrefixQuota { prefix: prefix.into(), bytes: Some(48 << 20) });
    }
    let mut tasks = vec![it.run(TaskSpec::new("b", ""), "small")];
    tasks.extend([(); 40].map(|()| it.run(task(), vec![7; 1 << 20])));
    it.world.client(Operation::Acknowledge(tasks.clone()));
    (0..12).for_each(|_| it.pass(SECOND));
    assert!(tasks.into_iter().all(|task| it.has(task)) && it.world.state.bytes() < 9 << 20);
}

#[test]
fn an_acknowledged_result_counts_for_its_team_only_while_it_waits_for_the_archive() {
    let mut it = Archived::new(ArchiveMode::On);
    let taken =
        |it: &Archived| Vec::<PrefixQuota>::try_from(it.world.state.query(&Query::PrefixQuotas)).unwrap()[0].taken;
    it.world.client(Operation::SetPrefixQuota { prefix: "a".into(), bytes: Some(100_000) });
    let result = it.run(task(), vec![0; 20_000]);
    it.world.client(Operation::Acknowledge(vec![result]));
    assert!(taken(&it) > 20_000);
    it.configure(ArchiveMode::Off, 0);
    assert_eq!(taken(&it), 0);
    it.configure(ArchiveMode::On, 1 << 30);
    it.pass(SECOND);
    assert!(it.world.state.task_stage(result).is_none() && it.has(result), "it has started the team's sweep");
}

#[test]
fn the_keys_of_acknowledged_results_do_not_fill_the_quota_of_their_team() {
    let mut it = Archived::new(ArchiveMode::Eager);
    it.world.client(Operation::SetPrefixQuota { prefix: "a".into(), bytes: Some(1 << 20) });
    let [early, late] = ["a-early", "a-late"].map(|key| it.run(with_key(key), ""));
    it.pass(SECOND);
    it.world.client(Operation::Acknowledge(vec![early]));
    it.world.submit(TaskSpec::new("a-large", vec![0; 600_000]));
    it.world.client(Operation::Acknowledge(vec![late]));
    it.pass(3 * MINUTE);
    assert_eq!(["a-early", "a-late"].map(|key| it.world.submit_all(vec![with_key(key)])[0].fresh), [false, true]);
}

#[test]
fn old_results_give_way_before_their_index_fills_the_quota() {
    let mut it = Archived::new(ArchiveMode::Eager);
    let tasks = it.world.submit_all(vec![task(); 200]);
    // Neighbours that end differently share no entry of the index.
    for pair in tasks.chunks(2) {
        it.world.cancel(pair[0].task);
        let fence = it.world.assign(pair[1].task, 1);
        it.world.finish(pair[1].task, fence, done(""));
    }
    it.pass(SECOND);
    *it.world.state.parts_mut().quota = Quota(64 << 10);
    it.world.pass(59 * MINUTE);
    assert_eq!(it.stats().tasks, 200, "no limit applies within the `keep` time");
    it.world.pass(MINUTE);
    assert!(it.stats().tasks == 0 && it.stats().trimmed_until.is_some());
}

#[test]
fn signal_ids_and_undelivered_signals_last_as_long_in_a_busy_cluster() {
    for mode in [ArchiveMode::Off, ArchiveMode::Eager] {
        let mut all = Archived::new(mode);
        let webhook =
            tenure_state::SignalWithStart::new(with_key("ada").into(), "item".into(), "1".into(), "tea".into());
        let send = |world: &mut World| {
            let answer = world.client(Operation::SignalWithStart(Box::new(webhook.clone())));
            Vec::<Submitted>::try_from(answer).unwrap()[0]
        };
        let id = send(&mut all.world).task;
        let live = all.world.grant_next(id);
        all.world.take_item(live, "next");
        all.world.finish(id, live.1, done(""));
        let (deaf, fence) = all.world.start();
        all.world.step(deaf, "aproval", StepAction::Signal("yes".into()));
        all.world.finish(deaf, fence, done(""));

        all.pass(MINUTE);
        assert_eq!(send(&mut all.world), Submitted { task: id, fresh: false }, "{mode:?}");
        let reported = |all: &Archived| {
            let answer = all.world.state.query(&Query::UndeliveredSignals { prefix: String::new() });
            Vec::<tenure_state::UndeliveredSignals>::try_from(answer).unwrap().len()
        };
        all.pass(DAY - 2 * MINUTE);
        assert_eq!((all.world.state.task_stage(id), reported(&all)), (None, 1), "{mode:?}");
        all.pass(2 * MINUTE);
        assert_eq!(reported(&all), 0);
    }
}

#[test]
fn the_value_of_a_step_lasts_until_its_failed_undo_task_is_replayed_or_dropped() {
    for (since, is_dropped) in [(Version::V10, false), (Version::V11, false), (Version::V11, true)] {
        let mut all = Archived { world: World::with_version(since), disk: Disk::default() };
        let live @ (trip, fence) = all.world.start();
        let mut hotel = part(1, 1, 1);
        hotel.undo = Some(task().into());
        all.world.step(trip, "hotel", children(fence, hotel));
        let booking = all.world.submitted()[0];
        let (_, fence) = all.world.grant_next(booking);
        all.world.finish(booking, fence, done("booking 7"));
        all.world.suspend(live, "hotel");
        all.world.cancel(trip);
        let undo = all.world.submitted()[0];
        let (_, fence) = all.world.grant_next(undo);
        all.world.finish(undo, fence, failed("no", false));
        if since == Version::V10 {
            all.world.apply(Command::Raise { version: Version::V11 });
        }
        all.configure(ArchiveMode::Eager, 1 << 30);

        all.pass(DAY);
        assert_eq!(all.world.state.task_stage(booking), Some(TaskStage::Done));
        if is_dropped {
            all.world.client(Operation::ForgetTasks(vec![undo]));
        } else {
            let replay = all.world.replay(undo);
            all.pass(DAY);
            assert_eq!(all.world.state.task_stage(booking), Some(TaskStage::Done));
            let (_, fence) = all.world.grant_next(replay);
            all.world.finish(replay, fence, done(""));
        }
        all.pass(MINUTE);
        assert_eq!(all.world.state.task_stage(trip), None);
    }
}
