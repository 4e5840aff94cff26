//! Tests of the explanations: one for each kind of reason.

use std::assert_matches;

use tenure_protocol::waits::{Blocker, HoldCode, TaskHold, Unfit, WorkerExample, WorkerGroup};
use tenure_protocol::{Fence, Incarnation, SessionId};
use tenure_state::{JobCounts, Offer, Resources, StepKind, StepOutcome, StepRecord, Suspension, TaskSpec};

use super::*;

/// The time at which the tasks are explained.
const NOW: ClusterTime = ClusterTime(60_000);

fn node(number: u64, labels: &[(&str, &str)]) -> WorkerView {
    let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let offer = Offer { label: format!("n{number}"), slots: 4, kinds: ["resize".to_owned()].into(), labels };
    let (incarnation, session, ttl) = (Incarnation(1), SessionId(number), Duration::from_secs(2));
    WorkerView { node: NodeId(number), incarnation, session, offer: offer.into(), ttl, assigned: 0 }
}

fn line(attempt: u32, what: HistoryEvent) -> HistoryLine {
    HistoryLine { at: ClusterTime(0), attempt, what }
}

fn assigned(attempt: u32, node: u64) -> HistoryLine {
    line(attempt, HistoryEvent::Assigned(NodeId(node)))
}

fn released(attempt: u32, cause: ReleaseCause) -> HistoryLine {
    line(attempt, HistoryEvent::Released(cause))
}

/// Returns the facts about a task that needs these labels.
fn facts(
    state: TaskState,
    nodes: Vec<WorkerView>,
    needs: &[(&str, &str)],
    history: Vec<HistoryLine>,
) -> ExplanationFacts {
    let needs = needs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let (id, spec) = (TaskId(42), TaskSpec { needs, ..TaskSpec::new("resize", "") });
    let failures = history.iter().filter(|line| failure(line, "").is_some()).count();
    let mut details = TaskDetails::new(id, state.stage(), spec.into());
    details.failures = u32::try_from(failures).unwrap();
    let attempts = history.iter().map(|line| line.attempt).max().unwrap_or(0);
    let task =
        TaskView { id, kind: "resize".into(), state, attempts, once_key: None, submitted: ClusterTime(0), history };
    let names = (1..4).map(|number| (NodeId(number), format!("n{number}"))).collect();
    let pauses = PauseView::default();
    ExplanationFacts {
        task,
        details,
        pauses,
        nodes,
        answer: None,
        steps: StepFacts::default(),
        now: NOW,
        names,
        unled: None,
    }
}

/// Returns a group of one worker with four slots, at which `t7` is in the way.
fn group(unfit: impl Into<Option<Unfit>>, worker: u64) -> WorkerGroup {
    let mut example = WorkerExample::new(NodeId(worker), format!("n{worker}"));
    example.end.tasks.push(Blocker::new(TaskId(7), "resize".into()));
    let mut group = WorkerGroup::new(unfit.into());
    (group.count, group.slots, group.examples) = (1, 4, vec![example]);
    group
}

/// Returns the facts about a waiting task for which the master has given these reasons.
fn answered(workers: Vec<WorkerGroup>) -> ExplanationFacts {
    let mut wait = TaskWait::new(TaskId(42), "resize".into());
    (wait.is_from_master, wait.workers) = (true, workers);
    ExplanationFacts { answer: Some(wait), ..facts(pending(), Vec::new(), &[], Vec::new()) }
}

/// Returns the facts about a task that `n1` would take.
fn beside_free_slot(state: TaskState, history: Vec<HistoryLine>) -> ExplanationFacts {
    ExplanationFacts { answer: answered(vec![group(None, 1)]).answer, ..facts(state, Vec::new(), &[], history) }
}

fn pending() -> TaskState {
    TaskState::Pending { not_before: ClusterTime(0) }
}

/// Returns the codes and messages of reasons.
fn said(reasons: &[Reason]) -> Vec<(&str, &str)> {
    reasons.iter().map(|reason| (reason.code.as_str(), reason.text.as_str())).collect()
}

