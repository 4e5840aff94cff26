//! A seeded generator of logs. It plays the clients, the workers and the master, and reads the state to aim its commands.

use std::time::Duration;

use protocol::state::bounds::{MAX_TTL, QUOTAS, Quota};
use protocol::state::*;
use protocol::types::{Attempt, Fence, Incarnation, NodeId, Seq, SessionId, TaskId, UnixTime};
use protocol::version::{Build, Version};

use super::census::{Census, all_tasks, is_pinned};
use super::{Entry, Record, draws};
use crate::bare_state::successor;
use crate::dice::Dice;

pub struct Generator<'a> {
    dice: Dice,
    state: State,
    version: Version,
    tasks: Vec<TaskDetails>,
    client: (SessionId, Seq),
    /// The time that passes before the next entry.
    elapsed_ms: u64,
    ballast: usize,
    log: Vec<Record>,
    census: &'a mut Census,
}

impl<'a> Generator<'a> {
    /// Returns a log. Of eight seeds, one begins at version 3, two have a small quota, and two pass to successors.
    pub fn log(seed: u64, census: &'a mut Census) -> Vec<Record> {
        let mut state = State::default();
        state.found(&[NodeId(1)], 1);
        let mut this = Self {
            dice: Dice(seed),
            log: vec![Record::Image(state.image().collect())],
            state,
            version: Version::FIRST,
            tasks: Vec::new(),
            client: (SessionId(0), Seq(0)),
            elapsed_ms: 0,
            ballast: 0,
            census,
        };
        for phase in 0..PHASES {
            this.raise_to(if seed.is_multiple_of(8) { Version(3 + phase) } else { Version::NEWEST });
            match seed % 8 {
                1 | 2 => this.fill_quota(),
                3 | 4 if phase >= 2 => this.succeed(),
                _ => {}
            }
            for name in draws::NAMES.map(String::from) {
                let limit = Limit { at_once: Some(this.dice.pick(&[1, 2])), rate: None };
                this.request(Operation::Limit(LimitOperation::Set { name, limit }));
            }
            let end = this.log.len() + PHASE_ENTRIES;
            while this.log.len() < end {
                this.act();
            }
        }
        // Jobs and sessions expire after days.
        for _ in 0..8 {
            this.expire(2 * 24 * 3600);
        }
        this.log
    }

    /// Takes one random action. Returns `None` if the state has nothing to take it on.
    fn act(&mut self) -> Option<Answer> {
        let has_room = self.tasks.iter().filter(|it| !it.stage.is_final()).count() < LIVE_TASKS;
        match self.dice.between(0, 99) {
            0..=5 if has_room => self.submit(),
            6..=12 if has_room => self.replay(),
            13..=20 => self.change_job(),
            21..=30 => self.operate(),
            31..=32 => self.configure(),
            33 => self.disturb(),
            34..=35 => self.tick(),
            36..=40 => {
                let jumps: &[u64] = if self.dice.happens(80) { &[30, 70, 130] } else { &[0, 1, 2, 5] };
                let seconds = self.dice.pick(jumps);
                self.expire(seconds)
            }
            41..=45 if self.state.next_expiry() <= self.state.time() => self.expire(0),
            46..=50 => self.stop(),
            51..=52 => {
                let task = self.pick(|it| it.is_held)?.task;
                let verdict = self.dice.pick(&[HeldVerdict::Release, HeldVerdict::Drop]);
                self.request(Operation::DecideHeld(verdict, [task].into()))
            }
            53..=72 => self.grant(),
            _ => self.work(),
        }
    }

    fn submit(&mut self) -> Option<Answer> {
        let mut task = draws::planned_task(&mut self.dice);
        for _ in 0..self.dice.pick(&[0, 0, 1, 1, 2]) {
            task.plan.after.extend(self.pick(|it| !it.stage.is_final()).map(|it| it.task));
            task.plan.any_end = self.dice.happens(300);
        }
        if self.dice.happens(60) {
            task.plan.deadline = Some(When::At(UnixTime(self.date().0 + 9_000)));
        }
        task.spec.once_key = self.dice.happens(300).then(|| self.dice.between(0, 9).to_string());
        task.options.attached_to = self.dice.happens(80).then_some(self.client.0);
        let parent = self.running().filter(|_| self.dice.happens(150));
        task.options.parent = parent.map(|(task, fence)| Parent { task, fence });
        self.request(Operation::submit(vec![task]))
    }

