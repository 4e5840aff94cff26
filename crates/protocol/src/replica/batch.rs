//! The leader's batch: the commands that are gathered for the next log entry.
//!
//! While the disks are writing one entry, new commands wait here, and then form the next entry together. They wait in
//! two lanes, so that a flood of client requests cannot delay the commands that keep sessions and tasks running. While
//! the log is full, `has_room` is false, and only the urgent lane is served.
//!
//! `push` adds a command, `is_ready` says whether an entry should be made, and `take` makes it. Only the leader knows
//! which request waits for which command, so `take` also returns that as `Proposed`.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use super::too_new::TooNew;
use crate::client::Origin;
use crate::types::{NodeId, Seq, SessionId};
use crate::wire::{self, WireError};
use tenure_state::bounds::{COMMAND_BYTES, max_command};
use tenure_state::{Command, DueDates, MasterCommand};

/// A request that waits for a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct WaitingRequest {
    /// The origin of the request.
    pub(super) origin: Origin,
    /// The receiver of the response: the client itself, or the node that forwarded the request.
    pub(super) from: NodeId,
    /// The reason for the refusal, if a placeholder stands in the log for this request's write.
    pub(super) too_new: Option<TooNew>,
}

impl WaitingRequest {
    pub(super) fn new(origin: Origin, from: NodeId) -> Self {
        Self { origin, from, too_new: None }
    }
}

/// A waiting request and the position of its command in the entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Placed {
    /// The position, counted from zero.
    pub(super) place: usize,
    /// The waiting request.
    pub(super) waiter: WaitingRequest,
    /// The session and sequence number of the command, if it is the write of a client.
    pub(super) write: Option<(SessionId, Seq)>,
}

/// Commands that wait for their entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct CommandBatch {
    /// Commands that keep sessions and nodes alive, and decisions of the master. They go first, even while the log is
    /// too full for other commands.
    urgent: PriorityLane,
    /// Operations of clients, and grants for tasks that they submit.
    ordinary: PriorityLane,
}

/// Commands of one priority, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct PriorityLane {
    /// Each command with its size in bytes, and with the request that waits for its response.
    waiting: VecDeque<(Command, usize, Option<WaitingRequest>)>,
    bytes: usize,
}

/// The content of one entry.
#[derive(Debug)]
pub(super) struct EntryContents {
    /// The encoded commands.
    pub(super) payload: Bytes,
    /// The number of these commands.
    pub(super) commands: usize,
    /// The facts to remember until the entry is applied.
    pub(super) proposed: Proposed,
    /// The workers whose sessions the entry opens or changes, with their new times to live.
    pub(super) ttls: Vec<(NodeId, Duration)>,
}

/// Facts about an entry that was handed to consensus.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Proposed {
    /// The waiting requests, with the positions of their commands.
    pub(super) waiters: Vec<Placed>,
    /// True if the entry contains a decision of the master.
    pub(super) has_decisions: bool,
}

/// Reason why a command was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NotAdded {
    /// Too many commands are waiting already.
    Full,
    /// The cluster's version does not support the command, or its size.
    TooNew(TooNew),
}

impl CommandBatch {
    /// Adds a command, and the request that waits for its response.
    pub(super) fn push(&mut self, command: Command, waiter: Option<WaitingRequest>) -> Result<(), NotAdded> {
        let size = size_of(&command);
        let limit = match &command {
            Command::Client { operation, .. } => max_command(operation),
            _ => wire::MAX_COMMAND,
        };
        if size > limit {
            return Err(NotAdded::TooNew(TooNew::Size { len: size as u64, limit: limit as u64 }));
        }
        let lane = if is_urgent(&command) { &mut self.urgent } else { &mut self.ordinary };
        // An *early grant* assigns a task in the same entry that records its submission. That submission is in the lane
        // already, and such grants are few, so the limit of the lane does not apply to them.
        let is_grant = matches!(command, Command::Master(MasterCommand::AssignSubmitted { .. }));
        // A command for the ZooKeeper tree may exceed the usual size limit. Count it only up to that limit. Otherwise
        // it would fit only into an empty lane.
        if lane.bytes + size.min(wire::MAX_COMMAND) > WAITING_MAX && !is_grant {
            return Err(NotAdded::Full);
        }
        lane.bytes += size;
        lane.waiting.push_back((command, size, waiter));
        Ok(())
    }

    /// Returns the requests that wait for the write with this session and sequence number, if it is in the batch.
    pub(super) fn waiters_of(&mut self, write: (SessionId, Seq)) -> impl Iterator<Item = &mut WaitingRequest> {
        let same = self.ordinary.waiting.iter_mut().filter(move |(command, ..)| write_of(command) == Some(write));
        same.filter_map(|(.., waiter)| waiter.as_mut())
    }

