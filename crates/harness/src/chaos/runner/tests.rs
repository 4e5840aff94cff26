//! Tests of the runner, on a model of a cluster in which time is only counted.

use std::collections::{BTreeSet, VecDeque};

use tempfile::TempDir;
use tenure_platform::switches::Switches;
use tenure_protocol::{Fence, Profile, Revision};

use super::*;
use crate::ProxyState;
use crate::chaos::{ProcessId, Timeline};

/// Three nodes with elections, whose leaders lose their roles when they are shut down, or paused beyond their sessions.
struct Model {
    timeline: Timeline,
    folder: TempDir,
    time: Duration,
    revision: u64,
    stopped: BTreeSet<usize>,
    cuts: BTreeSet<(usize, usize)>,
    /// The node that is paused, and the time since when.
    paused: Option<(usize, Duration)>,
    /// The number of restarts of each node.
    restarts: [u32; 3],
    /// The candidates of each election, beginning with its leader, and the leader's fencing token.
    elections: Vec<(VecDeque<usize>, u64)>,
    /// True if the elections are locks.
    has_lasting_locks: bool,
    knows_nodes: bool,
    voters: Vec<usize>,
    /// The nodes that get brief work after every seventh wait, and the grants of that work.
    workers: Vec<(usize, Held)>,
    work: Vec<(usize, Held, u64)>,
    waits: u64,
    /// The node that becomes a leader when the first pause ends.
    late_leader: Option<usize>,
    /// True if the program writes, watches and uses a database.
    uses_everything: bool,
    proxies: [ProxyState; 3],
    /// For each shutdown, true if it has hit a leader.
    shutdowns: Vec<bool>,
    /// The time at which each cut began, and the time of each kill.
    cut_times: Vec<Duration>,
    kill_times: Vec<Duration>,
    /// The time to live of all sessions.
    ttl: Duration,
    /// The longest single wait of the runner.
    longest_wait: Duration,
}

impl Model {
    fn led_by(nodes: &[usize]) -> Self {
        Self {
            timeline: Timeline::new(|_, _, _| {}),
            folder: tempfile::tempdir().unwrap(),
            time: Duration::ZERO,
            revision: 10,
            stopped: BTreeSet::new(),
            cuts: BTreeSet::new(),
            paused: None,
            restarts: [0; 3],
            elections: nodes.iter().map(|node| candidates(*node)).zip(1..).collect(),
            has_lasting_locks: false,
            knows_nodes: true,
            voters: vec![0, 1, 2],
            workers: Vec::new(),
            work: Vec::new(),
            waits: 0,
            late_leader: None,
            uses_everything: false,
            proxies: [ProxyState::Open; 3],
            shutdowns: Vec::new(),
            cut_times: Vec::new(),
            kill_times: Vec::new(),
            ttl: Profile::LAN.application_session(),
            longest_wait: Duration::ZERO,
        }
    }

    /// Returns a service that can meet every situation.
    fn busy() -> Self {
        let workers = (0..3).flat_map(|node| [(node, Held::Task), (node, Held::Lock("lock stock".into()))]).collect();
        Self { workers, uses_everything: true, ..Self::led_by(&[1]) }
    }

    /// Ends the grants of a node, which campaigns again.
    fn depose(&mut self, node: usize) {
        self.work.retain(|grant| grant.0 != node);
        for (candidates, fence) in &mut self.elections {
            if candidates[0] == node {
                self.revision += 1;
                *fence = self.revision;
            }
            candidates.retain(|candidate| *candidate != node);
            candidates.push_back(node);
        }
    }

    /// Does what the client of a node does with its switches.
    fn report(&self, node: usize) {
        let switches = self.switches(node);
        if switches.get(Switch::HoldResponses).is_some() {
            switches.set(Switch::WriteWaited, 1);
            switches.set(Switch::ResponseLost, 1);
        }
        if switches.get(Switch::ForgetChanges).is_some() {
            switches.set(Switch::WatchGap, 1);
        }
    }

    /// Runs a schedule, and returns the victims of each fault.
    async fn victims(&mut self, faults: &[Fault], seed: u64) -> Vec<Vec<usize>> {
        run(self, &Chaos::seeded(Duration::ZERO, seed).faults(faults.to_vec()), Duration::ZERO).await.unwrap();
        self.timeline.faults().into_iter().map(|fault| fault.nodes).collect()
    }

    /// Runs a schedule, and returns its lines of one kind.
    async fn lines(&mut self, chaos: &Chaos, wanted: Event) -> Vec<String> {
        let (sender, lines) = std::sync::mpsc::channel();
        self.timeline = Timeline::new(move |_, event, text| {
            if event == wanted {
                sender.send(text.to_owned()).unwrap();
            }
        });
        run(self, chaos, Duration::ZERO).await.unwrap();
        lines.try_iter().collect()
    }
}

