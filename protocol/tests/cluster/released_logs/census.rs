//! Counts of the events in generated logs. They show that the commands have effects, and are not just refused.

use std::collections::BTreeMap;

use protocol::state::*;
use protocol::types::{ClusterTime, TaskId};

use super::{Results, variant};

#[derive(Default)]
pub struct Census(BTreeMap<String, u64>);

impl Census {
    /// Counts the events of one entry, given all tasks before and after it.
    pub fn count(
        &mut self,
        command: &Command,
        results: &Results,
        before: &[TaskDetails],
        after: &[TaskDetails],
        now: ClusterTime,
    ) {
        self.count_command(command, &results.answer);
        results.changes.iter().for_each(|(change, _)| self.add(format!("change {change}"), true));
        for task in after {
            let old = find(task.task, before);
            for (index, (name, holds)) in facts(task).into_iter().enumerate() {
                self.add(name, holds && !old.is_some_and(|old| facts(old)[index].1));
            }
            if let (None, Some(dead)) = (old, task.definition.options.replay_of.and_then(|id| find(id, before))) {
                self.add("replay is held", task.is_held);
                self.count_replay(dead, before);
            }
        }
        if matches!(command, Command::Expire { .. }) {
            for task in before.iter().filter(|it| find(it.task, after).is_none()) {
                let last = task.view.as_ref().and_then(|view| view.history.last());
                let is_early = last.is_some_and(|line| now < line.at + task.definition.spec.keep);
                self.add("record expires", !is_early);
                self.add("record gives way", is_early && task.is_acknowledged);
                self.add("dead record gives way", is_early && task.is_acknowledged && task.stage.is_dead());
            }
        }
    }

    /// Prints the counts, and panics if one is zero.
    pub fn assert_complete(&self) {
        println!("{:#?}", self.0);
        let missing = Vec::from_iter(self.0.iter().filter(|(_, count)| **count == 0).map(|(name, _)| name));
        assert!(missing.is_empty(), "these never happen: {missing:?}");
    }

    fn count_command(&mut self, command: &Command, answer: &Answer) {
        let has_effect = match answer {
            Answer::Count(stuck) if matches!(command, Command::Ticks(_)) => *stuck == 0,
            Answer::Refused(_) | Answer::Count(0) | Answer::Purged { count: 0, .. } => false,
            Answer::Jobs(JobAnswer::Retried(retried)) => retried.count > 0,
            _ => true,
        };
        self.add(name_of(command), has_effect);
        self.add("quota refuses", matches!(answer, Answer::Refused(Refused::Quota(_))));
        if let Command::Client { operation: Operation::Job(_, JobAction::Retry(retry)), .. } = command {
            self.add("retry with lost", has_effect && retry.with_lost);
            self.add("retry by number", has_effect && retry.numbers.is_some());
            self.add("retry of a later portion", has_effect && retry.after > 0);
            self.add("retry with resources", has_effect && !retry.resources.is_empty());
        }
        if let Answer::Jobs(JobAnswer::Job(job)) = answer {
            self.add("job is stopped by failures", job.stop == Some(JobStop::Failures));
        }
    }

    fn count_replay(&mut self, dead: &TaskDetails, all: &[TaskDetails]) {
        let TaskDefinition { spec, options, .. } = &dead.definition;
        let origin = options.replay_of.and_then(|id| find(id, all)).filter(|_| dead.stage == TaskStage::Cancelled);
        self.add("replay of a member", options.job.is_some());
        self.add("replay of a cancelled replay", origin.is_some());
        self.add("replay of a purged replay", origin.is_some_and(|it| spec.keep < it.definition.spec.keep));
        self.add("replay of a pinned task", is_pinned(dead.task, all));
        self.add("replay of a follower", dead.unmet.is_some());
        self.add("replay of an undo task", options.undoes_step);
        self.add("replay of a scheduled task", options.schedule.is_some());
        self.add("replay of a task with steps", dead.steps > 0);
    }

    fn add(&mut self, event: impl Into<String>, happens: bool) {
        *self.0.entry(event.into()).or_default() += u64::from(happens);
    }
}

pub fn all_tasks(state: &State) -> Vec<TaskDetails> {
    let Answer::Tasks(views) = state.query(&Query::Tasks { after: TaskId(0), limit: 1_000 }) else {
        panic!("no tasks")
    };
    let query = Query::Details(views.iter().map(|view| view.id).collect(), TaskPart::View);
    let Answer::Details(tasks) = state.query(&query) else { panic!("no details") };
    tasks.into_iter().flatten().collect()
}

/// Returns true if another task waits for this one, or did so at its end.
pub fn is_pinned(task: TaskId, all: &[TaskDetails]) -> bool {
    all.iter().flat_map(|it| it.plan.iter().chain(&it.unmet)).any(|plan| plan.after.contains(&task))
}

fn find(task: TaskId, all: &[TaskDetails]) -> Option<&TaskDetails> {
    all.iter().find(|it| it.task == task)
}

/// Returns facts about a task. Each is counted when it becomes true.
fn facts(task: &TaskDetails) -> [(&'static str, bool); 18] {
    let (options, wait) = (&task.definition.options, task.limit_wait.as_ref());
    let awaits = |kind| task.awaited_step.as_ref().is_some_and(|step| step.kind == kind);
    let state = task.view.as_ref().map(|view| &view.state);
    [
        ("task follows", task.plan.as_ref().is_some_and(|plan| !plan.after.is_empty())),
        (
            "task misses its deadline",
            matches!(state, Some(TaskState::Failed { message, .. }) if message.contains("deadline")),
        ),
        ("task waits for a limit", wait.is_some_and(|it| !it.limits.is_empty())),
        ("task waits for a key", wait.is_some_and(|it| it.running.is_some())),
        ("task waits for its job", task.job_limit.is_some()),
        ("task waits for a signal", awaits(StepKind::Signal)),
        ("task waits for children", awaits(StepKind::Children)),
        ("task sleeps", awaits(StepKind::Sleep)),
        ("task pauses", task.pause.is_some()),
        ("task awaits another", task.awaits.is_some()),
        ("task is closing", task.is_closing),
        ("task is held", task.is_held),
        ("task is lost", task.stage == TaskStage::Lost),
        ("task is the hook of a job", options.hook_for.as_ref().is_some_and(|it| it.job.is_some())),
        ("task is the hook of a schedule", options.hook_for.as_ref().is_some_and(|it| it.schedule.is_some())),
        ("task is scheduled", options.schedule.is_some()),
        ("task undoes a step", options.undoes_step),
        ("task resumes steps", options.resumes.is_some()),
    ]
}

fn name_of(command: &Command) -> String {
    match command {
        Command::Client { operation, .. } => match operation {
            Operation::Job(_, action) => format!("Job {}", variant(action)),
            Operation::Step { action, .. } => format!("Step {}", variant(action)),
            Operation::Report { report, .. } => format!("Report {}", variant(report)),
            Operation::Schedule(operation) => format!("Schedule {}", variant(operation)),
            Operation::DecideHeld(verdict, _) => format!("DecideHeld {verdict:?}"),
            Operation::Pause(operation) => variant(operation),
            other => variant(other),
        },
        Command::Master(MasterCommand::Release { cause, .. }) => format!("Release {cause:?}"),
        Command::Master(MasterCommand::Finish { outcome, .. }) => format!("Finish {}", variant(outcome)),
        Command::Master(decision) => variant(decision),
        other => variant(other),
    }
}
