//! The manual pages, made from the same definitions as `--help`.

use std::io;
use std::path::Path;

use clap::Command;
use tenure_api::diagnostic::{Code, Diagnostic};

/// Returns the manual page of a command. The pages of its subcommands are separate.
pub(crate) fn page(command: Command) -> Result<Vec<u8>, Diagnostic> {
    let mut page = Vec::new();
    let failed = |error: io::Error| Diagnostic::new(Code::Internal, format!("cannot create the manual page: {error}"));
    clap_mangen::Man::new(with_examples(command).disable_help_subcommand(true)).render(&mut page).map_err(failed)?;
    Ok(page)
}

/// Writes the manual pages of a command and of all its subcommands to a directory, which is created if necessary.
pub(crate) fn write(command: Command, directory: &Path) -> Result<(), Diagnostic> {
    let command = with_examples(command);
    std::fs::create_dir_all(directory).and_then(|()| clap_mangen::generate_to(command, directory)).map_err(|error| {
        Diagnostic::new(Code::Usage, format!("cannot write manual pages to {}: {error}", directory.display()))
            .hint("choose a writable directory")
    })
}

/// Appends the examples to the notes of each command, because `clap_mangen` ignores the text that precedes the help.
fn with_examples(command: Command) -> Command {
    let parts = [command.get_after_help(), command.get_before_help()];
    let parts: Vec<String> = parts.into_iter().flatten().map(ToString::to_string).collect();
    let command = if parts.is_empty() { command } else { command.after_help(parts.join("\n\n")) };
    command.mut_subcommands(with_examples)
}
