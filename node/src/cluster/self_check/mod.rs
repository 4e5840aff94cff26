//! The self-check, in which a node looks for [`Symptoms`] of its own disk, process and links once per second.
//!
//! Suppose that each commit on a voter's disk takes 700 ms. Gossip still lists the node as alive, so other nodes cannot
//! tell why writes are slow. The self-check notices the slow commits, logs them, and publishes them as a gossip tag.
//!
//! While the disk hangs, the node also stops accepting tasks that run a program (*commands*), because they need files
//! on that disk.
//!
//! `run` combines three checks. `NetworkCheck` looks at the links and at gossip. `SlownessCheck` looks at the store's
//! commit times, and at how late this loop's own timer fires, which reveals an overloaded process. On the leader,
//! `Unheard` looks for voters that do not respond.
//!
//! # Invariants
//!
//! * Durations are counted in checks, so a pause of this process raises no alarm about its disk or its peers.
//! * The tags of a healthy node never change, and the tags of a troubled node change at most once in [`PUBLISH_PAUSE`].
//! * An outage of the master changes only the tags of the voters, however many workers the cluster has.

mod network;
mod slowness;

use std::time::{Duration, Instant};

use tenure_actors::store::StoreHandle;
use tenure_actors::{StatusReader, Traces};
use tenure_membership::Membership;
use tenure_protocol::Profile;
use tenure_protocol::effects::Part;
use tenure_protocol::worker::Input;
use tenure_sdk::handler::exec;
use tokio::sync::watch;

use self::network::{NetworkCheck, Observation};
use self::slowness::SlownessCheck;
use crate::cluster::alarms::Alarms;
use crate::cluster::member_tags::name_in;
use crate::cluster::reach::WithoutGossip;
use crate::cluster::symptoms::{SlowDisk, Symptoms};
use crate::cluster::unheard_voters::Unheard;

/// The parts of a node that the check reads and writes.
pub(crate) struct SelfCheck {
    pub(crate) profile: Profile,
    /// Reads the node's status in consensus.
    pub(crate) probe: StatusReader,
    /// The current links of this node, and their recent faults.
    pub(crate) traces: Traces,
    pub(crate) store: StoreHandle,
    /// Passes an input to the node's worker.
    pub(crate) tell_worker: Box<dyn Fn(Input) + Send + Sync>,
    pub(crate) membership: Membership,
    /// The alarms of this node, through which the symptoms reach its gossip tags.
    pub(crate) alarms: watch::Sender<Alarms>,
    /// The linked nodes that gossip does not reach. Gossip cannot carry this finding, so only this node reports it.
    pub(crate) without_gossip: watch::Sender<WithoutGossip>,
}

impl SelfCheck {
    /// Checks at intervals, as long as the node runs.
    pub(crate) async fn run(self) {
        let (mut slowness, mut network) = (SlownessCheck::new(&self.profile), NetworkCheck::new(self.profile));
        let mut unheard = Unheard::default();
        let mut published_at: Option<Instant> = None;
        let mut stops_commands = false;
        let mut other_histories = Vec::new();
        loop {
            let due = Instant::now() + INTERVAL;
            tokio::time::sleep_until(due.into()).await;
            let lateness = due.elapsed();

            // Collect the symptoms of the network, the disk and the late timer.
            let Some(status) = self.probe.status().await else { return };
            let (view, links, troubles) = (self.membership.members(), self.traces.links(), self.traces.troubles());
            let (mut symptoms, without_gossip) =
                network.update(&Observation { status: &status, view: &view, links: &links, troubles: &troubles });
            let voters = unheard.check(&status, &view, &links);
            drop(view);
            self.alarms
                .send_if_modified(|known| std::mem::replace(&mut known.unheard_voters, voters) != known.unheard_voters);
            if troubles.other_histories != other_histories {
                other_histories = troubles.other_histories;
                self.membership
                    .set_other_histories(other_histories.iter().map(|it| (it.node, it.incarnation)).collect());
            }
            let (disk, late_ms) = slowness.update(self.store.commit_times(), lateness);
            // A node without the log (`Part::Outside`) delays no write, so its slowness is no symptom. Only a hanging
            // disk is, because commands need the disk.
            let has_log = status.part != Part::Outside;
            symptoms.disk = disk.filter(|disk| has_log || *disk == SlowDisk::Hangs);
            symptoms.late_ms = late_ms.filter(|_| has_log);

            if slowness.needs_probe() || (has_log && slowness.needs_commit()) {
                // The store is idle, and either has been for long or its last commit was slow. Only a new commit can
                // show the state of the disk, so `sign` causes an empty one. The next check sees its duration.
                drop(self.store.sign());
            }

            let stopped_commands_before = std::mem::replace(&mut stops_commands, slowness.stops_commands());
            if stops_commands != stopped_commands_before {
                // The worker stops offering these task types to the master. An empty list lifts that.
                let kinds = if stops_commands { vec![exec::KIND.to_owned()] } else { Vec::new() };
                (self.tell_worker)(Input::Withhold(kinds));
            }

            // Publish the findings. Changes of the symptoms are rate-limited, because gossip carries them.
            self.note_without_gossip(without_gossip);
            let published_symptoms = self.alarms.borrow().symptoms;
            if symptoms != published_symptoms && published_at.is_none_or(|at| at.elapsed() >= PUBLISH_PAUSE) {
                published_at = Some(Instant::now());
                self.alarms.send_modify(|alarms| alarms.symptoms = symptoms);
                self.log(published_symptoms, symptoms);
            }
        }
    }

    fn note_without_gossip(&self, nodes: WithoutGossip) {
        let first = nodes.first_key_value().map(|(node, addr)| (*node, *addr));
        let was_empty = self.without_gossip.send_replace(nodes).is_empty();
        if let Some((node, addr)) = first.filter(|_| was_empty) {
            let name = name_in(&self.membership.members(), node);
            tracing::warn!(%addr, "{name} is linked over TCP, but gossip over UDP does not reach it");
        }
    }

    /// Logs the beginning and the end of each symptom.
    fn log(&self, before: Symptoms, after: Symptoms) {
        let view = self.membership.members();
        // `in_words` has a fixed position for each symptom, with its description if it is present.
        let words = |symptoms: Symptoms| symptoms.in_words(&name_in(&view, view.me.node), |node| name_in(&view, node));
        for change in words(before).into_iter().zip(words(after)) {
            match change {
                (None, Some(begun)) => tracing::warn!("{begun}"),
                (Some(ended), None) => tracing::info!("resolved: {ended}"),
                _ => {}
            }
        }
    }
}

/// Returns the value to publish: the earlier value, unless the two differ by more than a factor of 1.5. A value that
/// followed every measurement would keep gossip busy.
fn with_hysteresis(earlier: Option<u32>, new: u32) -> u32 {
    let is_close = |earlier: &u32| u64::from(new.max(*earlier)) * 2 <= u64::from(new.min(*earlier)) * 3;
    earlier.filter(is_close).unwrap_or(new)
}

/// The pause between two checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// The shortest time between two changes of the published symptoms.
const PUBLISH_PAUSE: Duration = Duration::from_secs(3);
