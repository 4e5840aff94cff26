//! `tenure explain`: says why a task waits, and why it ran more than once.

use tenure_api::diagnostic::Diagnostic;
use tenure_api::tasks::task;
use tenure_api::types::Explanation;

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, Paint};
use crate::tasks::states;
use crate::tasks::task::budget_in_words;
use crate::tasks::task_name::TaskName;

pub(crate) async fn run(task: TaskName, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    let task = task.id(&cluster).await?;
    let explained = cluster.fetch(task::EXPLAIN.document().at(&task)).await?;
    let (output, explanation) = (&frame.output, &explained.explanation);
    match output.format() {
        Format::Json | Format::Jsonl => output.json(&explained),
        Format::Name => explanation.reasons.iter().for_each(|reason| output.line(reason.code.as_str())),
        Format::Table | Format::Wide => lines(explanation, output).iter().for_each(|line| output.line(line)),
    }
    Ok(Exit::OK)
}

/// Returns an explanation as people read it.
pub(crate) fn lines(explanation: &Explanation, output: &Output) -> Vec<String> {
    let Explanation { id, kind, tenant, state, reasons, repeats, budget, .. } = explanation;
    let tenant = tenant.as_ref().map(|tenant| format!("  tenant {tenant}")).unwrap_or_default();
    let mut lines = vec![format!("{id}  {kind}  {}{tenant}", states::word(state))];
    lines.extend(reasons.iter().map(|reason| format!("  {}", reason.text)));
    if !repeats.is_empty() {
        lines.push(output.paint(Paint::Dim, "attempts without a result"));
        lines.extend(repeats.iter().map(|reason| format!("  {}", reason.text)));
    }
    if let Some(budget) = budget {
        lines.push(budget_in_words(budget, None));
    }
    lines
}
