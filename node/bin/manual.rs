//! The manual pages, made from the same definitions as `--help`.

use std::io;
use std::path::Path;

use api::diagnostic::{Code, Diagnostic};
use clap::Command;

/// Returns the manual page of a command. The pages of its subcommands are separate.
pub(crate) fn page(command: Command) -> Result<Vec<u8>, Diagnostic> {
    let mut page = Vec::new();
    let failed = |error: io::Error| Diagnostic::new(Code::Internal, format!("cannot create the manual page: {error}"));
    clap_mangen::Man::new(command.disable_help_subcommand(true)).render(&mut page).map_err(failed)?;
    Ok(page)
}

/// Writes the manual pages of a command and of all its subcommands to a folder, which is created if it does not exist.
pub(crate) fn write(command: Command, folder: &Path) -> Result<(), Diagnostic> {
    std::fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(command, folder)).map_err(|error| {
        Diagnostic::new(Code::Usage, format!("cannot write manual pages to {}: {error}", folder.display()))
            .hint("name a folder that you may write to")
    })
}
