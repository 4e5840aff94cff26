//! The refusals of steps and signals that conflict with a stored step, or exceed a limit.

use std::fmt;

use tenure_api::diagnostic::Code;
use tenure_state::bounds::{
    MAX_CHILDREN, MAX_QUEUED_SIGNALS, MAX_SOURCES, MAX_STEP_VALUE, MAX_STEP_VALUES, MAX_TASK_STEPS, MAX_UNDO,
};
use tenure_state::{Refusal, RefusalCode};

/// The reason why the cluster has refused a step or a signal.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// match client.signal(TaskId(42), "approval", "yes").await {
///     Err(Error::Step(tenure::StepRefusal::SignalLate)) => println!("the order has gone on without it"),
///     sent => sent?,
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StepRefusal {
    /// The task already has a step with this name, but of a different type.
    OtherKind,
    /// The signal was sent before, with another value.
    SignalDiffers,
    /// The wait for the signal has timed out.
    SignalLate,
    /// The task has reached the maximum number of steps.
    ManySteps,
    /// The value is too large. The field is its size in bytes.
    LargeValue(u64),
    /// The values of all steps of the task would be too large together. The field is their total size in bytes.
    LargeValues(u64),
    /// The task has reached the maximum number of undo tasks (compensations) for its steps.
    ManyUndos,
    /// The step would have too many children. The field is their number.
    ManyChildren(u64),
    /// The list of events to wait for is empty or too long, names an event twice, or names the wait itself.
    Sources,
    /// The queue of the task's signals is full.
    ManySignals,
    /// The task cannot be resumed, because it is not paused.
    NotPaused,
    /// The remedy, which is an operator's correction for a paused task, cannot be applied to the step that it names.
    UnfitRemedy,
    /// The request would change the input of a child task or of a task that belongs to a job.
    MemberInput,
    /// The children of a replay leave out a child of the replayed task that has finished work. The field is the number
    /// of that child, counted from 1.
    FormerChild(u64),
}

impl StepRefusal {
    /// Returns the meaning of a refusal of the cluster, if it is one of these.
    pub(crate) fn of(refusal: &Refusal) -> Option<Self> {
        Some(match refusal.code {
            RefusalCode::STEP_KIND => Self::OtherKind,
            RefusalCode::SIGNAL_DIFFERS => Self::SignalDiffers,
            RefusalCode::SIGNAL_LATE => Self::SignalLate,
            RefusalCode::MANY_STEPS => Self::ManySteps,
            RefusalCode::LARGE_STEP => Self::LargeValue(refusal.number),
            RefusalCode::LARGE_STEPS => Self::LargeValues(refusal.number),
            RefusalCode::MANY_STEP_UNDOS => Self::ManyUndos,
            RefusalCode::MANY_CHILDREN => Self::ManyChildren(refusal.number),
            RefusalCode::STEP_SOURCES => Self::Sources,
            RefusalCode::MANY_SIGNALS => Self::ManySignals,
            RefusalCode::NOT_PAUSED => Self::NotPaused,
            RefusalCode::UNFIT_REMEDY => Self::UnfitRemedy,
            RefusalCode::MEMBER_INPUT => Self::MemberInput,
            RefusalCode::FORMER_CHILD => Self::FormerChild(refusal.number),
            _ => return None,
        })
    }

    /// Refuses a value that is too large. The cluster would refuse a much larger one without naming this limit.
    #[doc(hidden)]
    pub fn check_value(value: &[u8]) -> Result<(), Self> {
        if value.len() > MAX_STEP_VALUE { Err(Self::LargeValue(value.len() as u64)) } else { Ok(()) }
    }

    pub(crate) fn code(self) -> Code {
        match self {
            Self::OtherKind | Self::SignalDiffers | Self::SignalLate | Self::NotPaused | Self::FormerChild(_) => {
                Code::Conflict
            }
            Self::Sources | Self::UnfitRemedy | Self::MemberInput => Code::Invalid,
            Self::ManySteps
            | Self::LargeValue(_)
            | Self::LargeValues(_)
            | Self::ManyUndos
            | Self::ManyChildren(_)
            | Self::ManySignals => Code::TooLarge,
        }
    }
}

