//! Flow control, which limits the data in flight on a link.
//!
//! The *window* is the number of messages and bytes of one class that may be in flight. The sender takes *credit* from
//! it for each frame. The receiver frees the credit when it has handled the frame, and announces its new total to the
//! sender. So if the receiver is slow, the window fills up and the sender pauses.
//!
//! # Invariants
//!
//! * Data is in flight from when the sender takes credit until the receiver frees it. It never exceeds the window.
//! * Credit is cumulative, so it does no harm if a total is announced twice or skipped. Credit for more than was sent
//!   is ignored.
//! * The receiver announces credit at the latest when it has freed an eighth of the window. So a full window opens
//!   again without a timer.

use serde::{Deserialize, Serialize};

use super::MessageClass;

/// Numbers of messages and bytes since the link began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Total {
    pub messages: u64,
    pub bytes: u64,
}

/// The sender's side.
#[derive(Clone, Debug)]
pub(super) struct SendWindow {
    limit: Total,
    sent: Total,
    freed: Total,
}

/// The receiver's side.
#[derive(Clone, Debug)]
pub(super) struct ReceiveWindow {
    limit: Total,
    received: Total,
    freed: Total,
    announced: Total,
}

impl SendWindow {
    pub(super) fn new(class: MessageClass) -> Self {
        Self { limit: limit(class), sent: Total::default(), freed: Total::default() }
    }

    /// Takes credit for one frame that costs `cost` bytes. Returns false if the window is too full for it.
    pub(super) fn take(&mut self, cost: u64) -> bool {
        let has_room = self.sent.messages - self.freed.messages < self.limit.messages
            && self.sent.bytes - self.freed.bytes + cost <= self.limit.bytes;
        if has_room {
            self.sent.add(1, cost);
        }
        has_room
    }

    /// Updates the totals that the receiver has freed. Returns true if that has freed credit.
    pub(super) fn credit(&mut self, freed: Total) -> bool {
        let before = self.freed;
        self.freed.messages = before.messages.max(freed.messages.min(self.sent.messages));
        self.freed.bytes = before.bytes.max(freed.bytes.min(self.sent.bytes));
        self.freed != before
    }
}

impl ReceiveWindow {
    pub(super) fn new(class: MessageClass) -> Self {
        Self { limit: limit(class), received: Total::default(), freed: Total::default(), announced: Total::default() }
    }

    /// Counts one frame that arrived. Returns false if the sender had no credit for it.
    pub(super) fn receive(&mut self, cost: u64) -> bool {
        self.received.add(1, cost);
        // The sender knows only the announced totals, so its credit is measured against them.
        self.received.messages - self.announced.messages <= self.limit.messages
            && self.received.bytes - self.announced.bytes <= self.limit.bytes
    }

    /// Counts frames that the consumer has handled. Returns true if credit must be announced.
    pub(super) fn free(&mut self, messages: u64, bytes: u64) -> bool {
        self.freed.add(messages, bytes);
        self.freed.messages - self.announced.messages >= self.limit.messages / ANNOUNCE_PART
            || self.freed.bytes - self.announced.bytes >= self.limit.bytes / ANNOUNCE_PART
    }

    /// Returns the total to announce, and notes that it is announced.
    pub(super) fn announce(&mut self) -> Total {
        self.announced = self.freed;
        self.freed
    }
}

impl Total {
    fn add(&mut self, messages: u64, bytes: u64) {
        self.messages += messages;
        self.bytes += bytes;
    }
}

/// Returns the cost of a frame of `len` bytes: its length and a fixed overhead.
pub(super) fn cost(len: usize) -> u64 {
    len as u64 + OVERHEAD
}

/// Returns the window of a class.
pub(super) fn limit(class: MessageClass) -> Total {
    match class {
        MessageClass::Control => Total { messages: 64, bytes: 64 * 1024 },
        MessageClass::Data => Total { messages: 1 << 20, bytes: tenure_protocol::message::DATA_WINDOW as u64 },
        MessageClass::Bulk => Total { messages: 1 << 20, bytes: 512 * 1024 },
        MessageClass::Application => Total { messages: 1 << 20, bytes: 256 * 1024 },
    }
}

/// Approximate cost of the header, allocation and queue entries of one frame, in bytes.
pub(super) const OVERHEAD: u64 = 64;

/// Credit is announced when the receiver has freed the size of the window divided by this number.
const ANNOUNCE_PART: u64 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_window_opens_when_the_receiver_takes_off() {
        let (mut window, mut receiver) = (SendWindow::new(MessageClass::Data), ReceiveWindow::new(MessageClass::Data));
        let mut sent = 0;
        while window.take(1000) {
            sent += 1;
            assert!(receiver.receive(1000));
        }
        assert_eq!(sent, 448 * 1024 / 1000);
        let mut taken = 1;
        while !receiver.free(1, 1000) {
            taken += 1;
        }
        window.credit(receiver.announce());
        assert_eq!((0..1000).filter(|_| window.take(1000)).count(), taken);
    }

    #[test]
    fn control_is_bounded_in_messages_too() {
        let mut window = SendWindow::new(MessageClass::Control);
        assert_eq!((0..1000).filter(|_| window.take(cost(1))).count(), 64);
    }

    #[test]
    fn credit_for_what_was_never_sent_is_worth_nothing() {
        let mut window = SendWindow::new(MessageClass::Control);
        assert!(window.take(100));
        window.credit(Total { messages: u64::MAX, bytes: u64::MAX });
        assert_eq!((0..1000).filter(|_| window.take(cost(1))).count(), 64);
    }

    #[test]
    fn credit_that_comes_late_or_twice_takes_nothing_back() {
        let mut window = SendWindow::new(MessageClass::Control);
        for _ in 0..64 {
            assert!(window.take(100));
        }
        window.credit(Total { messages: 32, bytes: 3200 });
        window.credit(Total { messages: 16, bytes: 1600 });
        window.credit(Total { messages: 32, bytes: 3200 });
        assert_eq!((0..1000).filter(|_| window.take(100)).count(), 32);
    }

    #[test]
    fn a_sender_beyond_its_window_is_seen() {
        let mut receiver = ReceiveWindow::new(MessageClass::Control);
        assert!((0..64).all(|_| receiver.receive(100)));
        assert!(!receiver.receive(100));
    }
}
