//! The addresses of the join list. A host name is looked up again while no node answers at its address, because the
//! node may have moved.
//!
//! The join list (`--join`) names the nodes that a starting node contacts, each by an address or a host name. The
//! connector actor asks `JoinNames` which names are due, resolves each with `look_up`, and passes the results back.
//!
//! # Invariants
//!
//! * Each lookup runs in a task of its own, and there is at most one per name. So a slow name server delays nothing but
//!   the names that it serves.
//! * A name keeps its address while a node answers there, and also if the next lookup fails.
//! * If no node answers, each lookup moves on to the next address of the name. So a host with an IPv6 and an IPv4
//!   address is found, even if its node listens at only one of them.
//! * A new reason for a failed lookup is logged immediately, and a repeated one at growing intervals.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::{Duration, Instant};

use tenure_protocol::backoff::Backoff;
use tokio::sync::watch;

/// The known addresses of the join list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinAddresses {
    /// All addresses of all entries, in the order of the list.
    pub addresses: Vec<SocketAddr>,
    /// True if every name has an address, or its first lookup has failed or is overdue.
    pub is_complete: bool,
    /// The names that have never had an address, each with the reason why its last lookup has failed.
    pub unresolved: Vec<(String, String)>,
}

/// The entries of the join list.
pub(crate) struct JoinNames {
    entries: Vec<JoinListEntry>,
    known: watch::Sender<JoinAddresses>,
}

/// One entry of the join list: an address, or a name with its lookups.
struct JoinListEntry {
    text: String,
    is_name: bool,
    /// The address to connect to.
    chosen: Option<SocketAddr>,
    /// All addresses of the last successful lookup.
    found: Vec<SocketAddr>,
    /// The time at which the last lookup began.
    began: Option<Instant>,
    is_in_progress: bool,
    /// True if the first lookup has ended or is overdue.
    is_first_lookup_over: bool,
    failure: Option<LookupFailure>,
}

impl JoinNames {
    /// Creates the entries of this list. `known` publishes their addresses.
    pub(crate) fn new(list: Vec<String>, known: watch::Sender<JoinAddresses>) -> Self {
        let names = Self { entries: list.into_iter().map(JoinListEntry::new).collect(), known };
        names.publish();
        names
    }

    /// Returns true if the list contains a name, and not only addresses.
    pub(crate) fn has_names(&self) -> bool {
        self.entries.iter().any(|entry| entry.is_name)
    }

    /// Returns the addresses to connect to, each with its index in the list.
    pub(crate) fn chosen(&self) -> impl Iterator<Item = (usize, SocketAddr)> {
        self.entries.iter().enumerate().filter_map(|(index, entry)| Some((index, entry.chosen?)))
    }

    /// Returns the names that the caller must look up now, each with its index. A name is due if no node answers at its
    /// address and its last lookup began at least `pause` ago. `answering` has the addresses at which a node answers.
    pub(crate) fn due(
        &mut self,
        now: Instant,
        pause: Duration,
        answering: &BTreeSet<SocketAddr>,
    ) -> Vec<(usize, String)> {
        let is_due = |entry: &JoinListEntry| {
            entry.is_name
                && !entry.is_in_progress
                && entry.began.is_none_or(|began| now.duration_since(began) >= pause)
                && !entry.chosen.is_some_and(|addr| answering.contains(&addr))
        };
        let mut due = Vec::new();
        for (index, entry) in self.entries.iter_mut().enumerate().filter(|(_, entry)| is_due(entry)) {
            (entry.began, entry.is_in_progress) = (Some(now), true);
            due.push((index, entry.text.clone()));
        }
        due
    }

    /// Marks the lookup of the name at this index as overdue. Its result may still arrive.
    pub(crate) fn is_late(&mut self, index: usize, now: Instant) {
        let entry = &mut self.entries[index];
        entry.is_first_lookup_over = true;
        entry.fail(&format!("the name server has not answered within {TIMEOUT:?}"), now);
        self.publish();
    }

    /// Handles the end of a lookup. Returns the address to connect to, if it is a new one.
    pub(crate) fn on_answer(
        &mut self,
        index: usize,
        answer: Result<Vec<SocketAddr>, String>,
        now: Instant,
        answering: &BTreeSet<SocketAddr>,
    ) -> Option<SocketAddr> {
        let entry = &mut self.entries[index];
        (entry.is_in_progress, entry.is_first_lookup_over) = (false, true);
        let new = match answer {
            Ok(found) => entry.choose(found, answering),
            Err(why) => {
                entry.fail(&why, now);
                None
            }
        };
        self.publish();
        new
    }

