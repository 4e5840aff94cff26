//! The help of the command line, and the command `help`.
//!
//! [`complete`] is a part of the definition of the commands, so manual pages have the examples, too. [`Form`] only
//! decides how the help is printed.

mod examples;
mod guesses;
mod overview;
mod synonyms;
#[cfg(test)]
mod tests;
pub(crate) mod timeouts;
pub(crate) mod usage;

use std::ffi::OsString;

use api::diagnostic::{Code, Diagnostic};
use clap::Command;
use cli::shell::exit::{EXIT_CODES, Exit};
use cli::shell::output::Output;

/// Flags of `help`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A command, `options` or `exit-codes`
    topic: Vec<String>,
    /// Leave nothing out: describe each subcommand, and the global options
    #[arg(short, long)]
    all: bool,
}

/// Adds examples and synonyms to a command directly below `tenure`.
pub(crate) fn complete(command: Command) -> Command {
    let name = command.get_name().to_owned();
    synonyms::add(examples::add(command, &name))
}

/// The extent of the help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// The commands fit one screen, and each command only refers to the global options.
    Concise,
    /// The commands fit one screen, and each command lists the global options.
    WithOptions,
    /// Each command has a line, and lists the global options.
    Full,
}

impl Form {
    /// Returns the form for these arguments. A search in the output of `--help` finds every option.
    pub(crate) fn of(words: impl Iterator<Item = OsString>) -> Self {
        let is_long = words.take_while(|word| word != "--").any(|word| word == "--help");
        if is_long { Self::WithOptions } else { Self::Concise }
    }

    /// Gives this form to the help of all commands.
    pub(crate) fn apply(self, tenure: Command) -> Command {
        let commands = if self == Self::Full { overview::full } else { overview::concise }(tenure.get_styles());
        let (overview, options) = if self == Self::Concise {
            (commands, REFERENCE.to_owned())
        } else {
            let options = global_options(&tenure);
            (format!("{commands}\n\n{options}\n{OWN_OPTIONS}"), options)
        };
        // The examples come last, where they stay on the screen.
        let template = [TEMPLATE_HEAD, &options, "{after-help}"].concat();
        let hidden = tenure.mut_args(|flag| if flag.is_global_set() { flag.hide(true) } else { flag });
        with_template(hidden, &template).override_help(overview)
    }
}

fn with_template(command: Command, template: &str) -> Command {
    command.help_template(template.to_owned()).mut_subcommands(|inner| with_template(inner, template))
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
    let mut tenure = if args.all { Form::Full } else { Form::Concise }.apply(tenure);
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

/// The help of a command, up to the global options.
const TEMPLATE_HEAD: &str = "{about-with-newline}\n{usage-heading} {usage}\n\n{all-args}\n\n";

const REFERENCE: &str = "Global options, such as -o json, --node and --timeout: `tenure help options`";

const OWN_OPTIONS: &str = "  -h, --help                Print help; -h prints the short form
  -V, --version             Print version";
