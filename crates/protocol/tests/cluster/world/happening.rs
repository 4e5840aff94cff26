//! The events in the queue of the simulation, and their dispatch to the parts of the world.

use super::*;

/// An event of the simulation.
pub(crate) enum Happening {
    /// A message arrives at the host `to`.
    Arrival {
        from: usize,
        node: NodeId,
        to: usize,
        generation: u64,
        from_run: u64,
        to_run: u64,
        cluster: Option<ClusterId>,
        body: Body,
    },
    /// An input arrives at a state machine.
    Input { at: usize, run: u64, local: LocalInput },
    /// The deadline of a state machine passes.
    Wake { at: usize, run: u64, part: Part, due: u64 },
    /// A sync ends.
    Synced { at: usize, run: u64 },
    /// A sync fails, which is final for this process.
    DiskFails { at: usize, run: u64 },
    /// A host loses its disk.
    DiskIsLost { at: usize },
    /// Another node is started at the address of an existing one.
    Replaced,
    /// The operator restarts the nodes that had another join list.
    Corrected,
    /// An operation on a snapshot ends.
    Imaged { at: usize, run: u64 },
    /// The archiver takes a step.
    Keep { at: usize, run: u64, due: u64 },
    /// A handler ends.
    Handled { at: usize, run: u64, fence: Fence, outcome: Outcome },
    /// Work under a lock or another primitive wakes up.
    Work { at: usize, run: u64, claim: ClaimId, due: u64 },
    /// One side notices that its link is gone.
    Broken { at: usize, peer: usize, generation: u64 },
    /// One side has heard nothing for too long. This counts only if the connection is still cut since that time.
    Silence { at: usize, peer: usize, generation: u64, cut: u64 },
    /// One side notices that nothing is acknowledged on its link.
    Stalled { at: usize, peer: usize, generation: u64 },
    /// A new connection to a peer is refused after the old one has closed, if the peer is still down.
    Refused { at: usize, peer: usize, run: u64 },
    /// Gossip reports that a member is down, if it still is.
    Gone { at: usize, node: NodeId },
    /// Two processes try to connect.
    Connect { a: usize, b: usize },
    /// A host starts again.
    Start { at: usize },
    /// A drained node stops.
    Leave { at: usize, run: u64 },
    /// A node that shuts down looks for its next step.
    ShutDown { at: usize, run: u64 },
    /// A pause may have ended.
    Resume { at: usize },
    /// A starved node loses the CPU for a while.
    Starve { at: usize },
    /// Random faults begin.
    Strike,
    /// The law of progress is checked.
    Progress,
    /// A client makes a call.
    Idea { at: usize, run: u64 },
    /// An event of the ZooKeeper gateway of a node.
    Server { at: usize, run: u64, what: ToServer },
    /// An event of one of ZooKeeper's clients.
    Client { client: usize, what: ToClient },
    /// An event of an external worker.
    Program { program: usize, what: ToProgram },
    /// An event of a member of a set of shards, or of a caller of actors.
    Hosting { at: usize, run: u64, what: ToHosting },
    /// An event of the files of a node.
    Files { at: usize, run: u64, what: ToFiles },
    /// An event of a handler or a caller of workflows.
    Workflows { at: usize, run: u64, what: ToWorkflows },
}

