//! Finds the task that a job has made from a line of its input.
//!
//! Users name a line, but the cluster looks tasks up by their *number* in the job. A header or an empty line has no
//! task, so the two may differ: after a header, line 2 is task number 1.

use tenure_api::client::Cluster;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::tasks::jobs::{self, JobTasksQuery};
use tenure_api::types::Task;

/// The lines of one job.
#[derive(Clone, Copy)]
pub(crate) struct JobLines<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) name: &'a str,
    pub(crate) id: u64,
}

impl JobLines<'_> {
    /// Returns the number of the first task that does not come before a line. That task may not exist.
    pub(crate) async fn first_from(self, line: u64) -> Result<u64, Diagnostic> {
        search(line, |number| async move { Ok(self.fetch_task(one_from(number)).await?.as_ref().map(number_of)) }).await
    }

    /// Returns the task of a line, without its output.
    pub(crate) async fn task_of(self, line: u64) -> Result<Option<Task>, Diagnostic> {
        self.find(line, false).await
    }

    /// Returns the task of a line, without its output, but with its input if `inputs` is set.
    pub(crate) async fn find(self, line: u64, inputs: bool) -> Result<Option<Task>, Diagnostic> {
        let query = JobTasksQuery { inputs, ..one_from(self.first_from(line).await?) };
        Ok(self.fetch_task(query).await?.filter(|task| number_of(task) == line))
    }

    async fn fetch_task(self, query: JobTasksQuery) -> Result<Option<Task>, Diagnostic> {
        let query = JobTasksQuery { id: Some(self.id), ..query };
        Ok(self.cluster.call(jobs::TASKS, self.name, &query).await?.tasks.pop())
    }
}

/// Returns the number of a task's input line. If the job has no line numbers, it returns the task's number in the job.
pub(crate) fn number_of(task: &Task) -> u64 {
    task.line.max(task.number).unwrap_or_default()
}

/// Returns a query for one task of a job, without its output.
pub(crate) fn one_from(number: u64) -> JobTasksQuery {
    JobTasksQuery { from: Some(number), limit: Some(1), brief: true, ..JobTasksQuery::default() }
}

/// The hint for a line without a task.
pub(crate) const COUNTING: &str = "count the lines of its input from 1, including empty ones and a header";

/// Finds the number of the first task at or after `line`, by binary search. `line_at` returns the line of the task with
/// a given number. A task's number is at most its line, so the search first probes the number `line`, which is close if
/// few lines were skipped.
async fn search<F>(line: u64, line_at: impl Fn(u64) -> F) -> Result<u64, Diagnostic>
where
    F: Future<Output = Result<Option<u64>, Diagnostic>>,
{
    let (mut low, mut high, mut probe) = (1_u64, line, line);
    while low < high {
        match line_at(probe).await? {
            Some(found) if found < line => low = probe + 1,
            // Each task is at least one line after the previous one, so the wanted task is at most `found - line` tasks
            // before this one.
            Some(found) => (low, high) = (low.max(probe.saturating_sub(found - line)), probe),
            None => high = probe,
        }
        probe = low.midpoint(high);
    }
    Ok(low)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_search_finds_a_line_whichever_lines_are_skipped() {
        for kept in 0..256_u64 {
            let lines: Vec<u64> = (1..=8_u64).filter(|line| kept & (1 << (line - 1)) != 0).collect();
            for line in (0..=10).chain([u64::MAX]) {
                let found =
                    search(line, |number| std::future::ready(Ok(lines.get(number as usize - 1).copied()))).await;
                assert_eq!(found.unwrap(), lines.partition_point(|other| *other < line) as u64 + 1, "{line} {lines:?}");
            }
        }
    }
}
