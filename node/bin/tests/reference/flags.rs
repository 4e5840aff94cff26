//! The description of a flag or an argument, for the pages of commands and of settings.

use clap::{Arg, ArgAction};

use super::markdown::{code, inline, joined, sentence};

/// The cells of a flag in a table.
pub(super) struct Flag {
    pub(super) spelling: String,
    pub(super) default: String,
    pub(super) variable: String,
    pub(super) meaning: String,
}

impl Flag {
    /// Describes an argument of a command that is built.
    pub(super) fn new(arg: &Arg) -> Self {
        let mut help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
        assert!(!help.is_empty(), "{arg} needs a description");
        let default = take_note(&mut help, "default").unwrap_or_else(|| default(arg));
        let variable = take_note(&mut help, "env").or_else(|| Some(code(arg.get_env()?.display())));
        let is_repeated = matches!(arg.get_action(), ArgAction::Append) && !arg.is_positional();
        let repeats = (is_repeated && !help.contains("repeat")).then(|| "May be repeated.".to_owned());
        let meaning = joined(help.split("\n\n").map(sentence).chain(values(arg)).chain(repeats), " ");
        Self { spelling: spelling(arg), default, variable: variable.unwrap_or_default(), meaning }
    }
}

/// Removes a note such as `[default: one per processor]` from a help text, and returns its content.
fn take_note(help: &mut String, name: &str) -> Option<String> {
    let (before, rest) = help.split_once(&format!(" [{name}: "))?;
    let (note, after) = rest.split_once(']')?;
    let note = inline(note);
    *help = format!("{before}{after}");
    Some(note)
}

fn spelling(arg: &Arg) -> String {
    let short = arg.get_short().filter(|_| arg.get_long().is_some()).map(|letter| format!("-{letter}"));
    let aliases = arg.get_visible_aliases().into_iter().flatten().map(|alias| format!("--{alias}"));
    joined(short.into_iter().chain([arg.to_string().replace(['<', '>'], "")]).chain(aliases).map(code), ", ")
}

fn default(arg: &Arg) -> String {
    let values = arg.get_default_values().iter().filter(|value| arg.get_action().takes_values() && !value.is_empty());
    joined(values.map(|value| code(value.display())), ", ")
}

/// Returns a sentence with the possible values, if there is a fixed list.
fn values(arg: &Arg) -> Option<String> {
    let mut values = arg.get_possible_values();
    values.retain(|value| arg.get_action().takes_values() && !value.is_hide_set());
    let described = values.iter().map(|value| match value.get_help() {
        Some(help) => format!("`{}`: {}", value.get_name(), sentence(&help.to_string())),
        None => code(value.get_name()),
    });
    Some(match values.first()?.get_help() {
        Some(_) => joined(described, " "),
        None => format!("One of {}.", joined(described, ", ")),
    })
}
