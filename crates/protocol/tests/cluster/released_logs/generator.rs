//! A seeded generator of logs. It plays the clients, the workers and the master, and reads the state to aim its
//! commands.

mod actors;
mod archive;
mod children;
mod jobs;
mod replays;
mod settings;
mod uploads;
mod workflows;
mod writes;

use std::time::Duration;

use tenure_protocol::access::EXEC;
use tenure_protocol::types::{Attempt, Fence, Incarnation, MessageId, NodeId, Seq, SessionId, TaskId, UnixTime};
use tenure_protocol::version::{Build, Version};
use tenure_state::bounds::{MAX_TTL, QUOTAS, Quota, STANDARD_KEEP};
use tenure_state::dice::Dice;
use tenure_state::*;

use super::census::Census;
use super::observation::{Observation, all_tasks, is_archived};
use super::{Entry, Record, draws};
use crate::bare_state::successor;

pub struct Generator<'a> {
    dice: Dice,
    state: State,
    version: Version,
    tasks: Vec<TaskDetails>,
    /// The tasks that are in the archive.
    archived: Vec<TaskId>,
    client: (SessionId, Seq),
    /// The last call to the actor.
    call: Option<MessageId>,
    /// The time that passes before the next entry.
    elapsed_ms: u64,
    ballast: usize,
    log: Vec<Record>,
    census: &'a mut Census,
}

