//! The file `members` in the data directory: the addresses of other members. With it, a node finds its cluster again
//! without a join list.
//!
//! The file is only a hint: addresses to try at the next start. The links check the identity of each node, and the log
//! determines whether this node is in a cluster.
//!
//! `keep_updated` runs beside the node. Whenever gossip reports a change, it lets `SavedMembers::update` compute the
//! new list, and writes the file if the list differs.
//!
//! # Invariants
//!
//! * The list is written only when this node is in a cluster. A node that has a list but no log has lost its log.
//! * The file is replaced durably as soon as another member is known. An invalid line is skipped.
//! * The list begins with the nodes that hold the log. They stay until they join another cluster or another node takes
//!   their address. A node that sees no others may need them later, and a leader that restarts must know the address of
//!   a voter that died before.
//! * The list has only a sample of the other members, so nodes that join a large cluster cause no writes. These members
//!   stay until gossip forgets them, because a whole cluster may be stopped and started again, with some nodes at other
//!   addresses.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::FutureExt as _;
use tenure_actors::KnownMaster;
use tenure_actors::store::NoteFile;
use tenure_membership::Membership;
use tenure_protocol::effects::Part;
use tenure_protocol::{ClusterId, NodeId};
use tokio::sync::watch;

use crate::cluster::member_tags;
use crate::cluster::members::Members;

/// The path of the file.
#[derive(Clone, Debug)]
pub struct MemberFile(PathBuf);

/// One line of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedMember {
    /// The member's id.
    pub node: NodeId,
    /// The address of its gossip.
    pub gossip: SocketAddr,
    /// The address at which it listened for links.
    pub link: SocketAddr,
}

impl MemberFile {
    /// Returns the path in this directory. The directory need not exist yet.
    pub fn new(directory: &Path) -> Self {
        Self(directory.join("members"))
    }

    /// Reads the list. It is empty if the file is missing or cannot be read.
    pub fn read(&self) -> Vec<SavedMember> {
        let text = std::fs::read_to_string(&self.0).unwrap_or_default();
        text.lines().filter_map(SavedMember::parse).take(LINES_MAX).collect()
    }

    pub(crate) fn write(&self, list: &[SavedMember]) {
        let line = |known: &SavedMember| format!("{} {} {}\n", known.node, known.gossip, known.link);
        let text: String = list.iter().take(LINES_MAX).map(line).collect();
        if let Err(error) = (NoteFile { path: self.0.clone(), text }).write() {
            // The file is needed only for the next start without a join list.
            tracing::warn!(%error, "cannot write the list of members into the data directory");
        }
    }
}

impl SavedMember {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let node = NodeId(u64::from_str_radix(words.next()?, 16).ok()?);
        Some(Self { node, gossip: words.next()?.parse().ok()?, link: words.next()?.parse().ok()? })
    }
}

/// Updates the file when the members change, as soon as this node is in a cluster.
pub(crate) async fn keep_updated(
    member_file: MemberFile,
    membership: Membership,
    mut changes: Members,
    mut mastership: watch::Receiver<KnownMaster>,
) {
    if mastership.wait_for(|now| now.cluster != ClusterId::NONE).await.is_err() {
        return;
    }
    let mut list = SavedMembers { lines: member_file.read(), without_log: BTreeSet::new() };
    loop {
        let cluster = mastership.borrow().cluster;
        let seen: Vec<GossipedMember> =
            membership.members().members.values().map(|member| GossipedMember::new(member, cluster)).collect();
        let has_changed = list.update(&seen);
        if has_changed {
            let (member_file, lines) = (member_file.clone(), list.lines.clone());
            // A write may take long, and this thread also serves HTTP. Joining the task fails only if the node is
            // stopping.
            let _ = tokio::task::spawn_blocking(move || member_file.write(&lines)).await;
        }
        // In a small cluster, an update without a write is cheap, and needs no pause.
        if has_changed || seen.len() > SAMPLE {
            tokio::time::sleep(UPDATE_PAUSE).await;
        }
        if matches!(tokio::time::timeout(UPDATE_INTERVAL_MAX, changes.next()).await, Ok(None)) {
            return;
        }
        // One update covers all changes that have arrived.
        while changes.next().now_or_never().flatten().is_some() {}
    }
}

/// The content of the file.
struct SavedMembers {
    lines: Vec<SavedMember>,
    /// The listed members that were last seen in this cluster and without the log.
    without_log: BTreeSet<NodeId>,
}

/// A member that gossip knows.
#[derive(Clone, Copy)]
struct GossipedMember {
    /// Its line in the file.
    line: SavedMember,
    /// Its role in the log. `None` until it says that it is in a cluster.
    part: Option<Part>,
    is_active: bool,
    /// True if it belongs to another cluster with the same name.
    is_foreign: bool,
}

impl GossipedMember {
    fn new(member: &tenure_membership::Member, cluster: ClusterId) -> Self {
        Self {
            line: SavedMember { node: member.node, gossip: member.addr, link: member.link },
            part: member.tags.contains_key(member_tags::CLUSTER).then(|| member_tags::part(member)),
            is_active: member.state.is_active(),
            is_foreign: member_tags::foreign_cluster(member, cluster).is_some(),
        }
    }

    fn holds_log(&self) -> bool {
        matches!(self.part, Some(Part::Learner | Part::Voter))
    }
}

