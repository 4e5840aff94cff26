//! The state that all work on a node's files shares, and the helpers that read and update it.
//!
//! The state machine for files runs several *procedures* concurrently, for example a *sweep*, which looks through the
//! files on the disk, and a *hand-over*, which copies files to other nodes before this node leaves. If one procedure
//! finds a file damaged, the others must not send it. So they all use one `Knowledge`. While the state machine handles
//! one input, which is a *step*, a procedure borrows that knowledge as a `StepContext`.
//!
//! Its main part is the *ledger*. It lists the *needed* files, which this node must keep, each with its partner: the
//! other node, or the output store, that has a second copy. *The store* always means the output store here.
//!
//! A procedure does no I/O: it returns a `Next`, which either asks the driver for something (`Ask`) or continues
//! immediately with a response (`Resume`).

use std::collections::BTreeSet;
use std::time::Duration;

use super::ledger::{Ledger, Partner};
use super::passes::Passes;
use super::procedures::{KnownErasures, LossSuspects, Next};
use super::voters::Voters;
use super::{
    DiskFile, Effect, Environment, FileId, FileLocation, FileRef, Intent, PeerProcess, Request, Response, StoreStatus,
    VoterFacts,
};
use crate::client::Consistency;
use crate::effects::Part;
use crate::mutants::{self, Bug};
use crate::{Nanos, NodeId};

/// Everything that a process knows about files. A new process knows nothing, and its sweeps rebuild the knowledge.
pub(super) struct Knowledge {
    pub(super) node: NodeId,
    pub(super) ledger: Ledger,
    /// The last known facts about the other voters, such as which nodes they are.
    pub(super) voters: Voters,
    /// The erased tasks that this process knows of.
    pub(super) erasures: KnownErasures,
    /// The tasks whose outputs may be lost.
    pub(super) suspects: LossSuspects,
    /// The progress of the passes, the runs over all files of this node.
    pub(super) passes: Passes,
    pub(super) departure: Departure,
    /// The time at which another voter first failed to see a file that this node had put into the store. It is reset
    /// when a file is confirmed there. If it stays set, the nodes probably do not share the store.
    pub(super) unseen_since: Option<Nanos>,
    /// True if disk space was short at the last check. When a shortage begins, all files that lack a partner are
    /// retried immediately.
    was_short: bool,
    /// The number of listings of the store that have begun. It gives each listing its own number.
    listings: u64,
}

/// The signs that this node is about to leave.
#[derive(Default)]
pub(super) struct Departure {
    pub(super) is_shutting_down: bool,
    pub(super) last_hand_over: Option<Nanos>,
}

/// The view that a procedure gets for one step of the state machine: the time, the environment, the list of effects,
/// and the fields of `Knowledge`, which are described there.
pub(super) struct StepContext<'a> {
    pub(super) now: Nanos,
    pub(super) environment: &'a dyn Environment,
    pub(super) effects: &'a mut Vec<Effect>,
    pub(super) node: NodeId,
    pub(super) ledger: &'a mut Ledger,
    pub(super) voters: &'a mut Voters,
    pub(super) erasures: &'a mut KnownErasures,
    pub(super) suspects: &'a mut LossSuspects,
    pub(super) passes: &'a mut Passes,
    pub(super) departure: &'a mut Departure,
    pub(super) unseen_since: &'a mut Option<Nanos>,
    pub(super) was_short: &'a mut bool,
    pub(super) listings: &'a mut u64,
}

impl Knowledge {
    pub(super) fn new(node: NodeId, zone: Option<String>) -> Self {
        Self {
            node,
            ledger: Ledger::default(),
            voters: Voters::new(zone),
            erasures: KnownErasures::default(),
            suspects: LossSuspects::default(),
            passes: Passes::default(),
            departure: Departure::default(),
            unseen_since: None,
            was_short: false,
            listings: 0,
        }
    }

    pub(super) fn context<'a>(
        &'a mut self,
        now: Nanos,
        environment: &'a dyn Environment,
        effects: &'a mut Vec<Effect>,
    ) -> StepContext<'a> {
        let Self { node, ledger, voters, erasures, suspects, passes, departure, unseen_since, was_short, listings } =
            self;
        StepContext {
            now,
            environment,
            effects,
            node: *node,
            ledger,
            voters,
            erasures,
            suspects,
            passes,
            departure,
            unseen_since,
            was_short,
            listings,
        }
    }
}

impl Departure {
    pub(super) fn is_leaving(&self, environment: &dyn Environment) -> bool {
        self.is_shutting_down || environment.is_removed()
    }
}

