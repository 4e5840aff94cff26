//! Simulation runs with random faults. Every seed has its own mix of faults, because a fixed mix could hide some bugs.
//!
//! `TENURE_SEEDS=5` runs only seed 5, `TENURE_SEEDS=0..1000` runs a range.

use std::any::Any;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use tenure_protocol::consensus::{Input, ReadMode, TargetConfig};
use tenure_protocol::durable::ConfState;
use tenure_protocol::effects::Role;
use tenure_protocol::{Epoch, Incarnation, Index, NodeId, Profile};
use tenure_state::dice::Dice;

use crate::laws::Laws;
use crate::world::{MS, World};

/// One simulation run: the cluster, its laws and its faults.
pub struct Run {
    /// The cluster.
    pub world: World,
    /// The safety properties that are checked.
    pub laws: Laws,
    /// If true, the run ends without faults, and the cluster must recover.
    pub must_heal: bool,
    weather: Weather,
    dice: Dice,
    contexts: u64,
    election_timeout: u64,
    /// Number of disks that were replaced by old copies.
    pub restores: u64,
    /// For each node, the highest committed index when its disk was last replaced.
    owed: Vec<Index>,
}

/// The faults and the load of a run, drawn from the seed. Most rates are per thousand, once per beat.
#[derive(Clone, Debug)]
struct Weather {
    beat: u64,
    span: u64,
    /// Additional crashes of the leader.
    regicide: u64,
    /// Chance that the other nodes get evidence of a leader's crash.
    news: u64,
    /// If true, a new cut ends the previous one.
    one_cut: bool,
    crash: u64,
    restart: u64,
    cut: u64,
    mend: u64,
    pause: u64,
    stick: u64,
    evidence: u64,
    suspicion: u64,
    unreachable: u64,
    snapshot: u64,
    trailing: u64,
    proposals: u64,
    batch: u64,
    size: usize,
    reads: u64,
    lease_reads: bool,
    /// Changes of the configuration.
    changes: u64,
    /// Leadership transfers.
    transfers: u64,
    /// Nodes without a place in the configuration that give up their log.
    retirements: u64,
    /// Disks that are replaced by an old copy.
    restores: u64,
}

/// The kind of bugs that a run looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Theme {
    Any,
    Leases,
    Churn,
    /// The voters change often.
    Changes,
    /// Short logs and long absences. A node that returns gets a snapshot, and its log may have entries that no other
    /// node has.
    Images,
}

