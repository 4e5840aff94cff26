//! The search for a second place: the store if it works, or else a voter.
//!
//! # Invariants
//!
//! * A file counts as stored only when another voter, if there is one, has seen it in the store. A folder that is not
//!   mounted takes files, too (O4).
//! * A node makes one transfer of a file at a time, because the receiver has one draft of it for each sender.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use actors::links::cluster::{FileAnswer, FileId, FileLocation, FileQuestion, FileRef, Intent, PUT_MAX};
use protocol::NodeId;
use sdk::handler::outputs::{LocalFile, OutputDir};
use sdk::mutex::lock;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

use super::claims::Claims;
use super::ledger::Partner;
use super::peers::Peer;
use super::store::{Store, StoreFault};
use super::{COPY_MAX, Files, at_most};

/// The state of the transfers to other places.
pub(super) struct Outgoing {
    transfers: Semaphore,
    large_transfers: Semaphore,
    pub(super) in_flight: Claims,
    /// Changes whenever a transfer advances.
    pub(super) progress: watch::Sender<()>,
    /// The time since which no other voter sees the files that this node stores.
    unseen_since: Mutex<Option<Instant>>,
}

impl Files {
    /// Finds a partner for each file of a batch, and sends only those that no voter has. Returns the last obstacle.
    pub(super) async fn protect_all(&self, files: &[FileRef], intent: Intent) -> Result<(), String> {
        if let Err(obstacle) = self.find_partners(files, intent).await {
            files.iter().for_each(|file| self.ledger().end_try(file.id, Instant::now()));
            return Err(obstacle);
        }
        let transfers = Vec::from_iter(files.iter().map(|file| self.protect(*file, intent)));
        // The other half is for outcomes, whose attempts hold slots.
        at_most(TRANSFERS_MAX / 2, transfers).await.into_iter().rfind(Result::is_err).unwrap_or(Ok(()))
    }

    /// Pairs files with voters that have them already. Fails if all asked voters refuse or do not answer.
    ///
    /// A hand-over does not settle for the copy of a drained voter before it has offered the file to the others.
    async fn find_partners(&self, files: &[FileRef], intent: Intent) -> Result<(), String> {
        let (mut lacking, mut answers) = (files.to_vec(), Vec::new());
        let mut voters = self.living_voters(0).await;
        let living = voters.len();
        if intent == Intent::Leave {
            voters = self.ranking.facts(&self.peers).await.staying(voters);
        }
        let has_fallback = voters.len() < living;
        for voter in voters {
            lacking.retain(|file| self.ledger().lacks_partner(file.id, intent));
            if lacking.is_empty() {
                break;
            }
            let answer = self.have(voter.node, &lacking, intent).await;
            for (file, held) in lacking.iter().zip(answer.clone().unwrap_or_default()) {
                self.note_held(file.id, &voter, held, intent).await;
            }
            answers.push(answer.map(drop));
        }
        let answer = answers.into_iter().reduce(Result::or).unwrap_or(Ok(()));
        if has_fallback { Ok(()) } else { answer }
    }

    /// Sends a file of the ledger to a second place, or returns the obstacle.
    pub(super) async fn protect(&self, file: FileRef, intent: Intent) -> Result<(), String> {
        let outgoing = &self.outgoing;
        let _claim = outgoing.in_flight.claim(file.id).await;
        let _large = if file.bytes > COPY_MAX { Some(outgoing.large_transfers.acquire().await) } else { None };
        let _transfer = outgoing.transfers.acquire().await;
        let placed = self.place(file, intent).await;
        self.ledger().end_try(file.id, Instant::now());
        placed
    }

    async fn place(&self, file: FileRef, intent: Intent) -> Result<(), String> {
        let Some(local) = self.find_all(vec![file.id]).await.pop() else { return Ok(()) };
        let is_stored = self.ledger().is_stored(file.id);
        if let Some(store) = self.store_for(file)
            && !is_stored
            && self.upload(store, file, &local).await
            && self.is_seen_in_store(file).await
        {
            self.note_stored(file.id).await;
        }
        let mut obstacle = NO_VOTER.to_owned();
        for voter in self.living_voters(file.id.attempt.task.0).await {
            if !self.ledger().lacks_partner(file.id, intent) {
                break;
            }
            match self.put(&voter, file, local.age, intent).await {
                Ok(held) => self.note_held(file.id, &voter, held, intent).await,
                Err(why) => obstacle = why,
            }
        }
        if self.ledger().lacks_partner(file.id, intent) { Err(obstacle) } else { Ok(()) }
    }

