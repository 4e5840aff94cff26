//! Groups: lists of the processes that are present, each with a value.

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use tenure_protocol::{Fence, Revision, SessionId};
use tenure_state::{Mode, RightId, RightKind, RightView};

use super::claim::WaitLimit;
use super::held_right::{Acquire, HeldRight};
use super::registration::Registration;
use super::watch::{look, views};
use crate::client::Client;
use crate::error::Error;

/// A group of live processes, for membership tracking and service discovery. Each member publishes a value, such as its
/// address, which other clients can read.
///
/// ```no_run
/// use tenure::prelude::*;
///
/// async fn serve(client: Client) -> Result<(), Error> {
///     let group = client.group("renderers");
///     let me = group.join("gpu=1").await?;
///     for member in group.members().await? {
///         println!("{} says {:?}", member.session, member.value);
///     }
///     me.leave().await
/// }
/// ```
///
/// Created by [`Client::group`]. A process that dies leaves the group when its session ends.
#[derive(Clone, Debug)]
pub struct Group {
    client: Client,
    right: RightId,
}

/// The membership of this process in a group. It ends in the background when it is dropped.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let me = client.group("renderers").join("gpu=1").await?;
/// me.set("gpu=2").await?;
/// me.leave().await?;
/// # Ok(()) }
/// ```
#[must_use = "a place in a group is given up when it is dropped"]
#[derive(Debug)]
pub struct Membership {
    pub(super) held: HeldRight,
}

/// A member of a group.
///
/// ```no_run
/// # use tenure::prelude::*;
/// # async fn example(client: Client) -> Result<(), Error> {
/// for member in client.group("renderers").members().await? {
///     println!("{} says {:?}", member.session, member.value);
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// The member's session.
    pub session: SessionId,
    /// The fencing token of the membership, which shows when the member joined. Members are listed in this order.
    pub since: Fence,
    /// The value that the member publishes.
    pub value: Bytes,
}

/// # Group membership
impl Client {
    /// Returns the group with this name. A process that dies leaves the group when its session ends.
    #[must_use]
    pub fn group(&self, name: impl AsRef<str>) -> Group {
        Group { client: self.clone(), right: RightId::new(RightKind::Group, name.as_ref()) }
    }
}

impl Group {
    /// Joins the group when it is awaited. Other clients see `value`.
    pub fn join(&self, value: impl Into<Bytes>) -> Acquire<Membership> {
        let make = |held| Membership { held };
        Acquire::new(&self.client, self.right.clone(), Mode::Member, WaitLimit::Endless, make).value(value)
    }

    /// Keeps this process in the group until the result is dropped, and joins again whenever the membership has ended.
    /// Use this for a service that must not depend on the availability of the cluster. It returns immediately, even
    /// during an outage.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    pub fn register(&self, value: impl Into<Bytes>) -> Registration {
        Registration::start(self.client.clone(), self.right.clone(), value.into())
    }

    /// Lists all members. This takes one query for every 1,000 members or 1 MiB of their values.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn members(&self) -> Result<Vec<GroupMember>, Error> {
        Ok(members(look(&self.client, &self.right).await?))
    }

    /// Returns a stream of member lists. It begins with the current list, and sends the whole list after each change.
    /// It never goes back to an earlier list, but it may skip a list that existed only for a short time. The stream
    /// ends after an error. Every list costs as much as [`Group::members`].
    ///
    /// ```no_run
    /// # use tenure::prelude::*;
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// # use futures_util::StreamExt;
    /// let mut lists = std::pin::pin!(client.group("renderers").watch());
    /// while let Some(list) = lists.next().await {
    ///     println!("{} of us", list?.len());
    /// }
    /// # Ok(()) }
    /// ```
    pub fn watch(&self) -> impl Stream<Item = Result<Vec<GroupMember>, Error>> + Send + use<> {
        views(self.client.clone(), self.right.clone()).map(|view| view.map(members))
    }
}

impl Membership {
    /// Replaces the value of this member. Clients that watch the group get the new list.
    ///
    /// # Errors
    ///
    /// [`Error::NotHeld`] if the session has ended; see [`Error`].
    pub async fn set(&self, value: impl Into<Bytes>) -> Result<Revision, Error> {
        self.held.claim().set_value(value.into()).await
    }

    /// Leaves the group.
    ///
    /// # Errors
    ///
    /// See [`Error`]. In any case, the membership ends with its session.
    pub async fn leave(self) -> Result<(), Error> {
        self.held.release().await
    }
}

fn members(view: RightView) -> Vec<GroupMember> {
    let member = |holder: tenure_state::Holder| GroupMember {
        session: holder.session,
        since: holder.fence,
        value: holder.value,
    };
    view.holders.into_iter().map(member).collect()
}
