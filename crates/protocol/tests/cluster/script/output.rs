//! The output of a script: one line for each event, decision of the log and result of a call that it shows.

use tenure_protocol::client::CallError;
use tenure_protocol::effects::{Event, Role};
use tenure_protocol::types::{Attempt, TaskId};
use tenure_protocol::worker;
use tenure_state::{Answer, MasterCommand, Outcome, TaskState};

use super::Stage;
use crate::checks::oracle::Decided;
use crate::jobs;
use crate::world::Seen;

impl Stage {
    /// Returns the output since the last call.
    pub(super) fn seen(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        for seen in self.world.seen.replace(Vec::new()).unwrap_or_default() {
            let line = match seen {
                Seen::Said(at, event) => self.said(at, event),
                Seen::Decided(decided) => self.decided(decided),
                Seen::Fetched(attempt, at) => {
                    Some(format!("{} starts in the program, through {}", self.attempt(attempt), self.name(at)))
                }
                Seen::Line(line) => Some(line),
                Seen::Did(at, action) => Some(format!("{} {action}", self.name(at))),
            };
            lines.extend(line);
        }
        // Counts come last, like their command in the step.
        let counts = self.calls.split_off(&(u64::MAX / 2));
        lines.extend(counts.into_values().rev().map(|(line, _)| line));
        lines
    }

    fn said(&mut self, at: usize, event: Event) -> Option<String> {
        let who = self.name(at);
        match event {
            Event::Role { role: Role::Leader, .. } => Some(format!("{who} leads")),
            Event::Start(run) => Some(format!("{} starts at {who}", self.attempt(run.grant.attempt))),
            Event::Abort { attempt, why, .. } => {
                Some(format!("{} is stopped at {who}: {why:?}", self.attempt(attempt)))
            }
            Event::Completed { call, result } => {
                let (name, tasks) = self.calls.remove(&call)?;
                if let Ok(Answer::Submitted(submitted)) = &result {
                    for (task, name) in submitted.iter().zip(tasks) {
                        self.tasks.entry(task.task).or_insert(name);
                    }
                }
                Some(format!("{name}: {}", result_in_words(&result)))
            }
            Event::Ended { session, why } => {
                let name = self.world.check.oracle.owners.label(session).unwrap_or("a session");
                Some(format!("{name} is over for {who}: {why:?}"))
            }
            Event::Outside(_, worker::ExternalWorkerEvent::Silent) => Some(format!("the program is silent for {who}")),
            Event::Drained => Some(format!("{who} is drained")),
            _ => None,
        }
    }

    fn decided(&self, decided: Decided) -> Option<String> {
        match decided {
            Decided::Master(MasterCommand::Release { task, cause, .. }, Answer::Ok) => {
                Some(format!("{} is taken back: {cause:?}", self.task(task)))
            }
            Decided::Master(MasterCommand::Finish { task, outcome: Outcome::Suspended(why), .. }, Answer::Ok) => {
                Some(format!("{} is suspended: {why:?}", self.task(task)))
            }
            Decided::Master(MasterCommand::Finish { task, .. }, answer) => {
                let verdict = if answer == Answer::Ok { "counts" } else { "is refused" };
                Some(format!("a result of {} {verdict}", self.task(task)))
            }
            Decided::Master(MasterCommand::AssignSubmitted { .. }, Answer::Ok) if self.tells_grants => {
                Some("a task is granted in the entry that records it".into())
            }
            Decided::Master(
                MasterCommand::Assign { attempt, .. } | MasterCommand::AssignGpus { attempt, .. },
                Answer::Ok,
            ) if self.tells_grants => Some(format!("{} is granted", self.attempt(attempt))),
            Decided::Master(MasterCommand::Stopped { task, .. }, _) => Some(format!("{} has stopped", self.task(task))),
            Decided::Master(MasterCommand::Excuse { task, .. }, _) => Some(format!("{} is excused", self.task(task))),
            Decided::Master(..) => None,
            Decided::Over(name, cause) => Some(format!("{name} ends: {cause:?}")),
            Decided::Ended(task, state) => {
                let state = match state {
                    TaskState::Done { .. } => "Done",
                    TaskState::Failed { .. } => "Failed",
                    TaskState::Cancelled { .. } => "Cancelled",
                    TaskState::Lost { .. } => "Lost",
                    TaskState::Pending { .. } | TaskState::Assigned { .. } => "not at all",
                };
                Some(format!("{} ends {state}", self.task(task)))
            }
        }
    }

    pub(super) fn name(&self, at: usize) -> String {
        self.hosts
            .iter()
            .find(|(_, host)| **host == at)
            .map_or_else(|| format!("n{}", at + 1), |(name, _)| name.clone())
    }

    fn attempt(&self, attempt: Attempt) -> String {
        format!("{}#{}", self.task(attempt.task), attempt.number)
    }

    /// Returns the name of a task. A task gets its name when the submission is answered; before that, the number is
    /// shown.
    fn task(&self, task: TaskId) -> String {
        self.tasks.get(&task).cloned().unwrap_or_else(|| task.to_string())
    }
}

fn result_in_words(result: &Result<Answer, CallError>) -> String {
    match result {
        Ok(Answer::Submitted(tasks)) if tasks.iter().all(|task| task.fresh) => "recorded".into(),
        Ok(Answer::Submitted(_)) => "recorded before".into(),
        Ok(Answer::Written(_)) => "written".into(),
        Ok(Answer::Value { found, .. }) => found.as_ref().map_or("nothing", |_| "a value").into(),
        Ok(answer @ Answer::Jobs(_)) => jobs::words::in_words(answer),
        Ok(Answer::Task(_) | Answer::Step(_)) => "done".into(),
        Ok(Answer::Purged { count, .. }) => format!("{count} changed"),
        Ok(Answer::Changes(told)) => format!("{:?} changed", Vec::from_iter(told.changes.iter().map(|it| &it.key))),
        Ok(Answer::Registered(_)) => "opened".into(),
        Ok(other) => format!("{other:?}"),
        Err(CallError::Deadline { maybe_applied: true, .. } | CallError::SessionExpired { maybe_applied: true }) => {
            "maybe done".into()
        }
        Err(_) => "certainly not done".into(),
    }
}
