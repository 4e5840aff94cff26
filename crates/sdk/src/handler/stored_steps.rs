//! The steps of a task as the cluster has stored them.

use tenure_protocol::TaskId;
use tenure_state::{Query, StepPage, StepQuery, StepRecord};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// Reads all steps of a task, without their values.
pub(crate) async fn steps_without_values(client: &Client, task: TaskId) -> Result<Vec<StepRecord>, Error> {
    let (mut steps, mut query) = (Vec::<StepRecord>::new(), StepQuery::new(task));
    query.with_values = false;
    loop {
        let page: StepPage = client.read(Query::Steps(query.clone())).await?.try_into()?;
        let has_more = page.has_more && !page.steps.is_empty();
        steps.extend(page.steps);
        let Some(last) = steps.last().filter(|_| has_more) else { return Ok(steps) };
        query.after.clone_from(&last.name);
    }
}
