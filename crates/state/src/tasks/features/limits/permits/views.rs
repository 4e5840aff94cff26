//! The limits and the waits of tasks, as users see them.
//!
//! These are the read-only methods of `Permits`, which answer queries about limits and about the reason why a task
//! waits. `accounts` has the counts of each limit, by its name. The *key* of a task is its option `one_per`: tasks with
//! the same key run one at a time.

use std::ops::Bound;

use super::Permits;
use crate::bounds::page_len;
use crate::tasks::features::limits::{LimitView, LimitWait, TaskLimits};
use crate::types::{ClusterTime, TaskId};

impl Permits {
    /// Returns the limit with this name, if it is set or tasks name it.
    pub(in crate::tasks) fn view(&self, name: &str, now: ClusterTime) -> Option<LimitView> {
        self.accounts.get(name).map(|account| account.view(name, now))
    }

    /// Returns a page of limits after this name, in the order of their names.
    pub(in crate::tasks) fn page(&self, after: Option<&str>, limit: u32, now: ClusterTime) -> Vec<LimitView> {
        let begin = after.map_or(Bound::Unbounded, Bound::Excluded);
        let accounts = self.accounts.range::<(Bound<&str>, Bound<&str>), str>((begin, Bound::Unbounded));
        accounts.take(page_len(limit)).map(|(name, account)| account.view(name, now)).collect()
    }

    /// Returns the limits that a task names, even if it has finished.
    pub(in crate::tasks) fn named_by(&self, id: TaskId) -> TaskLimits {
        self.tasks.get(&id).map_or_else(TaskLimits::default, |task| TaskLimits {
            names: task.names.iter().map(|name| String::from(&**name)).collect(),
            one_per: task.one_per.as_deref().map(str::to_owned),
        })
    }

    /// Returns the limits and the key for which a task is queued, or `None` if they are not the reason why it waits.
    ///
    /// Suppose that many GPU tasks are queued for a limit. The first one gets a permit, but finds no free GPU. The
    /// others would find none either, so their group, a *lane*, is closed and gets no permits. These tasks really wait
    /// for a worker, so the result is `None`, unless another task also blocks their key.
    pub(in crate::tasks) fn wait_of(&self, id: TaskId, now: ClusterTime) -> Option<LimitWait> {
        let task = self.tasks.get(&id).filter(|task| task.stage.is_waiting())?;
        // The other task that holds or has reserved this task's key, if there is one.
        let key_holder =
            task.one_per.as_ref().and_then(|key| self.busy.get(key).copied().or_else(|| self.reserved_by(task)));
        let lacks_worker = task.lane(task.position(id)).is_some_and(|lane| self.lanes.is_closed(&lane));
        (key_holder.is_some() || !lacks_worker).then(|| LimitWait {
            limits: task.names.iter().filter_map(|name| self.view(name, now)).collect(),
            one_per: task.one_per.as_deref().map(str::to_owned),
            running: key_holder,
        })
    }
}
