//! A simple second implementation of the steps of one task. It uses only the commands of the log.

mod races;
mod replays;
mod starters;
mod suspensions;
mod wins;
mod withdrawals;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tenure_protocol::{ClusterTime, Fence, TaskId};
use tenure_state::{
    Command, MasterCommand, NewChildren, Outcome, ReleaseCause, StepAction, StepKind, StepOutcome, StepRecord,
    TaskLimits, TaskStage, When,
};

use self::races::Sent;
use self::suspensions::Pause;

/// A workflow, or a task that undoes a step.
#[derive(Debug, Default)]
pub struct Task {
    /// The fence of its live attempt.
    pub fence: Option<Fence>,
    /// The fence of its stopping attempt.
    pub stopping: Option<Fence>,
    pub end: Option<TaskStage>,
    /// The retries that it has used since its last step.
    pub failures: u32,
    pub steps: BTreeMap<String, Step>,
    /// The names of the steps in their order. An early signal moves to the end when an attempt comes to it.
    pub path: Vec<String>,
    /// The names of the steps that its last attempt has blamed.
    pub blamed: Vec<String>,
    /// The names of the steps whose undo tasks are not submitted, by their numbers.
    pub undos: BTreeMap<u32, String>,
    /// The last undo task that was submitted.
    pub undone_by: Option<TaskId>,
    /// The steps at which its last attempt was suspended.
    pub awaits: Vec<String>,
    pub pause: Option<Pause>,
    /// The duration of a pause at no step, if that is less than a minute.
    pub short_pause: Option<Duration>,
    /// All signals that its queue has accepted, in their order.
    pub sent: Vec<Sent>,
    pub input: Bytes,
    pub deadline: Option<ClusterTime>,
    pub restarts: u32,
    /// The children of its earlier rounds.
    pub former_children: Vec<TaskId>,
    /// True if a restart or a client may have changed or removed an outcome.
    pub is_rewritten: bool,
    /// The names of the waits that have given a signal back. A late request may have withdrawn one beside any attempt.
    pub withdrawn: Vec<String>,
    pub schedule: Option<String>,
    pub parent: Option<TaskId>,
    /// The task whose keys its steps have, if that is another one.
    pub resumes: Option<TaskId>,
    /// The child without a result that this child continues.
    pub continues: Option<TaskId>,
    pub limits: TaskLimits,
    /// The source of the keys of its steps, if it is a child or if its line has an idempotency key.
    pub key: Option<String>,
    /// The key for which a signal has started it or its original.
    pub entity: Option<String>,
    /// The number of arrived and taken signals at its start.
    events_at_start: usize,
    /// The [`StepRecord::end_order`] of its steps after the last command.
    ends: BTreeMap<String, u32>,
}

/// One step.
#[derive(Clone, Debug)]
pub struct Step {
    kind: StepKind,
    number: u32,
    /// False if only a client has named it.
    pub has_begun: bool,
    has_undo: bool,
    is_patch: bool,
    is_taken_over: bool,
    /// True if its task has ended before it.
    is_cut_short: bool,
    pub outcome: Option<StepOutcome>,
    /// The time of its outcome, if it has one.
    ended: ClusterTime,
    /// The end of its wait or its rest.
    pub until: Option<ClusterTime>,
    /// The fencing token of the first attempt that continued from its outcome.
    passed_under: Option<Fence>,
    tries: u32,
    /// Its sources, if it is a race.
    of: Vec<String>,
    winner: Option<String>,
    taken_by: Option<String>,
    /// The index of the queued signal that it has taken.
    queued: Option<usize>,
    /// The number of all its children, unless a replay has taken them over.
    pub total: Option<u64>,
    pub children: Vec<TaskId>,
    /// In a replay: the former children that the new ones continue, until all of the new ones are submitted.
    pub former: Option<Vec<TaskId>>,
    /// True if a replay has borrowed its children. It may have given them back.
    has_lent: bool,
    /// The steps to which attempts have come since it has ended.
    followers: Vec<String>,
    /// True if an attempt that could see its outcome has ended, and was not suspended at it.
    may_be_seen: bool,
    /// The steps of other branches that have lost to its outcome.
    losers: Vec<String>,
    is_open_race: bool,
}

