//! Client methods for named limits, which bound the concurrency and the start rate of tasks.

use tenure_state::{Limit, LimitOperation, LimitView, Operation, Query};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// # Concurrency and rate limits
impl Client {
    /// Sets a concurrency limit, a rate limit or both. The limit applies to the tasks that name it with
    /// [`Submit::limit`](crate::tasks::submit::Submit::limit). Running tasks continue, even if they exceed the new
    /// limit.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// use std::time::Duration;
    /// use tenure::{Limit, Rate};
    ///
    /// client.set_limit("ceph", Limit { at_once: Some(5), rate: None }).await?;
    /// let rate = Rate { starts: 100, per: Duration::from_secs(60) };
    /// client.set_limit("mailer", Limit { at_once: None, rate: Some(rate) }).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if neither `at_once` nor `rate` is set, or if the limit would never let a task start; see
    /// [`Error`].
    pub async fn set_limit(&self, name: impl Into<String>, limit: Limit) -> Result<(), Error> {
        self.change_limit(LimitOperation::Set { name: name.into(), limit }).await
    }

    /// Lists up to `count` limits, sorted by name. If `after` is given, the list begins after that name. The list
    /// includes names that tasks refer to but for which no limit has been set.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn limits(&self, after: Option<String>, count: u32) -> Result<Vec<LimitView>, Error> {
        Ok(self.read(Query::Limits { after, limit: count }).await?.try_into()?)
    }

    /// Returns the limit with this name.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if there is no such limit, and no task names it; see [`Error`].
    pub async fn limit(&self, name: impl Into<String>) -> Result<LimitView, Error> {
        Vec::try_from(self.read(Query::Limit(name.into())).await?)?.pop().ok_or(Error::NotFound)
    }

    /// Removes a limit. Tasks that were waiting for it can start.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if there is no such limit; see [`Error`].
    pub async fn remove_limit(&self, name: impl Into<String>) -> Result<(), Error> {
        self.change_limit(LimitOperation::Remove(name.into())).await
    }

    async fn change_limit(&self, operation: LimitOperation) -> Result<(), Error> {
        self.write(Operation::Limit(operation)).await.map(drop)
    }
}
