//! External workers: programs that run attempts through a node, and move to another one when it does not answer.
//!
//! A program and its node talk without delay, unless the program is cut off or the node is paused. The checks look at
//! what the programs run, and not at the grants in the log (D18, D19).

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_protocol::effects::LocalInput;
use tenure_protocol::master::Grant;
use tenure_protocol::profile::shortened;
use tenure_protocol::version::Version;
use tenure_protocol::worker::{
    AbortCause, Address, ExternalWorkerEvent, Handout, HandoutInput, Input, Moved, OutsideInput, PollFacts, RunOrder,
    WorkerRegistration,
};
use tenure_protocol::{Fence, Incarnation, NodeId, TaskId};
use tenure_state::{Answer, Offer, Outcome, Query};

use super::resources::offered;
use super::{Happening, Seen, World};
use crate::checks::progress::LiveWorker;
use crate::checks::resources::Holder;
use crate::host::{KINDS, Part, behaviour};
use crate::options::{MS, SECOND};

/// A program.
pub struct Program {
    address: Address,
    pub can_move: bool,
    /// The host of its present node.
    at: usize,
    /// The end of its lease. `None` until its first registration is answered.
    lease: Option<u64>,
    /// True if its lease has ended, and it keeps attempts that survive outages.
    has_lapsed: bool,
    /// The time at which it gives up its node, unless that answers. Zero if the node has ended the stay.
    patience: u64,
    /// True if its present node has answered.
    has_arrived: bool,
    /// It reaches no node before this time.
    pub cut_until: u64,
    /// The time by which its poll for the next attempt is too late, if it is.
    pub late_by: Option<u64>,
    intake: PollFacts,
    held: BTreeMap<Fence, WorkerAttempt>,
    last_fence: Fence,
}

/// An attempt that a program has.
struct WorkerAttempt {
    grant: Grant,
    options: tenure_state::Options,
    holder: Holder,
    since: u64,
    /// `None` while it runs.
    outcome: Option<Outcome>,
    is_stopping: bool,
}

/// An attempt that a node holds for a program.
pub struct Relayed {
    pub(super) address: Address,
    pub(super) run: RunOrder,
    pub(super) handout: Handout,
    /// The time at which it came, if it has found no free slot.
    pub(super) queued_at: Option<u64>,
}

/// An event of a program.
pub enum ToProgram {
    Beat,
    Polls,
    Returns(Fence, Outcome),
}

impl Relayed {
    /// Returns true if the program has the attempt, and may continue to run it.
    pub(super) fn is_running(&self) -> bool {
        !self.handout.is_queued() && !self.handout.is_stopping()
    }
}

impl Program {
    /// Returns the attempts that run at this time, except those that may overlap with others (D26).
    pub fn running(&self, time: u64) -> impl Iterator<Item = (Fence, TaskId)> {
        let has_lease = self.lease.is_some_and(|until| time < until);
        let running = self.held.values().filter(move |held| has_lease && held.outcome.is_none());
        running
            .filter(|held| held.options.survive_outage.is_zero())
            .map(|held| (held.grant.fence, held.grant.attempt.task))
    }

    pub(super) fn holder(&mut self, fence: Fence) -> Option<&mut Holder> {
        self.held.get_mut(&fence).map(|held| &mut held.holder)
    }

    /// Keeps only the attempts that survive for so long without a lease. Returns false if there are none.
    fn outlast(&mut self, outage: Duration) -> bool {
        let survives = |held: &WorkerAttempt| outage < held.options.survive_outage;
        if !self.can_move || !self.held.values().any(survives) {
            return false;
        }
        self.held.retain(|_, held| survives(held));
        self.has_lapsed = true;
        true
    }

    fn new(worker: NodeId, at: usize, cut_until: u64) -> Self {
        let (address, held) = (Address { worker, moves: Incarnation(0) }, BTreeMap::new());
        // The second program is of an earlier release.
        let can_move = (worker.0 - FIRST_ID) % IDS_APART != 1;
        Self {
            address,
            can_move,
            at,
            lease: None,
            has_lapsed: false,
            patience: 0,
            has_arrived: false,
            cut_until,
            late_by: None,
            intake: PollFacts::new(SLOTS, false),
            held,
            last_fence: Fence(0),
        }
    }
}

impl World {
    /// Starts a program, which tries this node first.
    pub fn start_program(&mut self, at: usize) {
        let at = (at + self.options.nodes - 1) % self.options.nodes;
        let program = self.programs.len();
        self.programs.push(Program::new(NodeId(FIRST_ID + program as u64), at, 0));
        self.queue.add(self.time, Happening::Program { program, what: ToProgram::Beat });
    }