#[track_caller]
fn check(facts: &ExplanationFacts, expected: &[(&str, &str)]) {
    assert_eq!(said(&facts.explanation().reasons), expected);
}

#[test]
fn a_task_waits_for_a_node_that_can_run_it() {
    let waits = |nodes, needs: &[(&str, &str)]| facts(pending(), nodes, needs, Vec::new());
    check(&waits(vec![], &[]), &[("no-handler", "there is no worker that runs `resize`")]);
    let nodes = || vec![node(1, &[("zone", "a")]), node(2, &[("gpu", "2")])];
    for (needs, text) in [
        (&[("gpu", "1")][..], "no worker that runs `resize` has the label gpu=1"),
        (&[("gpu", "1"), ("zone", "b")][..], "no worker that runs `resize` has any of the labels gpu=1, zone=b"),
        (&[("gpu", "2"), ("zone", "a")][..], "no worker that runs `resize` has all of the labels gpu=2, zone=a"),
    ] {
        check(&waits(nodes(), needs), &[("no-label", text)]);
    }
    let text = "it waits for its turn on n2; no master has given details";
    check(&waits(nodes(), &[("name", "n2")]), &[("no-slot", text)]);
}

#[test]
fn an_outside_worker_is_named_instead_of_its_node() {
    let history = vec![
        assigned(1, 1),
        line(1, HistoryEvent::Failed("no space".into())),
        assigned(2, 1),
        released(2, ReleaseCause::SessionEnded),
        assigned(3, 1),
    ];
    let mut facts = facts(pending(), vec![node(1, &[])], &[], history);
    let runner = |id, name: &str| Runner { worker: NodeId(id), name: name.into(), via: NodeId(1) };
    facts.details.runners = vec![(1, runner(8, "left")), (2, runner(9, "right"))];
    let expected = [
        ("failed", "attempt 1 failed on left: no space; attempt 2 went to right"),
        ("session-ended", "right did not renew its session, or restarted, during attempt 2; attempt 3 went to n1"),
    ];
    assert_eq!(said(&facts.explanation().repeats), expected);
}

#[test]
fn a_task_waits_while_its_kind_is_paused() {
    let mut facts = beside_free_slot(pending(), Vec::new());
    facts.pauses.kinds.insert("resize".into(), KindPause::Paused);
    check(&facts, &[("paused", "kind resize is paused")]);
    facts.pauses.kinds.insert("resize".into(), KindPause::Draining);
    check(&facts, &[("soon", "there are free slots on n1, so its next attempt starts soon")]);
}

#[test]
fn a_task_waits_for_a_node_that_is_not_drained() {
    let mut facts = facts(pending(), vec![node(1, &[]), node(2, &[])], &[], Vec::new());
    facts.pauses.workers.insert(NodeId(1));
    check(&facts, &[("no-slot", "it waits for its turn on n2; no master has given details")]);
    facts.pauses.workers.insert(NodeId(2));
    check(&facts, &[("drained", "all nodes that could run it are drained: n1, n2")]);
}