/// The message about an exceeded limit also says how to stay within it, because the message also becomes the error of a
/// task, which has no hint.
impl fmt::Display for StepRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherKind => write!(f, "the task has a step of another kind with this name"),
            Self::SignalDiffers => write!(f, "the signal was sent before, with another value"),
            Self::SignalLate => write!(f, "the wait for the signal has timed out"),
            Self::ManySteps => {
                write!(
                    f,
                    "a task can have at most {MAX_TASK_STEPS} steps; let a long loop start over with `restart` \
                     (`tenure task resume --restart` runs every step again with new keys, and undoes nothing)"
                )
            }
            Self::LargeValue(bytes) => write!(
                f,
                "the value has {bytes} bytes, and a step or signal can have at most {} KiB; store it elsewhere and pass \
                 a reference",
                MAX_STEP_VALUE >> 10
            ),
            Self::LargeValues(bytes) => write!(
                f,
                "the values of the task's steps would have {bytes} bytes, and they can have at most {} MiB; store them \
                 elsewhere and pass references",
                MAX_STEP_VALUES >> 20
            ),
            Self::ManyUndos => {
                write!(
                    f,
                    "the steps of a task can have at most {MAX_UNDO} undo tasks; let one of them undo several steps, \
                     or start over with `restart`"
                )
            }
            Self::ManyChildren(count) => {
                write!(f, "a step can have at most {MAX_CHILDREN} children, not {count}; give each child several items")
            }
            Self::Sources => write!(f, "a wait needs 1 to {MAX_SOURCES} different names of events, and not its own"),
            Self::ManySignals => write!(
                f,
                "a task can have at most {MAX_QUEUED_SIGNALS} queued signals, with {} MiB together; send again when it \
                 has taken some",
                MAX_STEP_VALUES >> 20
            ),
            Self::NotPaused => write!(f, "the task is not paused"),
            Self::UnfitRemedy => write!(
                f,
                "the remedy does not fit the step: a value is for code or a received signal, and a rerun for a stored \
                 step without running children"
            ),
            Self::MemberInput => write!(f, "a child or a member of a job must keep its input"),
            Self::FormerChild(number) => write!(
                f,
                "child {number} of the replayed task has finished work, and the replay does not give the same child at \
                 that position; deploy code that gives the same children, or run all children again, with their \
                 finished work, by `tenure task resume TASK --step NAME --rerun`"
            ),
        }
    }
}

impl std::error::Error for StepRefusal {}

#[cfg(test)]
mod tests {
    use tenure_api::diagnostic::Diagnostic;
    use tenure_state::Refused;

    use super::*;
    use crate::error::Error;

    #[test]
    fn each_refusal_of_a_step_has_words_and_a_code() {
        for (refusal, code, words) in [
            (RefusalCode::STEP_KIND, Code::Conflict, "another kind"),
            (RefusalCode::SIGNAL_DIFFERS, Code::Conflict, "another value"),
            (RefusalCode::SIGNAL_LATE, Code::Conflict, "timed out"),
            (RefusalCode::MANY_STEPS, Code::TooLarge, "again with new keys, and undoes nothing"),
            (RefusalCode::LARGE_STEP, Code::TooLarge, "256 KiB"),
            (RefusalCode::LARGE_STEPS, Code::TooLarge, "4 MiB"),
            (RefusalCode::MANY_STEP_UNDOS, Code::TooLarge, "64 undo tasks"),
            (RefusalCode::MANY_CHILDREN, Code::TooLarge, "100000 children"),
            (RefusalCode::STEP_SOURCES, Code::Invalid, "1 to 64"),
            (RefusalCode::MANY_SIGNALS, Code::TooLarge, "1000 queued signals"),
            (RefusalCode::NOT_PAUSED, Code::Conflict, "not paused"),
            (RefusalCode::UNFIT_REMEDY, Code::Invalid, "does not fit"),
            (RefusalCode::MEMBER_INPUT, Code::Invalid, "keep its input"),
            (RefusalCode::FORMER_CHILD, Code::Conflict, "has finished work"),
            (RefusalCode::STEP_NAME, Code::Invalid, "1 to 128 bytes"),
            (RefusalCode::STEP_AFTER_UNDO, Code::Invalid, "undo task"),
            (RefusalCode::LONG_WAIT, Code::Invalid, "366 days"),
            (RefusalCode::WAITING_ONCE, Code::Invalid, "at most once"),
            (RefusalCode::DEEP_TREE, Code::Invalid, "16 levels"),
            (RefusalCode::JOB_OWNED, Code::Invalid, "children"),
        ] {
            let diagnostic = Diagnostic::from(Error::from(Refused::from(Refusal::new(refusal))));
            assert_eq!(diagnostic.code, code, "{refusal}");
            assert!(diagnostic.message.contains(words), "{}", diagnostic.message);
        }
    }
}
