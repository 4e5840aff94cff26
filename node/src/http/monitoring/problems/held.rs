//! The check for tasks that wait for an operator after a restore or a recovery.

use api::text::counted;
use api::types::ProblemCode;
use sdk::client::Client;
use sdk::error::Error;
use sdk::tasks::held_tasks;

use super::report::{ProblemReport, critical_if, warning};

pub(super) async fn tasks(client: &Client, report: &ProblemReport) -> Result<(), Error> {
    let count = held_tasks::count(client).await?;
    if count > 0 {
        let tasks = counted(count, "task");
        let message = format!(
            "the cluster holds {tasks} that may have run, or become unnecessary, before a restore or a recovery"
        );
        let hint = "`tenure task held ls` shows them; release the tasks that still need to run, and drop the others";
        report.add(critical_if(true, warning(ProblemCode::HeldTasks, "", message, hint)));
    }
    Ok(())
}
