//! Tests of the runner, on a model of a cluster in which no time passes.

use super::*;

/// Three nodes with leaders that lose their roles when they are paused or shut down.
struct Model {
    timeline: Timeline,
    stopped: BTreeSet<usize>,
    cuts: BTreeSet<(usize, usize)>,
    /// The node and the fencing token of each leader.
    leaders: Vec<(usize, u64)>,
    knows_nodes: bool,
    voters: Vec<usize>,
    /// The node that holds a new lock after every seventh wait.
    brief_holder: Option<usize>,
    waits: u64,
    paused: Option<usize>,
    /// True if that node was paused with its lock until the session had expired.
    has_lost_brief_lock: bool,
    /// The node that becomes the leader when the first pause ends.
    late_leader: Option<usize>,
    /// For each shutdown, true if it has hit a leader.
    shutdowns: Vec<bool>,
    /// The time to live of all sessions.
    ttl: Duration,
    /// The longest single wait of the runner.
    longest_wait: Duration,
}

impl Model {
    fn led_by(nodes: &[usize]) -> Self {
        let (stopped, cuts) = Default::default();
        let (timeline, leaders) = (Timeline::new(|_, _, _| {}), nodes.iter().copied().zip(1..).collect());
        Self {
            timeline,
            stopped,
            cuts,
            leaders,
            knows_nodes: true,
            voters: vec![0, 1, 2],
            late_leader: None,
            shutdowns: Vec::new(),
            brief_holder: None,
            waits: 0,
            paused: None,
            has_lost_brief_lock: false,
            ttl: Profile::LAN.application_session(),
            longest_wait: Duration::ZERO,
        }
    }

    fn brief_lock(&self) -> Option<(usize, u64)> {
        self.brief_holder.filter(|_| self.waits % 7 == 3).map(|node| (node, 1_000 + self.waits))
    }

    /// Passes the roles of a node to the next node.
    fn depose(&mut self, node: usize) {
        for leader in self.leaders.iter_mut().filter(|leader| leader.0 == node) {
            *leader = ((node + 1) % 3, leader.1 + 100);
        }
    }

    /// Runs a schedule, and returns the victims of each fault.
    async fn victims(&mut self, faults: &[Fault], seed: u64) -> Vec<Vec<usize>> {
        run(self, &Chaos::seeded(Duration::ZERO, seed).faults(faults.to_vec()), Duration::ZERO).await.unwrap();
        self.timeline.faults().into_iter().map(|fault| fault.nodes).collect()
    }

    /// Runs a schedule, and returns its warnings.
    async fn warnings(&mut self, chaos: &Chaos) -> Vec<String> {
        let (sender, warnings) = std::sync::mpsc::channel();
        self.timeline = Timeline::new(move |_, event, text| {
            if event == Event::Warning {
                sender.send(text.to_owned()).unwrap();
            }
        });
        run(self, chaos, Duration::ZERO).await.unwrap();
        warnings.try_iter().collect()
    }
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
        let ttl = self.ttl;
        let holder = |&(node, fence)| Holder { node: self.knows_nodes.then_some(node), role: Some(Fence(fence)), ttl };
        let brief_lock = self.brief_lock();
        Ok(self.leaders.iter().chain(&brief_lock).map(holder).collect())
    }

    fn kill(&mut self, nodes: &[usize]) {
        self.stopped.extend(nodes);
    }

    async fn shutdown(&mut self, node: usize) -> Result<(), Diagnostic> {
        self.shutdowns.push(self.leaders.iter().any(|leader| leader.0 == node));
        self.depose(node);
        self.kill(&[node]);
        Ok(())
    }

    async fn start(&mut self, nodes: &[usize]) -> Result<(), Diagnostic> {
        self.stopped.retain(|node| !nodes.contains(node));
        Ok(())
    }

    fn pause(&mut self, node: usize) {
        self.paused = Some(node);
        self.depose(node);
    }

    fn resume(&mut self, _: usize) {
        self.paused = None;
        self.leaders.extend(self.late_leader.take().zip(Some(1)));
    }

    fn set_cut(&mut self, (one, other): (usize, usize), is_cut: bool) -> Result<bool, Diagnostic> {
        let pair = (one.min(other), one.max(other));
        Ok(if is_cut { !self.cuts.insert(pair) } else { self.cuts.remove(&pair) })
    }

    async fn wait(&mut self, duration: Duration) -> Result<(), Diagnostic> {
        let is_frozen_with_lock = self.brief_lock().is_some() && self.paused == self.brief_holder;
        self.has_lost_brief_lock |= is_frozen_with_lock && duration > Profile::LAN.application_session();
        self.waits += 1;
        self.longest_wait = self.longest_wait.max(duration);
        Ok(())
    }

    async fn settle(&mut self) -> Result<(), Diagnostic> {
        Ok(())
    }
}

#[tokio::test]
async fn the_first_pause_hits_each_leader_once() {
    for seed in 0..20 {
        assert_eq!(Model::led_by(&[1]).victims(&[Fault::Pause], seed).await, [[1]]);
        let mut victims = Model::led_by(&[0, 2, 2]).victims(&[Fault::Pause], seed).await;
        victims.sort();
        assert_eq!(victims, [[0], [2]]);
    }
}