    /// Returns the number of waiting commands.
    pub(super) fn len(&self) -> usize {
        self.urgent.waiting.len() + self.ordinary.waiting.len()
    }

    /// Returns true if no command waits.
    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns true if an entry should be made: if the store is not busy with an earlier entry, or if enough bytes are
    /// gathered. While the log is full, only urgent commands count.
    pub(super) fn is_ready(&self, is_store_busy: bool, has_room: bool) -> bool {
        let (commands, bytes) =
            self.lanes(has_room).fold((0, 0), |sum, lane| (sum.0 + lane.waiting.len(), sum.1 + lane.bytes));
        commands > 0 && (!is_store_busy || bytes >= ENTRY_SIZE)
    }

    /// Takes the commands for one entry, which begins with `date` (the leader's wall-clock time) and `renewal` (the
    /// sessions to renew). While the log is full, `has_room` is false, and it takes only urgent ones.
    pub(super) fn take(&mut self, date: Option<Command>, renewal: Option<Command>, has_room: bool) -> EntryContents {
        let mut entry_bytes = renewal.as_ref().map_or(0, size_of);
        let urgent = self.urgent.count_fitting(&mut entry_bytes);
        let ordinary = if has_room { self.ordinary.count_fitting(&mut entry_bytes) } else { 0 };
        let mut commands: Vec<&Command> = Vec::with_capacity(2 + urgent + ordinary);
        commands.extend(date.iter().chain(&renewal));
        let mut proposed = Proposed { waiters: Vec::new(), has_decisions: false };
        for (command, _, waiter) in self.urgent.waiting.range(..urgent).chain(self.ordinary.waiting.range(..ordinary)) {
            match *waiter {
                Some(waiter) => {
                    proposed.waiters.push(Placed { place: commands.len(), waiter, write: write_of(command) })
                }
                None => {
                    // A command without a waiting request comes from the master, except these, which the replica
                    // adds itself.
                    proposed.has_decisions |= !matches!(
                        command,
                        Command::Heard { .. } | Command::Ticks(_) | Command::LocalTicks(_) | Command::Archive(_)
                    )
                }
            }
            commands.push(command);
        }
        let mut payload = Vec::with_capacity(entry_bytes + COMMAND_BYTES);
        wire::encode_into(&commands, &mut payload, wire::MAX_ENCODED).expect("the size was checked when it was taken");
        // The log keeps the payload for a while, so the unused capacity is released.
        payload.shrink_to_fit();
        let commands = commands.len();
        let ttls = self.urgent.waiting.range(..urgent).filter_map(|(command, ..)| ttl_set_by(command)).collect();
        self.urgent.remove_first(urgent);
        self.ordinary.remove_first(ordinary);
        EntryContents { payload: Bytes::from(payload), commands, proposed, ttls }
    }

    /// Removes all commands and returns the requests that waited for them.
    pub(super) fn clear(&mut self) -> Vec<WaitingRequest> {
        let Self { urgent, ordinary } = std::mem::take(self);
        urgent.waiting.into_iter().chain(ordinary.waiting).filter_map(|(_, _, waiter)| waiter).collect()
    }

    fn lanes(&self, has_room: bool) -> impl Iterator<Item = &PriorityLane> {
        [Some(&self.urgent), has_room.then_some(&self.ordinary)].into_iter().flatten()
    }
}

impl PriorityLane {
    /// Returns how many of the first commands fit into an entry that has `entry_bytes` so far, and adds their sizes.
    /// The first command of an entry always fits.
    fn count_fitting(&self, entry_bytes: &mut usize) -> usize {
        for (count, &(_, size, _)) in self.waiting.iter().enumerate() {
            if *entry_bytes > 0 && *entry_bytes + size > ENTRY_SIZE {
                return count;
            }
            *entry_bytes += size;
        }
        self.waiting.len()
    }

    fn remove_first(&mut self, count: usize) {
        self.bytes -= self.waiting.range(..count).map(|(_, size, _)| size).sum::<usize>();
        self.waiting.drain(..count);
    }
}

/// Returns true if a command goes before the operations of clients. So sessions are renewed and tasks run even under a
/// load that the log cannot take. Only the clients that ask for too much are refused.
fn is_urgent(command: &Command) -> bool {
    match command {
        Command::Renew { .. } | Command::Heard { .. } | Command::Expire { .. } => true,
        // An early grant must stay behind the submission of its task, which is in the ordinary lane.
        Command::Master(MasterCommand::AssignSubmitted { .. }) => false,
        Command::Master(_)
        | Command::Raise { .. }
        | Command::Date(_)
        | Command::Ticks(_)
        | Command::LocalTicks(_)
        | Command::Archive(_) => true,
        Command::Register { .. } | Command::RegisterWorker { .. } | Command::Client { .. } => false,
    }
}

