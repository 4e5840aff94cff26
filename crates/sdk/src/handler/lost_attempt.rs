//! The previous attempt of a task, for the handler of the next one.
//!
//! A handler that runs again often has to clean up or resume, so it asks how its predecessor has ended. A *lost*
//! attempt here may also be one that has failed. An attempt that was *handed back* never began.
//!
//! The end of the previous attempt is read from the history in the task's record. An attempt that was suspended at a
//! step has no history line for its end, and does not count as lost.

use std::time::Duration;

use bytes::Bytes;
use tenure_api::types::{PreviousAttempt, PreviousEnd};
use tenure_protocol::NodeId;
use tenure_state::{HistoryEvent, HistoryLine, ReleaseCause, TaskView};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;
use crate::handler::task_cx::{TaskCx, TaskCxInternals as _};

/// A description of an attempt that ended without a result. The next attempt can use it to clean up or to resume.
///
/// ```no_run
/// use tenure::prelude::*;
/// use tenure::AttemptEnd;
///
/// #[task]
/// async fn import(cx: &TaskCx, file: String) -> Result<(), TaskError> {
///     if let Some(previous) = cx.previous().await {
///         match previous.end {
///             AttemptEnd::Failed(why) => println!("attempt {} has failed: {why}", previous.number),
///             _ => println!("attempt {} was lost, and may have imported a part of {file}", previous.number),
///         }
///     }
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostAttempt {
    /// The number of the attempt, counted from one.
    pub number: u32,
    /// The number of earlier attempts that were handed back before they began, or were suspended at a step. For a task
    /// with steps, this includes attempts that have been removed from the task's history.
    pub skipped: u32,
    /// The node that ran the attempt, if it is known.
    pub node: Option<NodeId>,
    /// The reason why the attempt ended.
    pub end: AttemptEnd,
    /// The last checkpoint of the task, if there is one.
    pub checkpoint: Option<Bytes>,
}

/// The reason why an attempt ended without a result.
///
/// ```
/// use tenure::AttemptEnd;
///
/// fn describe(end: &AttemptEnd) -> &str {
///     match end {
///         AttemptEnd::Failed(why) => why,
///         _ => "it was lost",
///     }
/// }
/// # assert_eq!(describe(&AttemptEnd::Unknown), "it was lost");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AttemptEnd {
    /// The attempt failed with this message. Only up to 256 bytes of the message are stored.
    Failed(String),
    /// The cluster revoked the attempt for this reason.
    TakenBack(ReleaseCause),
    /// The reason is unknown, because the cluster did not respond in time or has removed this part of the history.
    Unknown,
}

impl LostAttempt {
    /// Finds the last attempt that may have begun before the attempt `current`. Returns `None` if there was certainly
    /// none, or if it was suspended.
    fn before(current: u32, history: &[HistoryLine], has_steps: bool) -> Option<Self> {
        let earlier = || history.iter().rev().filter(|line| (1..current).contains(&line.attempt));

        // Find the newest line about an attempt that may have begun. Either the line records the attempt's end, or it
        // is an *open grant*: the assignment of an attempt that has no other line, and so was suspended.
        let Some(last) = earlier().find(|line| recorded_end(line).is_some() || line.is_open_grant(history)) else {
            // The history has no such attempt. That proves nothing if its oldest lines have been removed.
            let is_complete = history.first().is_some_and(|line| line.attempt <= 1);
            return (!is_complete).then(|| Self::unknown(current - 1, has_steps));
        };
        // An open grant has no recorded end, so `?` returns `None` for a suspended attempt.
        let (number, end) = (last.attempt, recorded_end(last)?);
        let node = history.iter().find_map(|line| match line.what {
            HistoryEvent::Assigned(node) if line.attempt == number => Some(node),
            _ => None,
        });

        // Count the earlier attempts that have neither failed nor been lost. A task may pause before it has stored a
        // step, so an open grant also shows that there were suspensions.
        let older_lines = earlier().filter(|line| line.attempt < number);
        let may_have_been_suspended = has_steps || earlier().any(|line| line.is_open_grant(history));
        let skipped = if may_have_been_suspended {
            // A suspension writes no line, so count all attempts without a recorded end.
            (number - 1).saturating_sub(older_lines.filter_map(recorded_end).count() as u32)
        } else {
            older_lines.filter(|line| line.what == HistoryEvent::Released(ReleaseCause::HandedBack)).count() as u32
        };
        Some(Self { number, skipped, node, end, checkpoint: None })
    }