impl Weather {
    fn draw(theme: Theme, dice: &mut Dice, world: &mut World) -> Self {
        let net = &mut world.net;
        net.twice = dice.pick(&[0, 0, 100]);
        let lease_reads = dice.happens(700);
        let any = Self {
            beat: 5 * MS,
            span: dice.between(2_000, 8_000) * MS,
            regicide: 0,
            news: 0,
            one_cut: false,
            crash: dice.pick(&[0, 2, 10, 30]),
            restart: dice.pick(&[10, 50, 200]),
            cut: dice.pick(&[0, 5, 30]),
            mend: dice.pick(&[5, 30, 100]),
            pause: dice.pick(&[0, 0, 5, 20]),
            stick: dice.pick(&[0, 0, 5]),
            evidence: dice.pick(&[0, 0, 20, 100]),
            suspicion: dice.pick(&[0, 20, 100]),
            unreachable: dice.pick(&[0, 20]),
            snapshot: 0,
            trailing: 0,
            proposals: dice.pick(&[10, 100, 500]),
            batch: dice.pick(&[1, 1, 64]),
            size: dice.pick(&[8, 8, 60_000, 200_000]),
            reads: dice.pick(&[0, 100, 500]),
            lease_reads,
            changes: 0,
            transfers: dice.pick(&[0, 0, 5, 30]),
            retirements: 0,
            restores: 0,
        };
        match theme {
            Theme::Any => {
                net.loss = dice.pick(&[0, 20, 100, 300]);
                net.delay = dice.pick(&[(MS / 10, MS), (MS, 20 * MS), (0, 60 * MS)]);
                net.slow = dice.pick(&[0, 0, 20, 200]);
                any
            }
            Theme::Leases => {
                net.delay = (MS / 10, dice.pick(&[MS, 8 * MS]));
                net.slow = dice.pick(&[0, 50, 300]);
                net.slow_delay = dice.pick(&[30, 100, 800]) * MS;
                Self {
                    beat: 2 * MS,
                    one_cut: true,
                    crash: dice.pick(&[0, 5, 15]),
                    restart: dice.pick(&[200, 900]),
                    cut: dice.pick(&[5, 20]),
                    mend: dice.pick(&[0, 2, 5]),
                    pause: dice.pick(&[0, 5]),
                    stick: 0,
                    evidence: dice.pick(&[0, 100, 300]),
                    proposals: dice.pick(&[1, 1, 20]),
                    batch: 1,
                    size: 8,
                    reads: 200,
                    lease_reads: true,
                    ..any
                }
            }
            Theme::Changes => {
                let is_split = dice.happens(500);
                net.loss = dice.pick(&[0, 20, 200]);
                net.delay = dice.pick(&[(MS / 10, MS), (MS, 10 * MS)]);
                net.slow = dice.pick(&[0, 50]);
                Self {
                    beat: dice.pick(&[MS, 5 * MS]),
                    regicide: dice.pick(&[0, 5, 30]),
                    news: dice.pick(&[0, 500]),
                    crash: dice.pick(&[0, 2, 10]),
                    restart: dice.pick(&[50, 200]),
                    cut: if is_split { 30 } else { dice.pick(&[0, 5, 20]) },
                    mend: if is_split { 5 } else { dice.pick(&[5, 30, 100]) },
                    one_cut: is_split,
                    stick: 0,
                    proposals: dice.pick(&[10, 100]),
                    size: 8,
                    changes: dice.pick(&[20, 100, 1000]),
                    retirements: dice.pick(&[0, 0, 50]),
                    ..any
                }
            }
            Theme::Images => {
                net.delay = dice.pick(&[(MS / 10, MS), (MS, 10 * MS)]);
                Self {
                    one_cut: true,
                    crash: dice.pick(&[0, 2]),
                    cut: dice.pick(&[5, 15]),
                    mend: dice.pick(&[5, 15]),
                    stick: 0,
                    proposals: dice.pick(&[100, 500]),
                    batch: dice.pick(&[1, 8]),
                    size: 8,
                    reads: dice.pick(&[0, 20]),
                    changes: dice.pick(&[0, 20, 100]),
                    ..any
                }
            }
            Theme::Churn => {
                net.loss = dice.pick(&[0, 50, 300]);
                net.delay = dice.pick(&[(MS / 10, MS), (MS, 20 * MS), (MS, 40 * MS)]);
                Self {
                    span: dice.between(5_000, 20_000) * MS,
                    regicide: dice.pick(&[10, 30]),
                    news: dice.pick(&[0, 500, 1000]),
                    crash: dice.pick(&[0, 5]),
                    restart: dice.pick(&[20, 50, 200]),
                    cut: dice.pick(&[0, 5, 30]),
                    mend: dice.pick(&[30, 100]),
                    evidence: dice.pick(&[20, 100]),
                    proposals: 300,
                    batch: dice.pick(&[1, 4]),
                    size: 200_000,
                    ..any
                }
            }
        }
    }
}

