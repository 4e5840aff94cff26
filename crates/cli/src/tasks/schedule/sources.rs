//! The crontabs that an import reads: stdin, files, and directories such as `/etc/cron.d`.
//!
//! `tenure schedule import` turns the lines of crontabs into schedules. There are two formats. A *system* crontab, such
//! as `/etc/crontab`, names a user before each command. A *user* crontab does not. It is usually kept in cron's *spool*
//! directory, under the name of its owner.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::User;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;

use super::crontab::{self, CronJob, Crontab, CrontabFormat};
use crate::shell::output::Output;
use crate::shell::value::{ByteSource, ShortForms};

/// One crontab with its origin.
pub(super) struct FoundCrontab {
    /// The file, as the user has named it. Empty for stdin.
    shown: String,
    /// The name under which its schedules are listed. Empty for stdin, which may come from anywhere.
    pub(super) name: String,
    /// The user who owns it, if it is in cron's spool directory.
    pub(super) owner: Option<String>,
    pub(super) crontab: Crontab,
}

impl FoundCrontab {
    /// Returns the words for a line, such as `cron.d/backup, line 3`.
    pub(super) fn place(&self, line: usize) -> String {
        if self.shown.is_empty() { format!("line {line}") } else { format!("{}, line {line}", self.shown) }
    }
}

/// Reads the crontabs at a path. `is_system` says whether their lines name a user. Without it, the location of each
/// file decides.
pub(super) fn read(path: &Path, is_system: Option<bool>, output: &Output) -> Result<Vec<FoundCrontab>, Diagnostic> {
    let files = if path.is_dir() { files_in(path, output)? } else { vec![path.to_owned()] };
    files.iter().map(|file| read_file(file, is_system)).collect()
}

/// Returns the name of a crontab or of a directory of crontabs: the host name and the absolute path. Empty for stdin
/// and pipes.
pub(super) fn name_of(path: &Path) -> String {
    let is_stream = path == Path::new("-") || !(path.is_file() || path.is_dir()) || path.starts_with("/dev");
    match std::path::absolute(path) {
        Ok(path) if !is_stream => {
            let path: PathBuf = path.components().collect();
            format!("{}:{}", tenure_platform::host_name().unwrap_or_default(), path.display())
        }
        _ => String::new(),
    }
}

/// Returns the files of a directory that cron reads. It ignores others, such as `job.dpkg-old` and `job~`.
fn files_in(directory: &Path, output: &Output) -> Result<Vec<PathBuf>, Diagnostic> {
    let entries = std::fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut files: Vec<PathBuf> = entries
        .map_err(|error| Diagnostic::new(Code::Usage, format!("cannot read {}: {error}", directory.display())))?;
    files.sort();
    files.retain(|file| {
        let name = file.file_name().unwrap_or_default().as_bytes();
        let has_plain_name = name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(byte));
        let is_read = file.is_file() && (has_plain_name || is_in_spool(file));
        if !is_read && !name.starts_with(b".") {
            output.note(format!("{} is left out, because cron ignores it, too", file.display()));
        }
        is_read
    });
    Ok(files)
}

fn read_file(file: &Path, is_system: Option<bool>) -> Result<FoundCrontab, Diagnostic> {
    // The path `-` stands for stdin.
    let bytes = ByteSource::of(None, Some(file), ShortForms::None).map_or(Ok(Vec::new()), ByteSource::read)?;
    let text = parse::lines_of_file(&bytes);
    let absolute_path = std::path::absolute(file).unwrap_or_default();
    let is_of_system = absolute_path.ends_with("etc/crontab")
        || absolute_path.parent().is_some_and(|directory| directory.ends_with("cron.d"));
    let crontab = crontab::read(
        &text,
        if is_system.unwrap_or(is_of_system) { CrontabFormat::System } else { CrontabFormat::User },
    );
    let is_format_guessed = is_system.is_none() && !is_in_spool(&absolute_path);
    // A system crontab that is read in the user format would run the names of its users as programs.
    if is_format_guessed && !crontab.jobs.is_empty() && crontab.jobs.iter().all(begins_with_user) {
        return Err(Diagnostic::new(Code::Usage, "each command of the crontab begins with the name of a user")
            .hint("add --system if its lines name users, as in /etc/crontab, or else --system=false"));
    }
    let shown = if file == Path::new("-") { String::new() } else { file.display().to_string() };
    let owner =
        file.file_name().filter(|_| is_in_spool(&absolute_path)).map(|name| name.to_string_lossy().into_owned());
    Ok(FoundCrontab { shown, name: name_of(file), owner, crontab })
}

/// Returns true for a file of `/var/spool/cron`, which has the name of its owner.
fn is_in_spool(file: &Path) -> bool {
    file.parent().is_some_and(|directory| directory.ends_with("cron/crontabs") || directory.ends_with("spool/cron"))
}

/// Returns true if the first of several words is a user of this machine, and not a program. `sync` and `mail` are both.
fn begins_with_user(job: &CronJob) -> bool {
    let mut words = job.command.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    // This applies only to a line that was read without a user, and whose command has at least two words.
    let (None, Some(Ok(first)), Some(_)) = (&job.user, words.next().map(str::from_utf8), words.next()) else {
        return false;
    };
    let paths = [job.variable("PATH").cloned(), std::env::var_os("PATH")];
    let has_program = |path: &OsStr| std::env::split_paths(path).any(|directory| directory.join(first).is_file());
    User::from_name(first).is_ok_and(|user| user.is_some()) && !paths.iter().flatten().any(|path| has_program(path))
}
