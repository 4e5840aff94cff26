//! Benchmark of failovers in a broken network, with every node in a network namespace of its own.
//!
//! | figure | meaning |
//! |---|---|
//! | `killed`, `frozen`, `cut_off`, `deaf`, `mute` | time from the fault of the master to the next acknowledged write |
//! | `all_killed` | time from `kill -9` to all nodes, which are restarted immediately, to the next acknowledged write |
//! | `quorum_regained` | time from the end of a cut between all nodes to an acknowledged write through the former master |
//! | `lost_acks` | acknowledged writes that could not be read after an outage, a freeze or a cut, in all rounds |
//! | `minority_acks` | writes that a master without a quorum acknowledged during a freeze or cut, in all rounds |
//! | `healed` | time from the end of a freeze or cut (of a master or a follower) to an acknowledged write through that node |
//! | `healed_epochs` | new epochs after the end of a freeze or cut, in all rounds |
//! | `bridge`, `ring` | five nodes: two pairs connected by one node; a ring in which each node reaches only its two neighbours |
//! | `loss_N.rate_share` | writes per second while N percent of the packets between nodes are lost, in percent of the rate without loss |
//!
//! A `deaf` master receives no packets from other nodes, a `mute` master's packets are lost, and `cut_off` is both. The
//! clients run in the router's namespace. None of their packets is dropped, and they can ask any node.
//!
//! `measure` builds two networks in turn. With three nodes it runs `failovers`, `outages` and `losses`, and with five
//! nodes `partial_cuts`. The `Network` connects the namespaces through a router: `allow` takes a function that says for
//! each sender and receiver if packets pass, and `heal` lets all packets pass again. Nodes are identified by their
//! index.
//!
//! # Invariants
//!
//! * Every cut is undone and every namespace removed, also after an error or Ctrl-C.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::Role;
use tenure_cli::shell::exit::Exit;
use tenure_cli::shell::output::{Output, ms};
use tenure_cli::shell::signals::Interrupts;
use tenure_harness::Network;
use tenure_sdk::client::Client;
use tokio::task::JoinHandle;

use super::figure::{Figure, median_and_max};
use super::rig::Rig;

/// Measures all figures, with every fault `rounds` times. If the process was interrupted, returns its exit code
/// instead.
pub(super) fn measure(
    rounds: u32,
    interrupts: &mut Interrupts,
    output: &Output,
) -> Result<Result<Vec<Figure>, Exit>, Diagnostic> {
    let mut figures = Vec::new();
    let parts: [(u8, NetnsPart); 2] = [(3, NetnsPart::Three), (5, NetnsPart::Five)];
    for (nodes, part) in parts {
        match inside(nodes, interrupts, async |network| part.measure(network, rounds, output).await)? {
            Ok(more) => figures.extend(more),
            Err(exit) => return Ok(Err(exit)),
        }
    }
    Ok(Ok(figures))
}

/// Measures inside a new network for this many nodes. If the process was interrupted, returns its exit code instead.
pub(super) fn inside(
    nodes: u8,
    interrupts: &mut Interrupts,
    measure: impl AsyncFnOnce(&Arc<Network>) -> Result<Vec<Figure>, Diagnostic> + Send,
) -> Result<Result<Vec<Figure>, Exit>, Diagnostic> {
    let network = Arc::new(Network::new(nodes)?);
    // All threads of this runtime are created inside the network.
    network.inside(|| {
        let runtime = tokio::runtime::Runtime::new()
            .map_err(|error| Diagnostic::new(Code::Internal, format!("cannot start a runtime: {error}")))?;
        runtime.block_on(async {
            tokio::select! {
                figures = measure(&network) => figures.map(Ok),
                exit = interrupts.next() => Ok(Err(exit)),
            }
        })
    })?
}

/// A part of the benchmark that needs a cluster of its own.
#[derive(Clone, Copy)]
enum NetnsPart {
    Three,
    Five,
}

impl NetnsPart {
    async fn measure(self, network: &Arc<Network>, rounds: u32, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
        let mut network_cluster = NetworkCluster::start(network.clone(), self).await?;
        match self {
            Self::Three => {
                let mut totals = FaultTotals::default();
                let mut figures = failovers(&mut network_cluster, rounds, &mut totals, output).await?;
                figures.extend(outages(&mut network_cluster, rounds, &mut totals, output).await?);
                figures.extend(totals.figures());
                figures.extend(losses(&mut network_cluster, output).await?);
                Ok(figures)
            }
            Self::Five => partial_cuts(&mut network_cluster, output).await,
        }
    }
}

