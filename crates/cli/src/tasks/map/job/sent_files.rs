//! The files that the commands of a stored job receive and return, and their replacement by a retry.
//!
//! A command that sends or returns files runs in a *workspace*, a temporary directory on its worker. `job retry --send`
//! replaces the upload that has the same name in that directory.
//!
//! An `ExecPayload` is the input of a command's task. Its `send` lists the uploads, `send_names` the paths under which
//! they were sent, and `returned` the files that come back. An `UnreadPath` is a local path that is still to be
//! uploaded, together with its name in the workspace. `tarball::inner_name` returns that name for a relative path that
//! stays within its directory.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::tasks::jobs::{self, JobTasksQuery};
use tenure_api::text::{listed, quoted};
use tenure_api::types::{JobTasks, Task};
use tenure_sdk::handler::exec::ExecPayload;
use tenure_sdk::handler::tarball;

use super::handle::{JobHandle, PAGE};
use crate::shell::output::Output;
use crate::tasks::sending::{FileOptions, UnreadPath, shown};

/// Returns the command of a job's first line. It serves only hints and descriptions, so errors are ignored.
pub(super) async fn first_command(name: &str, cluster: &Cluster) -> Option<ExecPayload> {
    let query = JobTasksQuery { limit: Some(1), ..with_inputs() };
    let page: JobTasks = cluster.call(jobs::TASKS, name, &query).await.ok()?;
    command_of(page.tasks.first()?)
}

/// Refuses to send a path that an awaited job returns, because the lines would get an old version of it.
///
/// Only the first line of that job is read, and the placeholders in `sent` have no values yet. So an awaited job that
/// returns other paths causes a warning.
pub(super) async fn check_dependencies(
    sent: &[PathBuf],
    after: &[String],
    cluster: &Cluster,
    output: &Output,
) -> Result<(), Diagnostic> {
    for name in after {
        let (command, name) = (first_command(name, cluster).await.unwrap_or_default(), quoted(name));
        check_awaited(sent, &name, &command, output)?;
    }
    Ok(())
}

/// Refuses to send a path that the command of the job `name` returns, and warns if it returns other paths.
fn check_awaited(sent: &[PathBuf], name: &str, command: &ExecPayload, output: &Output) -> Result<(), Diagnostic> {
    let returned =
        BTreeSet::from_iter(command.returned.iter().filter_map(|path| tarball::inner_name(Path::new(&path.0))));
    let is_returned = |path: &Path| tarball::inner_name(path).is_some_and(|inner| overlaps(&inner, &returned));
    if let Some(path) = sent.iter().find(|path| is_returned(path)) {
        let why = format!("cannot send `{}`: {name} returns files there, and only a client gets them", shown(path));
        let hint = format!("fetch them with `tenure job attach {name}`, and then submit without waiting for {name}");
        return Err(Diagnostic::new(Code::Usage, why).hint(hint));
    }
    if !returned.is_empty() {
        output.warning(&format!(
            "--send takes the files as they are on this machine now, without those that {name} has yet to return; to \
             send those, run `tenure job attach {name}` first"
        ));
    }
    Ok(())
}

/// Uploads the files of `job retry --send`, and returns their hashes. `named` are the tasks that the user has chosen
/// for the retry. If there are none, the failed tasks are retried.
pub(super) async fn upload_replacements(
    files: &FileOptions,
    named: &[Task],
    job: &JobHandle,
) -> Result<Vec<String>, Diagnostic> {
    if files.send.is_empty() {
        return Ok(Vec::new());
    }
    let commands =
        if named.is_empty() { sample_commands(job).await? } else { named.iter().filter_map(command_of).collect() };
    let have_workspaces = !commands.is_empty() && commands.iter().all(ExecPayload::has_workspace);
    let names = commands.iter().flat_map(|command| &command.send_names);
    let names = BTreeSet::from_iter(names.filter_map(|sent| tarball::inner_name(Path::new(&sent.name.0))));
    let sources = files.send.iter().map(|path| source_of(path, &names)).collect::<Result<Vec<_>, _>>()?;
    // A path is known to replace nothing only if the commands have recorded the names of all their uploads.
    if have_workspaces && commands.iter().all(|command| command.send.len() == command.send_names.len()) {
        for source in sources.iter().filter(|source| source.path().exists() && !overlaps(&source.name(), &names)) {
            job.output.warning(&replaces_nothing(source, &commands[0]));
        }
    }
    files.upload_replacements(sources, &job.name, &job.cluster, &job.output).await
}

/// Returns the commands of the first failed tasks, and the command of the job's first task.
async fn sample_commands(job: &JobHandle) -> Result<Vec<ExecPayload>, Diagnostic> {
    let mut commands = Vec::new();
    // Two queries: a page of the failed tasks, and then the first task in any state.
    for (failed, limit) in [(true, PAGE), (false, 1)] {
        let query = JobTasksQuery { id: Some(job.id), failed, limit: Some(limit), ..with_inputs() };
        let page: JobTasks = job.cluster.call(jobs::TASKS, &job.name, &query).await?;
        commands.extend(page.tasks.iter().filter_map(command_of));
    }
    Ok(commands)
}

/// Returns the source for a path, under the name that the job uses for it. An absolute path may stand for a relative
/// path that the job has sent.
fn source_of(path: &Path, names: &BTreeSet<PathBuf>) -> Result<UnreadPath, Diagnostic> {
    let source = UnreadPath::new(path)?;
    if tarball::inner_name(path).is_some() || names.contains(&source.name()) {
        return Ok(source);
    }
    Ok(match below_current_directory(path).filter(|relative| overlaps(relative, names)) {
        Some(relative) => source.named(relative),
        None => source,
    })
}

fn below_current_directory(path: &Path) -> Option<PathBuf> {
    // The last part may be a link, which keeps its own name.
    let real = match path.parent().zip(path.file_name()) {
        Some((parent, last)) => parent.canonicalize().ok()?.join(last),
        None => path.canonicalize().ok()?,
    };
    Some(real.strip_prefix(std::env::current_dir().ok()?).ok()?.to_owned())
}

/// Returns true if a name is one of these, lies within one, or contains one.
fn overlaps(name: &Path, names: &BTreeSet<PathBuf>) -> bool {
    names.iter().any(|sent| name.starts_with(sent) || sent.starts_with(name))
}

fn replaces_nothing(source: &UnreadPath, command: &ExecPayload) -> String {
    let sent = if command.send.is_empty() { "no files".to_owned() } else { listed(&command.shown_sent()) };
    let (path, name) = (shown(source.path()), shown(source.name()));
    format!("`{path}` replaces nothing, and is added as `{name}`; the job has sent {sent}")
}

fn with_inputs() -> JobTasksQuery {
    JobTasksQuery { brief: true, inputs: true, ..JobTasksQuery::default() }
}

fn command_of(task: &Task) -> Option<ExecPayload> {
    ExecPayload::of_task(&task.kind, task.input.as_ref()?.as_bytes())
}
