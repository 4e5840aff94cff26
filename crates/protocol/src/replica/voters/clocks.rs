//! The date of the majority: the median of the voters' wall clocks.
//!
//! Each node with the log asks the voters for their dates once per second, so a new leader knows them before it writes
//! its first entry. It asks its other peers less often, only to report their clocks. A date is kept as an *offset*: its
//! difference from this node's monotonic clock. So a reading stays usable while its voter is down, and when this node's
//! own wall clock jumps.
//!
//! This node's clock is one of the votes. The others give a range, and the median is the point in it that is nearest to
//! this node's clock. For example, if two other voters show 12:00:00 and 12:00:01, the median is 12:00:01 for any later
//! clock. If the number of votes is even, the date in the log breaks the tie.
//!
//! # Invariants
//!
//! * If a majority of the voters has correct clocks and has answered, the date is wrong by at most [`SKEW_MS`].
//! * A clock that is within [`SKEW_MS`] of the median is used as it is.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::effects::{Effects, Part};
use crate::mutants::{Bug, is_on};
use crate::replica::Replica;
use crate::types::{Nanos, NodeId, UnixTime};
use crate::version::Version;

/// A message about wall clocks, since version 12. If it is lost, the next round asks again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ClockMessage {
    /// Asks for the receiver's date.
    Ask {
        /// The time of sending, by the sender's monotonic clock.
        sent: Nanos,
    },
    /// The response to [`ClockMessage::Ask`].
    Date {
        /// The field `sent` of the request.
        sent: Nanos,
        /// The date by the sender's wall clock.
        date: UnixTime,
    },
}

/// A node whose wall clock differs from the date of the majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WrongClock {
    /// The node.
    pub node: NodeId,
    /// The time by which its clock is ahead, in milliseconds. It is negative for a clock that is behind.
    pub ahead_ms: i64,
}

/// The wall clocks of this node and of its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::replica) struct Clocks {
    /// The date of the present step by this node's clock, if the caller has told it.
    own: Option<UnixTime>,
    /// The offset of this node's clock in the last round.
    own_offset: i64,
    /// The offsets of the linked nodes and of the voters.
    offsets: BTreeMap<NodeId, i64>,
    /// The lowest and the highest offset that the median can have. `None` if this node's clock decides.
    range: Option<(i64, i64)>,
    /// Responses to earlier requests than this are ignored.
    valid_from: Nanos,
    round: u64,
    round_at: Nanos,
}

impl Clocks {
    /// Returns the date of the majority.
    #[inline]
    pub(in crate::replica) fn date(&self, now: Nanos) -> Option<UnixTime> {
        let own = self.own?;
        let own_offset = offset(own, now);
        let median = self.median(own_offset);
        if median.abs_diff(own_offset) <= SKEW_MS || is_on(Bug::TrustsOwnClock) {
            return Some(own);
        }
        Some(UnixTime(millis(now).saturating_add_signed(median)))
    }

    /// Forgets all readings, because a test has moved all clocks.
    pub(in crate::replica) fn reset(&mut self, now: Nanos) {
        *self = Self { own: self.own, valid_from: now.next(), ..Self::default() };
    }

    fn median(&self, own_offset: i64) -> i64 {
        self.range.map_or(own_offset, |(lowest, highest)| own_offset.clamp(lowest, highest))
    }
}

impl Replica {
    /// Sets the date by the wall clock of this node. Call it before each step.
    pub fn set_date(&mut self, date: UnixTime) {
        self.clocks.own = Some(date);
    }

    /// Asks for the dates if a round is due. Ordinary steps are frequent enough, so this needs no deadline.
    pub(in crate::replica) fn compare_clocks(&mut self, now: Nanos, effects: &mut Effects) {
        let Some(own_offset) = self.clocks.own.map(|own| offset(own, now)) else { return };
        // If this clock has jumped, the others may have done the same, for example after all machines were paused.
        let is_due = now >= self.clocks.round_at || own_offset.abs_diff(self.clocks.own_offset) > SKEW_MS;
        if !is_due || self.state.version() < Version::V12 {
            return;
        }
        (self.clocks.own_offset, self.clocks.round_at) = (own_offset, now + ROUND);
        if self.part() == Part::Outside {
            (self.clocks.offsets, self.clocks.range) = (BTreeMap::new(), None);
            return;
        }
        let (voters, known_nodes) = (self.voting_nodes(), &self.known_nodes);
        self.clocks.offsets.retain(|node, _| voters.contains(node) || known_nodes.linked_incarnation(*node).is_some());
        self.review_clocks(now);

        let wrong = self.wrong_clocks();
        let asks_all = self.clocks.round.is_multiple_of(ROUNDS_FOR_ALL);
        self.clocks.round += 1;
        let is_asked = |node: &NodeId| asks_all || voters.contains(node) || wrong.iter().any(|it| it.node == *node);
        self.known_nodes.links().copied().filter(is_asked).for_each(|node| self.ask_for_date(now, node, effects));
    }

