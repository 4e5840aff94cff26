//! Describes a *frozen* state: a consistent copy of the state, which a client reads chunk by chunk while the live state
//! changes, for example to make a backup.

use serde::{Deserialize, Serialize};

use super::State;
use crate::Summary;
use crate::configuration::SnapMeta;
use crate::types::NodeId;
use crate::version::Version;

/// The identity of a frozen state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FrozenId {
    /// The node that holds it.
    pub node: NodeId,
    /// The random number that the client has chosen for it.
    pub number: u64,
}

/// A frozen state, as its reader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FrozenState {
    /// The identity, with which the chunks are requested.
    pub id: FrozenId,
    /// The last entry that the state contains, and the configuration at that entry.
    pub meta: SnapMeta,
    /// The version of the cluster.
    pub version: Version,
    /// The content of the state.
    pub contents: Contents,
}

/// Counts and hashes of the content of a state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Contents {
    /// Counts over the whole state, and its hash.
    pub summary: Summary,
    /// The number of counters.
    pub counters: u64,
    /// The hash of all keys, tasks, counters and actors. A cluster that is restored from a backup begins with the same
    /// one, although its sessions, voters and revisions differ.
    pub digest: u64,
}

impl Contents {
    /// Returns the number of tasks whose records exist.
    #[must_use]
    pub fn tasks(&self) -> u64 {
        let Summary { pending, assigned, done, failed, .. } = self.summary;
        pending + assigned + done + failed
    }
}

impl State {
    /// Returns counts and hashes of the content. Takes constant time.
    #[must_use]
    pub fn contents(&self) -> Contents {
        let parts =
            [self.keys.digest(), self.tasks.lasting_digest(), self.counters.digest(), self.actors.lasting_digest()];
        Contents {
            summary: self.summary(),
            counters: self.counters.len() as u64,
            digest: parts.into_iter().fold(0, u64::wrapping_add),
        }
    }
}
