//! A batch: consecutive requests of one ZooKeeper connection that the gateway sends to the cluster in one *call*, a
//! single request with a list of transactions.
//!
//! Suppose that a client sends a write, a read and another write without waiting. The read must see the first write and
//! not the second. So it gets a *read point*: an empty transaction between the writes, at which the replica hands over
//! a copy of the tree. The watches of such a read are set at that position among the changes, and later events wait
//! behind its reply. The client then sees what it would see if each request had waited for the one before it.
//!
//! The gateway uses a batch in this order:
//!
//! 1. `gather` takes the requests from the connection's queue, and returns the transactions for the call.
//! 2. The local replica applies the transactions, and reports their changes. At each read point among these changes,
//!    `reach` stores the copy of the tree. Watch events that occur after it wait in `held_events`.
//! 3. `finish` stores the results when the call returns. This may happen before or after step 2.
//! 4. `next` returns the replies and the waiting events, in the order in which the client must receive them.

use std::collections::VecDeque;

use bytes::BytesMut;
use tenure_protocol::{Nanos, Revision, SessionId};
use tenure_state::{Caller, TreeResult, TreeStep};

use super::connection::{Arrival, Requests};
use crate::wire::{Request, op};
use crate::writes::Write;
use crate::znodes::Znodes;

/// The requests of a call that have no reply yet.
#[derive(Debug, Default)]
pub(super) struct RequestBatch {
    /// One entry for each transaction of the call, in order: a write, or the reads at one read point.
    parts: VecDeque<BatchPart>,
    /// The result of each entry of `parts`, once the call has returned.
    results: VecDeque<TreeResult>,
    /// The reads that set watches, for each read point that the changes from the replica have not reached yet.
    unreached: VecDeque<Vec<Request>>,
    /// The read points that were reached, and whose reads are not all answered.
    reached: VecDeque<ReadPoint>,
    /// The number of requests without a reply.
    outstanding: usize,
    /// The memory of all parts, in bytes.
    bytes: usize,
}

/// The requests that belong to one transaction of the call.
#[derive(Debug)]
enum BatchPart {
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

/// A read point that the replica has reached.
#[derive(Debug)]
struct ReadPoint {
    /// The copy of the tree at this point.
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
            // Each iteration takes one write, together with the reads that precede it. Count these reads first.
            let reads = requests.iter().take_while(|next| fits_between_writes(next.op)).count();
            let Some(next) = requests.iter().nth(reads).filter(|next| Request::is_write(next.op)) else { break };
            if reads > 0 && batch.unreached.len() >= limits.read_points {
                break;
            }

            // Translate the write into the steps of a transaction, if it fits. `size` is their size in the log.
            let bytes_left =
                if transactions.is_empty() { limits.first_write } else { BATCH_MAX.saturating_sub(log_bytes) };
            let planned =
                Request::decode(&next.frame).ok().and_then(|write| Write::plan(write, caller, session, bytes_left));
            // A `multi` without parts ends the batch, because its empty transaction would be taken for a read point.
            let Some((write, steps, size)) = planned.filter(|(_, steps, _)| !steps.is_empty()) else { break };
            // The memory is at least the size of the frame: the parts of a `multi` after an invalid one become no step,
            // so `size` omits them, but the reply still needs an entry for each.
            let (pending, bytes) = (PendingWrite { xid: next.xid, at: next.at, write }, size.max(next.frame.len()));

            // Move the requests into the batch. The empty transaction is the read point.
            if reads > 0 {
                batch.add_reads(std::iter::from_fn(|| requests.pop()).take(reads).collect());
                transactions.push(Vec::new());
            }
            requests.pop();
            batch.parts.push_back(BatchPart::Write(pending));
            transactions.push(steps);
            (log_bytes, batch.bytes, batch.outstanding) =
                (log_bytes + size, batch.bytes + bytes, batch.outstanding + 1);
        }
        (!transactions.is_empty()).then_some((batch, transactions))
    }

    /// Appends consecutive reads that share one read point.
    fn add_reads(&mut self, reads: VecDeque<Arrival>) {
        let decoded = reads.iter().filter_map(|read| Request::decode(&read.frame).ok());
        self.unreached.push_back(decoded.filter(|read| watched_path(read).is_some()).collect());
        self.outstanding += reads.len();
        // A read counts twice, because `unreached` may hold a decoded copy of it.
        self.bytes += READ_POINT_BYTES + reads.iter().map(|read| 2 * read.bytes()).sum::<usize>();
        self.parts.push_back(BatchPart::Reads(reads));
    }

    /// Records the results of the transactions. Returns false if their number does not match this batch.
    pub(super) fn finish(&mut self, results: Vec<TreeResult>) -> bool {
        self.results = results.into();
        self.results.len() == self.parts.len()
    }

    /// Records the next read point. Returns the reads whose watches begin there.
    pub(super) fn reach(&mut self, znodes: Znodes) -> Vec<Request> {
        let watching = self.unreached.pop_front();
        self.reached.extend(watching.is_some().then(|| ReadPoint { znodes, events: BytesMut::new() }));
        watching.unwrap_or_default()
    }

    /// Removes the next thing to send. The caller has waited for the results and for all read points.
    pub(super) fn next(&mut self) -> Option<NextSend> {
        if let Some(BatchPart::Reads(reads)) = self.parts.front_mut()
            && let Some(read) = reads.pop_front()
        {
            self.outstanding -= 1;
            return Some(NextSend::Read(read, self.reached.front()?.znodes.clone()));
        }
        match (self.parts.pop_front()?, self.results.pop_front()?) {
            // All reads at this point are answered, so the events that have waited behind them follow.
            (BatchPart::Reads(_), _) => Some(NextSend::Events(self.reached.pop_front()?.events)),
            (BatchPart::Write(pending), result) => {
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
        self.parts.is_empty()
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
