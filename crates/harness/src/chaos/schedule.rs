//! Generates the rounds of a schedule of faults from a seed.
//!
//! A chaos test gets its faults from a `Schedule`, an iterator of `Round`s, and the *runner* injects them into the
//! cluster. Each round has one fault, which ends before the next round begins. Faults and victims are drawn like cards
//! from shuffled decks, so every fault and every node gets its turn before any repeats.
//!
//! A restart wipes the stale state that an earlier fault has left in a program's memory, and so hides its bug.
//! Therefore the order is only partly random:
//!
//! 1. The *opening* pauses the leaders in turn, so that the first one leads again with its old memory. It then shuts
//!    down a leader and a follower, before any crash has left locks with dead processes.
//! 2. The other faults that restart their victims follow.
//! 3. The rest comes last, so that the test's final checks still see its traces.
//!
//! # Invariants
//!
//! * The rounds depend only on the seed, the settings and the nodes. The runner may then [aim](Round::aim_at) a round
//!   at another node, [fit](Round::fit_to) it to the voters, and extend it for holders with long sessions.
//! * A schedule does not end before its first deck of faults is used up.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use tenure_protocol::{Profile, split_mix};
use tenure_state::Program;

use super::{Chaos, Fault, Situation, names};

/// The rounds of a [`Chaos`] for one cluster.
#[derive(Debug)]
pub struct Schedule {
    /// The seed that repeats these rounds.
    pub seed: u64,
    /// The time that is added to the calm before each fault.
    pub extra_calm: Duration,
    /// The planned time that the rounds so far have not used.
    time_left: Duration,
    /// The number of rounds that take place even if no time is left.
    required_rounds: usize,
    /// The time to live of a lock's session.
    session: Duration,
    /// True if the test has set the duration of the faults.
    has_fixed_durations: bool,
    random: Random,
    /// The long pause and the shutdown with which the schedule opens, in reverse order. If none is left, the next fault
    /// is drawn from the deck.
    opening: Vec<Card>,
    faults: Deck<Card>,
    nodes: Deck<usize>,
}

/// A fault with the range of its duration.
type Card = (Fault, RangeInclusive<Duration>);

/// One fault of a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    /// The time without a fault before this one.
    pub calm: Duration,
    /// The fault.
    pub fault: Fault,
    /// The nodes that it hits.
    pub victims: Vec<usize>,
    /// All other nodes.
    pub others: Vec<usize>,
    /// The time until the fault ends.
    pub duration: Duration,
    /// True if the test has set the duration, so that the runner must not extend it.
    pub(super) has_fixed_duration: bool,
    /// The way in which the runner may replace the drawn victims.
    pub(super) aim: Aim,
    /// The node at which the runner has aimed.
    aimed_at: Option<usize>,
    /// The seed for the choices within the round.
    pub(super) seed: u64,
}

/// The way in which the runner chooses the victims of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Aim {
    /// The victims stay as they were drawn.
    None,
    /// The fault goes to one node that holds a leadership, a lock, a shard or a task.
    OneHolder,
    /// The fault is repeated for several nodes, beginning with the leaders.
    InTurn,
}

impl Chaos {
    /// Returns the rounds for these nodes. There are none if the cluster can have none of the faults.
    #[doc(hidden)]
    #[must_use]
    pub fn schedule(&self, nodes: Vec<usize>, profile: Profile, has_proxies: bool) -> Schedule {
        let is_possible = |fault: &Fault| fault.is_possible(nodes.len(), has_proxies);
        let cards_of = |fault| {
            let ranges = self.fault_duration.clone().map_or_else(|| default_durations(fault, profile), |own| vec![own]);
            ranges.into_iter().map(move |range| (fault, range))
        };
        let mut faults = Deck::new(self.faults.iter().copied().filter(is_possible).flat_map(cards_of).collect());
        // Choose the opening. The last card of a fault has its longest duration. If the test has set the durations, the
        // pause may not outlast a session, so it is left out.
        let longest = |fault: Fault| faults.all.iter().rfind(|card| card.0 == fault).cloned();
        let long_pause = longest(Fault::Pause).filter(|_| self.fault_duration.is_none());
        let opening = Vec::from_iter(longest(Fault::Shutdown).into_iter().chain(long_pause));
        // The opening replaces the cards of its faults in the first deck.
        faults.left = faults.all.iter().filter(|card| opening.iter().all(|it| it.0 != card.0)).cloned().collect();
        Schedule {
            seed: self.seed,
            extra_calm: Duration::ZERO,
            time_left: self.duration,
            required_rounds: faults.left.len() + opening.len(),
            session: profile.application_session(),
            has_fixed_durations: self.fault_duration.is_some(),
            random: Random(self.seed),
            opening,
            faults,
            nodes: Deck::new(nodes),
        }
    }
}

