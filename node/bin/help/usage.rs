//! Errors in the arguments, with tips for common mistakes.
//!
//! clap parses the command line. If that fails, `with_tip` improves clap's error, and `print` shows it. For example,
//! `tenure map echo {}` gets the tip to put `--` before the command. A *verb* is a subcommand, such as `map`.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};
use tenure_api::escaping;
use tenure_cli::shell::output::{Color, Format, Output};
use tenure_cli::shell::words::is_typo;
use tenure_state::RightKind;

use super::guesses;

/// Prints a usage error on stderr, or requested help on stdout.
pub(crate) fn print(error: &clap::Error) {
    // clap prints the arguments that it quotes unchanged, which is unsafe if they contain control characters or a
    // secret. Help is always safe.
    let to_escape = arguments_with_control_characters(error);
    let plain = error.to_string();
    let is_help = !error.use_stderr();
    let has_secret = || tenure_security::without_secrets(&plain) != plain;
    if is_help || (to_escape.is_empty() && !has_secret()) {
        let _ = error.print();
        return;
    }

    // `plain` cannot be used here: removing the colours also removes the escape sequences within an argument, so the
    // argument would not be found. So escape the arguments in the coloured message, and remove the colours afterwards.
    let mut coloured = error.render().ansi().to_string();
    for argument in to_escape {
        coloured = coloured.replace(argument, &escaping::line(argument));
    }
    let text = StyledStr::from(coloured).to_string();

    // `note` hides the secrets in each line that it prints.
    let output = Output::new(Format::Table, Color::Never, /* ascii */ false, /* quiet */ false);
    text.lines().for_each(|line| output.note(line));
}

/// Returns the arguments that the error quotes and that contain control characters. Each is followed by its trimmed
/// form, so that it is also found where the message quotes it without the surrounding whitespace.
fn arguments_with_control_characters(error: &clap::Error) -> Vec<&str> {
    let quoted = error.context().filter_map(|(_, value)| match value {
        ContextValue::String(text) if text.contains(escaping::is_control) => Some(text.as_str()),
        _ => None,
    });
    quoted.flat_map(|text| [text, text.trim()]).collect()
}

/// Adds a tip to a usage error if the words after `tenure` show a common mistake.
pub(crate) fn with_tip(mut error: clap::Error, tenure: &Command, words: impl Iterator<Item = OsString>) -> clap::Error {
    // Only the words before `--` are ours. The rest is the user's command.
    let mut words: Vec<String> = words.map_while(|word| word.into_string().ok()).collect();
    let separator = words.iter().position(|word| word == "--");
    words.truncate(separator.unwrap_or(words.len()));
    // The innermost subcommand that the words name, such as `ls` in `tenure task ls`.
    let verb = words.iter().fold(tenure, |verb, word| verb.find_subcommand(word).unwrap_or(verb));
    let tips = match (error.kind(), error.get(ContextKind::InvalidSubcommand)) {
        (ErrorKind::InvalidSubcommand, Some(ContextValue::String(guess))) => {
            // `guess` is the unknown subcommand that the user has typed.
            let words_before = words.split(|word| word == guess).next().unwrap_or_default();
            guesses::tips(tenure, words_before, guess)
        }
        (ErrorKind::UnknownArgument, _) => {
            // Some verbs end with a program and its arguments. clap advises to pass the unknown flag as a value, which
            // would make it the name of that program.
            if verb.get_positionals().next().is_some_and(Arg::is_trailing_var_arg_set) {
                error.remove(ContextKind::Suggested);
            }
            let argument = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
            let mut tips = Vec::from_iter(tip_for_value(verb, &words));
            tips.extend(guesses::argument_tips(tenure, &words, &argument));
            if tips.is_empty() && separator.is_none() {
                tips.extend(tip_for_separator(verb, &argument));
            }
            tips
        }
        (ErrorKind::MissingRequiredArgument, _) => Vec::from_iter(tip_for_list(verb, &words)),
        _ => Vec::new(),
    };
    remove_dissimilar_suggestions(&mut error);
    if !tips.is_empty() {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips.into_iter().map(Into::into).collect()));
    }
    error
}

/// Removes the names that clap suggests only because they share some letters, such as `--stale` for `--tail`.
fn remove_dissimilar_suggestions(error: &mut clap::Error) {
    let [verb, flag, similar] = [ContextKind::InvalidSubcommand, ContextKind::InvalidArg, ContextKind::SuggestedArg]
        .map(|kind| error.get(kind).map(ToString::to_string).unwrap_or_default());
    if let Some(ContextValue::Strings(mut names)) = error.remove(ContextKind::SuggestedSubcommand) {
        names.retain(|name| is_typo(&verb, name));
        // With the similar names, clap always stores a list of other tips, which is usually empty. It prints a blank
        // line even for an empty list, so the list is removed, whatever it contains.
        error.remove(ContextKind::Suggested);
        if !names.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
        }
    }
    let has_same_stem = flag.chars().zip(similar.chars()).take(STEM).all(|(one, other)| one == other);
    if !has_same_stem && !is_typo(&flag, &similar) {
        error.remove(ContextKind::SuggestedArg);
    }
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

/// Returns a tip if the unexpected argument is probably a command that lacks the `--` in front of it.
fn tip_for_separator(verb: &Command, argument: &str) -> Option<String> {
    let is_command = !argument.starts_with('-') && verb.get_positionals().any(Arg::is_last_set);
    is_command.then(|| format!("put '--' before the command, as in '-- {argument} ...'"))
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
    wants_list.then(|| format!("to list the names in use, run 'tenure right ls {kind}'"))
}

/// The number of leading characters, including the dashes, that two flags must share to count as forms of one word,
/// such as `--retry` and `--retries`.
const STEM: usize = 6;
