//! The runner: the loop that carries out the rounds of a schedule, and chooses their victims.
//!
//! Each *round* has a period without faults (the *calm*), one fault, and the recovery from it. The module `inject` has
//! the faults themselves. Each node runs one *copy* of the program under test.
//!
//! The schedule divides the nodes at random into a round's `victims` and its `others`. Random victims alone test
//! little: if three copies elect a leader, a random pause usually hits one that only waits. So a round may have an
//! *aim*, and the runner then replaces a victim with the node of a *holder* of a leadership, a lock, a shard or a task.
//!
//! # Invariants
//!
//! * A round undoes only its own fault. Nodes that the test has stopped or paused take no part, and its partitions
//!   stay.
//! * A fault enters the timeline before it begins.
//! * A long fault outlasts the sessions of all holders that were seen, or the timeline gets a warning.
//! * No switch stays on after a run, even if the run is cancelled.

mod inject;

use std::time::{Duration, Instant};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_platform::switches::Switch;
use tenure_sdk::error::Error;

use super::observer::Observer;
use super::schedule::{Aim, Round, TTL_MAX, long_duration};
use super::{Chaos, Event, Fault, Held, Holder, InjectedFault, REQUIREMENTS, Situation, Target};

/// Injects all rounds of a schedule, and returns when the cluster has recovered from the last one. `extra_calm` is
/// added to the time before each fault.
///
/// # Errors
///
/// If no fault is possible, if a process exits without a reason, if the cluster does not recover, or if the faults of a
/// proxy have met no connection.
pub async fn run(target: &mut impl Target, chaos: &Chaos, extra_calm: Duration) -> Result<(), Diagnostic> {
    let nodes = target.running();
    let mut schedule = chaos.schedule(nodes.clone(), target.profile(), target.has_proxies());
    schedule.extra_calm = extra_calm;
    if schedule.is_empty() {
        let why = format!("the schedule can inject none of its faults: {:?}", chaos.faults);
        return Err(Diagnostic::new(Code::Usage, why).hint(REQUIREMENTS));
    }
    target.timeline().begin_schedule(schedule.seed);
    if let Some(message) = chaos.explain_impossible(&*target) {
        // A test that asks for all faults means all possible ones.
        let event = if chaos.faults == Fault::ALL { Event::Note } else { Event::Warning };
        target.timeline().record(event, &message);
    }
    let situations = schedule.situations();
    let mut runner = Runner { target, nodes, observer: Observer::default() };
    runner.target.settle().await?;
    runner.survey().await?;

    // A program that starts slowly holds nothing during the first rounds, which are then repeated as soon as it does.
    let mut missed = Vec::new();
    for round in schedule {
        if !runner.carry_out(round.clone()).await? && round.aim == Aim::InTurn {
            missed.push(round);
        }
        if !missed.is_empty() && !runner.look().await.is_empty() {
            runner.survey().await?;
            for round in std::mem::take(&mut missed) {
                runner.carry_out(round).await?;
            }
        }
    }

    // The last victim may exit a moment after its fault has ended.
    runner.calm_down(AFTERMATH).await?;
    runner.target.await_probation().await?;
    runner.collect_reports();
    runner.target.timeline().report(&situations, chaos.is_default());
    check_proxies(&*runner.target, chaos)
}

/// Fails if the schedule has disturbed a proxy that the program does not use.
fn check_proxies(target: &impl Target, chaos: &Chaos) -> Result<(), Diagnostic> {
    match target.unused_proxy() {
        Some(variable) if chaos.faults.iter().any(|fault| fault.needs_proxy()) => {
            let why = format!("no copy has connected to the proxy in {variable}, so its faults have tested nothing");
            Err(Diagnostic::new(Code::Usage, why).hint("check that the program reads this environment variable"))
        }
        _ => Ok(()),
    }
}

/// One run of a schedule.
struct Runner<'a, T: Target> {
    target: &'a mut T,
    /// The nodes that take part.
    nodes: Vec<usize>,
    observer: Observer,
}

