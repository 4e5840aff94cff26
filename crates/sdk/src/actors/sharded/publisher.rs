//! The path of an event from a sharded actor to its host.
//!
//! Each instance has a `Publisher`, which its `ActorCx` shares. `publish` appends the event to the `EventQueue` of the
//! kind, and the host's driver takes the events from there. If the driver falls so far behind that the queue is full,
//! the queue only notes the key, whose subscribers then get a gap.

use std::collections::HashSet;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::Serialize;
use tenure_protocol::sharding::{MESSAGE_MAX, ShardHostInput};
use tokio::sync::Notify;

use crate::actors::durable::encode;
use crate::error::Error;

/// The events of all instances of one host.
#[derive(Debug, Default)]
pub(super) struct EventQueue {
    waiting: Mutex<WaitingEvents>,
    /// Notified when the queue has something to take.
    pub(super) filled: Notify,
}

#[derive(Debug, Default)]
struct WaitingEvents {
    events: Vec<(Arc<str>, Bytes)>,
    bytes: usize,
    /// The keys whose later events were dropped.
    overflowed: HashSet<Arc<str>>,
}

/// The connection of one instance to its subscribers.
#[derive(Debug)]
pub(in crate::actors) struct Publisher {
    queue: Arc<EventQueue>,
    /// The number of subscribers. It is zero after the instance has ended, so a task that has kept the instance's
    /// context cannot publish in the name of the next instance.
    subscribers: AtomicUsize,
}

impl EventQueue {
    pub(super) fn publisher(self: &Arc<Self>) -> Arc<Publisher> {
        Arc::new(Publisher { queue: self.clone(), subscribers: AtomicUsize::new(0) })
    }

    /// Empties the queue into inputs for the host.
    pub(super) fn take(&self) -> impl Iterator<Item = ShardHostInput> + use<> {
        let WaitingEvents { events, overflowed, .. } = mem::take(&mut *self.waiting.lock());
        let dropped = overflowed.into_iter().map(|key| ShardHostInput::Published(key, None));
        events.into_iter().map(|(key, event)| ShardHostInput::Published(key, Some(event))).chain(dropped)
    }
}

impl Publisher {
    pub(in crate::actors) fn publish(&self, key: &Arc<str>, event: &impl Serialize) -> Result<(), Error> {
        let event = encode("event", event).map_err(Error::Codec)?;
        if event.len() > MESSAGE_MAX {
            return Err(Error::TooLarge { len: event.len() as u64, limit: MESSAGE_MAX as u64 });
        }
        // The number is read under the lock, so no event of an instance follows the `take` after its end.
        let mut waiting = self.queue.waiting.lock();
        if self.subscribers() == 0 {
            return Ok(());
        }
        if waiting.bytes < QUEUE_BYTES {
            waiting.bytes += EVENT_OVERHEAD + event.len();
            waiting.events.push((key.clone(), event));
        } else {
            waiting.overflowed.insert(key.clone());
        }
        drop(waiting);
        self.queue.filled.notify_one();
        Ok(())
    }

    pub(in crate::actors) fn subscribers(&self) -> usize {
        self.subscribers.load(Ordering::SeqCst)
    }

    pub(super) fn set_subscribers(&self, count: usize) {
        self.subscribers.store(count, Ordering::SeqCst);
    }
}

/// The capacity of the queue, and the memory that an event takes beside its encoding, in bytes.
const QUEUE_BYTES: usize = 64 << 20;
const EVENT_OVERHEAD: usize = 256;

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_full_queue_reports_the_loss_after_the_events_that_it_has() {
        let queue = Arc::<EventQueue>::default();
        let publisher = queue.publisher();
        publisher.publish(&"a".into(), &1).unwrap();
        assert_eq!(queue.take().count(), 0, "an actor without subscribers queues nothing");

        publisher.set_subscribers(1);
        publisher.publish(&"a".into(), &2).unwrap();
        queue.waiting.lock().bytes = QUEUE_BYTES;
        (3..6).for_each(|event| publisher.publish(&"a".into(), &event).unwrap());
        let inputs = Vec::from_iter(queue.take());
        assert_matches!(inputs[..], [ShardHostInput::Published(_, Some(_)), ShardHostInput::Published(_, None)]);
    }
}
