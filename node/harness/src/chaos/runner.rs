//! The runner: the loop that injects the faults of a schedule into a test cluster.
//!
//! Each *round* has a period without faults (the *calm*), one fault, and the recovery from it. For example, a round
//! waits, freezes the holder of a lock until its session has expired, resumes it, and waits until all nodes work again.
//! The runner uses the same operations that a test can call by hand.
//!
//! The schedule divides the nodes at random into the round's `victims`, which its fault hits, and its `others`. `run`
//! loops over the rounds, and `inject_fault` carries one out and writes it to the *timeline*, the record of all faults.
//!
//! # Aimed rounds
//!
//! Random victims alone test little. If three nodes run a program that elects a leader, a random pause usually hits a
//! node that only waits. So a round may have an *aim*, and `inject_aimed_fault` then replaces a victim with the node of
//! a *holder*: a process that holds a lock, a leadership, a singleton or a shard.
//!
//! * `Aim::OneHolder` hits one holder.
//! * `Aim::EveryLeader` repeats the fault until it has hit each *leader*. In this file, that is any holder that has
//!   kept the same lock, leadership or singleton throughout the calm. It is unrelated to the leader in consensus.
//!
//! A holder's `role` is the fencing token of such a grant, and is `None` for a shard. So the runner reads the holders
//! twice and compares their roles: a role that appears both times has lasted, and one that has vanished was lost or
//! released. A holder's node may be unknown, for example because its process was killed.
//!
//! A schedule begins with two rounds against every leader: a pause (the *opening pause*) and a shutdown. Each has one
//! more part. The opening pause also hits a node that holds locks only briefly (`pause_brief_holder`), and the shutdown
//! also hits a node that leads nothing (`shut_down_follower`).
//!
//! Each node runs one *copy* of the program under test. A *proxy* is a TCP relay between a copy and a service such as
//! its database, and can stall, delay or reset connections.
//!
//! # Invariants
//!
//! * A round undoes only its own fault. Nodes that the test has stopped or paused take no part, and its partitions
//!   stay.
//! * A fault enters the timeline before it begins.
//! * A long fault outlasts the session of the holder at which it aims, or the timeline gets a warning.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use api::diagnostic::{Code, Diagnostic};
use protocol::{Fence, Profile};
use sdk::error::Error;

use super::schedule::{Aim, Random, Round};
use super::{Chaos, Event, Fault, Holder, InjectedFault, REQUIREMENTS, Timeline, names, pairs_across};
use crate::ProxyState;

/// A test cluster. Each operation does the same as the test cluster's public method of that name, but adds no note to
/// the timeline.
#[expect(async_fn_in_trait, reason = "a schedule runs on one thread, so its futures need not be `Send`")]
#[expect(clippy::missing_errors_doc, reason = "every error ends the schedule, and fails the test")]
pub trait Target {
    /// Returns the record of the faults.
    fn timeline(&self) -> &Timeline;

    /// Returns the timing profile of the nodes.
    fn profile(&self) -> Profile;

    /// Returns the nodes that are neither stopped nor paused.
    fn running(&self) -> Vec<usize>;

    /// Returns the nodes that vote, including the stopped ones. The list is empty if they are not known.
    async fn voters(&self) -> Vec<usize>;

    /// Returns the holders of the cluster's locks, leaderships and shards.
    async fn holders(&self) -> Result<Vec<Holder>, Error>;

    /// Kills these nodes together.
    fn kill(&mut self, nodes: &[usize]);

    /// Shuts a node down gracefully.
    async fn shutdown(&mut self, node: usize) -> Result<(), Diagnostic>;

    /// Starts these stopped nodes, without waiting until they are ready.
    async fn start(&mut self, nodes: &[usize]) -> Result<(), Diagnostic>;

    /// Freezes a node.
    fn pause(&mut self, node: usize);

    /// Lets a frozen node continue.
    fn resume(&mut self, node: usize);