    /// Returns the programs that have a lease from their present node, and poll there.
    pub fn live_programs(&self) -> impl Iterator<Item = LiveWorker> {
        let is_live = |it: &&Program| {
            it.has_arrived && it.intake.offered_slots() > 0 && (it.cut_until..it.patience).contains(&self.time)
        };
        self.programs.iter().filter(is_live).map(|&Program { address, at, .. }| {
            let own = self.hosts[at].relayed.iter().filter(|(_, relayed)| relayed.address == address);
            self.hosts[at].live_worker(address.worker, SLOTS, own.map(|(fence, _)| *fence))
        })
    }

    pub(super) fn step_program(&mut self, program: usize, what: ToProgram) {
        match what {
            ToProgram::Beat => {
                self.queue.add(self.time + BEAT, Happening::Program { program, what: ToProgram::Beat });
                self.beat(program);
            }
            ToProgram::Polls => {
                let intake = &mut self.programs[program].intake;
                intake.open_poll();
                intake.close_poll(true);
                self.offer_intake(program);
            }
            ToProgram::Returns(fence, outcome) => {
                // A program reports nothing about an attempt that it has stopped.
                let held = &mut self.programs[program].held;
                match held.get_mut(&fence) {
                    Some(WorkerAttempt { is_stopping: true, .. }) => drop(held.remove(&fence)),
                    Some(held) => held.outcome = Some(outcome),
                    None => {}
                }
            }
        }
        self.exchange(program);
    }

    /// Handles news of an external worker at a node.
    pub(super) fn hear_news(&mut self, at: usize, address: Address, news: ExternalWorkerEvent) {
        let program = self.programs.iter().position(|program| program.address == address && program.at == at);
        let reached = program.filter(|&program| self.programs[program].cut_until <= self.time);
        match news {
            ExternalWorkerEvent::Start(run) => {
                let fence = run.grant.fence;
                let is_brought = run.grant.payload == BROUGHT;
                let queued_at = (!is_brought && self.lacks_slot(at, address)).then_some(self.time);
                let handout = self.new_handout(&run);
                self.hosts[at].relayed.insert(fence, Relayed { address, run, handout, queued_at });
                if is_brought {
                    self.step_handout(at, fence, HandoutInput::Named);
                }
                if let Some(held) = program.and_then(|program| self.programs[program].held.get(&fence)) {
                    self.tell_worker(at, Input::Began { fence, ran: Duration::from_nanos(self.time - held.since) });
                }
            }
            ExternalWorkerEvent::Recall(through) => self.recall(at, address, through),
            ExternalWorkerEvent::Renewed(sent) => {
                if let Some(program) = reached.map(|program| &mut self.programs[program])
                    && (std::mem::take(&mut program.has_lapsed) || program.lease.is_none_or(|until| self.time < until))
                {
                    program.lease = program.lease.max(Some(sent + shortened(TTL).as_nanos() as u64));
                    (program.patience, program.has_arrived) = (self.time + PATIENCE, true);
                }
            }
            ExternalWorkerEvent::Silent => {
                let own = self.hosts[at].relayed.iter().filter(|(_, relayed)| relayed.address == address);
                for fence in own.map(|(&fence, _)| fence).collect::<Vec<_>>() {
                    self.step_handout(at, fence, HandoutInput::Abandoned);
                }
            }
            ExternalWorkerEvent::Ended(_) => {
                reached.into_iter().for_each(|program| self.programs[program].patience = 0)
            }
        }
        program.into_iter().for_each(|program| self.exchange(program));
    }

    /// Handles the order to stop an attempt. Returns false if no program has it.
    pub(super) fn abort_relayed(&mut self, at: usize, fence: Fence, why: AbortCause) -> bool {
        let Some(relayed) = self.hosts[at].relayed.get_mut(&fence) else { return false };
        relayed.handout.step(HandoutInput::Stop);
        if why == AbortCause::SessionLost || relayed.handout.is_queued() {
            self.end_relayed(at, fence, stopped());
        }
        true
    }

