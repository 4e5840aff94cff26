//! Slower retries for the many nodes that do not hold the log.
//!
//! In a large cluster, these nodes all lose the master at the same time. If each retried its requests as in a small
//! cluster, the voters would be too busy to elect another one. So their clients multiply their retry delays by a factor
//! that grows with the cluster, and are woken when a master announces itself.

use crate::client;
use crate::effects::{Effects, LocalInput};
use crate::replica::Replica;

impl Replica {
    /// Tells the client of this node if the factor for its retry delays has changed.
    pub(in crate::replica) fn note_crowd(&mut self, effects: &mut Effects) {
        let groups = u32::try_from(self.known_nodes.living() / GROUP).unwrap_or(u32::MAX).min(FACTOR_MAX);
        let factor = if groups > 1 && (self.is_outside() || !self.consensus.is_member()) { groups } else { 1 };
        if std::mem::replace(&mut self.crowd, factor) != factor {
            effects.local.push(LocalInput::Client(client::Input::Crowd(factor)));
        }
    }

    /// Ends the long retry delays of the client, because a master has announced itself.
    pub(super) fn wake_client(&self, effects: &mut Effects) {
        if self.crowd > 1 {
            effects.local.push(LocalInput::Client(client::Input::MasterAnnounced));
        }
    }
}

/// All nodes together retry about as often as this many would in a small cluster.
const GROUP: usize = 16;

/// The greatest factor. With it, a node that hears no announcements still retries within 6.4 s.
const FACTOR_MAX: u32 = 64;
