//! Repair: a needed file without a living partner is copied again, or counted (O2).
//!
//! A node whose disk is short may have to stop. So it hands over the files that have no partner, in any size.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actors::links::cluster::{FileId, FileLocation, FileRef, Intent};
use protocol::effects::Part;
use protocol::{Incarnation, NodeId};
use sdk::handler::outputs::OutputStore;
use tokio::time::sleep;

use super::ledger::{PAUSE_MAX, Partner};
use super::sweeps::Sweep;
use super::{BATCH, Files, NODES_AT_ONCE, at_most};

impl Files {
    /// Returns the number of needed outputs that only this node has.
    pub(crate) fn sole_outputs(&self) -> usize {
        self.ledger().sole_outputs(Instant::now())
    }

    /// Makes the tries that are due, for as long as the node runs.
    pub(super) async fn repair_regularly(self: Arc<Self>) {
        let mut was_short = false;
        loop {
            sleep(INTERVAL).await;
            self.dismiss_lost_partners().await;
            let has_tries = self.ledger().has_tries();
            let is_short = has_tries && self.on_disk(OutputStore::is_short).await;
            let ahead = if is_short && !was_short { PAUSE_MAX } else { Duration::ZERO };
            // A file that stays without a partner is counted.
            let _ = self.repair(Instant::now() + ahead, if is_short { Intent::Leave } else { Intent::Pair }).await;
            was_short = is_short;
        }
    }

    /// Makes all scheduled tries at once.
    pub(super) async fn repair_now(&self) -> Result<(), String> {
        self.probe_partners().await;
        self.repair(Instant::now() + PAUSE_MAX, Intent::Pair).await
    }

    /// Makes the tries that are due at this time. Stops at a batch without any success, to spare voters that are full.
    async fn repair(&self, time: Instant, intent: Intent) -> Result<(), String> {
        if self.ledger().is_empty() || !self.peers.is_open().await {
            return Ok(());
        }
        if self.store.is_none() && self.living_voters(0).await.is_empty() {
            return Ok(());
        }
        let due = self.ledger().due(time);
        for batch in due.chunks(BATCH) {
            // A routine sweep is slow, so the ledger may have files that are not needed any more.
            let found = self.find_all(batch.to_vec()).await;
            self.judge(found, Sweep::Quick).await.map_err(|error| error.to_string())?;
            let needed = Vec::from_iter(batch.iter().filter_map(|id| self.ledger().file(*id)));
            let protected = self.protect_all(&needed, intent).await;
            if needed.iter().all(|file| self.ledger().lacks_partner(file.id, Intent::Pair)) {
                protected?;
            }
        }
        Ok(())
    }

    /// Dismisses the partners that are down or have restarted. Readers ask the voters, so one of a pair must be a voter.
    async fn dismiss_lost_partners(&self) {
        if self.ledger().is_empty() {
            return;
        }
        let partners = self.ledger().processes();
        for (node, incarnation) in partners {
            // Gossip may not know of a new process yet.
            let is_up = self.peers.directory.peer(node).is_some_and(|it| it.is_up && it.incarnation <= incarnation);
            if !is_up || (self.part() != Part::Voter && !self.peers.voters().await.contains(&node)) {
                self.ledger().dismiss(node, incarnation, Instant::now());
            }
        }
    }

    /// Also dismisses the partners that are leaving, or whose death gossip has not noticed yet.
    pub(super) async fn probe_partners(&self) {
        self.dismiss_lost_partners().await;
        let partners = self.ledger().processes();
        let probes = Vec::from_iter(partners.iter().map(|(node, _)| self.is_staying(*node)));
        let answers = at_most(NODES_AT_ONCE, probes).await;
        for ((node, incarnation), _) in partners.into_iter().zip(answers).filter(|(_, is_staying)| !is_staying) {
            self.ledger().dismiss(node, incarnation, Instant::now());
        }
    }

    /// Asks the partners of these files if they still have them. Schedules those that belong into the store.
    pub(super) async fn confirm(&self, ids: &[FileId]) {
        for ((node, incarnation), files) in self.by_partner(ids) {
            for batch in files.chunks(BATCH) {
                // Gossip decides on a partner that does not answer.
                let Ok(answers) = self.have(node, batch, Intent::Pair).await else { break };
                for (file, held) in batch.iter().zip(answers) {
                    if held == FileLocation::No {
                        self.ledger().unpair(file.id, Partner::Node(node, incarnation), Instant::now());
                    } else if held == FileLocation::Stored && self.peers.voters().await.contains(&node) {
                        self.note_stored(file.id).await;
                    } else if self.store_for(*file).is_some() {
                        self.ledger().schedule(file.id, Instant::now(), Duration::ZERO);
                    }
                }
            }
        }
    }

    fn by_partner(&self, ids: &[FileId]) -> BTreeMap<(NodeId, Incarnation), Vec<FileRef>> {
        let (ledger, mut groups) = (self.ledger(), BTreeMap::<_, Vec<FileRef>>::new());
        for &id in ids {
            if let Some(Partner::Node(node, incarnation)) = ledger.partner(id) {
                groups.entry((node, incarnation)).or_default().extend(ledger.file(id));
            }
        }
        groups
    }
}

/// Pause between two searches for lost partners and due tries.
const INTERVAL: Duration = Duration::from_secs(1);
