//! Shards: a fixed number of parts, spread evenly over the processes that have joined.

mod membership;
mod shard;

use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use tenure_protocol::Revision;
use tenure_state::{
    Operation, Query, SetId, SetLine, SetPurpose, SetRange, ShardAction, ShardOperation, ShardQuery, ShardSet, shard_of,
};

pub use self::membership::ShardMembership;
pub use self::shard::Shard;
use crate::client::{Client, ClientInternals as _, long};
use crate::error::Error;

/// A fixed number of shards, which the cluster distributes among the processes that join the set. Each shard has one
/// holder at a time, and each grant has a fencing token.
///
/// ```no_run
/// use tenure::prelude::*;
///
/// async fn serve(client: Client) -> Result<(), Error> {
///     let mut member = client.shards("regions", 64).value("10.0.0.7:9000").join().await?;
///     while let Ok(shard) = member.next().await {
///         // The next holder begins when `shard` is dropped.
///         tokio::spawn(async move { shard.until_revoked(consume(shard.number(), shard.fence())).await });
///     }
///     Ok(())
/// }
/// # async fn consume(_: u32, _: Fence) {}
/// ```
///
/// Created by [`Client::shards`].
#[derive(Clone, Debug)]
#[must_use]
pub struct Shards {
    client: Client,
    set: SetId,
    count: u32,
    value: Arc<str>,
    ttl: Duration,
}

/// # Shards
impl Client {
    /// Returns the set with this name and this number of shards, 1 to 4,096. All members must specify the same number.
    pub fn shards(&self, name: impl AsRef<str>, count: u32) -> Shards {
        let (set, ttl) = (SetId::new(SetPurpose::Application, name.as_ref()), self.profile().application_session());
        Shards { client: self.clone(), set, count, value: Arc::default(), ttl }
    }

    /// Lists the sets of shards that have members, in the order of their names: at most `limit` after the name `after`.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn shard_sets(&self, after: &str, limit: u32) -> Result<Vec<SetLine>, Error> {
        let range = SetRange::new(SetPurpose::Application, after, limit);
        Ok(self.read(Query::Shards(ShardQuery::Sets(range))).await?.try_into()?)
    }
}

impl Shards {
    /// Sets a string of at most 256 bytes that other clients see for this member, for example its address.
    pub fn value(self, value: impl AsRef<str>) -> Self {
        Self { value: value.as_ref().into(), ..self }
    }

    /// Sets the time after which the shards of this member move to other members if it does not respond. The default is
    /// six seconds.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }

    /// Returns the shard of a key: its CRC-32C, modulo the number of shards. This is the same in every release.
    #[must_use]
    pub fn shard_of(&self, key: impl AsRef<[u8]>) -> u32 {
        shard_of(key.as_ref(), self.count)
    }

    /// Joins the set, with a session of its own. Cancellation safe.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the other members have given another number of shards; see [`Error`].
    pub async fn join(&self) -> Result<ShardMembership, Error> {
        let Self { client, set, count, value, ttl } = self.clone();
        set.check()?;
        let session = client.session(ttl).label(&*set.name).await?;
        let action = ShardAction::Join { count, value, version: 0 };
        client.write(Operation::Shards(ShardOperation { set: set.clone(), session: session.id(), action })).await?;
        Ok(ShardMembership::new(client, set, session))
    }

    /// Returns the members and their shards. [`ShardSet::holder`] finds the holder of a given shard.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn holders(&self) -> Result<ShardSet, Error> {
        look(&self.client, &self.set, None).await
    }

    /// Returns a stream of the members and their shards. It begins with the current assignment, and may skip a
    /// short-lived state. It ends after an error.
    pub fn watch(&self) -> impl Stream<Item = Result<ShardSet, Error>> + Send + use<> {
        futures_util::stream::try_unfold((self.clone(), None), |(shards, known)| async move {
            let set = look(&shards.client, &shards.set, known).await?;
            let known = Some(set.revision);
            Ok(Some((set, (shards, known))))
        })
    }
}

/// Returns a set of shards as soon as its revision differs from `known`, or immediately if `known` is `None`.
/// Cancellation safe.
pub async fn look(client: &Client, set: &SetId, known: Option<Revision>) -> Result<ShardSet, Error> {
    let query = Query::Shards(ShardQuery::Set { set: set.clone(), known });
    let answer = if known.is_some() { long(client, query).await } else { client.read(query).await };
    Ok(answer?.try_into()?)
}