fn write_of(command: &Command) -> Option<(SessionId, Seq)> {
    match *command {
        Command::Client { session, seq, .. } => Some((session, seq)),
        _ => None,
    }
}

/// Returns the worker whose session a command opens or changes, and the new time to live.
fn ttl_set_by(command: &Command) -> Option<(NodeId, Duration)> {
    match *command {
        Command::Master(
            MasterCommand::OpenNode { node: worker, ttl, .. } | MasterCommand::OpenOutside { worker, ttl, .. },
        ) => Some((worker, ttl)),
        _ => None,
    }
}

/// Decodes the commands of an entry.
pub(super) fn decode(payload: &[u8]) -> Result<Vec<Command>, WireError> {
    wire::decode(payload, wire::MAX_ENCODED)
}

/// Returns an upper bound of the encoded size of a command, in bytes.
fn size_of(command: &Command) -> usize {
    COMMAND_BYTES
        + match command {
            Command::Register { .. }
            | Command::RegisterWorker { .. }
            | Command::Heard { .. }
            | Command::Expire { .. }
            | Command::Raise { .. }
            | Command::Archive(_)
            | Command::Date(_) => 0,
            Command::Ticks(due) => due.iter().map(DueDates::size).sum(),
            Command::LocalTicks(due) => due.size(),
            // An encoded id takes at most 10 bytes.
            Command::Renew { sessions } => sessions.len() * 10,
            Command::Client { operation, .. } => operation.size(),
            Command::Master(decision) => size_of_decision(decision),
        }
}

fn size_of_decision(decision: &MasterCommand) -> usize {
    match decision {
        MasterCommand::OpenNode { offer, .. } => offer.size(),
        MasterCommand::OpenOutside { offer, outside, .. } => offer.size() + 40 + outside.program.host.len(),
        MasterCommand::Finish { outcome, .. } => outcome.size(),
        MasterCommand::EndNode { begun, .. } => begun.size(),
        MasterCommand::EndReleased(_)
        | MasterCommand::Assign { .. }
        | MasterCommand::AssignGpus { .. }
        | MasterCommand::AssignSubmitted { .. }
        | MasterCommand::Stopped { .. }
        | MasterCommand::PassOver { .. }
        | MasterCommand::Excuse { .. }
        | MasterCommand::Release { .. } => 0,
    }
}

/// The maximum size of an entry with several commands, in bytes. An `Append` carries at least one whole entry.
const ENTRY_SIZE: usize = 192 * 1024;

