//! Elections: one leader per name, which publishes a value.

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use tenure_protocol::{Fence, Revision, SessionId};
use tenure_state::{Mode, RightId, RightKind, RightView};

use super::claim::WaitLimit;
use super::held_right::{Acquire, HeldRight};
use super::watch::{look, views};
use crate::client::Client;
use crate::error::Error;

/// A leader election among the processes of an application.
///
/// ```no_run
/// use tenure::prelude::*;
///
/// async fn report(client: Client) -> Result<(), Error> {
///     let leadership = client.election("reporter").campaign("node-a").await?; // waits for its turn
///     match leadership.run(async { println!("only the leader does this") }).await {
///         Ok(()) => leadership.resign().await,
///         Err(lost) => Ok(println!("stopped before another process can lead: {lost}")),
///     }
/// }
/// ```
///
/// Created by [`Client::election`]. It is independent of the election of the cluster's own master.
#[derive(Clone, Debug)]
pub struct Election {
    client: Client,
    right: RightId,
}

/// The leadership that this process holds. It is given up in the background when it is dropped.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let leadership = client.election("reporter").campaign("node-a").await?;
/// leadership.proclaim("node-a, warmed up").await?;
/// leadership.resign().await?;
/// # Ok(()) }
/// ```
#[must_use = "leadership is given up when it is dropped"]
#[derive(Debug)]
pub struct Leadership {
    pub(super) held: HeldRight,
}

/// The current leader of an election.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// if let Some(leader) = client.election("reporter").leader().await? {
///     println!("{} leads and says {:?}", leader.session, leader.value);
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The leader's session.
    pub session: SessionId,
    /// The fencing token of this leadership. It is greater than the token of every earlier leader.
    pub fence: Fence,
    /// The value that the leader publishes.
    pub value: Bytes,
}

/// # Leader election
impl Client {
    /// Returns the election with this name.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn report_forever(_: Fence) {}
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let leadership = client.election("reporter").campaign("node-a").await?;
    /// let fence = leadership.fence();
    /// if let Err(lost) = leadership.run(report_forever(fence)).await {
    ///     println!("stopped before anybody else can lead: {lost}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn election(&self, name: impl AsRef<str>) -> Election {
        Election { client: self.clone(), right: RightId::new(RightKind::Election, name.as_ref()) }
    }
}

impl Election {
    /// Makes this process a candidate. Await the result to wait until it is the leader. Candidates become the leader in
    /// the order of their arrival, and observers see the leader's `value`. Dropping the future withdraws the candidacy.
    pub fn campaign(&self, value: impl Into<Bytes>) -> Acquire<Leadership> {
        let into_guard = |held| Leadership { held };
        Acquire::new(&self.client, self.right.clone(), Mode::Exclusive, WaitLimit::Endless, into_guard).value(value)
    }

    /// Returns the current leader, if there is one.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn leader(&self) -> Result<Option<Leader>, Error> {
        Ok(leader(&look(&self.client, &self.right).await?))
    }

    /// Returns a stream of leaders. It begins with the current one, and reports each change of the leader or its value.
    /// It never goes back to an earlier leadership, but it may skip a leadership that lasted only a short time. The
    /// stream ends after an error.
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// # use futures_util::StreamExt;
    /// let mut leaders = std::pin::pin!(client.election("reporter").observe());
    /// while let Some(leader) = leaders.next().await {
    ///     println!("{:?} leads now", leader?.map(|leader| leader.value));
    /// }
    /// # Ok(()) }
    /// ```
    pub fn observe(&self) -> impl Stream<Item = Result<Option<Leader>, Error>> + Send + use<> {
        let mut shown: Option<Option<Leader>> = None;
        let views = views(self.client.clone(), self.right.clone());
        views.filter_map(move |view| {
            let current = view.map(|view| leader(&view));
            let has_changed = !matches!(&current, Ok(leader) if shown.as_ref() == Some(leader));
            if let Ok(leader) = &current {
                shown = Some(leader.clone());
            }
            std::future::ready(has_changed.then_some(current))
        })
    }
}

impl Leadership {
    /// Replaces the value that observers see, without a new election.
    ///
    /// # Errors
    ///
    /// [`Error::NotHeld`] if the leadership was lost, so that another process may lead; see [`Error`].
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<Revision, Error> {
        self.held.claim().set_value(value.into()).await
    }

    /// Gives up the leadership, and returns when the next candidate leads.
    ///
    /// # Errors
    ///
    /// See [`Error`]. In any case, the leadership ends with its session.
    pub async fn resign(self) -> Result<(), Error> {
        self.held.release().await
    }
}

fn leader(view: &RightView) -> Option<Leader> {
    let holder = view.holders.first()?;
    Some(Leader { session: holder.session, fence: holder.fence, value: holder.value.clone() })
}
