//! The slot of an attempt, which a handler *lends* to its worker while it waits for another task.
//!
//! Suppose that a worker has one slot, and a handler on it submits a child task and awaits the result. The child needs
//! that very slot, so both would wait forever. Therefore the wait tells the worker that the slot is free for another
//! attempt, until the handler continues.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_protocol::TaskId;
use tenure_state::Parent;

/// The slot of an attempt. The default slot belongs to no worker, and is never lent.
#[derive(Clone, Default)]
pub struct Slot {
    lender: Option<Arc<Lender>>,
    /// The attempt that has this slot. It becomes the parent of the tasks that its handler submits.
    holder: Option<Parent>,
}

/// Counts the waits of one handler. The slot is lent while there is at least one.
struct Lender {
    waits: Mutex<WaitCounts>,
    /// Tells the worker whether the slot is lent.
    notify_worker: Box<dyn Fn(bool) + Send + Sync>,
}

/// The number of waits in progress for each awaited task. Waits for which no task is known count under `None`. An entry
/// is removed when its count reaches zero.
type WaitCounts = BTreeMap<Option<TaskId>, usize>;

/// A wait in progress.
pub(crate) struct SlotWait {
    lender: Arc<Lender>,
    task: Option<TaskId>,
}

tokio::task_local! {
    static CURRENT: Slot;
}

impl Slot {
    /// Creates a slot. `notify_worker` is called with true when it is lent, and with false when its handler continues.
    pub fn new(notify_worker: impl Fn(bool) + Send + Sync + 'static) -> Self {
        Self {
            lender: Some(Arc::new(Lender { waits: Mutex::default(), notify_worker: Box::new(notify_worker) })),
            holder: None,
        }
    }

    /// Names the attempt that has this slot.
    #[must_use]
    pub fn held_by(self, holder: Option<Parent>) -> Self {
        Self { holder, ..self }
    }

    /// Returns the attempt that has this slot, or else the attempt of the calling handler, if there is one.
    pub(crate) fn holder(&self) -> Option<Parent> {
        self.holder.or_else(Self::current_holder)
    }

    /// Returns the attempt of the calling handler. A Tokio task that a handler has spawned has none.
    pub(crate) fn current_holder() -> Option<Parent> {
        CURRENT.try_with(|slot| slot.holder).ok()?
    }

    /// Runs a handler. Its waits lend this slot, whichever client they use.
    pub fn scope<F: Future>(self, handler: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, handler)
    }

    /// Returns the oldest task for which the handler waits.
    pub fn awaited(&self) -> Option<TaskId> {
        self.lender.as_ref()?.waits.lock().keys().find_map(|task| *task)
    }

    /// Lends the slot of the calling handler, if there is one, until the result is dropped.
    pub(crate) fn lend_current(task: Option<TaskId>) -> Option<SlotWait> {
        Some(SlotWait::begin(Lender::current()?, task))
    }

    /// Awaits `wait`, a wait for a task or a job, and lends a slot meanwhile. That is this slot if it belongs to a
    /// worker, and otherwise the slot of the calling handler, if there is one.
    pub(crate) async fn lend_during<T>(&self, task: Option<TaskId>, wait: impl Future<Output = T>) -> T {
        let Some(lender) = self.lender() else { return wait.await };
        let mut wait = pin!(wait);
        if let Ok(done) = tokio::time::timeout(SHORT_WAIT, &mut wait).await {
            return done;
        }
        let _lent = SlotWait::begin(lender, task);
        wait.await
    }

    /// Lends the same slot as [`Self::lend_during`], until the result is dropped.
    pub(crate) fn lend(&self, task: Option<TaskId>) -> Option<SlotWait> {
        Some(SlotWait::begin(self.lender()?, task))
    }

    /// Returns true if a wait of the caller lends a slot.
    pub(crate) fn can_lend(&self) -> bool {
        self.lender().is_some()
    }

    fn lender(&self) -> Option<Arc<Lender>> {
        self.lender.clone().or_else(Lender::current)
    }
}

impl Lender {
    fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(|slot| slot.lender.clone()).ok()?
    }

    /// Changes the number of waits for a task, and tells the worker when the first wait begins or the last wait ends.
    fn change_wait_count(&self, task: Option<TaskId>, change: isize) {
        // The lock keeps the messages in order.
        let mut waits = self.waits.lock();
        let had_none = waits.is_empty();
        let count = waits.remove(&task).unwrap_or(0).saturating_add_signed(change);
        if count > 0 {
            waits.insert(task, count);
        }
        if had_none != waits.is_empty() {
            (self.notify_worker)(had_none);
        }
    }
}

impl SlotWait {
    fn begin(lender: Arc<Lender>, task: Option<TaskId>) -> Self {
        lender.change_wait_count(task, 1);
        Self { lender, task }
    }
}

impl Drop for SlotWait {
    fn drop(&mut self) {
        self.lender.change_wait_count(self.task, -1);
    }
}

/// The time after which a wait lends its slot. Shorter waits do not, because each change of a worker's slots takes an
/// entry in the replicated log.
pub(crate) const SHORT_WAIT: Duration = Duration::from_millis(5);
