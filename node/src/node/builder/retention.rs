//! The settings for the retention of finished tasks, and the settings of the archive that follow from them.
//!
//! # Invariants
//!
//! * A default never lowers what the cluster retains. For example, if a restored cluster retains results for 90 days, a
//!   node without that setting proposes 90 days, and not the default of 7. Only an explicit setting deletes results.

use std::time::Duration;

use tenure_actors::HistorySettings;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::archive::{ArchiveMode, ArchiveSettings, WantedSettings};

/// The settings that the user has given.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Retention {
    pub(super) results: Option<Duration>,
    pub(super) history: Option<Duration>,
    pub(super) history_bytes: Option<u64>,
}

impl Retention {
    pub(super) fn history(self) -> HistorySettings {
        let default = HistorySettings::default();
        let (keep, bytes) = (self.history.unwrap_or(default.keep), self.history_bytes.unwrap_or(default.bytes));
        HistorySettings { keep, bytes, ..default }
    }

    /// Refuses a retention period of results that the history would cut short.
    pub(super) fn check(self) -> Result<(), Diagnostic> {
        if self.results.is_none_or(|results| results <= self.limit()) {
            return Ok(());
        }
        Err(Diagnostic::new(Code::Config, "--result-retention is longer than the task history, which limits it")
            .hint("raise --history to at least the same time, and do not set --history-size to 0"))
    }

    /// Returns the settings that this node proposes for the archive. Tests can ask for every task to be archived.
    pub(super) fn archive(self) -> WantedSettings {
        let is_eager = std::env::var_os("TENURE_TEST_ARCHIVE_ALL").is_some_and(|value| value == "1");
        let is_limit_set = self.history.is_some() || self.history_bytes == Some(0);
        WantedSettings {
            least: ArchiveSettings {
                mode: if is_eager { ArchiveMode::Eager } else { ArchiveMode::On },
                retention: self.results.unwrap_or(RESULTS).min(self.limit()),
                bytes: self.history().bytes,
            },
            max_retention: self.results.unwrap_or(if is_limit_set { self.limit() } else { Duration::MAX }),
            max_bytes: self.history_bytes.unwrap_or(u64::MAX),
        }
    }

    /// Returns the time for which the history lists a task.
    fn limit(self) -> Duration {
        let HistorySettings { keep, bytes, .. } = self.history();
        if bytes == 0 { Duration::ZERO } else { keep }
    }
}

/// The default retention period of results.
const RESULTS: Duration = Duration::from_hours(7 * 24);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_setting_lowers_what_the_cluster_retains() {
        let days = |days: u64| Duration::from_secs(days * 24 * 3600);
        let none = Retention::default();
        // Each pair has days and GiB.
        for (settings, present, expected) in [
            (none, (0, 0), (7, 1)),
            (none, (90, 20), (90, 20)),
            (Retention { results: Some(days(7)), ..none }, (90, 20), (7, 20)),
            (Retention { history: Some(days(60)), ..none }, (90, 20), (60, 20)),
            (Retention { history: Some(days(2)), ..none }, (0, 0), (2, 1)),
            (Retention { history_bytes: Some(1 << 30), ..none }, (90, 20), (90, 1)),
            (Retention { history_bytes: Some(0), ..none }, (90, 20), (0, 0)),
        ] {
            let present = ArchiveSettings { mode: ArchiveMode::On, retention: days(present.0), bytes: present.1 << 30 };
            let ArchiveSettings { retention, bytes, .. } = settings.archive().closest_to(present);
            assert_eq!((retention, bytes), (days(expected.0), expected.1 << 30), "{settings:?}");
        }
    }
}
