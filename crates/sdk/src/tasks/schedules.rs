//! Schedules in the library: tasks that the cluster submits again and again.
//!
//! The methods of `Client` are the API for applications. The free functions below them use the complete form of a
//! schedule, with all options of its task, and also serve the HTTP server.
//!
//! A `Schedule` is the short form, and a `ScheduleDefinition` the complete one. `ScheduleDetails` adds the name and the
//! status. The client computes the first scheduled time (*tick*), and sends it along as `next`.

use std::time::SystemTime;

use tenure_api::cron;
use tenure_api::cron::Cron;
use tenure_protocol::version::Version;
use tenure_protocol::{TaskId, UnixTime};
use tenure_state::{
    Answer, Operation, PlannedTick, Query, RunSurvey, Schedule, ScheduleDefinition, ScheduleDetails, ScheduleOperation,
    ScheduleOrder, ScheduleRange, Timing,
};

use crate::client::{Client, ClientInternals as _, unexpected};
use crate::error::Error;
use crate::tasks::hooks::Hook;

/// # Schedules
impl Client {
    /// Creates a schedule, or replaces the schedule with this name. The cluster submits the task once for each
    /// scheduled time, even if the master changes. When you replace a schedule, it stays paused if it was paused, and
    /// its [hook](Self::set_schedule_with_hook) is removed.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// use tenure::{Missed, Overlap, Schedule, TaskLimits, TaskSpec, Timing};
    ///
    /// let timing = Timing::Cron { expression: "0 2 * * *".into(), zone: "Europe/Berlin".into() };
    /// let task = TaskSpec::new("report", "yesterday");
    /// let limits = TaskLimits::default();
    /// let schedule = Schedule { timing, task, overlap: Overlap::Skip, missed: Missed::Once, limits };
    /// client.set_schedule("nightly", schedule).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the cron expression, the time zone or the interval is invalid; see [`Error`].
    pub async fn set_schedule(
        &self,
        name: impl Into<String>,
        schedule: impl Into<ScheduleDefinition>,
    ) -> Result<(), Error> {
        define(self, name.into(), schedule.into()).await
    }

    /// Like [`set_schedule`](Self::set_schedule), but with a failure hook. The cluster submits the hook once for each
    /// run that fails permanently or is lost.
    ///
    /// # Errors
    ///
    /// The same as for [`set_schedule`](Self::set_schedule). The cluster also rejects a hook that is larger than 8 KiB.
    pub async fn set_schedule_with_hook(
        &self,
        name: impl Into<String>,
        schedule: Schedule,
        hook: Hook,
    ) -> Result<(), Error> {
        let mut schedule = ScheduleDefinition::from(schedule);
        schedule.on_failure = Some(Box::new(hook.into()));
        define(self, name.into(), schedule).await
    }

    /// Lists up to `limit` schedules, sorted by name. If `after` is given, the list begins after that name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn schedules(&self, after: Option<String>, limit: u32) -> Result<Vec<ScheduleDetails>, Error> {
        read(self, ScheduleRange::page(after, limit)).await
    }

    /// Returns the schedule with this name.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if there is no such schedule; see [`Error`].
    pub async fn schedule(&self, name: impl Into<String>) -> Result<ScheduleDetails, Error> {
        named(self, &name.into()).await
    }

    /// Removes a schedule. Tasks that it has already submitted continue.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if there is no such schedule; see [`Error`].
    pub async fn remove_schedule(&self, name: impl Into<String>) -> Result<(), Error> {
        self.change_schedule(ScheduleOperation::Remove(name.into())).await.map(drop)
    }

    /// Pauses a schedule: it submits no tasks until you call [`resume_schedule`](Self::resume_schedule).
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if there is no such schedule; see [`Error`].
    pub async fn pause_schedule(&self, name: impl Into<String>) -> Result<(), Error> {
        pause(self, name.into(), None).await
    }

    /// Resumes a paused schedule at its next scheduled time. Runs that were due during the pause are skipped.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if there is no such schedule; see [`Error`].
    pub async fn resume_schedule(&self, name: impl Into<String>) -> Result<(), Error> {
        resume(self, name.into(), None).await
    }

    /// Submits the task of a schedule immediately, even if the schedule is paused. Returns the id of the new task.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if there is no such schedule; see [`Error`].
    pub async fn run_schedule(&self, name: impl Into<String>) -> Result<TaskId, Error> {
        run(self, name.into(), None).await
    }

    async fn change_schedule(&self, operation: ScheduleOperation) -> Result<Answer, Error> {
        self.write(Operation::Schedule(operation)).await
    }
}

/// Adds a schedule, or replaces the one with this name.
pub async fn define(client: &Client, name: String, schedule: ScheduleDefinition) -> Result<(), Error> {
    let (next, schedule) = with_first_tick(client, schedule).await?;
    client.change_schedule(ScheduleOperation::Define { name, schedule, next }).await.map(drop)
}

