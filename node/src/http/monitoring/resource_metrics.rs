//! The metrics of resources: the sums over all workers, and the amounts of a bounded number of workers.

use tenure_sdk::client::Client;
use tenure_sdk::error::Error;
use tenure_state::Resources;

use super::exposition::MetricsPage;
use super::workers::CachedWorkers;
use crate::tasks::used_resources::UsedResources;

/// The nodes and external workers that offer resources.
pub(super) struct ResourceMetrics(Vec<WorkerResources>);

#[derive(Clone, Default)]
struct WorkerResources {
    id: String,
    name: String,
    offered: Resources,
    used: Resources,
}

impl ResourceMetrics {
    pub(super) async fn read(client: &Client, workers: &CachedWorkers) -> Result<Self, Error> {
        let workers = workers.all(client).await?;
        let used = UsedResources::read(client).await?;
        let workers = workers.iter().filter(|view| !view.offer.resources.is_empty()).map(|view| WorkerResources {
            id: view.node.to_string(),
            used: used.at(view),
            name: view.offer.label.clone(),
            offered: view.offer.resources.clone(),
        });
        Ok(Self(workers.collect()))
    }

    pub(super) fn add_to(&self, page: &mut MetricsPage) {
        self.add(page, "tenure_resources_offered", "tenure_worker_resources_offered", |worker| &worker.offered);
        self.add(page, "tenure_resources_used", "tenure_worker_resources_used", |worker| &worker.used);
    }

    /// Adds the offered or the used amounts, as two metrics: the sums, and the amounts of single workers. Each offered
    /// resource has a series, even if the amount is zero.
    fn add(
        &self,
        page: &mut MetricsPage,
        sum_metric: &'static str,
        worker_metric: &'static str,
        amounts: fn(&WorkerResources) -> &Resources,
    ) {
        let offered: Resources = self.0.iter().map(|worker| &worker.offered).sum();
        let sum: Resources = self.0.iter().map(amounts).sum();
        if page.begin(sum_metric) {
            for (resource, _) in offered.iter().take(NAMES_MAX) {
                page.sample(sum_metric, &[("resource", resource)], sum.get(resource));
            }
        }
        if page.begin(worker_metric) {
            let all =
                self.0.iter().flat_map(|worker| worker.offered.iter().map(move |(resource, _)| (worker, resource)));
            for (worker, resource) in all.take(SERIES_MAX) {
                let labels = [("worker", &*worker.id), ("worker_name", &*worker.name), ("resource", resource)];
                page.sample(worker_metric, &labels, amounts(worker).get(resource));
            }
        }
    }
}

/// The number of resources that have sums. CPUs, memory and GPUs come first.
const NAMES_MAX: usize = 50;

/// The number of series in a metric of single workers.
const SERIES_MAX: usize = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_resource_has_all_series_and_their_number_is_bounded() {
        let mut offered: Resources = (0..100).map(|number| (format!("disk{number}"), 1)).collect();
        offered.gpus = 2;
        let mut page = MetricsPage::new(String::new());
        ResourceMetrics(vec![WorkerResources { offered, ..WorkerResources::default() }; 20]).add_to(&mut page);
        let text = page.finish();
        assert!(text.contains(r#"tenure_resources_offered{resource="gpus"} 40"#), "{text}");
        assert!(text.contains(r#"tenure_worker_resources_used{worker="",worker_name="",resource="gpus"} 0"#), "{text}");
        assert_eq!(text.matches("resource=").count(), 2 * (NAMES_MAX + SERIES_MAX));
    }
}