    /// Interrupts or restores the link between two nodes. Returns true if it was interrupted before.
    fn set_cut(&mut self, pair: (usize, usize), is_cut: bool) -> Result<bool, Diagnostic>;

    /// Returns true if the nodes have proxies.
    fn has_proxies(&self) -> bool {
        false
    }

    /// Returns the environment variable of a proxy to which no node has ever connected.
    fn unused_proxy(&self) -> Option<String> {
        None
    }

    /// Sets the state of a node's proxies, and returns their previous state.
    fn set_proxies(&mut self, _node: usize, _state: ProxyState) -> ProxyState {
        ProxyState::Open
    }

    /// Lets time pass. Meanwhile, restarts the processes that exit because of a fault, and fails for any other exit.
    async fn wait(&mut self, duration: Duration) -> Result<(), Diagnostic>;

    /// Waits until the running nodes work, as far as the remaining faults allow.
    async fn settle(&mut self) -> Result<(), Diagnostic>;

    /// Watches the processes after the last round, until a fault can excuse none of their exits. A process that a crash
    /// has broken may exit only some time after its start.
    async fn await_probation(&mut self) -> Result<(), Diagnostic> {
        Ok(())
    }
}

/// Injects all rounds of a schedule, and returns when the cluster has recovered from the last one. `extra_calm` is
/// added to the time before each fault.
///
/// # Errors
///
/// If no fault is possible, if a process exits without a reason, if the cluster does not recover, or if the faults of a
/// proxy have met no connection.
pub async fn run(target: &mut impl Target, chaos: &Chaos, extra_calm: Duration) -> Result<(), Diagnostic> {
    let mut schedule = chaos.schedule(target.running(), target.profile(), target.has_proxies());
    schedule.extra_calm = extra_calm;
    if schedule.is_empty() {
        let why = format!("the schedule can inject none of its faults: {:?}", chaos.faults);
        return Err(Diagnostic::new(Code::Usage, why).hint(REQUIREMENTS));
    }
    target.timeline().begin_schedule(schedule.seed);
    if let Some(message) = chaos.explain_impossible(&*target) {
        // Some of the requested faults are impossible in this cluster.
        // That deserves no warning if the test has asked for all faults, which means all possible ones.
        let event = if chaos.faults == Fault::ALL { Event::Note } else { Event::Warning };
        target.timeline().record(event, &message);
    }
    target.settle().await?;
    target.wait(WARM_UP).await?;

    // The first rounds pause and shut down every leader. A program that starts slowly has no leader yet at that time,
    // so such a round is kept in `missed`, and repeated as soon as a holder exists.
    let mut missed: Vec<Round> = Vec::new();
    for round in schedule {
        if round.aim == Aim::None {
            calm_down(target, round.calm).await?;
            inject_fault(target, &round).await?;
        } else if !inject_aimed_fault(target, round.clone()).await? && round.aim == Aim::EveryLeader {
            missed.push(round);
        }
        while !missed.is_empty() && !read_holders(target, &missed[0]).await.is_empty() {
            inject_aimed_fault(target, missed.remove(0)).await?;
        }
    }

    if !missed.is_empty() {
        target.timeline().note("no holder of a lock or a leadership was seen, so the faults have hit random nodes");
    }
    // The last victim may exit a moment after its fault has ended.
    calm_down(target, AFTERMATH).await?;
    target.await_probation().await?;
    check_proxies(target, chaos)
}

/// Fails if the schedule has disturbed a proxy that the program does not use.
fn check_proxies(target: &impl Target, chaos: &Chaos) -> Result<(), Diagnostic> {
    let needs_proxy = |fault: &Fault| matches!(fault, Fault::ProxyStall | Fault::ProxyDelay | Fault::ProxyReset);
    match target.unused_proxy() {
        Some(variable) if chaos.faults.iter().any(needs_proxy) => {
            let why = format!("no copy has connected to the proxy in {variable}, so its faults have tested nothing");
            Err(Diagnostic::new(Code::Usage, why).hint("check that the program reads this environment variable"))
        }
        _ => Ok(()),
    }
}

