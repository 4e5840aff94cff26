//! Errors in the arguments, with tips for common mistakes.

use std::ffi::OsString;

use api::compat;
use api::diagnostic::Diagnostic;
use api::escaping;
use clap::Command;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use cli::shell::output::{Color, Format, Output};
use protocol::state::RightKind;

/// Prints a usage error on stderr, or requested help on stdout.
pub(crate) fn print(error: &clap::Error) {
    let quoted = error.context().filter_map(|(_, value)| match value {
        ContextValue::String(text) if text.contains(escaping::is_control) => Some(text.as_str()),
        _ => None,
    });
    let quoted: Vec<&str> = quoted.flat_map(|text| [text, text.trim()]).collect();
    let plain = error.to_string();
    if !error.use_stderr() || (quoted.is_empty() && security::without_secrets(&plain) == plain) {
        let _ = error.print();
        return;
    }
    // clap quotes an argument as it is, and mixes it with its own colours.
    let escape = |text: String, word: &&str| text.replace(word, &escaping::line(word));
    let text = StyledStr::from(quoted.iter().fold(error.render().ansi().to_string(), escape)).to_string();
    let output = Output::new(Format::Table, Color::Never, false, false);
    text.lines().for_each(|line| output.note(line));
}

/// Adds a tip to a usage error if the words after `tenure` show a common mistake.
pub(crate) fn with_tip(mut error: clap::Error, tenure: &Command, words: impl Iterator<Item = OsString>) -> clap::Error {
    let words: Vec<String> = words.map_while(|word| word.into_string().ok()).take_while(|word| word != "--").collect();
    let verb = words.iter().fold(tenure, |verb, word| verb.find_subcommand(word).unwrap_or(verb));
    let tip = match error.kind() {
        ErrorKind::UnknownArgument => tip_for_value(verb, &words),
        ErrorKind::MissingRequiredArgument => tip_for_list(verb, &words),
        _ => None,
    };
    if let Some(tip) = tip {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Returns a tip if a flag that takes its value only after `=` was given the value after a space.
fn tip_for_value(verb: &Command, words: &[String]) -> Option<String> {
    let takes_value = |word: &str| {
        let name = word.strip_prefix("--");
        verb.get_arguments().any(|flag| flag.is_require_equals_set() && name.is_some() && flag.get_long() == name)
    };
    let (flag, value) =
        words.iter().zip(words.iter().skip(1)).find(|(flag, value)| takes_value(flag) && !value.starts_with('-'))?;
    Some(format!("to give '{flag}' a value, write '{flag}={value}'"))
}

/// Returns a tip for `tenure lock ls` and the like. That is no subcommand, because `ls` is a valid name of a lock.
fn tip_for_list(verb: &Command, words: &[String]) -> Option<String> {
    let kind = match verb.get_name() {
        "lock" => RightKind::Lock,
        "elect" => RightKind::Election,
        "sem" => RightKind::Semaphore,
        "once" => RightKind::Once,
        "barrier" => RightKind::Barrier,
        _ => return None,
    };
    let wants_list = words.iter().any(|word| word == "ls" || word == "list");
    wants_list.then(|| format!("to list those that are in use, run 'tenure right ls {kind}'"))
}

/// Adds a hint to the answer of a node that is too old for a command.
pub(crate) fn with_upgrade_hint(error: Diagnostic) -> Diagnostic {
    if compat::is_unknown_path(&error) && error.hint.is_none() {
        return error.hint("the node may be too old for this command; `tenure node ls` shows its release");
    }
    error
}
