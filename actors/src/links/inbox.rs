//! The inbox: one queue for the events and messages of all links. The windows limit its length.
//!
//! A *window* is the flow-control limit on the messages of one class that a peer may have in flight (see `window.rs`).
//! Each message in the inbox uses a part of its window, its *credit*. So if this process handles messages slowly, the
//! windows fill up, and the inbox stops growing.
//!
//! # Invariants
//!
//! * The window of a peer opens again when the [`Credit`] of its message is dropped. A consumer that keeps the credit
//!   until the message is handled extends this limit to all queues behind the inbox.
//! * A message of a link that a newer one has replaced is dropped here, no matter when it was queued.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc::UnboundedReceiver;

use super::counts::Dropped;
use super::link::{Common, Link};
use super::window::Total;
use super::{LinkEvent, MessageClass};

/// The receiving end of all links of a process.
pub struct Inbox {
    items: UnboundedReceiver<InboxItem>,
    common: Arc<Common>,
}

/// The part of a peer's window that a message uses. Dropping it gives that part back. The default uses none.
#[derive(Default)]
pub struct Credit(Option<(Arc<Link>, MessageClass, Total)>);

impl Drop for Credit {
    fn drop(&mut self) {
        if let Some((link, class, held)) = self.0.take() {
            link.free(class, held);
        }
    }
}

/// An entry of the inbox.
pub(super) enum InboxItem {
    Event(LinkEvent),
    Message {
        link: Arc<Link>,
        class: MessageClass,
        body: Bytes,
        /// The part of the window that it uses.
        held: Total,
    },
    /// The links are shut down.
    End,
}

impl Inbox {
    pub(super) fn new(items: UnboundedReceiver<InboxItem>, common: Arc<Common>) -> Self {
        Self { items, common }
    }

    /// Waits for the next event and gives back its credit immediately. Returns `None` after the links were shut down.
    pub async fn recv(&mut self) -> Option<LinkEvent> {
        self.take().await.map(|(event, _)| event)
    }

    /// Waits for the next event and returns it with its credit. Returns `None` after the links were shut down.
    pub async fn take(&mut self) -> Option<(LinkEvent, Credit)> {
        loop {
            match self.items.recv().await {
                None | Some(InboxItem::End) => return None,
                Some(item) => {
                    if let Some(taken) = self.open(item) {
                        return Some(taken);
                    }
                }
            }
        }
    }

    /// Returns the next event, if there is one.
    pub fn try_recv(&mut self) -> Option<LinkEvent> {
        while let Ok(item) = self.items.try_recv() {
            if let Some((event, _)) = self.open(item) {
                return Some(event);
            }
        }
        None
    }

    /// Returns the number of events and messages that wait.
    #[must_use]
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns true if no event or message waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Converts an item into its event and credit. Returns `None` for the end, and for a message of a replaced link.
    fn open(&mut self, item: InboxItem) -> Option<(LinkEvent, Credit)> {
        match item {
            InboxItem::End => {
                self.items.close();
                None
            }
            InboxItem::Event(event) => Some((event, Credit::default())),
            InboxItem::Message { link, .. } if link.is_superseded() => {
                self.common.counters.count(Dropped::Stale);
                None
            }
            InboxItem::Message { link, class, body, held } => {
                let event = LinkEvent::Message { peer: link.peer, class, body };
                Some((event, Credit(Some((link, class, held)))))
            }
        }
    }
}

impl std::fmt::Debug for InboxItem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Event(event) => event.fmt(f),
            Self::Message { link, body, .. } => write!(f, "{} bytes from {}", body.len(), link.peer.node),
            Self::End => f.write_str("end"),
        }
    }
}
