//! All workers of a node: its own one, and the external workers that work through it.
//!
//! Each of them is a separate state machine with its own session. "Outside" in the identifiers means an external
//! worker. This module routes the inputs to them. An external worker can move between nodes, and its time at one node
//! is called a *stay*. An `Address` identifies one stay: it has the worker's id and the number of its moves.
//!
//! `step` routes an input in one of three ways:
//!
//! * An input that names an address, such as a heartbeat of an external worker, goes to `on_outside`.
//! * An input about an attempt goes to the external worker that `started` lists for the attempt's fencing token.
//! * All others go to `step_own`, which also passes on what the external workers need to know.
//!
//! Inputs reach an external worker through `step_outside`. Its closure may first change the worker, and then returns
//! the input. If the change was all there is to do, it returns `Input::Tick`, which makes the worker act on it.
//!
//! # Invariants
//!
//! * An input about an attempt goes to the worker that has started it. So a worker is not accepted while handlers of
//!   its earlier stay have not returned.
//! * A node that shuts down waits for its external workers. If it must stop before, it leaves their sessions alone,
//!   because their programs may continue at another node.
//! * A request or a result that did not fit on a congested link is sent again as soon as the link is writable.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::machine::Worker;
use super::message::{Config, Input, UnsentMessage};
use super::outside::{Address, ExternalWorkerEvent, OutsideInput, OutsideWorker, WorkerRegistration};
use crate::effects::{Effects, Event};
use crate::master::ToWorker;
use crate::message::DATA_WINDOW;
use crate::mutants::{Bug, is_on};
use crate::types::{Fence, Nanos, NodeId, SessionId, TaskId};
use tenure_state::Refused;

/// The state machine of all workers of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Workers {
    /// The worker that runs the node's own handlers.
    own: Worker,
    /// The external workers, by their ids.
    outside: BTreeMap<NodeId, OutsideWorker>,
    /// The next deadline of each external worker.
    deadlines: BTreeSet<(Nanos, NodeId)>,
    /// The attempts of external workers whose handlers have not returned, each with its task and its time limit.
    started: BTreeMap<Fence, (Address, TaskId, Duration)>,
    /// The messages that did not fit on the link to the master, with their senders.
    unsent: BTreeSet<(UnsentMessage, Option<Address>)>,
    /// The nodes that have spoken as master. External workers learn only of the links to these, because a voter has a
    /// link to every node.
    masters: BTreeSet<NodeId>,
    is_leaving: bool,
    /// True if the node's own worker has left. `Event::Drained` is held back until the external workers have ended,
    /// too.
    owes_drained: bool,
}

impl Workers {
    /// Creates the worker of a node, without external workers.
    #[must_use]
    pub fn new(config: Config, now: Nanos) -> Self {
        let (outside, deadlines, started, masters) = Default::default();
        Self {
            own: Worker::new(config, now),
            outside,
            deadlines,
            started,
            unsent: BTreeSet::new(),
            masters,
            is_leaving: false,
            owes_drained: false,
        }
    }

    /// Handles one input and adds the resulting effects to `effects`.
    pub fn step(&mut self, now: Nanos, input: Input, effects: &mut Effects) {
        // Whatever the input is, first let the external workers handle their deadlines that have passed.
        let due: Vec<NodeId> = self.deadlines.range(..=(now, NodeId(u64::MAX))).map(|&(_, id)| id).collect();
        due.into_iter().for_each(|id| self.step_outside(now, id, effects, |_| Input::Tick));

        // Only masters send messages to workers.
        if let Input::Message { from, message } | Input::Outside(_, OutsideInput::Message { from, message }) = &input {
            self.masters.insert(*from);
            // `unsent` is normally emptied when the link reports that it is writable again. But a link reports that
            // only after it has refused a message, so the rest could get stuck if it has accepted everything so far.
            // Each acknowledged result therefore sends one more message.
            if matches!(message, ToWorker::FinishAck { .. }) {
                self.send_unsent(now, 0, effects);
            }
        }

        // Route the input. It has an `owner` if it is about an attempt of an external worker.
        let owner = input.fence().and_then(|fence| self.started.get(&fence).copied());
        match (input, owner) {
            (Input::Unsent { message, sender }, _) => drop(self.unsent.insert((message, sender))),
            (Input::Writable, _) => self.send_unsent(now, DATA_WINDOW, effects),
            (Input::Outside(address, input), _) => self.on_outside(now, address, input, effects),
            // The external program has had the attempt for the time `ran`, so its time limit starts to count.
            (Input::Began { fence, ran }, Some((address, _, limit))) => {
                self.step_if_same_stay(now, address, effects, |worker| {
                    worker.machine.limit(now, fence, limit, ran);
                    Input::Tick
                })
            }
            (input, Some((address, ..))) => {
                if let Input::Finished { fence, .. } = input {
                    self.started.remove(&fence);
                }
                self.step_if_same_stay(now, address, effects, |_| input);
            }
            (input, None) => self.step_own(now, input, effects),
        }

        if self.owes_drained && self.outside.is_empty() {
            self.owes_drained = false;
            effects.publish.push(Event::Drained);
        }
    }

