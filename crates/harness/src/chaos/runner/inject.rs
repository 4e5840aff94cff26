//! The faults of a schedule, each from its injection until the cluster has recovered.
//!
//! A long pause or partition reaches its [situations](Situation) only if it meets a suitable moment, so it arranges that
//! moment: a pause waits until its victim is at work, and a partition begins with lost responses. Before either ends,
//! the victims forget the changes that their watches have missed.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use tenure_api::diagnostic::Diagnostic;
use tenure_platform::switches::Switch;

use super::{Runner, is_leader};
use crate::ProxyState;
use crate::chaos::observer::BriefWork;
use crate::chaos::schedule::{Random, Round};
use crate::chaos::{Event, Fault, Held, Holder, Situation, Target, pairs_across};

impl<T: Target> Runner<'_, T> {
    /// Injects the fault of a round, undoes it, and waits until the cluster has recovered. `holders` are those from
    /// which the victims were chosen.
    pub(super) async fn inject(&mut self, round: &Round, holders: &[Holder]) -> Result<(), Diagnostic> {
        // The victims were drawn without regard to which nodes vote.
        let mut fitted = round.clone();
        fitted.fit_to(&self.target.voters().await);
        let round = &fitted;
        let (victims, mut random) = (&round.victims[..], Random(round.seed));
        let mut leaders = holders.to_vec();
        leaders.retain(|holder| is_leader(holder) && holder.node.is_some_and(|node| victims.contains(&node)));

        self.target.timeline().begin_fault(round);
        match round.fault {
            Fault::Kill | Fault::KillAll | Fault::KillMajority => {
                self.target.kill(victims);
                self.target.wait(round.duration).await?;
            }
            Fault::Shutdown => {
                self.target.shutdown(victims[0]).await?;
                self.target.wait(round.duration).await?;
            }
            Fault::Pause if round.is_long() => self.pause_at_work(round, leaders, &mut random).await?,
            Fault::Pause => self.freeze(victims[0], round.duration).await?,
            Fault::Slow => {
                let mut left = round.duration;
                while !left.is_zero() {
                    let frozen = random.within(&THROTTLED);
                    self.freeze(victims[0], frozen).await?;
                    self.target.wait(BURST).await?;
                    left = left.saturating_sub(frozen + BURST);
                }
            }
            Fault::Partition | Fault::PartitionedRestart => self.partition(round, &leaders).await?,
            Fault::ProxyStall => self.disturb_proxies(round, ProxyState::Stalled).await?,
            Fault::ProxyDelay => self.disturb_proxies(round, ProxyState::Delayed(random.within(&DELAY))).await?,
            Fault::ProxyReset => self.disturb_proxies(round, ProxyState::Resetting).await?,
            Fault::ProxyRefuse => {
                self.disturb_proxies(round, ProxyState::Refusing).await?;
                if self.target.unused_proxy().is_none() {
                    self.target.timeline().note_situation(Situation::RefusedConnections);
                }
            }
        }
        // The calls that a restarted copy serves do not belong to the fault.
        self.target.timeline().undo_fault(round);
        if round.fault.restarts() && round.fault != Fault::PartitionedRestart {
            self.target.start(victims).await?;
        }
        self.target.settle().await?;
        self.target.timeline().end_fault();
        Ok(())
    }

    /// Pauses a node for a time. It resumes the node even after an error, because a workload may be blocked in a call
    /// to it.
    async fn freeze(&mut self, node: usize, duration: Duration) -> Result<(), Diagnostic> {
        self.target.pause(node);
        let waited = self.target.wait(duration).await;
        self.target.resume(node);
        waited
    }

    /// Pauses a node in the middle of its work, until it has lost its grants.
    ///
    /// The cluster cannot see whether a leader is working or idle. So the node's proxies first slow it down, which
    /// makes it spend most of its time between two steps of its work, and then keep its next request or response until
    /// the pause ends.
    async fn pause_at_work(
        &mut self,
        round: &Round,
        leaders: Vec<Holder>,
        random: &mut Random,
    ) -> Result<(), Diagnostic> {
        let victim = round.victims[0];
        let proxies =
            self.target.has_proxies().then(|| self.target.set_proxies(victim, ProxyState::Delayed(WORK_DELAY)));
        let pause = async {
            if proxies.is_some() {
                self.target.wait(LEAD).await?;
                self.target.set_proxies(victim, ProxyState::Stalled);
                self.target.wait(2 * WORK_DELAY).await?;
            }
            let grants = self.freeze_with_grants(victim, random).await?.unwrap_or(leaders);
            self.target.wait(round.duration).await?;
            for lost in self.prepare_return(round, &grants).await {
                let situation = if lost.held == Held::Task { Situation::LostLease } else { Situation::PausedHolder };
                self.target.timeline().note_situation(situation);
            }
            Ok::<_, Diagnostic>(())
        };
        let outcome = pause.await;
        if let Some(state) = proxies {
            self.target.set_proxies(victim, state);
        }
        self.target.resume(victim);
        outcome
    }

    /// Freezes a node while it does each kind of brief work that it was seen with, or at least one. Returns its grants,
    /// unless the cluster does not respond.
    ///
    /// The work may end before the node is frozen. So the holders are read afterwards, and after a miss, the node
    /// continues for a moment and is frozen again. A grant that is made to the frozen node does not count.
    async fn freeze_with_grants(
        &mut self,
        node: usize,
        random: &mut Random,
    ) -> Result<Option<Vec<Holder>>, Diagnostic> {
        let (wanted, began, mut tries) = (self.observer.brief_work(node), Instant::now(), 0);
        loop {
            let revision = self.target.revision().await;
            self.target.pause(node);
            let Ok(revision) = revision else { return Ok(None) };
            let Ok(mut grants) = self.read_holders().await else { return Ok(None) };
            grants.retain(|holder| holder.node == Some(node) && holder.fence.0 <= revision.0);

            tries += 1;
            let found = BTreeSet::from_iter(grants.iter().filter_map(BriefWork::of));
            let has_used = |share: u32| tries >= FREEZE_TRIES / share || began.elapsed() >= FREEZE_TIME / share;
            if found.is_superset(&wanted) || (!found.is_empty() && has_used(2)) || has_used(1) {
                return Ok(Some(grants));
            }
            self.target.resume(node);
            self.target.wait(random.within(&BETWEEN_TRIES)).await?;
        }
    }

    async fn partition(&mut self, round: &Round, leaders: &[Holder]) -> Result<(), Diagnostic> {
        // For a moment, the victims' writes still take effect, but their responses are lost already.
        let switches = Vec::from_iter(round.victims.iter().map(|&node| self.target.switches(node)));
        if round.is_long() {
            for switches in &switches {
                switches.clear(Switch::WriteWaited);
                switches.set(Switch::HoldResponses, 1);
            }
            self.target.wait(LEAD).await?;
        }
        // Only the links that this round cuts are restored. The test's own partitions stay.
        let mut own_cuts = Vec::new();
        for pair in pairs_across(&[&round.victims, &round.others]) {
            if !self.target.set_cut(pair, true)? {
                own_cuts.push(pair);
            }
        }
        let outcome = match round.fault {
            Fault::PartitionedRestart => self.restart_halfway(round).await,
            _ => self.target.wait(round.duration).await,
        };
        if outcome.is_ok() && round.fault == Fault::Partition && round.is_long() {
            self.prepare_return(round, leaders).await;
        }
        for switches in &switches {
            switches.clear(Switch::HoldResponses);
        }
        own_cuts.into_iter().try_for_each(|pair| self.target.set_cut(pair, false).map(drop))?;
        outcome
    }

    /// Kills and restarts a node in the middle of its partition, when its writes wait and have not timed out yet.
    async fn restart_halfway(&mut self, round: &Round) -> Result<(), Diagnostic> {
        self.target.wait(round.duration / 2).await?;
        self.target.kill(&round.victims);
        let switches = self.target.switches(round.victims[0]);
        // A single try may have timed out, but the copy has not lived to see its request fail.
        switches.clear(Switch::ResponseLost);
        if switches.clear(Switch::WriteWaited) {
            self.target.timeline().note_situation(Situation::CrashWithWrites);
        }
        let killed = Instant::now();
        self.target.start(&round.victims).await?;
        self.target.wait((round.duration / 2).saturating_sub(killed.elapsed())).await
    }

    /// Makes the victims of a long pause or partition forget the changes that they have missed, and returns the
    /// `grants` that they have lost. Warns if one has outlasted the fault, for example because a slow election of
    /// a master has delayed the expiry of all sessions.
    async fn prepare_return(&mut self, round: &Round, grants: &[Holder]) -> Vec<Holder> {
        // Nothing changes or expires while the other nodes have no majority.
        if round.others.len() <= round.victims.len() {
            return Vec::new();
        }
        let holders = self.read_holders().await;
        if let Ok(revision) = self.target.revision().await {
            round.victims.iter().for_each(|&node| self.target.switches(node).set(Switch::ForgetChanges, revision.0));
        }
        let warn = |message: String| self.target.timeline().record(Event::Warning, &message);
        let holders = match holders {
            Ok(holders) => holders,
            Err(_) if grants.is_empty() => return Vec::new(),
            Err(error) => {
                warn(format!("cannot tell whether the fault `{round}` has caused a failover: {error}"));
                return Vec::new();
            }
        };
        let is_kept = |grant: &Holder| holders.iter().any(|holder| holder.fence == grant.fence);
        if grants.iter().any(|grant| grant.ttl <= round.duration && is_kept(grant)) {
            warn(format!("a holder has kept its role throughout the fault `{round}`, so its failover was not tested"));
        }
        grants.iter().filter(|grant| !is_kept(grant)).cloned().collect()
    }

    async fn disturb_proxies(&mut self, round: &Round, state: ProxyState) -> Result<(), Diagnostic> {
        let before = Vec::from_iter(round.victims.iter().map(|&node| (node, self.target.set_proxies(node, state))));
        let waited = self.target.wait(round.duration).await;
        for (node, state) in before {
            self.target.set_proxies(node, state);
        }
        waited
    }
}

/// The time before a long partition in which responses are lost, and before a long pause in which proxies are slow.
const LEAD: Duration = Duration::from_secs(1);

/// The delay of the proxies of a node that is about to be paused, in each direction.
const WORK_DELAY: Duration = Duration::from_millis(100);

/// The number of times that a node is frozen to catch it at work, and the time that this may take.
const FREEZE_TRIES: u32 = 50;
const FREEZE_TIME: Duration = Duration::from_secs(4);

/// The time between two tries. It varies, so that they do not keep step with a periodic workload.
const BETWEEN_TRIES: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_millis(60);

/// A slow node alternates between being frozen and running for a short burst. Linux throttles a container in the same
/// way.
const THROTTLED: RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_millis(300);
const BURST: Duration = Duration::from_millis(10);

/// The delay of a proxy in each direction.
const DELAY: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_millis(600);
