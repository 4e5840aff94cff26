//! Applies the [`Safeguards`] of a worker to a task that is about to be granted to it.
//!
//! Suppose that the function `charge` is declared to run at most once, under the limit `bank`. A client in another
//! language submits it by its name, and knows neither. So the task gets both from the worker before it starts.
//!
//! # Invariants
//!
//! * A task only becomes stricter, and keeps its safeguards if a later attempt goes to another worker.

use std::time::Duration;

use crate::bounds::MAX_TASK_LIMITS;
use crate::tasks::Tasks;
use crate::types::{Revision, TaskId};
use crate::{ClusterChange, Delivery, Options, Refused, Safeguards, Step, TaskLimits};

impl Tasks {
    /// Adds the safeguards that a pending task lacks. Refuses the grant if the task must first get further permits.
    pub(super) fn add_safeguards(
        &mut self,
        id: TaskId,
        safeguards: &Safeguards,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        let record = self.records.read(id).ok_or(Refused::NotFound)?;
        let (priority, survives_outages) = (record.spec().priority, !record.options.survive_outage().is_zero());
        let becomes_at_most_once = safeguards.is_at_most_once && record.spec().delivery == Delivery::AtLeastOnce;
        if becomes_at_most_once || survives_outages {
            self.requeue(id, |record| {
                if becomes_at_most_once {
                    record.set_at_most_once();
                }
                // An attempt that survives an outage may run beside the next one, which no safeguard allows (D26).
                record.options = Options { survive_outage: Duration::ZERO, ..record.options.unpack() }.into();
            });
        }

        let before = self.permits.named_by(id);
        let limits = TaskLimits {
            names: &before.names | &safeguards.limits.names,
            one_per: before.one_per.clone().or_else(|| safeguards.limits.one_per.clone()),
        };
        // The queues of limits also group their tasks by the retries, which an at-most-once task has just lost.
        if limits == before && (limits.is_empty() || !becomes_at_most_once) {
            return Ok(());
        }
        if let Some(name) = limits.names.difference(&before.names).find(|name| self.permits.limit(name).is_none()) {
            self.give_up(id, format!("its worker requires the limit `{name}`, which is not set"), step);
        } else if limits.names.len() > MAX_TASK_LIMITS {
            self.give_up(id, format!("with the limits of its worker, it has more than {MAX_TASK_LIMITS}"), step);
        } else {
            // The task returns the permits that it has, and queues up for all of them.
            self.permits.on_end(id, false);
            self.add_limits(id, &limits, priority);
            step.changes.push(ClusterChange::HeldBack(id));
        }
        Err(Refused::Conflict { current: Revision(0) })
    }
}
