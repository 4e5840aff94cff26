//! Events in the library: what has happened in the cluster.

use std::time::Duration;

use protocol::events::{EventId, EventPage};

use crate::client::{Client, ClientInternals as _};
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
}