    /// Returns the time at which [`Input::Tick`] has something to do.
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        self.own.next_deadline().min(self.deadlines.first().map_or(Nanos::NEVER, |&(deadline, _)| deadline))
    }

    /// Returns the number of attempts that run here, including the attempts of external workers.
    #[must_use]
    pub fn running(&self) -> usize {
        self.own.running() + self.started.len()
    }

    /// Returns the session of the node's own worker, if it is valid by this node's clock.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        self.own.session()
    }

    /// Returns the end of that session, by the same clock.
    #[must_use]
    pub fn session_end(&self) -> Option<Nanos> {
        self.own.session_end()
    }

    /// Returns true if the node shuts down.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    /// Sends the messages in `unsent` again, until they have used `budget` bytes, and then sends one more. With a
    /// `budget` of zero, it therefore sends one message. If the link refuses that last message, it will report when it
    /// is writable again.
    fn send_unsent(&mut self, now: Nanos, mut budget: usize, effects: &mut Effects) {
        while let Some((message, sender)) = self.unsent.pop_first().filter(|_| !is_on(Bug::ResultsWaitForRenewals)) {
            let sent = match sender {
                None => self.own.send_again(now, message, effects),
                Some(address) => {
                    let worker = self.outside.get_mut(&address.worker).filter(|worker| worker.address == address);
                    worker.and_then(|worker| worker.send_again(now, message, effects))
                }
            };
            match sent {
                Some(_) if budget == 0 => return,
                Some(bytes) => budget = budget.saturating_sub(bytes),
                // Nothing was sent, for example because that stay has ended.
                None => {}
            }
        }
    }

    /// Gives an input to the node's own worker. The external workers also get the inputs that concern them: a change of
    /// a link to a master, the shutdown of the node, and the news of a master, which `ToWorker::Here` announces.
    fn step_own(&mut self, now: Nanos, input: Input, effects: &mut Effects) {
        // Decide first what the external workers must learn, because the own worker consumes the input.
        let for_external_workers = match input {
            Input::LinkUp { node } | Input::LinkDown { node } => self.masters.contains(&node).then(|| input.clone()),
            Input::Drain | Input::Stop => Some(input.clone()),
            Input::Message { from, ref message } => {
                let epoch = message.epoch();
                let is_news = matches!(message, ToWorker::Here { .. }) || epoch > self.own.epoch();
                is_news.then_some(Input::Message { from, message: ToWorker::Here { epoch } })
            }
            _ => None,
        };

        let had_session = self.own.session().is_some();
        self.own.step(now, input, effects);
        // If the node has lost its own session, the master may also take back the attempts of external workers, because
        // their node seems to be dead. The own worker notes them as `interrupted`, and hands them back once it has a
        // new session, so that no worker's death is counted against their tasks.
        if had_session && self.own.session().is_none() {
            self.started.iter().for_each(|(&fence, &(_, task, _))| self.own.interrupted.add(task, fence));
        }
        // If the own worker has just reported that it has left, take that event back. `step` publishes it later.
        self.owes_drained |= effects.publish.pop_if(|event| *event == Event::Drained).is_some();

        // Pass the news on to all external workers.
        let Some(input) = for_external_workers else { return };
        self.is_leaving |= matches!(input, Input::Drain | Input::Stop);
        for id in self.outside.keys().copied().collect::<Vec<_>>() {
            match input {
                Input::Stop => self.end(id, effects),
                _ => self.step_outside(now, id, effects, |_| input.clone()),
            }
        }
    }

    /// Handles an input that names an external worker.
    fn on_outside(&mut self, now: Nanos, address: Address, input: OutsideInput, effects: &mut Effects) {
        match input {
            OutsideInput::Register(new) => self.register(now, address, *new, effects),
            // The worker's program has sent the heartbeat with this number.
            OutsideInput::Heard(number) => self.step_if_same_stay(now, address, effects, |worker| {
                worker.hear(now, number);
                Input::Tick
            }),
            OutsideInput::Slots(slots) => self.step_if_same_stay(now, address, effects, |worker| {
                worker.machine.set_slots(now, slots);
                Input::Tick
            }),
            OutsideInput::AllowPrefetch => self.step_if_same_stay(now, address, effects, |worker| {
                worker.machine.prefetch.allow(now);
                Input::Tick
            }),
            // From here on, the worker takes only the tasks that waiting parents may need.
            OutsideInput::Close => self.step_if_same_stay(now, address, effects, |worker| {
                worker.machine.close(now);
                Input::Tick
            }),
            OutsideInput::Leave => self.step_if_same_stay(now, address, effects, |_| Input::Drain),
            OutsideInput::Message { from, message } => {
                self.step_if_same_stay(now, address, effects, |_| Input::Message { from, message });
            }
        }
    }

    /// Begins the stay of an external worker. It is refused while an earlier stay still has work here, or while the
    /// node shuts down.
    fn register(&mut self, now: Nanos, address: Address, new: WorkerRegistration, effects: &mut Effects) {
        let id = address.worker;
        // The worker has left this node and come back, so its earlier stay is over.
        if self.outside.get(&id).is_some_and(|earlier| earlier.address.moves < address.moves) {
            self.end(id, effects);
        }
        let is_here = self.outside.contains_key(&id) || self.started.values().any(|(other, ..)| other.worker == id);
        if is_here || self.is_leaving {
            return effects.publish.push(Event::Outside(address, ExternalWorkerEvent::Ended(Some(Refused::Busy))));
        }
        // Only the events from this position on come from the new worker.
        let first_new_event = effects.publish.len();
        self.outside.insert(id, OutsideWorker::new(&self.own, address, new, now, effects));
        self.note_starts(&effects.publish[first_new_event..]);
        self.step_outside(now, id, effects, |_| Input::Tick);
    }

    /// Does the same as [`Self::step_outside`], unless this stay of the worker has ended.
    fn step_if_same_stay(
        &mut self,
        now: Nanos,
        address: Address,
        effects: &mut Effects,
        prepare: impl FnOnce(&mut OutsideWorker) -> Input,
    ) {
        if self.outside.get(&address.worker).is_some_and(|worker| worker.address == address) {
            self.step_outside(now, address.worker, effects, prepare);
        }
    }

    /// Lets `prepare` change an external worker, and gives the worker the input that it returns.
    fn step_outside(
        &mut self,
        now: Nanos,
        id: NodeId,
        effects: &mut Effects,
        prepare: impl FnOnce(&mut OutsideWorker) -> Input,
    ) {
        let Some(worker) = self.outside.get_mut(&id) else { return };
        self.deadlines.remove(&(worker.next_deadline(), id));
        let (input, first_new_event) = (prepare(worker), effects.publish.len());
        // The link to this master may have come up before the external worker was told about such links.
        if let Input::Message { from, .. } = &input
            && self.own.has_link(*from)
        {
            worker.machine.note_link(*from);
        }
        let is_alive = worker.step(now, input, effects);
        if is_alive {
            self.deadlines.insert((worker.next_deadline(), id));
        } else {
            self.end(id, effects);
        }
        self.note_starts(&effects.publish[first_new_event..]);
    }

    /// Records in `started` the attempts that these events tell external workers to start.
    fn note_starts(&mut self, events: &[Event]) {
        for event in events {
            if let Event::Outside(address, ExternalWorkerEvent::Start(run)) = event {
                self.started.insert(run.grant.fence, (*address, run.grant.attempt.task, run.grant.timeout));
            }
        }
    }

    fn end(&mut self, id: NodeId, effects: &mut Effects) {
        if let Some(worker) = self.outside.remove(&id) {
            self.deadlines.remove(&(worker.next_deadline(), id));
            worker.end(effects);
        }
    }
}
