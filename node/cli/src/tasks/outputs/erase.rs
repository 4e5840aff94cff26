//! `tenure task erase` and `tenure job erase`: remove ended tasks with their outputs, logs and history.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use api::client::Cluster;
use api::diagnostic::{Code, Diagnostic};
use api::parse;
use api::tasks::erasure::{ERASE, EraseTasks, ErasedTasks, UnreachedNode};
use api::tasks::jobs::{self, JobIdQuery, JobTasksQuery};
use api::text::{counted, quoted};
use api::types::{JobState, millis};
use protocol::TaskId;
use protocol::access::HIDDEN;

use crate::shell::exit::Exit;
use crate::shell::frame::Frame;
use crate::shell::output::{Format, Output};
use crate::shell::progress_line::ProgressLine;
use crate::shell::retry::PAUSE;
use crate::tasks::past_tasks;
use crate::tasks::task_name::TaskName;

pub(crate) async fn tasks(names: &[TaskName], frame: &Frame) -> Result<Exit, Diagnostic> {
    let mut erasure = Erasure::new(frame)?;
    let tasks = TaskName::ids(names, &erasure.cluster).await?;
    erasure.kept = erasure.erase(&BTreeSet::from_iter(tasks)).await?;
    erasure.finish(KEPT_TASK).await
}

/// Removes a job, and erases its tasks and those of all earlier jobs with this name.
pub(crate) async fn job(name: &str, is_forced: bool, frame: &Frame) -> Result<Exit, Diagnostic> {
    let mut erasure = Erasure::new(frame)?;
    // If the role or the cluster version allows no erasure, the job must stay.
    erasure.cluster.call(ERASE, (), &EraseTasks::default()).await?;
    let (is_present, members) = match erasure.remove_job(name, is_forced).await {
        Err(error) if error.code == Code::NotFound => (false, BTreeSet::new()),
        members => (true, members?),
    };
    erasure.erase_when_free(&members).await?;
    let others = &past_tasks::of_job(&erasure.cluster, name, &frame.output).await? - &members;
    if !is_present && others.is_empty() {
        return Err(Diagnostic::new(Code::NotFound, format!("no job {name} exists, and the history has none either"))
            .hint("check the name; the job may be erased already"));
    }
    erasure.erase_when_free(&others).await?;
    erasure.finish(KEPT_MEMBER).await
}

/// The requests of one command, and their results so far.
struct Erasure<'a> {
    cluster: Cluster,
    output: &'a Output,
    progress: ProgressLine,
    /// Time limit for each wait: for tasks to stop, and for nodes to remove their files.
    timeout: Duration,
    count: u64,
    unknown: u64,
    kept: BTreeSet<TaskId>,
}

impl<'a> Erasure<'a> {
    fn new(frame: &'a Frame) -> Result<Self, Diagnostic> {
        Ok(Self {
            cluster: frame.cluster()?,
            output: &frame.output,
            progress: ProgressLine::default(),
            timeout: frame.timeout.unwrap_or(TIMEOUT),
            count: 0,
            unknown: 0,
            kept: BTreeSet::new(),
        })
    }

    /// Removes a job, and returns the tasks that this client may erase. The history may lack them.
    async fn remove_job(&mut self, name: &str, is_forced: bool) -> Result<BTreeSet<TaskId>, Diagnostic> {
        let mut query = JobTasksQuery { from: Some(1), limit: Some(PAGE), brief: true, ..JobTasksQuery::default() };
        let mut members = BTreeSet::new();
        while query.from.is_some() {
            let page = self.cluster.call(jobs::TASKS, name, &query).await?;
            if !is_forced && matches!(page.job.state, JobState::Open | JobState::Running) {
                return Err(Diagnostic::new(Code::Conflict, format!("the job {name} is still {}", page.job.state))
                    .hint(format!("`tenure job erase --force {}` cancels and erases it", quoted(name))));
            }
            for task in &page.tasks {
                let set = if task.kind == HIDDEN { &mut self.kept } else { &mut members };
                set.extend(parse::task(&task.id));
            }
            (query.id, query.from) = (Some(page.job.id), page.next);
        }
        self.cluster.call(jobs::REMOVE, name, &JobIdQuery { id: query.id }).await?;
        Ok(members)
    }

    /// Erases the tasks of a removed job, which keeps them until all have stopped.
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
            self.progress.show(&format!("{} erased so far", counted(self.count, "task")), self.output);
            request.tasks = part.iter().map(ToString::to_string).collect();
            let answer = self.cluster.call(ERASE, (), &request).await?;
            self.count += answer.count;
            self.unknown += (part.len() as u64).saturating_sub(answer.count + answer.kept.len() as u64);
            kept.extend(answer.kept.iter().flat_map(|id| parse::task(id)));
        }
        Ok(kept)
    }

    /// Waits until the nodes have removed their files, and prints the result. `hint` is about kept tasks.
    async fn finish(self, hint: &str) -> Result<Exit, Diagnostic> {
        let mut request = EraseTasks::default();
        request.wait_ms = Some(millis(self.timeout));
        let mut erased = self.cluster.poll(ERASE.request((), &request), self.timeout).await?;
        (erased.count, erased.kept) = (self.count, self.kept.iter().map(TaskId::to_string).collect());
        print(&erased, self.output);
        if !erased.kept.is_empty() {
            let first = erased.kept[..erased.kept.len().min(NAMED_MAX)].join(" ");
            let more = if erased.kept.len() > NAMED_MAX { " ..." } else { "" };
            let why = format!("{} cannot be erased: {first}{more}", counted(erased.kept.len(), "task"));
            self.output.error(&Diagnostic::new(Code::Conflict, why).hint(hint));
        }
        if self.unknown > 0 {
            let why = format!("{} could not be found", counted(self.unknown, "task"));
            self.output.error(&Diagnostic::new(Code::NotFound, why).hint(UNKNOWN));
        }
        Ok(if erased.kept.is_empty() && self.unknown == 0 { Exit::OK } else { Exit::FAILED })
    }
}

fn print(erased: &ErasedTasks, output: &Output) {
    match output.format() {
        Format::Json | Format::Jsonl => return output.json(erased),
        Format::Name => output.line(erased.count.to_string()),
        Format::Table | Format::Wide => output.line(format!("erased tasks: {}", erased.count)),
    }
    if erased.count > 0 {
        output.note("the following copies are not erased:");
        erased.remains.iter().for_each(|place| output.note(format!("  {place}")));
    }
    for UnreachedNode { node, reason, .. } in &erased.unreached {
        output.warning(&format!("{node} may still have files, and removes them as soon as it can: {reason}"));
    }
}

const KEPT_TASK: &str = "a task cannot be erased until it has finished and stopped, or while another task needs it; \
                         to erase a task of a job, use `tenure job erase NAME`";

const KEPT_MEMBER: &str = "repeat the command when the tasks have stopped and no other task needs them; \
                           to erase the tasks of another team, use that team's token";

const UNKNOWN: &str = "check the ids; a token with a prefix finds only tasks that have a record or are in the history";

/// Maximum number of tasks in a request or an answer.
const PAGE: u32 = 1_000;

/// Maximum number of kept tasks that a message names.
const NAMED_MAX: usize = 10;

/// The time limit of each wait, unless `--timeout` gives one.
const TIMEOUT: Duration = Duration::from_secs(30);
