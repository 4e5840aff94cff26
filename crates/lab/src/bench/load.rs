//! A load: one operation that is repeated, with a fixed number in flight. It measures the latency, the rate, and the
//! cost for the nodes.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;

use super::figure::{Figure, Latencies};
use super::rig::Rig;
use super::usage::ProcessUsage;

/// A load and its name.
pub struct Load<'a> {
    pub name: &'a str,
    /// Number of operations in flight.
    pub width: usize,
    pub length: Duration,
}

impl Load<'_> {
    /// Runs `width` concurrent loops that call `operation` with their index, until the time has passed. A warm-up of a
    /// tenth of that time comes first, and is not counted.
    pub async fn run<E, F>(&self, rig: &Rig, operation: impl Fn(usize) -> F) -> Result<Vec<Figure>, E>
    where
        F: Future<Output = Result<(), E>>,
    {
        self.repeat(self.length / 10, &operation).await?;
        let before = rig.usage();
        let (latencies, took) = self.repeat(self.length, &operation).await?;
        let used = rig.usage().zip(before).map(|(after, before)| after.since(before));
        let rate = latencies.count() as f64 / took.as_secs_f64();
        let mut figures = vec![Figure::new(format!("{}.per_s", self.name), rate, "1/s")];
        figures.extend(latencies.figures(self.name));
        figures.extend(used.into_iter().flat_map(|used: ProcessUsage| used.figures(self.name, latencies.count())));
        Ok(figures)
    }

    async fn repeat<E, F>(&self, length: Duration, operation: &impl Fn(usize) -> F) -> Result<(Latencies, Duration), E>
    where
        F: Future<Output = Result<(), E>>,
    {
        let begin = Instant::now();
        let loops = (0..self.width).map(|index| async move {
            let mut latencies = Latencies::default();
            while begin.elapsed() < length {
                let at = Instant::now();
                operation(index).await?;
                latencies.add(at.elapsed());
            }
            Ok::<_, E>(latencies)
        });
        let mut all = Latencies::default();
        for latencies in try_join_all(loops).await? {
            all.merge(&latencies);
        }
        Ok((all, begin.elapsed()))
    }
}
