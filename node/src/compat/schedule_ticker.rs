//! Schedules in a cluster of version 3: the master's node writes the current date, which is its wall-clock time, to the
//! log, and proposes the ticks of schedules.
//!
//! This code is needed only while a node of release 0.3.0 is in the cluster. From version 4 on, the log has the date,
//! and the state decides about schedules.
//!
//! About once a second, the master's node reads the `Agenda` from the state. It says whether any task depends on a
//! date, and lists the next tick of each active schedule, oldest first. The node then acts as an ordinary client: it
//! writes the date if that is needed, and an operation for each tick that is due.
//!
//! # Invariants
//!
//! * It does no harm if two nodes both believe that they are the master, because the state accepts each tick once.

use std::collections::HashMap;
use std::time::{Duration, Instant, SystemTime};

use actors::KnownMaster;
use api::cron;
use protocol::state::{Agenda, Operation, Query};
use protocol::version::Version;
use protocol::{NodeId, UnixTime};
use sdk::client::{Client, ClientInternals as _};
use sdk::error::Error;
use sdk::tasks::schedules::unix_time;
use tokio::sync::watch;

/// Does this work whenever `node` is the master, until the node has stopped or the cluster has version 4.
pub(crate) async fn run(client: Client, node: NodeId, mut mastership: watch::Receiver<KnownMaster>) {
    while mastership.wait_for(|known| known.is_master(node)).await.is_ok() {
        let mut ticker = ScheduleTicker { client: client.clone(), last_written: None, refused: HashMap::new() };
        // The state derives the date from cluster time, which stands still while there is no master. So each term as
        // master gets a new ticker, which writes the date again.
        let epoch = mastership.borrow().epoch;
        let is_same_term = |known: &KnownMaster| known.epoch == epoch && known.is_master(node);
        while is_same_term(&mastership.borrow()) {
            if client.has_reached(Version::V4).await == Ok(true) {
                return;
            }
            let pause = ticker.run_due_work().await.unwrap_or(CHECK_INTERVAL);
            tokio::time::sleep(pause).await;
        }
    }
}

/// The work during one term as master.
struct ScheduleTicker {
    client: Client,
    /// The date that was written last, and when.
    last_written: Option<(UnixTime, Instant)>,
    /// Schedules whose ticks were refused, for example because the cluster is full, and when.
    refused: HashMap<String, Instant>,
}

impl ScheduleTicker {
    /// Does everything that is due. Returns the time until the next check.
    async fn run_due_work(&mut self) -> Result<Duration, Error> {
        let Agenda { has_dates, ticks } = self.client.read_if_known::<Agenda>(Query::Agenda).await?.unwrap_or_default();
        // The date is written only while the state has something that depends on it.
        if has_dates {
            self.write_date().await?;
        }
        self.refused.retain(|_, at| at.elapsed() < REFUSED_PAUSE);
        let now = unix_time(SystemTime::now());
        for tick in &ticks {
            if self.refused.contains_key(&tick.name) {
                continue;
            }
            // Without an operation, either the tick is still in the future, or its next time cannot be computed.
            let Some(operation) = tick.due(now, cron::next) else {
                if tick.next <= now {
                    tracing::warn!(
                        schedule = %tick.name,
                        "no next scheduled time was found; is the time zone known here?"
                    );
                    self.refused.insert(tick.name.clone(), Instant::now());
                }
                continue;
            };
            match self.client.write(Operation::Schedule(operation)).await {
                // Another node was faster, or the schedule was changed.
                Ok(_) | Err(Error::Conflict { .. } | Error::NotFound) => {}
                Err(error) if error.is_retryable() => return Err(error),
                Err(error) => {
                    tracing::warn!(schedule = %tick.name, %error, "a schedule could not submit its task; this is tried again");
                    self.refused.insert(tick.name.clone(), Instant::now());
                }
            }
        }
        let now = unix_time(SystemTime::now());
        // Wake up at the earliest future tick, if that comes before the next regular check.
        let next = ticks.iter().map(|tick| tick.next).find(|next| *next > now);
        Ok(next.map_or(CHECK_INTERVAL, |next| Duration::from_millis(next.0 - now.0).min(CHECK_INTERVAL)))
    }

    /// Writes the date to the log, unless the cluster can still compute it from the date that was written last.
    async fn write_date(&mut self) -> Result<(), Error> {
        let date = unix_time(SystemTime::now());
        if let Some((last_date, written_at)) = self.last_written {
            let computed =
                last_date.0.saturating_add(u64::try_from(written_at.elapsed().as_millis()).unwrap_or(u64::MAX));
            if computed.abs_diff(date.0) <= DATE_ERROR_MAX_MS && written_at.elapsed() < REWRITE_INTERVAL {
                return Ok(());
            }
        }
        let at = Instant::now();
        self.client.write(Operation::SetDate(date)).await?;
        self.last_written = Some((date, at));
        Ok(())
    }
}

/// The longest time between two checks of the schedules. A new schedule or date is noticed after this time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The difference between the cluster's date and this node's clock above which the date is written again, in
/// milliseconds.
const DATE_ERROR_MAX_MS: u64 = 100;

/// The time after which the date is written again, because clocks drift.
const REWRITE_INTERVAL: Duration = Duration::from_secs(60);

/// The time after which a refused tick is proposed again.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);
