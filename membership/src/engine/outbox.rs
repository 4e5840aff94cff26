//! The requests of foca, kept until the engine handles them.
//!
//! foca calls back while it changes its own state. The engine therefore handles the requests after the call has
//! returned, and no decision is made on a half-changed member table.

use std::time::Duration;

use foca::{Notification, OwnedNotification, Runtime, Timer};

use crate::identity::Identity;

/// The requests of one or more calls into foca.
#[derive(Debug, Default)]
pub(crate) struct FocaOutbox {
    /// Packets to send.
    pub(crate) sends: Vec<(Identity, Vec<u8>)>,
    /// Timers to set.
    pub(crate) timers: Vec<(Timer<Identity>, Duration)>,
    /// Notifications of foca.
    pub(crate) notes: Vec<OwnedNotification<Identity>>,
}

impl Runtime<Identity> for FocaOutbox {
    fn notify(&mut self, notification: Notification<'_, Identity>) {
        // The engine finds these changes by comparing member tables, which cannot miss one.
        if matches!(notification, Notification::MemberUp(_) | Notification::MemberDown(_) | Notification::Rename(..)) {
            return;
        }
        self.notes.push(notification.to_owned());
    }

    fn send_to(&mut self, to: Identity, data: &[u8]) {
        self.sends.push((to, data.to_vec()));
    }

    fn submit_after(&mut self, event: Timer<Identity>, after: Duration) {
        self.timers.push((event, after));
    }
}
