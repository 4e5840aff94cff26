//! The file `members` in the data folder: the addresses of other members. With it, a node finds its cluster again
//! without a join list.
//!
//! The file is only a hint: addresses to try at the next start. The links check the identity of each node, and the log
//! determines whether this node is in a cluster.
//!
//! # Invariants
//!
//! * The list is written only when this node is in a cluster. A node that has a list but no log has lost its log.
//! * The file is replaced durably as soon as another member is known. An invalid line is skipped.
//! * A node stays in the list until it joins another cluster or another node takes its address. A node that sees no
//!   others now may need the list later, and a leader that restarts must know the address of a voter that died before
//!   (F27).
//! * Nodes that left are last in the list, and are dropped first when it is full. They stay because a whole cluster may
//!   be stopped and started again, with some nodes at other addresses.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use actors::KnownMaster;
use actors::store::Note;
use membership::{MemberState, Membership};
use protocol::{ClusterId, NodeId};
use tokio::sync::watch;

use crate::cluster::member_tags;
use crate::cluster::members::Members;

/// The path of the file.
#[derive(Clone, Debug)]
pub struct MemberFile(PathBuf);

/// One line of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Known {
    /// The member's id.
    pub node: NodeId,
    /// The address of its gossip.
    pub gossip: SocketAddr,
    /// The address at which it listened for links.
    pub link: SocketAddr,
}

impl MemberFile {
    /// Returns the path in this folder. The folder need not exist yet.
    pub fn new(folder: &Path) -> Self {
        Self(folder.join("members"))
    }

    /// Reads the list. It is empty if the file is missing or cannot be read.
    pub fn read(&self) -> Vec<Known> {
        let text = std::fs::read_to_string(&self.0).unwrap_or_default();
        text.lines().filter_map(Known::parse).take(LINES_MAX).collect()
    }

    pub(crate) fn write(&self, list: &[Known]) {
        let line = |known: &Known| format!("{} {} {}\n", known.node, known.gossip, known.link);
        let text: String = list.iter().take(LINES_MAX).map(line).collect();
        if let Err(error) = (Note { path: self.0.clone(), text }).write() {
            // The file is needed only for the next start without a join list.
            tracing::warn!(%error, "cannot write the list of members into the data folder");
        }
    }
}

impl Known {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let node = NodeId(u64::from_str_radix(words.next()?, 16).ok()?);
        Some(Self { node, gossip: words.next()?.parse().ok()?, link: words.next()?.parse().ok()? })
    }
}

/// Updates the file when the members change, as soon as this node is in a cluster.
pub(crate) async fn keep(
    member_file: MemberFile,
    membership: Membership,
    mut changes: Members,
    mut mastership: watch::Receiver<KnownMaster>,
) {
    if mastership.wait_for(|now| now.cluster != ClusterId::NONE).await.is_err() {
        return;
    }
    let mut written = member_file.read();
    loop {
        let view = membership.members();
        let cluster = mastership.borrow().cluster;
        let is_foreign = |member: &membership::Member| member_tags::foreign_cluster(member, cluster).is_some();
        let is_left = |node| view.members.get(&node).is_some_and(|member| member.state == MemberState::Left);
        let mut older = written.clone();
        older.retain(|known| !view.members.get(&known.node).is_some_and(is_foreign));
        let here = view.members.values().filter(|member| member.state != MemberState::Left && !is_foreign(member));
        let here = here.map(|member| Known { node: member.node, gossip: member.addr, link: member.link });
        let list = updated(&older, here.collect(), is_left);
        if list != written {
            written.clone_from(&list);
            let member_file = member_file.clone();
            // A write may take long, and this thread also serves HTTP. Joining the task fails only if the node is
            // stopping.
            let _ = tokio::task::spawn_blocking(move || member_file.write(&list)).await;
            tokio::time::sleep(REST).await;
        }
        if changes.next().await.is_none() {
            return;
        }
    }
}

/// Returns the new list: first the visible members, then missing ones whose address is not taken by another node, then
/// those that left.
fn updated(older: &[Known], seen: Vec<Known>, is_left: impl Fn(NodeId) -> bool) -> Vec<Known> {
    let is_missing = |known: &&Known| !seen.iter().any(|other| other.node == known.node || other.link == known.link);
    let (left, missing): (Vec<Known>, Vec<Known>) =
        older.iter().filter(is_missing).copied().partition(|known| is_left(known.node));
    seen.into_iter().chain(missing).chain(left).take(LINES_MAX).collect()
}

/// Maximum number of lines. A part of a large cluster is enough to find the other nodes.
const LINES_MAX: usize = 256;

/// Pause between two writes, so that the simultaneous start of a large cluster does not keep the disk busy.
const REST: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    fn known(number: u64) -> Known {
        let address = |port: u64| SocketAddr::from(([127, 0, 0, 1], u16::try_from(port).unwrap()));
        Known { node: NodeId(number), gossip: address(7000 + number), link: address(8000 + number) }
    }

    #[test]
    fn what_was_written_is_read_again() {
        let folder = tempfile::tempdir().unwrap();
        let member_file = MemberFile::new(folder.path());
        assert_eq!(member_file.read(), []);
        member_file.write(&[known(1), known(2)]);
        member_file.write(&[known(2), known(3)]);
        assert_eq!(member_file.read(), [known(2), known(3)]);
    }

    #[test]
    fn whoever_died_or_left_stays_until_it_is_replaced() {
        let nobody_left = |_| false;
        let older = [known(1), known(2)];
        assert_eq!(updated(&older, vec![], nobody_left), older);
        assert_eq!(updated(&older, vec![known(2), known(3)], nobody_left), [known(2), known(3), known(1)]);
        assert_eq!(updated(&older, vec![], |node| node == NodeId(1)), [known(2), known(1)]);
        let successor = Known { node: NodeId(9), ..known(1) };
        assert_eq!(updated(&older, vec![successor], nobody_left), [successor, known(2)]);
    }

    #[test]
    fn a_line_that_makes_no_sense_is_passed_over() {
        let folder = tempfile::tempdir().unwrap();
        let member_file = MemberFile::new(folder.path());
        std::fs::write(folder.path().join("members"), "\nzz 1 2\n00000000000000ff 127.0.0.1:1\n").unwrap();
        assert_eq!(member_file.read(), []);
        std::fs::write(folder.path().join("members"), [0xff, 0xfe]).unwrap();
        assert_eq!(member_file.read(), []);
    }
}