/// Returns the range of the duration for each card of a fault, the longest last.
fn default_durations(fault: Fault, profile: Profile) -> Vec<RangeInclusive<Duration>> {
    let long = long_duration(profile, Duration::ZERO);
    match fault {
        Fault::Kill | Fault::KillAll | Fault::Shutdown => vec![SHORT],
        Fault::Pause | Fault::Partition => vec![SHORT, long..=long],
        Fault::KillMajority | Fault::PartitionedRestart => vec![long..=long],
        Fault::Slow | Fault::ProxyStall | Fault::ProxyReset | Fault::ProxyRefuse => {
            vec![Duration::from_secs(4)..=Duration::from_secs(6)]
        }
        Fault::ProxyDelay => vec![Duration::from_secs(2)..=Duration::from_secs(3)],
    }
}

/// Returns the duration of all long faults. It outlasts a client's default timeout, the default session of a lock and
/// of an external worker, and a session with this `ttl`. A new master may renew all sessions once, and the successors
/// of the victim need time to do its work.
pub(super) fn long_duration(profile: Profile, ttl: Duration) -> Duration {
    let worker = Program { ttl: WORKER_LEASE, ..Program::default() }.session_ttl(&profile);
    let longest = ttl.min(TTL_MAX).max(profile.application_session()).max(worker).max(CLIENT_TIMEOUT);
    longest + profile.election_timeout + SUCCESSOR_TIME
}

impl Schedule {
    /// Returns the situations that the faults of this schedule are meant to bring about.
    pub(super) fn situations(&self) -> Vec<Situation> {
        let is_meant = |situation: &Situation| self.faults.all.iter().any(|(fault, _)| situation.follows_from(*fault));
        Situation::ALL.iter().copied().filter(is_meant).collect()
    }

    /// Returns true if the schedule has no round at all.
    pub(super) fn is_empty(&self) -> bool {
        self.faults.all.is_empty()
    }
}

impl Iterator for Schedule {
    type Item = Round;

    fn next(&mut self) -> Option<Round> {
        if self.time_left.is_zero() && self.required_rounds == 0 {
            return None;
        }
        let is_opening = !self.opening.is_empty();
        let (fault, range) =
            self.opening.pop().or_else(|| self.faults.draw(&mut self.random, |card| card.0.restarts()))?;
        // The victims are the drawn node and as many of the following nodes as the fault needs.
        let (first, mut victims) = (self.nodes.draw(&mut self.random, |_| true)?, self.nodes.all.clone());
        let (node_count, position) = (victims.len(), victims.iter().position(|node| *node == first)?);
        victims.rotate_left(position);
        let mut others = victims.split_off(match fault {
            Fault::KillAll | Fault::ProxyDelay | Fault::ProxyReset | Fault::ProxyRefuse => node_count,
            Fault::KillMajority => node_count / 2 + 1,
            Fault::Partition => 1 + self.random.below(((node_count - 1) / 2).max(1)),
            Fault::Kill | Fault::Shutdown | Fault::Pause => 1,
            Fault::PartitionedRestart | Fault::Slow | Fault::ProxyStall => 1,
        });
        victims.sort_unstable();
        others.sort_unstable();
        let (calm, duration) = (self.random.within(&CALM) + self.extra_calm, self.random.within(&range));
        self.time_left = self.time_left.saturating_sub(calm.saturating_add(duration));
        self.required_rounds = self.required_rounds.saturating_sub(1);
        // A fault that outlasts a session or slows a node down is aimed at a holder, which may then lose its lock.
        let is_aimed = duration > self.session || matches!(fault, Fault::Slow | Fault::ProxyStall);
        let aim = match (is_opening, is_aimed) {
            (true, _) => Aim::InTurn,
            (false, true) => Aim::OneHolder,
            (false, false) => Aim::None,
        };
        let seed = split_mix::next(&mut self.random.0);
        let has_fixed_duration = self.has_fixed_durations;
        Some(Round { calm, fault, victims, others, duration, has_fixed_duration, aim, aimed_at: None, seed })
    }
}

