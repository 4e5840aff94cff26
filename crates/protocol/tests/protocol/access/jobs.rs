//! Tests of jobs, steps and schedules under tokens with roles and prefixes.

use std::time::Duration;

use tenure_protocol::access::*;
use tenure_protocol::types::{Fence, TaskId, UnixTime};
use tenure_state::{
    Answer, JobAction, JobQuery, JobRef, JobRetry, JobSetting, JobTask, JobView, MemberFilter, MemberRange, MemberView,
    NewChildren, NewJob, Operation, Query, Remedy, ScheduleDefinition, ScheduleOperation, ScheduleRange, SourceLine,
    StepAction, StepKind, StepPage, StepQuery, StepRecord, TaskDefinition, TaskEffect, TaskPart, TaskSpec, Timing,
    replay_key,
};

use super::teams::{read, state_after, team};

fn on(job: &str, action: JobAction) -> Operation {
    Operation::Job(JobRef::new(job, None), action)
}

fn add(kind: &str) -> JobAction {
    let task = JobTask::new(TaskSpec::new(kind, "input").into(), "summary");
    JobAction::Add {
        first: 1,
        tasks: vec![tenure_state::with_fields!(JobTask { source: Some(SourceLine::new(2, kind.to_owned())), ..task })],
    }
}

/// Returns each action that makes the state submit a task of this kind.
fn submitting(kind: &str) -> [JobAction; 4] {
    let task = TaskDefinition::from(TaskSpec::new(kind, ""));
    let settings = vec![JobSetting::OnFailure(Some(Box::new(task.into())))];
    [
        add(kind),
        JobAction::Retry(Box::new(JobRetry::new([kind.to_owned()].into()))),
        JobAction::Configure(settings.clone()),
        JobAction::Open(Box::new(tenure_state::with_fields!(NewJob { settings, ..NewJob::new() }))),
    ]
}

#[test]
fn a_job_waits_only_for_jobs_of_its_team() {
    for (other, is_allowed) in [("a/first", true), ("b/first", false)] {
        let new = tenure_state::with_fields!(NewJob { after: [other.to_owned()].into(), ..NewJob::new() });
        let operation = on("a/job", JobAction::Open(Box::new(new)));
        assert_eq!(judge(&team("a/"), AccessRequest::Write(&operation)).is_ok(), is_allowed, "{other}");
    }
}

#[test]
fn a_job_submits_only_what_its_client_may_submit() {
    let submitter = Access { role: ClientRole::Submitter, prefix: String::new() };
    for (access, job, kind, is_allowed) in [
        (team("a/"), "a/job", "a/x", true),
        (team("a/"), "a/job", "b/x", false),
        (team("a/"), "b/job", "a/x", false),
        (submitter, "job", EXEC, false),
    ] {
        for operation in submitting(kind).map(|action| on(job, action)) {
            assert_eq!(judge(&access, AccessRequest::Write(&operation)).is_ok(), is_allowed, "{operation:?}");
        }
    }
}

#[test]
fn a_submitter_destroys_no_command_of_a_job() {
    let keep = |days: u64| JobAction::Configure(vec![JobSetting::Keep(Some(Duration::from_secs(days * 86_400)))]);
    for (kind, hook) in [("x", "x"), (EXEC, "x"), ("x", EXEC)] {
        let ([.., open], [_, _, other_hook, _]) = (submitting(hook), submitting("y"));
        let state = state_after([on("job", open), on("job", add(kind))]);
        let job = JobView::try_from(state.query(&Query::Jobs(JobQuery::Job(JobRef::new("job", None))))).unwrap();
        for (action, needs_operator) in [
            (JobAction::Remove, kind == EXEC || hook == EXEC),
            (keep(0), kind == EXEC || hook == EXEC),
            (other_hook, hook == EXEC),
            (JobAction::Configure(vec![JobSetting::OnFailure(None)]), hook == EXEC),
            (keep(30), false),
            (JobAction::Cancel, false),
            (JobAction::Configure(vec![JobSetting::MaxRunning(Some(1))]), false),
        ] {
            let refused = [ClientRole::Submitter, ClientRole::Operator].map(|role| {
                let access = Access { role, prefix: String::new() };
                depends_on_job(&access, &action) && judge_job(&access, &action, &job).is_err()
            });
            assert_eq!(refused, [needs_operator, false], "{action:?} of {job:?}");
        }
    }
}