    fn publish(&self) {
        let current = JoinAddresses {
            addresses: self.entries.iter().flat_map(|entry| entry.found.iter().copied()).collect(),
            is_complete: self.entries.iter().all(|entry| entry.is_first_lookup_over),
            unresolved: self.entries.iter().filter_map(JoinListEntry::unresolved).collect(),
        };
        self.known.send_if_modified(|known| {
            let is_new = *known != current;
            *known = current;
            is_new
        });
    }
}

impl JoinListEntry {
    fn new(text: String) -> Self {
        let addr: Option<SocketAddr> = text.parse().ok();
        Self {
            text,
            is_name: addr.is_none(),
            chosen: addr,
            found: addr.into_iter().collect(),
            began: None,
            is_in_progress: false,
            is_first_lookup_over: addr.is_some(),
            failure: None,
        }
    }

    /// Returns the name and the reason why its lookup fails, if it has no address.
    fn unresolved(&self) -> Option<(String, String)> {
        let failure = self.failure.as_ref().filter(|_| self.chosen.is_none())?;
        Some((self.text.clone(), failure.why.clone()))
    }

    /// Notes the addresses of the name. Returns the address to connect to, if it is a new one.
    fn choose(&mut self, found: Vec<SocketAddr>, answering: &BTreeSet<SocketAddr>) -> Option<SocketAddr> {
        let next = match self.chosen {
            Some(addr) if answering.contains(&addr) => addr,
            // No node answers at the chosen address: take the next one of the name, or the first one.
            before => {
                let index = found.iter().position(|addr| before == Some(*addr));
                *found.get(index.map_or(0, |index| (index + 1) % found.len()))?
            }
        };
        let has_moved = self.chosen.is_some_and(|addr| !found.contains(&addr));
        if self.failure.take().is_some() || has_moved {
            tracing::info!(
                name = self.text,
                addr = %next,
                "a name of the join list has a new address"
            );
        }
        self.found = found;
        (self.chosen.replace(next) != Some(next)).then_some(next)
    }

    fn fail(&mut self, why: &str, now: Instant) {
        if let Some(pause) = self.failure.get_or_insert_default().warning_due(why, now) {
            tracing::warn!(
                name = self.text,
                why,
                again_s = pause.as_secs(),
                "a name of the join list cannot be looked up: trying again"
            );
        }
    }
}

/// Looks up a name. Calls `on_overdue` if there is no result within [`TIMEOUT`], but keeps waiting: the system
/// cannot cancel a lookup, and a second one would only add load to the name server.
pub(crate) async fn look_up(name: String, on_overdue: impl FnOnce()) -> Result<Vec<SocketAddr>, String> {
    let mut lookup = pin!(tokio::net::lookup_host(name));
    let answer = match tokio::time::timeout(TIMEOUT, lookup.as_mut()).await {
        Ok(answer) => answer,
        Err(_) => {
            on_overdue();
            lookup.await
        }
    };
    let found: Vec<SocketAddr> = answer.map_err(|error| error.to_string())?.collect();
    if found.is_empty() { Err("it has no address".to_owned()) } else { Ok(found) }
}

/// The last warning about a name that cannot be looked up.
#[derive(Default)]
struct LookupFailure {
    why: String,
    /// The time at which the same reason is logged again, and the length of the pause before it.
    again: Option<(Instant, Duration)>,
}

impl LookupFailure {
    /// Returns the pause until the next warning if a warning is due now. It is due if the reason is new or the pause
    /// has ended.
    fn warning_due(&mut self, why: &str, now: Instant) -> Option<Duration> {
        let pause = match self.again {
            Some((at, _)) if self.why == why && now < at => return None,
            Some((_, pause)) if self.why == why => WARNING_BACKOFF.after(pause),
            _ => WARNING_BACKOFF.first,
        };
        self.again = Some((now + pause, pause));
        why.clone_into(&mut self.why);
        Some(pause)
    }
}