impl Round {
    /// Makes this node a victim. If a majority crashes, the node survives instead, because it must then notice without
    /// help that it has lost its locks.
    pub(super) fn aim_at(&mut self, node: usize) {
        self.aimed_at = Some(node);
        // If the node is in `from`, it swaps sides with the first node of `to`, so both sides keep their sizes.
        let (from, to) = match self.fault {
            Fault::KillMajority => (&mut self.victims, &mut self.others),
            _ => (&mut self.others, &mut self.victims),
        };
        if let Some((chosen, replaced)) = from.iter_mut().find(|other| **other == node).zip(to.first_mut()) {
            std::mem::swap(chosen, replaced);
            from.sort_unstable();
            to.sort_unstable();
        }
    }

    /// Swaps voters with other nodes, until the survivors of a killed majority have no quorum, or until a partition
    /// cuts off only a minority of the voters. The node at which the round aims is the last one to change sides.
    pub(super) fn fit_to(&mut self, voters: &[usize]) {
        let (from, to, voters_max) = match self.fault {
            Fault::KillMajority => (&mut self.others, &mut self.victims, voters.len() / 2),
            Fault::Partition => (&mut self.victims, &mut self.others, (voters.len().saturating_sub(1) / 2).max(1)),
            _ => return,
        };
        // `from` may keep at most `voters_max` voters. The sort puts the node at which the round aims among them.
        let mut own_voters = Vec::from_iter(from.iter_mut().filter(|node| voters.contains(node)));
        own_voters.sort_by_key(|node| Some(**node) != self.aimed_at);
        let replacements = to.iter_mut().filter(|node| !voters.contains(node));
        for (voter, replacement) in own_voters.into_iter().skip(voters_max).zip(replacements) {
            std::mem::swap(voter, replacement);
        }
        from.sort_unstable();
        to.sort_unstable();
    }

    /// Returns all nodes that take part, beginning with the victims.
    pub(super) fn nodes(&self) -> Vec<usize> {
        [&self.victims[..], &self.others].concat()
    }

    /// Returns true if the fault is meant to outlast a session.
    pub(super) fn is_long(&self) -> bool {
        self.aim != Aim::None
            && matches!(self.fault, Fault::Pause | Fault::Partition | Fault::KillMajority | Fault::PartitionedRestart)
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (victims, others) = (names(&self.victims), names(&self.others));
        match self.fault {
            Fault::Kill | Fault::KillMajority => write!(f, "kill {victims}"),
            Fault::KillAll => write!(f, "kill all nodes"),
            Fault::Shutdown => write!(f, "shut down {victims}"),
            Fault::Pause => write!(f, "pause {victims}"),
            Fault::Partition => write!(f, "partition {victims} | {others}"),
            Fault::PartitionedRestart => write!(f, "kill and restart {victims} in a partition {victims} | {others}"),
            Fault::Slow => write!(f, "slow down {victims}"),
            Fault::ProxyStall => write!(f, "stall the proxies of {victims}"),
            Fault::ProxyDelay => write!(f, "delay the proxies of all nodes"),
            Fault::ProxyReset => write!(f, "reset connections at the proxies of all nodes"),
            Fault::ProxyRefuse => write!(f, "refuse connections at the proxies of all nodes"),
        }?;
        write!(f, " for {:.1} s", self.duration.as_secs_f64())
    }
}

/// Items that are drawn in random order without repetition. When none is left, the deck is refilled.
#[derive(Debug)]
struct Deck<T> {
    all: Vec<T>,
    left: Vec<T>,
}

impl<T: Clone> Deck<T> {
    fn new(all: Vec<T>) -> Self {
        Self { all, left: Vec::new() }
    }

    /// Draws one of the early items, or any item if none of those is left.
    fn draw(&mut self, random: &mut Random, is_early: impl Fn(&T) -> bool) -> Option<T> {
        if self.left.is_empty() {
            self.left.clone_from(&self.all);
        }
        self.left.sort_by_key(|item| !is_early(item));
        let early = self.left.partition_point(&is_early);
        let choices = if early > 0 { early } else { self.left.len() };
        (choices > 0).then(|| self.left.swap_remove(random.below(choices)))
    }
}

/// A generator whose numbers do not change with the version of a dependency, so that a recorded seed stays valid.
#[derive(Debug)]
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        (split_mix::next(&mut self.0) % bound as u64) as usize
    }

    pub(super) fn within(&mut self, range: &RangeInclusive<Duration>) -> Duration {
        *range.start() + range.end().saturating_sub(*range.start()) / 100 * self.below(101) as u32
    }
}

/// The default timeout of a request in all clients, and the default lease of an external worker.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
const WORKER_LEASE: Duration = Duration::from_secs(10);