#[tokio::test]
async fn the_first_shutdown_hits_the_leader_and_then_a_follower() {
    for seed in 0..20 {
        for faults in [&[Fault::Shutdown][..], Fault::ALL] {
            let mut model = Model::led_by(&[1]);
            model.victims(faults, seed).await;
            assert_eq!(model.shutdowns, [true, false]);
        }
        let mut model = Model { knows_nodes: false, ..Model::led_by(&[1]) };
        model.victims(&[Fault::Shutdown], seed).await;
        assert!(model.shutdowns.contains(&true));
    }
}

#[tokio::test]
async fn a_schedule_of_shutdowns_pauses_no_holder_of_a_brief_lock() {
    let mut model = Model { brief_holder: Some(2), ..Model::led_by(&[]) };
    model.victims(&[Fault::Shutdown], 0).await;
    assert!(!model.has_lost_brief_lock && !model.shutdowns.is_empty());
}

#[tokio::test]
async fn a_leader_whose_node_is_unknown_is_found_by_trying_the_nodes() {
    for seed in 0..20 {
        let victims = Model { knows_nodes: false, ..Model::led_by(&[1]) }.victims(&[Fault::Pause], seed).await;
        assert_eq!(victims.iter().position(|nodes| *nodes == [1]), Some(victims.len() - 1));
    }
}

#[tokio::test]
async fn the_first_pause_is_repeated_for_a_leader_that_comes_late() {
    let victims = Model { late_leader: Some(2), ..Model::led_by(&[]) }.victims(&[Fault::Pause], 0).await;
    assert_eq!(victims[1..], [[2]]);
}

#[tokio::test]
async fn a_leader_is_cut_off_and_survives_the_crash_of_a_majority() {
    for seed in 0..20 {
        assert_eq!(Model::led_by(&[2]).victims(&[Fault::PartitionedRestart], seed).await, [[2]]);
        assert_eq!(Model::led_by(&[2]).victims(&[Fault::KillMajority], seed).await, [[0, 1]]);
    }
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
async fn the_opening_pauses_a_brief_holder_twice_with_or_without_a_leader() {
    for seed in 0..20 {
        for leaders in [vec![], vec![0]] {
            let mut model = Model { brief_holder: Some(2), waits: seed, ..Model::led_by(&leaders) };
            let victims = model.victims(&[Fault::Pause], seed).await;
            assert!(model.has_lost_brief_lock && victims.len() == leaders.len() + 2, "{victims:?}");
        }
    }
}

#[tokio::test]
async fn a_long_fault_grows_by_the_excess_of_its_holders_session() {
    for fault in [Fault::Pause, Fault::Partition, Fault::KillMajority, Fault::PartitionedRestart] {
        let chaos = Chaos::seeded(Duration::ZERO, 0).faults([fault]);
        let drawn = chaos.schedule(vec![0, 1, 2], Profile::LAN, false).map(|round| round.duration).max().unwrap();
        for (ttl, excess) in [(1, 0), (6, 0), (30, 24), (3_600, 54)] {
            for knows_nodes in [true, false] {
                let mut model = Model { ttl: Duration::from_secs(ttl), knows_nodes, ..Model::led_by(&[1]) };
                let warnings = model.warnings(&chaos).await;
                assert_eq!(model.longest_wait, drawn + Duration::from_secs(excess), "{fault:?}");
                assert_eq!(warnings.iter().any(|it| it.contains("at most 60 s")), ttl > 60, "{warnings:?}");
            }
        }
    }
}

#[tokio::test]
async fn the_pause_of_a_brief_holder_outlasts_its_session() {
    let mut model = Model { ttl: Duration::from_secs(30), brief_holder: Some(2), ..Model::led_by(&[]) };
    model.victims(&[Fault::Pause], 0).await;
    assert!(model.longest_wait > model.ttl);
}

#[tokio::test]
async fn a_duration_that_the_test_has_set_is_kept_with_a_warning() {
    let duration = Duration::from_secs(10);
    let chaos = Chaos::seeded(Duration::ZERO, 0).faults([Fault::Pause]).fault_duration(duration..=duration);
    let mut model = Model { ttl: Duration::from_secs(30), ..Model::led_by(&[1]) };
    let warnings = model.warnings(&chaos).await;
    assert_eq!(model.longest_wait, duration);
    assert!(warnings.len() == 1 && warnings[0].contains("fault_duration"), "{warnings:?}");
}

#[tokio::test]
async fn a_leader_that_keeps_its_role_gives_a_warning() {
    let only = |fault: Fault| Chaos::seeded(Duration::ZERO, 0).faults([fault]);
    assert!(Model::led_by(&[1]).warnings(&only(Fault::Pause)).await.is_empty());
    // A partition deposes no leader of the model.
    let warnings = Model::led_by(&[1]).warnings(&only(Fault::Partition)).await;
    assert!(warnings.len() == 1 && warnings[0].contains("has kept its role"), "{warnings:?}");
}

#[tokio::test]
async fn a_named_fault_that_is_impossible_gives_a_warning() {
    for (faults, expected) in [(&[Fault::Kill, Fault::ProxyReset][..], Event::Warning), (Fault::ALL, Event::Note)] {
        let (sender, events) = std::sync::mpsc::channel();
        let timeline = Timeline::new(move |_, event, text| {
            if text.contains("ProxyReset") {
                sender.send(event).unwrap();
            }
        });
        Model { timeline, ..Model::led_by(&[]) }.victims(faults, 0).await;
        assert_eq!(Vec::from_iter(events.try_iter()), [expected]);
    }
}