impl Run {
    /// Creates the run of a seed. The seed also chooses a theme:
    ///
    /// * Any: all faults.
    /// * Leases: good links with a slow path, a leader that one node does not hear, false evidence, and short crashes.
    /// * Churn: many leaders, and long logs that are sent in small messages.
    /// * Changes: the voters change.
    /// * Images: nodes that were absent get snapshots.
    pub fn new(seed: u64) -> Self {
        let mut dice = Dice(seed.wrapping_mul(0x2545_f491_4f6c_dd1d) ^ 0x7e57);
        let theme = dice.pick(&[Theme::Any, Theme::Leases, Theme::Churn, Theme::Changes, Theme::Images]);
        let count = match theme {
            Theme::Any => dice.pick(&[1, 2, 3, 3, 4, 5]),
            Theme::Leases | Theme::Churn => dice.pick(&[3, 3, 5]),
            Theme::Changes => dice.pick(&[3, 4, 5, 6]),
            Theme::Images => dice.pick(&[3, 4, 5]),
        };
        let voters = match theme {
            Theme::Changes => dice.between(1, count as u64) as usize,
            Theme::Images => 3,
            Theme::Any | Theme::Leases | Theme::Churn => count,
        };
        let is_mixed = dice.happens(if theme == Theme::Leases { 500 } else { 150 });
        let profiles: Vec<Profile> = (0..count)
            .map(|_| if is_mixed { dice.pick(&[Profile::DEV, Profile::LAN]) } else { Profile::DEV })
            .collect();
        let mut world = World::with(count, voters, dice.any(), |at| profiles[at]);
        let is_wild = theme != Theme::Leases && dice.happens(200);
        for node in &mut world.nodes {
            let rate = match is_wild {
                true => dice.between(500_000, 2_000_000),
                false => dice.pick(&[954_000, 1_000_000, 1_049_000]),
            };
            node.clock = (rate, dice.between(0, 1_000_000 * MS));
            node.sync = match theme {
                Theme::Leases => (MS / 10, MS),
                _ => dice.pick(&[(MS / 10, MS), (MS, 10 * MS), (MS, 200 * MS)]),
            };
        }
        for at in 0..count {
            world.crash(at, 0); // The cores must start with the new clocks.
            world.restart(at);
        }
        let mut weather = Weather::draw(theme, &mut dice, &mut world);
        world.surrender = dice.pick(&[(0, MS), (0, 30 * MS)]);
        let election_timeout = profiles.iter().map(|profile| profile.election_timeout.as_nanos() as u64).max();
        if theme == Theme::Images || dice.happens(400) {
            weather.snapshot = dice.pick(&[5, 30, 100]);
            weather.trailing = dice.pick(&[0, 1, 20]);
            world.fetch_delay = dice.pick(&[2, 50, 800]) * MS;
            world.save_delay = dice.pick(&[1, 20, 300]) * MS;
        }
        let mut laws = Laws::default();
        laws.is_wild = is_wild;
        let election_timeout = election_timeout.expect("there is at least one node");
        Self {
            world,
            laws,
            must_heal: true,
            weather,
            dice,
            contexts: 0,
            election_timeout,
            restores: 0,
            owed: vec![Index(0); count],
        }
    }

    /// Adds a fault: sometimes a node loses everything that it wrote since an earlier moment.
    pub fn with_restores(mut self) -> Self {
        self.weather.restores = 10;
        self
    }

    /// Runs with faults for a while, then without. The cluster must then recover.
    pub fn play(&mut self) {
        let end = self.world.time + self.weather.span;
        while self.world.time < end {
            self.pass(self.world.time + self.weather.beat);
            self.disturb();
            self.work();
        }
        if self.must_heal {
            self.heal();
        }
    }

    /// Runs until `until`, and checks the laws after every step.
    fn pass(&mut self, until: u64) {
        while self.world.advance(until) {
            self.laws.check(&mut self.world);
        }
        self.laws.check(&mut self.world);
    }

    fn disturb(&mut self) {
        let weather = self.weather.clone();
        for at in 0..self.world.nodes.len() {
            let is_up = self.world.nodes[at].core.is_some();
            let is_leader = self.world.leader() == Some(at);
            // A vote is unsynced only for a moment, and its loss in a crash is an important case. So a crash is more
            // likely then.
            let crash = weather.crash * if self.world.nodes[at].owes_vote() { VOTES_LOST } else { 1 };
            if is_up && !self.is_owing(at) && self.dice.happens(crash + if is_leader { weather.regicide } else { 0 }) {
                let survivors = self.dice.between(0, 3) as usize;
                self.world.crash(at, survivors);
                self.laws.note_crash(at);
                if is_leader && self.dice.happens(weather.news) {
                    let evidence = Input::Evidence { node: NodeId(at as u64 + 1), incarnation: Incarnation(1) };
                    (0..self.world.nodes.len()).for_each(|other| self.world.step(other, evidence.clone()));
                }
            } else if !is_up && self.dice.happens(weather.restart) && self.may_start(at) {
                self.world.restart(at);
            }
            if self.dice.happens(weather.retirements) {
                self.retire(at);
            }
            if weather.restores > 0 && self.dice.happens(weather.restores) {
                self.world.back_up(at);
            }
            if weather.restores > 0 && self.dice.happens(weather.restores) {
                self.restore(at);
            }
            if self.dice.happens(weather.pause) {
                self.world.nodes[at].paused_until = self.world.time + self.dice.between(10, 1500) * MS;
            }
            if self.dice.happens(weather.stick) {
                self.world.nodes[at].is_disk_stuck ^= true;
                self.world.sync(at);
            }
            if weather.snapshot > 0 && !self.is_paused(at) && self.dice.happens(weather.snapshot) {
                // The laws are checked first, because they cannot see compacted entries.
                self.laws.check(&mut self.world);
                self.world.begin_to_save(at, weather.trailing);
                self.laws.check(&mut self.world);
            }
            self.rumour(at);
        }
        if self.dice.happens(weather.mend) {
            self.world.net.cut.clear();
        }
        if self.dice.happens(weather.cut) {
            self.cut();
        }
    }