    fn beat(&mut self, index: usize) {
        let (time, is_stormy) = (self.time, self.options.programs > 0 && !self.is_calm);
        if is_stormy && self.dice.happens(10) {
            self.programs[index].cut_until = time + self.dice.between(0, 2 * TTL.as_nanos() as u64);
        }
        let outage = self.programs[index].lease.and_then(|until| time.checked_sub(until));
        if outage.is_some_and(|outage| !self.programs[index].outlast(Duration::from_nanos(outage))) {
            self.replace_program(index);
        }
        let program = &mut self.programs[index];
        if program.cut_until > time || self.check.oracle.version() < Version::FLOOR {
            return;
        }
        let oracle = &mut self.check.oracle;
        let mut is_open = |held: &WorkerAttempt| {
            oracle.task(held.grant.attempt.task).is_some_and(|it| it.live == Some(held.grant.fence))
        };
        program.held.retain(|_, held| held.outcome.is_none() || is_open(held));
        if program.patience <= time || (is_stormy && self.dice.happens(60)) {
            self.register(index);
        }
        let Program { address, at, .. } = self.programs[index];
        self.tell_worker(at, Input::Outside(address, OutsideInput::Heard(time)));
        if self.options.has_prefetch {
            self.tell_worker(at, Input::Outside(address, OutsideInput::AllowPrefetch));
        }
    }

    /// Stops all attempts of a program, which then has a new id.
    fn replace_program(&mut self, index: usize) {
        if self.programs[index].held.values().any(|held| held.outcome.is_none()) {
            self.seen.iter_mut().for_each(|seen| seen.push(Seen::Line("the program stops its attempts".into())));
        }
        let old = &self.programs[index];
        self.programs[index] = Program::new(NodeId(old.address.worker.0 + IDS_APART), old.at, old.cut_until);
    }

    /// Registers a program at the next node, with its attempts if it still has a session.
    fn register(&mut self, index: usize) {
        let Program { address, can_move, lease, last_fence, .. } = self.programs[index];
        if !can_move && lease.is_some() {
            return;
        }
        let Answer::OutsideAttempts(found) = self.check.oracle.state.query(&Query::OutsideAttempts(address.worker))
        else {
            panic!("the state answers every query");
        };
        let moved = found.filter(|_| lease.is_some()).map(|found| {
            let held = found.attempts.iter().filter_map(|(_, fence)| self.programs[index].held.get(fence));
            let held = held
                .map(|held| (Grant { payload: BROUGHT.into(), ..held.grant.clone() }, held.options.clone()))
                .collect();
            let gpu_ids = self.programs[index].held.iter();
            let gpu_ids =
                gpu_ids.filter_map(|(fence, it)| Some((*fence, it.holder.allocation.gpu_ids.clone()?))).collect();
            Moved { session: found.session, held, gpu_ids, last_fence }
        });
        let at = self.programs[index].at;
        match moved {
            Some(_) => self.programs[index].address.moves.0 += 1,
            None => self.replace_program(index),
        }
        let program = &mut self.programs[index];
        program.at = (at + 1) % self.options.nodes;
        (program.patience, program.has_arrived) = (self.time + PATIENCE, false);
        let (address, at) = (program.address, program.at);
        let (kinds, labels) = (KINDS.map(str::to_owned).into(), [("at".to_owned(), "outside".to_owned())].into());
        let offer = Offer { label: format!("p{index}"), slots: SLOTS, kinds, labels };
        let program = tenure_state::Program { ttl: TTL, can_move, ..tenure_state::Program::default() };
        let (resources, gpu_ids) = offered(self.options.has_resources, address.moves.0, self.options.spare_gpus);
        let offer = tenure_state::WorkerOffer { resources, ..offer.into() };
        let registration = Box::new(WorkerRegistration { program, offer, gpu_ids, moved });
        self.tell_worker(at, Input::Outside(address, OutsideInput::Register(registration)));
    }

    /// Lets a program fetch attempts, learn which must stop, and report, if it reaches its node.
    fn exchange(&mut self, index: usize) {
        self.check_prefetched();
        let Program { address, at, lease, has_arrived, cut_until, .. } = self.programs[index];
        let is_reached = cut_until <= self.time && self.hosts[at].paused_until <= self.time;
        if !is_reached || !has_arrived || lease.is_none_or(|until| until <= self.time) {
            return;
        }
        let own = self.hosts[at].relayed.iter().filter(|(_, relayed)| relayed.address == address);
        for (fence, is_fetched, must_stop) in
            own.map(|(&fence, it)| (fence, !it.handout.is_queued(), it.handout.is_stopping())).collect::<Vec<_>>()
        {
            if !is_fetched && self.lacks_slot(at, address) {
                continue;
            }
            match self.programs[index].held.get_mut(&fence) {
                _ if !is_fetched => self.poll_for(index, fence),
                // The time for the last words of an attempt ends, also if the program has never named it.
                None if must_stop => self.end_relayed(at, fence, stopped()),
                None => self.step_handout(at, fence, HandoutInput::Polled { is_held: Some(false), key: None }),
                Some(WorkerAttempt { outcome: Some(outcome), .. }) => {
                    let outcome = outcome.clone();
                    self.end_relayed(at, fence, outcome);
                }
                Some(held) if must_stop && !held.is_stopping => {
                    held.is_stopping = true;
                    let what = ToProgram::Returns(fence, stopped());
                    self.queue
                        .add(self.time + self.dice.between(0, SECOND), Happening::Program { program: index, what });
                }
                Some(_) => self.step_handout(at, fence, HandoutInput::Polled { is_held: Some(true), key: None }),
            }
        }
    }

