//! Traces in a cluster of version 3, which has them in a label of the task. A grant does not contain labels.

use std::time::Duration;

use protocol::state::{Description, Query, TaskDetails};
use protocol::version::Version;
use protocol::worker::RunOrder;

use crate::client::{Client, ClientInternals as _};

/// Returns the trace of an attempt's task. This reads the task only before version 4.
pub(crate) async fn read_trace(client: &Client, run: &RunOrder) -> Option<String> {
    let client = client.clone().timeout(LABEL_TIMEOUT);
    if run.options.trace.is_some() || client.speaks(Version::V4).await != Ok(false) {
        return run.options.trace.clone();
    }
    let query = Query::Describe { tasks: vec![run.grant.attempt.task], with_input: false };
    let mut found: Vec<Option<Description>> = client.read_if_known(query).await.ok()??;
    TaskDetails::from(found.pop()??).definition.options.trace
}

/// The longest time for which an attempt waits for its label.
const LABEL_TIMEOUT: Duration = Duration::from_secs(2);