fn candidates(leader: usize) -> VecDeque<usize> {
    (0..3).map(|offset| (leader + offset) % 3).collect()
}

fn only(fault: Fault) -> Chaos {
    Chaos::seeded(Duration::ZERO, 0).faults([fault])
}

impl Target for Model {
    fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    fn profile(&self) -> Profile {
        Profile::LAN
    }

    fn running(&self) -> Vec<usize> {
        (0..3).filter(|node| !self.stopped.contains(node)).collect()
    }

    async fn voters(&self) -> Vec<usize> {
        self.voters.clone()
    }

    async fn holders(&self) -> Result<Vec<Holder>, Error> {
        let role = if self.has_lasting_locks { Held::Lock } else { Held::Leadership };
        let elections = self.elections.iter().enumerate();
        let leaders = elections.map(|(number, (candidates, fence))| (candidates[0], role(number.to_string()), *fence));
        let holder = |(node, held, fence): (usize, Held, u64)| Holder {
            node: self.knows_nodes.then_some(node),
            process: ProcessId::Client(Some(node as u32 + 10 * self.restarts[node])),
            held,
            fence: Fence(fence),
            ttl: self.ttl,
        };
        Ok(leaders.chain(self.work.iter().cloned()).map(holder).collect())
    }

    async fn revision(&self) -> Result<Revision, Error> {
        Ok(Revision(self.revision))
    }

    fn switches(&self, node: usize) -> Switches {
        Switches::new(self.folder.path().join(node.to_string()))
    }

    fn kill(&mut self, nodes: &[usize]) {
        self.stopped.extend(nodes);
        self.kill_times.push(self.time);
        nodes.iter().for_each(|node| self.restarts[*node] += 1);
    }

    async fn shutdown(&mut self, node: usize) -> Result<(), Diagnostic> {
        self.shutdowns.push(self.elections.iter().any(|(candidates, _)| candidates[0] == node));
        self.depose(node);
        self.kill(&[node]);
        Ok(())
    }

    async fn start(&mut self, nodes: &[usize]) -> Result<(), Diagnostic> {
        self.stopped.retain(|node| !nodes.contains(node));
        Ok(())
    }

    fn pause(&mut self, node: usize) {
        self.paused = Some((node, self.time));
    }

    fn resume(&mut self, _: usize) {
        self.paused = None;
        self.elections.extend(self.late_leader.take().map(candidates).zip(Some(1)));
    }

    fn set_cut(&mut self, (one, other): (usize, usize), is_cut: bool) -> Result<bool, Diagnostic> {
        let pair = (one.min(other), one.max(other));
        self.cut_times.extend(is_cut.then_some(self.time));
        Ok(if is_cut { !self.cuts.insert(pair) } else { self.cuts.remove(&pair) })
    }

    fn has_proxies(&self) -> bool {
        self.uses_everything
    }

    fn set_proxies(&mut self, node: usize, state: ProxyState) -> ProxyState {
        std::mem::replace(&mut self.proxies[node], state)
    }

    async fn wait(&mut self, duration: Duration) -> Result<(), Diagnostic> {
        (self.time, self.waits) = (self.time + duration, self.waits + 1);
        self.longest_wait = self.longest_wait.max(duration);
        let paused = self.paused.map(|(node, _)| node);
        self.work.retain(|grant| Some(grant.0) == paused);
        for (node, held) in &self.workers {
            if self.waits % 7 == 3 && Some(*node) != paused {
                self.revision += 1;
                self.work.push((*node, held.clone(), self.revision));
            }
        }
        if let Some((node, since)) = self.paused
            && self.time - since > self.ttl
        {
            self.depose(node);
        }
        (0..3).filter(|_| self.uses_everything).for_each(|node| self.report(node));
        Ok(())
    }

    async fn settle(&mut self) -> Result<(), Diagnostic> {
        Ok(())
    }
}

#[tokio::test]
async fn a_default_run_reaches_every_situation_in_less_than_three_minutes_and_undoes_everything() {
    for seed in 0..20 {
        let mut model = Model { waits: seed, ..Model::busy() };
        let report = model.lines(&Chaos::seeded(Duration::from_secs(30), seed), Event::Report).await;
        assert_eq!(model.timeline.situations(), Situation::ALL);
        assert_eq!(Vec::from_iter(report.iter().map(|line| line.starts_with("reached:"))), [true; 7], "{report:?}");
        // The rest of four minutes is for restarts and recoveries, which take no time in the model.
        assert!(model.time < Duration::from_secs(160), "{:?}", model.time);
        assert_eq!(model.proxies, [ProxyState::Open; 3]);
        assert!((0..3).all(|node| Switch::ALL.iter().all(|switch| model.switches(node).get(*switch).is_none())));
    }
}

