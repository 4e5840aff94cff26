//! Describes why an unfinished workflow has no running attempt: it sleeps, is paused or is closing.
//!
//! A workflow *sleeps* while it waits for a step, such as a timer, a signal or its children. `Task::waits_for` is that
//! step. It is *paused* if the worker's code cannot continue its steps. It is *closing* while its children stop and its
//! undo tasks run. Both functions return `None` for a task in none of these conditions.

use tenure_api::text::{listed, quoted};
use tenure_api::types::{Step, StepKind, StepPause, Task};

use super::timeline;

/// Returns the condition of such a task in a few words.
pub(crate) fn summary(task: &Task) -> Option<String> {
    let closing = || task.is_closing.then(|| "is closing".to_owned());
    let others = &task.also_waits_for;
    let also = if others.is_empty() { String::new() } else { format!(" (and waits for {})", listed(others)) };
    task.waits_for
        .as_deref()
        .map(|step| describe_sleep(step) + &also)
        .or_else(|| task.pause.as_ref().map(describe_pause))
        .or_else(closing)
}

/// Returns the [`summary`], followed by what will end this condition.
pub(crate) fn description(task: &Task) -> Option<String> {
    let advice = match task.waits_for.as_deref() {
        // The step is a race, and `of` names the signals and steps that can end it.
        Some(step) if !step.of.is_empty() => {
            format!("; `tenure task signal {} NAME VALUE --queue` sends a signal", task.id)
        }
        Some(step) if step.kind == StepKind::Signal => {
            format!("; `tenure task signal {} {} VALUE` sends it", task.id, quoted(&step.name))
        }
        Some(_) => String::new(),
        None if task.is_closing => ": its children stop, and then the undo tasks of its steps run".to_owned(),
        None if task.pause.as_ref()?.needs_resume => format!("; it waits for `tenure task resume {}`", task.id),
        None => format!(
            "; it tries again within a minute, or when you run `tenure task resume {}`; this does not count as a retry",
            task.id
        ),
    };
    Some(summary(task)? + &advice)
}

/// Describes the step for which a sleeping task waits.
fn describe_sleep(step: &Step) -> String {
    let name = &step.name;
    match (&step.children, &step.until) {
        (Some(children), _) => format!("sleeps until the children of `{name}` end: {}", timeline::progress(children)),
        // The step waits for the first of several events, which `of` names.
        _ if !step.of.is_empty() => format!("sleeps at `{name}` until the first of {}", listed(&step.of)),
        _ if step.kind == StepKind::Signal => format!("sleeps until the signal `{name}`"),
        // The step has failed, and waits for its retry.
        (None, Some(date)) if step.is_resting => format!("tries `{name}` again at {date}"),
        (None, Some(date)) => format!("sleeps at `{name}` until {date}"),
        (None, None) => format!("sleeps at `{name}`"),
    }
}

fn describe_pause(pause: &StepPause) -> String {
    let StepPause { step, why, .. } = pause;
    if step.is_empty() { format!("pauses: {why}") } else { format!("pauses at `{step}`: {why}") }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn task(fields: Value) -> Task {
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn a_task_says_what_it_waits_for() {
        let children = json!({ "name": "pack", "children": { "total": 2, "submitted": 2, "done": 1 } });
        for (fields, expected) in [
            (json!({ "waits_for": { "name": "rest", "until": "DATE" } }), "sleeps at `rest` until DATE"),
            (json!({ "waits_for": { "name": "a", "of": ["b", "c"] } }), "sleeps at `a` until the first of `b`, `c`"),
            (json!({ "waits_for": { "name": "a", "until": "DATE", "is_resting": true } }), "tries `a` again at DATE"),
            (json!({ "waits_for": { "name": "a" }, "also_waits_for": ["b"] }), "sleeps at `a` (and waits for `b`)"),
            (json!({ "waits_for": children }), "sleeps until the children of `pack` end: 1 of 2 done"),
            (json!({ "pause": { "step": "pay", "why": "no JSON" } }), "pauses at `pay`: no JSON"),
            (json!({ "pause": { "step": "", "why": "no JSON" } }), "pauses: no JSON"),
            (json!({ "is_closing": true }), "is closing"),
        ] {
            assert_eq!(summary(&task(fields)).unwrap(), expected);
        }
        assert_eq!(description(&Task::default()), None);
    }

    #[test]
    fn the_command_for_a_signal_can_be_pasted() {
        let waiting = task(json!({ "id": "t1", "waits_for": { "name": "a b", "kind": "signal", "until": "DATE" } }));
        let expected = "sleeps until the signal `a b`; `tenure task signal t1 'a b' VALUE` sends it";
        assert_eq!(description(&waiting).unwrap(), expected);
    }
}
