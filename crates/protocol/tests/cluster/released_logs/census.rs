//! Counts of the events in generated logs. They show that the commands have effects, and are not just refused.

mod facts;
mod files;

use std::collections::BTreeMap;

use tenure_state::*;

use super::observation::{Observation, all_jobs, is_archived, is_pinned, steps_of};
use super::{Results, variant};

#[derive(Default)]
pub struct Census(BTreeMap<String, u64>);

impl Census {
    /// Counts the events of one entry.
    pub fn count(&mut self, command: &Command, results: &Results, before: Observation<'_>, after: Observation<'_>) {
        self.count_command(command, &results.answer);
        results.changes.iter().for_each(|(change, _)| self.add(format!("change {change}"), true));
        after.tasks.iter().for_each(|task| self.count_task(task, before, after));
        self.count_jobs(before.state, after.state);
        self.count_archive(command, before, after);
        self.count_uploads(command, before.state, after.state);
        let removed =
            before.tasks.iter().filter(|it| after.task(it.task).is_none() && !is_archived(after.state, it.task));
        match command {
            Command::Expire { .. } => removed.for_each(|task| self.count_expiry(task, after)),
            Command::Client { operation: Operation::Erase(_), .. } => self.add("record is erased", removed.count() > 0),
            Command::Client { operation: Operation::Actors(operation), .. } => {
                self.count_actor(&operation.action, &results.answer, before, after);
            }
            Command::Client { operation: Operation::Idempotent(_), .. } => {
                self.count_idempotent_write(&results.answer, before.state);
            }
            Command::Client { operation: Operation::Withdraw { .. }, .. } => {
                self.add("claim is withdrawn", results.answer == Answer::Claim(ClaimState::Gone));
                self.add("granted claim stays", matches!(results.answer, Answer::Claim(ClaimState::Held(_))));
            }
            Command::Master(MasterCommand::Excuse { task, .. }) => {
                let deaths = |it: Observation<'_>| it.task(*task).map_or(0, |task| task.deaths);
                self.add("death is excused", deaths(after) < deaths(before));
            }
            Command::Master(MasterCommand::Assign { attempt, .. } | MasterCommand::AssignGpus { attempt, .. }) => {
                let ends_standby = before.state.is_on_standby(attempt.task) && !after.state.is_on_standby(attempt.task);
                self.add("standby ends with a grant", ends_standby && results.answer == Answer::Ok);
                self.add("standby ends with a refusal", ends_standby && results.answer != Answer::Ok);
            }
            _ => {}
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
            Answer::Replayed(results) => results.iter().any(is_fresh),
            Answer::Erased(erased) => erased.count > 0,
            Answer::Actors(ActorAnswer::Judged(verdicts)) => verdicts.contains(&true),
            Answer::Actors(ActorAnswer::Sent(sent)) => matches!(sent, Sent::Accepted(_)),
            _ => true,
        };
        self.add(name_of(command), has_effect);
        self.add("quota refuses", matches!(answer, Answer::Refused(Refused::Quota(_))));
        let code = if let Answer::Refused(Refused::Coded(refusal)) = answer { Some(refusal.code) } else { None };
        self.add("quota of a prefix refuses", code == Some(RefusalCode::PREFIX_QUOTA));
        self.add("edition of a schedule refuses", code == Some(RefusalCode::SCHEDULE_CHANGED));
        self.add("once key of another method refuses", code == Some(RefusalCode::KEY_OF_OTHER_METHOD));
        self.add("idempotency key of another write refuses", code == Some(RefusalCode::KEY_OF_OTHER_WRITE));
        self.add("erasure keeps a task", matches!(answer, Answer::Erased(erased) if !erased.kept.is_empty()));
        if let Command::Client { operation: Operation::Replay(replay), .. } = command {
            self.count_replay_request(replay, answer, has_effect);
        }
        if let (Command::Client { operation: Operation::SignalWithStart(_), .. }, Answer::Submitted(tasks)) =
            (command, answer)
        {
            self.add("signal starts a task", tasks.iter().any(|it| it.fresh));
            self.add("signal finds a task by its key", tasks.iter().any(|it| !it.fresh));
        }
        if let Command::Master(MasterCommand::OpenNode { offer, .. }) = command {
            self.add("offer with GPUs", has_effect && offer.gpus.is_some());
            self.add("offer with a room for keepers", has_effect && offer.keeper_room.is_some());
            self.add("offer with a failing scope", has_effect && offer.failing_scope.is_some());
        }
        if let Command::Client { operation: Operation::Job(_, JobAction::Retry(retry)), .. } = command {
            self.add("retry with lost", has_effect && retry.with_lost);
            self.add("retry by number", has_effect && retry.numbers.is_some());
            self.add("retry of a later portion", has_effect && retry.after > 0);
            self.add("retry with resources", has_effect && !retry.resources.is_empty());
            self.add("retry with changes", has_effect && retry.changes != TaskChanges::new());
            self.add("retry of known tasks", has_effect && retry.tasks.is_some());
            self.add("retry with uploads", has_effect && !retry.uploads.is_empty());
        }
        if let Answer::Jobs(JobAnswer::Job(job)) = answer {
            self.add("job is stopped by failures", job.stop == Some(JobStop::Failures));
        }
        self.add("step tells of a drain", matches!(answer, Answer::Step(step) if step.is_draining));
    }

