//! The folder of `--results`, with the output of each line in a file.
//!
//! # Invariants
//!
//! * A file gets its name only when it is complete. `N.out` is the whole stdout of a command that has succeeded.
//! * The files of a line belong to one run of its command.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use api::diagnostic::{Code, Diagnostic};
use sdk::handler::outputs::Stream;
use tempfile::NamedTempFile;

use super::{CommandOutput, Copied, OutputError, Outputs, Sink};

/// A folder for outputs.
#[derive(Debug)]
pub(crate) struct ResultsFolder(PathBuf);

impl ResultsFolder {
    /// Creates the folder if it is missing, and checks that it takes files.
    pub(crate) fn create(path: &Path) -> Result<Self, Diagnostic> {
        let folder = Self(path.to_owned());
        match fs::create_dir_all(path).and_then(|()| folder.draft()) {
            Ok(_) => Ok(folder),
            Err(error) => Err(Diagnostic { code: Code::Usage, ..folder.failure(&error) }),
        }
    }

    /// Writes stdout to `N.out`, or to `N.failed` unless the task is done, and any stderr to `N.err`.
    pub(crate) async fn save(
        &self,
        outputs: &Outputs,
        number: u64,
        is_done: bool,
        it: &CommandOutput,
    ) -> Result<(), OutputError> {
        let failed = |error: io::Error| OutputError::Other(self.failure(&error));
        let (mut stdout, mut stderr) = (self.draft().map_err(failed)?, None);
        let sink: Sink<'_> = &mut |bytes| stdout.write_all(bytes).map_err(|error| self.failure(&error));
        outputs.copy(it, Stream::Stdout, &mut Copied::default(), sink).await?;
        if !it.report.stderr.is_empty() {
            let mut file = self.draft().map_err(failed)?;
            outputs.copy_stderr(it, &mut |bytes| file.write_all(bytes).map_err(|error| self.failure(&error))).await?;
            stderr = Some(file);
        }
        let whole = it.check_whole();
        let ending = if is_done && whole.is_ok() { "out" } else { "failed" };
        self.replace(number, [("err", stderr), (ending, Some(stdout))]).map_err(failed)?;
        whole
    }

    /// Replaces all files of a line by these drafts, each with the ending of its name.
    fn replace(&self, number: u64, drafts: [(&str, Option<NamedTempFile>); 2]) -> io::Result<()> {
        let path = |ending: &str| self.0.join(format!("{number}.{ending}"));
        for ending in ["out", "failed", "err"] {
            match fs::remove_file(path(ending)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        for (ending, draft) in drafts {
            if let Some(draft) = draft {
                draft.persist(path(ending))?;
            }
        }
        Ok(())
    }

    /// Creates a hidden file whose mode follows the umask, like one that a shell creates.
    fn draft(&self) -> io::Result<NamedTempFile> {
        tempfile::Builder::new().prefix(".tenure-").permissions(Permissions::from_mode(0o666)).tempfile_in(&self.0)
    }

    fn failure(&self, error: &io::Error) -> Diagnostic {
        Diagnostic::new(Code::Internal, format!("cannot write results to `{}`: {error}", self.0.display()))
            .hint("name a folder that you may write to, and that has enough space")
    }
}

#[cfg(test)]
mod tests {
    use api::client::Cluster;

    use super::*;
    use crate::shell::output::{Color, Format, Output};

    #[tokio::test]
    async fn only_a_whole_success_is_an_out_file_and_it_replaces_an_earlier_run() {
        let place = tempfile::tempdir().unwrap();
        let folder = ResultsFolder::create(place.path()).unwrap();
        let outputs = Outputs::new(Cluster::new([]), &Output::new(Format::Table, Color::Never, true, true), None);
        let of_old_worker = "[tenure: the first 9 bytes of stdout are missing here, the last 3 follow]\nend";
        for (stdout, stderr, is_done, names) in [
            ("half", "why", false, &["7.err", "7.failed"][..]),
            (of_old_worker, "", true, &["7.failed"]),
            ("all", "", true, &["7.out"]),
        ] {
            let result = serde_json::json!({ "stdout": stdout, "stderr": stderr });
            let it = CommandOutput::parse("t1", result.to_string().as_bytes()).unwrap();
            assert_eq!(folder.save(&outputs, 7, is_done, &it).await.is_err(), stdout == of_old_worker);
            assert_eq!(fs::read_dir(place.path()).unwrap().count(), names.len());
            assert_eq!(fs::read_to_string(place.path().join(names[names.len() - 1])).unwrap(), stdout);
        }
    }
}