#[test]
fn each_refusal_of_the_master_has_a_sentence_and_a_word() {
    let unknown = |number: &str| serde_json::from_str::<Unfit>(number).unwrap();
    for (unfit, word, code, text) in [
        (Unfit::ZERO_SLOTS, "zero-slots", "no-slot", "the nodes that run `resize` and offer cpus=2 have no slots"),
        (Unfit::SLOTS_TAKEN, "slots-taken", "no-slot", "all 4 slots of the nodes that run `resize` and offer cpus=2"),
        (Unfit::UNREACHABLE, "unreachable", "no-slot", "the master cannot reach n1"),
        (Unfit::HANDED_BACK, "handed-back", "no-slot", "n1 handed an attempt back"),
        (Unfit::ISOLATION, "isolation", "no-slot", "kept for a trial of t7"),
        (Unfit::DEPTH, "depth", "no-slot", "the free slots on n1 are lent by waiting parents"),
        (Unfit::IN_USE, "in-use", "no-slot", "it waits until a worker has free cpus=2 (the most is 0)"),
        (Unfit::EARMARKED, "earmarked", "no-slot", "cpus=2 is free on n1, but is kept for t7"),
        (Unfit::NO_TIME_LIMIT, "no-time-limit", "no-slot", "--attempt-timeout`"),
        (Unfit::FAILING, "failing", "avoided", "free slots are only on n1"),
        (Unfit::FLAPPING, "flapping", "no-slot", "n1 lost contact with the master repeatedly"),
        (unknown("99"), "other", "no-label", "it cannot run on n1, for a reason"),
        (unknown("999"), "other", "no-slot", "it cannot start on n1 now, for a reason"),
    ] {
        let mut facts = answered(vec![group(Unfit::LABEL, 2), group(unfit, 1)]);
        facts.details.definition.options.resources.cpus = 2;
        let reasons = facts.reasons();
        assert_matches!(said(&reasons)[..], [said] if said.0 == code && said.1.contains(text), "{reasons:?}");
        assert_eq!(facts.placement().unwrap().workers[0].reason, word);
    }
}

#[test]
fn a_task_waits_for_the_time_of_its_next_attempt() {
    let later = TaskState::Pending { not_before: NOW + Duration::from_secs(12) };
    let history = vec![
        assigned(1, 1),
        line(1, HistoryEvent::Failed("no space".into())),
        assigned(2, 2),
        released(2, ReleaseCause::TimedOut),
    ];
    let text = "its next attempt starts in 12.0s, because attempt 2 exceeded its time limit";
    let mut facts = facts(later, vec![node(1, &[])], &[], history);
    check(&facts, &[("later", text)]);
    // It would wait even if the time had come.
    facts.nodes.clear();
    check(&facts, &[("later", text), ("no-handler", "there is no worker that runs `resize`")]);
    facts.task.history.truncate(2);
    assert!(facts.explanation().reasons[0].text.ends_with("because attempt 1 failed: no space"));
    facts.task.history.clear();
    assert_eq!(facts.explanation().reasons[0].text, "its next attempt starts in 12.0s");
}

#[test]
fn a_task_waits_for_its_start_and_for_other_tasks() {
    let mut facts = beside_free_slot(pending(), Vec::new());
    let (start, after) = (Some(NOW + Duration::from_millis(89_500)), (1..8).map(TaskId).collect());
    facts.details.plan = Some(PlanView { start, after, ..PlanView::default() });
    let after = "it waits for the result of t1, t2, t3, t4, t5, 2 more";
    check(&facts, &[("start-time", "it starts in 1m 30s at the earliest"), ("after", after)]);
    facts.details.plan = Some(PlanView { after: vec![TaskId(1)], any_end: true, ..PlanView::default() });
    check(&facts, &[("after", "it waits for the end of t1")]);
    facts.details.plan = Some(PlanView { start: Some(NOW), ..PlanView::default() });
    assert_eq!(facts.explanation().reasons[0].code, ReasonCode::Soon);
}

#[test]
fn a_task_waits_for_its_limits() {
    let mut facts = beside_free_slot(pending(), Vec::new());
    let limit = |name: &str, limit, taken, started| LimitView {
        name: name.into(),
        limit: Some(limit),
        taken,
        started,
        renewed: Some(NOW + Duration::from_secs(12)),
        waiting: 3,
    };
    let ceph = limit("ceph", Limit { at_once: Some(5), rate: None }, 5, 0);
    let rate = Some(Rate { starts: 100, per: Duration::from_mins(1) });
    let mailer = limit("mailer", Limit { at_once: None, rate }, 1, 100);
    let wait = LimitWait { limits: vec![ceph, mailer], one_per: Some("customer-17".into()), running: Some(TaskId(5)) };
    facts.details.limit_wait = Some(wait.clone());
    let key = "t5 runs for `customer-17`, and only one task per key may run at a time";
    let mailer = "limit `mailer`: 100 of 100 starts in 60s are used; more follow in 12.0s";
    check(&facts, &[("limit", key), ("limit", "limit `ceph`: 5 of 5 running"), ("limit", mailer)]);
    let mut limits = wait.limits;
    limits.truncate(1);
    limits[0].taken = 4;
    facts.details.limit_wait = Some(LimitWait { limits, ..LimitWait::default() });
    check(&facts, &[("limit", "other tasks are ahead of it in the queue for `ceph`")]);
    facts.details.job_limit = Some(2);
    check(&facts, &[("limit", "its job has reached its limit of 2 tasks at a time")]);
    facts.details.awaited_jobs.insert("first".to_owned());
    check(&facts, &[("after", "its job waits for the job `first`")]);
    facts.details.is_job_paused = true;
    check(&facts, &[("paused", "its job is paused; use `tenure job resume NAME`")]);
}

