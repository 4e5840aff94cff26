//! `docs/reference/metrics.md`, from the catalog of metrics.

use tenure::http::monitoring::catalog::{Metric, SUBJECTS};

use super::markdown::{Markdown, code, inline, joined};
use super::{check, names_in_code};

#[test]
fn the_page_matches_the_code() {
    let mut page = Markdown::default();
    for (title, metrics) in SUBJECTS {
        page.heading(2, title);
        page.table(["metric", "type", "labels", "meaning"], metrics.iter().map(row));
    }
    check("metrics.md", &[("metrics", page.finish())]);
}

/// Some metrics appear only after a fault, so this test reads the sources instead of a running node.
#[test]
fn the_catalog_has_exactly_the_metrics_of_the_code() {
    let used = &names_in_code("tenure_") | &names_in_code("process_start_");
    let listed = Metric::all().map(|metric| metric.name.to_owned()).collect();
    let wrong: Vec<&String> = used.symmetric_difference(&listed).collect();
    assert!(wrong.is_empty(), "these are only in the code, or only in the catalog: {wrong:?}");
}

fn row(metric: &Metric) -> [String; 4] {
    [code(metric.name), metric.kind.to_owned(), joined(metric.labels.iter().map(code), ", "), inline(metric.help)]
}