    /// Returns an attempt about which only its number is known.
    fn unknown(number: u32, has_steps: bool) -> Self {
        // In a task with steps, any earlier attempt may have been suspended.
        let skipped = if has_steps { number - 1 } else { 0 };
        Self { number, skipped, node: None, end: AttemptEnd::Unknown, checkpoint: None }
    }
}

/// Returns the end of an attempt that this history line records, unless the attempt certainly never began.
fn recorded_end(line: &HistoryLine) -> Option<AttemptEnd> {
    match &line.what {
        HistoryEvent::Failed(message) => Some(AttemptEnd::Failed(message.clone())),
        HistoryEvent::Released(ReleaseCause::HandedBack) => None,
        HistoryEvent::Released(cause) => Some(AttemptEnd::TakenBack(*cause)),
        _ => None,
    }
}

impl From<&LostAttempt> for PreviousAttempt {
    fn from(lost: &LostAttempt) -> Self {
        let (end, message) = match &lost.end {
            AttemptEnd::Failed(message) => (PreviousEnd::Failed, Some(message.clone())),
            AttemptEnd::TakenBack(cause) => (
                match cause {
                    ReleaseCause::Evidence => PreviousEnd::Evidence,
                    ReleaseCause::SessionEnded => PreviousEnd::SessionEnded,
                    ReleaseCause::NotHeld => PreviousEnd::NotHeld,
                    ReleaseCause::TimedOut => PreviousEnd::TimedOut,
                    ReleaseCause::HandedBack => PreviousEnd::HandedBack,
                },
                None,
            ),
            AttemptEnd::Unknown => (PreviousEnd::Unknown, None),
        };
        Self { number: lost.number, skipped: lost.skipped, node: lost.node.map(|node| node.to_string()), end, message }
    }
}

impl TaskCx {
    /// Returns the previous attempt of this task, if an earlier attempt may have begun. Call this method from a
    /// [`#[task]`](attr.task.html) function or a [`RawHandler`](crate::handler::task::RawHandler). A
    /// [`TaskHandler`](crate::handler::task::TaskHandler) receives the same information in
    /// [`TaskHandler::recover`](crate::handler::task::TaskHandler::recover).
    ///
    /// If the cluster does not respond within two seconds, the attempt is returned with [`AttemptEnd::Unknown`]. That
    /// timeout does not apply to the checkpoint: the call waits until the checkpoint has been read or the current
    /// attempt ends.
    ///
    /// Returns `None` if the task is resuming after a wait or a pause at a [step](Self::step). To tell this case from a
    /// failure, a task with steps always waits until the cluster responds.
    pub async fn previous(&self) -> Option<LostAttempt> {
        past_of(self).await.0
    }