impl<'a> Generator<'a> {
    /// Returns a log. Of eight seeds, two have a small quota, two pass to successors, two have the quota of a prefix,
    /// and two begin at the previous version. The logs of odd seeds have an archive.
    pub fn log(seed: u64, census: &'a mut Census) -> Vec<Record> {
        let mut state = State::default();
        state.found(&[NodeId(1)], 1);
        let mut this = Self {
            dice: Dice(seed),
            log: vec![Record::Image(state.image().collect())],
            state,
            version: Version::default(),
            tasks: Vec::new(),
            archived: Vec::new(),
            client: (SessionId(0), Seq(0)),
            call: None,
            elapsed_ms: 0,
            ballast: 0,
            census,
        };
        for phase in 0..PHASES {
            this.raise_to(match seed % 8 {
                0 | 7 if phase < 3 => Version::FLOOR,
                _ => Version::NEWEST,
            });
            if seed % 2 == 1 {
                this.configure_archive(phase);
            }
            match phase {
                1 | 3 | 5 => _ = this.continue_children(),
                4 => this.let_records_linger(),
                6 => this.leave_run_unserved(),
                _ => {}
            }
            match seed % 8 {
                1 | 2 => this.fill_quota(),
                3 | 4 if phase >= 2 => this.succeed(),
                5 | 6 => this.set_prefix_quota(phase),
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
        match self.dice.between(0, 166) {
            0..=5 if has_room => self.submit(),
            6..=9 if has_room => self.submit_replay(),
            10..=12 if has_room => self.replay(),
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
            53..=78 => self.grant(),
            79..=80 => self.pass_over(),
            81..=83 if has_room => self.replay(),
            84..=87 => self.remedy(),
            88..=91 => self.signal(),
            92 => self.erase(),
            93..=94 => self.steer_job(),
            95..=97 => self.drive_actor(),
            98..=99 if has_room => self.submit(),
            100..=104 => self.change_archive(),
            105..=106 if has_room => self.submit_with_upload(),
            107..=109 if has_room => self.signal_with_start(),
            110..=112 => self.write_with_key(),
            113..=116 => self.withdraw_wait(),
            117 => self.excuse(),
            118 => self.report_stuck_actor(),
            119..=121 => self.win_race(),
            _ => self.work(),
        }
    }

    fn submit(&mut self) -> Option<Answer> {
        let mut task = draws::planned_task(&mut self.dice);
        for _ in 0..self.dice.pick(&[0, 0, 1, 1, 2]) {
            task.plan.after.extend(self.pick(|it| !it.stage.is_final()).map(|it| it.task));
            task.plan.any_end = self.dice.happens(300);
        }
        if self.dice.happens(100) {
            task.plan.after.extend(self.pick_archived());
        }
        if self.dice.happens(60) {
            task.plan.deadline = Some(When::At(UnixTime(self.date().0 + 9_000)));
        }
        if self.dice.happens(100) {
            (task.spec.kind, task.spec.payload) = (EXEC.into(), r#"{"command":["ls"],"n":1}"#.into());
        }
        task.spec.once_key = self.dice.happens(300).then(|| self.dice.between(0, 9).to_string());
        task.options.submitter = self.submitter();
        task.options.attached_to = self.dice.happens(80).then_some(self.client.0);
        let parent = self.running().filter(|_| self.dice.happens(150));
        task.options.parent = parent.map(|(task, fence)| Parent { task, fence });
        self.request(Operation::submit(vec![task]))
    }

    /// Draws the name of the token that sends a request, if the cluster stores such names.
    fn submitter(&mut self) -> Option<String> {
        (self.dice.happens(300)).then(|| draws::name(&mut self.dice))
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

    /// Erases some tasks. The neighbour of an ended task may be live, or have no record.
    fn erase(&mut self) -> Option<Answer> {
        let with_upload = self.pick(|it| it.stage.is_final() && !it.definition.options.uploads.is_empty());
        let preferred = with_upload.filter(|_| self.dice.happens(500));
        let TaskId(id) = preferred.or_else(|| self.pick(|it| it.stage.is_final()))?.task;
        let first = id - self.dice.between(0, 1);
        self.request(Operation::Erase((first..=id).map(TaskId).collect()))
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
        let task = self.pick(|it| if is_blind { it.stage == TaskStage::Pending } else { state.is_queued(it.task) })?;
        let attempt = Attempt { task: task.task, number: task.view?.attempts + 1 };
        let grant = Command::Master(if task.definition.options.resources.gpus > 0 {
            MasterCommand::AssignGpus { attempt, session, gpus: draws::gpu(&mut self.dice) }
        } else {
            MasterCommand::Assign { attempt, session }
        });
        // Pauses and backoffs would fill the log with refusals. But a refusal ends the standby of a task.
        let is_on_standby = state.is_on_standby(task.task);
        let is_granted = state.apply(state.time(), &grant, &mut Vec::new()) == Answer::Ok;
        if is_granted || is_blind || is_on_standby { self.apply(grant) } else { None }
    }

    /// Lets an admitted task leave its permits to others.
    fn pass_over(&mut self) -> Option<Answer> {
        let state = self.state.clone();
        let task = self.pick(|it| state.is_queued(it.task) && !it.definition.plan.limits.names.is_empty())?.task;
        self.decide(MasterCommand::PassOver { task })
    }

    /// Takes the next step of a live attempt.
    fn work(&mut self) -> Option<Answer> {
        let (task, fence) = self.running()?;
        let has_killed = self.tasks.iter().any(|it| it.task == task && it.deaths > 0);
        let dice = &mut self.dice;
        let decision = match dice.between(0, 27) {
            // A task that has killed one worker often kills the next.
            0..=14 if has_killed => MasterCommand::Release { task, fence, cause: ReleaseCause::Evidence },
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
            15 => MasterCommand::Finish { task, fence, outcome: Outcome::Suspended(draws::pause(dice)) },
            16 => MasterCommand::Finish { task, fence, outcome: Outcome::Suspended(draws::restart(dice)) },
            17 => MasterCommand::Finish { task, fence, outcome: draws::setback(dice) },
            _ => return self.take_step(task, fence),
        };
        self.decide(decision)
    }

    /// Takes an attempt back as if its worker had died, and excuses that loss.
    fn excuse(&mut self) -> Option<Answer> {
        let (task, fence) = self.running()?;
        self.decide(MasterCommand::Release { task, fence, cause: ReleaseCause::Evidence });
        self.decide(MasterCommand::Excuse { task, fence })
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

    /// Sets a quota at which settled tasks are evicted, dead ones are evicted, or new ones are refused.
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

    /// Takes the quota of a prefix through a cycle: it is ample, nearly used up, and cleared.
    fn set_prefix_quota(&mut self, phase: u16) {
        let quotas = Vec::<PrefixQuota>::try_from(self.state.query(&Query::PrefixQuotas)).expect("the quotas");
        let bytes = match phase % 4 {
            1 => Some(1 << 20),
            2 => quotas.first().map(|it| it.taken + self.dice.between(0, 2_000)),
            _ => None,
        };
        self.request(Operation::SetPrefixQuota { prefix: draws::NAMES[0].into(), bytes });
        self.ballast = 3_000 + usize::from(phase) * 1_000;
        self.request(Operation::Put(Put::new(format!("{}{phase}", draws::NAMES[0]), "")));
        self.ballast = 0;
    }

    /// Lets the standard `keep` time pass. Schedules are removed first, or their missed dates would fill the log.
    fn let_records_linger(&mut self) {
        for name in draws::NAMES.map(String::from) {
            self.request(Operation::Schedule(ScheduleOperation::Remove(name)));
        }
        self.expire(STANDARD_KEEP.as_secs());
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
        let mut offer = Box::new(WorkerOffer {
            labels: [(draws::LABEL.into(), "v".into())].into(),
            kinds: draws::KINDS.into_iter().filter(|_| self.dice.happens(850)).map(String::from).collect(),
            slots: self.dice.pick(&[1, 4]),
            resources: [("gpus", 2), ("r", 2)].into_iter().collect(),
            build: Some(Build { speaks: Version::NEWEST, release: "1".into() }),
            ..WorkerOffer::default()
        });
        if self.dice.happens(400) {
            draws::add_worker_facts(&mut self.dice, &mut offer);
        }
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
        let state = self.state.clone();
        let results = entry.apply(&mut self.state);
        let tasks = std::mem::replace(&mut self.tasks, all_tasks(&self.state));
        self.archived.extend(tasks.iter().map(|it| it.task));
        self.archived.retain(|&task| is_archived(&self.state, task));
        let before = Observation { state: &state, tasks: &tasks };
        self.census.count(&entry.command, &results, before, Observation { state: &self.state, tasks: &self.tasks });
        self.log.push(Record::Entry(Box::new(entry), results.checksums()));
        self.elapsed_ms = self.dice.pick(&[0, 0, 10, 200]);
        Some(results.answer)
    }
}

const PHASES: u16 = 8;
const PHASE_ENTRIES: usize = 275;
/// The number of unfinished tasks at which clients stop submitting.
const LIVE_TASKS: usize = 14;
