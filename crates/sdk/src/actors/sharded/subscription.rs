//! The stream of the events of one sharded actor.

use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::Stream;
use serde::de::DeserializeOwned;
use tenure_protocol::sharding::{DeliveryFailure, Next};
use tenure_protocol::version::Version;
use tokio::time::Instant;

use super::endpoint::links_ended;
use super::handle::ShardedKind;
use super::subscribers::{Ended, Subscriber};
use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// The events that one sharded actor publishes, as a [`Stream`]. Created by
/// [`ShardedActors::subscribe`](super::ShardedActors::subscribe). Dropping it ends the subscription.
///
/// ```no_run
/// # use tenure::actor::{Next, Subscription};
/// # async fn example(mut lines: Subscription<String>) -> Result<(), tenure::Error> {
/// while let Some(next) = lines.next().await {
///     match next? {
///         Next::Event(line) => println!("{line}"),
///         Next::Gap => println!("some lines may be missing"),
///     }
/// }
/// # Ok(()) }
/// ```
///
/// Each event arrives once and in order, or the stream yields a [`Next::Gap`] in its place. The stream continues when
/// the actor moves, fails or loses its node, and waits while the actor cannot run.
///
/// An event that is no `E` yields [`Error::Codec`], and the stream continues. It ends with an error if the kind changes
/// to another version, or if the node of its client stops.
#[must_use = "the subscription ends when this is dropped"]
pub struct Subscription<E> {
    /// `None` when the stream has ended.
    subscriber: Option<Subscriber>,
    kind: Arc<ShardedKind>,
    /// Keeps the links of a client open, also if the application keeps only the stream.
    _client: Client,
    event: PhantomData<fn() -> E>,
}

impl<E: DeserializeOwned> Subscription<E> {
    /// Subscribes within the timeout of the client. `depth` is the depth that a call would have.
    pub(super) async fn open(
        client: &Client,
        kind: &Arc<ShardedKind>,
        key: Arc<str>,
        depth: u8,
    ) -> Result<Self, Error> {
        let began = Instant::now();
        client.require_version(Version::V12).await?;
        let subscriber = kind.subscribers(client)?.add(key, depth);
        let subscribed = std::future::poll_fn(|cx| subscriber.poll_subscribed(cx));
        let outcome = tokio::time::timeout(client.call_timeout().saturating_sub(began.elapsed()), subscribed).await;
        let timed_out = || if subscriber.has_no_host() { DeliveryFailure::NoHost } else { DeliveryFailure::Expired };
        let outcome = outcome.unwrap_or_else(|_| Err(Ended::Failed(timed_out())));
        outcome.map_err(|end| error(kind, &subscriber, end, began.elapsed()))?;
        Ok(Self { subscriber: Some(subscriber), kind: kind.clone(), _client: client.clone(), event: PhantomData })
    }

    /// Returns the next event or gap. Cancellation safe.
    pub async fn next(&mut self) -> Option<Result<Next<E>, Error>> {
        futures_util::StreamExt::next(self).await
    }
}

impl<E: DeserializeOwned> Stream for Subscription<E> {
    type Item = Result<Next<E>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(subscriber) = &self.subscriber else { return Poll::Ready(None) };
        // A subscriber with a backlog must not keep the thread for itself.
        let budget = ready!(tokio::task::coop::poll_proceed(cx));
        let next = ready!(subscriber.poll_next(cx));
        budget.made_progress();
        Poll::Ready(Some(match next {
            Ok(Next::Event(json)) => serde_json::from_slice(&json)
                .map(Next::Event)
                .map_err(|why| Error::Codec(format!("the event is not a `{}`: {why}", std::any::type_name::<E>()))),
            Ok(Next::Gap) => Ok(Next::Gap),
            Err(end) => {
                let why = error(&self.kind, subscriber, end, Duration::ZERO);
                self.subscriber = None;
                Err(why)
            }
        }))
    }
}

impl<E> std::fmt::Debug for Subscription<E> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Subscription").finish_non_exhaustive()
    }
}

fn error(kind: &ShardedKind, subscriber: &Subscriber, end: Ended, waited: Duration) -> Error {
    match end {
        Ended::Failed(why) => kind.outgoing.error(&subscriber.key, why, waited),
        Ended::LinksEnded => links_ended(),
    }
}