/// Returns each action on a step that submits a task, names a limit or writes under this name.
fn step_actions(name: &str) -> Vec<StepAction> {
    let (fence, task) = (Fence(1), TaskDefinition::from(TaskSpec::new(name, "")));
    let mut limited = TaskDefinition::from(TaskSpec::new("a/x", ""));
    limited.plan.limits.names.insert(name.into());
    let child = |task| NewChildren::new(1, 1, vec![JobTask::new(task, "")]);
    let undone =
        tenure_state::with_fields!(NewChildren { undo: Some(task.clone()), ..NewChildren::new(0, 1, Vec::new()) });
    let store = |effect| StepAction::Store { fence, value: "".into(), effects: vec![effect], took: Duration::ZERO };
    vec![
        StepAction::Children { fence, part: Box::new(child(task.clone())) },
        StepAction::Children { fence, part: Box::new(child(limited)) },
        StepAction::Children { fence, part: Box::new(undone) },
        StepAction::Undo { fence, by: Box::new(task) },
        store(TaskEffect::Delete(name.into())),
        store(TaskEffect::Add { counter: name.into(), by: 1 }),
    ]
}

#[test]
fn a_step_submits_and_writes_only_what_its_client_may() {
    let task = TaskId(7);
    for (name, expected) in [("a/x", Some(vec![Unnamed::Task(task)])), ("b/x", None)] {
        for action in step_actions(name) {
            let operation = Operation::Step { task, name: "any".into(), action };
            assert_eq!(judge(&team("a/"), AccessRequest::Write(&operation)).ok(), expected, "{operation:?}");
        }
    }
}

#[test]
fn a_team_signals_and_reads_the_steps_of_its_own_tasks_only() {
    let task = TaskId(7);
    let looked_up = Ok(vec![Unnamed::Task(task)]);
    for action in
        [StepAction::Signal("yes".into()), StepAction::Skip, StepAction::Send { id: "1".into(), value: "yes".into() }]
    {
        let operation = Operation::Step { task, name: "any".into(), action };
        assert_eq!(judge(&team("a/"), AccessRequest::Write(&operation)), looked_up);
    }
    assert_eq!(judge(&team("a/"), AccessRequest::Write(&Operation::Remedy { task, remedy: Remedy::Retry })), looked_up);
    assert_eq!(judge(&team("a/"), AccessRequest::Read(&Query::Steps(StepQuery::new(task)))), looked_up);
}

#[test]
fn a_replay_shows_a_team_no_once_key_of_another() {
    let submit = |key: String| Operation::Submit(vec![TaskSpec { once_key: Some(key), ..TaskSpec::new("a/x", "") }]);
    let cancel = Operation::Cancel { task: TaskId(1), reason: String::new() };
    let state = state_after([submit("b/secret".into()), cancel, submit(replay_key("a/x", TaskId(1)))]);
    for (prefix, is_shown) in [("a/", false), ("", true)] {
        let seen = format!("{:?}", read(&state, &team(prefix), Query::Details(vec![TaskId(2)], TaskPart::View)).0);
        assert_eq!(seen.contains("b/secret"), is_shown, "{seen}");
    }
}

#[test]
fn a_team_sees_neither_the_jobs_nor_the_members_of_another() {
    let open = |job| {
        on(
            job,
            JobAction::Open(Box::new(tenure_state::with_fields!(NewJob {
                description: "b/command".into(),
                ..NewJob::new()
            }))),
        )
    };
    let state = state_after([open("a/job"), open("b/job"), on("a/job", add("b/x")), on("b/job", add("a/x"))]);
    let ask = |query| read(&state, &team("a/"), query).0;

    let jobs = ask(Query::Jobs(JobQuery::Jobs { prefix: String::new(), after: String::new(), limit: 10 }));
    let range = MemberRange::new(1, 10, MemberFilter::All);
    let members = ask(Query::Jobs(JobQuery::Members(JobRef::new("a/job", None), range)));
    let own_task = ask(Query::Details(vec![TaskId(2)], TaskPart::View));
    let seen = format!("{jobs:?} {members:?} {own_task:?}");
    assert!(seen.contains("a/x") && !seen.contains("b/"), "{seen}");

    assert_eq!(Vec::<JobView>::try_from(jobs).unwrap().len(), 1);
    assert_eq!(<(JobView, Vec<MemberView>)>::try_from(members).unwrap().1[0].summary, "(hidden)");
}

