//! Schedules whose tasks have all options of a submission.

use std::future::IntoFuture;

use futures_util::future::BoxFuture;
use tenure_state::{Missed, Overlap, ScheduleDefinition, TaskDefinition, Timing};

use crate::client::Client;
use crate::error::Error;
use crate::tasks::hooks::Hook;
use crate::tasks::schedules::define;
use crate::tasks::submit::Submit;

/// A builder for a schedule. Await it to create or replace the schedule. Created by [`Client::recurring`].
///
/// ```no_run
/// # use std::time::Duration;
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// use tenure::{Missed, Timing};
///
/// let task = client.submit_raw("refresh", "prices").deadline_in(Duration::from_secs(50));
/// client.recurring("prices", Timing::Every(Duration::from_secs(60)), task).missed(Missed::Skip).await?;
/// # Ok(()) }
/// ```
#[must_use = "a schedule is set when this is awaited"]
#[derive(Debug)]
pub struct Recurring {
    client: Client,
    name: String,
    schedule: Result<ScheduleDefinition, Error>,
}

/// # Recurring tasks
impl Client {
    /// Like [`set_schedule`](Self::set_schedule), but takes the task as a [`Submit`] builder. The task can have any
    /// option except an idempotency key, an absolute start time or deadline, and `after`. [`Submit::start_in`] and
    /// [`Submit::deadline_in`] count from the submission of each run.
    pub fn recurring<T>(&self, name: impl Into<String>, timing: Timing, task: Submit<T>) -> Recurring {
        let schedule = task.into_definition().map(|task| ScheduleDefinition::new(timing, task));
        Recurring { client: self.clone(), name: name.into(), schedule }
    }
}

impl Recurring {
    /// Sets what happens when a run is due before an earlier run has finished. The default is [`Overlap::Skip`].
    pub fn overlap(self, overlap: Overlap) -> Self {
        self.with(|schedule| schedule.overlap = overlap)
    }

    /// Sets what happens to runs that become due while the cluster has no master. The default is [`Missed::Once`].
    pub fn missed(self, missed: Missed) -> Self {
        self.with(|schedule| schedule.missed = missed)
    }

    /// Sets a hook that the cluster submits for each run that fails permanently or is lost.
    pub fn on_failure(self, hook: Hook) -> Self {
        self.with(|schedule| schedule.on_failure = Some(Box::new(hook.into())))
    }

    fn with(mut self, change: impl FnOnce(&mut ScheduleDefinition)) -> Self {
        if let Ok(schedule) = &mut self.schedule {
            change(schedule);
        }
        self
    }
}

impl IntoFuture for Recurring {
    type Output = Result<(), Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let schedule = self.schedule?;
            check_repeatable(&schedule.task)?;
            define(&self.client, self.name, schedule).await
        })
    }
}

/// Refuses a task of a schedule with options that suit only one submission.
pub fn check_repeatable(TaskDefinition { spec, plan, options, .. }: &TaskDefinition) -> Result<(), Error> {
    if spec.once_key.is_some() || !plan.after.is_empty() || options.attached_to.is_some() {
        return Err(Error::Invalid(
            "the task of a schedule cannot have an idempotency key, `after` or `attached_to`".into(),
        ));
    }
    Ok(())
}