impl World {
    pub(crate) fn happen(&mut self, what: Happening) {
        if let Some(at) = what.host()
            && (self.hosts[at].paused_until > self.time || !self.asleep[at].is_empty())
        {
            return self.asleep[at].push(what);
        }
        match what {
            Happening::Arrival { from, node, to, generation, from_run, to_run, cluster, body } => {
                if self.hosts[to].run != to_run {
                    return;
                }
                if !are_compatible(cluster, self.hosts[to].cluster()) {
                    return self.break_side(to, from, generation);
                }
                self.arrive((from, node, from_run), to, generation, body);
            }
            Happening::Input { at, run, local } => {
                if self.hosts[at].run == run {
                    self.step(at, local);
                }
            }
            Happening::Wake { at, run, part, due } => {
                // Only the latest wake-up counts. An earlier one may still be in the queue.
                if self.hosts[at].run == run && self.hosts[at].wakes[part as usize] == due {
                    self.wake(at, part);
                }
            }
            Happening::Synced { at, run } => {
                if self.hosts[at].run == run {
                    self.synced(at);
                }
            }
            Happening::DiskFails { at, run } => {
                // A process that has ended does not see the result of its last sync. The next process begins its own
                // sync.
                if self.hosts[at].run == run && self.hosts[at].machines.is_some() {
                    self.hosts[at].disk.has_failed = true;
                    let why = String::from("the disk answers with an error");
                    self.hand_on(at, Part::Store, LocalInput::Replica(replica::Input::StorageFailed { why }));
                }
            }
            Happening::DiskIsLost { at } => self.lose_disk(at),
            Happening::Replaced => self.replace(),
            Happening::Corrected => self.correct_lists(),
            Happening::Imaged { at, run } => {
                if self.hosts[at].run == run {
                    self.imaged(at);
                }
            }
            Happening::Keep { at, run, due } => {
                if self.hosts[at].run == run {
                    self.step_archiver(at, due);
                }
            }
            Happening::Handled { at, run, fence, outcome } => {
                if self.hosts[at].run == run
                    && let Some(outcome) = self.await_copies(at, fence, outcome)
                {
                    self.hosts[at].running.remove(&fence);
                    self.hosts[at].handlers.remove(&fence);
                    self.hosts[at].holders.remove(&fence);
                    self.hand_on(at, Part::Application, LocalInput::Worker(worker::Input::Finished { fence, outcome }));
                }
            }
            Happening::Work { at, run, claim, due } => {
                if self.hosts[at].run == run {
                    self.work(at, claim, due);
                }
            }
            Happening::Broken { at, peer, generation } => self.break_side(at, peer, generation),
            Happening::Stalled { at, peer, generation } => self.replace_link(at, peer, generation),
            Happening::Silence { at, peer, generation, cut } => {
                if self.net.side(peer, at).cut == Some(cut) {
                    self.break_side(at, peer, generation);
                }
            }
            Happening::Refused { at, peer, run } => {
                let is_down = self.hosts[peer].machines.is_none() && self.hosts[peer].run == run;
                if is_down && !self.net.is_cut(at, peer) {
                    self.tell_evidence(at, peer, run);
                }
            }
            Happening::Gone { at, node } => {
                let host = &self.hosts[place(node)];
                if host.id != node || host.machines.is_none() {
                    self.gossip(at, node, false);
                }
            }
            Happening::Connect { a, b } => self.connect(a, b),
            Happening::Start { at } => self.start(at),
            Happening::Leave { at, run } => {
                if self.hosts[at].run == run {
                    self.crash_for_a_while(at);
                }
            }
            Happening::ShutDown { at, run } => {
                if self.hosts[at].run == run {
                    self.continue_shutdown(at);
                }
            }
            Happening::Resume { at } => self.wake_up(at),
            Happening::Starve { at } => self.starve(at),
            Happening::Strike => self.strike(),
            Happening::Progress => self.check_progress(),
            Happening::Idea { at, run } => {
                if self.hosts[at].run == run && !self.hosts[at].is_foreign {
                    self.idea(at);
                }
            }
            Happening::Server { at, run, what } => {
                if self.hosts[at].run == run {
                    self.serve(at, what);
                }
            }
            Happening::Client { client, what } => self.step_zookeeper_client(client, what),
            Happening::Program { program, what } => self.step_program(program, what),
            Happening::Hosting { at, run, what } => {
                if self.hosts[at].run == run && self.hosts[at].machines.is_some() {
                    self.step_hosting(at, what);
                }
            }
            Happening::Files { at, run, what } => {
                if self.hosts[at].run == run && self.hosts[at].machines.is_some() {
                    self.step_files(at, what);
                }
            }
            Happening::Workflows { at, run, what } => {
                if self.hosts[at].run == run && self.hosts[at].machines.is_some() {
                    self.step_workflows(at, what);
                }
            }
        }
    }

