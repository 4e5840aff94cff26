//! The search for the last lines of a log. It goes backwards block by block, so the length of the log costs nothing.

use tenure_api::diagnostic::Diagnostic;

use super::LogReader;

/// Returns the position at which the last lines of an attempt's log begin.
pub(super) async fn start(reader: &LogReader, attempt: u32, lines: usize) -> Result<u64, Diagnostic> {
    let end = reader.log(attempt, 0).end().await?;
    let (mut start, mut lacking) = (end, lines);
    while lacking > 0 && start > 0 {
        let block_end = start;
        let (mut log, mut line_starts) = (reader.log(attempt, block_end.saturating_sub(BLOCK)), Vec::<u64>::new());
        while let Some(part) = log.next().await? {
            start = start.min(part.offset);
            let breaks = (part.offset..block_end).zip(&part.bytes).filter(|(_, byte)| **byte == b'\n');
            line_starts.extend(breaks.map(|(position, _)| position + 1).filter(|position| *position < end));
            if part.offset + part.bytes.len() as u64 >= block_end {
                break;
            }
        }
        match line_starts.len().checked_sub(lacking) {
            Some(index) => return Ok(line_starts[index]),
            // A read from the beginning says that the whole log was removed.
            None if start == end => return Ok(0),
            // Older output is not stored any more.
            None if start == block_end => break,
            None => lacking -= line_starts.len(),
        }
    }
    Ok(start)
}

/// Length of a block, in bytes. A node sends as much in one answer.
const BLOCK: u64 = 256 << 10;
