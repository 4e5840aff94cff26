//! Normalises arguments and environment variables, so that small differences are forgiven: blanks around list entries,
//! a `~` that no shell has expanded, or a byte order mark from a file.
//!
//! For example, `--join "a:7400, b:7400,"` becomes `--join a:7400,b:7400`, and `TENURE_DATA=~/data` names a directory
//! in
//! the user's home.
//!
//! This happens before clap parses the command line. `forgiving` changes clap's definition of the arguments, and
//! `arguments` rewrites the *words*, the strings that the shell has passed. A *verb* is a subcommand.
//!
//! # Invariants
//!
//! * The arguments after `--` are never changed, nor the arguments of a program that a subcommand takes without `--`.
//! * An empty environment variable counts as not set. The join list is an exception: an empty one is more likely a
//!   mistake of a script, and the node would create a cluster of its own.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::builder::{BoolishValueParser, PathBufValueParser, Resettable, TypedValueParser as _};
use clap::{Arg, ArgAction, Command};
use tenure_api::paths;

/// Makes a command and its subcommands more tolerant: the value of an argument may be a negative number, `~` in a path
/// is expanded, and the blanks around values from the environment are removed.
pub fn forgiving(command: Command) -> Command {
    // The flag `-0` of `map` would be read as a number, too.
    let has_digit = command.get_arguments().any(|arg| arg.get_short().is_some_and(|short| short.is_ascii_digit()));
    let with_numbers = |arg| if has_digit { arg } else { with_negative_numbers(arg) };
    command.mut_args(|arg| with_environment(with_home(with_numbers(arg)))).mut_subcommands(forgiving)
}

fn with_negative_numbers(arg: Arg) -> Arg {
    if arg.get_action().takes_values() && !arg.is_allow_hyphen_values_set() {
        arg.allow_negative_numbers(true)
    } else {
        arg
    }
}

/// Expands `~` in a path. A shell does that neither after `--flag=` nor in a variable that a service manager sets.
fn with_home(arg: Arg) -> Arg {
    if is_path(&arg) { arg.value_parser(PathBufValueParser::new().try_map(paths::expand_home)) } else { arg }
}

/// Returns true if the value of an argument is a path.
pub fn is_path(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<PathBuf>()
}

/// Normalises the environment variable of an argument. clap would take the variable's raw value, so a value that needs
/// cleaning becomes the argument's default instead, and the argument is detached from the variable.
fn with_environment(arg: Arg) -> Arg {
    let Some(name) = arg.get_env().map(OsStr::to_owned) else { return arg };
    // The values `1` and `yes` also switch a flag on.
    let is_flag = matches!(arg.get_action(), ArgAction::SetTrue);
    let arg = if is_flag { arg.value_parser(BoolishValueParser::new()) } else { arg };
    let Some(raw_value) = std::env::var_os(name).and_then(|value| value.into_string().ok()) else { return arg };
    let normalised = value_of_variable(&arg, &raw_value);
    // An empty variable is ignored, except for the join list (see the invariants).
    if normalised.is_empty() && arg.get_id() != "join" {
        arg.env(Resettable::Reset)
    } else if normalised.is_empty() || normalised == raw_value {
        arg
    } else {
        arg.env(Resettable::Reset).default_value(normalised)
    }
}

/// Returns true if the environment sets this argument.
pub fn is_in_environment(arg: &Arg) -> bool {
    let raw_value = arg.get_env().and_then(std::env::var_os);
    raw_value.is_some_and(|raw_value| {
        raw_value
            .to_str()
            .is_none_or(|raw_value| !value_of_variable(arg, raw_value).is_empty() || arg.get_id() == "join")
    })
}

/// Returns the value that a variable of the environment gives to an argument.
fn value_of_variable(arg: &Arg, raw_value: &str) -> String {
    if arg.get_value_delimiter().is_some() { list(raw_value) } else { bare(raw_value).to_owned() }
}

