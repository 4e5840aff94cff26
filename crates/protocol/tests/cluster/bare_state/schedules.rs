//! The commands of scripts that begin with `schedule`. They are about one schedule, whose runs overlap unless it is
//! `serial`.

use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::access::{Access, AccessRequest, ClientRole, judge};
use tenure_protocol::types::{Attempt, Incarnation, NodeId, Seq, TaskId, UnixTime};
use tenure_protocol::version::{Build, Version};
use tenure_state::bounds::{QUOTAS, Quota};
use tenure_state::{
    Answer, ClusterChange, Command, Delivery, DueDates, MasterCommand, Missed, Operation, Outcome, Overlap,
    PauseOperation, Refused, ReleaseCause, RunSummary, ScheduleDefinition, ScheduleOperation, TaskDefinition, TaskSpec,
    TaskState, Timing, When, WorkerOffer,
};

use super::retries::time;
use super::{BareState, TTL};
use crate::checks::dates::{intervals_return, no_change_is_lost, raise_setting, schedules};
use crate::checks::hooks::{self, KIND};
use crate::script::Words;

impl BareState {
    pub(super) fn play_schedule(&mut self, words: &Words) {
        let task = || TaskId(words.plain[2][1..].parse().expect("a task"));
        match words.plain[1] {
            "add" => self.add_schedule(words),
            "run" => self.ask_aloud(Operation::Schedule(ScheduleOperation::Run(NAME.into()))),
            "cancel" => self.ask_aloud(Operation::Cancel { task: task(), reason: String::new() }),
            "drain" => self.request(Operation::Pause(PauseOperation::DrainKind(words.plain[2].into()))),
            "pause" => self.request(Operation::Pause(PauseOperation::PauseKind(words.plain[2].into()))),
            "tick" => self.tick(words),
            "clock" => words.plain[2..].iter().for_each(|second| self.lead(second.parse().expect("seconds"))),
            "raise" => self.raise_settings(&words.plain[2..]),
            "finish" => self.play_attempt(task(), Some(Outcome::done(""))),
            "lose" => self.play_attempt(task(), None),
            "fail" => {
                let message = "x".repeat(words.number("error", 5) as usize);
                let retry = words.plain.contains(&"retry");
                self.play_attempt(task(), Some(Outcome::Failed { message, retry, output: Bytes::new() }));
            }
            // Submits tasks of 1 MB, and then sets the smallest quota.
            "crowd" => {
                let large = TaskSpec::new("large", vec![0_u8; 1_000_000]);
                (0..words.number("tasks", 0)).for_each(|_| self.request(Operation::Submit(vec![large.clone()])));
                self.request(Operation::SetQuota(Quota(*QUOTAS.start())));
            }
            "show" => {
                let RunSummary { failures_in_a_row, failed_hook, skipped_hooks, unserved, .. } =
                    hooks::schedule(&self.state, NAME.into()).expect("a schedule").runs;
                self.lines.push(format!("failures in a row: {failures_in_a_row}"));
                self.lines.extend(unserved.map(|run| format!("no worker for: {run}")));
                self.lines.extend(failed_hook.map(|task| format!("failed hook: {task}")));
                self.lines.extend((skipped_hooks > 0).then(|| format!("skipped hooks: {skipped_hooks}")));
            }
            other => panic!("unknown command: schedule {other}"),
        }
    }

    fn add_schedule(&mut self, words: &Words) {
        let mut run =
            TaskSpec { backoff: Duration::ZERO, ..TaskSpec::new(*words.named.get("kind").unwrap_or(&KIND), "") };
        if words.plain.contains(&"at-most-once") {
            (run.delivery, run.retries) = (Delivery::AtMostOnce, 0);
        }
        let mut schedule = Box::new(ScheduleDefinition::new(Timing::Every(TTL), run.into()));
        schedule.overlap = if words.plain.contains(&"serial") { Overlap::Skip } else { Overlap::Parallel };
        schedule.missed = if words.plain.contains(&"all") { Missed::All } else { Missed::Once };
        schedule.task.plan.deadline = time(words, "deadline").map(When::In);
        if let Some(&kind) = words.named.get("hook") {
            let mut hook = TaskDefinition::from(TaskSpec::new(kind, vec![0_u8; words.number("input", 0) as usize]));
            hook.spec.once_key = words.named.get("once").map(|&key| key.to_owned());
            schedule.on_failure = Some(Box::new(hook.into()));
        }
        let define = Operation::Schedule(ScheduleOperation::Define { name: NAME.into(), schedule, next: UnixTime(1) });
        let prefix = words.named.get("prefix").copied().unwrap_or_default().to_owned();
        if let Err(why) = judge(&Access { role: ClientRole::Operator, prefix }, AccessRequest::Write(&define)) {
            self.lines.push(why.to_string());
        } else {
            self.ask_aloud(define);
        }
    }

