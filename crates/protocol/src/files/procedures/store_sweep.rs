//! The sweep of the output store, in which the master deletes the objects that are not needed any more. It lists the
//! objects page by page, reads the records of their tasks and uploads, and deletes the objects without a record.
//!
//! The sweep is a `Procedure`: it performs no I/O, but returns one request at a time, and `resume` gets the response.
//! Each page takes three requests, and then a sleep, after which `begin` is called for the next page:
//!
//! 1. `begin` asks for a page of objects. The sweep ends if there is none.
//! 2. `resume` gets `Objects`, and asks which of their tasks and uploads still have records.
//! 3. `resume` gets `Records`, and asks to delete the other objects. The response to that is `Done`.
//!
//! # Invariants
//!
//! * An object is deleted only after a linearizable read has not found its task or upload. The record is created before
//!   the object, so a missing record has been removed. A node that is behind or cut off gets no response to that read,
//!   and deletes nothing (O5 in `docs/internals/rules.md`).

use std::time::Duration;

use super::{Next, PAUSE_PER_KEPT, Procedure, StepContext};
use crate::files::{FileRecords, Request, Response, StoreStatus, StoredObject};

/// Checks each object of this cluster once.
pub(in crate::files) struct StoreSweep {
    /// The number that distinguishes this listing of the store from the listings of other sweeps.
    listing: u64,
    is_first_page: bool,
    /// True for the master's periodic sweep, which pauses between pages.
    is_routine: bool,
    page: Vec<StoredObject>,
    /// The pause before the next page.
    pause: Duration,
}

impl StoreSweep {
    /// Returns a slow sweep, which only the master makes.
    pub(in crate::files) fn routine(cx: &mut StepContext<'_>) -> Self {
        Self { is_routine: true, ..Self::urgent(cx) }
    }

    /// Returns a sweep without pauses.
    pub(super) fn urgent(cx: &mut StepContext<'_>) -> Self {
        *cx.listings += 1;
        Self { listing: *cx.listings, is_first_page: true, is_routine: false, page: Vec::new(), pause: Duration::ZERO }
    }
}

impl Procedure for StoreSweep {
    fn begin(&mut self, cx: &mut StepContext<'_>) -> Next {
        if cx.environment.store() == StoreStatus::Absent || (self.is_routine && !cx.environment.is_master()) {
            return Next::DONE;
        }
        Next::Ask(Request::ListObjects { listing: self.listing, is_first: std::mem::take(&mut self.is_first_page) })
    }

    fn resume(&mut self, response: Response, _: &mut StepContext<'_>) -> Next {
        match response {
            Response::Objects(None) => Next::DONE,
            Response::Objects(Some(page)) => {
                self.page = page;
                Next::Ask(FileRecords::request(self.page.iter().map(|object| object.id)))
            }
            Response::Records(records) => {
                let (kept, needless): (Vec<_>, _) = self.page.drain(..).partition(|it| records.contains(it.id));
                // Only the objects that stay add to the pause. So a store full of needed objects causes few reads,
                // while needless objects are deleted quickly.
                self.pause = if self.is_routine { PAUSE_PER_KEPT * kept.len() as u32 } else { Duration::ZERO };
                Next::Ask(Request::DeleteObjects(needless))
            }
            Response::Done => Next::Sleep(self.pause),
            failure => Next::give_up(failure),
        }
    }
}
