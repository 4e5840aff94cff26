//! Drives the subscriptions of a client to one kind of sharded actor.
//!
//! The state machine `Subscriptions` makes the decisions, and keeps the unread events. Each `Subscriber` steps it under
//! a lock. One task on the runtime of the links handles the responses, the timers and the changes of the placement, and
//! wakes the subscribers. That task never waits for a subscriber, and runs no code of the application.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_actors::router::{Deliveries, Port};
use tenure_protocol::Nanos;
use tenure_protocol::sharding::{
    DeliveryFailure, Next, SenderInput, ShardFrame, SubscriberId, SubscriberOrder, Subscriptions,
};
use tenure_state::SetId;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::{Sharded, endpoint, placement};
use crate::client::Client;
use crate::error::Error;

/// The subscribers of one kind.
pub(super) struct Subscribers {
    port: Port,
    state: Mutex<SubscribersState>,
    deadline_changed: Notify,
}

struct SubscribersState {
    subscriptions: Subscriptions,
    progress: HashMap<SubscriberId, Progress>,
    have_links_ended: bool,
}

#[derive(Default)]
struct Progress {
    is_subscribed: bool,
    failure: Option<DeliveryFailure>,
    waker: Option<Waker>,
}

/// One subscriber. It unsubscribes when it is dropped.
pub(super) struct Subscriber {
    all: Arc<Subscribers>,
    pub(super) key: Arc<str>,
    id: SubscriberId,
}

/// The reason why a subscription has ended.
pub(super) enum Ended {
    Failed(DeliveryFailure),
    LinksEnded,
}

/// Ends all subscriptions when their task is dropped, which a runtime does when it shuts down.
struct EndOnDrop(Arc<Subscribers>);

impl Subscribers {
    /// Returns the subscribers, and the task that drives them.
    pub(super) fn start(client: &Client, kind: &Sharded) -> Result<(Arc<Self>, JoinSet<()>), Error> {
        let (port, deliveries, runtime) = endpoint::open(client)?;
        let subscriptions = Subscriptions::new(kind.settings.version);
        let state = Mutex::new(SubscribersState { subscriptions, progress: HashMap::new(), have_links_ended: false });
        let (subscribers, mut task) = (Arc::new(Self { port, state, deadline_changed: Notify::new() }), JoinSet::new());
        task.spawn_on(EndOnDrop(subscribers.clone()).run(client.detached(), kind.set(), deliveries), &runtime);
        Ok((subscribers, task))
    }

    /// Begins a subscription.
    pub(super) fn add(self: Arc<Self>, key: Arc<str>, depth: u8) -> Subscriber {
        let id = self.change(|state, orders| {
            let id = state.subscriptions.subscribe(tenure_actors::now(), &key, depth, orders);
            state.progress.insert(id, Progress::default());
            id
        });
        Subscriber { all: self, key, id }
    }

    /// Passes inputs to the state machine, and returns its next deadline.
    fn step(&self, inputs: impl IntoIterator<Item = SenderInput>) -> Option<Nanos> {
        self.change(|state, orders| {
            let now = tenure_actors::now();
            inputs.into_iter().for_each(|input| state.subscriptions.step(now, input, orders));
            state.subscriptions.next_deadline()
        })
    }

    /// Changes the state machine, and carries out its orders.
    fn change<T>(&self, change: impl FnOnce(&mut SubscribersState, &mut Vec<SubscriberOrder>) -> T) -> T {
        let (mut state, mut orders, mut wakers) = (self.state.lock(), Vec::new(), Vec::new());
        let deadline_before = state.subscriptions.next_deadline();
        let result = change(&mut state, &mut orders);
        if state.subscriptions.next_deadline() != deadline_before {
            self.deadline_changed.notify_one();
        }
        for order in orders {
            let id = match order {
                // The lock is held, so requests leave in the order of their ids.
                SubscriberOrder::Send(to, request) => {
                    self.port.send(to, ShardFrame::Request(request));
                    continue;
                }
                SubscriberOrder::Subscribed(id) => {
                    state.progress_of(id).is_subscribed = true;
                    id
                }
                SubscriberOrder::Failed(id, why) => {
                    state.progress_of(id).failure = Some(why);
                    id
                }
                SubscriberOrder::Wake(id) => id,
            };
            wakers.extend(state.progress_of(id).waker.take());
        }
        // Each woken subscriber needs the lock.
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        result
    }
}

impl SubscribersState {
    fn progress_of(&mut self, id: SubscriberId) -> &mut Progress {
        self.progress.get_mut(&id).expect("a subscriber gets no order after it has left")
    }
}

impl Subscriber {
    /// Is ready when the subscription is in effect.
    pub(super) fn poll_subscribed(&self, cx: &mut Context<'_>) -> Poll<Result<(), Ended>> {
        self.poll(cx, |state| state.progress_of(self.id).is_subscribed.then_some(()))
    }

    pub(super) fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Result<Next<Bytes>, Ended>> {
        self.poll(cx, |state| state.subscriptions.read(&self.key, self.id))
    }

    pub(super) fn has_no_host(&self) -> bool {
        self.all.state.lock().subscriptions.has_no_host()
    }

    /// Is ready when `take` returns something, or when the subscription has ended.
    fn poll<T>(
        &self,
        cx: &mut Context<'_>,
        take: impl FnOnce(&mut SubscribersState) -> Option<T>,
    ) -> Poll<Result<T, Ended>> {
        let state = &mut *self.all.state.lock();
        if let Some(taken) = take(state) {
            return Poll::Ready(Ok(taken));
        }
        if state.have_links_ended {
            return Poll::Ready(Err(Ended::LinksEnded));
        }
        let progress = state.progress_of(self.id);
        progress.waker = Some(cx.waker().clone());
        progress.failure.clone().map_or(Poll::Pending, |why| Poll::Ready(Err(Ended::Failed(why))))
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        // The waker is dropped outside the lock, because it may own a future with another subscriber.
        let _progress = self.all.change(|state, orders| {
            state.subscriptions.unsubscribe(tenure_actors::now(), &self.key, self.id, orders);
            state.progress.remove(&self.id)
        });
    }
}

impl EndOnDrop {
    /// Follows the placement, and receives responses, until the links end.
    async fn run(self, client: Client, set: SetId, deliveries: Deliveries) {
        let subscribers = &*self.0;
        let place = |placement: Result<_, Error>| {
            subscribers.step([placement.map_or(SenderInput::Refused, SenderInput::Placed)]);
        };
        tokio::select! {
            never = placement::follow(&client, &set, place) => match never {},
            () = endpoint::receive(deliveries, &subscribers.deadline_changed, |inputs| subscribers.step(inputs)) => {}
        }
    }
}

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.have_links_ended = true;
        let wakers = Vec::from_iter(state.progress.values_mut().filter_map(|progress| progress.waker.take()));
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }
}
