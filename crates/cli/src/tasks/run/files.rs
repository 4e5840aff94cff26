//! The files of a rule that a build tool runs with `tenure run`: those that it needs, and those that it makes.
//!
//! For example, a rule of make runs its compiler in the cluster, in a shared directory. If the command is interrupted,
//! make could take the half-written *target* for a finished one, so `--target` has it removed.

use std::ffi::OsString;
use std::path::PathBuf;

use tenure_api::diagnostic::Diagnostic;
use tenure_sdk::handler::exec::{ExecPayload, TargetFiles};
use tenure_sdk::handler::word::Word;

use crate::tasks::options::{CommandOptions, headings};

/// The flags that name these files.
#[derive(Debug, clap::Args)]
pub(super) struct RuleFiles {
    /// Files that the command makes in a shared directory, such as $@ in make. If the command is interrupted after it
    /// has changed one of them, that file is removed. Put -- between the files and the command
    #[arg(long, num_args = 0.., value_name = "FILE", conflicts_with = "key", help_heading = headings::ENVIRONMENT)]
    target: Vec<OsString>,
    /// Run the command only on a node that has this file or directory, for example one that shows that a share is
    /// mounted; may be repeated
    #[arg(long, value_name = "PATH", help_heading = headings::ENVIRONMENT)]
    needs_path: Vec<OsString>,
}

impl RuleFiles {
    /// Adds the files to a command.
    pub(super) fn add_to(&self, payload: &mut ExecPayload) {
        payload.targets = self.targets().cloned().map(Word).collect();
        payload.needs_paths = self.needs_path.iter().cloned().map(Word).collect();
    }

    /// Records the states of the targets on this machine before the command starts. If the command is interrupted, the
    /// caller uses the result to remove the targets that have changed since.
    pub(super) fn watch(&self, options: &CommandOptions) -> Result<TargetFiles, Diagnostic> {
        let folder = options.named_directory()?.map(|Word(folder)| PathBuf::from(folder)).unwrap_or_default();
        Ok(TargetFiles::watch(self.targets().map(|target| folder.join(target))))
    }

    /// Returns the names of the targets. Empty names are skipped: within `$(shell …)`, make has no target, so `$@` is
    /// empty.
    fn targets(&self) -> impl Iterator<Item = &OsString> {
        self.target.iter().filter(|target| !target.is_empty())
    }
}
