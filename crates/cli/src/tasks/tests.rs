//! Tests of the flags of all task commands: their aliases, and their help.

use std::collections::BTreeSet;

use clap::{Command, CommandFactory as _, Parser};

use super::{limit, map, run, schedule, submit, task_list, task_verb, worker};

/// The task commands, under the names that they have in `tenure`.
#[derive(Debug, Parser)]
enum Tasks {
    Run(Box<run::Args>),
    Submit(Box<submit::Args>),
    Map(Box<map::Args>),
    Ps(Box<task_list::PsArgs>),
    #[command(subcommand)]
    Job(Box<map::job::Verb>),
    #[command(subcommand)]
    Task(Box<task_verb::Verb>),
    #[command(subcommand)]
    Schedule(Box<schedule::Verb>),
    #[command(subcommand)]
    Limit(Box<limit::Verb>),
    #[command(subcommand)]
    Worker(Box<worker::Verb>),
}

/// Returns the commands at any depth.
fn commands(command: &Command) -> Vec<&Command> {
    command.get_subcommands().flat_map(|inner| [inner].into_iter().chain(commands(inner))).collect()
}

#[test]
fn an_alias_has_the_effect_of_its_flag() {
    let parsed = |line: String| {
        let words = ["tenure"].into_iter().chain(line.split(' '));
        format!("{:?}", Tasks::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}")))
    };
    for (line, flag, aliases) in [
        ("submit a FLAG k", "key", "idempotency-key"),
        ("submit a FLAG 5s", "in", "delay"),
        ("submit a FLAG 5", "retries", "max-retries"),
        ("submit a FLAG 5s", "backoff", "retry-delay"),
        ("submit a FLAG 5h", "keep", "retention"),
        ("run FLAG k true", "key", "idempotency-key"),
        ("run FLAG /srv true", "folder", "workdir"),
        ("map FLAG 2 -- true", "jobs", "concurrency"),
        ("map FLAG a", "kind", "type"),
        ("job set a FLAG 2", "jobs", "concurrency"),
        ("job retry a FLAG 2", "retries", "max-retries"),
        ("limit set a FLAG 2", "at-once", "concurrency"),
        ("worker exec a FLAG 2 -- true", "slots", "concurrency"),
        ("schedule add a --cron @daily FLAG UTC -- true", "tz", "timezone"),
        ("task ls FLAG a", "kind", "type"),
    ] {
        let with = |name: &str| parsed(line.replace("FLAG", &format!("--{name}")));
        for alias in aliases.split(' ') {
            assert_eq!(with(alias), with(flag), "{line}: --{alias}");
        }
    }
}

#[test]
fn no_two_flags_of_a_command_share_a_name_and_common_aliases_are_everywhere() {
    let everywhere = [
        ("key", "idempotency-key"),
        ("in", "delay"),
        ("at-once", "concurrency"),
        ("kind", "type"),
        ("keep", "retention"),
        ("retries", "max-retries"),
    ];
    for command in commands(&Tasks::command()) {
        let mut names = BTreeSet::new();
        for flag in command.get_arguments() {
            for name in flag.get_long().into_iter().chain(flag.get_all_aliases().unwrap_or_default()) {
                assert!(names.insert(name), "`{command}` has --{name} twice");
            }
            if let Some((_, alias)) = everywhere.iter().find(|(name, _)| flag.get_long() == Some(*name)) {
                let aliases = flag.get_visible_aliases().unwrap_or_default();
                assert!(aliases.contains(alias), "`{command}` lacks --{alias}");
            }
        }
    }
}

#[test]
fn a_long_help_page_groups_its_flags() {
    for command in commands(&Tasks::command()) {
        let ungrouped = command.get_arguments().filter(|flag| flag.get_help_heading().is_none()).count();
        assert!(ungrouped <= 10, "`{command}` has {ungrouped} flags without a heading");
    }
}
