//! The results of benchmarks. A *figure* is one measured number, such as `kv.write_1.p50`. Its *target* is the limit
//! that it should meet, if `target.rs` has one for its name.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::{Value, json};
use tenure_cli::shell::output::ms;

use super::target::{self, Target};

/// One measured number.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Figure {
    pub(super) name: String,
    pub(super) value: f64,
    pub(super) unit: &'static str,
    target: Option<Target>,
}

impl Figure {
    /// Creates a figure with the target that belongs to its name.
    pub(super) fn new(name: impl Into<String>, value: f64, unit: &'static str) -> Self {
        let name = name.into();
        let target = Target::of(&name);
        Self { name, value, unit, target }
    }

    /// Returns true if the target was met, or `None` if there is no target.
    pub(super) fn pass(&self) -> Option<bool> {
        self.target.map(|target| target.is_met_by(self.value))
    }

    /// Returns true if every machine must meet the target.
    pub(super) fn is_required(&self) -> bool {
        target::is_required(&self.name)
    }

    /// Returns true if the figure has missed a required target. That shows a defect in Tenure, and not a slow machine.
    pub(super) fn is_fault(&self) -> bool {
        self.is_required() && self.pass() == Some(false)
    }

    pub(super) fn shown(&self) -> String {
        format_number(self.value)
    }

    pub(super) fn shown_target(&self) -> String {
        self.target.map_or("-".to_owned(), |target| format!("{} {}", target.sign(), format_number(target.limit())))
    }

    pub(super) fn to_json(&self) -> Value {
        let (target, sign) = (self.target.map(Target::limit), self.target.map(Target::sign));
        let (name, value, unit) = (&self.name, self.value, self.unit);
        json!({
            "name": name, "value": value, "unit": unit,
            "is": sign, "target": target, "pass": self.pass(), "required": self.is_required(),
        })
    }
}

/// Returns the median and the maximum of some durations, in milliseconds.
pub(super) fn median_and_max(name: &str, spans: &[Duration]) -> [Figure; 2] {
    let values: Vec<f64> = spans.iter().copied().map(ms).collect();
    let max = values.iter().copied().fold(f64::NAN, f64::max);
    [Figure::new(format!("{name}.median"), median(values), "ms"), Figure::new(format!("{name}.max"), max, "ms")]
}

/// Returns the median of some values, or NaN if there are none.
pub(super) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    match values.len() {
        0 => f64::NAN,
        len if len % 2 == 1 => values[len / 2],
        len => f64::midpoint(values[len / 2 - 1], values[len / 2]),
    }
}

/// A histogram of the latencies of many calls, in microseconds, up to one minute.
#[derive(Debug)]
pub(super) struct Latencies(Histogram<u64>);

impl Latencies {
    pub(super) fn new() -> Self {
        Self(Histogram::new_with_bounds(1, 60_000_000, 3).expect("the bounds are in order"))
    }

    pub(super) fn add(&mut self, span: Duration) {
        self.0.saturating_record(u64::try_from(span.as_micros()).unwrap_or(u64::MAX));
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.0.add(&other.0).expect("all have the same bounds");
    }

    pub(super) fn count(&self) -> u64 {
        self.0.len()
    }

    /// Returns the median and the 99th percentile, in milliseconds.
    pub(super) fn figures(&self, name: &str) -> [Figure; 2] {
        let at = |quantile| self.0.value_at_quantile(quantile) as f64 / 1000.0;
        [Figure::new(format!("{name}.p50"), at(0.5), "ms"), Figure::new(format!("{name}.p99"), at(0.99), "ms")]
    }
}

fn format_number(value: f64) -> String {
    if value.abs() >= 100.0 { format!("{value:.0}") } else { format!("{value:.2}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_of_an_even_number_lies_between_the_middle_two() {
        let spans = [4, 1, 3, 2].map(Duration::from_millis);
        let [median, max] = median_and_max("x", &spans);
        assert_eq!((median.value, max.value), (2.5, 4.0));
    }

    #[test]
    fn a_figure_has_the_verdict_of_its_target_and_without_one_none() {
        assert_eq!(Figure::new("tasks.1.p50", 1.5, "ms").pass(), Some(false));
        let figure = Figure::new("tasks.1.p99", 12.0, "ms");
        assert_eq!(figure.pass(), None);
        assert_eq!(figure.to_json()["pass"], Value::Null);
    }

    #[test]
    fn only_a_miss_that_no_machine_explains_is_a_fault() {
        let is_fault = |name: &str, value: f64| Figure::new(name, value, "").is_fault();
        assert!(!is_fault("kv.write_1.p50", 1e9) && !is_fault("node.rss_own_idle", f64::NAN));
        assert!(is_fault("failover.netns.lost_acks", 1.0) && !is_fault("failover.netns.lost_acks", 0.0));
        // The system counts the connections of other programs, too.
        assert!(!is_fault("fleet.join.64.connections", 64.0));
    }

    #[test]
    fn what_was_not_measured_does_not_pass() {
        let figures = median_and_max("failover.graceful", &[]);
        assert!(figures.iter().all(|figure| figure.pass() == Some(false)));
    }
}
