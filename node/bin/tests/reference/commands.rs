//! `docs/reference/commands.md`, from the definitions that also give `--help`.

use clap::builder::StyledStr;
use clap::{Arg, Command, CommandFactory as _};

use super::flags::Flag;
use super::markdown::{Markdown, code, inline, joined, link, sentence, table};
use super::{check, settings};
use crate::Cli;

#[test]
fn the_page_matches_the_code() {
    let mut tenure = Cli::command();
    tenure.build();
    let mut commands: Vec<&Command> = children(&tenure).collect();
    commands.sort_by_key(|command| command.get_name());
    let (mut page, settings) = (Markdown::default(), settings::flags());
    commands.iter().for_each(|command| add_command(&mut page, command, &settings));
    let global = table(OPTIONS, options(&tenure).map(option));
    check("commands.md", &[("index", index(commands)), ("global options", global), ("commands", page.finish())]);
}

fn index<'a>(commands: impl IntoIterator<Item = &'a Command>) -> String {
    table(INDEX, commands.into_iter().map(entry))
}

fn entry(command: &Command) -> [String; 2] {
    [link(&code(command.get_name()), name(command)), inline(&text(command.get_about()))]
}

/// Adds the section of a command, and the sections of its subcommands.
fn add_command(page: &mut Markdown, command: &Command, settings: &[Arg]) {
    page.heading(name(command).split(' ').count().min(3), name(command));
    add_help(page, &text(command.get_long_about().or(command.get_about())));
    add_help(page, &text(command.get_before_help()));
    if command.get_all_aliases().next().is_some() {
        let (parent, _) = name(command).rsplit_once(' ').expect("it begins with `tenure`");
        let aliases = command.get_all_aliases().map(|alias| format!("`{parent} {alias}`"));
        page.paragraph(&format!("Also spelled {}.", joined(aliases, " or ")));
    }
    if !command.is_subcommand_required_set() {
        let usage = command.clone().render_usage().to_string();
        page.code_block("text", &joined(usage.trim_start_matches("Usage:").lines().map(str::trim), "\n"));
    }
    add_options(page, command, settings);
    page.table(INDEX, children(command).map(entry));
    add_help(page, &text(command.get_after_long_help().or(command.get_after_help())));
    children(command).for_each(|child| add_command(page, child, settings));
}

fn add_options(page: &mut Markdown, command: &Command, settings: &[Arg]) {
    let mut own: Vec<&Arg> = options(command).filter(|arg| !arg.is_global_set()).collect();
    own.sort_by_key(|arg| !arg.is_positional());
    if settings.iter().all(|setting| own.contains(&setting)) {
        own.retain(|arg| !settings.contains(arg));
        page.paragraph("This command accepts every [node setting](settings.md) as a flag.");
    }
    page.table(OPTIONS, own.into_iter().map(option));
}

fn option(arg: &Arg) -> [String; 3] {
    let Flag { spelling, default, variable, meaning } = Flag::new(arg);
    [
        spelling,
        if variable.is_empty() { meaning } else { format!("{meaning} Environment variable: {variable}.") },
        default,
    ]
}

/// Adds a help text. Its indented lines are examples.
fn add_help(page: &mut Markdown, help: &str) {
    let indent = |line: &str| line.len() - line.trim_start().len();
    for paragraph in help.split("\n\n") {
        let lines: Vec<&str> = paragraph.lines().collect();
        for block in lines.chunk_by(|one, next| (indent(one) == 0) == (indent(next) == 0)) {
            match block.iter().map(|line| indent(line)).min().unwrap_or_default() {
                0 => page.paragraph(&sentence(&block.join(" "))),
                margin => page.code_block("sh", &joined(block.iter().map(|line| &line[margin..]), "\n")),
            }
        }
    }
}

fn children(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|child| !child.is_hide_set())
}

fn options(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|arg| !arg.is_hide_set() && !matches!(arg.get_long(), Some("help" | "version")))
}

/// Returns the full name, such as `tenure task ls`.
fn name(command: &Command) -> &str {
    command.get_bin_name().expect("the command is built")
}

fn text(help: Option<&StyledStr>) -> String {
    help.map(ToString::to_string).unwrap_or_default()
}

const INDEX: [&str; 2] = ["command", "purpose"];
const OPTIONS: [&str; 3] = ["argument", "meaning", "default"];
