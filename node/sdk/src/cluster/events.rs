//! Events in the library: what has happened in the cluster.

use std::time::Duration;

use protocol::client::{Consistency, Work};
use protocol::events::{EventId, EventPage, EventsAfter};
use protocol::state::{Answer, Query};
use protocol::version::Version;
use tokio::time::Instant;

use crate::client::{Client, unexpected};
use crate::error::Error;

impl Client {
    /// Returns the events after this one, oldest first: elections, nodes that came or were lost, failed tasks and
    /// others. If there are none yet, waits for the next one, but not longer than `wait`.
    ///
    /// [`EventId::default()`] begins with the oldest event that a node still has. [`EventPage::next`] continues, also
    /// at another node. If events may be missing in between, [`EventPage::missing_up_to`] says so. At a node that holds
    /// the log, this works without a quorum.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// use std::time::Duration;
    /// use tenure::EventId;
    ///
    /// let mut after = EventId::default();
    /// loop {
    ///     let page = client.events(after, Duration::from_secs(60)).await?;
    ///     for event in &page.events {
    ///         println!("{} {}: {event}", event.id, event.name); // 120-1 master.elected: …
    ///     }
    ///     after = page.next;
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] while a node of an earlier release is in the cluster; see [`Error`].
    pub async fn events(&self, after: EventId, wait: Duration) -> Result<EventPage, Error> {
        self.events_of("", after, wait).await
    }

    /// Does the same for the events that a client with this prefix may see.
    #[doc(hidden)]
    pub async fn events_of(&self, prefix: &str, mut after: EventId, wait: Duration) -> Result<EventPage, Error> {
        self.require(Version::LARGE_BACKLOG).await?;
        let began = Instant::now();
        loop {
            let left = wait.saturating_sub(began.elapsed());
            let waits = !left.is_zero();
            let query = Query::Events(EventsAfter { after, prefix: prefix.to_owned(), waits });
            let patience = if waits { left } else { self.patience() };
            match self.backend().call(Work::Read(query, Consistency::Stale), patience).await {
                Ok(Answer::Events(page)) if waits && page.events.is_empty() && page.missing_up_to.is_none() => {
                    after = page.next;
                }
                Ok(Answer::Events(page)) => return Ok(*page),
                Ok(Answer::Refused(refused)) => return Err(refused.into()),
                Ok(other) => return Err(unexpected(&other)),
                // The wait has expired. The last query, which does not wait, reports any real problem.
                Err(Error::NoQuorum { .. }) if waits => {}
                Err(error) => return Err(error),
            }
        }
    }
}