    /// Gives each file of a batch to one more voter than its partner, as an ordinary copy, if one takes it.
    pub(super) async fn replace_own_copies(&self, files: &[FileRef]) {
        let (mut lacking, mut staying) = (files.to_vec(), Vec::new());
        for voter in self.living_voters(0).await {
            let asked = Vec::from_iter(lacking.iter().copied().filter(|file| self.may_replace(&voter, *file)));
            if !asked.is_empty()
                && let Ok(answers) = self.have(voter.node, &asked, Intent::Pair).await
            {
                for (file, _) in asked.iter().zip(answers).filter(|(_, held)| *held != FileLocation::No) {
                    lacking.retain(|other| other != file);
                }
                staying.push(voter);
            }
        }
        let transfers = Vec::from_iter(lacking.iter().map(|file| self.replace_own_copy(*file, &staying)));
        at_most(TRANSFERS_MAX / 2, transfers).await;
    }

    async fn replace_own_copy(&self, file: FileRef, voters: &[Peer]) {
        let _claim = self.outgoing.in_flight.claim(file.id).await;
        let _transfer = self.outgoing.transfers.acquire().await;
        let Some(Partner::Node(partner, _)) = self.ledger().partner(file.id) else { return };
        let (facts, mut voters) = (self.ranking.facts(&self.peers).await, voters.to_vec());
        facts.sort(&mut voters, facts.zone_of(partner), |node| self.peers.has_failed(node));
        for voter in &voters {
            if self.may_replace(voter, file)
                && let Some(local) = self.find_all(vec![file.id]).await.pop()
                && self.put(voter, file, local.age, Intent::Pair).await.is_ok()
            {
                break;
            }
        }
    }

    /// Returns true if a voter could take the place of this node in the pair that has a file.
    fn may_replace(&self, voter: &Peer, file: FileRef) -> bool {
        let is_third = matches!(self.ledger().partner(file.id), Some(Partner::Node(node, _)) if node != voter.node);
        is_third && file.bytes <= COPY_MAX && !self.peers.has_failed(voter.node)
    }

    /// Returns true if the file is in this node's store afterwards.
    async fn upload(&self, store: &Store, file: FileRef, local: &LocalFile) -> bool {
        let mut upload = Box::pin(async {
            let is_stored = store.keeps(self.cluster(), file).await == Ok(true)
                || store.put(self.cluster(), file, local.path.clone()).await.is_ok();
            if !is_stored && store.fault().is_none() {
                // The fault is on this disk. A damaged file gets no further try.
                self.verify(file).await;
            }
            is_stored
        });
        loop {
            // The store has its own time limits, so a long upload is one that advances.
            self.outgoing.progress.send_replace(());
            if let Ok(is_stored) = timeout(UPLOAD_TICK, &mut upload).await {
                return is_stored;
            }
        }
    }

    pub(super) async fn is_seen_in_store(&self, file: FileRef) -> bool {
        let is_only_voter = self.peers.known_voters().await.is_some_and(|others| others.is_empty());
        let (mut is_seen, mut is_missed) = (is_only_voter, false);
        for voter in self.living_voters(file.id.attempt.task.0).await {
            let held = self.have(voter.node, &[file], Intent::Look).await.unwrap_or_default();
            is_missed |= held == [FileLocation::No];
            is_seen = held == [FileLocation::Stored];
            if is_seen {
                break;
            }
        }
        let mut since = lock(&self.outgoing.unseen_since);
        *since = if is_seen { None } else { since.or(is_missed.then(Instant::now)) };
        is_seen
    }

    /// Returns the trouble with the store, if this node has one.
    pub(crate) fn store_fault(&self) -> Option<StoreFault> {
        let is_unshared = lock(&self.outgoing.unseen_since).is_some_and(|since| since.elapsed() >= UNSHARED_AFTER);
        self.store.as_ref()?.fault().or(is_unshared.then_some(StoreFault::Unshared))
    }

