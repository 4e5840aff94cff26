//! The examples near the top of each command's help. They are written in `examples.txt`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use clap::Command;

/// Adds the examples to the help of a command and of its subcommands. `path` is its full name, such as `task ls`.
pub(super) fn add(command: Command, path: &str) -> Command {
    let examples: String = lines(&command, path).iter().flat_map(|line| ["\n  ", line]).collect();
    if examples.is_empty() {
        return command;
    }
    command.before_help(format!("Examples:{examples}")).mut_subcommands(|inner| {
        let path = format!("{path} {}", inner.get_name());
        add(inner, &path)
    })
}

/// Returns the entry of a command, or else the first example of each subcommand.
fn lines(command: &Command, path: &str) -> Vec<&'static str> {
    if let Some(entry) = ENTRIES.get(path) {
        return entry.lines().collect();
    }
    let all = command.get_subcommands().map(|inner| lines(inner, &format!("{path} {}", inner.get_name())));
    all.filter_map(|lines| lines.into_iter().find(|line| !line.starts_with('#'))).collect()
}

/// The examples and their comments, by the full name of the command.
pub(super) static ENTRIES: LazyLock<BTreeMap<&str, &str>> =
    LazyLock::new(|| include_str!("examples.txt").split("\n[").filter_map(|entry| entry.split_once("]\n")).collect());