    /// Fetches an attempt, unless the poll comes too late. Then the node withdraws the slots and hands the attempt
    /// back.
    fn poll_for(&mut self, index: usize, fence: Fence) {
        let Some(late_by) = self.programs[index].late_by.take().or_else(|| self.draw_late_poll()) else {
            return self.fetch(index, fence);
        };
        let at = self.programs[index].at;
        if self.programs[index].intake.on_overdue(true) {
            self.offer_intake(index);
            self.step_handout(at, fence, HandoutInput::Abandoned);
        }
        self.queue.add(self.time + late_by, Happening::Program { program: index, what: ToProgram::Polls });
    }

    fn offer_intake(&mut self, index: usize) {
        let slots = self.programs[index].intake.offered_slots();
        let Program { address, at, .. } = self.programs[index];
        self.tell_worker(at, Input::Outside(address, OutsideInput::Slots(slots)));
    }

    fn fetch(&mut self, index: usize, fence: Fence) {
        let Program { address, at, .. } = self.programs[index];
        let relayed = self.hosts[at].relayed.get_mut(&fence).expect("the caller has found it");
        relayed.handout.step(HandoutInput::Fetched(None));
        let run = relayed.run.clone();
        self.check_start(address.worker, &run);
        let others = self.programs[index].held.values().filter(|held| held.outcome.is_none()).map(|held| &held.holder);
        let (holder, verdict) =
            Holder::start(&run, others, offered(self.options.has_resources, address.moves.0, self.options.spare_gpus));
        self.judge(verdict);
        let RunOrder { grant, options, .. } = run;
        if let Some(seen) = &mut self.seen {
            seen.push(Seen::Fetched(grant.attempt, at));
        }
        if let Some((span, outcome)) = behaviour(&grant.kind, grant.attempt, fence, self.dice.any()) {
            let span = if self.options.has_prefetch && grant.kind == KINDS[0] { span / 100 } else { span };
            let what = ToProgram::Returns(fence, outcome);
            self.queue.add(self.time + span.as_nanos() as u64, Happening::Program { program: index, what });
        }
        self.write_checkpoints(at, grant.attempt.task, fence);
        let program = &mut self.programs[index];
        program.last_fence = program.last_fence.max(fence);
        program.held.insert(
            fence,
            WorkerAttempt { grant, options: *options, holder, since: self.time, outcome: None, is_stopping: false },
        );
        self.tell_worker(at, Input::Began { fence, ran: Duration::ZERO });
    }

    pub(super) fn end_relayed(&mut self, at: usize, fence: Fence, outcome: Outcome) {
        self.hosts[at].relayed.remove(&fence);
        self.hosts[at].lenders.remove(&fence);
        self.tell_worker(at, Input::Finished { fence, outcome });
    }

    pub(super) fn tell_worker(&mut self, at: usize, input: Input) {
        self.hand_on(at, Part::Application, LocalInput::Worker(input));
    }
}

fn stopped() -> Outcome {
    Outcome::Failed { message: "stopped".into(), retry: true, output: bytes::Bytes::new() }
}

/// The ids of programs are far above the ids of nodes.
const FIRST_ID: u64 = 1 << 32;

/// The distance between the ids that one program has. It is more than the number of programs.
const IDS_APART: u64 = 16;

/// The input that marks the attempts which a program has brought to a node.
const BROUGHT: &str = "brought along";

/// The number of attempts that a program runs at the same time.
pub(super) const SLOTS: u32 = 2;

/// The lease of a program.
const TTL: Duration = Duration::from_secs(4);

/// The time between two signs of life.
const BEAT: u64 = 250 * MS;

/// The time without a response after which a program moves.
const PATIENCE: u64 = SECOND;
