//! `tenure task erase` and `tenure job erase`: erase finished tasks, with their files and related tasks (children,
//! hooks and undo tasks).
//!
//! Erasure removes a task's data before its retention period ends, for example because its input was confidential. A
//! task that cannot be erased yet is *kept*, and the command reports it as an error.
//!
//! `tasks` and `job` are the two commands. Both send their requests through an `EraseCommand`, which adds up the
//! responses, and end with its `finish`. The *members* of a job are its tasks, and the *runs* of an idempotency key are
//! the tasks that have had this key.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::erasure::{ERASE, EraseTasks, ErasedTasks, UnreachedNode};
use tenure_api::tasks::history::HistoryGap;
use tenure_api::tasks::jobs::{self, JobIdQuery, JobTasksQuery};
use tenure_api::text::{counted, quoted};
use tenure_api::types::{JobState, millis};
use tenure_protocol::TaskId;
use tenure_protocol::access::HIDDEN;

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output};
use crate::shell::progress_line::ProgressLine;
use crate::shell::retry::PAUSE;
use crate::tasks::past_tasks;
use crate::tasks::task_name::TaskName;

pub(crate) async fn tasks(names: &[TaskName], frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let mut erasure = EraseCommand::new(frame)?;
    // All keys are looked up first, because the erasure of one task also erases its related tasks.
    let (mut ids, mut keys) = (BTreeSet::new(), Vec::new());
    for name in names {
        match name {
            TaskName::Id(id) => _ = ids.insert(*id),
            TaskName::Key(key) => match name.id(&erasure.cluster).await {
                Err(error) if error.code != Code::NotFound => return Err(error),
                newest => keys.push((key, newest)),
            },
        }
    }
    for (key, newest) in keys {
        // The lookup does not search the archive, but the erasure does. So a key is unknown only if both find nothing.
        let has_runs = erasure.erase_key(key).await?;
        erasure.unknown_keys.extend(newest.err().filter(|_| !has_runs));
    }
    // If every name is an unknown key, the exit code says "not found" instead of reporting a partial erasure.
    if !names.is_empty() && erasure.unknown_keys.len() == names.len() {
        return Err(erasure.unknown_keys.remove(0));
    }
    let kept = erasure.erase(&ids).await?;
    erasure.kept.extend(kept);
    erasure.finish(KEPT_TASK_HINT).await
}

/// Removes a job, and erases its tasks and the tasks of all earlier jobs with this name.
pub(crate) async fn job(name: &str, is_forced: bool, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let mut erasure = EraseCommand::new(frame)?;
    // An empty request tests whether the token's role allows erasure. If it does not, the job must not be removed.
    erasure.cluster.call(ERASE, (), &EraseTasks::default()).await?;
    let (is_present, members) = match erasure.remove_job(name, is_forced).await {
        Err(error) if error.code == Code::NotFound => (false, BTreeSet::new()),
        members => (true, members?),
    };
    erasure.erase_when_free(&members).await?;
    // The tasks that the history lists under this job name, without the members that were just handled.
    let others = &past_tasks::of_job(&erasure.cluster, name, &frame.output).await? - &members;
    if !is_present && others.is_empty() {
        return Err(Diagnostic::new(Code::NotFound, format!("no job {name} exists, and the history has none either"))
            .hint("check the name; the job may be erased already"));
    }
    erasure.erase_when_free(&others).await?;
    erasure.finish(KEPT_MEMBER_HINT).await
}

/// The requests of one command, and their results so far.
struct EraseCommand<'a> {
    cluster: Cluster,
    output: &'a Output,
    progress: ProgressLine,
    /// Time limit for each wait: for tasks to stop, and for nodes to remove their files.
    timeout: Duration,
    /// The number of selected tasks that were erased.
    count: u64,
    /// The number of named tasks that the cluster did not find.
    unknown: u64,
    /// One error for each named idempotency key that no task has.
    unknown_keys: Vec<Diagnostic>,
    /// The selected tasks that cannot be erased, for example because they have not stopped.
    kept: BTreeSet<TaskId>,
    /// The number of related tasks that were erased.
    related: u64,
    /// The related tasks that cannot be erased.
    kept_related: BTreeSet<TaskId>,
    /// The replays of erased tasks. They have the same input but are not erased, so the user is warned.
    replays: BTreeSet<TaskId>,
    /// The gaps in the task history, which may hide related tasks.
    gaps: Vec<HistoryGap>,
}