/// A cluster on a network.
struct NetworkCluster {
    /// The node processes and a client. `own` and `own_mut` return the processes, and `mend` restarts the killed nodes
    /// and waits until the cluster is complete and idle.
    rig: Rig,
    network: Arc<Network>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NetworkFault {
    Killed,
    Frozen,
    CutOff,
    Deaf,
    Mute,
    /// A follower is cut off instead of the master.
    Follower,
}

/// The cause of a lost quorum.
#[derive(Clone, Copy)]
enum Outage {
    AllKilled,
    QuorumLost,
}

/// The consequences of one fault.
#[derive(Default)]
struct FaultOutcome {
    /// Time until the next acknowledged write.
    gap: Duration,
    /// The number of writes that the affected node acknowledged while it had no quorum.
    minority_acks: usize,
    /// Time from the end of the freeze or cut, if there was one, to an acknowledged write through the node.
    healed: Option<Duration>,
    healed_epochs: u64,
    lost_acks: usize,
}

/// Numbers over all rounds of all faults.
#[derive(Default)]
struct FaultTotals {
    healed: Vec<Duration>,
    healed_epochs: u64,
    minority_acks: usize,
    lost_acks: usize,
}

impl FaultTotals {
    fn figures(&self) -> Vec<Figure> {
        let mut figures = Vec::from(median_and_max("failover.netns.healed", &self.healed));
        let counts = [
            ("healed_epochs", self.healed_epochs as f64),
            ("minority_acks", self.minority_acks as f64),
            ("lost_acks", self.lost_acks as f64),
        ];
        figures.extend(counts.map(|(name, count)| Figure::new(format!("failover.netns.{name}"), count, "")));
        figures
    }
}

/// Measures each fault of a single node `rounds` times, and adds its consequences to `totals`.
async fn failovers(
    network_cluster: &mut NetworkCluster,
    rounds: u32,
    totals: &mut FaultTotals,
    output: &Output,
) -> Result<Vec<Figure>, Diagnostic> {
    let mut figures = Vec::new();
    for (name, fault) in FAULTS {
        let mut gaps = Vec::new();
        for round in 1..=rounds {
            let outcome = network_cluster.inject(fault).await?;
            let epochs = outcome.healed_epochs;
            let healing_note = outcome.healed.map_or(String::new(), |duration| {
                format!(", writes again {:.0} ms after the end of the fault, {epochs} new epochs", ms(duration))
            });
            output.note(format!("{name} {round}/{rounds}: {:.0} ms{healing_note}", ms(outcome.gap)));
            gaps.push(outcome.gap);
            totals.healed.extend(outcome.healed);
            totals.minority_acks += outcome.minority_acks;
            totals.healed_epochs += outcome.healed_epochs;
            totals.lost_acks += outcome.lost_acks;
        }
        figures.extend(median_and_max(&format!("failover.netns.{name}"), &gaps));
    }
    Ok(figures)
}

/// Measures outages, in which no node can lead for a while: the time until the cluster works again, and the number of
/// lost writes.
async fn outages(
    network_cluster: &mut NetworkCluster,
    rounds: u32,
    totals: &mut FaultTotals,
    output: &Output,
) -> Result<Vec<Figure>, Diagnostic> {
    let mut figures = Vec::new();
    for (name, outage) in [("all_killed", Outage::AllKilled), ("quorum_regained", Outage::QuorumLost)] {
        let mut durations = Vec::new();
        for round in 1..=rounds {
            network_cluster.rig.mend().await?;
            let keys: Vec<String> = (0..KEYS).map(|number| format!("{KEY}/{name}/{round}/{number}")).collect();
            for key in &keys {
                network_cluster.rig.client.kv().put(key, "acknowledged").await?;
            }
            let duration = match outage {
                Outage::AllKilled => network_cluster.kill_all().await?,
                Outage::QuorumLost => network_cluster.lose_quorum(totals).await?,
            };
            output.note(format!("{name} {round}/{rounds}: {:.0} ms", ms(duration)));
            durations.push(duration);
            for key in &keys {
                totals.lost_acks += usize::from(network_cluster.rig.client.kv().get(key).await?.is_none());
            }
        }
        figures.extend(median_and_max(&format!("failover.netns.{name}"), &durations));
    }
    Ok(figures)
}

/// Measures cuts during which the master always reaches a majority. Clients should not notice them.
async fn partial_cuts(network_cluster: &mut NetworkCluster, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let mut figures = Vec::new();
    for name in ["bridge", "ring"] {
        let (mut gap, mut changes) = (Duration::ZERO, 0);
        for round in 1..=PARTIAL_ROUNDS {
            network_cluster.rig.mend().await?;
            let (master, epoch_before) = network_cluster.leader_and_epoch().await?;
            // For `bridge`, the master and one more node form one pair (`is_in_master_pair`), and only `bridge_node`
            // reaches both pairs.
            let bridge_node = (master + 1) % 5;
            let is_in_master_pair = |index| index == master || index == (master + 2) % 5;
            let cut_result = match name {
                "bridge" => network_cluster
                    .network
                    .allow(|a, b| a == bridge_node || b == bridge_node || is_in_master_pair(a) == is_in_master_pair(b)),
                _ => network_cluster.network.allow(|a, b| (a + 1) % 5 == b || (b + 1) % 5 == a),
            };
            cut_result?;
            let acks = write_repeatedly(&network_cluster.rig.client, 1, PARTIAL_LENGTH).await;
            let longest = acks.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(PARTIAL_LENGTH);
            let (_, epoch_after) = network_cluster.leader_and_epoch().await?;
            network_cluster.network.heal()?;
            output.note(format!("{name} {round}/{PARTIAL_ROUNDS}: longest gap {:.0} ms", ms(longest)));
            gap = gap.max(longest);
            changes = changes.max(epoch_after - epoch_before);
        }
        figures.push(Figure::new(format!("failover.netns.{name}.longest_gap"), ms(gap), "ms"));
        figures.push(Figure::new(format!("failover.netns.{name}.leader_changes"), changes as f64, ""));
    }
    Ok(figures)
}

/// Measures the rate of writes while some of the packets between the nodes are lost.
async fn losses(network_cluster: &mut NetworkCluster, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let mut figures = Vec::new();
    let mut lossless = f64::NAN;
    for percent in [0, 5, 10, 20] {
        network_cluster.rig.mend().await?;
        let (_, epoch_before) = network_cluster.leader_and_epoch().await?;
        network_cluster.network.lose(percent)?;
        let acks = write_repeatedly(&network_cluster.rig.client, LOSS_CONCURRENCY, LOSS_LENGTH).await;
        network_cluster.network.lose(0)?;
        let rate = acks.len() as f64 / LOSS_LENGTH.as_secs_f64();
        let (_, epoch_after) = network_cluster.leader_and_epoch().await?;
        output.note(format!(
            "{percent} % packet loss: {rate:.0} writes per second, {} leader changes",
            epoch_after - epoch_before
        ));
        if percent == 0 {
            lossless = rate;
            figures.push(Figure::new("failover.netns.loss_0.per_s", rate, "1/s"));
            continue;
        }
        let name = format!("failover.netns.loss_{percent}");
        figures.push(Figure::new(format!("{name}.rate_share"), 100.0 * rate / lossless, "%"));
        figures.push(Figure::new(format!("{name}.leader_changes"), (epoch_after - epoch_before) as f64, ""));
    }
    Ok(figures)
}

impl NetworkCluster {
    async fn start(network: Arc<Network>, part: NetnsPart) -> Result<Self, Diagnostic> {
        let nodes = if let NetnsPart::Three = part { 3 } else { 5 };
        Ok(Self { rig: Rig::on(network.clone(), nodes).await?, network })
    }

