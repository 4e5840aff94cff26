//! Former voters: nodes that have lost their vote without an operator's order, and may get it back.
//!
//! Suppose that the voter A is down for a while, so the leader makes B a voter instead. B is A's *stand-in*. The
//! cluster cannot tell a reboot from a permanent loss, so it remembers A, and A gets its vote back if it returns. If B
//! is in turn replaced by C, then C has the *line* of former voters A and B, and the earliest one that returns gets the
//! vote. The code calls such a voting position a `seat`.
//!
//! The lines are derived from the configurations in the log, so every leader knows them.
//!
//! A node that an operator has promoted votes in its own position, so no former voter may displace it. The roster lists
//! such a node in `preferred`, but only until it votes. So this file remembers it in `promoted`.
//!
//! # Invariants
//!
//! * A former voter is in one line, has no vote, and is not excluded.
//! * A line has at most [`LINE_MAX`] nodes. When a node returns, it and all later nodes leave the line, so two nodes
//!   never keep replacing each other.
//! * A node that an operator has promoted is not a stand-in. It is recorded while it has a vote or may get one back.

use std::collections::{BTreeMap, BTreeSet};

use crate::configuration::ConfState;
use crate::digest::{Tag, fingerprint};
use crate::image::Item;
use crate::types::NodeId;
use crate::{MAX_VOTERS, Refused, Roster, RosterChange, State};

/// The former voters of all voting positions, and the nodes that operators have promoted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FormerVoters {
    /// The line of each stand-in, with the earliest former voter first.
    lines: BTreeMap<NodeId, Vec<NodeId>>,
    promoted: BTreeSet<NodeId>,
    digest: u64,
}

impl State {
    /// Returns each stand-in with the former voters that it replaces, the earliest first.
    #[doc(hidden)]
    pub fn former_voters(&self) -> &BTreeMap<NodeId, Vec<NodeId>> {
        &self.former_voters.lines
    }

    /// Returns the nodes that operators have promoted. Their votes are not moved to balance the zones.
    #[doc(hidden)]
    pub fn promoted_voters(&self) -> &BTreeSet<NodeId> {
        &self.former_voters.promoted
    }

    /// Applies an operator's change to the roster. Refuses to promote a node whose session forbids a vote.
    pub(crate) fn change_seats(&mut self, change: RosterChange) -> Result<(), Refused> {
        if !self.rules().records_former_voters() {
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

    /// Records which voters replace which in this configuration. The roster must still have the previous configuration.
    pub(crate) fn pass_seats(&mut self, conf: &ConfState) {
        // A configuration with `outgoing` voters is joint, so its change is not complete yet.
        if self.rules().records_former_voters() && conf.outgoing.is_empty() {
            self.former_voters.update_lines(&self.roster, conf.voters.iter().copied().collect());
        }
    }
}

impl FormerVoters {
    /// Updates the lines when the voters change from those in `before` to `new_voters`.
    ///
    /// Each previous voter is appended to its own line, and the earliest node of the result that is a new voter takes
    /// the position. For example, if C votes and has the line A, B, the result is A, B, C:
    ///
    /// * If C still votes, and A and B do not, nothing changes.
    /// * If B has returned, B gets the line A, and C is forgotten.
    /// * If none of them votes, the position is vacant. A new voter D that is in no line gets the line A, B, C.
    fn update_lines(&mut self, before: &Roster, new_voters: BTreeSet<NodeId>) {
        // The nodes that vote, are about to, or may get a vote back. Only these stay recorded as promoted.
        let mut may_stay_promoted = &new_voters | &before.preferred;

        // Match each position with a new voter from its line. `unmatched` keeps the new voters that are left over.
        let mut unmatched = new_voters;
        let mut old = std::mem::take(&mut self.lines);
        let mut vacant = Vec::new();
        for voter in &before.voters {
            let mut line = old.remove(voter).unwrap_or_default();
            line.push(*voter);
            match line.iter().position(|node| unmatched.contains(node)) {
                Some(place) => {
                    unmatched.remove(&line[place]);
                    self.lines.insert(line[place], line[..place].to_vec());
                }
                None => vacant.push(line),
            }
        }

        // The remaining new voters become the stand-ins for the vacant positions. A node in `preferred` is left out: an
        // operator has promoted it, so it is an additional voter, and replaces no other.
        for (stand_in, mut line) in unmatched.difference(&before.preferred).zip(vacant) {
            line.retain(|node| !before.excluded.contains(node));
            self.lines.insert(*stand_in, line.split_off(line.len().saturating_sub(LINE_MAX)));
        }

        may_stay_promoted.extend(self.lines.values().flatten());
        self.promoted.retain(|node| may_stay_promoted.contains(node));
        self.prune_and_rehash();
    }

    /// Applies an operator's change. A promoted stand-in keeps its vote, and an excluded node does not return.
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
        self.prune_and_rehash();
    }

    /// Adds a line from a snapshot image. Returns false if it is invalid.
    pub(crate) fn restore(&mut self, roster: &Roster, stand_in: NodeId, line: Vec<NodeId>) -> bool {
        let is_sound = roster.voters.contains(&stand_in) && (1..=LINE_MAX).contains(&line.len());
        let is_first = self.lines.insert(stand_in, line).is_none();
        self.prune_and_rehash();
        is_sound && is_first
    }

    /// Adds a promoted node from a snapshot image. Returns false for a duplicate, or if there are too many.
    pub(crate) fn restore_promoted(&mut self, node: NodeId) -> bool {
        let is_first = self.promoted.insert(node);
        self.prune_and_rehash();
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

    /// Drops the lines that are empty or belong to promoted nodes, and recomputes the hash.
    fn prune_and_rehash(&mut self) {
        self.lines.retain(|voter, line| !line.is_empty() && !self.promoted.contains(voter));
        let is_empty = self.lines.is_empty() && self.promoted.is_empty();
        self.digest = if is_empty { 0 } else { fingerprint(Tag::Roster, &(&self.lines, &self.promoted)) };
    }
}

/// The maximum number of former voters in one line. The earliest one is forgotten first.
const LINE_MAX: usize = 8;

/// The maximum number of promoted nodes in an image. Each voting position can account for a whole line and three more
/// nodes: its voter, a pending promotion, and a promotion that the roster has dropped.
const PROMOTED_MAX: usize = MAX_VOTERS * (LINE_MAX + 3);