    /// Replays a task as a client does: the replay follows the replays of the tasks that it waited for.
    fn replay(&mut self) -> Option<Answer> {
        let (wish, all) = (self.dice.between(0, 6), self.tasks.clone());
        let fits = |it: &TaskDetails| match wish {
            0..=1 => it.stage == TaskStage::Cancelled && it.definition.options.is_replayable_if_cancelled(),
            2 => it.stage.is_dead() && is_pinned(it.task, &all),
            3 => it.stage.is_dead() && (it.definition.options.undoes_step || it.steps > 0),
            4 => it.stage.is_dead() && it.unmet.is_some(),
            _ => it.stage.is_dead(),
        };
        let dead = self.pick(|it| it.replay.is_none() && fits(it))?.task;
        let Answer::Details(mut found) = self.state.query(&Query::Details(vec![dead], TaskPart::Input)) else {
            return None;
        };
        let found = found.pop()??;
        let mut replay = found.definition.into_replay(dead);
        if let Some(unmet) = found.unmet {
            let newest = |id| Some(all.iter().find(|it| it.task == id)?.replay.unwrap_or(id));
            replay.plan.after = unmet.after.into_iter().filter_map(newest).collect();
            replay.plan.any_end = unmet.any_end;
        }
        self.request(Operation::submit(vec![replay]))
    }

    fn change_job(&mut self) -> Option<Answer> {
        let dice = &mut self.dice;
        let name = JobRef::new(draws::name(dice), None);
        let Ok(job) = JobView::try_from(self.state.query(&Query::Jobs(JobQuery::Job(name.clone())))) else {
            let mut new = NewJob::new();
            (new.settings, new.tasks) = (draws::job_settings(dice), dice.happens(300).then_some(4));
            return self.request(Operation::Job(name, JobAction::Open(Box::new(new))));
        };
        let (total, is_open) = (job.counts.total(), !job.is_closed && job.stop.is_none());
        let action = match dice.between(0, 23) {
            0..=15 if is_open && total < job.expected.unwrap_or(2) => {
                JobAction::Add { first: total + 1, tasks: draws::members(dice, 2) }
            }
            0..=12 if is_open => JobAction::Close { total },
            8..=16 if job.counts.unfinished() < total => JobAction::Retry(Box::new(draws::job_retry(dice, &job))),
            17 => JobAction::Configure(draws::job_settings(dice)),
            18 => JobAction::Cancel,
            19 => JobAction::Remove,
            _ => return None,
        };
        self.request(Operation::Job(name, action))
    }

    /// Sends the request of a client or an operator about a task.
    fn operate(&mut self) -> Option<Answer> {
        let wants_replay = self.dice.happens(500);
        let is_aim = |it: &TaskDetails| !wants_replay || it.definition.options.is_replayable_if_cancelled();
        let width = self.dice.pick(&[1, 1, 1, 4]);
        let around = |TaskId(id), stages: &[TaskStage]| Purge {
            filter: TaskFilter { stages: stages.into(), ..TaskFilter::default() },
            after: TaskId(id.saturating_sub(width)),
            before: Some(TaskId(id + width)),
            reason: String::new(),
        };
        let operation = match self.dice.between(0, 11) {
            0..=1 => Operation::Cancel {
                task: self.pick(|it| !it.stage.is_final() && is_aim(it))?.task,
                reason: String::new(),
            },
            2..=3 => Operation::Purge(around(
                self.pick(|it| it.stage == TaskStage::Pending && is_aim(it))?.task,
                &[TaskStage::Pending],
            )),
            4 => {
                let ended = self.pick(|it| it.stage.is_final() && is_aim(it))?;
                Operation::RemoveEnded(around(ended.task, &[ended.stage]))
            }
            5 => Operation::ForgetTasks(vec![self.pick(|it| it.stage.is_dead() && is_aim(it))?.task]),
            6..=8 => {
                let ended = (0..3).filter_map(|_| self.pick(|it| it.stage.is_final() && !it.is_acknowledged));
                Operation::Acknowledge(ended.map(|it| it.task).collect())
            }
            wish => {
                let task = self.pick(|it| it.awaited_step.is_some())?.task;
                let name = if wish == 9 { draws::SLEEP } else { draws::SIGNAL }.into();
                let action = if wish == 11 { StepAction::Signal("v".into()) } else { StepAction::Skip };
                Operation::Step { task, name, action }
            }
        };
        self.request(operation)
    }

    fn configure(&mut self) -> Option<Answer> {
        let (name, next) = (draws::name(&mut self.dice), UnixTime(self.date().0 + 5_000));
        let operation = match self.dice.between(0, 14) {
            0..=2 => Operation::Limit(draws::limit(&mut self.dice)),
            3..=4 => Operation::Pause(PauseOperation::PauseKind(name)),
            5 => Operation::Pause(PauseOperation::DrainKind(name)),
            6 => Operation::Pause(PauseOperation::DrainWorker(NodeId(1))),
            7 => Operation::Schedule(ScheduleOperation::Remove(name)),
            8 => Operation::Schedule(ScheduleOperation::Pause(name)),
            9 => Operation::Schedule(ScheduleOperation::Resume { name, next }),
            10..=11 => Operation::Schedule(ScheduleOperation::Run(name)),
            _ => {
                let schedule = Box::new(draws::schedule(&mut self.dice));
                Operation::Schedule(ScheduleOperation::Define { name, schedule, next })
            }
        };
        self.request(operation)
    }