    /// Injects one fault, and measures the time until the next write. After a freeze or a cut, it then ends the fault,
    /// and checks the writes of a client that has used only the victim meanwhile.
    async fn inject(&mut self, fault: NetworkFault) -> Result<FaultOutcome, Diagnostic> {
        self.rig.mend().await?;
        let (master, _) = self.leader_and_epoch().await?;
        let count = self.rig.own()?.len();
        let victim = if fault == NetworkFault::Follower { (master + 1) % count } else { master };
        let single_node_client = SingleNodeClient::begin(self.rig.client_of(victim).await?).await?;
        let client = self.rig.client.clone();
        for _ in 0..3 {
            client.kv().put(KEY, "before").await?;
        }
        let begin = Instant::now();
        match fault {
            NetworkFault::Killed => self.rig.own_mut()?.kill(victim),
            NetworkFault::Frozen => self.rig.own_mut()?.pause(victim),
            NetworkFault::CutOff | NetworkFault::Follower => {
                self.network.allow(|from, to| from != victim && to != victim)?
            }
            NetworkFault::Deaf => self.network.allow(|_, to| to != victim)?,
            NetworkFault::Mute => self.network.allow(|from, _| from != victim)?,
        }
        let cut = Instant::now();
        client.kv().put(KEY, "after").await?;
        let mut outcome = FaultOutcome { gap: begin.elapsed(), ..FaultOutcome::default() };
        if fault == NetworkFault::Killed {
            single_node_client.end().await;
            return Ok(outcome);
        }
        tokio::time::sleep(FAULT_DURATION).await;
        let (_, epoch_before) = self.leader_and_epoch().await?;
        let heal = Instant::now();
        match fault {
            NetworkFault::Frozen => self.rig.own_mut()?.resume(victim),
            _ => self.network.heal()?,
        }
        outcome.healed = Some(single_node_client.first_ack_after(heal).await?);
        let acks = single_node_client.end().await;
        // A write that both began and was acknowledged while the victim was isolated cannot have reached a quorum.
        outcome.minority_acks = acks.iter().filter(|ack| ack.begin >= cut && ack.end <= heal).count();
        self.rig.mend().await?;
        let (_, epoch_after) = self.leader_and_epoch().await?;
        outcome.healed_epochs = epoch_after - epoch_before;
        // The client has written increasing numbers. If the key holds less than the last acknowledged number, a write
        // was lost.
        let last = acks.last().map_or(0, |ack| ack.number);
        let found = client.kv().get(SINGLE_NODE_KEY).await?;
        let found = found.and_then(|found| std::str::from_utf8(&found.value).ok()?.parse::<u64>().ok());
        outcome.lost_acks = usize::from(found < Some(last));
        Ok(outcome)
    }

