//! The hidden verbs with which this binary serves another of its processes.
//!
//! They start beside a node or its first command, and must not delay it. So they have a command line of their own,
//! without the global flags.

use std::process::ExitCode;

use clap::Parser;
use tenure_cli::shell::exit::Exit;
use tenure_cli::shell::output::{Color, Format, Output};
use tenure_cli::shell::parent;
use tenure_sdk::handler::janitor;

#[derive(Parser)]
#[command(name = "tenure")]
enum Helper {
    /// Run a command that ends with its parent
    #[command(name = parent::VERB)]
    Parented(parent::Args),
    /// End the commands of a node that was killed
    #[command(name = janitor::VERB)]
    Janitor,
}

/// Runs the helper that the arguments name, and returns its exit code. Returns `None` if they name none.
pub(crate) fn run() -> Option<ExitCode> {
    std::env::args_os().nth(1).filter(|verb| verb == parent::VERB || verb == janitor::VERB)?;
    let exit = match Helper::parse() {
        Helper::Parented(args) => parent::run(args).unwrap_or_else(|diagnostic| {
            Output::new(Format::Table, Color::Never, false, false).error(&diagnostic);
            diagnostic.code.into()
        }),
        Helper::Janitor => {
            janitor::run();
            Exit::OK
        }
    };
    Some(exit.into())
}
