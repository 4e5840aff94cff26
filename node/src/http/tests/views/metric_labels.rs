//! The comparison of `/metrics` with the catalog. The tests with real processes include this file too.

use super::Metric;

/// Panics unless each of Tenure's samples has exactly the labels that the catalog lists for its metric.
pub fn check(page: &str) {
    for sample in page.lines().filter(|line| line.starts_with("tenure_")) {
        let (series, rest) = sample.split_once(['{', ' ']).expect("a sample has a value");
        let rest = rest.replace(r"\\", "").replace(r#"\""#, "");
        let outside_quotes = rest.split('"').step_by(2);
        let labels = outside_quotes.filter_map(|part| part.trim_start_matches(',').strip_suffix('='));
        let listed = Metric::all().find_map(|metric| labels_of(metric, series));
        assert_eq!(Some(labels.collect::<Vec<_>>()), listed, "the catalog differs from {sample}");
    }
}

/// Returns the names of the labels of a series, if it belongs to this metric.
fn labels_of(metric: &Metric, series: &str) -> Option<Vec<&'static str>> {
    let added = match (metric.kind, series.strip_prefix(metric.name)?) {
        ("histogram", "_bucket") => Some("le"),
        ("summary", "") => Some("quantile"),
        ("histogram" | "summary", "_sum" | "_count") | ("counter" | "gauge", "") => None,
        _ => return None,
    };
    Some(metric.labels.iter().copied().chain(added).collect())
}
