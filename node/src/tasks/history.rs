//! The facts of commands in the task history.

use bytes::Bytes;
use tenure_api::types::Schedule;
use tenure_protocol::task_history::EndedTask;
use tenure_sdk::handler::exec::{self, ExecPayload, Report};
use tenure_state::TaskStage;

/// Replaces the input of a command with its command line, and its report with its exit code and stderr. The environment
/// and stdin are left out, because they may hold secrets.
pub(crate) fn interpret(EndedTask { task, output }: &mut EndedTask) {
    if task.kind == exec::KIND {
        let line = |order: ExecPayload| Schedule::command_line(order.command.iter().map(|word| &word.0));
        task.input = Bytes::from(serde_json::from_slice(&task.input).map(line).unwrap_or_default());
        task.exit_code = (task.stage == TaskStage::Done).then_some(0);
    }
    // `tenure worker exec` reports a failure in the same form, for any kind.
    if !output.is_empty()
        && let Some(report) = Report::parse(output)
    {
        (task.exit_code, *output) = (report.exit_code, report.stderr.into());
    }
}
