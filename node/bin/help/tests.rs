//! Tests that the help is complete, and that its examples are valid.

use clap::{Command, CommandFactory as _};
use tenure_cli::shell::words::{arguments, forgiving};

use super::*;
use crate::Cli;

fn help(topic: &str, all: bool) -> String {
    text(&Args { topic: topic.split_whitespace().map(str::to_owned).collect(), all }, Cli::command()).unwrap()
}

/// Returns the visible commands at any depth, with their full names.
fn below(command: &Command) -> Vec<(String, &Command)> {
    let mut found = Vec::new();
    for inner in command.get_subcommands().filter(|inner| !inner.is_hide_set()) {
        let name = inner.get_name();
        found.push((name.to_owned(), inner));
        found.extend(below(inner).into_iter().map(|(path, command)| (format!("{name} {path}"), command)));
    }
    found
}

/// Returns the call of `tenure` in a line for a shell, word by word.
fn words(line: &str) -> Vec<&str> {
    let parts = line.split('\'').zip([false, true].into_iter().cycle());
    let words =
        parts.flat_map(|(part, is_quoted)| if is_quoted { vec![part] } else { part.split_whitespace().collect() });
    words.skip_while(|word| *word != "tenure").take_while(|word| !["|", ">"].contains(word)).collect()
}

