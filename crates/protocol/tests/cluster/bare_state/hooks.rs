//! The commands of scripts that begin with `hook`. They are about the hooks of tasks, whose attempts `schedule` ends.

use tenure_protocol::TaskId;
use tenure_protocol::access::{Access, AccessRequest, ClientRole, judge};
use tenure_state::bounds::MIN_KEEP;
use tenure_state::{
    Delivery, FailedHooks, FailureNotice, HeldQuery, Operation, Query, Replay, ReplayChoice, TaskDefinition,
    TaskDetails, TaskPart, TaskSpec,
};

use super::BareState;
use crate::checks::dates::content;
use crate::script::Words;

impl BareState {
    pub(super) fn play_hook(&mut self, words: &Words) {
        let task = || TaskId(words.plain[2][1..].parse().expect("a task"));
        let prefix = words.named.get("prefix").copied().unwrap_or_default().to_owned();
        let access = Access { role: ClientRole::Submitter, prefix };
        match words.plain[1] {
            "submit" => {
                let submission = Operation::submit(vec![definition(words)]);
                match judge(&access, AccessRequest::Write(&submission)) {
                    // The checks of hooks would take this claim for a hook without a death.
                    Ok(_) if words.plain.contains(&"unchecked") => self.request(submission),
                    Ok(_) => self.ask_aloud(submission),
                    Err(why) => self.lines.push(why.to_string()),
                }
            }
            "replay" => {
                let kinds = words.plain[3..].iter().map(|&kind| kind.to_owned()).collect();
                self.ask_aloud(Operation::Replay(Replay::new(vec![task()], kinds, ReplayChoice::Named).into()));
            }
            "read" => {
                let found = self.state.query(&Query::FailedTask { hook: task(), part: TaskPart::Input });
                self.lines.push(match content::<Vec<Option<TaskDetails>>>(found).pop().flatten() {
                    Some(dead) => format!("{} reads {}: {:?}", task(), dead.task, dead.definition.spec.payload),
                    None => format!("{} reads nothing", task()),
                });
            }
            "held" => {
                let count = self.state.query(&Query::Held(HeldQuery::Count(access.prefix)));
                self.lines.push(format!("held: {count:?}"));
            }
            "failed" => {
                let all: Vec<FailedHooks> = content(self.state.query(&Query::FailedHooks { prefix: access.prefix }));
                self.lines.push(format!("failed hooks: {}", all.iter().map(|kind| kind.tasks).sum::<u64>()));
            }
            other => panic!("unknown command: hook {other}"),
        }
    }
}

/// Returns a task with so many `levels` of hooks. With `for`, it claims to be the hook of another task.
fn definition(words: &Words) -> TaskDefinition {
    let delivery = if words.plain.contains(&"at-most-once") { Delivery::AtMostOnce } else { Delivery::AtLeastOnce };
    let mut task = TaskDefinition::from(TaskSpec { keep: MIN_KEEP, ..TaskSpec::new(words.plain[2], "input") });
    if let Some(&kind) = words.named.get("hook") {
        for _ in 0..words.number("levels", 1) {
            let mut hook = TaskDefinition::from(TaskSpec { delivery, retries: 0, ..TaskSpec::new(kind, "") });
            hook.options.on_failure = task.options.on_failure.take();
            task.options.on_failure = Some(hook.into());
        }
    }
    if words.named.contains_key("for") {
        let notice = task.options.hook_for.insert(Box::new(FailureNotice::new()));
        (notice.task, notice.may_read) = (Some(TaskId(words.number("for", 0))), words.plain.contains(&"reading"));
    }
    task
}
