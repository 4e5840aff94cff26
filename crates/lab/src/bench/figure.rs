//! The results of benchmarks. A *figure* is one measured number, such as `kv.write_1.p50`.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;
use serde_json::json;
use tenure_cli::shell::output::{Format, Output, ms};

/// One measured number.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Figure {
    pub name: String,
    /// NaN if it could not be measured.
    pub value: f64,
    unit: &'static str,
}

impl Figure {
    pub fn new(name: impl Into<String>, value: f64, unit: &'static str) -> Self {
        Self { name: name.into(), value, unit }
    }
}

/// Prints figures in the format of the output.
pub fn print(figures: &[Figure], output: &Output) {
    if output.is_json() {
        output.json(json!({ "figures": figures }));
    } else if output.format() == Format::Name {
        figures.iter().for_each(|figure| output.line(&figure.name));
    } else {
        let row = |figure: &Figure| vec![figure.name.clone(), format_number(figure.value), figure.unit.to_owned()];
        output.table(&["NAME", "VALUE", "UNIT"], &Vec::from_iter(figures.iter().map(row)));
    }
}

/// Returns the median and the maximum of some durations, in milliseconds.
pub fn median_and_max(name: &str, spans: &[Duration]) -> [Figure; 2] {
    let values: Vec<f64> = spans.iter().copied().map(ms).collect();
    let max = values.iter().copied().fold(f64::NAN, f64::max);
    [Figure::new(format!("{name}.median"), median(values), "ms"), Figure::new(format!("{name}.max"), max, "ms")]
}

/// Returns the median of some values, or NaN if there are none.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    match values.len() {
        0 => f64::NAN,
        len if len % 2 == 1 => values[len / 2],
        len => f64::midpoint(values[len / 2 - 1], values[len / 2]),
    }
}

/// A histogram of the latencies of many calls, in microseconds, up to one minute.
#[derive(Debug)]
pub struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        Self(Histogram::new_with_bounds(1, 60_000_000, 3).expect("the bounds are in order"))
    }
}

impl Latencies {
    pub fn add(&mut self, span: Duration) {
        self.0.saturating_record(u64::try_from(span.as_micros()).unwrap_or(u64::MAX));
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.0.add(&other.0).expect("all have the same bounds");
    }

    pub(super) fn count(&self) -> u64 {
        self.0.len()
    }

    /// Returns the median and the 99th percentile, in milliseconds.
    pub fn figures(&self, name: &str) -> [Figure; 2] {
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
    fn a_figure_that_was_not_measured_has_no_value() {
        let [median, _] = median_and_max("x", &[]);
        assert_eq!(json!(median), json!({ "name": "x.median", "value": null, "unit": "ms" }));
    }
}