impl StepContext<'_> {
    /// Reads the facts about the voters, unless they are fresh. The procedure resumes with [`Response::Voters`].
    pub(super) fn read_voters(&mut self) -> Next {
        self.read_voters_if_older(VOTERS_AGE_MAX)
    }

    /// Like `read_voters`, with another limit for the age of the facts. If they are fresh, the procedure resumes with
    /// an empty response, and finds the known facts in `self.voters`.
    pub(super) fn read_voters_if_older(&mut self, max_age: Duration) -> Next {
        if self.voters.begin_read(max_age, self.now) {
            Next::Ask(Request::ReadVoters(Consistency::Stale))
        } else {
            Next::Resume(Response::Voters(VoterFacts::default()))
        }
    }

    /// Returns the other voters that are up, the best partner first. `turn` picks the first among equally good ones, so
    /// that files spread over the voters.
    pub(super) fn ranked_voters(&self, turn: u64) -> Vec<PeerProcess> {
        self.voters.ranked(self.environment, turn)
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.departure.is_leaving(self.environment)
    }

    /// Returns how new files are sent: as ordinary copies (`Pair`), or as a durable hand-over (`Leave`). The latter
    /// also applies for a while after a hand-over, because the machine may then be switched off at any moment.
    pub(super) fn intent(&self) -> Intent {
        let has_handed_over = self.departure.last_hand_over.is_some_and(|time| self.now.since(time) < LEAVES_WITHIN);
        if has_handed_over || self.is_leaving() { Intent::Leave } else { Intent::Pair }
    }

    /// Returns true if the store works and takes such a file. It takes all files except task logs.
    pub(super) fn belongs_in_store(&self, id: FileId) -> bool {
        !id.is_log() && self.environment.store() == StoreStatus::Working
    }

    /// Records a voter's answer about a file. If the voter has the file on its own disk (`Here`), it becomes the file's
    /// partner. If it sees the file in the store, the store does.
    pub(super) fn note_location(&mut self, id: FileId, voter: PeerProcess, location: FileLocation, intent: Intent) {
        match location {
            FileLocation::No | FileLocation::Unknown => {}
            FileLocation::Here => self.ledger.pair(id, Partner::Node(voter), intent),
            FileLocation::Stored => self.note_stored(id),
        }
    }

    /// Makes the store the partner of a file. If this node holds a copy of another node's file, that copy is deleted.
    /// If it holds the original, the next sweep makes it *spare*, so that it may be evicted when the disk is short.
    pub(super) fn note_stored(&mut self, id: FileId) {
        self.ledger.pair(id, Partner::Store, Intent::Pair);
        self.effects.push(Effect::DeleteCopy(id));
    }

    /// Forgets the files that were sought on the disk and not found. A needed output among them may be lost.
    pub(super) fn note_vanished(&mut self, sought: &[FileId], found: &[DiskFile]) {
        let found = BTreeSet::from_iter(found.iter().map(|file| file.id));
        for &id in sought.iter().filter(|id| !found.contains(id)) {
            if !id.is_log() && self.ledger.file(id).is_some() && !self.ledger.is_evictable(id) {
                self.suspects.add(id.task());
            }
            self.ledger.forget(id);
        }
    }

    /// Notes whether a file matches its hash. If it does not, the output of its task is suspected to be lost.
    pub(super) fn note_verified(&mut self, id: FileId, is_intact: bool) {
        self.ledger.set_damaged(id, !is_intact);
        if !is_intact {
            self.suspects.add(id.task());
        }
    }

    /// Returns the request that deletes these files, and forgets them.
    pub(super) fn delete(&mut self, deletions: Vec<FileId>) -> Request {
        deletions.iter().for_each(|id| self.ledger.forget(*id));
        Request::Change { moves: Vec::new(), deletions }
    }

    /// Returns the files among these that are in the ledger.
    pub(super) fn known_files(&self, ids: impl IntoIterator<Item = FileId>) -> Vec<FileRef> {
        ids.into_iter().filter_map(|id| self.ledger.file(id)).collect()
    }

    /// Like `known_files`, but without the evictable ones.
    pub(super) fn needed_files(&self, ids: impl IntoIterator<Item = FileId>) -> Vec<FileRef> {
        self.known_files(ids.into_iter().filter(|id| !self.ledger.is_evictable(*id)))
    }

    /// Stops counting on the partners that are down or have restarted, so that their files get new partners. The same
    /// happens if neither the partner nor this node is a voter, because readers look for copies only at the voters.
    pub(super) fn dismiss_lost_partners(&mut self) {
        if mutants::is_on(Bug::KeepsLostPartners) {
            return;
        }
        for partner in self.ledger.partner_processes() {
            // The incarnation that gossip knows may be older than the partner's. Only a newer one shows a restart.
            let is_up = self.environment.process(partner.node).is_some_and(|it| it.incarnation <= partner.incarnation);
            let has_voter = self.environment.part() == Part::Voter || self.voters.contains(partner.node);
            if !is_up || !has_voter {
                self.ledger.dismiss(partner, self.now);
            }
        }
    }
}

/// Time after which the facts about the voters are read again.
pub(super) const VOTERS_AGE_MAX: Duration = Duration::from_secs(1);

/// Time after a hand-over in which the node expects to be stopped.
const LEAVES_WITHIN: Duration = Duration::from_mins(10);