impl<'a> EraseCommand<'a> {
    fn new(frame: &'a CommandFrame) -> Result<Self, Diagnostic> {
        Ok(Self {
            cluster: frame.cluster()?,
            output: &frame.output,
            progress: ProgressLine::default(),
            timeout: frame.timeout.unwrap_or(TIMEOUT),
            count: 0,
            unknown: 0,
            unknown_keys: Vec::new(),
            kept: BTreeSet::new(),
            related: 0,
            kept_related: BTreeSet::new(),
            replays: BTreeSet::new(),
            gaps: Vec::new(),
        })
    }

    /// Removes a job, and returns its tasks that this client may erase. They are read from the job before its removal,
    /// because the task history may lack them. A task whose type is hidden from this client's token counts as kept.
    async fn remove_job(&mut self, name: &str, is_forced: bool) -> Result<BTreeSet<TaskId>, Diagnostic> {
        let mut query = JobTasksQuery { limit: Some(PAGE), brief: true, ..JobTasksQuery::default() };
        let mut members = BTreeSet::new();
        loop {
            let page = self.cluster.call(jobs::TASKS, name, &query).await?;
            if !is_forced && matches!(page.job.state, JobState::Open | JobState::Running) {
                return Err(Diagnostic::new(Code::Conflict, format!("the job {name} is still {}", page.job.state))
                    .hint(format!("`tenure job erase --force {}` cancels and erases it", quoted(name))));
            }
            for task in &page.tasks {
                let set = if task.kind == HIDDEN { &mut self.kept } else { &mut members };
                set.extend(parse::task(&task.id));
            }
            (query.id, query.after) = (Some(page.job.id), page.next);
            if query.after.is_none() {
                break;
            }
        }
        self.cluster.call(jobs::REMOVE, name, &JobIdQuery { id: query.id }).await?;
        Ok(members)
    }

    /// Erases the tasks of a removed job. The job keeps them until all have stopped, so this retries until the timeout.
    async fn erase_when_free(&mut self, tasks: &BTreeSet<TaskId>) -> Result<(), Diagnostic> {
        let (mut kept, begin) = (self.erase(tasks).await?, Instant::now());
        while !kept.is_empty() && begin.elapsed() < self.timeout {
            tokio::time::sleep(PAUSE).await;
            kept = self.erase(&kept).await?;
        }
        self.kept.extend(kept);
        Ok(())
    }

    /// Erases tasks, and returns those that are kept.
    async fn erase(&mut self, tasks: &BTreeSet<TaskId>) -> Result<BTreeSet<TaskId>, Diagnostic> {
        let (mut request, mut kept) = (EraseTasks::default(), BTreeSet::new());
        for part in Vec::from_iter(tasks).chunks(PAGE as usize) {
            request.tasks = id_strings(part.iter().copied());
            let response = self.send(&request).await?;
            self.unknown += (part.len() as u64).saturating_sub(response.count + response.kept.len() as u64);
            kept.extend(ids(&response.kept));
            // A replay that this command names is not left behind.
            self.replays.retain(|replay| !tasks.contains(replay));
        }
        Ok(kept)
    }

    /// Erases all runs of a key, and returns true if it has any.
    async fn erase_key(&mut self, key: &str) -> Result<bool, Diagnostic> {
        let mut request = EraseTasks::default();
        request.key = Some(key.to_owned());
        let response = self.send(&request).await?;
        self.kept.extend(ids(&response.kept));
        Ok(response.count > 0 || !response.kept.is_empty())
    }

    /// Sends a request, and adds its results, except for the named tasks that are kept.
    async fn send(&mut self, request: &EraseTasks) -> Result<ErasedTasks, Diagnostic> {
        self.progress.show(&format!("{} erased so far", counted(self.count + self.related, "task")), self.output);
        let response = self.cluster.poll(ERASE.request((), request), SEARCH_MAX).await?;
        (self.count, self.related) = (self.count + response.count, self.related + response.related);
        self.kept_related.extend(ids(&response.kept_related));
        self.replays.extend(ids(&response.replays));
        for gap in &response.gaps {
            if !self.gaps.contains(gap) {
                self.gaps.push(gap.clone());
            }
        }
        Ok(response)
    }

