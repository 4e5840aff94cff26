//! The permissions that hooks have and need, also when work runs again.

use std::assert_matches;

use super::*;
use tenure_state::access::{Access, ClientRole};

fn hook() -> TaskDefinition {
    TaskSpec::new("job-mail", "").into()
}

#[test]
fn the_hook_of_a_job_keeps_the_right_with_which_it_was_set() {
    for (role, may_read) in [(ClientRole::Observer, true), (ClientRole::Submitter, false)] {
        let (mut world, access) = (newest(), Access { role, prefix: "job".into() });
        let token = NewToken { name: "team".into(), hash: TokenHash([1; 32]), access, ttl: None };
        world.client(Operation::Token(TokenOperation::Create(token)));
        world.start_job(JobSetting::OnFailure(Some(Box::new(hook().into()))), vec![TaskPlan::default()]);
        world.client(Operation::Token(TokenOperation::Revoke("team".into())));
        world.reload();
        world.kill(TaskId(1));
        let first = world.kill(TaskId(2));
        world.replays(Replay::new(vec![first], [hook().spec.kind].into(), ReplayChoice::Named));
        for task in [first, first.next()] {
            assert_eq!(world.state.failed_task(task, TaskPart::Input).is_some(), may_read);
        }
    }
}

#[test]
fn a_retry_needs_the_kinds_of_the_hooks_of_members() {
    let (mut world, mut member) = (newest(), TaskDefinition::from(task()));
    member.options.on_failure = Some(hook().into());
    world.change_job(JobAction::Open(Box::new(NewJob::new())));
    let added = world.change_job(JobAction::Add { first: 1, tasks: vec![JobTask::new(member, "")] });
    world.kill(TaskId(1));
    assert_matches!(world.retry_job(all_failures()), Answer::Refused(_));
    let retry = JobRetry::new(JobView::try_from(added).unwrap().kinds);
    assert_eq!(Retried::try_from(world.retry_job(retry)).unwrap().count, 1);
}
