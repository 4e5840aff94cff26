//! The steps of a task in their order, for `tenure task steps` and `tenure task get`.
//!
//! A signal can be sent before the task waits for it. It is then stored as a step that is not *reached* yet.

use jiff::Timestamp;
use serde_json::json;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::steps;
use tenure_api::text::{counted, listed, truncated};
use tenure_api::types::{Document, Step, StepChildren, StepKind, StepState, StepsQuery, Task};
use tenure_protocol::sorting::OrderBy as _;
use tenure_state::bounds::MAX_TASK_STEPS;

use super::signals::NamedTask;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, Paint, or_dash};
use crate::shell::times;
use crate::shell::value::cell;
use crate::tasks::past_tasks;

pub(crate) async fn list(task: &NamedTask, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let id = task.id(&cluster).await?;
    let steps = match read(&cluster, &id).await {
        Err(missing) if missing.code == Code::NotFound => return Err(explain_missing(&cluster, &id, missing).await),
        steps => steps?,
    };
    let mut list = output.list("steps", COLUMNS);
    list.page(&steps, |step| &step.name, |step| row(step, output));
    list.end(json!({}));
    Ok(())
}

/// Returns the error for a task without a record. If the history has the task, `task get` still shows it, so "no task"
/// would be misleading.
async fn explain_missing(cluster: &Cluster, id: &str, missing: Diagnostic) -> Diagnostic {
    if !past_tasks::is_in_history(cluster, id).await {
        return missing;
    }
    Diagnostic::new(Code::NotFound, format!("the steps of {id} have expired together with its record")).hint(format!(
        "`tenure task get {id}` shows the outcome from the history; to retain steps longer, use `tenure submit --keep`"
    ))
}

/// Reads the steps for the description of a task. A task without steps needs no request.
pub(crate) async fn of_task(
    cluster: &Cluster,
    task: &Task,
    output: &Output,
) -> Result<Vec<Document<Step>>, Diagnostic> {
    if task.step_count.is_none() || output.format() == Format::Name {
        return Ok(Vec::new());
    }
    match read(cluster, &task.id).await {
        // The task has expired since it was read.
        Err(error) if error.code == Code::NotFound => Ok(Vec::new()),
        steps => steps,
    }
}

/// Returns the lines about the last steps in the description of a task.
pub(crate) fn lines(task: &str, steps: &[Document<Step>], output: &Output) -> Vec<String> {
    if steps.is_empty() {
        return Vec::new();
    }
    let (earlier, last) = steps.split_at(steps.len().saturating_sub(SHOWN_MAX));
    let rows: Vec<Vec<String>> = last.iter().map(|step| row(step, output)).collect();
    let mut lines = vec![output.paint(Paint::Dim, "steps")];
    if !earlier.is_empty() {
        let more = format!("  ... {}; `tenure task steps {task}` shows all", counted(earlier.len(), "earlier step"));
        lines.push(output.paint(Paint::Dim, &more));
    }
    lines.extend(output.table_lines(COLUMNS, &rows).iter().map(|line| format!("  {line}")));
    lines
}