#[tokio::test]
async fn a_default_run_that_reaches_few_situations_says_so() {
    let chaos = Chaos::seeded(Duration::ZERO, 0);
    let warnings = Model::led_by(&[]).lines(&chaos, Event::Warning).await;
    assert!(warnings.len() == 1 && warnings[0].contains("only 0 of 6 situations"), "{warnings:?}");
    assert!(!Model::busy().lines(&chaos, Event::Warning).await.concat().contains("situations"));
    let report = Model::led_by(&[0]).lines(&only(Fault::Pause), Event::Report).await;
    assert_eq!(Vec::from_iter(report.iter().map(|line| line.starts_with("reached:"))), [true, true, false, false]);
}

#[tokio::test]
async fn the_first_pauses_follow_the_leadership_until_it_has_gone_round() {
    for seed in 0..20 {
        for has_lasting_locks in [false, true] {
            let mut model = Model { has_lasting_locks, ..Model::led_by(&[1]) };
            assert_eq!(model.victims(&[Fault::Pause], seed).await, [[1], [2], [0]]);
            assert_eq!(model.timeline.situations(), [Situation::PausedHolder, Situation::ReturningLeader]);
        }
        assert_eq!(Model::led_by(&[0, 2, 2]).victims(&[Fault::Pause], seed).await, [[0], [1], [2]]);
    }
}

#[tokio::test]
async fn a_leader_that_was_restarted_does_not_count_as_returning() {
    let mut model = Model::led_by(&[1]);
    let chaos = Chaos::seeded(Duration::from_mins(10), 0).faults([Fault::Shutdown, Fault::Slow]);
    run(&mut model, &chaos, Duration::ZERO).await.unwrap();
    assert!(model.shutdowns.iter().filter(|has_hit_leader| **has_hit_leader).count() > 3);
    assert_eq!(model.timeline.situations(), []);
}

#[tokio::test]
async fn the_first_shutdown_hits_the_leader_and_then_a_follower() {
    for seed in 0..20 {
        for faults in [&[Fault::Shutdown][..], Fault::ALL] {
            let mut model = Model::led_by(&[1]);
            model.victims(faults, seed).await;
            assert_eq!(model.shutdowns, [true, false]);
        }
    }
}

#[tokio::test]
async fn all_copies_take_their_turns_if_the_node_of_the_leader_is_unknown() {
    for (seed, fault) in (0..20).zip([Fault::Pause, Fault::Shutdown].into_iter().cycle()) {
        let mut victims = Model { knows_nodes: false, ..Model::led_by(&[1]) }.victims(&[fault], seed).await;
        victims.sort();
        assert_eq!(victims, [[0], [1], [2]]);
    }
}

#[tokio::test]
async fn the_first_pause_is_repeated_for_a_leader_that_comes_late() {
    let victims = Model { late_leader: Some(2), ..Model::led_by(&[]) }.victims(&[Fault::Pause], 0).await;
    assert_eq!(victims[1..], [[2], [0], [1]]);
    assert_eq!(Model::led_by(&[]).victims(&[Fault::Pause], 0).await.len(), 1);
}

#[tokio::test]
async fn a_pause_waits_until_its_victim_has_a_brief_lock_or_a_task() {
    let kinds = [(Held::Lock("lock stock".into()), Situation::PausedHolder), (Held::Task, Situation::LostLease)];
    for (seed, (held, situation)) in (0..28).zip(kinds.into_iter().cycle()) {
        let mut model = Model { workers: vec![(2, held)], waits: seed / 2, ..Model::led_by(&[]) };
        assert_eq!(model.victims(&[Fault::Pause], seed).await, [[2]]);
        assert_eq!(model.timeline.situations(), [situation]);
    }
}

#[tokio::test]
async fn a_leader_is_cut_off_and_survives_the_crash_of_a_majority() {
    for seed in 0..20 {
        assert_eq!(Model::led_by(&[2]).victims(&[Fault::PartitionedRestart], seed).await, [[2]]);
        assert_eq!(Model::led_by(&[2]).victims(&[Fault::KillMajority], seed).await, [[0, 1]]);
    }
}

