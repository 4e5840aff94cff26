//! The check for workers and GPUs at which tasks fail that succeed elsewhere.

use tenure_api::types::{ClusterProblem, ProblemCode, short};
use tenure_protocol::NodeId;
use tenure_sdk::client::Client;
use tenure_sdk::error::Error;
use tenure_state::WorkerOffer;

use super::report::{ProblemReport, warning};
use crate::http::monitoring::workers::CachedWorkers;

pub(super) async fn places(client: &Client, workers: &CachedWorkers, report: &ProblemReport) -> Result<(), Error> {
    let failing = workers.all(client).await?.iter().filter(|view| view.offer.failing.is_some());
    failing.filter_map(|view| problem(view.node, view.offer.clone())).for_each(|found| report.add(found));
    Ok(())
}

fn problem(worker: NodeId, mut offer: WorkerOffer) -> Option<ClusterProblem> {
    if offer.label.is_empty() {
        offer.label = short(worker);
    }
    let hint =
        "repair or drain the worker; it gets few of these tasks until one of them succeeds or the worker restarts";
    Some(warning(ProblemCode::FailingWorker, &offer.label, offer.failing_in_words()?, hint))
}

#[cfg(test)]
mod tests {
    use tenure_state::Offer;

    use super::*;

    #[test]
    fn the_sentence_is_whole_without_a_name_and_an_error() {
        let labels = [("tenure.failing".to_owned(), "1\nexec\n".to_owned())].into();
        let offer = Offer { label: String::new(), slots: 1, kinds: ["exec".to_owned()].into(), labels };
        let found = problem(NodeId(1), offer.into()).unwrap();
        assert_eq!(found.message, "tasks of kind `exec` fail on 000000 and succeed elsewhere");
    }
}
