//! The earliest submission in a list of tasks.
//!
//! Nodes search by a span of cluster time, which stands still without a master. So for a date, the command line asks
//! for a span that surely includes it, and compares the dates of the rows.

use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use api::parse;
use api::types::{Document, Task, Tasks};
use protocol::UnixTime;

/// The value of `--since`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Since {
    Span(Duration),
    Date(UnixTime),
}

impl Since {
    /// Returns the span to ask a node for.
    pub(super) fn span(self) -> Duration {
        match self {
            Self::Span(span) => span,
            Self::Date(date) => (UNIX_EPOCH + Duration::from_millis(date.0)).elapsed().unwrap_or_default() + MARGIN,
        }
    }

    /// Returns the number of rows to ask a node for. Any number of them may be from before a date.
    pub(super) fn rows_to_read(self, limit: u32) -> u32 {
        match self {
            Self::Span(_) => limit,
            Self::Date(_) => u32::MAX,
        }
    }

    /// Reduces a page to at most `limit` rows that belong in the list, and corrects the position of the next page.
    pub(super) fn trim(self, page: &mut Tasks<Document<Task>>, limit: usize, is_newest_first: bool) {
        if is_newest_first && page.tasks.last().is_some_and(|oldest| !self.admits(oldest)) {
            page.next = None;
        }
        page.tasks.retain(|task| self.admits(task));
        if page.tasks.len() > limit {
            page.tasks.truncate(limit);
            page.next = page.tasks.last().map(|last| last.id.clone());
        }
    }

    /// Returns true if a task of the node's answer belongs in the list.
    fn admits(self, task: &Task) -> bool {
        let Self::Date(first) = self else { return true };
        task.submitted_at.as_deref().and_then(|date| parse::date(date).ok()).is_none_or(|date| date.0 >= first.0)
    }

    /// Returns the value as the flag takes it.
    pub(super) fn text(self) -> Option<String> {
        match self {
            Self::Span(span) => Some(parse::duration_text(span)),
            Self::Date(date) => parse::date_text(date),
        }
    }
}

impl FromStr for Since {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse::duration(text).map(Self::Span).or_else(|_| parse::past(text).map(Self::Date))
    }
}

/// Allowance for the time that the requests take, and for a late clock of this machine.
const MARGIN: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn a_value_survives_its_text_and_a_date_is_exact() {
        let mut random = StdRng::seed_from_u64(1);
        let at = |ms| Task { submitted_at: parse::date_text(UnixTime(ms)), ..Task::default() };
        for _ in 0..200 {
            let ms: u64 = random.random_range(1..2_000_000_000_000);
            for (since, admits_earlier) in
                [(Since::Span(Duration::from_millis(ms)), true), (Since::Date(UnixTime(ms)), false)]
            {
                assert_eq!(since.text().unwrap().parse(), Ok(since));
                assert_eq!([since.admits(&at(ms - 1)), since.admits(&at(ms))], [admits_earlier, true]);
            }
        }
    }
}