impl Task {
    /// Executes an operation. Returns the number of the effects that it applies, or `None` if it is refused.
    pub fn execute(&mut self, name: &str, action: &StepAction, now: ClusterTime) -> Option<usize> {
        let signals = self.count_signals();
        match action {
            StepAction::Undo { fence, .. } => {
                let step = self.reach(name, *fence, StepKind::Run)?;
                if step.outcome.is_none() && !step.has_undo {
                    if !step.has_begun {
                        self.failures = 0;
                    }
                    self.add_undo(name);
                }
            }
            StepAction::Store { fence, value, effects, .. } => {
                let is_new = self.store(name, *fence, StepOutcome::Value(value.clone()), now)?;
                return Some(if is_new { effects.len() } else { 0 });
            }
            StepAction::Patch { fence, value } => {
                let is_new = self.store(name, *fence, StepOutcome::Value(value.clone()), now)?;
                self.steps.get_mut(name)?.is_patch |= is_new;
            }
            StepAction::Fail { fence, message, .. } => {
                self.store(name, *fence, StepOutcome::Error(message.clone()), now)?;
            }
            &StepAction::Sleep { fence, until } => self.wait(name, fence, (StepKind::Sleep, &[]), until, now)?,
            &StepAction::AwaitSignal { fence, until } => self.wait(name, fence, (StepKind::Signal, &[]), until, now)?,
            StepAction::First { fence, of, until } => {
                self.wait(name, *fence, (StepKind::Signal, of.as_slice()), *until, now)?
            }
            &StepAction::Retry { fence, tries, pause, .. } => self.retry(name, fence, tries, pause, now)?,
            StepAction::Send { id, value } => self.send(name, id, value, now)?,
            StepAction::Children { fence, part } => self.begin_children(name, *fence, part)?,
            StepAction::Signal(value) => self.signal(name, StepOutcome::Value(value.clone()), now)?,
            StepAction::Skip => self.skip(name, now)?,
            &StepAction::Withdraw { fence, is_cancelled, .. } => self.withdraw(name, fence, is_cancelled)?,
            StepAction::Win { fence, losers, is_open } => self.win(name, *fence, losers, *is_open)?,
            StepAction::Blame { fence } => self.blame(name, *fence)?,
            other => panic!("no simulated client sends {other:?}"),
        }
        let is_new_signal =
            matches!(action, StepAction::Send { .. } | StepAction::Signal(_)) && self.count_signals() > signals;
        if is_new_signal && self.awaits.iter().any(|name| self.steps[name].kind == StepKind::Signal) {
            self.awaits.clear();
        }
        self.decide_all(now);
        Some(0)
    }

    /// Checks that each step that has ended keeps its number, and that new numbers exceed all others.
    pub fn follow_ends(&mut self, records: &[StepRecord]) -> Result<(), String> {
        let numbered = records.iter().filter(|record| record.end_order > 0);
        let ends: BTreeMap<String, u32> = numbered.map(|record| (record.name.clone(), record.end_order)).collect();
        let last = self.ends.iter().filter(|(name, _)| ends.contains_key(*name)).map(|(_, order)| *order).max();
        let is_right = |record: &StepRecord| {
            let is_unique = ends.values().filter(|order| **order == record.end_order).count() == 1;
            let is_in_order =
                self.ends.get(&record.name).map_or(Some(record.end_order) > last, |it| *it == record.end_order);
            if record.began.is_some() && record.outcome.is_some() {
                is_unique && is_in_order
            } else {
                record.end_order == 0
            }
        };
        if let Some(wrong) = records.iter().find(|record| !is_right(record)) {
            return Err(format!("W23 {wrong:?} has ended after {:?}", self.ends));
        }
        self.ends = ends;
        Ok(())
    }

    fn count_signals(&self) -> usize {
        self.sent.len() + self.steps.values().filter(|step| step.has_signal()).count()
    }

    /// Follows the command after which the task is pending again.
    pub fn end_attempt(&mut self, command: &Command, now: ClusterTime) {
        self.note_seen();
        match command {
            Command::Master(MasterCommand::Finish { outcome: Outcome::Suspended(why), .. }) => self.suspend(why, now),
            Command::Master(
                MasterCommand::Finish { .. } | MasterCommand::Release { cause: ReleaseCause::TimedOut, .. },
            ) => {
                self.failures += 1;
            }
            _ => {}
        }
        self.fence = None;
    }

    /// Follows the end of the task. A result discards its undo tasks.
    pub fn finish(&mut self, stage: TaskStage) {
        self.note_seen();
        (self.end, self.fence, self.pause) = (Some(stage), None, None);
        self.awaits.clear();
        self.steps.values_mut().for_each(|step| step.is_cut_short = step.outcome.is_none());
        if stage == TaskStage::Done {
            self.undos.clear();
        }
    }

    /// Returns true if it has ended, and no attempt of it may run.
    pub fn has_stopped(&self) -> bool {
        self.end.is_some() && self.stopping.is_none()
    }