impl SavedMembers {
    /// Updates the list from the members that gossip knows, which are sorted by id. Returns true if it has changed.
    ///
    /// The new list consists of the nodes that hold the log, then the old lines that are still useful, and then as many
    /// other live members as the sample still needs.
    fn update(&mut self, seen: &[GossipedMember]) -> bool {
        let in_gossip = |node: NodeId| seen.binary_search_by_key(&node, |seen| seen.line.node).ok().map(|at| seen[at]);
        let of_this_cluster = || seen.iter().filter(|seen| !seen.is_foreign);
        let is_address_taken =
            |link: SocketAddr| of_this_cluster().any(|seen| seen.is_active && seen.line.link == link);

        // List the nodes that hold the log, except inactive ones whose address a live node has taken.
        let mut log_holders: Vec<&GossipedMember> = of_this_cluster().filter(|seen| seen.holds_log()).collect();
        log_holders.retain(|seen| seen.is_active || !is_address_taken(seen.line.link));
        let mut lines: Vec<SavedMember> = log_holders.iter().map(|seen| seen.line).collect();

        // Keep the old lines that are still useful.
        let mut sample_size = 0;
        for line in &self.lines {
            match in_gossip(line.node) {
                // Dropped: the node is in another cluster, or the step above has dealt with it.
                Some(seen) if seen.is_foreign || seen.holds_log() => {}
                // A live member without the log stays in the sample, with its current addresses.
                Some(seen) if seen.is_active => {
                    sample_size += 1;
                    lines.push(seen.line);
                }
                // Dropped: gossip has forgotten a member that had no log.
                None if self.without_log.contains(&line.node) => {}
                // Dropped: another node has taken the address.
                _ if is_address_taken(line.link) => {}
                // The node is down or has not been seen yet, and may return.
                _ => lines.push(*line),
            }
        }

        // Fill the sample with live members that the old list lacks.
        let has_old_line = |node: NodeId| self.lines.iter().any(|line| line.node == node);
        let newcomers =
            of_this_cluster().filter(|seen| seen.is_active && !seen.holds_log() && !has_old_line(seen.line.node));
        lines.extend(newcomers.take(SAMPLE.saturating_sub(sample_size)).map(|seen| seen.line));
        if lines.is_empty() {
            // Keep one old line. If this node later loses its log, that line shows that it was not alone, so it does
            // not create a new cluster.
            lines.extend(self.lines.iter().find(|line| in_gossip(line.node).is_none()));
        }
        lines.truncate(LINES_MAX);

        // Remember the members without the log (`Part::Outside`), because gossip cannot tell that after it has
        // forgotten them.
        let is_without_log = |node: &NodeId| in_gossip(*node).is_some_and(|seen| seen.part == Some(Part::Outside));
        self.without_log = lines.iter().map(|line| line.node).filter(is_without_log).collect();
        let has_changed = lines != self.lines;
        self.lines = lines;
        has_changed
    }
}

/// The size of the sample: the list adds no more live members without the log once it has this many.
const SAMPLE: usize = 16;

/// The longest pause between two updates. Not every change of a member's tags is an event.
const UPDATE_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// Maximum number of lines. A part of a large cluster is enough to find the other nodes.
const LINES_MAX: usize = 256;

/// Pause between two updates, so that the start of a large cluster keeps neither the disk nor the CPU busy.
const UPDATE_PAUSE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    fn known(number: u64) -> SavedMember {
        let address = |port: u64| SocketAddr::from(([127, 0, 0, 1], u16::try_from(port).unwrap()));
        SavedMember { node: NodeId(number), gossip: address(7000 + number), link: address(8000 + number) }
    }

    #[test]
    fn what_was_written_is_read_again() {
        let directory = tempfile::tempdir().unwrap();
        let member_file = MemberFile::new(directory.path());
        assert_eq!(member_file.read(), []);
        member_file.write(&[known(1), known(2)]);
        member_file.write(&[known(2), known(3)]);
        assert_eq!(member_file.read(), [known(2), known(3)]);
    }

    fn alive(number: u64, part: Part) -> GossipedMember {
        GossipedMember { line: known(number), part: Some(part), is_active: true, is_foreign: false }
    }

    #[test]
    fn a_voter_stays_until_it_is_replaced_and_a_worker_until_it_is_forgotten() {
        let mut list = SavedMembers { lines: vec![known(1), known(2)], without_log: BTreeSet::new() };
        assert!(!list.update(&[]));
        assert!(list.update(&[alive(2, Part::Voter), alive(3, Part::Outside)]));
        assert_eq!(list.lines, [known(2), known(1), known(3)]);
        assert!(!list.update(&[GossipedMember { is_active: false, ..alive(3, Part::Outside) }]));
        assert!(list.update(&[]));
        assert_eq!(list.lines, [known(2), known(1)]);
        let successor = SavedMember { node: NodeId(9), ..known(1) };
        let foreigner = GossipedMember { is_foreign: true, ..alive(2, Part::Voter) };
        assert!(list.update(&[foreigner, GossipedMember { line: successor, ..alive(9, Part::Outside) }]));
        assert_eq!(list.lines, [successor]);
    }

    #[test]
    fn the_joins_of_a_large_cluster_cause_few_writes_and_displace_no_voter() {
        let mut list = SavedMembers { lines: Vec::new(), without_log: BTreeSet::new() };
        let mut seen: Vec<GossipedMember> = (1..500).map(|number| alive(number, Part::Outside)).collect();
        seen.push(alive(500, Part::Voter));
        let writes = (0..seen.len()).rev().filter(|&first| list.update(&seen[first..])).count();
        assert_eq!((writes, list.lines[0]), (1 + SAMPLE, known(500)));
    }

    #[test]
    fn an_invalid_line_is_skipped() {
        let directory = tempfile::tempdir().unwrap();
        let member_file = MemberFile::new(directory.path());
        std::fs::write(directory.path().join("members"), "\nzz 1 2\n00000000000000ff 127.0.0.1:1\n").unwrap();
        assert_eq!(member_file.read(), []);
        std::fs::write(directory.path().join("members"), [0xff, 0xfe]).unwrap();
        assert_eq!(member_file.read(), []);
    }
}
