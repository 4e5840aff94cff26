//! Events in the library: what has happened in the cluster.

use std::time::Duration;

use tenure_protocol::events::{EventId, EventPage};

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// # Cluster events
impl Client {
    /// Returns the cluster events that follow `after`, oldest first. Examples are elections, nodes that joined or were
    /// lost, and failed tasks. If there are no such events yet, the call waits at most `wait` for the next event.
    ///
    /// Pass [`EventId::default()`] to begin with the oldest event that the node still retains. Pass [`EventPage::next`]
    /// to continue, at the same node or at another node. If events may be missing in between,
    /// [`EventPage::missing_up_to`] says so. At a node that holds the log, this works without a quorum.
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
    /// See [`Error`].
    pub async fn events(&self, after: EventId, wait: Duration) -> Result<EventPage, Error> {
        self.events_of("", after, wait).await
    }
}