/// Time after which a lookup counts as late. A node that starts waits no longer for it.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The pauses between equal warnings about a name.
const WARNING_BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_mins(10));

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_secs(1);

    /// The join list `[::1]:1,b:1`, with the time of its start.
    fn names() -> (JoinNames, watch::Receiver<JoinAddresses>, Instant) {
        let (known, shown) = watch::channel(JoinAddresses::default());
        (JoinNames::new(vec!["[::1]:1".into(), "b:1".into()], known), shown, Instant::now())
    }

    fn addr(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_name_is_looked_up_again_until_a_node_answers_at_its_address() {
        let (mut names, shown, begin) = names();
        let nowhere = BTreeSet::new();
        assert!(names.has_names() && !shown.borrow().is_complete);
        assert_eq!(names.due(begin, PAUSE, &nowhere), [(1, "b:1".to_owned())], "an address needs no lookup");
        assert!(names.due(begin + PAUSE * 9, PAUSE, &nowhere).is_empty(), "one lookup at a time");
        let (old, new) = (addr("10.0.0.1:1"), addr("10.0.0.2:1"));
        assert_eq!(names.on_answer(1, Ok(vec![old]), begin, &nowhere), Some(old));
        let addresses = vec![addr("[::1]:1"), old];
        assert_eq!(*shown.borrow(), JoinAddresses { addresses, is_complete: true, unresolved: Vec::new() });

        assert!(names.due(begin + PAUSE / 2, PAUSE, &nowhere).is_empty(), "not so soon");
        assert_eq!(names.due(begin + PAUSE, PAUSE, &nowhere).len(), 1);
        assert_eq!(names.on_answer(1, Ok(vec![new]), begin, &nowhere), Some(new), "the node has moved");
        assert!(names.due(begin + PAUSE * 9, PAUSE, &BTreeSet::from([new])).is_empty());
        assert_eq!(names.due(begin + PAUSE * 9, PAUSE, &nowhere).len(), 1, "the link was lost");
        assert_eq!(names.on_answer(1, Err("no such name".into()), begin, &nowhere), None);
        assert_eq!(names.chosen().collect::<Vec<_>>(), [(0, addr("[::1]:1")), (1, new)], "the last address stays");
    }

    #[test]
    fn every_address_of_a_name_gets_its_turn_until_a_node_answers() {
        let (mut names, shown, now) = names();
        let (nowhere, six, four) = (BTreeSet::new(), addr("[2001:db8::1]:1"), addr("10.0.0.1:1"));
        let both = || Ok(vec![six, four]);
        assert_eq!(names.on_answer(1, both(), now, &nowhere), Some(six));
        assert_eq!(names.on_answer(1, both(), now, &nowhere), Some(four));
        assert_eq!(names.on_answer(1, both(), now, &nowhere), Some(six));
        assert_eq!(names.on_answer(1, both(), now, &BTreeSet::from([six])), None);
        assert_eq!(shown.borrow().addresses, [addr("[::1]:1"), six, four], "gossip tries all");
    }

    #[test]
    fn a_slow_name_server_delays_no_start_and_its_late_answer_counts() {
        let (mut names, shown, now) = names();
        let nowhere = BTreeSet::new();
        assert_eq!(names.due(now, PAUSE, &nowhere).len(), 1);
        names.is_late(1, now);
        assert!(shown.borrow().is_complete);
        assert!(names.due(now + PAUSE * 9, PAUSE, &nowhere).is_empty(), "the lookup is still in progress");
        assert_eq!(names.on_answer(1, Ok(vec![addr("10.0.0.1:1")]), now, &nowhere), Some(addr("10.0.0.1:1")));
    }

    #[tokio::test]
    async fn a_lookup_ends_with_addresses_or_with_a_reason() {
        assert_eq!(look_up("[::1]:7400".into(), || {}).await, Ok(vec![addr("[::1]:7400")]));
        assert!(look_up("no port".into(), || {}).await.is_err());
    }

    #[test]
    fn a_lasting_failure_is_logged_at_growing_intervals_and_a_new_reason_immediately() {
        let (mut failure, begin) = (LookupFailure::default(), Instant::now());
        let mut said = |seconds: u64, why: &str| {
            failure.warning_due(why, begin + Duration::from_secs(seconds)).map(|pause| pause.as_secs())
        };
        let times: Vec<u64> = (0..100).filter(|second| said(*second, "no such name").is_some()).collect();
        assert_eq!(times, [0, 10, 30, 70]);
        assert_eq!(said(100, "the server does not answer"), Some(10));
        assert_eq!(said(101, "the server does not answer"), None);
        assert_eq!(said(102, "no such name"), Some(10));
        let pauses: Vec<u64> = (103..2_000).filter_map(|second| said(second, "no such name")).collect();
        assert_eq!(pauses, [20, 40, 80, 160, 320, 600, 600, 600]);
    }
}
