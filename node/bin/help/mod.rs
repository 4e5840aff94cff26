//! The help of the command line, and the command `help`.
//!
//! [`complete`] adds the examples and headings to the definition of a command, so manual pages have them, too.
//! [`HelpLength`] only decides how the help is printed. A parameter `tenure` is clap's definition of the top-level
//! command.

mod examples;
mod guesses;
pub(crate) mod headings;
mod overview;
#[cfg(test)]
mod tests;
pub(crate) mod timeouts;
pub(crate) mod usage;

use std::ffi::OsString;

use clap::{Arg, Command};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::shell::exit::{EXIT_CODES, Exit};
use tenure_cli::shell::output::Output;

/// Flags of `help`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of a command, or `options` or `exit-codes`
    topic: Vec<String>,
    /// Show the full help, with a description of every command and of the global options
    #[arg(short, long)]
    all: bool,
}

/// Adds examples, headings and synonyms to a command directly below `tenure`.
pub(crate) fn complete(command: Command) -> Command {
    let name = command.get_name().to_owned();
    with_synonyms(headings::add(examples::add(command, &name), &name))
}

/// The extent of the help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HelpLength {
    /// The list of commands fits one screen, and the help of each command only refers to the global options.
    Concise,
    /// The list of commands fits one screen, and the help of each command lists the global options.
    WithOptions,
    /// The list has a line for each command, and the help of each command lists the global options.
    Full,
}

impl HelpLength {
    /// Returns the length for these arguments. `--help`, unlike `-h`, includes the global options, so that a search in
    /// its output finds every option.
    pub(crate) fn from_arguments(words: impl Iterator<Item = OsString>) -> Self {
        let is_long = words.take_while(|word| word != "--").any(|word| word == "--help");
        if is_long { Self::WithOptions } else { Self::Concise }
    }

    /// Gives this length to the help of all commands.
    pub(crate) fn apply(self, tenure: Command) -> Command {
        let list_commands = if self == Self::Full { overview::full } else { overview::concise };
        let commands = list_commands(tenure.get_styles());
        let (overview, options) = if self == Self::Concise {
            (commands, REFERENCE.to_owned())
        } else {
            let options = global_options(&tenure);
            (format!("{commands}\n\n{options}\n{OWN_OPTIONS}"), options)
        };
        let template = [TEMPLATE_HEAD, &options].concat();
        // The template already contains the global options or a reference to them, so clap must not list them again.
        let hidden = tenure.mut_args(|flag| if flag.is_global_set() { flag.hide(true) } else { flag });
        with_template(hidden, &template).override_help(overview)
    }
}

/// Gives each subcommand the synonyms of its names, as aliases that the help does not show.
fn with_synonyms(command: Command) -> Command {
    command.mut_subcommands(|inner| {
        let has = |word: &&str| inner.get_name() == *word || inner.get_all_aliases().any(|alias| alias == *word);
        let fitting = SYNONYMS.into_iter().filter(|words| words.iter().any(has));
        let missing: Vec<&str> = fitting.flatten().copied().filter(|word| !has(word)).collect();
        with_synonyms(inner.aliases(missing))
    })
}

fn with_template(command: Command, template: &str) -> Command {
    let command = with_long_layout(command).help_template(template.to_owned());
    command.mut_subcommands(|inner| with_template(inner, template))
}

/// Makes `--help` print each `[env: …]` and `[possible values: …]` on its own line, where a script can find it. In the
/// compact layout, a line break can fall inside the brackets.
fn with_long_layout(command: Command) -> Command {
    let has_choices = |flag: &Arg| flag.get_action().takes_values() && !flag.get_possible_values().is_empty();
    let has_notes = command.get_arguments().any(|flag| flag.get_env().is_some() || has_choices(flag));
    // clap uses the long layout as soon as any part of the help has a long form.
    match command.get_before_help().filter(|_| has_notes).cloned() {
        Some(examples) => command.before_long_help(examples),
        None => command,
    }
}

/// Returns the section on the global options, with a line or two for each.
fn global_options(tenure: &Command) -> String {
    let flags = tenure.get_arguments().filter(|flag| flag.is_global_set()).cloned();
    let only = Command::new("tenure").args(flags).disable_help_flag(true).term_width(WIDTH);
    only.help_template("Global options:\n{options}").render_help().to_string().trim_end().to_owned()
}

/// Prints the help for a topic.
pub(crate) fn run(args: &Args, tenure: Command, output: &Output) -> Result<Exit, Diagnostic> {
    text(args, tenure)?.trim_end().lines().for_each(|line| output.line(line));
    Ok(Exit::OK)
}

fn text(args: &Args, tenure: Command) -> Result<String, Diagnostic> {
    if args.topic == ["exit-codes"] {
        return Ok(EXIT_CODES.to_owned());
    }
    if args.topic == ["options"] {
        return Ok(global_options(&tenure));
    }
    let mut tenure = if args.all { HelpLength::Full } else { HelpLength::Concise }.apply(tenure);
    tenure.build();
    let mut command = &tenure;
    for (place, name) in args.topic.iter().enumerate() {
        command = command.find_subcommand(name).ok_or_else(|| {
            let mut tips = guesses::tips(&tenure, &args.topic[..place], name);
            tips.push("`tenure help` lists the commands, and `tenure help exit-codes` the exit codes".to_owned());
            Diagnostic::new(Code::Usage, format!("there is no command `{name}`")).hint(tips.join("; "))
        })?;
    }
    let mut command = command.clone();
    let has_details =
        command.get_long_about().is_some() || command.get_arguments().any(|flag| flag.get_long_help().is_some());
    Ok(if has_details { command.render_long_help() } else { command.render_help() }.to_string())
}

/// Maximum width of the help, in columns.
pub(crate) const WIDTH: usize = 110;

/// The words that users guess for a subcommand, such as `list` for `ls`.
const SYNONYMS: [&[&str]; 5] =
    [&["ls", "list"], &["get", "show"], &["rm", "remove", "delete", "del"], &["new", "create"], &["replay", "retry"]];

/// The help of a command, up to the global options: description, examples, usage, flags and notes.
const TEMPLATE_HEAD: &str = "{about-with-newline}\n{before-help}{usage-heading} {usage}\n\n{all-args}{after-help}\n\n";

const REFERENCE: &str = "Global options, such as -o json, --node and --timeout: `tenure help options`";

const OWN_OPTIONS: &str = "  -h, --help                Print help; -h prints the short form
  -V, --version             Print version";
