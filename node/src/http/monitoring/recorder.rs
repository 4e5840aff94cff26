//! The recorder of the binary: it keeps what all crates report through the `metrics` facade.
//!
//! `metrics-exporter-prometheus` 0.19 does the same, but needs 2,600 instructions for the three histograms of a commit
//! instead of 1,200 (callgrind). That adds about 1 % to a write. It also needs a timer that empties its buffers,
//! and calibrates a clock when it starts. That usually takes 1 ms, but may take 200 ms.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, SharedString, Unit};
use parking_lot::Mutex;

use super::exposition::{MetricsPage, SECONDS};

/// All metrics of a process.
#[derive(Default)]
pub(super) struct MetricsRecorder {
    helps: Mutex<BTreeMap<KeyName, SharedString>>,
    counters: MetricFamily<AtomicU64>,
    /// Each has the bits of an `f64`.
    gauges: MetricFamily<AtomicU64>,
    histograms: MetricFamily<Observations>,
}

/// The metrics of one type.
#[derive(Default)]
struct MetricFamily<T>(Mutex<HashMap<Key, Arc<T>>>);

/// The values that a histogram has received.
#[derive(Default)]
struct Observations(Mutex<MetricTally>);

#[derive(Clone, Default)]
struct MetricTally {
    /// The number of values in each bucket of [`SECONDS`].
    buckets: [u64; SECONDS.len()],
    /// The last [`RECENT_MAX`] values.
    recent: VecDeque<f64>,
    sum: f64,
    count: u64,
}

impl MetricsRecorder {
    /// Returns all metrics in the text format of Prometheus.
    pub(super) fn render(&self) -> String {
        let mut page = MetricsPage::new(String::new());
        self.add(
            &mut page,
            &self.counters,
            |_| "counter",
            |page, name, labels, counter| {
                page.sample(name, labels, counter.load(Ordering::Relaxed));
            },
        );
        self.add(
            &mut page,
            &self.gauges,
            |_| "gauge",
            |page, name, labels, gauge| {
                page.sample(name, labels, f64::from_bits(gauge.load(Ordering::Relaxed)));
            },
        );
        let kind = |name: &str| if has_buckets(name) { "histogram" } else { "summary" };
        self.add(&mut page, &self.histograms, kind, |page, name, labels, observations| {
            let tally = observations.0.lock().clone();
            tally.add_to(page, name, labels);
        });
        page.finish()
    }

    /// Describes each name of a family once, and lets `samples` add each of its metrics.
    fn add<T>(
        &self,
        page: &mut MetricsPage,
        family: &MetricFamily<T>,
        kind: fn(&str) -> &'static str,
        samples: fn(&mut MetricsPage, &str, &[(&str, &str)], &T),
    ) {
        // A copy, so that no actor has to wait while the text is rendered.
        let (metrics, helps) = (family.0.lock().clone(), self.helps.lock());
        let mut described = None;
        // The samples of a name must follow each other.
        for (key, metric) in BTreeMap::from_iter(&metrics) {
            let name = key.name();
            if described.replace(name) != Some(name) {
                page.describe(name, kind(name), helps.get(name).map_or(name, |help| help));
            }
            let labels: Vec<_> = key.labels().map(|label| (label.key(), label.value())).collect();
            samples(page, name, &labels, metric);
        }
    }

    fn describe(&self, name: KeyName, help: SharedString) {
        self.helps.lock().insert(name, help);
    }
}

impl metrics::Recorder for MetricsRecorder {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(name, help);
    }

    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(name, help);
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(name, help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.counters.find_or_add(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.gauges.find_or_add(key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.histograms.find_or_add(key))
    }
}

impl<T: Default> MetricFamily<T> {
    fn find_or_add(&self, key: &Key) -> Arc<T> {
        let mut metrics = self.0.lock();
        metrics.get(key).cloned().unwrap_or_else(|| metrics.entry(key.clone()).or_default().clone())
    }
}

impl HistogramFn for Observations {
    fn record(&self, value: f64) {
        let mut tally = self.0.lock();
        if let Some(count) = tally.buckets.get_mut(SECONDS.partition_point(|end| *end < value)) {
            *count += 1;
        }
        if tally.recent.len() == RECENT_MAX {
            tally.recent.pop_front();
        }
        tally.recent.push_back(value);
        tally.sum += value;
        tally.count += 1;
    }
}

impl MetricTally {
    fn add_to(mut self, page: &mut MetricsPage, name: &str, labels: &[(&str, &str)]) {
        if has_buckets(name) {
            return page.buckets(name, labels, SECONDS.into_iter().zip(self.buckets), self.sum, self.count);
        }
        let recent = self.recent.make_contiguous();
        recent.sort_by(f64::total_cmp);
        for quantile in QUANTILES {
            let place = (quantile * recent.len().saturating_sub(1) as f64).round() as usize;
            let value = recent.get(place).unwrap_or(&0.0);
            page.sample(name, &[labels, &[("quantile", &quantile.to_string())]].concat(), value);
        }
        page.totals(name, labels, self.sum, self.count);
    }
}

/// Returns true if a histogram is shown with buckets, which can be added up over several nodes. Others have quantiles.
fn has_buckets(name: &str) -> bool {
    name.ends_with("_seconds")
}

const QUANTILES: [f64; 7] = [0.0, 0.5, 0.9, 0.95, 0.99, 0.999, 1.0];

/// The number of values from which quantiles are computed.
const RECENT_MAX: usize = 1_000;

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::{Matcher, PrometheusBuilder};

    use super::*;

    fn record() {
        metrics::describe_counter!("dropped_total", "Dropped.");
        metrics::describe_gauge!("level", "A level.");
        metrics::describe_histogram!("sync_seconds", "A time.");
        metrics::counter!("dropped_total", "why" => "stale").increment(2);
        metrics::counter!("dropped_total", "why" => "busy").increment(0);
        metrics::gauge!("level").set(2.0);
        metrics::gauge!("level").decrement(0.5);
        [0.25, 0.0002, 60.0].into_iter().for_each(|time| metrics::histogram!("sync_seconds").record(time));
    }

    #[test]
    fn the_page_has_the_lines_of_the_usual_exporter() {
        let lines = |page: String| page.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect::<Vec<_>>();
        let usual = PrometheusBuilder::new().set_buckets_for_metric(Matcher::Suffix("_seconds".into()), &SECONDS);
        let (ours, usual) = (MetricsRecorder::default(), usual.unwrap().build_recorder());
        metrics::with_local_recorder(&ours, record);
        metrics::with_local_recorder(&usual, record);
        let (mut ours, mut usual) = (lines(ours.render()), lines(usual.handle().render()));
        ours.sort();
        usual.sort();
        assert_eq!(ours, usual);
    }

    #[test]
    fn quantiles_are_those_of_the_recent_values() {
        let recorder = MetricsRecorder::default();
        let batches = metrics::with_local_recorder(&recorder, || metrics::histogram!("batches"));
        batches.record(99.0);
        (0..RECENT_MAX).for_each(|number| batches.record(if number % 5 == 0 { 3.0 } else { 1.0 }));
        let page = recorder.render();
        let quantiles = ["batches{quantile=\"0.5\"} 1", "batches{quantile=\"1\"} 3"];
        for line in quantiles.into_iter().chain(["# TYPE batches summary", "batches_count 1001"]) {
            assert!(page.lines().any(|found| found == line), "{line}\n{page}");
        }
    }
}
