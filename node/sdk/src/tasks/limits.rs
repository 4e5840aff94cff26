//! Limits by name in the library: how many tasks run at once, and how many start in a time.

use protocol::state::{Limit, LimitOperation, LimitView, Operation, Query};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

impl Client {
    /// Sets a limit on the tasks that name it with [`Submit::limit`](crate::tasks::submit::Submit::limit). Tasks that run already
    /// continue, also if there are too many.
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
    /// [`Error::Invalid`] if the limit has no part or lets no task start, or while a node of an earlier release is in
    /// the cluster; see [`Error`].
    pub async fn set_limit(&self, name: impl Into<String>, limit: Limit) -> Result<(), Error> {
        self.change_limit(LimitOperation::Set { name: name.into(), limit }).await
    }

    /// Lists limits in the order of their names, at most `count`. If `after` is given, the list begins after this name.
    /// Names that tasks use and for which no limit is set are included.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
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

    /// Removes a limit. Tasks that wait for it may start.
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