#[test]
fn a_task_names_the_closing_one_that_keeps_its_key() {
    let mut facts = beside_free_slot(pending(), Vec::new());
    let wait = LimitWait { one_per: Some("db".into()), running: Some(TaskId(5)), ..LimitWait::default() };
    facts.details.limit_wait = Some(wait);
    facts.steps.closing_ahead.insert(TaskId(5));
    let key = "t5 keeps `db`, and only one task per key may run at a time";
    check(&facts, &[("limit", key), ("after", "t5 has ended, but is still closing; see `tenure explain t5`")]);
}

#[test]
fn a_deadline_between_two_attempts_is_no_failure_of_an_attempt() {
    let message = || "its deadline has passed".to_owned();
    let history = vec![
        assigned(1, 1),
        line(1, HistoryEvent::Failed("no space".into())),
        line(0, HistoryEvent::Failed(message())),
    ];
    let state = TaskState::Failed { message: message(), output: "".into(), at: NOW };
    let facts = facts(state, Vec::new(), &[], history);
    check(&facts, &[("failed", "it failed permanently: its deadline has passed")]);
    assert_eq!(said(&facts.explanation().repeats), [("failed", "attempt 1 failed on n1: no space")]);
}

#[test]
fn a_task_waits_for_a_node_where_it_has_not_failed() {
    let (mut avoided, mut busy) = (group(Unfit::AVOIDED, 1), group(Unfit::SLOTS_TAKEN, 2));
    avoided.examples[0].end.time = Some(NOW + Duration::from_secs(12));
    (busy.count, busy.slots) = (3, 12);
    let mut facts = answered(vec![group(Unfit::DRAINED, 3), busy, avoided]);
    let text = "free slots are only on n1, where this task or others like it went wrong; it waits for another worker \
                or GPU, such as the one that t7 is using; the master decides again in 12s";
    check(&facts, &[("avoided", text), ("no-slot", "all 12 slots of n2 and 2 more are taken")]);
    facts.answer.as_mut().unwrap().workers.push(group(None, 3));
    check(&facts, &[("soon", "there are free slots on n3, so its next attempt starts soon")]);
}

#[test]
fn an_avoided_gpu_is_named() {
    let mut avoided = group(Unfit::AVOIDED, 1);
    avoided.examples[0].gpus.push("GPU 2".into());
    let text = "free slots are only on GPU 2 of n1, where this task or others like it went wrong; it waits for another \
                worker or GPU, such as the one that t7 is using";
    check(&answered(vec![avoided]), &[("avoided", text)]);
}

#[test]
fn a_hold_of_the_master_counts_before_the_slots() {
    let suspect = "a worker died while it ran, so it waits for a node on which nothing else has just begun";
    for (hold, unfit, code, text) in [
        (HoldCode::SUSPECT, None, "isolated", suspect),
        (HoldCode::JOB_KEPT, None, "no-slot", "its job reserves a place under its concurrency limit for another task"),
        (HoldCode::STARTING, Some(Unfit::SLOTS_TAKEN), "soon", "it has a worker, so its next attempt starts soon"),
        (serde_json::from_str::<HoldCode>("999").unwrap(), None, "later", "the cluster holds it back for now"),
    ] {
        let mut facts = answered(vec![group(unfit, 1)]);
        facts.answer.as_mut().unwrap().holds.push(TaskHold::new(hold));
        check(&facts, &[(code, text)]);
    }
}