    /// Cuts one direction of one link, or one or both directions of all links of a node.
    fn cut(&mut self) {
        if self.weather.one_cut {
            self.world.net.cut.clear();
        }
        let count = self.world.nodes.len();
        let (mut one, kind) = (self.dice.between(0, count as u64 - 1) as usize, self.dice.between(0, 3));
        if let Some(leader) = self.world.leader().filter(|_| self.dice.happens(500)) {
            one = leader;
        }
        let only = self.dice.between(0, count as u64 - 1) as usize;
        for other in 0..count {
            match kind {
                0 if other == only => drop(self.world.net.cut.insert((one, other))),
                1 => drop(self.world.net.cut.insert((one, other))),
                2 => drop(self.world.net.cut.insert((other, one))),
                3 => self.world.net.cut.extend([(one, other), (other, one)]),
                _ => {}
            }
        }
    }

    /// Gives a node evidence and suspicions, most of them false. Safety must not depend on them.
    fn rumour(&mut self, at: usize) {
        if self.is_paused(at) {
            return;
        }
        let mut node = NodeId(self.dice.between(1, self.world.nodes.len() as u64));
        if let Some(leader) = self.world.leader().filter(|_| self.dice.happens(500)) {
            node = NodeId(leader as u64 + 1);
        }
        if self.dice.happens(self.weather.evidence) {
            self.world.step(at, Input::Evidence { node, incarnation: Incarnation(1) });
        }
        if self.dice.happens(self.weather.suspicion) {
            self.world.step(at, Input::Suspected { node });
        }
        if self.dice.happens(self.weather.unreachable) {
            self.world.step(at, Input::Unreachable { node });
        }
        self.laws.check(&mut self.world);
    }

    /// Sends client requests to nodes that consider themselves leader, and sometimes to others.
    fn work(&mut self) {
        for at in 0..self.world.nodes.len() {
            let Some(core) = &self.world.nodes[at].core else { continue };
            let is_elsewhere = core.role() != Role::Leader;
            if is_elsewhere && !self.is_paused(at) && self.dice.happens(self.weather.reads / 4) {
                self.read(at);
                continue;
            }
            if self.is_paused(at) || (is_elsewhere && !self.dice.happens(20)) {
                continue;
            }
            let epoch = core.epoch();
            if self.dice.happens(self.weather.proposals) {
                for _ in 0..self.dice.between(1, self.weather.batch) {
                    self.contexts += 1;
                    // The content does not matter, because entries are distinguished by index and epoch.
                    let payload = Bytes::from_static(&[0; 200_000]).slice(..self.weather.size);
                    self.world.step(at, Input::Propose { context: self.contexts, epoch, payload });
                    self.laws.check(&mut self.world);
                }
            }
            if self.dice.happens(self.weather.changes) {
                self.change(at, epoch);
            }
            if self.dice.happens(self.weather.transfers) {
                let to = NodeId(self.dice.between(1, self.world.nodes.len() as u64));
                self.contexts += 1;
                self.world.step(at, Input::Transfer { context: self.contexts, to });
                self.laws.check(&mut self.world);
            }
            if self.dice.happens(self.weather.reads) {
                self.read(at);
            }
        }
    }

    fn read(&mut self, at: usize) {
        let is_lease = self.weather.lease_reads && self.dice.happens(700);
        let mode = if is_lease { ReadMode::Lease } else { ReadMode::Quorum };
        self.contexts += 1;
        self.laws.note_read(at, self.contexts, mode);
        self.world.step(at, Input::Read { context: self.contexts, mode });
        self.laws.check(&mut self.world);
    }