/// Runs a round against a holder, or against each leader in turn. Returns false if there was no holder.
///
/// A leader is a holder that has kept a lock, a leadership or a singleton throughout the calm before the round. If its
/// node is not known, the fault tries the nodes in turn until that leader has lost its role.
///
/// For example, nodes 0 and 2 each lead an election, and the round pauses every leader. The loop pauses node 0, lets
/// the cluster calm down, finds that node 2 still has its role, and pauses it, too. No original leader is left then.
async fn inject_aimed_fault(target: &mut impl Target, mut round: Round) -> Result<bool, Diagnostic> {
    let aims_at_every_leader = round.aim == Aim::EveryLeader;

    // Find the holders to hit, after the grants of killed processes have passed to living ones. If some of the holders
    // are leaders, only those count.
    await_successors(target, &round).await?;
    let roles_before_calm = roles(&read_holders(target, &round).await);
    calm_down(target, round.calm).await?;
    let mut holders = read_holders(target, &round).await;
    // The roles that are in both sets have lasted throughout the calm.
    let leader_roles = &roles_before_calm & &roles(&holders);
    let has_holder = !holders.is_empty();
    let is_leader = |holder: &Holder| holder.role.is_some_and(|role| leader_roles.contains(&role));
    if holders.iter().any(is_leader) {
        holders.retain(is_leader);
    }

    // If the opening pause finds no leader, catching a node with a brief lock is all that it can do.
    let is_opening_pause = aims_at_every_leader && round.fault == Fault::Pause;
    if is_opening_pause && leader_roles.is_empty() && pause_brief_holders(target, round.clone()).await? {
        return Ok(true);
    }

    // Each iteration injects the fault once. `untried` has the nodes at which it has not aimed yet: first the victims
    // that the schedule has drawn, and then all other nodes.
    let mut untried = [&round.victims[..], &round.others].concat();
    while let Some(&next_untried) = untried.first() {
        let hosts_holder = |node: &usize| holders.iter().any(|holder| holder.node == Some(*node));
        let holder_node = untried.iter().copied().find(hosts_holder);
        // If no holder is on a known node, a round against every leader tries the next node. Any other round keeps the
        // victims that were drawn.
        if let Some(victim) = holder_node.or(aims_at_every_leader.then_some(next_untried)) {
            untried.retain(|node| *node != victim);
            // `aim_at` swaps the node with a drawn victim. If the fault kills a majority, it makes the node a survivor
            // instead, because that is the harder case: the node must notice without help that it has lost its locks.
            round.aim_at(victim);
        }

        // The fault must outlast the sessions of the holders on that node, and of the holders whose node is unknown.
        let aimed_at = Vec::from_iter(holders.iter().copied().filter(|it| it.node.is_none() || it.node == holder_node));
        let extended_round = outlast_sessions(target, round.clone(), &aimed_at);
        inject_fault(target, &extended_round).await?;
        warn_if_role_is_kept(target, &extended_round, &aimed_at).await;

        if !aims_at_every_leader || leader_roles.is_empty() {
            break;
        }
        calm_down(target, round.calm).await?;
        holders = read_holders(target, &round).await;
        // Continue while some leader still has its role, and may be on a node that was not hit.
        holders.retain(|holder| is_leader(holder) && holder.node.is_none_or(|node| untried.contains(&node)));
        if holders.is_empty() {
            break;
        }
    }

    // After the leaders, the opening pause also hits a node with brief locks. The other round against every leader, a
    // shutdown, also hits a node without a role.
    if aims_at_every_leader && !leader_roles.is_empty() {
        if is_opening_pause {
            pause_brief_holders(target, round).await?;
        } else {
            shut_down_follower(target, round).await?;
        }
    }
    Ok(has_holder)
}

