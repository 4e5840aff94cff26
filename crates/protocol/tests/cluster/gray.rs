//! Gray failures: one disk, link or worker works badly, while a quorum can still commit.
//!
//! The other swarms check progress only after their faults have ended. This one checks it during the fault. Every node
//! has a session and a task that never ends, and a backlog of other tasks competes for the remaining slots. The law is
//! that the fault costs only the work that depends on it (I14):
//!
//! * A healthy node loses no attempt, and a node that reaches any voter loses no session, and so no lock.
//! * No slot of a healthy node stays free, except while the node isolates a task that was lost twice, and no result of
//!   such a node waits for a timer.
//! * A flapping worker soon ceases to take tasks that it would lose.
//!
//! `TENURE_SEED=123 cargo test -p tenure-protocol --test cluster gray::replay -- --nocapture` prints the events of a
//! seed.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_protocol::client::CallWork;
use tenure_protocol::effects::Event;
use tenure_protocol::{Fence, Profile, TaskId};
use tenure_state::bounds::MAX_DEATHS;
use tenure_state::dice::Dice;
use tenure_state::{About, MasterCommand, OpenSession, Operation, TaskSpec};

use crate::calls::work::value;
use crate::checks::check::Verdict;
use crate::checks::oracle::Decided;
use crate::host::result;
use crate::load::SlowDisks;
use crate::options::{MS, Options, SECOND};
use crate::travel::place;
use crate::world::{Happening, Seen, World};

