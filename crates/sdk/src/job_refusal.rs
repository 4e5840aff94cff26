//! The refusals of requests that do not fit the present state of a job.

use tenure_state::{Refusal, RefusalCode};

/// The reason why a job has refused a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JobRefusal {
    /// The job was replaced: the job that has this name has a different id.
    #[error("the job was removed, and another one has its name")]
    Replaced,
    /// The job was created with another signature, which stands for its command and its options.
    #[error("the job exists with another command or other options: its signature differs")]
    OtherSignature,
    /// The job already has a task with this number, but with a different task type or input.
    #[error("the input has changed: task {0} differs from the one that the job has")]
    OtherTask(u64),
    /// The job has or expects this number of tasks, and the request has more or fewer.
    #[error("the input is longer or shorter than the job's input, whose number of tasks is {0}")]
    OtherTotal(u64),
    /// The next task of the job has this number, and the request begins with another one.
    #[error("the next task of the job must have the number {0}")]
    Gap(u64),
    /// The job was cancelled before it was closed.
    #[error("the job was cancelled before it had all its tasks")]
    Cancelled,
    /// The request can succeed as soon as a stop or a removal is complete.
    #[error("tasks of a job are still being stopped or removed")]
    Busy,
    /// The job was created to wait for other jobs than these, or for none.
    #[error("the job exists, and was not created to wait for the same jobs")]
    OtherDependencies,
    /// The job had all its tasks and had finished before this handle began to add them.
    #[error("the job has already finished")]
    Finished,
}

impl JobRefusal {
    /// Returns the meaning of a refusal of the cluster, if it is one of these.
    pub(crate) fn of(refusal: &Refusal) -> Option<Self> {
        Some(match refusal.code {
            RefusalCode::JOB_REPLACED => Self::Replaced,
            RefusalCode::JOB_SIGNATURE => Self::OtherSignature,
            RefusalCode::JOB_MEMBER_DIFFERS => Self::OtherTask(refusal.number),
            RefusalCode::JOB_TOTAL => Self::OtherTotal(refusal.number),
            RefusalCode::JOB_GAP => Self::Gap(refusal.number),
            RefusalCode::JOB_CANCELLED => Self::Cancelled,
            RefusalCode::JOB_BUSY => Self::Busy,
            RefusalCode::OTHER_JOB_DEPENDENCIES => Self::OtherDependencies,
            _ => return None,
        })
    }

    pub(crate) fn hint(self) -> &'static str {
        match self {
            Self::Replaced => "`tenure job get NAME` shows the new job",
            Self::OtherSignature | Self::OtherTask(_) | Self::OtherTotal(_) | Self::OtherDependencies => {
                "to continue the job, repeat it unchanged; otherwise choose another name"
            }
            Self::Gap(_) => "add the tasks in their order, one request after the other",
            Self::Cancelled => "`tenure job retry NAME` opens it again, and `tenure job rm NAME` frees its name",
            Self::Finished => "read its results, or remove it to run it again",
            Self::Busy => "try again in a few seconds",
        }
    }
}