/// Returns the round, extended by the time by which the longest session of these holders exceeds the default session.
/// Warns if the fault is still shorter than that session. Only the faults that are meant to outlast a session change.
fn outlast_sessions(target: &impl Target, mut round: Round, holders: &[Holder]) -> Round {
    if !matches!(round.fault, Fault::Pause | Fault::Partition | Fault::KillMajority | Fault::PartitionedRestart) {
        return round;
    }
    let ttl = holders.iter().map(|holder| holder.ttl).max().unwrap_or_default();
    if !round.has_fixed_duration {
        round.duration += ttl.min(TTL_MAX).saturating_sub(target.profile().application_session());
    }
    if round.duration < ttl {
        let advice = match round.has_fixed_duration {
            true => "set a longer `fault_duration`, or none".to_owned(),
            false => format!("use a TTL of at most {} s in this test", TTL_MAX.as_secs()),
        };
        let why = format!("is shorter than a holder's session, whose TTL is {:.1} s", ttl.as_secs_f64());
        let message = format!("the fault `{round}` {why}, so it may test no failover; {advice}");
        target.timeline().record(Event::Warning, &message);
    }
    round
}

/// Warns if one of these holders still has its role, although a pause or a partition of its node has lasted for longer
/// than its session. For example, a slow election of a master delays the expiry of all sessions.
async fn warn_if_role_is_kept(target: &impl Target, round: &Round, holders: &[Holder]) {
    let should_lose = |holder: &Holder| holder.node.is_some() && holder.ttl <= round.duration;
    let due_to_end = roles(&Vec::from_iter(holders.iter().copied().filter(should_lose)));
    // No session expires while the other nodes have no majority.
    let has_majority = round.others.len() > round.victims.len();
    if due_to_end.is_empty() || !has_majority || !matches!(round.fault, Fault::Pause | Fault::Partition) {
        return;
    }
    let message = match target.holders().await {
        Ok(found) if roles(&found).is_disjoint(&due_to_end) => return,
        Ok(_) => format!("a holder has kept its role throughout the fault `{round}`, so its failover was not tested"),
        Err(error) => format!("cannot tell whether the fault `{round}` has caused a failover: {error}"),
    };
    target.timeline().record(Event::Warning, &message);
}

/// Shuts down a node that has no role, if there is one. A program may hang at SIGTERM only while it waits for a
/// leadership.
async fn shut_down_follower(target: &mut impl Target, mut round: Round) -> Result<(), Diagnostic> {
    let holders = read_holders(target, &round).await;
    let has_no_role = |node: &usize| holders.iter().all(|holder| holder.role.is_none() || holder.node != Some(*node));
    let Some(follower) = round.others.iter().chain(&round.victims).copied().find(has_no_role) else { return Ok(()) };
    round.aim_at(follower);
    inject_fault(target, &round).await
}

/// Twice pauses a node that takes brief locks, such as one for each request. Returns false if no such node was seen.
///
/// A single pause too often catches the node just before or after the work that its lock protects.
async fn pause_brief_holders(target: &mut impl Target, round: Round) -> Result<bool, Diagnostic> {
    let has_paused = pause_brief_holder(target, round.clone()).await?;
    if has_paused {
        calm_down(target, round.calm).await?;
        pause_brief_holder(target, round).await?;
    }
    Ok(has_paused)
}