/// Returns the arguments of this process, with lists as clap understands them: without blanks, line ends and empty
/// entries between the commas. It also inserts the subcommand that `worker jobs.py` omits.
pub fn arguments(command: &Command, words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    // The innermost subcommand that the words have named so far.
    let mut verb = command;
    // True if the next word is the value of a flag.
    let mut is_value = false;
    // True if that value is a list.
    let mut is_list_value = false;
    // True once all remaining words must stay unchanged, because they follow `--` or belong to the program that the
    // subcommand runs.
    let mut is_literal = false;
    with_python_verb(command, words.collect())
        .into_iter()
        .map(|word| {
            // If the subcommand runs a program, its first positional word begins that program.
            let is_positional = !is_value && !word.as_encoded_bytes().starts_with(b"-");
            is_literal |= is_positional && verb.get_arguments().any(Arg::is_trailing_var_arg_set);
            // From here on, `is_value` describes the next word.
            is_value = word.to_str().is_some_and(|text| awaits_value(text, [command, verb]));
            let Some(text) = word.to_str().filter(|_| !is_literal) else { return word };

            // A list is either the word after its flag, or follows `=` in the same word.
            if std::mem::take(&mut is_list_value) {
                return list(text).into();
            }
            let (flag, value) = text.split_once('=').map_or((text, None), |(flag, value)| (flag, Some(value)));
            let is_this_list_flag = |arg: &Arg| {
                flag.strip_prefix("--").is_some_and(|name| has_name(arg, name)) && arg.get_value_delimiter().is_some()
            };
            // The first item is true if this word names a flag that takes a list.
            match (verb.get_arguments().any(is_this_list_flag), value) {
                (true, Some(value)) => return format!("{flag}={}", list(value)).into(),
                (true, None) => is_list_value = true,
                // Any other word may name a subcommand.
                (false, _) => verb = verb.find_subcommand(text).unwrap_or(verb),
            }
            is_literal = text == "--";
            word
        })
        .collect()
}

/// Turns `worker jobs.py` into `worker python jobs.py`. A misspelt subcommand stays, so that it gets a tip.
fn with_python_verb(command: &Command, mut words: Vec<OsString>) -> Vec<OsString> {
    let texts = Vec::from_iter(words.iter().map(|word| word.to_string_lossy()));
    // Find the first two positional words. Only `worker` followed by another word needs a change.
    let is_positional = |at: &usize| !texts[*at].starts_with('-') && !awaits_value(&texts[at - 1], [command; 2]);
    let mut positionals = (1..texts.len()).filter(is_positional);
    let worker_index = positionals.next().filter(|at| texts[*at] == "worker");
    let (Some(worker_index), Some(next_index)) = (worker_index, positionals.next()) else {
        return words;
    };
    let Some(worker) = command.find_subcommand("worker") else { return words };

    // The second word is a Python module, unless it is a subcommand or looks like a typo of one.
    let word = &*texts[next_index];
    // An existing file or directory is a module even if its name resembles a subcommand.
    let is_module = || Path::new(word).is_dir() || Path::new(word).with_extension("py").is_file();
    let is_misspelt = worker.get_subcommands().any(|inner| is_typo(word, inner.get_name())) && !is_module();
    if word != "help" && worker.find_subcommand(word).is_none() && !is_misspelt {
        words.insert(worker_index + 1, PYTHON_VERB.into());
    }
    words
}

/// Returns true if `name`, which has no dashes in front, is the long name of a flag or one of its aliases.
pub fn has_name(flag: &Arg, name: &str) -> bool {
    flag.get_long() == Some(name) || flag.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
}

/// Returns true if a word is a flag of one of these commands, and the next word is its value.
fn awaits_value(word: &str, commands: [&Command; 2]) -> bool {
    let flags = || commands.into_iter().flat_map(Command::get_arguments).filter(|arg| arg.get_action().takes_values());
    if let Some(name) = word.strip_prefix("--") {
        return flags().any(|flag| has_name(flag, name));
    }
    // Short flags can share a word with each other and with a value: `-qo json`, `-ojson`.
    let takes_value = |letter: char| flags().any(|flag| flag.get_short() == Some(letter));
    word.starts_with('-') && word.split_once(takes_value).is_some_and(|(_, value)| value.is_empty())
}

/// Returns true if the last argument comes after `--`, so that it is taken literally.
pub fn is_last_literal(words: &[OsString]) -> bool {
    words.iter().skip_while(|word| *word != "--").nth(1).is_some()
}

/// Returns true if a word differs from a name, apart from case, at most in one letter or in the order of two adjacent
/// letters.
pub fn is_typo(word: &str, name: &str) -> bool {
    strsim::osa_distance(&word.to_lowercase(), name) <= 1
}

/// Returns the entries of a list with nothing but commas between them.
pub fn list(text: &str) -> String {
    let entries: Vec<&str> = text.split([',', '\n', '\r']).map(bare).filter(|entry| !entry.is_empty()).collect();
    entries.join(",")
}

/// Returns a value without the blanks, line ends and byte order marks around it, which often come from files.
fn bare(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

/// The subcommand of `worker` that users may leave out.
pub(crate) const PYTHON_VERB: &str = "python";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_word_is_literal_behind_dashes() {
        let is_last_literal =
            |words: &[&str]| is_last_literal(&words.iter().map(Into::into).collect::<Vec<OsString>>());
        assert!(is_last_literal(&["kv", "put", "a", "--", "-"]) && is_last_literal(&["kv", "put", "a", "--", "--"]));
        assert!(!is_last_literal(&["kv", "put", "a", "-"]) && !is_last_literal(&["kv", "put", "a", "-", "--"]));
    }
}