    fn count_idempotent_write(&mut self, answer: &Answer, before: &State) {
        let is_repeated = matches!(answer, Answer::Created(at) | Answer::Written(at) if *at <= before.revision());
        self.add("write gets its stored answer", is_repeated);
        self.add("write is below the floor", matches!(answer, Answer::Refused(Refused::Compacted { .. })));
    }

    fn count_replay_request(&mut self, replay: &Replay, answer: &Answer, has_effect: bool) {
        let changes = &replay.changes;
        self.add("replay from a step", has_effect && replay.from_step.is_some());
        self.add("replay with kept steps", has_effect && !replay.kept_steps.is_empty());
        self.add("replay of a later portion", has_effect && replay.answered > 0);
        self.add("replay with a parent", has_effect && replay.parent.is_some());
        self.add("replay with a trace", has_effect && replay.trace.is_some());
        self.add("replay within a prefix", has_effect && !replay.prefix.is_empty());
        self.add("replay changes resources", has_effect && !changes.resources.is_empty());
        self.add("replay changes the policy", has_effect && changes.policy != PolicyChoices::new());
        self.add("replay changes the priority", has_effect && changes.priority.is_some());
        self.add("replay changes needs", has_effect && !changes.needs.is_empty());
        self.add("replay changes headers", has_effect && !changes.headers.is_empty());
        self.add("replay changes the tenant", has_effect && changes.tenant.is_some());
        self.add("replay changes the keep time", has_effect && changes.keep.is_some());
        let Answer::Replayed(results) = answer else { return };
        for name in ["Submitted", "Needs", "Child", "Closing", "Without"] {
            self.add(format!("replay result {name}"), results.iter().any(|it| variant(it) == name));
        }
    }

    fn count_task(&mut self, task: &TaskDetails, before: Observation<'_>, after: Observation<'_>) {
        let old = before.task(task.task);
        self.add_new(&facts::of_task(task, after.state), old.map(|old| facts::of_task(old, before.state)));
        if task.steps > 0 {
            let old_steps = steps_of(before.state, task.task);
            for step in steps_of(after.state, task.task) {
                let old = old_steps.iter().find(|it| it.name == step.name);
                self.add_new(&facts::of_step(&step), old.map(facts::of_step));
            }
        }
        if old.is_none() && task.definition.options.facts.is_child {
            self.add("child inherits a result", task.stage == TaskStage::Done);
            self.add("child inherits steps", task.steps > 0);
        }
        if let (None, Some(dead)) = (old, task.definition.options.replay_of.and_then(|id| before.task(id))) {
            self.add("replay is held", task.is_held);
            self.count_replay(dead, before);
        }
    }

    fn count_jobs(&mut self, before: &State, after: &State) {
        let old_jobs = all_jobs(before);
        for job in all_jobs(after) {
            let old = old_jobs.iter().find(|it| it.id == job.id);
            self.add_new(&facts::of_job(&job), old.map(facts::of_job));
            let has_waited = old.is_some_and(|it| !it.waits_for.is_empty());
            self.add("job ends its wait", has_waited && job.waits_for.is_empty() && job.stop.is_none());
        }
    }

    fn count_expiry(&mut self, task: &TaskDetails, after: Observation<'_>) {
        let now = after.state.time();
        let last = task.view.as_ref().and_then(|view| view.history.last());
        let is_early = last.is_some_and(|line| now < line.at + task.definition.spec.keep);
        self.add("record expires", !is_early);
        self.add("record gives way", is_early && task.is_acknowledged);
        self.add("dead record gives way", is_early && task.is_acknowledged && task.stage.is_dead());
        // A record may be retained for replay and evicted in one entry.
        let end = task.lingers_until.filter(|_| !is_early && task.stage.is_dead() && !task.is_acknowledged);
        self.add("lingering record expires", end.is_some_and(|end| end <= now));
        self.add("lingering record gives way", end.is_some_and(|end| now < end));
    }

