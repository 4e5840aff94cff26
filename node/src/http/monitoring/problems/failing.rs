//! The check for workers and GPUs at which tasks fail that succeed elsewhere.

use api::types::ProblemCode;
use protocol::state::WorkerView;
use sdk::client::Client;
use sdk::error::Error;

use super::report::{Report, warning};
use crate::http::monitoring::workers::Workers;

pub(super) async fn places(client: &Client, workers: &Workers, report: &Report) -> Result<(), Error> {
    for WorkerView { offer, .. } in workers.all(client).await? {
        if let Some(message) = offer.failing_in_words() {
            let hint = "repair or drain the worker; few of these tasks go there until one succeeds or it restarts";
            report.add(warning(ProblemCode::FailingWorker, &offer.label, message, hint));
        }
    }
    Ok(())
}