/// The time in a long fault during which other copies work with the victim's locks and tasks.
const SUCCESSOR_TIME: Duration = Duration::from_secs(3);

/// The longest time to live of a session that the long faults outlast. It keeps a schedule from taking hours.
pub(super) const TTL_MAX: Duration = Duration::from_mins(1);

const CALM: RangeInclusive<Duration> = Duration::from_millis(300)..=Duration::from_millis(700);

const SHORT: RangeInclusive<Duration> = Duration::from_millis(200)..=Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    fn rounds(seed: u64, nodes: usize, profile: Profile) -> Vec<Round> {
        Chaos::seeded(Duration::from_secs(30), seed).schedule((0..nodes).collect(), profile, true).collect()
    }

    #[test]
    fn a_seed_repeats_its_schedule() {
        assert_eq!(rounds(7, 3, Profile::LAN), rounds(7, 3, Profile::LAN));
        assert_ne!(rounds(7, 3, Profile::LAN), rounds(8, 3, Profile::LAN));
    }

    #[test]
    fn every_fault_occurs_in_every_profile_and_the_long_ones_have_one_length() {
        let lengths = [(Profile::DEV, 13_650), (Profile::LAN, 15_000), (Profile::WAN, 35_000)];
        for (seed, (profile, length)) in (0..600).zip(lengths.into_iter().cycle()) {
            let rounds = rounds(seed, 3, profile);
            assert!(Fault::ALL.iter().all(|fault| rounds.iter().any(|round| round.fault == *fault)), "{rounds:?}");
            assert_eq!((rounds[0].fault, rounds[0].aim), (Fault::Pause, Aim::InTurn));
            assert_eq!((rounds[1].fault, rounds[1].aim), (Fault::Shutdown, Aim::InTurn));
            for fault in [Fault::Pause, Fault::Partition, Fault::KillMajority, Fault::PartitionedRestart] {
                let long = rounds.iter().filter(|round| round.fault == fault && round.is_long());
                assert_eq!(Vec::from_iter(long.map(|round| round.duration.as_millis())), [length], "{rounds:?}");
            }
        }
    }

    #[test]
    fn after_the_first_pause_no_restart_follows_another_kind_of_fault() {
        for seed in 0..200 {
            let rounds = rounds(seed, 3, Profile::LAN);
            assert!(rounds[1..].is_sorted_by_key(|round| !round.fault.restarts()), "{rounds:?}");
        }
    }

    #[test]
    fn a_partition_leaves_a_majority_and_a_killed_majority_leaves_a_survivor() {
        for (seed, nodes) in (0..200).zip((1..=7).cycle()) {
            for mut round in rounds(seed, nodes, Profile::LAN) {
                round.aim_at(nodes - 1);
                assert_eq!(round.victims.len() + round.others.len(), nodes);
                assert_eq!(round.others.contains(&(nodes - 1)), round.fault == Fault::KillMajority, "{round:?}");
                match round.fault {
                    Fault::Partition => assert!(nodes == 2 || round.others.len() > nodes / 2, "{round:?}"),
                    Fault::KillMajority => assert!(round.victims.len() > nodes / 2, "{round:?}"),
                    _ => {}
                }
            }
        }
    }

    #[test]
    fn majorities_and_minorities_are_counted_among_the_voters() {
        for (seed, (nodes, voter_count)) in (0..200).zip([(9, 7), (20, 7), (5, 3), (3, 3)].into_iter().cycle()) {
            let voters = Vec::from_iter(0..voter_count);
            for mut round in rounds(seed, nodes, Profile::LAN) {
                round.aim_at(1);
                let drawn = round.clone();
                round.fit_to(&voters);
                assert!(nodes > voter_count || round == drawn, "{round:?}");
                assert_eq!(round.others.contains(&1), round.fault == Fault::KillMajority, "{round:?}");
                let has_quorum = round.others.iter().filter(|node| **node < voter_count).count() > voter_count / 2;
                match round.fault {
                    Fault::Partition => assert!(has_quorum, "{round:?}"),
                    Fault::KillMajority => assert!(!has_quorum, "{round:?}"),
                    _ => {}
                }
            }
        }
    }

    #[test]
    fn a_schedule_leaves_out_the_faults_that_its_cluster_cannot_have() {
        let impossible = [Fault::Partition, Fault::KillMajority, Fault::ProxyReset];
        let schedule = Chaos::seeded(Duration::MAX, 0).faults(impossible).schedule(vec![0], Profile::LAN, false);
        assert!(schedule.is_empty());
        assert_eq!(schedule.count(), 0);
    }
}
