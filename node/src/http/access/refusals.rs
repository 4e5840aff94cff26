//! Refused tokens: a short-lived cache of them, and a limit on their rate.
//!
//! A node asks the cluster about every token that it does not know, and each look-up costs a round trip to a majority.
//! So clients with invalid tokens could keep the cluster busy.
//!
//! # Invariants
//!
//! * A token that was refused once is never valid later: it was unknown, revoked or expired, and a new token is random.
//! * At most [`TOKENS_MAX`] tokens are remembered, and at most [`REFUSALS_MAX`] refusals are counted.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_state::TokenHash;

/// The tokens that a node has refused lately.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<RecentRefusals>);

#[derive(Default)]
struct RecentRefusals {
    /// The refused tokens, each with the time at which it is forgotten.
    tokens: HashMap<TokenHash, Instant>,
    /// The beginning of the present second.
    since: Option<Instant>,
    /// The networks of the clients that were refused in this second, with the number of refusals. It is `None` for
    /// clients whose address is unknown.
    counts: HashMap<Option<IpAddr>, usize>,
}

/// The status of a token, as far as the node knows it without asking the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenStatus {
    /// The cluster must be asked.
    Unknown,
    /// The token is not valid.
    Invalid,
    /// There were too many invalid tokens in this second, so the cluster is not asked.
    TooMany,
}

impl Refusals {
    /// Returns the status of a token that a client from this network sends.
    pub(crate) fn look_up(&self, token: &TokenHash, from: Option<IpAddr>, now: Instant) -> TokenStatus {
        let mut recent = self.0.lock();
        if recent.tokens.get(token).is_some_and(|until| now < *until) {
            return TokenStatus::Invalid;
        }
        recent.begin_second(now);
        let from_network = recent.counts.get(&from).copied().unwrap_or(0);
        let is_full = from_network >= REFUSALS_PER_NETWORK || recent.counts.values().sum::<usize>() >= REFUSALS_MAX;
        if is_full { TokenStatus::TooMany } else { TokenStatus::Unknown }
    }

    /// Remembers that the cluster does not know a token.
    pub(crate) fn add(&self, token: TokenHash, from: Option<IpAddr>, now: Instant) {
        let mut recent = self.0.lock();
        if recent.tokens.len() >= TOKENS_MAX {
            recent.tokens.clear();
        }
        recent.tokens.insert(token, now + REMEMBERED);
        recent.begin_second(now);
        // Many look-ups can be in progress concurrently, so the number may exceed the limit.
        if recent.counts.len() < REFUSALS_MAX {
            *recent.counts.entry(from).or_insert(0) += 1;
        }
    }
}

impl RecentRefusals {
    fn begin_second(&mut self, now: Instant) {
        if self.since.is_none_or(|since| now.saturating_duration_since(since) >= SECOND) {
            self.since = Some(now);
            self.counts.clear();
        }
    }
}

/// Time for which a refused token is remembered.
const REMEMBERED: Duration = Duration::from_mins(1);

/// Maximum number of refused tokens that are remembered.
const TOKENS_MAX: usize = 4096;

/// Number of invalid tokens per second from one network, after which the cluster is not asked about further ones.
const REFUSALS_PER_NETWORK: usize = 10;

/// The same for all networks together.
const REFUSALS_MAX: usize = 100;

const SECOND: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn token(number: usize) -> TokenHash {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&number.to_le_bytes());
        TokenHash(hash)
    }

    fn network(number: usize) -> Option<IpAddr> {
        Some(IpAddr::from([10, 0, 0, u8::try_from(number).unwrap()]))
    }

    #[test]
    fn a_refused_token_is_remembered_for_a_minute() {
        let (refusals, now) = (Refusals::default(), Instant::now());
        assert_eq!(refusals.look_up(&token(1), None, now), TokenStatus::Unknown);
        refusals.add(token(1), None, now);
        assert_eq!(refusals.look_up(&token(1), network(1), now), TokenStatus::Invalid);
        assert_eq!(refusals.look_up(&token(2), network(1), now), TokenStatus::Unknown);
        assert_eq!(refusals.look_up(&token(1), network(1), now + REMEMBERED), TokenStatus::Unknown);
    }

    #[test]
    fn invalid_tokens_are_limited_for_each_network_and_for_all() {
        let (refusals, now) = (Refusals::default(), Instant::now());
        let refuse = |from: usize| {
            let allowed = (0_usize..).take_while(|number| {
                let token = token(from * 1000 + number);
                let is_allowed = refusals.look_up(&token, network(from), now) == TokenStatus::Unknown;
                if is_allowed {
                    refusals.add(token, network(from), now);
                }
                is_allowed
            });
            allowed.count()
        };
        assert_eq!(refuse(0), REFUSALS_PER_NETWORK);
        assert_eq!((1..50).map(refuse).sum::<usize>(), REFUSALS_MAX - REFUSALS_PER_NETWORK);
        assert_eq!(refusals.look_up(&token(7_000_000), network(99), now), TokenStatus::TooMany);
        assert_eq!(refusals.look_up(&token(7_000_000), network(0), now + SECOND), TokenStatus::Unknown);
    }

    #[test]
    fn the_memory_is_limited() {
        let (refusals, now) = (Refusals::default(), Instant::now());
        for number in 0..2 * TOKENS_MAX {
            refusals.add(token(number), network(number % 200), now);
        }
        let recent = refusals.0.lock();
        assert!(recent.tokens.len() <= TOKENS_MAX && recent.counts.len() <= REFUSALS_MAX);
    }
}