    /// Kills all nodes and restarts them. Returns the time until the next acknowledged write.
    async fn kill_all(&mut self) -> Result<Duration, Diagnostic> {
        let client = self.rig.client.clone();
        let processes = self.rig.own_mut()?;
        let begin = Instant::now();
        processes.kill_all();
        for index in 0..processes.len() {
            processes.restart(index)?;
        }
        client.kv().put(KEY, "after").await?;
        Ok(begin.elapsed())
    }

    /// Cuts every node off from every other for a while. Returns the time from the end of the cut to the first
    /// acknowledged write through the former master.
    async fn lose_quorum(&mut self, totals: &mut FaultTotals) -> Result<Duration, Diagnostic> {
        let (master, _) = self.leader_and_epoch().await?;
        let single_node_client = SingleNodeClient::begin(self.rig.client_of(master).await?).await?;
        self.network.allow(|_, _| false)?;
        let cut = Instant::now();
        tokio::time::sleep(FAULT_DURATION).await;
        let heal = Instant::now();
        self.network.heal()?;
        let duration = single_node_client.first_ack_after(heal).await?;
        let acks = single_node_client.end().await;
        totals.minority_acks += acks.iter().filter(|ack| ack.begin >= cut && ack.end <= heal).count();
        Ok(duration)
    }