/// Returns the counts of the children of a step.
pub(super) fn progress(children: &StepChildren) -> String {
    let unsubmitted = children.total.saturating_sub(children.submitted);
    let others = [(children.failed, "failed"), (children.running, "running"), (unsubmitted, "not submitted")];
    let mut parts = vec![format!("{} of {} done", children.done, children.total)];
    parts.extend(others.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")));
    parts.join(", ")
}

async fn read(cluster: &Cluster, task: &str) -> Result<Vec<Document<Step>>, Diagnostic> {
    read_pages(cluster, task, None).await
}

pub(crate) async fn read_without_values(cluster: &Cluster, task: &str) -> Result<Vec<Document<Step>>, Diagnostic> {
    read_pages(cluster, task, Some(false)).await
}

/// Reads all steps of a task. The node sorts them by name, so none can be printed before the last page.
async fn read_pages(cluster: &Cluster, task: &str, values: Option<bool>) -> Result<Vec<Document<Step>>, Diagnostic> {
    let (mut all, mut after) = (Vec::new(), None);
    for _ in 0..MAX_TASK_STEPS {
        let query = StepsQuery { after, values, ..StepsQuery::default() };
        let page = cluster.call(steps::LIST.rows(), task, &query).await?;
        all.extend(page.steps);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    all.order_by_key(|step: &Document<Step>| sort_key(step));
    Ok(all)
}

/// Returns the sort key of a step on the timeline: the time at which its task has passed it.
///
/// The step's number is unsuitable, because an early signal has a lower number than the steps before its wait. The
/// start time alone is also unsuitable, because it is computed from the end time and is too early after a failover. So
/// the key has the later of the two times. Steps that are not reached come last.
fn sort_key(step: &Step) -> (bool, Option<Timestamp>, u32) {
    let dates = step.began_at.iter().chain(&step.ended_at).filter_map(|date| date.parse::<Timestamp>().ok());
    (!step.is_reached, dates.max(), step.number)
}

fn row(step: &Step, output: &Output) -> Vec<String> {
    let paint = match step.state {
        StepState::Done | StepState::Elapsed => Paint::Good,
        StepState::Failed => Paint::Bad,
        _ => Paint::Head,
    };
    vec![
        step.name.clone(),
        step.kind.to_string(),
        output.paint(paint, step.state.as_str()),
        or_dash(step.began_at.as_ref()),
        or_dash(step.took_ms.map(times::rounded)),
        detail(step, if output.format() == Format::Wide { WIDE_TEXT_MAX } else { TEXT_MAX }),
    ]
}

/// Returns the facts about a step that have no column, with at most `text_max` bytes of its value or its error.
fn detail(step: &Step, text_max: usize) -> String {
    let value = step.output.as_deref().map(|text| text.trim_end_matches('\n')).filter(|text| !text.is_empty());
    let value = value.map(|text| cell(Some(truncated(text, text_max).as_str()), step.output_encoding.as_ref()));
    let has_timed_out = step.kind == StepKind::Signal && step.state == StepState::Elapsed;
    let undo_failure = if step.has_failed_undo { " has failed or was cancelled" } else { "" };
    let undo_task = step.undone_by.as_ref().map(|task| format!("undo task {task}{undo_failure}"));
    // A wait for the first of several signals or steps lists them in `of`, and names the `winner` once it has one.
    let sources = (!step.of.is_empty()).then(|| format!("first of {}", truncated(&listed(&step.of), text_max)));
    let winner = step.winner.as_ref().map(|winner| format!("`{winner}` came first"));
    let taken_by = step.taken_by.as_ref().map(|wait| format!("taken by `{wait}`"));
    let is_pending = step.state == StepState::Pending;
    let last_error = step.last_error.as_deref().filter(|_| is_pending);

    let optional_parts = [
        winner.or(sources),
        value,
        step.tries.map(|tries| format!("try {}", tries.saturating_add(1))),
        step.error.as_deref().or(last_error).map(|error| truncated(error, text_max)),
        step.children.as_ref().map(|children| format!("{}; job {}", progress(children), children.job)),
        step.until.as_ref().filter(|_| is_pending).map(|date| format!("until {date}")),
        has_timed_out.then(|| "timed out".to_owned()),
        taken_by.or_else(|| (!step.is_reached).then(|| "not reached".to_owned())),
        undo_task.or_else(|| step.has_undo.then(|| "with undo".to_owned())),
    ];
    let parts: Vec<String> = optional_parts.into_iter().flatten().collect();
    or_dash((!parts.is_empty()).then(|| parts.join("; ")))
}

const COLUMNS: &[&str] = &["STEP", "KIND", "STATE", "BEGAN", "DURATION", "DETAIL"];

/// Maximum number of steps in the description of a task.
const SHOWN_MAX: usize = 20;

/// Maximum length of a value or an error, in bytes.
const TEXT_MAX: usize = 60;

/// Maximum length of a value or an error in the format `wide`, in bytes.
const WIDE_TEXT_MAX: usize = 1_000;

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::shell::output::Color;

    fn step(mut fields: Value) -> Document<Step> {
        fields.as_object_mut().unwrap().entry("is_reached").or_insert(Value::Bool(true));
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn the_detail_has_the_outcome_the_wait_and_the_undo() {
        let children = json!({ "job": "order/t1/2", "total": 9, "submitted": 8, "done": 3, "failed": 1, "running": 2 });
        for (fields, expected) in [
            (json!({ "output": "a\nb\n", "has_undo": true }), r"a\nb; with undo"),
            (json!({ "output": "/w==", "output_encoding": "base64" }), "base64:/w=="),
            (json!({ "output": "" }), "-"),
            (json!({ "of": ["a", "b"] }), "first of `a`, `b`"),
            (json!({ "of": ["a", "b"], "winner": "b", "output": "1" }), "`b` came first; 1"),
            (json!({ "taken_by": "a", "is_reached": false }), "taken by `a`"),
            (json!({ "state": "pending", "tries": 2, "last_error": "busy" }), "try 3; busy"),
            (json!({ "undone_by": "t9", "has_failed_undo": true }), "undo task t9 has failed or was cancelled"),
            (json!({ "error": "no such card", "has_undo": true, "undone_by": "t9" }), "no such ...; undo task t9"),
            (json!({ "kind": "sleep", "state": "pending", "until": "DATE" }), "until DATE"),
            (json!({ "kind": "signal", "state": "elapsed", "until": "DATE" }), "timed out"),
            (json!({ "kind": "signal", "output": "1", "is_reached": false }), "1; not reached"),
            (json!({ "children": children }), "3 of 9 done, 1 failed, 2 running, 1 not submitted; job order/t1/2"),
        ] {
            assert_eq!(detail(&step(fields), 8), expected);
        }
    }

    #[test]
    fn an_early_signal_stands_where_the_task_has_reached_it() {
        let steps = [
            step(json!({ "number": 3, "began_at": "2026-12-24T12:00:00Z" })),
            step(json!({ "number": 2, "began_at": "2026-12-24T12:00:00.5Z", "ended_at": "2026-12-24T11:00:00Z" })),
            step(json!({ "number": 1, "is_reached": false })),
        ];
        assert!(steps.is_sorted_by_key(|step| sort_key(step)));
    }

    #[test]
    fn a_long_timeline_is_cut_and_names_the_verb_for_all() {
        let output = Output::new(Format::Table, Color::Never, false, false);
        let steps: Vec<_> = (1..=23).map(|number| step(json!({ "name": format!("s{number}") }))).collect();
        let shown = lines("t1", &steps, &output);
        assert_eq!(shown[1], "  ... 3 earlier steps; `tenure task steps t1` shows all");
        assert!(shown.len() == SHOWN_MAX + 3 && shown[3].starts_with("  s4 "), "{shown:?}");
        assert!(lines("t1", &[], &output).is_empty());
    }
}