    fn count_actor(&mut self, action: &ActorAction, answer: &Answer, before: Observation<'_>, after: Observation<'_>) {
        match action {
            ActorAction::Send { received, .. } => {
                let is_freed = received.iter().any(|&call| before.has_failed(call) && !after.has_failed(call));
                self.add("failed call frees its once key", is_freed);
            }
            ActorAction::Report { reports, .. } => {
                let is_of_other_kind = |spec: &TaskSpec| {
                    let mut others =
                        before.tasks.iter().filter(|it| !it.stage.is_final()).map(|it| &it.definition.spec);
                    others.any(|it| it.once_key.is_some() && it.once_key == spec.once_key && it.kind != spec.kind)
                };
                let mut effects = reports.iter().filter_map(|it| it.work.turns()).flat_map(|(turns, _)| &turns.effects);
                let meets_other = effects.any(|it| matches!(it, TurnEffect::Submit(spec) if is_of_other_kind(spec)));
                let is_accepted = *answer == Answer::Actors(ActorAnswer::Judged(vec![true]));
                self.add("actor awaits the once key of another kind", meets_other && is_accepted);
            }
            _ => {}
        }
    }

    fn count_replay(&mut self, dead: &TaskDetails, before: Observation<'_>) {
        let TaskDefinition { spec, options, .. } = &dead.definition;
        let origin = options.replay_of.and_then(|id| before.task(id)).filter(|_| dead.stage == TaskStage::Cancelled);
        self.add("replay of a member", options.facts.job.is_some());
        self.add("replay of a cancelled replay", origin.is_some());
        self.add("replay of a purged replay", origin.is_some_and(|it| spec.keep < it.definition.spec.keep));
        self.add("replay of a pinned task", is_pinned(dead.task, before.tasks));
        self.add("replay of a follower", dead.unmet.is_some());
        self.add("replay of an undo task", options.facts.undoes_step);
        self.add("replay of a scheduled task", options.schedule.is_some());
        self.add("replay of a task with steps", dead.steps > 0);
        self.add("replay of a lingering task", options.facts.is_lingering);
        self.add("replay of a task with a hook", options.on_failure.is_some());
    }

    /// Counts the facts that hold, and did not hold before.
    fn add_new<const N: usize>(&mut self, facts: &[(&str, bool); N], old: Option<[(&str, bool); N]>) {
        for (index, &(name, holds)) in facts.iter().enumerate() {
            self.add(name, holds && !old.is_some_and(|old| old[index].1));
        }
    }

    fn add(&mut self, event: impl Into<String>, happens: bool) {
        *self.0.entry(event.into()).or_default() += u64::from(happens);
    }
}

fn is_fresh(result: &Replayed) -> bool {
    matches!(result, Replayed::Submitted(replay) | Replayed::Without(replay, _) if replay.fresh)
}

fn name_of(command: &Command) -> String {
    match command {
        Command::Client { operation, .. } => match operation {
            Operation::Job(_, action) => format!("Job {}", variant(action)),
            Operation::Step { action, .. } => format!("Step {}", variant(action)),
            Operation::Report { report, .. } => format!("Report {}", variant(report)),
            Operation::Schedule(operation) => format!("Schedule {}", variant(operation)),
            Operation::DecideHeld(verdict, _) => format!("DecideHeld {verdict:?}"),
            Operation::Replay(replay) => format!("Replay {:?}", replay.choice),
            Operation::Remedy { remedy, .. } => format!("Remedy {}", variant(remedy)),
            Operation::Actors(operation) => format!("Actors {}", variant(&operation.action)),
            Operation::Idempotent(request) => format!("Idempotent {}", variant(&request.write)),
            Operation::Pause(operation) => variant(operation),
            other => variant(other),
        },
        Command::Master(MasterCommand::Release { cause, .. }) => format!("Release {cause:?}"),
        Command::Master(MasterCommand::Finish { outcome: Outcome::Suspended(suspension), .. }) => {
            format!("Suspend {}", variant(suspension))
        }
        Command::Master(MasterCommand::Finish { outcome, .. }) => format!("Finish {}", variant(outcome)),
        Command::Archive(decision) => format!("Archive {}", variant(decision)),
        Command::Master(decision) => variant(decision),
        other => variant(other),
    }
}