    /// Returns the index of the leader and its epoch. If several nodes report to be the leader, the one with the
    /// highest epoch counts.
    async fn leader_and_epoch(&self) -> Result<(usize, u64), Diagnostic> {
        let processes = self.rig.own()?;
        let begin = Instant::now();
        while begin.elapsed() < TIMEOUT {
            let mut found = None;
            for index in 0..processes.len() {
                let Some(status) = processes.status(index).await else { continue };
                if status.role == Role::Leader && found.is_none_or(|(_, highest)| status.epoch > highest) {
                    found = Some((index, status.epoch));
                }
            }
            if let Some(found) = found {
                return Ok(found);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(Diagnostic::new(Code::NoQuorum, format!("no master within {} s", TIMEOUT.as_secs())))
    }
}

/// A client that knows only one node, and writes a greater number to it repeatedly.
struct SingleNodeClient {
    acks: tokio::sync::watch::Receiver<Vec<Ack>>,
    should_stop: Arc<AtomicBool>,
    writer: JoinHandle<()>,
}

/// A write that was acknowledged.
#[derive(Clone, Copy)]
struct Ack {
    number: u64,
    begin: Instant,
    end: Instant,
}

impl SingleNodeClient {
    /// Starts the client, and waits until it has its session.
    async fn begin(client: Client) -> Result<Self, Diagnostic> {
        client.kv().put(SINGLE_NODE_KEY, "0").await?;
        let client = client.timeout(REQUEST_TIMEOUT);
        let (sender, acks) = tokio::sync::watch::channel(Vec::new());
        let should_stop = Arc::new(AtomicBool::new(false));
        let stop_flag = should_stop.clone();
        let writer = tokio::spawn(async move {
            for number in (1..).take_while(|_| !stop_flag.load(Ordering::Relaxed)) {
                let begin = Instant::now();
                match client.kv().put(SINGLE_NODE_KEY, number.to_string()).await {
                    Ok(_) => sender.send_modify(|acks| acks.push(Ack { number, begin, end: Instant::now() })),
                    Err(error) => tracing::debug!(%error, "the lonely client"),
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        Ok(Self { acks, should_stop, writer })
    }

    /// Returns the time from `from` until the first write was acknowledged that had begun after `from`.
    async fn first_ack_after(&self, from: Instant) -> Result<Duration, Diagnostic> {
        let mut acks = self.acks.clone();
        let has_later_ack = |acks: &Vec<Ack>| acks.iter().any(|ack| ack.begin >= from);
        let timed_out = || {
            Diagnostic::new(
                Code::Timeout,
                format!("no write succeeded within {} s after the end of the fault", TIMEOUT.as_secs()),
            )
        };
        let acks = tokio::time::timeout(TIMEOUT, acks.wait_for(has_later_ack)).await.map_err(|_| timed_out())?;
        let first = acks.map_err(|_| timed_out())?.iter().find(|ack| ack.begin >= from).map(|ack| ack.end - from);
        first.ok_or_else(timed_out)
    }

    /// Ends the client, and returns the acknowledged writes.
    async fn end(self) -> Vec<Ack> {
        self.should_stop.store(true, Ordering::Relaxed);
        // The writer ends on its own. A panic in it would be a defect of this benchmark, and shows as missing
        // acknowledgements.
        let _ = self.writer.await;
        self.acks.borrow().clone()
    }
}

/// Writes repeatedly, with `concurrency` writes at a time. Returns the time of the start and of each acknowledgement,
/// in order.
async fn write_repeatedly(client: &Client, concurrency: usize, length: Duration) -> Vec<Instant> {
    let begin = Instant::now();
    let loops = (0..concurrency).map(|index| async move {
        let (kv, key) = (client.kv(), format!("{KEY}/{index}"));
        let mut acks = Vec::new();
        while begin.elapsed() < length {
            // A write that fails is a gap, and is visible as one.
            if kv.put(key.as_str(), VALUE).await.is_ok() {
                acks.push(Instant::now());
            }
        }
        acks
    });
    let mut acks: Vec<Instant> = futures_util::future::join_all(loops).await.into_iter().flatten().collect();
    acks.push(begin);
    acks.sort_unstable();
    acks
}

const FAULTS: [(&str, NetworkFault); 6] = [
    ("killed", NetworkFault::Killed),
    ("frozen", NetworkFault::Frozen),
    ("cut_off", NetworkFault::CutOff),
    ("deaf", NetworkFault::Deaf),
    ("mute", NetworkFault::Mute),
    ("follower_cut_off", NetworkFault::Follower),
];

/// Duration of a freeze or cut after the other nodes have continued. Gossip has noticed it by then.
const FAULT_DURATION: Duration = Duration::from_secs(3);

/// Number of keys that are written before an outage and read after it.
const KEYS: u32 = 30;

/// The number of rounds for `bridge` and `ring`, and the length of each.
const PARTIAL_ROUNDS: u32 = 3;

const PARTIAL_LENGTH: Duration = Duration::from_secs(5);

/// The length of the measurement for one rate of packet loss, and the number of concurrent writes in it.
const LOSS_LENGTH: Duration = Duration::from_secs(20);

const LOSS_CONCURRENCY: usize = 16;

/// Time for which a client of a single node waits for one response.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(250);

const TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

const KEY: &str = "bench/netns";

const SINGLE_NODE_KEY: &str = "bench/lonely";

/// The size of a small record.
const VALUE: &[u8] = &[b'v'; 256];
