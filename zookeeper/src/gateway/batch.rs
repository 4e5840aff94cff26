//! A batch: the requests of one connection that go through the log in one call.
//!
//! Suppose that a client sends a write, a read and another write without waiting. The read must see the first write and
//! not the second. So it gets a *read point*: an empty transaction between the writes, at which the replica hands over
//! a copy of the tree. The watches of such a read are set at that position among the changes, and later events wait
//! behind its reply. The client then sees what it would see if each request had waited for the one before it.

use std::collections::VecDeque;

use bytes::BytesMut;
use protocol::state::{Caller, TreeResult, TreeStep};
use protocol::{Nanos, Revision, SessionId};

use super::connection::{Arrival, Requests};
use crate::wire::{Request, op};
use crate::writes::Write;
use crate::znodes::Znodes;

/// The requests of a call that have no reply yet.
#[derive(Debug, Default)]
pub(super) struct RequestBatch {
    /// One entry for each transaction of the call, in order: a write, or the reads at one read point.
    turns: VecDeque<BatchTurn>,
    /// The result of each entry of `turns`, once the call has returned.
    results: VecDeque<TreeResult>,
    /// The reads that set watches, for each read point that the changes from the replica have not reached yet.
    unreached: VecDeque<Vec<Request>>,
    /// The read points that were reached, and whose reads are not all answered.
    reached: VecDeque<ReadPoint>,
    /// The number of requests without a reply.
    outstanding: usize,
    /// The memory of all turns, in bytes.
    bytes: usize,
}

/// The requests that belong to one transaction of the call. This is unrelated to the turns of actors.
#[derive(Debug)]
enum BatchTurn {
    Write(PendingWrite),
    /// Reads that follow each other.
    Reads(VecDeque<Arrival>),
}

/// A write in a call.
#[derive(Debug)]
pub(super) struct PendingWrite {
    /// The client's number for the request.
    pub(super) xid: i32,
    /// The time of its arrival.
    pub(super) at: Nanos,
    pub(super) write: Write,
}

#[derive(Debug)]
struct ReadPoint {
    znodes: Znodes,
    /// The frames of the events between this point and the next one.
    events: BytesMut,
}

/// The next thing to send for a batch.
pub(super) enum NextSend {
    /// The reply to a write. The revision is set if a read point follows. The reply must then carry that point's
    /// revision, so that the client is not told a newer one before the replies to those reads.
    Write(PendingWrite, TreeResult, Option<Revision>),
    /// The reply to a read, which is answered from this copy of the tree.
    Read(Arrival, Znodes),
    /// The watch events that have waited behind the replies to the reads of a read point.
    Events(BytesMut),
}

/// The limits of one batch.
#[derive(Clone, Copy)]
pub(super) struct BatchLimits {
    /// The maximum size of its first write in the log, in bytes.
    pub(super) first_write: usize,
    /// The maximum number of read points.
    pub(super) read_points: usize,
}

impl RequestBatch {
    /// Removes requests from the front of a queue, up to the last write that fits into one call. Returns them with
    /// their transactions, unless there is no such write.
    pub(super) fn gather(
        requests: &mut Requests,
        (caller, session): (&Caller, SessionId),
        limits: BatchLimits,
    ) -> Option<(Self, Vec<Vec<TreeStep>>)> {
        let (mut batch, mut transactions, mut log_bytes) = (Self::default(), Vec::new(), 0);
        while requests.has_writes() {
            let reads = requests.iter().take_while(|next| fits_between_writes(next.op)).count();
            let Some(next) = requests.iter().nth(reads).filter(|next| Request::is_write(next.op)) else { break };
            if reads > 0 && batch.unreached.len() >= limits.read_points {
                break;
            }
            let bytes_left =
                if transactions.is_empty() { limits.first_write } else { BATCH_MAX.saturating_sub(log_bytes) };
            let planned =
                Request::decode(&next.frame).ok().and_then(|write| Write::plan(write, caller, session, bytes_left));
            // A `multi` without parts ends the batch, because its empty transaction would be taken for a read point.
            let Some((write, steps, size)) = planned.filter(|(_, steps, _)| !steps.is_empty()) else { break };
            // The memory is at least the size of the frame: the parts of a `multi` after an invalid one become no step,
            // so `size` omits them, but the reply still needs an entry for each.
            let (pending, bytes) = (PendingWrite { xid: next.xid, at: next.at, write }, size.max(next.frame.len()));
            if reads > 0 {
                batch.add_reads(std::iter::from_fn(|| requests.pop()).take(reads).collect());
                transactions.push(Vec::new());
            }
            requests.pop();
            batch.turns.push_back(BatchTurn::Write(pending));
            transactions.push(steps);
            (log_bytes, batch.bytes, batch.outstanding) =
                (log_bytes + size, batch.bytes + bytes, batch.outstanding + 1);
        }
        (!transactions.is_empty()).then_some((batch, transactions))
    }