/// Pauses a node while it holds a brief lock. Returns false if no node was seen with one.
///
/// The lock may be released before a pause begins. So the holders are read while the node is frozen, and after a miss,
/// the node continues for a moment and is frozen again. All tries are one fault in the timeline.
async fn pause_brief_holder(target: &mut impl Target, mut round: Round) -> Result<bool, Diagnostic> {
    // Read the holders repeatedly, to see which locks come and go. `latest` ends up with the last sample, and `seen`
    // with all earlier ones.
    let (mut random, mut seen, mut latest) = (Random(round.seed), Vec::new(), Vec::new());
    for _ in 0..SAMPLES {
        seen.append(&mut latest);
        target.wait(random.within(&BETWEEN_TRIES)).await?;
        let Ok(sample) = target.holders().await else { return Ok(false) };
        latest = sample;
    }

    // Every grant has its own fencing token. So a lock counts as brief if its token is not in the last sample: it was
    // released before that sample, or is taken after it. The victim is the node that was last seen with such a lock.
    let lasting = roles(&latest);
    let node_if_brief = |holder: &Holder| holder.node.filter(|_| holder.role.is_some_and(|it| !lasting.contains(&it)));
    let Some(victim) = seen.iter().rev().filter_map(node_if_brief).find(|node| round.includes(*node)) else {
        return Ok(false);
    };
    round.aim_at(victim);
    seen.retain(|holder| node_if_brief(holder) == Some(victim));
    let round = outlast_sessions(target, round, &seen);

    // Freeze the node again and again, until it is caught with a lock. It is frozen whenever the loop ends.
    target.timeline().begin_fault(&round);
    let mut tries = 0;
    let outcome = loop {
        tries += 1;
        target.pause(victim);
        match target.holders().await {
            Ok(found) if found.iter().any(|holder| node_if_brief(holder) == Some(victim)) => break "holds a lock",
            Ok(_) if tries < PAUSE_TRIES => target.resume(victim),
            Ok(_) => break "holds none of its brief locks, so this pause does not test them",
            Err(_) => break "may hold no lock; the cluster has not answered",
        }
        target.wait(random.within(&BETWEEN_TRIES)).await?;
    };
    target.timeline().note(format_args!("the frozen {} {outcome}", names(&[victim])));

    // This is the actual pause.
    let waited = target.wait(round.duration).await;
    target.resume(victim);
    waited?;
    target.settle().await?;
    target.timeline().end_fault();
    Ok(true)
}

/// Waits until the locks of the processes that an earlier round has killed have expired. Such a holder is recognised by
/// its unknown node.
async fn await_successors(target: &mut impl Target, round: &Round) -> Result<(), Diagnostic> {
    let has_ended_processes = |it: &&InjectedFault| it.fault.is_crash() || it.fault == Fault::Shutdown;
    let Some(last_exit) = target.timeline().faults().iter().rfind(has_ended_processes).map(|it| it.began) else {
        return Ok(());
    };
    let default_ttl = target.profile().application_session();
    let may_expire = |holder: &Holder| {
        holder.node.is_none() && last_exit.elapsed() < holder.ttl.min(TTL_MAX).max(default_ttl) + EXPIRY_MARGIN
    };
    while read_holders(target, round).await.iter().any(may_expire) {
        target.wait(SUCCESSOR_POLL).await?;
    }
    Ok(())
}

/// Returns the holders that a round can hit.
async fn read_holders(target: &impl Target, round: &Round) -> Vec<Holder> {
    let mut holders = target.holders().await.unwrap_or_else(|error| {
        target.timeline().note(format_args!("the next fault cannot aim at the holder of a lock: {error}"));
        Vec::new()
    });
    holders.retain(|holder| holder.node.is_none_or(|node| round.includes(node)));
    holders
}

/// Returns the fencing tokens of the locks, leaderships and singletons that these holders have.
fn roles(holders: &[Holder]) -> BTreeSet<Fence> {
    holders.iter().filter_map(|holder| holder.role).collect()
}

