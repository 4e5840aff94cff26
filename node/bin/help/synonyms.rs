//! The words that people guess for a subcommand: `list` for `ls`, `delete` for `rm`.

use clap::Command;

/// Gives each subcommand the synonyms of its names, as aliases that the help does not show.
pub(super) fn add(command: Command) -> Command {
    command.mut_subcommands(|inner| {
        let has = |word: &&str| inner.get_name() == *word || inner.get_all_aliases().any(|alias| alias == *word);
        let fitting = SYNONYMS.into_iter().filter(|words| words.iter().any(has));
        let missing: Vec<&str> = fitting.flatten().copied().filter(|word| !has(word)).collect();
        add(inner.aliases(missing))
    })
}

const SYNONYMS: [&[&str]; 5] =
    [&["ls", "list"], &["get", "show"], &["rm", "remove", "delete", "del"], &["new", "create"], &["replay", "retry"]];
