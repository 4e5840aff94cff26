//! The settings that all tasks of one `tenure map` share, such as retries and the retention period.
//!
//! A *run* is one invocation of `tenure map`, which submits one task for each line of its input. Before it submits the
//! first line, it fills in its own defaults here, and checks the result once.

use std::num::NonZeroU32;
use std::time::Duration;

use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::{Delivery, NewTask, millis};
use tenure_sdk::error::Error;
use tenure_sdk::handler::exec;

use crate::shell::output::Output;

/// Completes and checks the settings that the user has chosen.
pub(super) fn settings(mut task: NewTask, output: &Output) -> Result<NewTask, Diagnostic> {
    // Only commands get these defaults. For any other task type, they would override the defaults that its worker has
    // declared.
    if task.kind == exec::KIND {
        task.retries = task.retries.or(Some(if may_run_twice(&task) { RETRIES } else { 0 }));
        task.backoff_ms.get_or_insert(BACKOFF_MS);
    }
    check(&task)?;
    if task.keep_ms.is_some_and(|keep| keep < millis(KEEP_MIN)) {
        output.note(format!("--keep is raised to {KEEP_MIN:?}, so that no result expires during a failover"));
        task.keep_ms = Some(millis(KEEP_MIN));
    }
    Ok(task)
}

/// Parses the value of `--jobs`.
pub(super) fn at_a_time(text: &str) -> Result<NonZeroU32, &'static str> {
    text.parse()
        .map_err(|_| "use a number of at least 1; to start no further task of a job, use `tenure job pause NAME`")
}

/// Returns true if an invocation may repeat a line whose result or output is lost.
pub(super) fn may_run_twice(task: &NewTask) -> bool {
    task.delivery != Some(Delivery::AtMostOnce)
}

/// Refuses settings that a node would refuse for every line. Otherwise the invocation would report the same error for
/// each line of its input, which may be endless.
fn check(task: &NewTask) -> Result<(), Diagnostic> {
    task.definition()?.check().map_err(|why| Error::from(why).into())
}

/// Number of retries of a command.
pub(super) const RETRIES: u32 = 2;

/// Wait before the first retry of a command, in milliseconds.
pub(super) const BACKOFF_MS: u64 = 250;

/// Minimum time that records are kept: twice the minute for which an invocation waits for a response. With less, a
/// result could expire before the invocation has read it. Its idempotency key would expire with it, so a repeated
/// submission would run the line twice.
const KEEP_MIN: Duration = Duration::from_mins(2);

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;
    use crate::shell::output::{Color, Format};
    use crate::tasks::map::Args;

    fn of(flags: &[&str]) -> NewTask {
        of_kind(exec::KIND, flags)
    }

    fn of_kind(kind: &str, flags: &[&str]) -> NewTask {
        let matches =
            Args::augment_args(Command::new("map")).get_matches_from([&["map"], flags, &["--", "true"]].concat());
        let output = Output::new(Format::Table, Color::Never, true, false);
        let task = Args::from_arg_matches(&matches).unwrap().options.task().unwrap();
        settings(NewTask { kind: kind.into(), ..task }, &output).unwrap()
    }

    #[test]
    fn a_line_has_two_retries_unless_the_user_chooses() {
        assert_eq!([of(&[]).retries, of(&["--retries", "0"]).retries], [Some(2), Some(0)]);
        assert_eq!(of(&["--at-most-once"]).retries, Some(0));
    }

    #[test]
    fn another_kind_keeps_the_defaults_of_its_worker() {
        let task = of_kind("charge", &[]);
        assert_eq!((task.retries, task.backoff_ms), (None, None));
    }

    #[test]
    fn settings_that_every_line_would_fail_with_are_refused() {
        let long = Some("a".repeat(2000));
        for task in [
            NewTask { one_per: Some(String::new()), ..NewTask::default() },
            NewTask { one_per: long.clone(), ..NewTask::default() },
            NewTask { limits: vec![String::new()], ..NewTask::default() },
            NewTask { tenant: long, ..NewTask::default() },
        ] {
            assert!(check(&NewTask { kind: "exec".into(), ..task.clone() }).is_err(), "{task:?}");
        }
    }

    #[test]
    fn records_are_kept_as_long_as_asked_but_at_least_two_minutes() {
        let keep = |time| of(&["--keep", time]).keep_ms;
        assert_eq!([of(&[]).keep_ms, keep("1s"), keep("3m")], [None, Some(120_000), Some(180_000)]);
    }
}