    /// Lets the next date come, on time or after an outage. It is proposed twice, as after an election.
    fn tick(&mut self, words: &Words) {
        let date = hooks::schedule(&self.state, NAME.into()).expect("a schedule").next;
        self.apply(&Command::Date(UnixTime(date.0 + words.number("late_ms", 0))));
        let next = UnixTime(date.0 + TTL.as_millis() as u64);
        let ticks =
            Command::Ticks(vec![DueDates { name: NAME.into(), expected: date, passed: 0, dates: vec![date], next }]);
        self.apply_aloud(&ticks);
        self.apply_aloud(&ticks);
    }

    /// Does the work of a leader whose clock is in the middle of this second, and prints the next date.
    fn lead(&mut self, second: u64) {
        let now = UnixTime(second * 1_000 + 500);
        self.apply(&Command::Date(now));
        assert_eq!(intervals_return(&self.state, now), Ok(()));
        self.apply_aloud(&Command::Ticks(self.state.dates_ahead(None, now, |_, _, _| None).0));
        self.apply_aloud(&self.state.due_dates(now, |_, _, _| None).into());
        let next = hooks::schedule(&self.state, NAME.into()).expect("a schedule").next;
        self.lines.push(format!("at {second}s: next at {}ms", next.0));
    }

    /// Lets one caller for each setting read the schedule. Then each of them writes its change.
    fn raise_settings(&mut self, settings: &[&str]) {
        let read = |setting: &&str| raise_setting(&self.state, NAME.into(), *setting == "priority", UnixTime(99_000));
        let changes: Vec<_> = settings.iter().filter_map(read).collect();
        for change in changes {
            self.ask_aloud(Operation::Schedule(change));
        }
        let found = hooks::schedule(&self.state, NAME.into()).expect("a schedule");
        let TaskSpec { priority, keep, .. } = found.schedule.task.spec;
        self.lines.push(format!("priority {priority}, keep {keep:?}, next at {}ms", found.next.0));
    }

    /// Grants the next attempt and ends it. Without an outcome, it is lost. Its end comes twice, as after an election.
    fn play_attempt(&mut self, task: TaskId, outcome: Option<Outcome>) {
        let build = Some(Build { speaks: Version::NEWEST, release: "1".into() });
        let offer = Box::new(WorkerOffer { build, ..WorkerOffer::default() });
        let open = MasterCommand::OpenNode { node: NodeId(1), incarnation: Incarnation(1), offer, ttl: TTL };
        let Answer::Registered(session) = self.apply(&Command::Master(open)) else { panic!("no session") };
        let number = hooks::details(&self.state, task).expect("a task").failures + 1;
        self.apply(&Command::Master(MasterCommand::Assign { attempt: Attempt { task, number }, session }));
        let Some(TaskState::Assigned { fence, .. }) = self.state.task_state(task) else {
            panic!("{task} has no grant")
        };
        let end = Command::Master(match outcome {
            Some(outcome) => MasterCommand::Finish { task, fence, outcome },
            None => MasterCommand::Release { task, fence, cause: ReleaseCause::NotHeld },
        });
        self.apply_aloud(&end);
        self.apply_aloud(&end);
    }

    /// Executes an operation, and prints its new tasks or its refusal.
    pub(super) fn ask_aloud(&mut self, operation: Operation) {
        let Answer::Registered(session) = self.apply(&Command::Register { ttl: TTL }) else { panic!("no session") };
        let command = Command::Client { session, seq: Seq(1), first_incomplete: Seq(1), operation };
        let Answer::Refused(why) = self.apply_aloud(&command) else { return };
        self.lines.push(match why {
            Refused::TooLarge { limit, .. } => format!("refused: more than {limit} bytes"),
            Refused::Coded(refusal) => format!("refused: code {}", refusal.code),
            Refused::Quota(_) | Refused::Busy => "refused: no room".into(),
            other => format!("refused: {other:?}"),
        });
    }

    /// Applies a command, checks its hooks, and prints its new tasks.
    fn apply_aloud(&mut self, command: &Command) -> Answer {
        let (before, mut changes) = (schedules(&self.state), Vec::new());
        let answer = self.state.apply(self.state.time(), command, &mut changes);
        assert_eq!(hooks::each_failure_has_one_hook(&self.state, &changes), Ok(()));
        assert_eq!(no_change_is_lost(command, &answer, &before, &self.state), Ok(()));
        for change in changes {
            let ClusterChange::Submitted(task) = change else { continue };
            let notice = hooks::details(&self.state, task).and_then(|it| it.definition.options.hook_for);
            self.lines.push(match notice.map(|it| (it.task.expect("a run"), it)) {
                None => format!("{task}: run"),
                Some((run, notice)) if notice.has_no_worker => format!("{task}: hook for {run}, which has no worker"),
                Some((run, notice)) if notice.is_lost => format!("{task}: hook for {run}, which is lost"),
                Some((run, notice)) => format!("{task}: hook for {run}, with {} bytes of error", notice.error.len()),
            });
        }
        answer
    }
}

const NAME: &str = "a/nightly";
