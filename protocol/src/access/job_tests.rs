//! Tests of jobs and schedules under tokens with roles and prefixes.

use std::time::Duration;

use super::team_tests::{read, state_after, team};
use super::*;
use crate::state::{
    JobQuery, JobRetry, JobTask, JobView, MemberFilter, MemberRange, MemberView, NewJob, SourceLine, Timing,
};
use crate::types::UnixTime;

fn on(job: &str, action: JobAction) -> Operation {
    Operation::Job(JobRef::new(job, None), action)
}

fn add(kind: &str) -> JobAction {
    let task = JobTask::new(TaskSpec::new(kind, "input").into(), "summary");
    JobAction::Add { first: 1, tasks: vec![JobTask { source: Some(SourceLine::new(2, kind.to_owned())), ..task }] }
}

/// Returns each action that makes the state submit a task of this kind.
fn submitting(kind: &str) -> [JobAction; 4] {
    let task = TaskDefinition::from(TaskSpec::new(kind, ""));
    let settings = vec![JobSetting::OnFailure(Some(Box::new(task.into())))];
    [
        add(kind),
        JobAction::Retry(Box::new(JobRetry::new([kind.to_owned()].into()))),
        JobAction::Configure(settings.clone()),
        JobAction::Open(Box::new(NewJob { settings, ..NewJob::new() })),
    ]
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
            assert_eq!(judge(&access, Request::Write(&operation)).is_ok(), is_allowed, "{operation:?}");
        }
    }
}

#[test]
fn a_team_sees_neither_the_jobs_nor_the_members_of_another() {
    let open = |job| on(job, JobAction::Open(Box::new(NewJob { description: "b/command".into(), ..NewJob::new() })));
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
fn an_observer_sees_no_commands() {
    let new = NewJob { description: "secret".into(), ..NewJob::new() };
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
        for query in [Query::Schedule("a/nightly".into()), Query::ScheduleDetails(ScheduleRange::page(None, 1))] {
            let seen = format!("{:?}", read(&state, &access, query).0);
            assert_eq!([seen.contains("a/nightly"), seen.contains("secret")], [true, is_shown], "{seen}");
        }
    }
}
