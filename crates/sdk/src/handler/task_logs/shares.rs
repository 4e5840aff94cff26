//! The choice of the task log that is evicted next when a node's logs exceed their limit.
//!
//! Suppose that one team's tasks print gigabytes. If the node always removed the oldest log, they would displace the
//! logs of all other teams. So the node counts the *share* of each owner, and takes the space from the owner that
//! floods it.
//!
//! A node does not know the prefixes of teams. So it groups owners by the first words of their task types, and then by
//! their tenants: `photos/resize` and `photos/crop` are parts of the share `photos/`. The removal descends into the
//! largest part for as long as that holds more than an eighth of all logs, and takes the oldest log there. A log is
//! stored and removed in *pieces*. Thus a flood displaces its own logs, however many task types it has. Without a
//! flood, the oldest log of the node is removed.

use std::collections::BTreeMap;

/// The owner of a log: hashes of the first three words of its task type, of the rest of the type, and of its tenant.
///
/// The default stands for an unknown owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogOwner(pub(super) [u16; LEVELS]);

impl LogOwner {
    /// Returns the owner of the logs of a task.
    #[must_use]
    pub fn new(kind: &str, tenant: Option<&str>) -> Self {
        let mut words = kind.split_inclusive(|letter: char| !letter.is_alphanumeric());
        let [first, second, third] = [(); 3].map(|()| words.next().unwrap_or_default());
        let rest = &kind[first.len() + second.len() + third.len()..];
        Self([first, second, third, rest, tenant.unwrap_or_default()].map(hash))
    }
}

/// The pieces of all owners whose task types begin with the same words. `T` identifies the log of a piece.
pub(super) struct LogShare<T> {
    pub(super) bytes: u64,
    /// The logs of the pieces, by the ages of the pieces, oldest first.
    pub(super) pieces: BTreeMap<u64, T>,
    /// The smaller shares within this one, by the hash of the next word.
    parts: BTreeMap<u16, Self>,
}

/// The quantity that exceeds its limit.
#[derive(Clone, Copy)]
pub(super) enum ExceededLimit {
    Bytes,
    Pieces,
}

impl<T: Copy> LogShare<T> {
    pub(super) fn new() -> Self {
        Self { bytes: 0, pieces: BTreeMap::new(), parts: BTreeMap::new() }
    }

    /// Counts more bytes of a piece, which may be new.
    pub(super) fn add(&mut self, owner: LogOwner, age: u64, log: T, bytes: u64) {
        self.change(&owner.0, &|share: &mut Self| {
            share.bytes += bytes;
            share.pieces.insert(age, log);
        });
    }

    pub(super) fn remove(&mut self, owner: LogOwner, age: u64, bytes: u64) {
        self.change(&owner.0, &|share: &mut Self| {
            share.bytes -= bytes;
            share.pieces.remove(&age);
        });
    }

    /// Returns the share that must give up a piece.
    pub(super) fn share_to_evict_from(&self, excess: ExceededLimit) -> &Self {
        let size = |share: &Self| match excess {
            ExceededLimit::Bytes => share.bytes,
            ExceededLimit::Pieces => share.pieces.len() as u64,
        };
        let (mut share, allowance) = (self, size(self) / FLOOD_SHARE);
        while let Some(largest) = share.parts.values().max_by_key(|part| size(part))
            && size(largest) > allowance
        {
            share = largest;
        }
        share
    }

    /// Changes this share, and its parts along a path.
    fn change(&mut self, path: &[u16], change: &impl Fn(&mut Self)) {
        change(self);
        let Some((word, rest)) = path.split_first() else { return };
        let part = self.parts.entry(*word).or_insert_with(Self::new);
        part.change(rest, change);
        if part.pieces.is_empty() {
            self.parts.remove(word);
        }
    }
}

/// Returns FNV-1a, folded to 16 bits. The value is stored, so it must not depend on the process.
fn hash(word: &str) -> u16 {
    let hash = word.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    (hash >> 16) as u16 ^ hash as u16
}

/// The number of words in an owner.
pub(super) const LEVELS: usize = 5;

/// A share is a flood if it holds more than one in so many bytes or pieces.
const FLOOD_SHARE: u64 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds pieces of these task types and lengths, the oldest first. Returns the type of the one that goes first.
    fn first_to_go<'a>(pieces: &[(&'a str, u64)], excess: ExceededLimit) -> &'a str {
        let mut all = LogShare::new();
        for (&(kind, bytes), age) in pieces.iter().zip(0..) {
            all.add(LogOwner::new(kind, None), age, kind, bytes);
        }
        all.share_to_evict_from(excess).pieces.values().next().unwrap()
    }

    #[test]
    fn a_flood_pays_also_if_it_has_many_task_types() {
        let kinds = Vec::from_iter((0..100).map(|number| format!("org/team-a/kind{number}")));
        let mut pieces = vec![("org/team-b/close", 30)];
        pieces.extend(kinds.iter().map(|kind| (kind.as_str(), 1)));
        assert_eq!(first_to_go(&pieces, ExceededLimit::Bytes), "org/team-a/kind0");
        assert_eq!(first_to_go(&pieces, ExceededLimit::Pieces), "org/team-a/kind0");
    }

    #[test]
    fn without_a_flood_the_oldest_piece_goes() {
        let mut pieces = Vec::from_iter("a b c d e f g h i j".split(' ').map(|kind| (kind, 10)));
        pieces.push(("new", 12));
        assert_eq!(first_to_go(&pieces, ExceededLimit::Bytes), "a");
    }

    #[test]
    fn the_tenants_of_one_task_type_have_their_own_shares() {
        let (mut all, [quiet, loud]) =
            (LogShare::new(), ["ann", "bob"].map(|tenant| LogOwner::new("exec", Some(tenant))));
        all.add(quiet, 0, "quiet", 1);
        all.add(loud, 1, "loud", 99);
        assert_eq!(all.share_to_evict_from(ExceededLimit::Bytes).pieces, [(1, "loud")].into());
        all.remove(quiet, 0, 1);
        all.remove(loud, 1, 99);
        assert!(all.bytes == 0 && all.parts.is_empty());
    }
}