    /// Proposes a configuration in which one to three random nodes have another role.
    fn change(&mut self, at: usize, epoch: Epoch) {
        let conf = self.world.core(at).conf().expect("every core is founded");
        let mut target = TargetConfig { voters: conf.voters.clone(), learners: conf.learners.clone() };
        for _ in 0..self.dice.between(1, 3) {
            let place = self.dice.between(0, self.world.nodes.len() as u64 - 1);
            let node = NodeId(place + 1);
            if self.world.nodes[place as usize].is_retired {
                continue;
            }
            let was_learner = target.learners.contains(&node);
            target.voters.retain(|voter| *voter != node);
            target.learners.retain(|learner| *learner != node);
            match self.dice.between(0, 5) {
                0 => {}
                1 => target.learners.push(node),
                _ if was_learner || conf.voters.contains(&node) => target.voters.push(node),
                _ => target.learners.push(node),
            }
        }
        self.contexts += 1;
        self.world.step(at, Input::ProposeConf { context: self.contexts, epoch, target });
        self.laws.check(&mut self.world);
    }

    /// Retires a node without a place in the leader's committed configuration. Older configurations may still name it.
    fn retire(&mut self, at: usize) {
        let is_out = |leader| self.world.core(leader).dismissal(NodeId(at as u64 + 1)).is_some();
        if self.world.leader().is_some_and(is_out) {
            self.world.retire(at);
            self.laws.check(&mut self.world);
        }
    }

    /// Replaces a node's disk by an old copy. A leader must be active that knows what the node has acknowledged, and it
    /// must be the first to reach the node, because no other node can know what is lost. After that, every fault must
    /// be harmless.
    fn restore(&mut self, at: usize) {
        let may_lose = self.may_start(at) && !self.is_owing(at);
        let Some(disk) = self.world.nodes[at].backup.take().filter(|_| may_lose) else { return };
        let Some(leader) = self.world.leader().filter(|leader| *leader != at && !self.is_paused(*leader)) else {
            return;
        };
        let (core, now) = (self.world.core(leader), self.world.local(leader));
        let (epoch, conf) = (core.epoch(), core.conf().cloned());
        let epoch_of = |node: &crate::world::Node| {
            node.core.as_ref().map_or(node.disk.hard_state.epoch, |core| core.hard_state().epoch)
        };
        let is_newest = self.world.nodes.iter().all(|node| epoch_of(node) <= epoch);
        if !core.has_authority(now) || !is_newest || self.world.nodes[at].disk.hard_state.epoch != epoch {
            return;
        }
        self.world.crash(at, 0);
        let own = self.world.nodes[at].disk.clone();
        self.world.restore(at, disk);
        self.laws.note_restore(at);
        let mut net = World::new(1, 0).net;
        for other in (0..self.world.nodes.len()).filter(|other| *other != at && *other != leader) {
            net.cut.extend([(at, other), (other, at)]);
        }
        let weather = std::mem::replace(&mut self.world.net, net);
        let end = self.world.time + self.election_timeout / 2;
        let is_told = |world: &World| world.core(at).leader() == Some(NodeId(leader as u64 + 1));
        while self.world.time < end && self.world.core(at).conf() == conf.as_ref() && !is_told(&self.world) {
            self.pass(self.world.time + MS);
        }
        if is_told(&self.world) {
            self.pass(self.world.time + MS);
            self.owed[at] = Index(self.laws.committed.len() as u64 + 1);
            self.restores += 1;
        } else {
            self.world.restore(at, own);
            self.laws.note_restore(at);
        }
        self.world.net = weather;
    }

    /// Returns true if a restored node still lacks entries that were committed. It knows this only in memory, so a
    /// crash would be one fault too many.
    fn is_owing(&self, at: usize) -> bool {
        self.world.nodes[at].core.as_ref().is_some_and(|core| core.commit() < self.owed[at])
    }

    /// Returns false for a retired node, because its identity never starts again.
    fn may_start(&self, at: usize) -> bool {
        !self.world.nodes[at].is_retired
    }

    fn is_paused(&self, at: usize) -> bool {
        self.world.nodes[at].paused_until > self.world.time
    }

    /// Ends the faults and checks that the cluster recovers: within ten election timeouts there is one leader, a new
    /// write is acknowledged, and all logs are equal.
    fn heal(&mut self) {
        self.world.net = World::new(1, 0).net;
        for at in 0..self.world.nodes.len() {
            self.world.nodes[at].paused_until = 0;
            self.world.mend_disk(at);
            if self.world.nodes[at].core.is_none() && self.may_start(at) {
                self.world.restart(at);
            }
        }
        // The time for messages in flight, plus the election timeouts. Clocks outside the bound may run at half speed.
        let slack = 1_500 * MS + self.election_timeout * 10 * if self.laws.is_wild { 2 } else { 1 };
        let (end, acked) = (self.world.time + slack, self.laws.acked);
        while !(self.laws.acked > acked && self.is_level()) {
            assert!(self.world.time < end, "The cluster heals is broken: no leader, no write or no equal logs in time");
            self.pass(self.world.time + 5 * MS);
            if let Some(leader) = self.world.leader().filter(|_| self.laws.acked == acked) {
                self.contexts += 1;
                self.world.propose(leader, self.contexts);
            }
        }
        self.laws.log_matching(&self.world);
    }