#[test]
fn swarm_with_gray_failures() {
    let first = crate::number("TENURE_FIRST_SEED").unwrap_or(0);
    for seed in first..first + (crate::swarm_size() / 4).max(2 * FAULTS) {
        assert_eq!(run(seed, false), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_task_that_a_flapping_worker_has_lost_twice_may_keep_slots_free() {
    assert_eq!(run(510_269_429, false), Ok(()));
}

#[test]
fn replay() {
    if let Some(seed) = crate::number("TENURE_SEED") {
        assert_eq!(run(seed, true), Ok(()));
    }
}

/// Runs one seed. Consecutive seeds have different kinds of fault.
pub fn run(seed: u64, is_told: bool) -> Verdict {
    let options = Options { voters: Some(3), slots: SLOTS as u32, ..Options::calm(NODES) };
    let mut world = World::new(seed, options, Profile::LAN);
    (world.is_idle, world.is_told) = (true, is_told);
    world.start_all();
    world.run_until(10 * SECOND)?;
    let mut dice = Dice(seed ^ 0x6ba7_fa17);
    let fault = Fault::draw(seed, &world, &mut dice);
    let mut trial = Trial::new(world, fault.clone(), dice);
    trial.run().map_err(|why| format!("{fault:?} at {} ms: {why}", trial.world.time / MS))
}

/// The fault of one run. Numbers name hosts.
#[derive(Clone, Debug)]
enum Fault {
    /// Each sync on every voter takes a time within these bounds.
    SlowDisks((u64, u64)),
    /// No message passes in these directions, which all begin or end at the victim.
    Partition { victim: usize, directions: Vec<(usize, usize)>, reaches_a_voter: bool },
    /// The connections between these hosts are dropped in silence. New connections work.
    Forgotten(Vec<(usize, usize)>),
    /// A worker is disconnected or frozen for the time `down` in each period.
    Flapping { victim: usize, down: u64, period: u64, is_frozen: bool },
    /// The links to the master often have no room for a result.
    FullWindows,
}

impl Fault {
    fn draw(seed: u64, world: &World, dice: &mut Dice) -> Self {
        let master = world.leader().expect("a calm cluster has a master");
        let others: Vec<usize> = (0..NODES).filter(|&at| at != master).collect();
        let other = dice.pick(&others);
        let directions = |victim: usize, peers: &[usize], dice: &mut Dice| {
            let (is_mute, is_deaf) = dice.pick(&[(true, true), (true, false), (false, true)]);
            let outgoing = peers.iter().filter(|_| is_mute).map(|&peer| (victim, peer));
            outgoing.chain(peers.iter().filter(|_| is_deaf).map(|&peer| (peer, victim))).collect()
        };
        match seed % FAULTS {
            0 => Self::SlowDisks(dice.pick(&[(700, 700), (500, 1_000), (1_200, 1_200), (800, 2_500)])),
            1 => {
                Self::Partition { victim: other, directions: directions(other, &[master], dice), reaches_a_voter: true }
            }
            2 => {
                let peers: Vec<usize> = (0..world.hosts.len()).filter(|&at| at != master).collect();
                Self::Partition { victim: master, directions: directions(master, &peers, dice), reaches_a_voter: false }
            }
            3 => Self::Forgotten(vec![(other, master)]),
            4 => Self::Forgotten((0..world.hosts.len()).flat_map(|a| (0..a.min(NODES)).map(move |b| (a, b))).collect()),
            5 => Self::Flapping {
                victim: other,
                down: dice.pick(&[4, 5]) * SECOND,
                period: dice.pick(&[9, 12]) * SECOND,
                is_frozen: dice.happens(500),
            },
            _ => Self::FullWindows,
        }
    }

    /// Returns true if the fault gives a host no reason to lose an attempt.
    fn spares_attempts(&self, at: usize) -> bool {
        !matches!(self, Self::Partition { victim, .. } | Self::Flapping { victim, .. } if *victim == at)
    }

    /// Returns true if the fault gives a host no reason to lose a client session.
    fn spares_sessions(&self, at: usize) -> bool {
        self.spares_attempts(at) || matches!(self, Self::Partition { reaches_a_voter: true, .. })
    }

    /// Returns the longest time from the end of an attempt until the log has its result.
    fn result_delay(&self) -> u64 {
        match self {
            // An entry waits for the previous one, and then for at most two syncs at a follower.
            Self::SlowDisks((_, longest_ms)) => 4 * longest_ms * MS,
            Self::Partition { .. } | Self::Forgotten(_) => 3 * SECOND,
            Self::Flapping { .. } | Self::FullWindows => 200 * MS,
        }
    }
}

/// A cluster under a fault, and the facts that the law needs.
struct Trial {
    world: World,
    fault: Fault,
    dice: Dice,
    /// The number of tasks that were submitted and have no recorded result.
    unfinished: usize,
    /// For each healthy node with a free slot, the time since which it has had one and has started no attempt.
    idle_since: BTreeMap<usize, u64>,
    /// For each node that has started a task that was lost twice, the latest end of that task's isolation.
    isolated_until: BTreeMap<usize, u64>,
    /// The times at which the attempts on healthy nodes end, until their results are in the log.
    ends: BTreeMap<Fence, u64>,
}

impl Trial {
    fn new(mut world: World, fault: Fault, dice: Dice) -> Self {
        (world.seen, world.check.oracle.decided) = (Some(Vec::new()), Some(Vec::new()));
        let (idle_since, isolated_until, ends) = Default::default();
        Self { world, fault, dice, unfinished: 0, idle_since, isolated_until, ends }
    }

    fn run(&mut self) -> Verdict {
        for at in 0..self.world.hosts.len() {
            let about = About { label: format!("holder {at}"), ..About::default() };
            self.call(at, |_| CallWork::Keep(OpenSession { ttl: Profile::LAN.application_session(), about }));
        }
        // Their ids are the first ones, because they are submitted in one call.
        self.submit(NODES, |place, task| drop(task.needs.insert("at".into(), format!("n{}", place + 1))));
        self.world.run_until(self.world.time + SECOND)?;
        let start = self.world.time + self.dice.between(20, 60) * TICK;
        while self.world.time < start + DURATION {
            if let Some(elapsed) = self.world.time.checked_sub(start) {
                self.inject(elapsed);
            }
            if self.unfinished < 3 * NODES * SLOTS {
                self.submit(NODES * SLOTS, |_, _| {});
            }
            self.world.run_until(self.world.time + TICK)?;
            for seen in self.world.seen.replace(Vec::new()).unwrap_or_default() {
                self.check_event(seen, self.world.time.saturating_sub(start))?;
            }
            self.check_progress()?;
        }
        Ok(())
    }

    /// Begins or continues the fault, at this time after its start.
    fn inject(&mut self, elapsed: u64) {
        let world = &mut self.world;
        match self.fault {
            Fault::SlowDisks((least_ms, most_ms)) if elapsed == 0 => {
                world.options.slow_disks = Some(SlowDisks::everywhere((least_ms * MS, most_ms * MS)));
            }
            Fault::Partition { ref directions, .. } if elapsed == 0 => {
                directions.iter().for_each(|&(from, to)| world.cut(from, to));
            }
            Fault::Forgotten(ref pairs) if elapsed.is_multiple_of(15 * SECOND) => {
                pairs.iter().for_each(|&(a, b)| world.forget_connection(a, b));
            }
            Fault::Flapping { victim, down, period, is_frozen: true } if elapsed.is_multiple_of(period) => {
                world.pause(victim, down);
            }
            Fault::Flapping { victim, period, .. } if elapsed.is_multiple_of(period) => world.isolate(victim),
            Fault::Flapping { down, period, .. } if elapsed % period == down => world.heal(),
            Fault::FullWindows => world.options.refused_results = 500,
            _ => {}
        }
    }

    fn check_event(&mut self, seen: Seen, elapsed: u64) -> Verdict {
        match seen {
            Seen::Said(at, Event::Start(run)) => {
                // The master learns that the victim has not crashed only shortly after it has returned.
                if let Fault::Flapping { period, down, .. } = self.fault
                    && run.grant.attempt.number >= MAX_DEATHS
                    && elapsed % period < down + SECOND
                {
                    // The isolation lasts a second, and twice the longest lost attempt, which was within one period.
                    self.isolated_until.insert(at, self.world.time + SECOND + 2 * period);
                }
                return self.on_start(at, run.grant.attempt.task, run.grant.fence, elapsed);
            }
            Seen::Said(at, Event::Abort { attempt, why, .. }) if self.fault.spares_attempts(at) => {
                return Err(format!("I14 the healthy n{} has stopped {attempt}: {why:?}", at + 1));
            }
            Seen::Said(at, Event::Ended { session, why }) if self.fault.spares_sessions(at) => {
                return Err(format!("I14 the connected n{} has lost {session}: {why:?}", at + 1));
            }
            Seen::Decided(Decided::Master(MasterCommand::Finish { fence, .. }, _)) => drop(self.ends.remove(&fence)),
            Seen::Decided(Decided::Ended(..)) => self.unfinished -= 1,
            _ => {}
        }
        Ok(())
    }

    /// Gives an attempt its duration. Most attempts last longer than a flapping worker stays connected.
    fn on_start(&mut self, at: usize, task: TaskId, fence: Fence, elapsed: u64) -> Verdict {
        self.idle_since.remove(&at);
        if task.0 <= NODES as u64 {
            return Ok(());
        }
        if matches!(self.fault, Fault::Flapping { victim, period, .. } if victim == at && elapsed > 3 * period) {
            return Err(format!("I14 the flapping n{} still gets tasks that others could run: {task}", at + 1));
        }
        let (end, run) = (self.world.time + self.dice.between(SECOND, 25 * SECOND), self.world.hosts[at].run);
        self.world.queue.add(end, Happening::Handled { at, run, fence, outcome: result(task, fence) });
        if self.fault.spares_attempts(at) {
            self.ends.insert(fence, end);
        }
        Ok(())
    }

    fn check_progress(&mut self) -> Verdict {
        let (now, delay) = (self.world.time, self.fault.result_delay());
        if let Some((fence, _)) = self.ends.iter().find(|&(_, &end)| now > end + delay) {
            return Err(format!("I14 the result under {fence} has waited for {} ms", delay / MS));
        }
        for at in (0..NODES).filter(|&at| self.fault.spares_attempts(at)) {
            let is_isolating = self.isolated_until.get(&at).is_some_and(|&end| now < end);
            if is_isolating || self.world.hosts[at].handlers.len() >= SLOTS {
                self.idle_since.remove(&at);
            } else if now > *self.idle_since.entry(at).or_insert(now) + 2 * delay + SECOND {
                return Err(format!("I14 the healthy n{} has a free slot beside a backlog", at + 1));
            }
        }
        Ok(())
    }

    /// Submits tasks whose handlers run until they are stopped, through a healthy node.
    fn submit(&mut self, count: usize, adapt: impl Fn(usize, &mut TaskSpec)) {
        let is_healthy = |at: &usize| self.fault.spares_attempts(*at);
        let voters = self.world.check.oracle.conf.iter().flat_map(|conf| &conf.voters);
        let at = voters.map(|&node| place(node)).find(is_healthy).expect("only one voter has a fault");
        self.unfinished += count;
        self.call(at, |call| {
            let mut tasks = Vec::from_iter((0..count as u64).map(|place| TaskSpec::new("hanging", value(call, place))));
            tasks.iter_mut().enumerate().for_each(|(place, task)| adapt(place, task));
            CallWork::Write(Operation::Submit(tasks))
        });
    }

    fn call(&mut self, at: usize, work: impl FnOnce(u64) -> CallWork) {
        let (call, work) = self.world.history.scripted(at, self.world.time, work);
        self.world.call(at, call, work, Duration::from_secs(30));
    }
}

/// The number of kinds of fault.
pub const FAULTS: u64 = 7;

/// The number of nodes. Three of them vote.
const NODES: usize = 5;

/// The slots of each node, including the one for its endless task.
const SLOTS: usize = 4;

/// The duration of the fault.
const DURATION: u64 = 60 * SECOND;

/// The time between two checks.
const TICK: u64 = 50 * MS;
