//! Carries out the effects of a state machine, always in the same order: persist (batches, then snapshots), send,
//! deliver to the other state machines, publish.
//!
//! A driver owns a state machine, its timer and the buffer of its effects. Each actor is a driver with a mailbox. The
//! actor connects its state machine to the outside and never makes a decision.
//!
//! Two kinds of batch appear here. A batch *to persist* is a numbered write to the store. A batch *of inputs* is what
//! the actor takes from its mailbox in one turn.
//!
//! # Invariants
//!
//! * `now` is read when an input is handled, not when it was queued. A full mailbox therefore makes a leader's lease
//!   shorter and a follower's promise longer, and both are safe.
//! * A message can name a batch to persist on which it depends. It is sent only when that batch is durable.
//! * Messages to other nodes leave together, at the latest when the actor [ends its batch](MachineDriver::end_batch) of
//!   inputs.

use std::{io, mem};

use tenure_protocol::effects::{Effects, Event, LocalInput};
use tenure_protocol::gate::DiskGate;
use tenure_protocol::{Nanos, client, master, replica, worker};

use crate::clock::Clock;
use crate::deadline_timer::DeadlineTimer;
use crate::outbound::Outbound;

/// The functions that all state machines of `protocol` have in common.
pub(crate) trait Machine: Send + 'static {
    /// The input of the state machine.
    type Input: Send + 'static;
    /// Makes the input "a deadline may have passed" for this state machine.
    const TICK: fn() -> LocalInput;

    /// Reads the wall clock before a step, if the machine needs the date.
    fn read_date(&mut self, _: &Clock) {}
    /// Handles one input.
    fn step(&mut self, now: Nanos, input: Self::Input, effects: &mut Effects);
    /// Returns the time at which the next tick is due.
    fn next_deadline(&self) -> Nanos;
}

/// A state machine with its timer and its outbound side.
pub(crate) struct MachineDriver<M> {
    pub(crate) machine: M,
    pub(crate) outbound: Outbound,
    effects: Effects,
    /// Holds back each message until the batch on which it depends is durable.
    gate: DiskGate,
    timer: DeadlineTimer,
    /// True if the current batch of inputs has produced messages for other nodes.
    must_flush: bool,
}

impl<M: Machine> MachineDriver<M> {
    /// Creates a driver. Must be called on a tokio runtime.
    ///
    /// # Errors
    ///
    /// The system has no timer left.
    pub(crate) fn new(machine: M, outbound: Outbound) -> io::Result<Self> {
        let timer = DeadlineTimer::new({
            let outbound = outbound.clone();
            move || outbound.deliver(M::TICK())
        })?;
        Ok(Self { machine, outbound, effects: Effects::new(), gate: DiskGate::default(), timer, must_flush: false })
    }

    /// Handles one input and carries out the effects. `publish` receives the events for the application.
    pub(crate) fn step(&mut self, input: M::Input, publish: impl FnMut(Event)) {
        self.step_and_look(input, |_, _| {}, publish);
    }

    /// Does the same as `step`, and also calls `look` with the state machine and the time of the step, before any
    /// effect is carried out.
    pub(crate) fn step_and_look(
        &mut self,
        input: M::Input,
        look: impl FnOnce(&mut M, Nanos),
        publish: impl FnMut(Event),
    ) {
        let now = self.outbound.clock().now();
        self.machine.read_date(self.outbound.clock());
        self.machine.step(now, input, &mut self.effects);
        look(&mut self.machine, now);
        self.carry_out(publish);
    }

    /// Sends the messages that waited until all batches up to `seq` are durable.
    pub(crate) fn open_gate(&mut self, seq: u64) {
        for outgoing in self.gate.open(seq) {
            self.must_flush |= outgoing.to != self.outbound.node();
            self.outbound.gather(outgoing.to, outgoing.body);
        }
    }

    /// Sends the messages that the steps have gathered, and sets the timer. Must follow the last step of each batch.
    pub(crate) fn end_batch(&mut self) {
        if mem::take(&mut self.must_flush) {
            self.outbound.links().flush();
        }
        self.timer.set(self.machine.next_deadline(), self.outbound.clock());
    }

    fn carry_out(&mut self, publish: impl FnMut(Event)) {
        take_each(&mut self.effects.persist, |batch| self.outbound.persist(batch));
        take_each(&mut self.effects.images, |work| self.outbound.image(work));
        take_each(&mut self.effects.send, |outgoing| {
            if let Some(outgoing) = self.gate.pass(outgoing) {
                self.must_flush |= outgoing.to != self.outbound.node();
                self.outbound.gather(outgoing.to, outgoing.body);
            }
        });
        take_each(&mut self.effects.local, |local| self.outbound.deliver(local));
        take_each(&mut self.effects.publish, publish);
    }
}

/// Empties a list of effects, in order. Most lists are empty, and the check costs less than an empty `Drain`.
#[inline]
fn take_each<T>(effects: &mut Vec<T>, carry_out: impl FnMut(T)) {
    if !effects.is_empty() {
        effects.drain(..).for_each(carry_out);
    }
}

/// Implements [`Machine`] for a state machine of `protocol`. All of them have these two functions and a `Tick` of their
/// own. `$local` is the variant of `LocalInput` for this machine. The optional method `$set_date` gets the date before
/// each step.
macro_rules! machine {
    ($machine:ty, $input:ty, $local:ident $(, $set_date:ident)?) => {
        impl Machine for $machine {
            type Input = $input;
            const TICK: fn() -> LocalInput = || LocalInput::$local(<$input>::Tick);

            $(fn read_date(&mut self, clock: &Clock) {
                self.$set_date(clock.date());
            })?

            fn step(&mut self, now: Nanos, input: Self::Input, effects: &mut Effects) {
                Self::step(self, now, input, effects);
            }

            fn next_deadline(&self) -> Nanos {
                Self::next_deadline(self)
            }
        }
    };
}

machine!(replica::Replica, replica::Input, Replica, set_date);
machine!(master::Mastership, master::Input, Master);
machine!(worker::Workers, worker::Input, Worker);
machine!(client::Client, client::Input, Client);