    /// Asks a linked node for its date, if this node holds the log.
    pub(in crate::replica) fn ask_for_date(&self, now: Nanos, node: NodeId, effects: &mut Effects) {
        if self.clocks.own.is_some() && self.part() != Part::Outside && self.both_speak(node, Version::V12) {
            effects.send(node, ClockMessage::Ask { sent: now });
        }
    }

    pub(in crate::replica) fn on_clock(
        &mut self,
        now: Nanos,
        from: NodeId,
        message: ClockMessage,
        effects: &mut Effects,
    ) {
        match message {
            ClockMessage::Ask { sent } => {
                if let Some(date) = self.clocks.own {
                    effects.send(from, ClockMessage::Date { sent, date });
                }
            }
            // A response that was long in flight shows an old date.
            ClockMessage::Date { sent, .. } if sent < self.clocks.valid_from || now.since(sent) > ROUND_TRIP_MAX => {}
            ClockMessage::Date { date, .. } => {
                let measured = offset(date, now);
                let known = self.clocks.offsets.entry(from).or_insert(measured);
                if known.abs_diff(measured) > JITTER_MS {
                    *known = measured;
                }
                if self.voting_nodes().contains(&from) {
                    self.review_clocks(now);
                }
            }
        }
    }

    /// Returns this node and the linked nodes whose clocks differ from the median by more than [`SKEW_MS`].
    pub(in crate::replica) fn wrong_clocks(&self) -> Vec<WrongClock> {
        let Some(own_offset) = self.clocks.own.map(|own| offset(own, self.now)) else { return Vec::new() };
        let median = self.clocks.median(own_offset);
        let others = self.clocks.offsets.iter().map(|(node, offset)| (*node, *offset));
        let wrong = [(self.node, own_offset)].into_iter().chain(others).filter(|it| it.1.abs_diff(median) > SKEW_MS);
        wrong
            .filter(|(node, _)| *node == self.node || self.known_nodes.linked_incarnation(*node).is_some())
            .map(|(node, offset)| WrongClock { node, ahead_ms: offset.saturating_sub(median) })
            .take(WRONG_CLOCKS_MAX)
            .collect()
    }

    /// Computes the range of the median from the votes other than this node's.
    fn review_clocks(&mut self, now: Nanos) {
        let voters = self.voting_nodes();
        let mut votes = Vec::from_iter(voters.iter().filter_map(|voter| self.clocks.offsets.get(voter).copied()));
        let own_votes = usize::from(voters.contains(&self.node));
        let has_majority = (votes.len() + own_votes) * 2 > voters.len();
        if (votes.len() + own_votes).is_multiple_of(2) {
            let elapsed = self.consensus.cluster_time(now).0.saturating_sub(self.state.time().0);
            let logged = self.state.date().map(|date| UnixTime(date.0.saturating_add(elapsed)));
            votes.extend(logged.or(self.clocks.own).map(|date| offset(date, now)));
        }
        votes.sort_unstable();
        // The median of the votes, or the two between which this node's own vote would be the median.
        let middle = votes.len().checked_sub(1).map(|last| (votes[last / 2], votes[last.div_ceil(2)]));
        self.clocks.range = middle.filter(|_| has_majority);
    }

    /// Returns the voters. During a change, these are the new ones.
    fn voting_nodes(&self) -> Vec<NodeId> {
        self.consensus.conf().map_or_else(Vec::new, |conf| conf.voters.clone())
    }
}

/// Returns the time by which a date is ahead of the monotonic clock, in milliseconds.
#[inline]
fn offset(date: UnixTime, now: Nanos) -> i64 {
    i64::try_from(date.0).unwrap_or(i64::MAX) - millis(now).cast_signed()
}

#[inline]
fn millis(time: Nanos) -> u64 {
    time.0 / 1_000_000
}

/// The greatest difference from the median at which a clock counts as correct, in milliseconds.
const SKEW_MS: u64 = 5_000;

/// A smaller change of a reading is ignored, in milliseconds. Otherwise the delays of messages would move the date.
const JITTER_MS: u64 = 250;

/// The longest round trip of a usable reading. It must be well below [`SKEW_MS`].
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);

/// The time between two requests to the voters.
const ROUND: Duration = Duration::from_secs(1);

/// The number of rounds between two requests to the other nodes, of which there may be thousands.
const ROUNDS_FOR_ALL: u64 = 30;

/// The greatest number of wrong clocks that a status names.
const WRONG_CLOCKS_MAX: usize = 16;