/// Stores a schedule that was read and then edited. Returns false if another client has changed it meanwhile.
pub async fn replace(client: &Client, edited: ScheduleDetails) -> Result<bool, Error> {
    let ScheduleDetails { name, edition, schedule, .. } = edited;
    let (next, schedule) = with_first_tick(client, schedule).await?;
    // The edition identifies the version that was read, and the cluster refuses the write if it is outdated. It is
    // missing if the caller's token hides a part of the schedule. The request is then sent anyway, because the token
    // may not permit it at all.
    match client
        .change_schedule(ScheduleOperation::Replace { name, edition: edition.unwrap_or_default(), schedule, next })
        .await
    {
        Err(Error::Conflict { .. }) if edition.is_none() => {
            Err(Error::Denied("the schedule names a task type or a limit outside the prefix of the token".into()))
        }
        Err(Error::Conflict { .. }) => Ok(false),
        answer => answer.map(|_| true),
    }
}

/// Submits the task of a schedule. If the schedule does not have the given `edition`, this fails with a conflict.
pub async fn run(client: &Client, name: String, edition: Option<u64>) -> Result<TaskId, Error> {
    match client.change_schedule(ScheduleOrder::Run.operation(name, edition)).await? {
        Answer::Submitted(tasks) if !tasks.is_empty() => Ok(tasks[0].task),
        other => Err(unexpected(&other)),
    }
}

/// Pauses a schedule, with the same condition as [`run`].
pub async fn pause(client: &Client, name: String, edition: Option<u64>) -> Result<(), Error> {
    client.change_schedule(ScheduleOrder::Pause.operation(name, edition)).await.map(drop)
}

/// Resumes a schedule, with the same condition as [`run`].
pub async fn resume(client: &Client, name: String, edition: Option<u64>) -> Result<(), Error> {
    let next = first_tick(client, &named(client, &name).await?.schedule.timing).await?;
    client.change_schedule(ScheduleOrder::Resume(next).operation(name, edition)).await.map(drop)
}

/// Returns the schedules in this range.
pub async fn read(client: &Client, range: ScheduleRange) -> Result<Vec<ScheduleDetails>, Error> {
    client.read_as(Query::ScheduleDetails(range)).await
}

/// Returns the schedule with this name.
pub async fn named(client: &Client, name: &str) -> Result<ScheduleDetails, Error> {
    read(client, ScheduleRange::Named(name.to_owned())).await?.pop().ok_or(Error::NotFound)
}

/// Returns the last successes and failures of the schedules.
pub async fn runs(client: &Client) -> Result<RunSurvey, Error> {
    client.read_as(Query::ScheduleRuns { prefix: String::new() }).await
}

/// Returns the next scheduled times of a schedule, at most `count`, as milliseconds since 1970.
pub fn next_ticks(schedule: &ScheduleDetails, count: usize) -> Vec<UnixTime> {
    let after = |tick: &PlannedTick| schedule.schedule.timing.after(*tick, cron::next);
    // `u64::MAX` means that the schedule has no further scheduled time.
    let first = Some(schedule.next).filter(|next| !schedule.is_paused && next.0 < u64::MAX);
    let first = first.map(|at| PlannedTick { at, local_time: schedule.local_time });
    std::iter::successors(first, after).take(count).map(|tick| tick.at).collect()
}

/// Returns the first scheduled time of a schedule, and the schedule with the local time of that tick.
async fn with_first_tick(
    client: &Client,
    mut schedule: ScheduleDefinition,
) -> Result<(UnixTime, Box<ScheduleDefinition>), Error> {
    let first = first_tick(client, &schedule.timing).await?;
    schedule.first_local_time = first.local_time;
    Ok((first.at, Box::new(schedule)))
}

/// Returns the first scheduled time of a new schedule. It has a local time only if the cluster can store it.
async fn first_tick(client: &Client, timing: &Timing) -> Result<PlannedTick, Error> {
    if let Timing::Cron { expression, zone } = timing {
        expression.parse::<Cron>().map_err(Error::Invalid)?;
        tenure_api::zones::find(zone).ok_or_else(|| {
            Error::Invalid(format!("there is no time zone `{}`; use for example Europe/Berlin", zone.escape_debug()))
        })?;
    }
    let first = timing
        .after(client.backend().date().into(), cron::next)
        .ok_or_else(|| Error::Invalid("the schedule has no scheduled time in the future".into()))?;
    Ok(if first.local_time.is_none() || client.version().await? >= Version::V12 { first } else { first.at.into() })
}

/// Converts a `SystemTime` into Unix time. A time before 1970 becomes 1970.
pub fn unix_time(time: SystemTime) -> UnixTime {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    UnixTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
