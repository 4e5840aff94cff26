//! An input line of `tenure map` whose task has ended, with its output.
//!
//! `tenure map` submits one task for each line. `EndedLine` extracts from the finished task all that is needed to print
//! the line's output, to explain a failure, and to decide if the line must run again.

use serde::de::IgnoredAny;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::migration::failure_of_command;
use tenure_api::types::{self, ReleaseCause, TaskEvent, TaskEventKind, TaskState};
use tenure_sdk::handler::exec;

use super::work::SubmittedLine;
use crate::tasks::history;
use crate::tasks::outputs::{CommandOutput, OutputError};

/// A line whose task has ended.
#[derive(Debug, Default)]
pub(super) struct EndedLine {
    pub(super) task: SubmittedLine,
    /// The state of its task. A line that was refused has no task, and keeps the default value.
    pub(super) state: TaskState,
    pub(super) attempts: u32,
    /// True if an attempt failed or timed out, and another attempt followed.
    pub(super) was_retried: bool,
    /// True if an attempt was taken back from a worker that died or stopped, and another attempt followed.
    pub(super) was_interrupted: bool,
    /// The output of the command, also if the command failed.
    pub(super) output: CommandOutput,
    /// True if the output is the result of a task type other than `exec`. It is printed with a final newline.
    pub(super) is_value: bool,
    /// True if `--results` has saved the output of this line of a job, maybe in another directory.
    pub(super) is_delivered: bool,
    /// The warning of the worker about the result.
    pub(super) warning: Option<String>,
    /// The reason why the line has no result, or `None` if it has succeeded.
    pub(super) failure: Option<String>,
    /// True if the task has failed, and its input was the line itself, which is not JSON. Its handler may have expected
    /// JSON.
    pub(super) may_need_json: bool,
    /// True if the command could not start because its node cannot use the working directory.
    pub(super) lacks_directory: bool,
    /// The reason why the output cannot be delivered whole.
    pub(super) lack: Option<String>,
    /// True if that reason is that no node has the output.
    pub(super) is_missing: bool,
    /// Number of times that the line was run again because its output was missing.
    pub(super) remakes: u32,
}

impl EndedLine {
    pub(super) fn new(task: SubmittedLine, view: &types::Task) -> Self {
        let is_done = view.state == TaskState::Done;
        let failure = (!is_done).then(|| match &view.message {
            Some(message) => format!("{}: {message}", view.state),
            None => view.state.to_string(),
        });
        let text = &task.line.text;
        // The input of a task is either the line's text itself, or was built from it, for example from its fields. For
        // a line of a job, the input is not known here, so the task's summary of its input is compared instead.
        let is_raw_line = task.line.payload == *text || (view.line_text.is_some() && view.line_text == view.summary);
        let may_need_json = view.state == TaskState::Failed
            && view.kind != exec::KIND
            && is_raw_line
            && serde_json::from_slice::<IgnoredAny>(text).is_err();
        // The events of all attempts before the last one.
        let earlier = || view.history.iter().filter(|event| (1..view.attempts).contains(&event.attempt));
        Self {
            task,
            was_retried: earlier().any(is_failure),
            was_interrupted: earlier().any(is_interruption),
            lacks_directory: view.kind == exec::KIND
                && failure_of_command(view) == Some(types::FailureCause::NoDirectory),
            state: view.state.clone(),
            may_need_json,
            attempts: history::tries(view),
            output: CommandOutput::of(view),
            is_value: is_done && view.kind != exec::KIND,
            is_delivered: view.is_delivered,
            warning: view.warning.clone(),
            failure,
            ..Self::default()
        }
    }

    /// Returns true if the line may run again to recreate ("remake") a missing output.
    pub(super) fn may_be_remade(&self) -> bool {
        self.failure.is_none() && !self.is_delivered && self.remakes < REMAKES_MAX
    }

    /// Records the outcome of fetching or printing the output. If only this line's output is missing or incomplete, the
    /// reason goes into `lack`. Any other error concerns the whole invocation, and is returned.
    pub(super) fn note(&mut self, transfer: Result<(), OutputError>) -> Result<(), Diagnostic> {
        self.is_missing |= matches!(transfer, Err(OutputError::Missing(_)));
        match transfer {
            Ok(()) => {}
            // A worker that cannot store an output fails the task, and its message gives the reason.
            Err(OutputError::Incomplete(_)) if self.failure.is_some() && self.output.check_whole().is_err() => {}
            Err(OutputError::Missing(why)) if self.is_delivered => {
                self.lack = Some(format!("{}; it was saved earlier with --results", why.message));
            }
            Err(OutputError::Missing(why) | OutputError::Damaged(why) | OutputError::Incomplete(why)) => {
                self.lack = Some(why.message)
            }
            Err(OutputError::Other(error)) => return Err(error),
        }
        Ok(())
    }
}

/// Returns true if an event ends an attempt that has failed or exceeded its time limit.
fn is_failure(event: &TaskEvent) -> bool {
    event.event == TaskEventKind::Failed || event.cause == Some(ReleaseCause::TimedOut)
}

/// Returns true if an event ends an attempt that may have started, but has not failed.
fn is_interruption(event: &TaskEvent) -> bool {
    event.event == TaskEventKind::Released && !is_failure(event) && event.cause != Some(ReleaseCause::HandedBack)
}

/// Maximum number of further runs for a missing output. A node may lose every file that it writes.
const REMAKES_MAX: u32 = 2;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tasks::map::input::InputItem;

    #[test]
    fn only_a_plain_line_that_was_the_input_may_need_json() {
        let view = types::Task { kind: "resize".into(), state: TaskState::Failed, ..types::Task::default() };
        for (text, payload, may_need) in
            [("cat.jpg", "cat.jpg", true), ("7", "7", false), ("a,b", r#"["a","b"]"#, false)]
        {
            let line = InputItem { text: text.into(), payload: payload.into(), ..InputItem::default() };
            assert_eq!(
                EndedLine::new(SubmittedLine { line, id: "t1".into() }, &view).may_need_json,
                may_need,
                "{text}"
            );
        }
    }

    #[test]
    fn the_history_tells_a_retry_from_an_interruption() {
        use TaskEventKind::{Failed, Released};
        for (event, cause, expected) in [
            (Failed, None, (true, false)),
            (Released, Some(ReleaseCause::TimedOut), (true, false)),
            (Released, Some(ReleaseCause::Evidence), (false, true)),
            (Released, Some(ReleaseCause::HandedBack), (false, false)),
        ] {
            let first = TaskEvent { attempt: 1, event, cause, ..TaskEvent::default() };
            // The failure of the last attempt has caused no further run.
            let last = TaskEvent { attempt: 2, event: Failed, ..TaskEvent::default() };
            let view = types::Task { attempts: 2, history: vec![first, last], ..types::Task::default() };
            let ended = EndedLine::new(SubmittedLine::default(), &view);
            assert_eq!((ended.was_retried, ended.was_interrupted), expected);
        }
    }

    #[test]
    fn the_cut_output_of_a_failed_line_is_not_reported_as_a_second_fault() {
        let stdout = "[tenure: the first 9 bytes of stdout are missing here, the last 3 follow]\nend";
        let result = serde_json::json!({ "stdout": stdout, "stderr": "" }).to_string();
        for failure in [None, Some("failed: cannot store stdout".to_owned())] {
            let output = CommandOutput::parse("t1", result.as_bytes()).unwrap();
            let mut ended = EndedLine { output, failure, ..EndedLine::default() };
            ended.note(ended.output.check_whole()).unwrap();
            assert_eq!(ended.lack.is_some(), ended.failure.is_none());
        }
    }
}