/// Injects the fault of a round, undoes it, and waits until the cluster has recovered.
async fn inject_fault(target: &mut impl Target, round: &Round) -> Result<(), Diagnostic> {
    // The victims were drawn without regard to which nodes vote. `fit_to` swaps some, so that a killed majority really
    // takes the quorum with it, and a partition cuts off only a minority of the voters.
    let mut fitted = round.clone();
    fitted.fit_to(&target.voters().await);
    let round = &fitted;
    let (victims, mut random) = (&round.victims[..], Random(round.seed));
    target.timeline().begin_fault(round);
    match round.fault {
        Fault::Kill | Fault::KillAll | Fault::KillMajority => {
            target.kill(victims);
            target.wait(round.duration).await?;
            target.start(victims).await?;
        }
        Fault::Shutdown => {
            target.shutdown(victims[0]).await?;
            target.wait(round.duration).await?;
            target.start(victims).await?;
        }
        Fault::Pause => freeze(target, victims[0], round.duration).await?,
        Fault::Slow => {
            let mut left = round.duration;
            while !left.is_zero() {
                let frozen = random.within(&THROTTLED);
                freeze(target, victims[0], frozen).await?;
                target.wait(BURST).await?;
                left = left.saturating_sub(frozen + BURST);
            }
        }
        Fault::Partition | Fault::PartitionedRestart => partition(target, round).await?,
        Fault::ProxyStall => disturb_proxies(target, round, ProxyState::Stalled).await?,
        Fault::ProxyDelay => disturb_proxies(target, round, ProxyState::Delayed(random.within(&DELAY))).await?,
        Fault::ProxyReset => disturb_proxies(target, round, ProxyState::Resetting).await?,
    }
    target.settle().await?;
    target.timeline().end_fault();
    Ok(())
}

/// Pauses a node for a time. It resumes the node even after an error, because a workload may be blocked in a call to
/// it.
async fn freeze(target: &mut impl Target, node: usize, duration: Duration) -> Result<(), Diagnostic> {
    target.pause(node);
    let waited = target.wait(duration).await;
    target.resume(node);
    waited
}

async fn partition(target: &mut impl Target, round: &Round) -> Result<(), Diagnostic> {
    // Only the links that this round cuts are restored. The test's own partitions stay.
    let mut own_cuts = Vec::new();
    for pair in pairs_across(&[&round.victims, &round.others]) {
        let was_cut = target.set_cut(pair, true)?;
        if !was_cut {
            own_cuts.push(pair);
        }
    }
    let waited = async {
        if round.fault == Fault::PartitionedRestart {
            target.kill(&round.victims);
            target.start(&round.victims).await?;
        }
        target.wait(round.duration).await
    };
    let waited = waited.await;
    own_cuts.into_iter().try_for_each(|pair| target.set_cut(pair, false).map(drop))?;
    waited
}

async fn disturb_proxies(target: &mut impl Target, round: &Round, state: ProxyState) -> Result<(), Diagnostic> {
    let before = Vec::from_iter(round.victims.iter().map(|&node| (node, target.set_proxies(node, state))));
    let waited = target.wait(round.duration).await;
    for (node, state) in before {
        target.set_proxies(node, state);
    }
    waited
}

/// Lets time pass without a fault, and waits for the victims that have exited meanwhile.
async fn calm_down(target: &mut impl Target, duration: Duration) -> Result<(), Diagnostic> {
    target.wait(duration).await?;
    target.settle().await
}

/// The time for which the workload runs before the first round. A fault shows bugs only while work is in progress.
const WARM_UP: Duration = Duration::from_secs(2);

/// The time for which the cluster is watched after the last round.
const AFTERMATH: Duration = Duration::from_millis(500);

/// The longest time to live of a session for which a fault is extended. It keeps a schedule from taking hours.
const TTL_MAX: Duration = Duration::from_secs(60);

/// The time to wait for a new holder, in addition to a session's time to live. A change of the master renews all
/// sessions.
const EXPIRY_MARGIN: Duration = Duration::from_secs(4);
const SUCCESSOR_POLL: Duration = Duration::from_millis(200);

/// The number of times that the holders are read to find brief locks.
const SAMPLES: u32 = 20;

/// The number of times that a node is frozen to catch it with a brief lock.
const PAUSE_TRIES: u32 = 50;

/// The time between two samples or tries. It varies, so that they do not keep step with a periodic workload.
const BETWEEN_TRIES: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_millis(60);

/// A slow node alternates between being frozen and running for a short burst. Linux throttles a container in the same
/// way.
const THROTTLED: RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_millis(300);
const BURST: Duration = Duration::from_millis(10);

/// The delay of a proxy in each direction.
const DELAY: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_millis(600);

#[cfg(test)]
mod tests;