#[test]
fn without_a_master_nothing_begins() {
    let mut facts = facts(pending(), vec![node(1, &[])], &[], Vec::new());
    facts.unled = Some("no quorum: 1 of 3 voters answer (n1); need 2".into());
    let text = "the cluster has no master: no quorum: 1 of 3 voters answer (n1); need 2";
    assert_eq!(said(&facts.explanation().reasons)[0], ("no-master", text));
    facts.unled = Some(String::new());
    assert_eq!(said(&facts.explanation().reasons)[0], ("no-master", "the cluster has no master"));
    facts.task.state = TaskState::Lost { at: NOW };
    assert_eq!(facts.explanation().reasons[0].code, ReasonCode::Lost, "its state never changes again");
}

#[test]
fn a_task_that_runs_or_has_ended_does_not_wait() {
    let at = NOW;
    let running = TaskState::Assigned {
        number: 2,
        fence: Fence(9),
        node: NodeId(1),
        session: SessionId(1),
        since: ClusterTime(56_800),
    };
    let failed = TaskState::Failed { message: "no such file".into(), output: "".into(), at };
    for (state, code, text) in [
        (running, "running", "attempt 2 has been running on n1 for 3.2s"),
        (TaskState::Done { output: "".into(), at }, "done", "it is done, and its result is recorded"),
        (failed.clone(), "failed", "it failed permanently: no such file"),
        (TaskState::Cancelled { reason: "no need".into(), at }, "cancelled", "a client cancelled it: no need"),
        (TaskState::Lost { at }, "lost", "its worker was lost, and it must not run twice; it may or may not have run"),
    ] {
        check(&facts(state, Vec::new(), &[], Vec::new()), &[(code, text)]);
    }
    let mut facts = facts(failed, Vec::new(), &[], vec![assigned(1, 1), line(1, HistoryEvent::Failed("no".into()))]);
    assert!(facts.explanation().reasons[0].text.ends_with("; the failure is permanent, so no retry follows"));
    facts.details.failures = 4;
    assert!(facts.explanation().reasons[0].text.ends_with("; it has used 3 of 3 retries"));
}

#[test]
fn every_attempt_without_a_result_is_explained() {
    let history = vec![
        assigned(1, 1),
        released(1, ReleaseCause::SessionEnded),
        assigned(2, 2),
        line(1, HistoryEvent::LateResultRefused(Fence(7))),
        line(2, HistoryEvent::Failed("no space".into())),
        assigned(3, 3),
        released(3, ReleaseCause::Evidence),
        assigned(4, 9),
        released(4, ReleaseCause::NotHeld),
        assigned(5, 1),
        released(5, ReleaseCause::HandedBack),
        assigned(6, 1),
        released(6, ReleaseCause::TimedOut),
    ];
    let explanation = facts(pending(), vec![node(2, &[])], &[], history.clone()).explanation();
    assert_eq!(
        said(&explanation.repeats),
        [
            (
                "session-ended",
                "n1 did not renew its session for 2.0s, or restarted, during attempt 1; attempt 2 went to n2; the late \
                 result of attempt 1 was refused"
            ),
            ("failed", "attempt 2 failed on n2: no space; attempt 3 went to n3"),
            ("evidence", "n3 died during attempt 3: it refused connections; attempt 4 went to 000000"),
            ("not-held", "000000 lost attempt 4, through no fault of the task; attempt 5 went to n1"),
            ("handed-back", "n1 handed attempt 5 back before it began; attempt 6 went to n1"),
            ("timed-out", "attempt 6 exceeded its time limit on n1"),
        ]
    );
    assert_eq!(explanation.repeats[1].attempt, Some(2));
    let budget = explanation.budget.unwrap();
    assert_eq!((budget.retries, budget.failures, budget.backoff_ms, budget.worker_deaths_max), (3, 2, 1_000, 3));
    // The oldest lines of a long history are missing.
    let cut = facts(pending(), Vec::new(), &[], history[1..].to_vec()).explanation();
    assert!(cut.repeats[0].text.starts_with("its node did not renew its session, or restarted, during attempt 1"));
}

