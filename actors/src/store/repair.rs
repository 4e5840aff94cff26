//! Repair of a damaged log: the node gets an empty log and a new identity.
//!
//! A node that lost a part of its log may have acknowledged the lost entries. If it continued to vote, it could help to
//! elect a leader that does not hold them either. So its identity is retired together with the log. The new identity
//! has promised nothing, and gets its data from the other nodes.
//!
//! # Invariants
//!
//! * The damaged file has been moved away, durably, before the new identity exists.
//! * Nothing is removed. The damaged file stays for the operator.
//! * A log is never replaced if it may be the only copy. This applies if the node is the only voter, or if the voters
//!   cannot be read from the log and no other voter is known.
//! * A node that gave up its log never creates a cluster, not even after another restart. All nodes may have lost their
//!   logs at the same time, and a new cluster would replace data that can still be saved. See [`has_damaged_log`].
//! * Only damage is handled in this way. If a disk fails, is full or cannot be reached, that may be temporary.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use tenure_protocol::NodeId;
use tenure_protocol::durable::Durable;

use super::{DiskStore, LogStore, StoreError, disk};

/// A log that was given up together with its identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replaced {
    /// The node of the log, if it could still be read.
    pub node: Option<NodeId>,
    /// A description of the damage.
    pub damage: String,
    /// The new path of the file.
    pub aside: PathBuf,
}

impl fmt::Display for Replaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { damage, aside, .. } = self;
        let whose = self.node.map_or_else(|| String::from("its node"), |node| format!("node {node}"));
        write!(
            f,
            "{damage}; {whose} has retired and never votes again; the damaged file is kept as {}",
            aside.display()
        )
    }
}

/// Opens the store in `directory` and reads it. If it is damaged, its files are moved away, and an empty store with a
/// new identity from `fresh` replaces it.
///
/// For nodes that can get their data from other nodes. `knows_voters` is true if other nodes may vote. It is used only
/// if the damaged log does not tell which nodes vote.
///
/// # Errors
///
/// [`StoreError`] for any error other than damage, and also for damage if no other node votes.
pub fn open_or_replace(
    directory: &Path,
    unix_ms: u64,
    knows_voters: bool,
    fresh: impl Fn() -> NodeId,
) -> Result<(DiskStore, Durable, Option<Replaced>), StoreError> {
    let damage = match open_whole(directory, unix_ms, fresh()) {
        Ok((store, durable)) => return Ok((store, durable, None)),
        Err(error @ StoreError::Corrupt { .. }) if may_be_held_elsewhere(directory, knows_voters)? => error.to_string(),
        Err(error) => return Err(error),
    };
    let (aside, node) = DiskStore::set_aside(directory)?;
    let (store, durable) = open_whole(directory, unix_ms, fresh())?;
    Ok((store, durable, Some(Replaced { node, damage, aside })))
}

/// Returns true if `directory` contains a damaged log that was set aside.
#[must_use]
pub fn has_damaged_log(directory: &Path) -> bool {
    let names = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.into_iter().any(|name| name.to_string_lossy().contains(".damaged-"))
}

/// Returns true if `directory` contains the log of a node.
#[must_use]
pub fn has_log(directory: &Path) -> bool {
    directory.join(disk::FILE).exists()
}

/// Returns true if other nodes vote as well, so that they may hold the data of the damaged log.
fn may_be_held_elsewhere(directory: &Path, knows_voters: bool) -> Result<bool, StoreError> {
    let last_voters = DiskStore::last_voters(directory)?;
    Ok(last_voters.map_or(knows_voters, |(node, voters)| voters.iter().any(|voter| *voter != node)))
}

/// Opens a store and reads everything in it.
fn open_whole(directory: &Path, unix_ms: u64, fresh: NodeId) -> Result<(DiskStore, Durable), StoreError> {
    let mut store = DiskStore::open(directory, unix_ms, fresh)?;
    let durable = store.load()?;
    Ok((store, durable))
}
