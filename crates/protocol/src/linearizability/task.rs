//! The sequential model of a task.
//!
//! The linearizability checker searches for an order of the recorded operations that a single, sequential task would
//! allow. This model decides that: `after` returns the next state, or `None` if the operation with its response is
//! impossible in the given state. For example, a client cannot see a task running after another client has seen it end.
//!
//! The worker that starts an attempt is treated like a client of the task: the start is an act of known outcome. The
//! model assumes that task records are kept for longer than the history lasts.
//!
//! An *act* is one operation of a history, with its response. A *fence* is the fencing token of an attempt.
//!
//! # Invariants
//!
//! * A task ends once, and all clients that see its end see the same one.
//! * A result belongs to an attempt that was started. An at-most-once task is started at most once.
//! * A later attempt has a greater fence.

use std::collections::BTreeMap;

use super::Model;
use crate::types::Fence;
use tenure_state::Delivery;

/// The model of a task that is not submitted yet at the beginning.
#[derive(Clone, Copy, Debug, Default)]
pub struct TaskModel;

/// An act on a task, with its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskAct {
    /// The task was submitted.
    Submit(Delivery),
    /// A later submission with the same idempotency key returned this task.
    Name,
    /// An attempt was started.
    Start {
        /// The number of the attempt.
        number: u32,
        /// The fence of the attempt.
        fence: Fence,
    },
    /// A client tried to cancel the task.
    Cancel(CancelAnswer),
    /// A client saw the task in this state. `None` if the cluster does not know the task.
    Look(Option<ObservedStage>),
}

/// The response to a cancellation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CancelAnswer {
    /// The task ended because of this cancellation.
    Done,
    /// The task had ended before.
    Ended,
    /// The outcome is unknown.
    Unknown,
}

/// The state of a task as a client saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObservedStage {
    /// The task had not ended. Contains the number of attempts that were granted.
    Live(u32),
    /// The task had ended.
    Ended(ModelEnd),
}

/// The end of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ModelEnd {
    /// With the result of the attempt with this fence.
    Done(Fence),
    /// Without a result.
    Failed,
    /// By a cancellation.
    Cancelled,
    /// Its worker was lost, so the task may have run or not.
    Lost,
}

/// The state of a task, as far as the responses have revealed it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ModelState {
    /// The stage of the task.
    pub stage: ModelStage,
    /// True if the task may be started only once.
    pub is_once: bool,
    /// The fences of the attempts that were started, by number.
    pub starts: BTreeMap<u32, Fence>,
}

/// The stage of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ModelStage {
    /// Not submitted.
    Absent,
    /// Submitted and not ended. Contains the least number of attempts that were granted.
    Live(u32),
    /// Ended, but no response has revealed in which way.
    Over,
    /// Ended in this way.
    Ended(ModelEnd),
}

impl Model for TaskModel {
    type State = ModelState;
    type Act = TaskAct;

    fn initial(&self) -> ModelState {
        ModelState { stage: ModelStage::Absent, is_once: false, starts: BTreeMap::new() }
    }

    fn after(&self, state: &ModelState, act: &TaskAct) -> Option<ModelState> {
        match act {
            TaskAct::Submit(delivery) => {
                let is_once = *delivery == Delivery::AtMostOnce;
                (state.stage == ModelStage::Absent).then(|| ModelState { is_once, ..state.at(ModelStage::Live(0)) })
            }
            TaskAct::Name => (state.stage != ModelStage::Absent).then(|| state.clone()),
            TaskAct::Start { number, fence } => state.start(*number, *fence),
            TaskAct::Cancel(CancelAnswer::Done | CancelAnswer::Unknown) => {
                matches!(state.stage, ModelStage::Live(_)).then(|| state.at(ModelStage::Ended(ModelEnd::Cancelled)))
            }
            // The task had ended before. If no earlier act has shown that, it has ended in a way that is not known yet.
            TaskAct::Cancel(CancelAnswer::Ended) => match state.stage {
                ModelStage::Live(_) => Some(state.at(ModelStage::Over)),
                ModelStage::Over | ModelStage::Ended(_) => Some(state.clone()),
                ModelStage::Absent => None,
            },
            TaskAct::Look(Some(ObservedStage::Live(attempts))) => match state.stage {
                ModelStage::Live(known) if known <= *attempts => Some(state.at(ModelStage::Live(*attempts))),
                _ => None,
            },
            TaskAct::Look(Some(ObservedStage::Ended(ending))) => state.end(*ending),
            TaskAct::Look(None) => (state.stage == ModelStage::Absent).then(|| state.clone()),
        }
    }
}

impl ModelState {
    /// Starts an attempt. This is possible even after the end of the task, because a worker may not know yet that its
    /// grant was revoked.
    fn start(&self, number: u32, fence: Fence) -> Option<Self> {
        let is_fresh = !self.starts.contains_key(&number) && (!self.is_once || self.starts.is_empty());
        let is_above_earlier_fences = self.starts.range(..number).all(|(_, earlier)| *earlier < fence);
        let is_below_later_fences = self.starts.range(number..).all(|(_, later)| fence < *later);
        if self.stage == ModelStage::Absent || !is_fresh || !is_above_earlier_fences || !is_below_later_fences {
            return None;
        }
        let mut next = self.clone();
        next.starts.insert(number, fence);
        Some(next)
    }

    /// Returns the state after a client has seen this end, or `None` if the end contradicts what is known.
    fn end(&self, ending: ModelEnd) -> Option<Self> {
        let is_possible = match self.stage {
            ModelStage::Live(_) | ModelStage::Over => true,
            ModelStage::Ended(known) => known == ending,
            ModelStage::Absent => false,
        };
        let is_justified = match ending {
            ModelEnd::Done(fence) => self.starts.values().any(|started| *started == fence),
            ModelEnd::Lost => self.is_once,
            ModelEnd::Failed | ModelEnd::Cancelled => true,
        };
        (is_possible && is_justified).then(|| self.at(ModelStage::Ended(ending)))
    }

    /// Returns a copy of this state with another stage.
    fn at(&self, stage: ModelStage) -> Self {
        Self { stage, ..self.clone() }
    }
}