#[test]
fn the_missing_amount_is_named() {
    let size = |cpus, gib: u64| Resources::from_iter([("cpus", cpus), ("memory", gib << 30)]);
    let mut facts = facts(pending(), vec![node(1, &[]), node(2, &[])], &[], Vec::new());
    (facts.nodes[0].offer.resources, facts.nodes[1].offer.resources) = (size(4, 32), size(8, 8));
    facts.nodes[0].offer.held_by_parents = size(1, 4);
    for (asked, code, text) in [
        (size(1, 64), "no-label", "no worker that runs `resize` offers memory=64GiB (the most is 32GiB)"),
        (size(8, 16), "no-label", "offers cpus=8 memory=16GiB together"),
        (size(1, 30), "no-slot", "so no worker has free memory=30GiB (the most is 28GiB)"),
    ] {
        facts.details.definition.options.resources = asked;
        let reasons = facts.reasons();
        assert_matches!(said(&reasons)[..], [said] if said.0 == code && said.1.contains(text), "{reasons:?}");
    }
}

/// Returns the facts about a task that sleeps at this step. It has failed once, and no worker runs its kind.
fn sleeper(step: StepRecord) -> ExplanationFacts {
    let history = vec![assigned(1, 1), line(1, HistoryEvent::Failed("no space".into())), assigned(2, 2)];
    let mut facts = facts(pending(), Vec::new(), &[], history);
    facts.details.awaited_step = Some(Box::new(step));
    facts
}

/// Returns a wait that ends in 90 minutes.
fn timed(name: &str, kind: StepKind) -> StepRecord {
    let mut step = StepRecord::new(name.to_owned(), kind, 1);
    step.until = Some(NOW + Duration::from_millis(5_399_500));
    step
}

/// Returns a step with five children, of which two are done.
fn packing() -> StepRecord {
    let mut step = StepRecord::new("pack".to_owned(), StepKind::Children, 3);
    let children = serde_json::json!({ "job": 9, "name": "resize/pack/t42", "total": 5 });
    step.children = Some(serde_json::from_value(children).unwrap());
    let mut counts = JobCounts::default();
    (counts.done, counts.running, counts.pending) = (2, 1, 2);
    step.counts = Some(counts);
    step
}

const PACKING: &str =
    "the children of its step `pack`, 5 tasks in the job `resize/pack/t42` (2 done, 1 running, 2 waiting)";

#[test]
fn a_sleeper_waits_for_its_time_and_not_for_a_worker() {
    let mut facts = sleeper(timed("rest", StepKind::Sleep));
    let text = "its sleep `rest` ends in 1h30m; `tenure task skip t42 rest` ends it now";
    check(&facts, &[("later", text)]);
    assert_eq!(facts.explanation().repeats.len(), 1, "a suspension is no repetition");
    facts.pauses.kinds.insert("resize".into(), KindPause::Paused);
    check(&facts, &[("later", text), ("paused", "kind resize is paused")]);
    for (seconds, end) in [(60, "; the task fails at its deadline, in 1m"), (6_000, "")] {
        let deadline = Some(NOW + Duration::from_secs(seconds));
        facts.details.plan = Some(PlanView { deadline, ..PlanView::default() });
        assert_eq!(facts.reasons()[0].text, format!("{text}{end}"));
    }
}

#[test]
fn the_command_for_a_signal_has_only_a_harmless_name() {
    for (name, word) in [("approval", "approval"), ("$(halt) now", "NAME"), ("--help", "NAME")] {
        let send = format!("send it with `tenure task signal t42 {word} VALUE`");
        let text = format!("it waits for the signal `{name}`, which times out in 1h30m; {send}");
        check(&sleeper(timed(name, StepKind::Signal)), &[("later", text.as_str())]);
    }
}

