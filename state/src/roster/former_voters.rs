//! Former voters: the nodes that have lost a seat without an operator's order, and may get it back.
//!
//! The present voter in such a seat is their stand-in. The cluster cannot tell a reboot from a permanent loss, so a seat
//! has a line of former voters, and the earliest one that returns gets it. The lines follow from the configurations in
//! the log, so every leader knows them.
//!
//! # Invariants
//!
//! * A former voter is in one line, has no vote, and is not excluded.
//! * A line has at most [`LINE_MAX`] nodes. It ends before the node that has returned, so two nodes never take turns.
//! * A node that an operator has promoted is no stand-in. It is recorded while it has a seat or may get one back.
//! * Nothing is recorded before [`Version::V8`].

use std::collections::{BTreeMap, BTreeSet};

use crate::configuration::ConfState;
use crate::digest::{Tag, fingerprint};
use crate::image::Item;
use crate::types::NodeId;
use crate::version::Version;
use crate::{MAX_VOTERS, Refused, Roster, RosterChange, State};

/// The former voters of all seats, and the nodes that operators have promoted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FormerVoters {
    lines: BTreeMap<NodeId, Vec<NodeId>>,
    promoted: BTreeSet<NodeId>,
    digest: u64,
}

impl State {
    /// Returns each stand-in with the former voters of its seat, the earliest first.
    #[doc(hidden)]
    pub fn former_voters(&self) -> &BTreeMap<NodeId, Vec<NodeId>> {
        &self.former_voters.lines
    }

    /// Returns the nodes that operators have promoted. Zones do not move their seats.
    #[doc(hidden)]
    pub fn promoted_voters(&self) -> &BTreeSet<NodeId> {
        &self.former_voters.promoted
    }

    /// Applies an operator's change to the roster. Refuses to promote a node whose session forbids a vote (F35).
    pub(crate) fn change_seats(&mut self, change: RosterChange) -> Result<(), Refused> {
        if self.version < Version::V8 {
            return self.roster.change(change);
        }
        if let RosterChange::Promote(node) = change
            && self.announced_by(node).is_some_and(|offer| offer.never_votes)
        {
            return Err(Refused::Invalid(format!("{node} runs with --never-vote")));
        }
        self.roster.change(change)?;
        self.former_voters.follow(change);
        Ok(())
    }

    /// Records the seats that change with this configuration. The roster must still have the previous one.
    pub(crate) fn pass_seats(&mut self, conf: &ConfState) {
        if self.version >= Version::V8 && conf.outgoing.is_empty() {
            self.former_voters.pass(&self.roster, conf.voters.iter().copied().collect());
        }
    }
}

impl FormerVoters {
    fn pass(&mut self, before: &Roster, mut unseated: BTreeSet<NodeId>) {
        let mut entitled = &unseated | &before.preferred;
        let mut old = std::mem::take(&mut self.lines);
        let mut vacant = Vec::new();
        for voter in &before.voters {
            let mut line = old.remove(voter).unwrap_or_default();
            line.push(*voter);
            match line.iter().position(|node| unseated.contains(node)) {
                Some(place) => {
                    unseated.remove(&line[place]);
                    self.lines.insert(line[place], line[..place].to_vec());
                }
                None => vacant.push(line),
            }
        }
        // A node that an operator has promoted has a seat of its own.
        for (stand_in, mut line) in unseated.difference(&before.preferred).zip(vacant) {
            line.retain(|node| !before.excluded.contains(node));
            self.lines.insert(*stand_in, line.split_off(line.len().saturating_sub(LINE_MAX)));
        }
        entitled.extend(self.lines.values().flatten());
        self.promoted.retain(|node| entitled.contains(node));
        self.seal();
    }

    /// Follows an operator's change. A promoted stand-in keeps its seat, and an excluded node does not return.
    fn follow(&mut self, change: RosterChange) {
        match change {
            RosterChange::Promote(node) => {
                self.promoted.insert(node);
            }
            RosterChange::Demote(node) | RosterChange::Remove(node) => {
                self.promoted.remove(&node);
                self.lines.values_mut().for_each(|line| line.retain(|former| *former != node));
            }
        }
        self.seal();
    }

    /// Adds a line from a snapshot image. Returns false if it is invalid.
    pub(crate) fn restore(&mut self, roster: &Roster, stand_in: NodeId, line: Vec<NodeId>) -> bool {
        let is_sound = roster.voters.contains(&stand_in) && (1..=LINE_MAX).contains(&line.len());
        let is_first = self.lines.insert(stand_in, line).is_none();
        self.seal();
        is_sound && is_first
    }

    /// Adds a promoted node from a snapshot image. Returns false for a duplicate, or if there are too many.
    pub(crate) fn restore_promoted(&mut self, node: NodeId) -> bool {
        let is_first = self.promoted.insert(node);
        self.seal();
        is_first && self.promoted.len() <= PROMOTED_MAX
    }

    /// Returns the lines and the promoted nodes as records of a snapshot image.
    pub(crate) fn into_items(self) -> impl Iterator<Item = Item> {
        self.lines
            .into_iter()
            .map(|(stand_in, line)| Item::FormerVoters(stand_in, line))
            .chain(self.promoted.into_iter().map(Item::PromotedVoter))
    }

    /// Returns the hash of the lines and the promoted nodes; zero if there are none.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    fn seal(&mut self) {
        self.lines.retain(|voter, line| !line.is_empty() && !self.promoted.contains(voter));
        let is_empty = self.lines.is_empty() && self.promoted.is_empty();
        self.digest = if is_empty { 0 } else { fingerprint(Tag::Roster, &(&self.lines, &self.promoted)) };
    }
}

/// The number of former voters of one seat. The earliest one is forgotten first.
const LINE_MAX: usize = 8;

/// The number of promoted nodes in an image: for each seat a line, a voter, and a pending and a dropped promotion.
const PROMOTED_MAX: usize = MAX_VOTERS * (LINE_MAX + 3);