    /// Ends a pause, tells the date, and runs the schedules that are due.
    fn tick(&mut self) -> Option<Answer> {
        let Answer::Pauses(pauses) = self.state.query(&Query::Pauses) else { return None };
        let workers = pauses.workers.into_iter().map(PauseOperation::ResumeWorker);
        if let Some(resume) = pauses.kinds.into_keys().map(PauseOperation::ResumeKind).chain(workers).next() {
            self.request(Operation::Pause(resume));
        }
        self.apply(Command::Date(self.date())).or_else(|| self.request(Operation::SetDate(self.date())));
        let due = self.state.due_dates(self.date(), |_, _, _| None);
        let DueDates { name, expected, dates: ticks, next, .. } = due.first()?.clone();
        let old_form = Operation::Schedule(ScheduleOperation::Tick { name, expected, ticks, next });
        self.apply(Command::Ticks(due)).or_else(|| self.request(old_form))
    }

    /// Ends the session of the client or of a worker.
    fn disturb(&mut self) -> Option<Answer> {
        let through = self.running()?.1;
        match self.dice.between(0, 2) {
            0 => self.request(Operation::Close),
            1 => self.open(NodeId(1)),
            _ => {
                let session = self.worker()?;
                self.decide(MasterCommand::EndNode { session, begun: Begun { through, fences: Vec::new() } })
            }
        }
    }

    fn grant(&mut self) -> Option<Answer> {
        let (session, mut state) = (self.worker()?, self.state.clone());
        let is_blind = self.dice.happens(120);
        let view =
            self.pick(|it| if is_blind { it.stage == TaskStage::Pending } else { state.is_queued(it.task) })?.view?;
        let attempt = Attempt { task: view.id, number: view.attempts + 1 };
        let grant = Command::Master(MasterCommand::Assign { attempt, session });
        // Pauses and backoffs would fill the log with refusals.
        let is_granted = state.apply(state.time(), &grant, &mut Vec::new()) == Answer::Ok;
        if is_granted || is_blind { self.apply(grant) } else { None }
    }

    /// Takes the next step of a live attempt.
    fn work(&mut self) -> Option<Answer> {
        let (task, fence) = self.running()?;
        let dice = &mut self.dice;
        let decision = match dice.between(0, 21) {
            0..=7 => MasterCommand::Finish { task, fence, outcome: draws::outcome(dice) },
            8..=10 => MasterCommand::Release { task, fence, cause: draws::release_cause(dice) },
            11..=12 => {
                let by = Box::new(draws::task(dice));
                return self.request(Operation::AddUndo { task, fence, by });
            }
            13..=14 => {
                let report = if dice.happens(500) {
                    draws::report(dice)
                } else {
                    AttemptReport::Awaits(self.pick(|it| !it.stage.is_final()).map(|it| it.task))
                };
                return self.request(Operation::Report { task, fence, report });
            }
            _ => {
                let (name, action) = draws::step(dice, fence);
                let step =
                    StepRecord::try_from(self.request(Operation::Step { task, name: name.into(), action })?).ok()?;
                if step.kind == StepKind::Run || self.dice.happens(250) {
                    return None;
                }
                MasterCommand::Finish { task, fence, outcome: Outcome::Suspended(Suspension::Wait(step.name)) }
            }
        };
        self.decide(decision)
    }

    /// Takes the next step of an attempt that has lost its grant.
    fn stop(&mut self) -> Option<Answer> {
        let StoppingAttempt { attempt: Attempt { task, .. }, fence, .. } =
            self.pick(|it| it.stopping.is_some())?.stopping?;
        match self.dice.between(0, 5) {
            0 => self.request(Operation::Report { task, fence, report: AttemptReport::Output("o".into()) }),
            1 => self.decide(MasterCommand::Finish { task, fence, outcome: Outcome::done("") }),
            _ => self.decide(MasterCommand::Stopped { task, fence }),
        }
    }

    fn expire(&mut self, seconds: u64) -> Option<Answer> {
        self.elapsed_ms += seconds * 1_000;
        self.apply(Command::Expire { before: self.state.time() + Duration::from_millis(self.elapsed_ms) })
    }

    fn raise_to(&mut self, version: Version) {
        while self.version < version.min(Version::NEWEST) {
            self.version = self.version.next();
            assert_eq!(self.apply(Command::Raise { version: self.version }), Some(Answer::Ok));
        }
    }