    /// Waits until the nodes have removed their files, and prints the result. `hint` is about kept tasks.
    async fn finish(self, hint: &str) -> Result<Exit, Diagnostic> {
        let mut request = EraseTasks::default();
        request.wait_ms = Some(millis(self.timeout));
        let mut erased = self.cluster.poll(ERASE.request((), &request), self.timeout).await?;
        (erased.count, erased.kept) = (self.count, id_strings(&self.kept));
        (erased.related, erased.kept_related) = (self.related, id_strings(&self.kept_related));
        (erased.replays, erased.gaps) = (id_strings(&self.replays), self.gaps);
        print(&erased, self.output);
        let kept = [(&erased.kept, "task", hint), (&erased.kept_related, "related task", KEPT_RELATED_HINT)];
        let mut errors = Vec::new();
        for (tasks, noun, hint) in kept.into_iter().filter(|(tasks, ..)| !tasks.is_empty()) {
            let why = format!("{} cannot be erased: {}", counted(tasks.len(), noun), abbreviated_ids(tasks));
            errors.push(Diagnostic::new(Code::Conflict, why).hint(hint));
        }
        if self.unknown > 0 {
            let why = format!("{} could not be found", counted(self.unknown, "task"));
            errors.push(Diagnostic::new(Code::NotFound, why).hint(UNKNOWN_HINT));
        }
        errors.extend(self.unknown_keys);
        errors.iter().for_each(|error| self.output.error(error));
        Ok(if errors.is_empty() { Exit::OK } else { Exit::FAILED })
    }
}

fn ids(id_strings: &[String]) -> impl Iterator<Item = TaskId> {
    id_strings.iter().flat_map(|id| parse::task(id))
}

fn id_strings<'a>(tasks: impl IntoIterator<Item = &'a TaskId>) -> Vec<String> {
    tasks.into_iter().map(TaskId::to_string).collect()
}

/// Returns the first ids of a list, for a message.
fn abbreviated_ids(tasks: &[String]) -> String {
    let more = if tasks.len() > NAMED_MAX { " ..." } else { "" };
    format!("{}{more}", tasks[..tasks.len().min(NAMED_MAX)].join(" "))
}

fn print(erased: &ErasedTasks, output: &Output) {
    match output.format() {
        Format::Json | Format::Jsonl => return output.json(erased),
        Format::Name => output.line(erased.count.to_string()),
        Format::Table | Format::Wide => {
            output.line(format!("erased tasks: {}", erased.count));
            if erased.related > 0 {
                output.line(format!("erased children, hooks and undo tasks: {}", erased.related));
            }
        }
    }
    if erased.count > 0 {
        output.note("the following copies are not erased:");
        erased.remains.iter().for_each(|place| output.note(format!("  {place}")));
    }
    if !erased.replays.is_empty() {
        let replays = abbreviated_ids(&erased.replays);
        output.warning(&format!("replays have the same input, and are not erased: {replays}; erase them, too"));
    }
    for gap in &erased.gaps {
        output.warning(&format!(
            "related tasks may be missed, because the history has {}",
            past_tasks::gap_in_words(gap)
        ));
    }
    for UnreachedNode { node, reason, .. } in &erased.unreached {
        output.warning(&format!("{node} may still have files, and removes them as soon as it can: {reason}"));
    }
}

const KEPT_TASK_HINT: &str = "a task cannot be erased until it has finished and stopped, or while another task \
                              needs it; to erase a task of a job, use `tenure job erase NAME`";

const KEPT_MEMBER_HINT: &str = "repeat the command when the tasks have stopped and no other task needs them; \
                                to erase the tasks of another team, use that team's token";

const KEPT_RELATED_HINT: &str = "they are unfinished, or a replay or another task needs them; erase them later by \
                                 their ids, which `-o json` lists in full";

const UNKNOWN_HINT: &str =
    "check the ids; a token with a prefix finds only tasks that have a record or are in the history";

/// Maximum number of tasks in a request or a response.
const PAGE: u32 = 1_000;

/// Maximum number of kept tasks that a message names.
const NAMED_MAX: usize = 10;

/// The time limit of each wait, unless `--timeout` gives one.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The time that a node gets to search its history and its archive for related tasks.
const SEARCH_MAX: Duration = Duration::from_secs(140);
