//! The route `/v1/masters`: the masters that this node has seen since its start.
//!
//! The list shows when the master changed, and how long the cluster had none. The node records only what it sees
//! itself, so it needs no quorum for this, and the gaps between two masters are the gaps that its clients have noticed.
//! A *term* here is not Raft's term: if the node loses sight of a master for a while, one epoch has several terms.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use parking_lot::Mutex;
use tenure_api::cluster::status;
use tenure_api::types::{Masters, PastMaster, Schema, millis};
use tenure_protocol::access::NodeRequest;
use tenure_protocol::effects::{Part, Role};
use tenure_protocol::replica::Status;
use tenure_protocol::{Epoch, NodeId};
use tenure_sdk::client::ClientInternals as _;

use crate::cluster::node_access::name_of;
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::keys::revision_times::RevisionTimes;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(status::MASTERS, list);
}

/// The newest masters, oldest first.
pub(crate) struct MasterHistory {
    begin: Instant,
    terms: Mutex<VecDeque<MasterTerm>>,
}

/// The time during which one master worked without an interruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MasterTerm {
    master: NodeId,
    epoch: Epoch,
    /// True if this node knows that the epoch began with a timeout. Only voters can tell that from a transfer.
    follows_timeout: bool,
    begin: Instant,
    /// The last time at which the master worked.
    seen: Instant,
    has_ended: bool,
}

async fn list(state: HttpState, _: HeaderMap, (): (), (): ()) -> HandlerResult<Masters> {
    admission::allow(NodeRequest::Status)?;
    let (now, members) = (Instant::now(), state.node.members());
    let ago = |at: Instant| millis(now.saturating_duration_since(at));
    let past = |term: &MasterTerm| PastMaster {
        master: term.master.to_string(),
        master_label: name_of(&members, term.master),
        epoch: term.epoch.0,
        began_ago_ms: ago(term.begin),
        ended_ago_ms: term.has_ended.then(|| ago(term.seen)),
    };
    // The names are looked up outside the lock, because the thread of the actors takes it, too.
    let terms = state.masters.terms.lock().clone();
    let masters = terms.iter().map(past).collect();
    Ok(Masters { schema: Schema, masters, watched_ms: ago(state.masters.begin) })
}

/// Records the masters and the times of revisions until the future is dropped.
///
/// A leader records its own status in its steps, which wakes no thread. Any other node is polled, because it takes no
/// step when its master falls silent.
pub(crate) async fn watch(state: HttpState) {
    let longest_gap = CHECK_INTERVAL + state.node.client().profile().heartbeat + STALL_MIN;
    loop {
        let status = state.node.status().await;
        record(&state.masters, &state.revision_times, status.as_ref());
        if status.is_some_and(|status| status.role == Role::Leader) {
            let (masters, revision_times) = (Arc::clone(&state.masters), Arc::clone(&state.revision_times));
            let mut last_sample = Instant::now();
            let observer = move |status: Status| {
                if std::mem::replace(&mut last_sample, Instant::now()).elapsed() > longest_gap {
                    record(&masters, &revision_times, None);
                }
                record(&masters, &revision_times, Some(&status));
            };
            state.node.observe_while_leading(CHECK_INTERVAL, Box::new(observer)).await;
            record(&state.masters, &state.revision_times, state.node.status().await.as_ref());
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Records the node's status. `None` means that its actors did not respond.
fn record(masters: &MasterHistory, revision_times: &Mutex<RevisionTimes>, status: Option<&Status>) {
    if let Some(status) = status {
        revision_times.lock().note(Instant::now(), status.revision);
    }
    let follows_timeout = status.is_some_and(|it| it.part == Part::Voter && !it.follows_transfer);
    let master = status.filter(|status| status.master_fresh).and_then(|status| Some((status.leader?, status.epoch)));
    masters.note(Instant::now(), master, follows_timeout);
}

impl Default for MasterHistory {
    fn default() -> Self {
        Self { begin: Instant::now(), terms: Mutex::default() }
    }
}

impl MasterHistory {
    /// Returns the time for which this node has seen the present master at work. Zero if it knows none.
    pub(crate) fn steady_for(&self) -> Duration {
        self.terms.lock().back().filter(|last| !last.has_ended).map_or(Duration::ZERO, |last| last.begin.elapsed())
    }

    /// Returns the number of masters that have replaced an earlier one after a timeout, within this time.
    pub(crate) fn changes(&self, now: Instant, within: Duration) -> usize {
        let terms = self.terms.lock();
        let pairs = terms.iter().zip(terms.iter().skip(1));
        let changes = pairs.filter(|(old, new)| old.epoch != new.epoch && new.follows_timeout);
        changes.filter(|(_, new)| now.duration_since(new.begin) <= within).count()
    }

    /// Records the master that works now, if there is one.
    pub(crate) fn note(&self, now: Instant, master: Option<(NodeId, Epoch)>, follows_timeout: bool) {
        let mut terms = self.terms.lock();
        if let Some(last) = terms.back_mut().filter(|last| !last.has_ended) {
            if master == Some((last.master, last.epoch)) {
                last.seen = now;
                return;
            }
            last.has_ended = true;
        }
        if let Some((master, epoch)) = master {
            if terms.len() >= TERMS_MAX {
                terms.pop_front();
            }
            terms.push_back(MasterTerm { master, epoch, follows_timeout, begin: now, seen: now, has_ended: false });
        }
    }
}

/// Maximum number of recorded terms.
const TERMS_MAX: usize = 200;

/// Interval between two checks, and so the precision of all times.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The delay of a sample from which a leader's actors count as stalled, so that its term is interrupted.
const STALL_MIN: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_begins_when_the_master_was_last_seen() {
        let record = MasterHistory::default();
        let at = |seconds| record.begin + Duration::from_secs(seconds);
        let (first, second) = ((NodeId(1), Epoch(1)), (NodeId(2), Epoch(2)));
        for (seconds, master) in [(0, Some(first)), (5, Some(first)), (6, None), (7, None), (8, Some(second))] {
            record.note(at(seconds), master, true);
        }
        let times = |term: &MasterTerm| (term.begin, term.seen, term.has_ended);
        let terms: Vec<_> = record.terms.lock().iter().map(times).collect();
        assert_eq!(terms, [(at(0), at(5), true), (at(8), at(8), false)]);

        // The same master after a gap is no change.
        record.note(at(9), None, true);
        record.note(at(10), Some(second), true);
        assert_eq!([1, 60].map(|seconds| record.changes(at(10), Duration::from_secs(seconds))), [0, 1]);

        // Nor is a transfer.
        record.note(at(11), Some((NodeId(1), Epoch(3))), false);
        assert_eq!(record.changes(at(11), Duration::from_mins(1)), 1);
    }

    #[test]
    fn old_terms_are_forgotten() {
        let record = MasterHistory::default();
        for epoch in 0..=TERMS_MAX as u64 {
            record.note(record.begin, Some((NodeId(1), Epoch(epoch))), true);
        }
        let terms = record.terms.lock();
        assert_eq!((terms.len(), terms[0].epoch), (TERMS_MAX, Epoch(1)));
    }
}