#[test]
fn a_summary_stands_for_the_input_only_if_it_is_equal_and_visible() {
    let member = |summary: &str| JobTask::new(TaskSpec::new("b/x", "wait...").into(), summary);
    let upload = JobAction::Add { first: 1, tasks: vec![member("wait..."), member("wait")] };
    let state = state_after([on("a/job", JobAction::Open(Box::new(NewJob::new()))), on("a/job", upload)]);
    let query = Query::Jobs(JobQuery::Members(JobRef::new("a/job", None), MemberRange::new(1, 10, MemberFilter::All)));
    for (role, prefix, is_visible) in
        [(ClientRole::Submitter, "", true), (ClientRole::Submitter, "a/", false), (ClientRole::Observer, "", false)]
    {
        let (answer, _) = read(&state, &Access { role, prefix: prefix.into() }, query.clone());
        let (_, members) = <(JobView, Vec<MemberView>)>::try_from(answer).unwrap();
        assert_eq!(Vec::from_iter(members.iter().map(|it| it.summary_is_input)), [is_visible, false]);
    }
}

#[test]
fn a_step_shows_no_more_of_its_child_than_the_job_does() {
    let state = state_after([on("job", JobAction::Open(Box::new(NewJob::new()))), on("job", add("b/x"))]);
    let query = Query::Jobs(JobQuery::Members(JobRef::new("job", None), MemberRange::new(1, 1, MemberFilter::All)));
    let members = state.query(&query);
    let step_with = |members: Answer| {
        let only_child = <(JobView, Vec<MemberView>)>::try_from(members).unwrap().1.pop().map(Box::new);
        tenure_state::with_fields!(StepRecord { only_child, ..StepRecord::new("pack".into(), StepKind::Children, 1) })
    };
    let answers = |step: StepRecord| {
        [
            Answer::Step(Box::new(step.clone())),
            Answer::Steps(tenure_state::with_fields!(StepPage { steps: vec![step], ..StepPage::default() })),
        ]
    };
    for access in [team(""), team("a/"), Access { role: ClientRole::Observer, prefix: String::new() }] {
        let seen = answers(step_with(members.clone())).map(|answer| access.visible(answer));
        assert_eq!(seen, answers(step_with(access.visible(members.clone()))));
    }
}

#[test]
fn an_observer_sees_no_commands() {
    let new = tenure_state::with_fields!(NewJob { description: "secret".into(), ..NewJob::new() });
    let state = state_after([on("job", JobAction::Open(Box::new(new))), on("job", add("x"))]);
    let query = Query::Jobs(JobQuery::Members(JobRef::new("job", None), MemberRange::new(1, 10, MemberFilter::All)));
    for (role, expected) in [(ClientRole::Observer, ("", "")), (ClientRole::Submitter, ("secret", "summary"))] {
        let (answer, _) = read(&state, &Access { role, prefix: String::new() }, query.clone());
        let (job, members) = <(JobView, Vec<MemberView>)>::try_from(answer).unwrap();
        assert_eq!((job.description.as_str(), members[0].summary.as_str()), expected);
        assert_eq!(members[0].source.as_ref().unwrap().text.is_empty(), role == ClientRole::Observer);
    }
}

#[test]
fn only_a_submitter_of_its_kind_sees_the_inputs_of_a_schedule() {
    let mut task = TaskDefinition::from(TaskSpec::new("b/x", "secret"));
    task.options.headers.insert("id".into(), "secret".into());
    let mut schedule = Box::new(ScheduleDefinition::new(Timing::Every(Duration::from_secs(1)), task.clone()));
    schedule.on_failure = Some(Box::new(task.into()));
    let define = ScheduleOperation::Define { name: "a/nightly".into(), schedule, next: UnixTime(1) };
    let state = state_after([Operation::Schedule(define)]);

    let observer = Access { role: ClientRole::Observer, prefix: String::new() };
    for (access, is_shown) in [(observer, false), (team("a/"), false), (team(""), true)] {
        let query = Query::ScheduleDetails(ScheduleRange::page(None, 1));
        let seen = format!("{:?}", read(&state, &access, query).0);
        assert_eq!([seen.contains("a/nightly"), seen.contains("secret")], [true, is_shown], "{seen}");
    }
}