    /// Reads the task with its history. For a task with steps, this retries until the cluster responds.
    async fn read_view(&self, client: &Client) -> Result<TaskView, Error> {
        loop {
            match client.wait(self.task(), Duration::ZERO).await {
                Err(error) if self.has_steps() && error.is_retryable() => {}
                view => return view,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Reads the checkpoint, however long that takes. An attempt that began without it would overwrite it.
    async fn await_checkpoint(&self, client: &Client) -> Option<Bytes> {
        loop {
            match self.stored_checkpoint(client).await {
                Ok(checkpoint) => return checkpoint,
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }
}

/// Returns [`TaskCx::previous`] and the last checkpoint. The checkpoint is returned separately, because there is no
/// previous attempt after a suspension.
pub async fn past_of(cx: &TaskCx) -> (Option<LostAttempt>, Option<Bytes>) {
    let current = cx.attempt().number;
    if current <= 1 {
        return (None, None);
    }
    let client = cx.client().clone().timeout(TIMEOUT);
    let (view, checkpoint) = tokio::join!(cx.read_view(&client), cx.await_checkpoint(&client));
    let lost = match view {
        Ok(view) => LostAttempt::before(current, &view.history, cx.has_steps()),
        Err(_) => Some(LostAttempt::unknown(current - 1, cx.has_steps())),
    };
    (lost.map(|lost| LostAttempt { checkpoint: checkpoint.clone(), ..lost }), checkpoint)
}

/// Time limit for reading the previous attempt.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Pause before a read is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use tenure_protocol::{ClusterTime, Fence};

    use super::*;

    fn line(attempt: u32, what: HistoryEvent) -> HistoryLine {
        HistoryLine { at: ClusterTime(0), attempt, what }
    }

    #[test]
    fn the_last_attempt_that_may_have_begun_is_found() {
        let handed_back = || HistoryEvent::Released(ReleaseCause::HandedBack);
        let history = [
            line(1, HistoryEvent::Assigned(NodeId(1))),
            line(1, handed_back()),
            line(2, HistoryEvent::Assigned(NodeId(2))),
            line(2, HistoryEvent::Failed("no".into())),
            line(3, HistoryEvent::Assigned(NodeId(3))),
            line(3, HistoryEvent::Released(ReleaseCause::Evidence)),
            line(4, HistoryEvent::Assigned(NodeId(4))),
            line(3, HistoryEvent::LateResultRefused(Fence(1))),
            line(4, handed_back()),
            line(5, HistoryEvent::Assigned(NodeId(5))),
        ];
        let lost = |number, end| {
            Some(LostAttempt { number, skipped: 1, node: Some(NodeId(number.into())), end, checkpoint: None })
        };
        let taken_back = AttemptEnd::TakenBack(ReleaseCause::Evidence);
        assert_eq!(LostAttempt::before(2, &history[..3], false), None);
        assert_eq!(LostAttempt::before(3, &history[..5], false), lost(2, AttemptEnd::Failed("no".into())));
        assert_eq!(LostAttempt::before(4, &history[..8], false), lost(3, taken_back.clone()));
        assert_eq!(LostAttempt::before(5, &history, false), lost(3, taken_back));
        assert_eq!(LostAttempt::before(5, &history[8..], false), Some(LostAttempt::unknown(4, false)));
    }

    #[test]
    fn a_suspended_attempt_is_neither_lost_nor_counted() {
        let assigned = |attempt| line(attempt, HistoryEvent::Assigned(NodeId(1)));
        let history = [
            assigned(101),
            assigned(102),
            line(102, HistoryEvent::Failed("no".into())),
            assigned(103),
            assigned(104),
            line(104, HistoryEvent::Released(ReleaseCause::HandedBack)),
            assigned(105),
            line(105, HistoryEvent::Released(ReleaseCause::Evidence)),
            assigned(106),
        ];
        let counted = |current, lines: &[HistoryLine]| {
            LostAttempt::before(current, lines, true).map(|lost| (lost.number, lost.number - lost.skipped))
        };
        assert_eq!(counted(102, &history[..2]), None);
        assert_eq!(counted(103, &history[..4]), Some((102, 1)));
        assert_eq!(counted(104, &history[..5]), None);
        assert_eq!(counted(105, &history[..7]), None);
        assert_eq!(counted(106, &history), Some((105, 2)));
        assert_eq!(counted(106, &history[7..]), Some((105, 1)));
    }
}