    /// Sends a file to a voter, part by part.
    async fn put(&self, voter: &Peer, file: FileRef, age: Duration, intent: Intent) -> Result<FileLocation, String> {
        let (mut offset, mut advanced) = (0_u64, Instant::now());
        loop {
            let part = self.on_disk(move |disk| disk.read(file.id, offset, PUT_MAX)).await;
            let part = part.map_err(|error| format!("cannot read {}: {error}", file.id))?;
            let end = offset + part.len() as u64;
            let is_last = part.is_empty() || end >= file.bytes;
            let answer = self.peers.ask(voter.node, &FileQuestion::Put { file, age, intent, offset, part }).await?;
            self.outgoing.progress.send_replace(());
            match answer {
                FileAnswer::Held(held) if held.len() == 1 => return Ok(held[0]),
                FileAnswer::Taken if !is_last => (offset, advanced) = (end, Instant::now()),
                FileAnswer::Busy if advanced.elapsed() < BUSY_MAX => sleep(BUSY_PAUSE).await,
                other => {
                    // The voter checks the hash with the last part, so the fault may be on this disk.
                    if is_last {
                        self.verify(file).await;
                    }
                    return Err(self.peers.refusal(voter.node, other));
                }
            }
        }
    }

    async fn note_held(&self, id: FileId, voter: &Peer, held: FileLocation, intent: Intent) {
        match held {
            FileLocation::No => {}
            FileLocation::Here => self.ledger().pair(id, Partner::Node(voter.node, voter.incarnation), intent),
            FileLocation::Stored => self.note_stored(id).await,
        }
    }

    /// Notes that a file is in the store. A copy has served its purpose then, and the next sweep sets an original aside.
    pub(super) async fn note_stored(&self, id: FileId) {
        self.ledger().pair(id, Partner::Store, Intent::Pair);
        if self.on_disk(move |disk| disk.find(id)).await.is_some_and(|local| local.dir == OutputDir::Copies) {
            let _ = self.delete(vec![id]).await;
        }
    }

    /// Returns the other voters that are up, in the order of their [ranking](super::ranking). `turn` picks the first
    /// among equal ones.
    pub(super) async fn living_voters(&self, turn: u64) -> Vec<Peer> {
        let known = self.peers.voters().await.into_iter().filter_map(|voter| self.peers.directory.peer(voter));
        let mut voters = Vec::from_iter(known.filter(|voter| voter.is_up));
        let first = turn.checked_rem(voters.len() as u64).unwrap_or(0);
        voters.rotate_left(first as usize);
        if voters.len() > 1 {
            let facts = self.ranking.facts(&self.peers).await;
            facts.sort(&mut voters, self.ranking.zone.as_deref(), |node| self.peers.has_failed(node));
        }
        voters
    }

    /// Asks another node which files of a batch it has.
    pub(super) async fn have(
        &self,
        node: NodeId,
        files: &[FileRef],
        intent: Intent,
    ) -> Result<Vec<FileLocation>, String> {
        match self.peers.ask(node, &FileQuestion::Have { files: files.to_vec(), intent }).await? {
            FileAnswer::Held(held) if held.len() == files.len() => Ok(held),
            other => Err(self.peers.refusal(node, other)),
        }
    }

    /// Returns true if another node answers and is not leaving.
    pub(super) async fn is_staying(&self, node: NodeId) -> bool {
        self.have(node, &[], Intent::Pair).await.is_ok()
    }
}

impl Default for Outgoing {
    fn default() -> Self {
        Self {
            transfers: Semaphore::new(TRANSFERS_MAX),
            large_transfers: Semaphore::new(LARGE_TRANSFERS_MAX),
            in_flight: Claims::default(),
            progress: watch::Sender::default(),
            unseen_since: Mutex::default(),
        }
    }
}

pub(super) const NO_VOTER: &str = "no other voter is available";

/// Maximum number of files in flight.
const TRANSFERS_MAX: usize = 8;

/// Maximum number of files above [`COPY_MAX`] among them.
const LARGE_TRANSFERS_MAX: usize = 2;

/// Time for which a part is offered to a busy voter.
const BUSY_MAX: Duration = Duration::from_secs(30);

/// Pause between two such offers.
const BUSY_PAUSE: Duration = Duration::from_millis(50);

/// Interval at which an upload counts as progress.
const UPLOAD_TICK: Duration = Duration::from_secs(1);

/// Time after which a store counts as not shared. NFS may hide a new file from other machines for so long.
const UNSHARED_AFTER: Duration = Duration::from_secs(60);
