//! A test of all strings in the sources: a flag that a hint, an error or a note names is one that its command has.
//!
//! A flag in `tenure VERB …` belongs to that verb. Any other belongs to the commands that can print the text, which
//! follow from its file.

use std::path::{Path, PathBuf};

use clap::{Command, CommandFactory as _};
use proc_macro2::{Delimiter, TokenStream, TokenTree};
use tenure_cli::shell::words::has_name;

use crate::Cli;

/// The commands that print the strings of a file or a directory. The first entry that fits counts, and each of its
/// commands must have the flag. Other files may name only the flags of all commands.
const PRINTERS: &[(&str, &[&str])] = &[
    ("crates/cli/src/tasks/hooks.rs", &["schedule add", "schedule import"]),
    ("crates/cli/src/tasks/schedule/mod.rs", &["schedule add", "schedule import"]),
    ("crates/cli/src/tasks/schedule/set.rs", &["schedule set"]),
    ("crates/cli/src/tasks/schedule", &["schedule import"]),
    ("crates/cli/src/tasks/options.rs", &["submit", "map", "schedule add", "schedule import"]),
    ("crates/cli/src/tasks/sending", COMMAND_SUBMITTERS),
    ("crates/cli/src/tasks/map", &["map"]),
    ("crates/cli/src/cluster/fleet.rs", &["members", "worker ls"]),
    ("crates/cli/src/tasks/run", &["run"]),
    ("crates/cli/src/tasks/task_logs", &["task logs"]),
    ("crates/cli/src/tasks/submit.rs", &["submit"]),
    ("crates/cli/src/tasks/steps/replays.rs", &["task replay"]),
    ("crates/cli/src/tasks/steps/signals.rs", &["task signal"]),
    ("crates/cli/src/tasks/steps/script", &["step"]),
    ("crates/cli/src/tasks/past_tasks.rs", &["task history"]),
    ("crates/cli/src/tasks/task_list.rs", &["task ls"]),
    ("crates/cli/src/tasks/dead_groups.rs", &["task dead ls"]),
    ("crates/cli/src/coordination/rights/lock.rs", &["lock"]),
    ("crates/cli/src/coordination/rights/under.rs", &["lock", "elect", "sem", "once", "shards"]),
    ("crates/cli/src/actors/messages.rs", &["actor call", "actor send"]),
    ("crates/cli/src/keys/zookeeper", &["import zookeeper"]),
    ("crates/lab/src/bench", &["bench"]),
    ("crates/lab/src/demo/lock/journal.rs", &["lock"]),
    ("crates/lab/src/demo", &["demo"]),
    ("crates/lab/src/dev", &["dev"]),
    ("node/bin/doctor", &["doctor"]),
    ("node/bin/data/recover.rs", &["node recover"]),
    ("node/bin/data/backup.rs", &["backup restore"]),
    ("node/bin/help/timeouts.rs", &["submit", "map", "schedule add", "schedule import"]),
    ("node/bin/help", &[""]),
    ("node/bin", &["node"]),
    ("node/src/files/uploads.rs", COMMAND_SUBMITTERS),
    ("node/src/http/access/protection.rs", &["node"]),
    ("node/src/http/server/socket.rs", &["node"]),
    ("node/src/http/cluster/roster.rs", &["node"]),
    ("node/src/http/monitoring/problems/seats.rs", &["node"]),
    ("node/src/http", &[""]),
    ("node/src", &["node"]),
    ("crates/sdk/src/refusal.rs", &["schedule add"]),
    ("crates/sdk/src/tasks/replays.rs", &["task replay"]),
    ("crates/sdk/src/start.rs", &["node"]),
    ("crates/sdk/src/handler/exec", COMMAND_SUBMITTERS),
    ("crates/api/src/secret_files.rs", &["node"]),
    ("actors", &["node"]),
    ("crates/security", &["node"]),
    ("crates/zookeeper", &["node"]),
];

const COMMAND_SUBMITTERS: &[&str] = &["run", "submit", "map", "schedule add"];

