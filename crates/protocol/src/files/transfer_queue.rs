//! The queue that limits how many files a node sends concurrently, to other nodes or to the output store. The transfers
//! that one activity, such as a repair, orders together form a *group*. A group is identified by a `RequestId`, and its
//! activity gets one response when all its transfers have ended.
//!
//! # Invariants
//!
//! * A node makes one transfer of a file at a time, because the receiver would write two transfers of that file from
//!   the same sender into the same temporary file.
//! * One activity gets at most half of the transfers, so a repair leaves room for the outputs of attempts that have
//!   just ended. Such an attempt occupies its worker's slot until its outputs are copied.

use std::collections::{BTreeMap, VecDeque};

use super::procedures::TransferOrder;
use super::{FileId, LARGE_FILE, RequestId, Response};

/// The transfers that run or wait for their turn. Each belongs to the group of the activity that has ordered it.
#[derive(Default)]
pub(super) struct TransferQueue {
    waiting: VecDeque<(RequestId, TransferOrder)>,
    running: BTreeMap<FileId, RunningTransfer>,
    groups: BTreeMap<RequestId, TransferGroup>,
}

struct RunningTransfer {
    group: RequestId,
    is_large: bool,
}

struct TransferGroup {
    remaining: usize,
    last_failure: Option<String>,
}

impl TransferQueue {
    pub(super) fn add(&mut self, group: RequestId, orders: Vec<TransferOrder>) {
        self.groups.insert(group, TransferGroup { remaining: orders.len(), last_failure: None });
        self.waiting.extend(orders.into_iter().map(|order| (group, order)));
    }

    /// Returns the oldest transfer that the limits allow, and counts it as running.
    pub(super) fn start_next(&mut self) -> Option<TransferOrder> {
        if self.running.len() >= TRANSFERS_MAX {
            return None;
        }
        let large = self.running.values().filter(|transfer| transfer.is_large).count();
        let may_start = |(group, order): &(RequestId, TransferOrder)| {
            !self.running.contains_key(&order.file.id)
                && (order.file.bytes <= LARGE_FILE || large < LARGE_TRANSFERS_MAX)
                && self.running.values().filter(|transfer| transfer.group == *group).count() < TRANSFERS_MAX / 2
        };
        let index = self.waiting.iter().position(may_start)?;
        let (group, order) = self.waiting.remove(index)?;
        self.running.insert(order.file.id, RunningTransfer { group, is_large: order.file.bytes > LARGE_FILE });
        Some(order)
    }

    /// Ends a transfer. After the last one of a group, returns the group with its last failure or its success.
    pub(super) fn finish(&mut self, id: FileId, response: Response) -> Option<(RequestId, Response)> {
        let key = self.running.remove(&id)?.group;
        let group = self.groups.get_mut(&key)?;
        group.remaining -= 1;
        group.last_failure = response.into_failure().or(group.last_failure.take());
        if group.remaining > 0 {
            return None;
        }
        Some((key, self.groups.remove(&key)?.last_failure.map_or(Response::Done, Response::Failed)))
    }

    pub(super) fn contains(&self, id: FileId) -> bool {
        self.running.contains_key(&id) || self.waiting.iter().any(|(_, order)| order.file.id == id)
    }
}

/// Maximum number of files in flight.
const TRANSFERS_MAX: usize = 8;

/// Maximum number of files above [`LARGE_FILE`] among them.
const LARGE_TRANSFERS_MAX: usize = 2;