/// Returns the full name of the command that a line runs.
fn parsed(tenure: &mut Command, line: &str) -> String {
    let words = arguments(tenure, words(line).into_iter().map(Into::into));
    let matches = tenure.try_get_matches_from_mut(words).unwrap_or_else(|error| panic!("{line}\n{error}"));
    let levels = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
    levels.map(|(name, _)| name).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_overview_has_every_command_once_and_fits_a_screen() {
    let groups = overview::EVERYDAY.iter().chain(&overview::OTHERS);
    let mut listed: Vec<&str> = groups.flat_map(|(_, commands)| *commands).map(|(name, _)| *name).collect();
    let tenure = Cli::command();
    let mut all: Vec<&str> =
        tenure.get_subcommands().filter(|verb| !verb.is_hide_set()).map(Command::get_name).collect();
    listed.sort_unstable();
    all.sort_unstable();
    assert_eq!(listed, all);
    let text = help("", false);
    assert!(text.lines().count() <= 40 && text.lines().all(|line| line.len() <= 80), "{text}");
    let full = help("", true);
    assert!(all.iter().all(|name| text.contains(name) && full.contains(&format!("\n  {name} "))), "{full}");
}

#[test]
fn the_long_flag_adds_the_global_options_to_the_overview() {
    for (line, has_options) in [("tenure", false), ("tenure -h", false), ("tenure --help", true)] {
        let form = HelpLength::from_arguments(words(line).into_iter().map(Into::into));
        let printed = form.apply(Cli::command()).try_get_matches_from(words(line)).unwrap_err();
        let rest = printed.to_string().strip_prefix(&help("", false)).expect("the overview is first").to_owned();
        assert_eq!(rest.contains("--token-file"), has_options, "{line}");
    }
}

#[test]
fn every_command_has_examples_that_are_valid() {
    let (tenure, mut parser) = (Cli::command(), forgiving(Cli::command()));
    let commands = below(&tenure);
    for (path, command) in &commands {
        let notes = command.get_before_help().map(ToString::to_string).unwrap_or_default();
        let (_, examples) = notes.split_once("Examples:\n").unwrap_or_else(|| panic!("examples.txt lacks [{path}]"));
        assert!(examples.lines().all(|line| line.len() <= 80), "a terminal would wrap these:\n{examples}");
        let lines = examples.lines().filter(|line| !line.starts_with("  #"));
        let run: Vec<String> = lines.map(|line| parsed(&mut parser, line)).collect();
        assert!(run[0].starts_with(path), "the first example of `{path}` runs `{}`", run[0]);
    }
    for entry in examples::ENTRIES.keys() {
        assert!(commands.iter().any(|(path, _)| path == entry), "there is no command `{entry}`");
    }
}

#[test]
fn the_examples_come_between_the_description_and_the_usage() {
    let tenure = Cli::command();
    let mut parser = HelpLength::WithOptions.apply(Cli::command());
    for (path, _) in below(&tenure) {
        for flag in ["-h", "--help"] {
            let text =
                parser.try_get_matches_from_mut(words(&format!("tenure {path} {flag}"))).unwrap_err().to_string();
            let (description, rest) = text.split_once("\n\nExamples:\n").unwrap_or_else(|| panic!("{text}"));
            assert!(!description.is_empty() && !description.contains("Usage:"), "{text}");
            assert!(rest.split_once("\n\n").is_some_and(|(_, next)| next.starts_with("Usage:")), "{text}");
        }
    }
}

#[test]
fn the_settings_of_a_node_are_grouped() {
    for topic in ["node", "doctor", "config show"] {
        let text = help(topic, false);
        assert!(headings::SUBJECTS.iter().all(|(heading, _)| text.contains(&format!("\n{heading}:\n"))), "{text}");
    }
}

#[test]
fn the_long_help_keeps_the_possible_values_on_one_line() {
    let mut parser = HelpLength::WithOptions.apply(Cli::command());
    let text = parser.try_get_matches_from_mut(words("tenure dev --help")).unwrap_err().to_string();
    assert!(text.lines().any(|line| line.trim() == "[possible values: dev, lan, wan]"), "{text}");
}

#[test]
fn no_two_flags_or_commands_share_a_name() {
    Cli::command().debug_assert();
}

#[test]
fn global_options_are_explained_on_request() {
    for (topic, all, is_explained) in [("kv get", false, false), ("kv get", true, true), ("options", false, true)] {
        assert_eq!(help(topic, all).contains("--token-file"), is_explained, "{}", help(topic, all));
    }
}

#[test]
fn guessed_words_work() {
    let mut tenure = Cli::command();
    for (guess, meant) in [
        ("node list", "node ls"),
        ("node rm n1", "node remove"),
        ("context delete a", "context rm"),
        ("task retry t1", "task replay"),
        ("task dead del t1", "task dead drop"),
        ("kv show a", "kv get"),
        ("master get", "master show"),
        ("token remove a", "token revoke"),
        ("secret create", "secret new"),
        ("lock ls -- true", "lock"),
        ("primitive ls", "right ls"),
        ("secret ca key", "secret authority"),
        ("node --data-dir data --concurrency 2", "node"),
        ("node ls --state down", "node ls"),
        ("node recover --data-dir data", "node recover"),
        ("backup restore file --data-dir data", "backup restore"),
        ("dev --data-dir data --concurrency 2", "dev"),
        ("counter add visits --idempotency-key a", "counter add"),
        ("actor call account alice 1 --idempotency-key a --keep 1h", "actor call"),
        ("fence check file --fencing-token 7", "fence check"),
    ] {
        assert_eq!(parsed(&mut tenure, &format!("tenure {guess}")), meant);
    }
}

/// Returns the error for the words after `tenure`.
fn refusal(tenure: &mut Command, guess: &str) -> String {
    let error = tenure.try_get_matches_from_mut(words(&format!("tenure {guess}"))).expect_err(guess);
    usage::with_tip(error, tenure, guess.split(' ').map(Into::into)).to_string()
}

#[test]
fn a_guess_that_could_be_a_name_gets_a_tip() {
    let mut tenure = Cli::command();
    for verb in ["lock", "elect", "sem", "once", "barrier"] {
        let text = refusal(&mut tenure, &format!("{verb} ls"));
        let tip = text.split('\'').find(|part| part.starts_with("tenure ")).expect("there is a tip");
        assert_eq!(parsed(&mut tenure, tip), "right ls");
    }
}

#[test]
fn every_known_guess_names_a_valid_command() {
    let mut tenure = Cli::command();
    for (guesses, _, line) in guesses::GUESSES {
        parsed(&mut tenure, line);
        for guess in guesses.split(", ") {
            let text = refusal(&mut tenure, guess);
            assert!(text.contains(line) && !text.contains("similar"), "{text}");
        }
    }
}

#[test]
fn another_spelling_of_a_flag_gets_our_name() {
    let mut tenure = Cli::command();
    for (guesses, flag) in guesses::SPELLINGS {
        let has_flag = |verb: &&str| {
            let command = verb.split(' ').fold(&tenure, |command, name| command.find_subcommand(name).unwrap());
            command.get_arguments().any(|it| it.get_long() == Some(*flag))
        };
        let verb = ["submit", "map", "schedule set"].into_iter().find(has_flag).unwrap();
        for guess in guesses.split(", ") {
            let text = refusal(&mut tenure, &format!("{verb} --{guess}"));
            assert!(text.contains(&format!("use '--{flag}'")), "{text}");
        }
    }
}

#[test]
fn every_known_argument_names_a_valid_command() {
    let mut tenure = Cli::command();
    for (guesses, _, line) in guesses::ARGUMENTS {
        parsed(&mut tenure, line);
        for guess in guesses.split(", ") {
            let typed = match guess.rsplit_once(' ').unwrap() {
                (verb, "VALUE") => format!("{verb} nightly @daily"),
                (verb, flag) if flag.len() == 1 => format!("{verb} -{flag}"),
                (verb, flag) => format!("{verb} --{flag}"),
            };
            let text = refusal(&mut tenure, &typed);
            assert!(text.contains(line) && !text.contains("as a value") && !text.contains("similar"), "{text}");
        }
    }
}

#[test]
fn other_tips_name_the_place_of_a_word_or_mend_a_typo() {
    let mut tenure = Cli::command();
    for (guess, tip) in [
        ("wait t1", Some("use 'tenure job wait' or 'tenure task wait'")),
        ("-o json history job", Some("use 'tenure task history'")),
        ("task release t1", Some("use 'tenure task held release'")),
        ("stats", Some("a similar subcommand exists: 'status'")),
        ("task cnacel", Some("a similar subcommand exists: 'cancel'")),
        ("task ls --status failed", Some("a similar argument exists: '--state'")),
        ("task ls --tail 3", None),
        ("map echo {}", Some("put '--' before the command, as in '-- echo ...'")),
        ("lock x echo", Some("put '--' before the command, as in '-- echo ...'")),
        ("lock x y -- echo", None),
        ("kv get a b", None),
        ("leader", Some("to show the master, which is the Raft leader, use 'tenure master show'")),
        ("mission", None),
        ("run --rm true", None),
    ] {
        let text = refusal(&mut tenure, guess);
        assert_eq!(text.lines().find_map(|line| line.strip_prefix("  tip: ")), tip, "{text}");
    }
}

#[test]
fn a_guess_at_the_web_ui_gets_its_address() {
    let text = refusal(&mut Cli::command(), "ui");
    assert!(text.contains("http://127.0.0.1:7480/ui"), "{text}");
}