#[test]
fn every_text_names_only_flags_that_its_command_has() {
    let mut tenure = Cli::command();
    tenure.build();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate is in the workspace");
    let (mut checked, mut wrong) = (0, Vec::new());
    let crates = ["api", "cli", "harness", "lab", "platform", "sdk", "security", "zookeeper"];
    let directories = crates.map(|name| root.join("crates").join(name).join("src"));
    for file in [root.join("node"), root.join("actors/src")].iter().chain(&directories).flat_map(|it| sources(it)) {
        let name = file.strip_prefix(root).expect("it was found there");
        let printers = PRINTERS.iter().find(|(top, _)| name.starts_with(top)).map_or(&[""][..], |(_, verbs)| verbs);
        let code = std::fs::read_to_string(&file).expect("it is text");
        for text in texts(code.parse().expect("it is Rust")) {
            for (verb, flag) in named_flags(&text) {
                checked += 1;
                let verbs = verb.as_deref().map_or_else(|| printers.to_vec(), |verb| vec![verb]);
                let lacking = verbs.into_iter().filter(|verb| !has_flag(&tenure, verb, &flag));
                wrong
                    .extend(lacking.map(|verb| format!("{}: `tenure {verb}` has no --{flag}: {text}", name.display())));
            }
        }
    }
    assert!(checked > 100 && wrong.is_empty(), "{checked} were checked\n{}", wrong.join("\n"));
}

/// Returns the files with code in a directory, without tests.
pub(super) fn sources(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).expect("it is there").map(|entry| entry.expect("it is readable").path());
    let is_test = |path: &PathBuf| path.file_stem().is_some_and(|name| name == "tests");
    let below = |path: PathBuf| if path.is_dir() { sources(&path) } else { vec![path] };
    entries
        .filter(|path| !is_test(path))
        .flat_map(below)
        .filter(|path| path.extension() == Some("rs".as_ref()))
        .collect()
}

/// Returns the strings of several words in some code, without attributes, comments and tests.
fn texts(code: TokenStream) -> Vec<String> {
    let (mut found, mut last) = (Vec::new(), String::new());
    for token in code {
        match &token {
            TokenTree::Group(group) if group.delimiter() == Delimiter::Bracket && last.starts_with('#') => {}
            TokenTree::Group(_) if last == "tests" => {}
            TokenTree::Group(group) => found.extend(texts(group.stream())),
            TokenTree::Literal(literal) => found.push(literal.to_string()),
            TokenTree::Ident(_) | TokenTree::Punct(_) => {}
        }
        last = match token {
            TokenTree::Punct(mark) if mark.as_char() == '!' => last,
            TokenTree::Group(_) => String::new(),
            token => token.to_string(),
        };
    }
    found.retain(|text| text.contains(' '));
    found
}

/// Returns the flags in a string, each with the words between `tenure` and the first flag, if it is a part of such a
/// command. Flags in the quoted commands of other programs are left out.
fn named_flags(text: &str) -> Vec<(Option<String>, String)> {
    let mut found = Vec::new();
    for (place, part) in text.split('`').enumerate() {
        let words: Vec<&str> = part.split([' ', '\n', '"', '(', '[']).filter(|word| !word.is_empty()).collect();
        let is_foreign =
            place % 2 == 1 && words.first().is_some_and(|first| *first != "tenure" && !first.starts_with('-'));
        for (at, word) in words.iter().enumerate().filter(|_| !is_foreign) {
            let Some(rest) = word.strip_prefix("--").filter(|rest| rest.starts_with(char::is_alphabetic)) else {
                continue;
            };
            let flag = rest.chars().take_while(|c| c.is_ascii_lowercase() || *c == '-').collect();
            let verb = words[..at].iter().rposition(|word| *word == "tenure").map(|last| words[last + 1..at].join(" "));
            found.push((verb, flag));
        }
    }
    found
}

/// Returns true if the command with which these words begin has a flag.
fn has_flag(tenure: &Command, words: &str, flag: &str) -> bool {
    let command = words.split(' ').fold(tenure, |command, word| command.find_subcommand(word).unwrap_or(command));
    command.get_arguments().any(|known| has_name(known, flag))
}
