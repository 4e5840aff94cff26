//! Reports the violations that the invariant monitor finds. The monitor is a part of the replica, and checks the
//! replicated state at run time, for example that no task ends twice. Each violation increments a metric. If it comes
//! with a *history*, the last changes before it, it is also logged and written to a file.
//!
//! # Invariants
//!
//! * The replica never waits for these files, because the disk may hang.
//! * The directory holds at most [`FILES_MAX`] files. The oldest one is removed first.

use std::path::{Path, PathBuf};
use std::{fs, io, thread};

use tenure_protocol::replica::{Rule, Violation};

use crate::clock;
use crate::store::{create_private_directory, spare};

/// Reports violations.
#[derive(Clone, Debug)]
pub(crate) struct Violations {
    /// The directory for the files. `None` if the node stores nothing.
    folder: Option<PathBuf>,
}

impl Violations {
    /// Creates the metric with the value zero for every rule, so that the first violation shows as an increase.
    pub(crate) fn new(data: Option<&Path>) -> Self {
        Rule::ALL.into_iter().for_each(|rule| count(rule, 0));
        Self { folder: data.map(|data| data.join(spare::VIOLATIONS)) }
    }

    /// Reports a violation. Those without a history are only counted, because there may be many.
    pub(crate) fn report(&self, violation: Violation) {
        count(violation.rule, 1);
        if violation.history.is_empty() {
            return;
        }
        tracing::error!(
            rule = violation.rule.as_str(), evidence = %violation.evidence,
            "an invariant of the cluster is broken: please report this with the directory `violations` of the data \
             directory"
        );
        let Some(folder) = self.folder.clone() else { return };
        let name = format!("{:015}-{}.txt", clock::unix_ms(), violation.rule.as_str());
        let save = move || {
            if let Err(error) = save(&folder, &name, &violation) {
                tracing::warn!(%error, "cannot save the history of a violation");
            }
        };
        // The system may refuse a thread. The log has the evidence.
        let _ = thread::Builder::new().name("tenure-violation".into()).spawn(save);
    }
}

fn count(rule: Rule, violations: u64) {
    metrics::counter!("tenure_invariant_violations_total", "rule" => rule.as_str()).increment(violations);
}

/// Writes a history, and removes the oldest ones.
fn save(folder: &Path, name: &str, violation: &Violation) -> io::Result<()> {
    // If this fails for another reason than that the directory exists, so does the write.
    let _ = create_private_directory(folder);
    let text = format!("{}: {}\n\n{}\n", violation.rule.as_str(), violation.evidence, violation.history.join("\n"));
    fs::write(folder.join(name), text)?;
    let mut files = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    // The names begin with the time.
    files.sort();
    let surplus = files.len().saturating_sub(FILES_MAX);
    files.iter().take(surplus).try_for_each(fs::remove_file)
}

/// The maximum number of files in the directory.
const FILES_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::{Duration, Instant};

    use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
    use tracing::{Event, Level, Subscriber, span};

    use super::*;

    /// A recorder in which all counters share one value.
    struct Total(Arc<AtomicU64>);

    impl Recorder for Total {
        fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

        fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
            assert_eq!(key.name(), "tenure_invariant_violations_total");
            Counter::from_arc(self.0.clone())
        }

        fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
            Gauge::noop()
        }

        fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
            Histogram::noop()
        }
    }

    /// A log that counts its errors.
    struct Errors(AtomicU64);

    impl Subscriber for Errors {
        fn enabled(&self, _: &tracing::Metadata<'_>) -> bool {
            true
        }

        fn event(&self, event: &Event<'_>) {
            self.0.fetch_add(u64::from(*event.metadata().level() == Level::ERROR), Ordering::Relaxed);
        }

        fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
            span::Id::from_u64(1)
        }

        fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
        fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
        fn enter(&self, _: &span::Id) {}
        fn exit(&self, _: &span::Id) {}
    }

    #[test]
    fn every_violation_is_counted_and_one_with_a_history_is_logged_and_saved() {
        let errors = Arc::new(Errors(AtomicU64::new(0)));
        let _log = tracing::subscriber::set_default(Arc::clone(&errors));
        let (data, total) = (tempfile::tempdir().unwrap(), Total(Arc::default()));
        metrics::with_local_recorder(&total, || {
            let violations = Violations::new(Some(data.path()));
            for history in [vec![], vec!["t1 ended".to_owned()]] {
                violations.report(Violation { rule: Rule::OneResult, evidence: "t1 ended twice".into(), history });
            }
        });
        assert_eq!(total.0.load(Ordering::Relaxed), 2);
        assert_eq!(errors.0.load(Ordering::Relaxed), 1);
        let begin = Instant::now();
        while fs::read_dir(data.path().join("violations")).map_or(0, Iterator::count) != 1 {
            assert!(begin.elapsed() < Duration::from_mins(1), "no file was written");
            thread::sleep(Duration::from_millis(5));
        }
    }

    #[test]
    fn the_latest_histories_are_kept() {
        let data = tempfile::tempdir().unwrap();
        let folder = data.path().join("violations");
        let history = vec!["t1 ended".to_owned(), "t1 ended".to_owned()];
        let violation = Violation { rule: Rule::OneResult, evidence: "t1 ended twice".into(), history };
        for number in 0..FILES_MAX + 3 {
            save(&folder, &format!("{number:015}-one-result.txt"), &violation).unwrap();
        }
        let mut names: Vec<_> = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names.len(), 16);
        assert_eq!(names[0], "000000000000003-one-result.txt");
        let text = fs::read_to_string(folder.join(&names[0])).unwrap();
        assert_eq!(text, "one-result: t1 ended twice\n\nt1 ended\nt1 ended\n");
    }
}
