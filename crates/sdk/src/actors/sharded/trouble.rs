//! Reports the trouble of a host's sharded actors: in the log, in metrics, and to the cluster, which lists a stuck
//! actor among its problems. An actor is *stuck* if its start or a handler takes too long, or if its start keeps
//! failing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use metrics::{Counter, Gauge};
use tenure_actors::Throttle;
use tenure_api::text::truncated;
use tenure_protocol::sharding::Trouble;
use tenure_state::{ActorAction, ActorFailure, ActorOperation, Operation};

use crate::actors::host::{HostFutures, HostSession};
use crate::client::ClientInternals as _;

/// The reports of one host.
pub(super) struct TroubleReporter {
    /// The actor type, the node and the client of this host.
    member: HostSession,
    /// The number of running actors.
    instances: Gauge,
    starts: Counter,
    failures: Counter,
    /// The lines that were logged in the present second, and the number that were left out.
    lines: u32,
    omitted: u64,
    /// Tells when the next second begins.
    log_window: Throttle,
    /// The time at which the cluster was last told of a stuck actor, while there is one.
    reported_at: Option<Instant>,
}

impl TroubleReporter {
    pub(super) fn new(member: &HostSession) -> Self {
        let labels = [("kind", member.kind.name.to_string())];
        Self {
            member: member.clone(),
            instances: metrics::gauge!("tenure_sharded_actors", &labels),
            starts: metrics::counter!("tenure_sharded_starts_total", &labels),
            failures: metrics::counter!("tenure_sharded_failures_total", &labels),
            lines: 0,
            omitted: 0,
            log_window: Throttle::default(),
            reported_at: None,
        }
    }

    pub(super) fn started(&self) {
        self.starts.increment(1);
        self.instances.increment(1);
    }

    pub(super) fn ended(&self, count: usize) {
        self.instances.decrement(count as f64);
    }

    pub(super) fn failed(&mut self, key: &str, why: &str) {
        self.failures.increment(1);
        self.warn(key, &format!("has failed: {why}"));
    }

    pub(super) fn cannot_read(&mut self, key: &str, why: &ActorFailure) {
        self.warn(key, &format!("has dropped a message: {why}"));
    }

    /// Logs that an actor is stuck.
    pub(super) fn is_stuck(&mut self, key: &str, trouble: &Trouble) {
        self.warn(key, &in_words(trouble));
    }

    /// Logs what has happened to an actor. When a database is down, thousands of actors fail at the same time, so only
    /// the first lines of each second are written.
    pub(super) fn warn(&mut self, key: &str, event: &str) {
        if self.log_window.is_due(Instant::now(), Duration::from_secs(1)) {
            self.lines = 0;
        }
        if self.lines >= LINES_PER_SECOND {
            self.omitted += 1;
            return;
        }
        self.lines += 1;
        let omitted_lines = Some(std::mem::take(&mut self.omitted)).filter(|count| *count > 0);
        tracing::warn!(
            kind = &*self.member.kind.name,
            ?key,
            omitted_lines,
            "a sharded actor {}",
            tenure_api::escaping::line(event)
        );
    }

    /// Tells the cluster that an actor is stuck, or that none is any more. The host calls this at each of its ticks.
    pub(super) fn report(&mut self, stuck: Option<&(Arc<str>, Trouble)>, jobs: &mut HostFutures) {
        // There is nothing to send if no actor was or is stuck, or if an actor is still stuck and the last report is
        // recent.
        if self.reported_at.map_or(stuck.is_none(), |at| stuck.is_some() && at.elapsed() < REPORT_INTERVAL) {
            return;
        }
        self.reported_at = stuck.map(|_| Instant::now());
        let node = &self.member.node;
        let failure =
            stuck.map(|(key, trouble)| format!("`{}` on {node} {}", truncated(key, KEY_MAX), in_words(trouble)));
        // Despite its name, `NoteStart` records any problem of an actor type, and clears it with `None`.
        let operation = ActorOperation { kind: self.member.kind.clone(), action: ActorAction::NoteStart { failure } };
        let client = self.member.client.clone().timeout(REPORT_INTERVAL);
        jobs.spawn(async move {
            // A lost report is repeated, and an outdated one expires.
            let _ = client.write(Operation::Actors(operation)).await;
            Ok(())
        });
    }
}

fn in_words(trouble: &Trouble) -> String {
    match trouble {
        Trouble::SlowStart => "has been starting for more than 10 seconds, so its messages wait".into(),
        Trouble::SlowHandler => {
            "has been handling one message for more than 10 seconds, so its other messages wait".into()
        }
        Trouble::FailingStarts(why) => format!("has failed to start for more than 10 seconds: {why}"),
    }
}

const LINES_PER_SECOND: u32 = 20;

/// The interval at which a report is repeated. The cluster stores one report for each actor type, so another host may
/// have replaced or cleared this host's report.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The longest part of a key in a report, in bytes. The log has all of it.
const KEY_MAX: usize = 128;