    fn add_reads(&mut self, reads: VecDeque<Arrival>) {
        let decoded = reads.iter().filter_map(|read| Request::decode(&read.frame).ok());
        self.unreached.push_back(decoded.filter(|read| watched_path(read).is_some()).collect());
        self.outstanding += reads.len();
        self.bytes += READ_POINT_BYTES + reads.iter().map(|read| 2 * read.bytes()).sum::<usize>();
        self.turns.push_back(BatchTurn::Reads(reads));
    }

    /// Records the results of the transactions. Returns false if they belong to another batch.
    pub(super) fn finish(&mut self, results: Vec<TreeResult>) -> bool {
        self.results = results.into();
        self.results.len() == self.turns.len()
    }

    /// Records the next read point. Returns the reads whose watches begin there.
    pub(super) fn reach(&mut self, znodes: Znodes) -> Vec<Request> {
        let watching = self.unreached.pop_front();
        self.reached.extend(watching.is_some().then(|| ReadPoint { znodes, events: BytesMut::new() }));
        watching.unwrap_or_default()
    }

    /// Removes the next thing to send. The caller has waited for the results and for all read points.
    pub(super) fn next(&mut self) -> Option<NextSend> {
        if let Some(BatchTurn::Reads(reads)) = self.turns.front_mut()
            && let Some(read) = reads.pop_front()
        {
            self.outstanding -= 1;
            return Some(NextSend::Read(read, self.reached.front()?.znodes.clone()));
        }
        match (self.turns.pop_front()?, self.results.pop_front()?) {
            // All reads at this point are answered, so the events that have waited behind them follow.
            (BatchTurn::Reads(_), _) => Some(NextSend::Events(self.reached.pop_front()?.events)),
            (BatchTurn::Write(pending), result) => {
                self.outstanding -= 1;
                Some(NextSend::Write(pending, result, self.reached.front().map(|point| point.znodes.tree.revision())))
            }
        }
    }

    /// Returns the buffer for an event that has to wait behind the reply to a read.
    pub(super) fn held_events(&mut self) -> Option<&mut BytesMut> {
        self.reached.back_mut().map(|point| &mut point.events)
    }

    /// Returns true if the replica has not delivered all read points yet.
    pub(super) fn lacks_read_points(&self) -> bool {
        !self.unreached.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    pub(super) fn outstanding(&self) -> usize {
        self.outstanding
    }

    /// Returns the approximate memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.reached.iter().map(|point| point.events.len()).sum::<usize>()
    }
}

/// Returns the path of a read that asks for a watch.
pub(super) fn watched_path(read: &Request) -> Option<&str> {
    match read {
        Request::Exists { path, watch }
        | Request::GetData { path, watch }
        | Request::GetChildren { path, watch, .. } => watch.then_some(path.as_str()),
        _ => None,
    }
}

/// Returns true for the operations that can be answered at a read point.
fn fits_between_writes(op: i32) -> bool {
    use op::{EXISTS, GET_ACL, GET_ALL_CHILDREN_NUMBER, GET_CHILDREN, GET_CHILDREN2, GET_DATA, GET_EPHEMERALS, SYNC};
    [EXISTS, GET_DATA, GET_CHILDREN, GET_CHILDREN2, GET_ACL, GET_EPHEMERALS, GET_ALL_CHILDREN_NUMBER, SYNC]
        .contains(&op)
}

/// The size up to which further writes join a call, in bytes. A larger call would delay the other clients.
const BATCH_MAX: usize = 256 * 1024;

/// The approximate memory of a read point, in bytes: the parts of the tree that the next write has copied.
const READ_POINT_BYTES: usize = 8 * 1024;