    /// Returns true if it has ended, and steps of it are or will be undone.
    pub fn is_undone(&self) -> bool {
        self.end.is_some() && (self.undone_by.is_some() || !self.undos.is_empty())
    }

    /// Returns true if it has the key of its schedule, and an attempt has reached a step.
    pub fn is_begun_run(&self) -> bool {
        let has_key =
            self.schedule.as_ref().is_some_and(|name| self.limits.one_per == Some(format!("{name}/schedule")));
        has_key && self.steps.values().any(|step| step.has_begun)
    }

    pub fn children(&self) -> impl Iterator<Item = TaskId> {
        self.steps.values().flat_map(|step| step.children.iter().copied())
    }

    /// Returns the step that an attempt names, if the attempt is live and the step has this kind.
    fn reach(&mut self, name: &str, fence: Fence, kind: StepKind) -> Option<&mut Step> {
        if self.fence != Some(fence) {
            return None;
        }
        if !self.step(name, kind).has_begun {
            let ended = self.steps.values_mut().filter(|step| step.has_begun && step.outcome.is_some());
            for step in ended {
                step.passed_under = step.passed_under.or(Some(fence));
                step.followers.push(name.to_owned());
            }
            self.path.retain(|known| known != name);
            self.path.push(name.to_owned());
        }
        let step = self.step(name, kind);
        if !step.has_begun && step.kind != kind {
            // A skip also ends the wait for a signal. Otherwise the record that a client has created is discarded.
            let is_skipped = (step.kind, kind) == (StepKind::Sleep, StepKind::Signal);
            (step.kind, step.outcome, step.until) = (kind, is_skipped.then_some(StepOutcome::Elapsed), None);
        }
        (step.kind == kind).then_some(step)
    }

    /// Returns the step with this name, or a new one of this kind.
    fn step(&mut self, name: &str, kind: StepKind) -> &mut Step {
        let number = self.steps.len() as u32 + 1;
        self.steps.entry(name.to_owned()).or_insert_with(|| {
            self.path.push(name.to_owned());
            Step::new(kind, number)
        })
    }

    fn blame(&mut self, name: &str, fence: Fence) -> Option<()> {
        let kind = self.steps.get(name).filter(|step| step.has_begun).map_or(StepKind::Run, |step| step.kind);
        if !std::mem::replace(&mut self.reach(name, fence, kind)?.has_begun, true) {
            self.failures = 0;
        }
        self.blamed.push(name.to_owned());
        Some(())
    }

    fn add_undo(&mut self, name: &str) {
        let step = self.steps.get_mut(name).expect("the attempt has reached it");
        (step.has_begun, step.has_undo) = (true, true);
        self.undos.insert(step.number, name.to_owned());
    }

    /// Returns true if the step had no outcome.
    fn store(&mut self, name: &str, fence: Fence, outcome: StepOutcome, now: ClusterTime) -> Option<bool> {
        let step = self.reach(name, fence, StepKind::Run)?;
        let is_new = step.outcome.is_none();
        if is_new {
            (step.has_begun, step.until) = (true, None);
            step.finish(outcome, now);
            self.blamed.retain(|blamed| blamed != name);
            self.failures = 0;
        }
        Some(is_new)
    }

    fn retry(&mut self, name: &str, fence: Fence, tries: u32, pause: Duration, now: ClusterTime) -> Option<()> {
        let known = self.steps.get(name).filter(|step| step.has_begun);
        if known.is_none() && tries != 1 {
            return (self.fence == Some(fence) && self.steps.contains_key(name)).then_some(());
        }
        let step = self.reach(name, fence, StepKind::Run)?;
        if step.outcome.is_none() && tries == step.tries + 1 {
            (step.has_begun, step.tries, step.until) = (true, tries, (!pause.is_zero()).then(|| now + pause));
            self.failures = 0;
        }
        Some(())
    }

    fn wait(
        &mut self,
        name: &str,
        fence: Fence,
        (kind, of): (StepKind, &[String]),
        until: When,
        now: ClusterTime,
    ) -> Option<()> {
        let When::In(span) = until else { panic!("no simulated handler waits for a date") };
        let is_skipped = self.steps.get(name).is_some_and(|step| step.kind == StepKind::Sleep);
        let step = self.reach(name, fence, kind)?;
        if !step.has_begun {
            let was_withdrawn = step.until.is_some();
            (step.has_begun, step.until, step.of) = (true, step.until.or(Some(now + span)), of.to_vec());
            // A signal with the name of a race is discarded, and so is the skip of a withdrawn race.
            step.outcome.take_if(|_| !of.is_empty() && !is_skipped);
            self.decide(name, now);
            let step = self.step(name, kind);
            if step.is_due(now) {
                step.elapse(now);
            }
            if !was_withdrawn {
                self.failures = 0;
            }
        } else if step.outcome.is_none() && !step.is_due(now) && !step.of.is_empty() && !of.is_empty() {
            step.of = of.to_vec();
        }
        Some(())
    }