    fn arrive(&mut self, (from, node, run): (usize, NodeId, u64), to: usize, generation: u64, body: Body) {
        let is_newest = self.net.side(to, from).link.is_some_and(|link| link.generation == generation);
        if is_ordered(&body) && !is_newest {
            return;
        }
        let local = route::receive(node, Incarnation(run), self.hosts[to].id, body);
        let slow = self.slow_hop(to, Part::Gateway);
        if slow.is_none() && self.hosts[to].is_hop_clear(self.time, Part::Gateway, target(&local)) {
            // A short delay inside the host is part of the message's delay, so it needs no event of its own.
            return self.step(to, local);
        }
        self.hop(to, Part::Gateway, slow.unwrap_or(1_000), local);
    }

    fn wake(&mut self, at: usize, part: Part) {
        self.hosts[at].wakes[part as usize] = u64::MAX;
        if self.hosts[at].deadline(part) > self.hosts[at].local(self.time) {
            return self.arm(at, part);
        }
        self.step(at, tick(part));
    }

    fn start(&mut self, at: usize) {
        if self.hosts[at].machines.is_some() || (self.is_calm && !self.hosts[at].is_at_home) {
            return;
        }
        let seed = self.dice.any();
        if self.options.reboot > 0 && self.dice.happens(self.options.reboot) {
            self.hosts[at].offset = self.dice.between(SECOND, 3600 * SECOND);
        }
        self.hosts[at].start(&self.setup, self.time, seed);
        self.tell(at, || "starts".into());
        self.use_errands(at);
        self.start_archiver(at);
        if let Some(replica) = self.hosts[at].replica_mut() {
            self.endings.start(at, replica);
        }
        self.start_files(at);
        self.start_gateway(at);
        self.plan_hosting(at);
        self.plan_workflows(at);
        let run = self.hosts[at].run;
        if self.hosts[at].is_node {
            let host = &self.hosts[at];
            let resolved = replica::Input::Resolved { place: host.listed(host.home), node: host.id };
            self.hand_on(at, Part::Gateway, LocalInput::Replica(resolved));
            for part in [Part::Replica, Part::Master, Part::Worker] {
                self.hand_on(at, Part::Application, tick(part));
            }
        }
        self.hand_on(at, Part::Application, tick(Part::Client));
        for peer in 0..self.hosts.len() {
            self.redial(at, peer);
        }
        let wait = self.dice.between(0, self.options.pace * 2);
        self.queue.add(self.time + wait, Happening::Idea { at, run });
    }
}

impl Happening {
    /// Returns the host whose process handles the event, if there is one.
    fn host(&self) -> Option<usize> {
        match self {
            Self::Arrival { to: at, .. }
            | Self::Input { at, .. }
            | Self::Wake { at, .. }
            | Self::Synced { at, .. }
            | Self::DiskFails { at, .. }
            | Self::Imaged { at, .. }
            | Self::Keep { at, .. }
            | Self::Handled { at, .. }
            | Self::Work { at, .. }
            | Self::Broken { at, .. }
            | Self::Silence { at, .. }
            | Self::Stalled { at, .. }
            | Self::Refused { at, .. }
            | Self::Gone { at, .. }
            | Self::Leave { at, .. }
            | Self::ShutDown { at, .. }
            | Self::Server { at, .. }
            | Self::Hosting { at, .. }
            | Self::Files { at, .. }
            | Self::Workflows { at, .. }
            | Self::Idea { at, .. } => Some(*at),
            Self::Connect { .. }
            | Self::Start { .. }
            | Self::Resume { .. }
            | Self::DiskIsLost { .. }
            | Self::Replaced
            | Self::Corrected
            | Self::Starve { .. }
            | Self::Client { .. }
            | Self::Program { .. }
            | Self::Progress
            | Self::Strike => None,
        }
    }
}

fn tick(part: Part) -> LocalInput {
    match part {
        Part::Replica => LocalInput::Replica(replica::Input::Tick),
        Part::Master => LocalInput::Master(master::Input::Tick),
        Part::Worker => LocalInput::Worker(worker::Input::Tick),
        _ => LocalInput::Client(client::Input::Tick),
    }
}
