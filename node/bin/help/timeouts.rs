//! Detects a `--timeout` that was probably meant as `--attempt-timeout`.
//!
//! Suppose that a user types `tenure submit backup --timeout 1h` to limit the task to an hour. That flag limits only
//! the request, so the task would run without that limit. The binary prints a warning in this case.

use std::ffi::OsString;

use clap::{ArgMatches, Command};

/// Returns true if a command submits tasks with `--timeout` but without `--attempt-timeout`, and does not wait for
/// them. `--timeout` then limits only the request, which the user hardly intends. A `--timeout` in front of the
/// command's name does not count, because there it is clearly a global option.
pub(crate) fn is_mistaken(command: &Command, matches: &ArgMatches, words: &[OsString]) -> bool {
    // Descend to the innermost subcommand, and keep only the words after its name.
    if let Some((name, inner)) = matches.subcommand() {
        let rest = words.splitn(2, |word| word == name).nth(1).unwrap_or_default();
        return command.find_subcommand(name).is_some_and(|command| is_mistaken(command, inner, rest));
    }
    let has_flag = |id: &str| command.get_arguments().any(|flag| flag.get_id() == id);
    let waits = || has_flag("wait") && matches.get_flag("wait") || has_flag("detach") && !matches.get_flag("detach");
    let mut flags = words.iter().filter_map(|word| word.to_str()).take_while(|word| *word != "--");
    has_flag("attempt_timeout")
        && !matches.contains_id("attempt_timeout")
        // `tenure run` always waits for its task.
        && command.get_name() != "run"
        && !waits()
        && flags.any(|flag| flag == "--timeout" || flag.starts_with("--timeout="))
}

pub(crate) const WARNING: &str = "--timeout limits only this request; to limit the tasks, use --attempt-timeout";

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::command_line::Cli;

    #[test]
    fn only_a_timeout_that_seems_to_limit_tasks_is_mistaken() {
        for (line, expected) in [
            ("submit exec --timeout 2s -- true", true),
            ("schedule add a --every 1h --timeout=2s -- true", true),
            ("schedule import --timeout 2s crontab", true),
            ("map --job a --detach --timeout 2s -- true", true),
            ("run --timeout 2s -- true", false),
            ("map --timeout 2s -- true", false),
            ("submit a --wait --timeout 2s", false),
            ("submit a --attempt-timeout 1m --timeout 2s", false),
            ("submit exec -- wget --timeout 2", false),
            ("--timeout 2s submit a", false),
            ("lock a --wait --timeout 2s -- true", false),
        ] {
            let words: Vec<OsString> = ["tenure"].into_iter().chain(line.split(' ')).map(Into::into).collect();
            let mut command = Cli::command();
            let matches = command.try_get_matches_from_mut(&words).unwrap();
            assert_eq!(is_mistaken(&command, &matches, &words), expected, "{line}");
        }
    }
}