    /// Sets a quota at which settled tasks give way, dead ones give way, or new ones are refused.
    fn fill_quota(&mut self) {
        self.ballast = 1 << 20;
        while self.state.bytes() < *QUOTAS.start() {
            self.request(Operation::Put(Put::new(self.log.len().to_string(), "")));
        }
        self.ballast = 0;
        let taken = self.state.bytes() + self.dice.between(0, 8_000);
        let quota = self.dice.pick(&[taken * 2, taken / 3 * 4, taken + 8_000]);
        assert_eq!(self.request(Operation::SetQuota(Quota(quota))), Some(Answer::Ok));
    }

    /// Passes to a successor, with some tasks that it must hold.
    fn succeed(&mut self) {
        for _ in 0..4 {
            let mut task = draws::planned_task(&mut self.dice);
            (task.spec.delivery, task.spec.retries) = (Delivery::AtMostOnce, 0);
            self.request(Operation::submit(vec![task]));
        }
        self.state = successor(&self.state);
        self.tasks = all_tasks(&self.state);
        self.log.push(Record::Image(self.state.image().collect()));
    }

    /// Returns the session of one of two workers, and opens it if necessary.
    fn worker(&mut self) -> Option<SessionId> {
        let node = NodeId(self.dice.between(1, 2));
        let Answer::Nodes(nodes) = self.state.query(&Query::Nodes) else { return None };
        let session = nodes.iter().find(|it| it.node == node).map(|it| it.session);
        if session.is_none() {
            self.open(node);
        }
        session
    }

    fn open(&mut self, node: NodeId) -> Option<Answer> {
        let offer = Box::new(WorkerOffer {
            kinds: draws::NAMES.into_iter().filter(|_| self.dice.happens(850)).map(String::from).collect(),
            slots: self.dice.pick(&[1, 4]),
            resources: [("gpus", 2), ("r", 2)].into_iter().collect(),
            build: Some(Build { speaks: Version::NEWEST, release: "1".into() }),
            ..WorkerOffer::default()
        });
        let (incarnation, ttl) = (Incarnation(self.log.len() as u64), draws::seconds(&mut self.dice, &[60, 600]));
        self.decide(MasterCommand::OpenNode { node, incarnation, offer, ttl })
    }

    /// Picks a task that fits. Rarely it picks any task, so that commands meet tasks that they are not meant for.
    fn pick(&mut self, fits: impl Fn(&TaskDetails) -> bool) -> Option<TaskDetails> {
        let is_blind = self.dice.happens(50);
        let tasks = Vec::from_iter(self.tasks.iter().filter(|it| is_blind || fits(it)));
        (!tasks.is_empty()).then(|| self.dice.pick(&tasks).clone())
    }

    fn running(&mut self) -> Option<(TaskId, Fence)> {
        let view = self.pick(|it| it.stage == TaskStage::Assigned)?.view?;
        if let TaskState::Assigned { fence, .. } = view.state { Some((view.id, fence)) } else { None }
    }

    fn date(&self) -> UnixTime {
        UnixTime(1_700_000_000_000 + self.state.time().since(Default::default()).as_millis() as u64 + self.elapsed_ms)
    }

    fn request(&mut self, operation: Operation) -> Option<Answer> {
        let operation =
            if operation.since() <= self.version { operation } else { operation.downgraded(self.version)? };
        if !self.state.has_session(self.client.0) {
            let Answer::Registered(session) = self.apply(Command::Register { ttl: MAX_TTL })? else { return None };
            self.client = (session, Seq(0));
        }
        self.client.1 = self.client.1.next();
        let (session, seq) = self.client;
        self.apply(Command::Client { session, seq, first_incomplete: seq, operation })
    }

    fn decide(&mut self, decision: MasterCommand) -> Option<Answer> {
        self.apply(Command::Master(decision))
    }

    /// Applies and records a command, unless the cluster is too old for it.
    fn apply(&mut self, command: Command) -> Option<Answer> {
        if command.since() > self.version {
            return None;
        }
        let entry = Entry { elapsed_ms: self.elapsed_ms, command, ballast: self.ballast };
        let results = entry.apply(&mut self.state);
        let before = std::mem::replace(&mut self.tasks, all_tasks(&self.state));
        self.census.count(&entry.command, &results, &before, &self.tasks, self.state.time());
        self.log.push(Record::Entry(Box::new(entry), results.checksums()));
        self.elapsed_ms = self.dice.pick(&[0, 0, 10, 200]);
        Some(results.answer)
    }
}

const PHASES: u16 = 8;
const PHASE_ENTRIES: usize = 245;
/// The number of unfinished tasks at which clients stop submitting.
const LIVE_TASKS: usize = 14;
