//! A page in the text format of Prometheus.
//!
//! The response to `GET /metrics` has two parts. The handler reads most metrics from the node's state when the request
//! arrives, and adds them to a `MetricsPage`. Other crates report their metrics continuously to the `recorder`, whose
//! text is appended at the end. The *catalog* lists the type and the help text of each metric.
//!
//! # Invariants
//!
//! * Each name has one description, directly before its samples.
//! * No label can end its line or its quotes.

use std::fmt::{Display, Write as _};

use tenure_protocol::replica::Durations;

use super::catalog::Metric;

/// A page that grows metric by metric.
pub(crate) struct MetricsPage {
    text: String,
    /// The metrics of other crates, already as text.
    recorded: String,
}

impl MetricsPage {
    /// Creates a page that ends with these recorded metrics.
    pub(crate) fn new(recorded: String) -> Self {
        Self { text: String::new(), recorded }
    }

    /// Describes a metric. Returns false if another crate has recorded one with this name, because each name may appear
    /// only once.
    pub(crate) fn describe(&mut self, name: &str, kind: &str, help: &str) -> bool {
        let is_new = !self.recorded.contains(&format!("# TYPE {name} "));
        if is_new {
            let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        }
        is_new
    }

    /// Describes a metric of the catalog, like [`Self::describe`].
    pub(crate) fn begin(&mut self, name: &str) -> bool {
        let metric = Metric::find(name).expect("a test finds every name in the catalog");
        self.describe(name, metric.kind, metric.help)
    }

    /// Adds a sample of the metric that was described last.
    pub(crate) fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.text.push_str(name);
        for (place, (label, content)) in labels.iter().enumerate() {
            let _ = write!(self.text, "{}{label}=\"", if place == 0 { '{' } else { ',' });
            for char in content.chars() {
                match char {
                    '\\' => self.text.push_str("\\\\"),
                    '"' => self.text.push_str("\\\""),
                    '\n' => self.text.push_str("\\n"),
                    _ => self.text.push(char),
                }
            }
            self.text.push('"');
        }
        let _ = writeln!(self.text, "{} {value}", if labels.is_empty() { "" } else { "}" });
    }

    /// Adds a metric with one value.
    pub(crate) fn gauge(&mut self, name: &str, value: u64) {
        if self.begin(name) {
            self.sample(name, &[], value);
        }
    }

    /// Adds a histogram of seconds.
    pub(crate) fn histogram(&mut self, name: &str, durations: &Durations) {
        if self.begin(name) {
            let buckets = Durations::ENDS_MS.into_iter().map(seconds).zip(durations.counts);
            self.buckets(name, &[], buckets, seconds(durations.sum_ms), durations.count);
        }
    }

    /// Adds the samples of one histogram. Each bucket is its upper end, with the number of values that are in no lower
    /// bucket. `count` includes the values above all ends.
    pub(crate) fn buckets(
        &mut self,
        name: &str,
        labels: &[(&str, &str)],
        buckets: impl Iterator<Item = (f64, u64)>,
        sum: f64,
        count: u64,
    ) {
        let (bucket, mut up_to_end) = (format!("{name}_bucket"), 0);
        for (end, in_bucket) in buckets {
            up_to_end += in_bucket;
            self.sample(&bucket, &[labels, &[("le", &end.to_string())]].concat(), up_to_end);
        }
        self.sample(&bucket, &[labels, &[("le", "+Inf")]].concat(), count);
        self.totals(name, labels, sum, count);
    }

    /// Adds the sum and the number of the values of a histogram or a summary.
    pub(crate) fn totals(&mut self, name: &str, labels: &[(&str, &str)], sum: f64, count: u64) {
        self.sample(&format!("{name}_sum"), labels, sum);
        self.sample(&format!("{name}_count"), labels, count);
    }

    /// Returns the whole text.
    pub(crate) fn finish(self) -> String {
        self.text + &self.recorded
    }
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

/// The buckets for durations, from a fast disk sync to a very long wait.
pub(super) const SECONDS: [f64; 14] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 30.0];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_escaped() {
        let mut page = MetricsPage::new(String::new());
        page.sample("a", &[("kind", "x\"} 1\n\\"), ("state", "done")], 7);
        page.sample("b", &[], 0.5);
        assert_eq!(page.finish(), "a{kind=\"x\\\"} 1\\n\\\\\",state=\"done\"} 7\nb 0.5\n");
    }

    #[test]
    fn a_recorded_metric_comes_once() {
        let recorded = "# TYPE tenure_epoch gauge\ntenure_epoch 1\n";
        let mut page = MetricsPage::new(recorded.into());
        page.gauge("tenure_epoch", 2);
        page.gauge("tenure_voters", 3);
        let own = "# HELP tenure_voters Number of voters.\n# TYPE tenure_voters gauge\ntenure_voters 3\n";
        assert_eq!(page.finish(), [own, recorded].concat());
    }

    #[test]
    fn the_buckets_of_a_histogram_add_up() {
        let mut durations = Durations { count: 4, sum_ms: 90_000_500, ..Durations::default() };
        (durations.counts[0], durations.counts[2]) = (1, 2);
        let mut page = MetricsPage::new(String::new());
        page.histogram("tenure_task_run_seconds", &durations);
        let text = page.finish();
        for line in [
            "# TYPE tenure_task_run_seconds histogram",
            "tenure_task_run_seconds_bucket{le=\"0.005\"} 1",
            "tenure_task_run_seconds_bucket{le=\"0.025\"} 1",
            "tenure_task_run_seconds_bucket{le=\"0.1\"} 3",
            "tenure_task_run_seconds_bucket{le=\"86400\"} 3",
            "tenure_task_run_seconds_bucket{le=\"+Inf\"} 4",
            "tenure_task_run_seconds_sum 90000.5",
            "tenure_task_run_seconds_count 4",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }
}