/// The maximum size of the waiting commands of one priority, in bytes. Further requests are refused as `Busy`.
pub const WAITING_MAX: usize = 8 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::types::{ClaimId, Fence, Revision, Seq, SessionId};
    use tenure_state::{
        Add, Begun, Claim, Condition, CounterOperation, Delete, Expect, KeyOperation, Mode, Operation, Put, RightId,
        RightKind, RightOperation, Ticket, Transaction,
    };

    fn put(len: usize) -> Command {
        Command::Client {
            session: SessionId(u64::MAX),
            seq: Seq(u64::MAX),
            first_incomplete: Seq(u64::MAX),
            operation: Operation::Put(Put::new("k", vec![7; len])),
        }
    }

    fn waiter(number: u64) -> WaitingRequest {
        WaitingRequest::new(Origin { node: NodeId(1), number, turn: 1 }, NodeId(1))
    }

    #[test]
    fn a_command_goes_alone_while_the_store_is_idle_and_gathers_while_it_is_busy() {
        let mut batch = CommandBatch::default();
        batch.push(put(10), Some(waiter(1))).unwrap();
        assert!(batch.is_ready(false, true));
        assert!(!batch.is_ready(true, true));
        batch.push(put(ENTRY_SIZE), None).unwrap();
        assert!(batch.is_ready(true, true), "enough has gathered");
    }

    #[test]
    fn an_entry_is_cut_at_its_size_but_holds_one_command_of_any() {
        let mut batch = CommandBatch::default();
        for number in 0..4 {
            batch.push(put(ENTRY_SIZE - 1000), Some(waiter(number))).unwrap();
        }
        let EntryContents { payload, proposed, .. } = batch.take(None, None, true);
        assert_eq!(decode(&payload).unwrap().len(), 1);
        assert_eq!(proposed.waiters, [Placed { place: 0, waiter: waiter(0), write: write_of(&put(0)) }]);
        assert_eq!(batch.clear(), [waiter(1), waiter(2), waiter(3)]);
        assert!(!batch.is_ready(false, true));
    }

    #[test]
    fn what_keeps_others_alive_goes_first_and_also_while_the_log_has_no_room() {
        let renew = || Command::Renew { sessions: vec![SessionId(1)] };
        let ticket = Ticket { client: SessionId(1), seq: Seq(1), place: 0 };
        let grant = Command::Master(MasterCommand::AssignSubmitted { ticket, session: SessionId(2) });
        let mut batch = CommandBatch::default();
        while batch.push(put(1024 * 1024), Some(waiter(1))).is_ok() {}
        assert!(!batch.is_ready(false, false), "it waits for room");
        batch.push(grant, None).unwrap();
        batch.push(renew(), Some(waiter(2))).unwrap();
        assert!(batch.is_ready(false, false));
        let EntryContents { payload, proposed, .. } = batch.take(None, None, false);
        assert_eq!(decode(&payload).unwrap(), [renew()]);
        assert_eq!(
            proposed,
            Proposed { waiters: vec![Placed { place: 0, waiter: waiter(2), write: None }], has_decisions: false }
        );
        batch.push(renew(), None).unwrap();
        let EntryContents { payload, proposed, .. } = batch.take(None, None, true);
        assert_eq!(decode(&payload).unwrap(), [renew()], "a large one goes alone");
        assert!(proposed.has_decisions);
    }

    #[test]
    fn what_is_too_large_is_refused_before_it_waits() {
        let mut batch = CommandBatch::default();
        assert_matches!(batch.push(put(wire::MAX_COMMAND), None), Err(NotAdded::TooNew(_)));
        while batch.push(put(1024 * 1024), None).is_ok() {}
        assert_eq!(batch.push(put(1024 * 1024), None), Err(NotAdded::Full));
    }

    #[test]
    fn the_estimate_bounds_the_encoding() {
        let most = Expect::Revision(Revision(u64::MAX));
        let (owner, ttl) = (Some(SessionId(u64::MAX)), Some(std::time::Duration::MAX));
        let put_all = Put { expect: most, owner, ttl, sequence: true, ..Put::new("k", "v") };
        let delete = Delete { key: "k".into(), expect: most };
        let right = RightId::new(RightKind::Queue, "r");
        let claim = RightOperation::Claim(Claim {
            right: right.clone(),
            session: SessionId(u64::MAX),
            mode: Mode::Permits { count: u32::MAX, limit: u32::MAX },
            value: "v".into(),
            wait: true,
        });
        let (session, last) = (SessionId(u64::MAX), ClaimId(u64::MAX));
        let settle = RightOperation::Settle { right: right.clone(), session, claim: last, outcome: "o".into() };
        let push = RightOperation::Push { queue: "q".into(), value: "v".into(), priority: i32::MIN };
        let add = CounterOperation::Add(Add { counter: "n".into(), by: i64::MIN, once: Some("m".into()) });
        let transaction = Transaction {
            when: vec![
                Condition::Key { key: "k".into(), expect: most },
                Condition::Value { key: "k".into(), value: "v".into() },
                Condition::Lives(SessionId(u64::MAX)),
                Condition::Held { right: right.clone(), fence: Fence(u64::MAX) },
            ],
            then: vec![KeyOperation::Put(put_all.clone()), KeyOperation::Get("k".into())],
            or_else: vec![KeyOperation::Delete(delete.clone())],
        };
        let client = |operation| Command::Client {
            session: SessionId(u64::MAX),
            seq: Seq(u64::MAX),
            first_incomplete: Seq(u64::MAX),
            operation,
        };
        let commands = [
            put(0),
            put(1000),
            client(Operation::Put(put_all)),
            client(Operation::Delete(delete)),
            client(Operation::Transact(transaction)),
            client(Operation::Right(claim)),
            client(Operation::Right(settle)),
            client(Operation::Right(push)),
            client(Operation::Counter(add)),
            Command::Renew { sessions: vec![SessionId(u64::MAX); 100] },
            Command::Heard { session: SessionId(u64::MAX), first_incomplete: Seq(u64::MAX) },
            Command::RegisterWorker { ttl: std::time::Duration::MAX, worker: crate::types::NodeId(u64::MAX) },
            Command::Master(MasterCommand::EndNode {
                session: SessionId(u64::MAX),
                begun: Begun { through: Fence(u64::MAX), fences: vec![Fence(u64::MAX); 100] },
            }),
        ];
        for command in commands {
            let encoded = wire::encode(&command, wire::MAX_MESSAGE).unwrap().len();
            assert!(encoded <= size_of(&command), "{command:?} takes {encoded}");
        }
    }
}
