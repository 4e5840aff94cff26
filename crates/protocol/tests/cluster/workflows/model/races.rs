//! Races and the queue of signals. The model keeps every signal, and searches them anew for each decision.

use bytes::Bytes;
use tenure_protocol::ClusterTime;
use tenure_state::{StepKind, StepOutcome, StepRecord};

use super::{Step, Task};

/// A signal that the queue has accepted.
#[derive(Clone, Debug)]
pub struct Sent {
    name: String,
    id: String,
    value: Bytes,
    time: ClusterTime,
    is_taken: bool,
}

/// An event that can end a wait. The least one wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    time: ClusterTime,
    /// Its index in the queue, unless it is a step.
    queued: Option<usize>,
    /// The index of its name among the sources of the wait.
    place: usize,
    name: String,
}

impl Task {
    /// Returns the number of the signals in its queue that no wait has taken.
    pub fn queued(&self) -> usize {
        self.sent.iter().filter(|signal| !signal.is_taken).count()
    }

    /// Ends the open waits that have a candidate, in the order of their numbers.
    pub fn decide_all(&mut self, now: ClusterTime) {
        let open = self.steps.iter().filter(|(_, step)| self.end.is_none() && !step.is_due(now));
        let mut open: Vec<(u32, String)> = open.map(|(name, step)| (step.number, name.clone())).collect();
        open.sort();
        open.iter().for_each(|(_, name)| self.decide(name, now));
    }

    /// Accepts the winner of a record, if that is a sleep or a step with children that has ended. The model does not know
    /// the order in which one entry ends several of them, the timeout and the task.
    pub fn accept_winner(&mut self, record: &StepRecord, now: ClusterTime) {
        let is_named = |it: &Candidate| record.winner.as_ref() == Some(&it.name);
        let is_ending = |it: &Candidate| it.queued.is_none() && self.steps[&it.name].kind != StepKind::Signal;
        if let Some(winner) = self.candidates(&record.name).into_iter().find(|it| is_named(it) && is_ending(it)) {
            self.take(&record.name, winner, now);
        }
    }

    pub fn knows(&self, name: &str, id: &str) -> bool {
        self.sent.iter().any(|signal| signal.name == name && signal.id == id)
    }

    /// Adds the ids of another task's signals.
    pub fn learn_ids_of(&mut self, other: &Self) {
        let unknown = other.sent.iter().filter(|signal| !self.knows(&signal.name, &signal.id));
        let taken = Vec::from_iter(unknown.map(Sent::as_taken));
        self.sent.extend(taken);
    }

    pub(super) fn send(&mut self, name: &str, id: &str, value: &Bytes, time: ClusterTime) -> Option<()> {
        if self.knows(name, id) {
            return Some(());
        }
        let signal = Sent { name: name.to_owned(), id: id.to_owned(), value: value.clone(), time, is_taken: false };
        self.end.is_none().then(|| self.sent.push(signal))
    }

    /// Queues the signal again that a wait of its original has taken.
    pub(super) fn return_signal_of(&mut self, wait: &Step) {
        if let (Some(index), Some(StepOutcome::Value(value))) = (wait.queued, &wait.outcome) {
            (self.sent[index].is_taken, self.sent[index].value) = (false, value.clone());
        }
    }

    pub(super) fn decide(&mut self, wait: &str, now: ClusterTime) {
        // A withdrawn wait may begin again after its timeout.
        let until = self.steps.get(wait).and_then(|step| step.until);
        if let Some(winner) =
            self.candidates(wait).into_iter().min().filter(|it| until.is_none_or(|end| it.time <= end))
        {
            self.take(wait, winner, now);
        }
    }

    /// Returns the candidates of a step, if it is an open wait for signals.
    fn candidates(&self, wait: &str) -> Vec<Candidate> {
        let is_open = |step: &&Step| step.kind == StepKind::Signal && step.has_begun && step.outcome.is_none();
        let Some(step) = self.steps.get(wait).filter(is_open) else { return Vec::new() };
        let sources = if step.of.is_empty() { vec![wait.to_owned()] } else { step.of.clone() };
        let mut all = Vec::new();
        for (place, name) in sources.iter().enumerate() {
            let candidate = |time, queued| Candidate { time, queued, place, name: name.clone() };
            let oldest = self.sent.iter().position(|signal| signal.name == *name && !signal.is_taken);
            all.extend(oldest.map(|index| candidate(self.sent[index].time, Some(index))));
            all.extend(self.steps.get(name).filter(|step| step.can_win()).map(|step| candidate(step.ended, None)));
        }
        all
    }

    fn take(&mut self, wait: &str, winner: Candidate, now: ClusterTime) {
        let value = match (winner.queued, self.steps.get_mut(&winner.name)) {
            (Some(index), _) => {
                self.sent[index].is_taken = true;
                self.sent[index].value.clone()
            }
            (None, Some(Step { outcome: Some(StepOutcome::Value(value)), taken_by, .. })) => {
                *taken_by = Some(wait.to_owned());
                value.clone()
            }
            (None, _) => Bytes::new(),
        };
        let step = self.steps.get_mut(wait).expect("it has a candidate");
        step.queued = winner.queued;
        step.winner = Some(winner.name).filter(|name| name != wait);
        step.finish(StepOutcome::Value(value), now);
    }
}

impl Sent {
    pub(super) fn as_taken(&self) -> Self {
        Self { is_taken: true, ..self.clone() }
    }
}

impl Step {
    /// Returns true if it is a plain signal that no wait has reached or taken.
    pub(super) fn is_untaken_signal(&self) -> bool {
        self.has_signal() && !self.has_begun && self.taken_by.is_none()
    }

    pub(super) fn has_signal(&self) -> bool {
        self.kind == StepKind::Signal && matches!(self.outcome, Some(StepOutcome::Value(_)))
    }

    fn can_win(&self) -> bool {
        let has_ended = self.has_begun && self.outcome.is_some();
        self.is_untaken_signal() || (has_ended && matches!(self.kind, StepKind::Sleep | StepKind::Children))
    }
}
