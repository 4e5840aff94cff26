//! Limits, pauses and schedules.

use std::time::Duration;

use tenure_protocol::types::{NodeId, UnixTime};
use tenure_state::*;

use super::Generator;
use crate::released_logs::draws;

impl Generator<'_> {
    /// Changes a limit, a pause or a schedule.
    pub(super) fn configure(&mut self) -> Option<Answer> {
        let (name, next) = (draws::name(&mut self.dice), UnixTime(self.date().0 + 5_000));
        let operation = match self.dice.between(0, 17) {
            0..=2 => Operation::Limit(draws::limit(&mut self.dice)),
            3..=4 => Operation::Pause(PauseOperation::PauseKind(name)),
            5 => Operation::Pause(PauseOperation::DrainKind(name)),
            6 => Operation::Pause(PauseOperation::DrainWorker(NodeId(1))),
            7 => Operation::Schedule(ScheduleOperation::Remove(name)),
            8 => Operation::Schedule(ScheduleOperation::Pause(name)),
            9 => Operation::Schedule(ScheduleOperation::Resume { name, next }),
            10..=11 => Operation::Schedule(ScheduleOperation::Run(name)),
            12..=14 => {
                let found = self.state.query(&Query::ScheduleDetails(ScheduleRange::Named(name.clone())));
                let current = Vec::<ScheduleDetails>::try_from(found).ok()?.pop()?.edition?;
                let edition = current ^ u64::from(self.dice.happens(300));
                let schedule = Box::new(draws::schedule(&mut self.dice));
                Operation::Schedule(ScheduleOperation::Replace { name, edition, schedule, next })
            }
            _ => {
                let mut schedule = Box::new(draws::schedule(&mut self.dice));
                if self.dice.happens(400) {
                    schedule.app = Some(draws::name(&mut self.dice));
                    schedule.task.options.submitter = self.submitter();
                    schedule.task.options.uploads.extend(self.announce());
                }
                Operation::Schedule(ScheduleOperation::Define { name, schedule, next })
            }
        };
        self.request(operation)
    }

    /// Ends a pause, tells the date, and runs the schedules that are due.
    pub(super) fn tick(&mut self) -> Option<Answer> {
        let Answer::Pauses(pauses) = self.state.query(&Query::Pauses) else { return None };
        let workers = pauses.workers.into_iter().map(PauseOperation::ResumeWorker);
        if let Some(resume) = pauses.kinds.into_keys().map(PauseOperation::ResumeKind).chain(workers).next() {
            self.request(Operation::Pause(resume));
        }
        self.apply(Command::Date(self.date()));
        let due = self.state.due_dates(self.date(), |_, _, _| None).schedules;
        let DueDates { name, expected, dates: ticks, next, .. } = due.first()?.clone();
        let old_form = Operation::Schedule(ScheduleOperation::Tick { name, expected, ticks, next });
        self.apply(Command::Ticks(due)).or_else(|| self.request(old_form))
    }

    /// Lets some dates of a schedule pass whose kind no worker offers, and cancels its runs.
    pub(super) fn leave_run_unserved(&mut self) {
        let timing = Timing::Every(Duration::from_secs(20));
        let mut schedule = Box::new(ScheduleDefinition::new(timing, TaskDefinition::from(TaskSpec::new(UNSERVED, ""))));
        schedule.on_failure = Some(Box::new(draws::task(&mut self.dice).into()));
        self.tick();
        let next = UnixTime(self.date().0 + 20_000);
        self.request(Operation::Schedule(ScheduleOperation::Define { name: UNSERVED.into(), schedule, next }));
        for _ in 0..3 {
            self.elapsed_ms += 21_000;
            self.tick();
        }
        self.request(Operation::Schedule(ScheduleOperation::Remove(UNSERVED.into())));
        let runs = self.tasks.iter().filter(|it| it.definition.spec.kind == UNSERVED);
        for task in Vec::from_iter(runs.map(|it| it.task)) {
            self.request(Operation::Cancel { task, reason: String::new() });
        }
    }
}

/// The name of the schedule without a worker, and of its kind.
const UNSERVED: &str = "u";