    fn begin_children(&mut self, name: &str, fence: Fence, part: &NewChildren) -> Option<()> {
        let step = self.reach(name, fence, StepKind::Children)?;
        if !step.has_begun {
            (step.has_begun, step.total) = (true, Some(part.total));
            self.failures = 0;
            if part.undo.is_some() {
                self.add_undo(name);
            }
        }
        Some(())
    }

    fn signal(&mut self, name: &str, value: StepOutcome, now: ClusterTime) -> Option<()> {
        if self.replace_unread(name, &value, now).is_some() {
            return Some(());
        }
        match self.steps.get(name) {
            Some(step) if step.kind != StepKind::Signal || !step.of.is_empty() || step.is_due(now) => None,
            Some(Step { outcome: Some(known), .. }) => (*known == value).then_some(()),
            Some(Step { until: Some(end), .. }) if *end <= now => None,
            _ => self.end.is_none().then(|| self.step(name, StepKind::Signal).finish(value, now)),
        }
    }

    fn skip(&mut self, name: &str, now: ClusterTime) -> Option<()> {
        if self.replace_unread(name, &StepOutcome::Elapsed, now).is_some() {
            return Some(());
        }
        match self.steps.get(name) {
            Some(Step { tries: 1.., until: None, .. }) => Some(()),
            Some(Step { kind: StepKind::Run | StepKind::Children, until: None, .. }) => None,
            Some(Step { outcome: Some(_), .. }) => Some(()),
            _ => self.end.is_none().then(|| self.step(name, StepKind::Sleep).elapse(now)),
        }
    }
}

impl Step {
    fn new(kind: StepKind, number: u32) -> Self {
        let children = Vec::new();
        Self {
            kind,
            number,
            has_begun: false,
            has_undo: false,
            is_patch: false,
            is_taken_over: false,
            is_cut_short: false,
            outcome: None,
            ended: ClusterTime(0),
            until: None,
            passed_under: None,
            tries: 0,
            of: Vec::new(),
            winner: None,
            taken_by: None,
            queued: None,
            total: None,
            children,
            former: None,
            has_lent: false,
            followers: Vec::new(),
            may_be_seen: false,
            losers: Vec::new(),
            is_open_race: false,
        }
    }

    pub fn finish(&mut self, outcome: StepOutcome, now: ClusterTime) {
        (self.outcome, self.ended) = (Some(outcome), now);
    }

    pub fn is_resting(&self) -> bool {
        self.kind == StepKind::Run && self.until.is_some()
    }

    /// Follows its timer. A sleep ends at its own time, however late the entry is.
    pub fn expire(&mut self, now: ClusterTime) {
        self.elapse(self.until.filter(|_| self.kind == StepKind::Sleep).unwrap_or(now));
    }

    /// Ends its wait or its rest.
    pub fn elapse(&mut self, now: ClusterTime) {
        if self.is_resting() {
            self.until = None;
        } else {
            self.finish(StepOutcome::Elapsed, now);
        }
    }

    /// Returns true if it is a wait that has not ended, although its time has come.
    pub fn is_due(&self, now: ClusterTime) -> bool {
        self.has_begun && self.outcome.is_none() && self.until.is_some_and(|until| until <= now)
    }

    /// Returns true if a record has the same facts. The time of a wait is left to the caller.
    pub fn agrees_with(&self, record: &StepRecord) -> bool {
        (self.kind, self.number, self.has_begun, self.has_undo, &self.outcome)
            == (record.kind, record.number, record.began.is_some(), record.has_undo, &record.outcome)
            && (self.tries, &self.of, &self.winner, &self.taken_by)
                == (record.tries, &record.of, &record.winner, &record.taken_by)
    }

    /// Returns the rule that decides its outcome.
    pub fn rule(&self) -> &'static str {
        match (self.kind, &self.outcome) {
            _ if !self.of.is_empty() || self.taken_by.is_some() => "W17",
            (StepKind::Run, None) if self.tries > 0 => "W20",
            (StepKind::Run, Some(StepOutcome::Error(_))) => "W2",
            (StepKind::Run, _) => "W1",
            (StepKind::Signal, Some(StepOutcome::Value(_))) => "W5",
            (StepKind::Children, _) => "W6",
            _ => "W3",
        }
    }
}