#[tokio::test]
async fn a_partitioned_copy_crashes_in_the_middle_of_its_partition() {
    let mut model = Model::busy();
    model.victims(&[Fault::PartitionedRestart], 0).await;
    assert_eq!(model.kill_times, [model.cut_times[0] + Duration::from_millis(7_500)]);
    assert!(model.timeline.situations().contains(&Situation::CrashWithWrites));
}

#[tokio::test]
async fn the_faults_of_the_test_outlast_a_schedule() {
    for seed in 0..20 {
        let mut model = Model { stopped: [2].into(), cuts: [(0, 1)].into(), ..Model::led_by(&[2]) };
        assert!(!model.victims(Fault::ALL, seed).await.concat().contains(&2));
        assert_eq!((model.stopped, model.cuts), ([2].into(), [(0, 1)].into()));
    }
}

#[tokio::test]
async fn a_schedule_without_a_possible_fault_is_an_error() {
    let chaos = Chaos::seeded(Duration::MAX, 0).faults([Fault::ProxyStall]);
    let error = run(&mut Model::led_by(&[]), &chaos, Duration::ZERO).await.unwrap_err();
    assert!(error.message.contains("none of its faults"), "{error:?}");
}

#[tokio::test]
async fn the_crash_of_a_majority_includes_the_only_voter() {
    for seed in 0..20 {
        let victims = Model { voters: vec![1], ..Model::led_by(&[]) }.victims(&[Fault::KillMajority], seed).await;
        assert!(victims[0].contains(&1), "{victims:?}");
    }
}

#[tokio::test]
async fn the_long_faults_grow_with_the_longest_session() {
    for fault in [Fault::Pause, Fault::Partition, Fault::KillMajority] {
        for (ttl, length) in [(1, 15_000), (6, 15_000), (30, 33_500), (3_600, 63_500)] {
            for knows_nodes in [true, false] {
                let mut model = Model { ttl: Duration::from_secs(ttl), knows_nodes, ..Model::led_by(&[1]) };
                let warnings = model.lines(&only(fault), Event::Warning).await;
                assert_eq!(model.longest_wait, Duration::from_millis(length), "{fault:?}");
                assert_eq!(warnings.iter().any(|it| it.contains("at most 60 s")), ttl > 60, "{warnings:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_duration_that_the_test_has_set_is_kept_with_a_warning() {
    let duration = Duration::from_secs(10);
    let mut model = Model { ttl: Duration::from_secs(30), ..Model::led_by(&[1]) };
    let warnings = model.lines(&only(Fault::Pause).fault_duration(duration..=duration), Event::Warning).await;
    assert_eq!(model.longest_wait, duration);
    assert!(warnings.len() == 1 && warnings[0].contains("fault_duration"), "{warnings:?}");
}

#[tokio::test]
async fn a_leader_that_keeps_its_role_gives_a_warning() {
    assert!(Model::led_by(&[1]).lines(&only(Fault::Pause), Event::Warning).await.is_empty());
    // A partition deposes no leader of the model.
    let warnings = Model::led_by(&[1]).lines(&only(Fault::Partition), Event::Warning).await;
    assert!(warnings.len() == 1 && warnings[0].contains("has kept its role"), "{warnings:?}");
}

#[tokio::test]
async fn a_named_fault_that_is_impossible_gives_a_warning() {
    for (faults, expected) in [(&[Fault::Kill, Fault::ProxyReset][..], Event::Warning), (Fault::ALL, Event::Note)] {
        for event in [Event::Warning, Event::Note] {
            let chaos = Chaos::seeded(Duration::ZERO, 0).faults(faults.to_vec());
            let lines = Model::led_by(&[]).lines(&chaos, event).await;
            assert_eq!(lines.concat().contains("ProxyReset"), event == expected, "{lines:?}");
        }
    }
}

#[test]
fn the_calls_of_a_fault_begin_with_the_oldest_in_progress_and_end_when_it_is_undone() {
    let (sender, lines) = std::sync::mpsc::channel();
    let timeline = Timeline::new(move |_, _, text| sender.send(text.to_owned()).unwrap());
    let round = only(Fault::Kill).schedule(vec![0], Profile::LAN, false).next().unwrap();
    assert_eq!([(); 4].map(|()| timeline.begin_call()), [0, 1, 2, 3]);
    timeline.end_call(0);
    timeline.end_call(2);
    timeline.begin_fault(&round);
    timeline.begin_call();
    timeline.undo_fault(&round);
    timeline.begin_call();
    timeline.end_fault();
    timeline.report(&[], false);
    assert_eq!(timeline.faults()[0].calls, 1..=4);
    assert_eq!(lines.try_iter().last(), Some(format!("     3 calls during: {round}")));
}