    fn is_level(&self) -> bool {
        let Some(leader) = self.world.leader() else { return false };
        let core = self.world.core(leader);
        let (last, conf) = (core.last(), core.conf().expect("every core is founded"));
        let agrees = |at| {
            let core = self.world.core(at);
            core.last() == last && core.applied() == last.index && core.leader() == Some(NodeId(leader as u64 + 1))
        };
        let has_place = |at: &usize| is_named(conf, NodeId(*at as u64 + 1));
        conf.outgoing.is_empty() && (0..self.world.nodes.len()).filter(has_place).all(agrees)
    }
}

/// Factor by which a crash is more likely while the node's vote is not on its disk.
const VOTES_LOST: u64 = 10;

/// Returns true if a node has a place in a configuration.
pub fn is_named(conf: &ConfState, node: NodeId) -> bool {
    [&conf.voters, &conf.outgoing, &conf.learners].iter().any(|list| list.contains(&node))
}

/// Runs one seed. Returns the reason if a law was broken.
pub fn play(mut run: Run) -> Result<Run, String> {
    let played = catch_unwind(AssertUnwindSafe(|| {
        run.play();
        run
    }));
    played.map_err(words)
}

/// Returns the message of a panic.
pub fn words(panic: Box<dyn Any + Send>) -> String {
    match panic.downcast::<String>() {
        Ok(words) => *words,
        Err(panic) => panic.downcast_ref::<&str>().map_or_else(|| "panicked".into(), |words| words.to_string()),
    }
}

/// Returns the seeds in `TENURE_SEEDS`, or `default`. The defaults are a quick part of what `.ci/run all` asks for.
pub fn seeds(default: Range<u64>) -> Range<u64> {
    let Ok(asked) = std::env::var("TENURE_SEEDS") else { return default };
    let number = |word: &str| word.trim().parse::<u64>().expect("TENURE_SEEDS is a number or a range like 0..100");
    match asked.split_once("..") {
        Some((from, to)) => number(from)..number(to),
        None => number(&asked)..number(&asked) + 1,
    }
}

#[test]
fn no_seed_breaks_a_law() {
    let mut totals = (0, 0, 0, (0, 0));
    let (mut installs, seeds) = (0, seeds(0..100));
    for seed in seeds.clone() {
        let run = play(Run::new(seed)).unwrap_or_else(|why| {
            panic!("seed {seed}: {why}\n  TENURE_SEEDS={seed} cargo test -p tenure-protocol --test core no_seed_breaks_a_law")
        });
        totals.0 += run.world.steps;
        totals.1 += run.laws.elections;
        installs += run.laws.installs;
        totals.2 += run.laws.acked;
        totals.3 = (totals.3.0 + run.laws.reads.0, totals.3.1 + run.laws.reads.1);
    }
    let (steps, elections, acked, (quorum, lease)) = totals;
    println!(
        "{steps} steps, {elections} elections, {acked} writes, {quorum} quorum reads, {lease} lease reads, {installs} installs"
    );
    // Without snapshots, the runs would not test their installation.
    assert!(installs >= (seeds.end - seeds.start) / 100, "only {installs} installs in {seeds:?}");
}

#[test]
fn no_old_copy_of_a_disk_breaks_a_law() {
    let mut restores = 0;
    for seed in seeds(0..20) {
        let run = play(Run::new(seed).with_restores()).unwrap_or_else(|why| {
            panic!("seed {seed}: {why}\n  TENURE_SEEDS={seed} cargo test -p tenure-protocol --test core no_old_copy")
        });
        restores += run.restores;
    }
    println!("{restores} disks were replaced by old copies");
    assert!(restores > 0, "no disk was replaced");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [3, 14, 159] {
        let trace = || play(Run::new(seed)).expect("this seed breaks no law").laws.trace;
        assert_eq!(trace(), trace());
    }
}