impl<T: Target> Runner<'_, T> {
    /// Lets the workload warm up, and meanwhile watches the holders.
    async fn survey(&mut self) -> Result<(), Diagnostic> {
        let (began, mut readings) = (Instant::now(), Vec::new());
        for _ in 0..SURVEY_READINGS {
            self.target.wait(SURVEY / SURVEY_READINGS).await?;
            // Slow readings shorten the series, but it needs a middle and an end.
            if began.elapsed() > SURVEY && readings.len() > 2 {
                break;
            }
            match self.target.holders().await {
                Ok(holders) => readings.push(holders),
                Err(_) if began.elapsed() > SURVEY => break,
                Err(_) => {}
            }
        }
        self.observer.take_survey(readings);
        Ok(())
    }

    /// Carries out a round. Returns true if it was aimed, and a holder had been seen by then.
    async fn carry_out(&mut self, mut round: Round) -> Result<bool, Diagnostic> {
        if round.aim == Aim::None {
            self.calm_down(round.calm).await?;
            return self.inject(&round, &[]).await.map(|()| false);
        }
        self.await_successors().await?;
        self.calm_down(round.calm).await?;
        let holders = self.look().await;
        let has_target = self.observer.has_seen_holder();
        match (round.aim, round.fault) {
            (Aim::InTurn, Fault::Pause) if has_target => self.pause_in_turn(round, holders).await?,
            (Aim::InTurn, _) if holders.iter().any(is_leader) => self.shut_down_in_turn(round, &holders).await?,
            _ => {
                // The drawn victims come first, so that several holders take turns.
                let nodes = round.nodes();
                let leader = nodes.iter().find(|node| leads(&holders, **node));
                let busy = nodes.iter().find(|node| holders.iter().any(|holder| holder.node == Some(**node)));
                if let Some(node) = leader.or(busy) {
                    round.aim_at(*node);
                }
                self.inject_aimed(round, &holders).await?;
            }
        }
        Ok(has_target)
    }

    /// Pauses each leader, then its successor, and so on, but no node twice. If all copies campaign, the leadership
    /// goes round, and returns to a process that has not been restarted meanwhile. Copies that lead nothing, but do
    /// other work, fill the pauses up to [`PAUSES`].
    async fn pause_in_turn(&mut self, mut round: Round, mut holders: Vec<Holder>) -> Result<(), Diagnostic> {
        let (mut unpaused, mut followed) = (round.nodes(), None);
        for turn in 0..unpaused.len() {
            let is_unpaused = |holder: &&Holder| holder.node.is_some_and(|node| unpaused.contains(&node));
            let leaders = holders.iter().filter(|holder| is_leader(holder)).filter(is_unpaused);
            let leader = leaders.min_by_key(|leader| followed.as_ref() != Some(&leader.held));
            followed = leader.map(|leader| leader.held.clone()).or(followed);
            let busy = unpaused.iter().copied().find(|node| turn < PAUSES && self.observer.may_hold(*node));
            let drawn = (turn == 0).then(|| round.victims[0]);
            let Some(victim) = leader.and_then(|leader| leader.node).or(busy).or(drawn) else { break };

            unpaused.retain(|node| *node != victim);
            round.aim_at(victim);
            self.inject_aimed(round.clone(), &holders).await?;
            self.calm_down(round.calm).await?;
            holders = self.look().await;
        }
        Ok(())
    }

    /// Shuts down each leader, and then a copy that leads nothing, because the two run different code at SIGTERM. If
    /// the node of a leader is not known, all copies take their turns.
    async fn shut_down_in_turn(&mut self, mut round: Round, holders: &[Holder]) -> Result<(), Diagnostic> {
        let is_any_unknown = holders.iter().any(|holder| is_leader(holder) && holder.node.is_none());
        let mut victims = round.nodes();
        victims.retain(|node| is_any_unknown || leads(holders, *node));
        for victim in victims {
            round.aim_at(victim);
            self.inject(&round, &[]).await?;
            self.calm_down(round.calm).await?;
        }
        let holders = self.look().await;
        let mut nodes = round.others.iter().chain(&round.victims).copied();
        if let Some(follower) = nodes.find(|node| !is_any_unknown && !leads(&holders, *node)) {
            round.aim_at(follower);
            self.inject(&round, &[]).await?;
        }
        Ok(())
    }

    /// Injects a fault that was aimed at one of these holders. A long fault first grows with the longest session.
    async fn inject_aimed(&mut self, mut round: Round, holders: &[Holder]) -> Result<(), Diagnostic> {
        let ttl = self.observer.longest_ttl;
        if round.is_long() && !round.has_fixed_duration {
            round.duration = long_duration(self.target.profile(), ttl);
        }
        if round.is_long() && round.duration < ttl {
            let advice = match round.has_fixed_duration {
                true => "set a longer `fault_duration`, or none".to_owned(),
                false => format!("use a TTL of at most {} s in this test", TTL_MAX.as_secs()),
            };
            let why = format!("is shorter than a holder's session, whose TTL is {:.1} s", ttl.as_secs_f64());
            let message = format!("the fault `{round}` {why}, so it may test no failover; {advice}");
            self.target.timeline().record(Event::Warning, &message);
        }
        self.inject(&round, holders).await
    }

    /// Waits until the locks of the processes that an earlier round has ended have expired. Such a holder is recognised
    /// by its unknown node.
    async fn await_successors(&mut self) -> Result<(), Diagnostic> {
        let faults = self.target.timeline().faults();
        let Some(last_exit) = faults.iter().rfind(|it: &&InjectedFault| it.fault.restarts()).and_then(|it| it.ended)
        else {
            return Ok(());
        };
        let may_expire = |holder: &Holder| {
            let is_due = last_exit.elapsed() < holder.ttl.min(TTL_MAX) + EXPIRY_MARGIN;
            holder.node.is_none() && holder.held != Held::Task && is_due
        };
        while self.look().await.iter().any(may_expire) {
            self.target.wait(SUCCESSOR_POLL).await?;
        }
        Ok(())
    }

    /// Returns the holders that a round can hit, or none if the cluster does not respond.
    async fn look(&mut self) -> Vec<Holder> {
        let holders = self.read_holders().await;
        holders.unwrap_or_else(|error| {
            self.target.timeline().record(Event::Warning, &format!("the next fault cannot aim at a holder: {error}"));
            Vec::new()
        })
    }

    /// Returns the holders that a round can hit, after the observer has taken them.
    async fn read_holders(&mut self) -> Result<Vec<Holder>, Error> {
        let mut holders = self.target.holders().await?;
        holders.retain(|holder| holder.node.is_none_or(|node| self.nodes.contains(&node)));
        self.observer.take(&mut holders);
        if self.observer.has_leader_returned {
            self.target.timeline().note_situation(Situation::ReturningLeader);
        }
        Ok(holders)
    }

    /// Notes the situations that the nodes have reported since the last call.
    fn collect_reports(&self) {
        let reports = [(Switch::ResponseLost, Situation::UnknownOutcome), (Switch::WatchGap, Situation::WatchGap)];
        for &node in &self.nodes {
            for (switch, situation) in reports {
                if self.target.switches(node).clear(switch) {
                    self.target.timeline().note_situation(situation);
                }
            }
        }
    }

    /// Lets time pass without a fault, and waits for the victims that have exited meanwhile.
    async fn calm_down(&mut self, duration: Duration) -> Result<(), Diagnostic> {
        self.target.wait(duration).await?;
        self.collect_reports();
        self.target.settle().await
    }
}

impl<T: Target> Drop for Runner<'_, T> {
    fn drop(&mut self) {
        for &node in &self.nodes {
            for switch in Switch::ALL {
                self.target.switches(node).clear(switch);
            }
        }
    }
}

fn is_leader(holder: &Holder) -> bool {
    matches!(holder.held, Held::Leadership(_))
}

/// Returns true if one of these holders is a leader on the node.
fn leads(holders: &[Holder], node: usize) -> bool {
    holders.iter().any(|holder| is_leader(holder) && holder.node == Some(node))
}

/// The time for which the workload runs before the first round, and the number of readings of the holders in it.
const SURVEY: Duration = Duration::from_secs(2);
const SURVEY_READINGS: u32 = 20;

/// The number of copies with work that the first round pauses. One pause can catch a copy just before or after the step
/// that needs a fencing token.
const PAUSES: usize = 3;

/// The time for which the cluster is watched after the last round.
const AFTERMATH: Duration = Duration::from_millis(500);

/// The time to wait for a new holder, in addition to a session's time to live.
const EXPIRY_MARGIN: Duration = Duration::from_secs(2);
const SUCCESSOR_POLL: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests;