#[test]
fn a_sleeper_counts_the_signals_that_no_wait_takes() {
    let mut facts = sleeper(timed("approval", StepKind::Signal));
    facts.details.queued_signals = 2;
    assert!(facts.reasons()[0].text.contains("it has 2 queued signals that no open wait takes"));
}

#[test]
fn a_parent_names_a_child_that_has_not_ended() {
    let mut facts = sleeper(packing());
    check(&facts, &[("after", format!("it waits for {PACKING}").as_str())]);
    facts.steps.unfinished_child = Some(TaskId(45));
    check(&facts, &[("after", format!("it waits for {PACKING}; see `tenure explain t45`").as_str())]);
}

#[test]
fn a_pause_has_its_cause_and_its_remedy() {
    let later = TaskState::Pending { not_before: NOW + Duration::from_secs(42) };
    let mut facts = beside_free_slot(later, vec![assigned(1, 1)]);
    let remedy = "no step is undone, and no retry is used: it tries again in 42s; `tenure task \
                  resume t42` tries immediately, and its options set a step, the input or the result";
    for (step, cause) in [("pay", "it is paused at the step `pay`: no number"), ("", "it is paused: no number")] {
        let Suspension::Pause(pause) = Suspension::pause(step, "no number") else { panic!("it is a pause") };
        facts.details.pause = Some(Box::new(pause));
        check(&facts, &[("paused", cause), ("paused", remedy)]);
    }
    facts.task.state = pending();
    let reasons = facts.reasons();
    assert!(!reasons[1].text.contains("again in") && reasons[2].code == ReasonCode::Soon, "{reasons:?}");
    facts.details.needs_resume = true;
    assert!(!facts.reasons()[1].text.contains("tries again"));
}

#[test]
fn a_wake_is_no_retry() {
    let history = vec![assigned(1, 2), line(1, HistoryEvent::Failed("no space".into())), assigned(2, 1)];
    let mut facts = beside_free_slot(pending(), history);
    check(&facts, &[("soon", "there are free slots on n1, so its next attempt starts soon")]);
    facts.task.state = TaskState::Pending { not_before: NOW + Duration::from_secs(12) };
    check(&facts, &[("later", "its next attempt starts in 12.0s")]);
    let (fence, node, session) = (Fence(9), NodeId(1), SessionId(1));
    facts.task.state = TaskState::Assigned { number: 2, fence, node, session, since: ClusterTime(56_800) };
    check(&facts, &[("running", "attempt 2 has been running on n1 for 3.2s")]);
    facts.task.history.push(assigned(3, 1));
    facts.task.state = TaskState::Assigned { number: 3, fence, node, session, since: ClusterTime(56_800) };
    let text = "attempt 3 has been running on n1 for 3.2s; it resumed after a wait or a pause, which is not a retry";
    check(&facts, &[("running", text)]);
}

#[test]
fn a_closing_task_names_its_children_and_then_its_undo_task() {
    let cancelled = TaskState::Cancelled { reason: "its parent has ended".into(), at: NOW };
    let mut facts = facts(cancelled, Vec::new(), &[], Vec::new());
    let details = &mut facts.details;
    (details.is_closing, details.definition.options.facts.is_child) = (true, true);
    let expect = |facts: &ExplanationFacts, work: &str| {
        let closing = format!("it is still closing: {work}");
        check(facts, &[("cancelled", "it was cancelled: its parent has ended"), ("after", closing.as_str())]);
    };
    expect(&facts, "its undo tasks have not ended");
    let step = |name: &str, number| StepRecord::new(name.to_owned(), StepKind::Run, number);
    facts.steps.closing = vec![step("charge", 1), packing(), step("reserve", 2)];
    expect(&facts, &format!("it has cancelled {PACKING}"));
    facts.steps.closing[1].outcome = Some(StepOutcome::Joined { failed: 3 });
    (facts.steps.closing[2].undone_by, facts.steps.closing[0].undone_by) = (Some(TaskId(50)), Some(TaskId(51)));
    expect(&facts, "t51 undoes its step `charge`; see `tenure explain t51`");
}
