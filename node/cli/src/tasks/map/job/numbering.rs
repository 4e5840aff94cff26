//! The lines of a job's tasks. Users name lines, but requests name tasks, and a header or an empty line has no task.

use api::diagnostic::{Code, Diagnostic};
use api::types::{Task, decoded};

use super::handle::JobHandle;
use crate::tasks::map::input::Item;

/// Returns the line of a task. In a job without lines, its number and its summary stand for it.
pub(super) fn line_of(task: &Task) -> Item {
    let text = decoded(task.line_text.as_deref().or(task.summary.as_deref()), task.line_text_encoding.as_ref());
    Item { number: task.line.max(task.number).unwrap_or_default(), text: text.unwrap_or_default(), ..Item::default() }
}

/// Returns the number of the first task that does not come before a line. That task may not exist.
pub(super) async fn first_from(job: &JobHandle, line: u64) -> Result<u64, Diagnostic> {
    search(line, |number| line_at(job, number)).await
}

/// Returns the tasks of these lines.
pub(super) async fn tasks_of(job: &JobHandle, lines: &[u64]) -> Result<Vec<Task>, Diagnostic> {
    let mut tasks = Vec::new();
    for &line in lines {
        let page = job.tasks(first_from(job, line).await?, 1).await?;
        let Some(task) = page.tasks.into_iter().find(|task| line_of(task).number == line) else {
            return Err(Diagnostic::new(Code::Invalid, format!("the job {} has no task for line {line}", job.name))
                .hint("count the lines of its input from 1, including empty ones and a header"));
        };
        tasks.push(task);
    }
    Ok(tasks)
}

async fn line_at(job: &JobHandle, number: u64) -> Result<Option<u64>, Diagnostic> {
    Ok(job.tasks(number, 1).await?.tasks.first().map(|task| line_of(task).number))
}

/// Searches by halves. Each task takes at least one line, so the first probe is near if few lines were skipped.
async fn search<F>(line: u64, line_at: impl Fn(u64) -> F) -> Result<u64, Diagnostic>
where
    F: Future<Output = Result<Option<u64>, Diagnostic>>,
{
    let (mut low, mut high, mut probe) = (1_u64, line, line);
    while low < high {
        match line_at(probe).await? {
            Some(found) if found < line => low = probe + 1,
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
