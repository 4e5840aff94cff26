//! The laws by which teams share the quota: reserves leave room, no request exceeds a ceiling, and an excess leaves the
//! room of other prefixes.

use tenure_state::{Capacity, JobAction, Operation, PrefixQuota, Query, Resource, RightKind, RightOperation, State};

use crate::checks::check::Verdict;

/// The use of all quotas before an operation.
pub struct QuotaUse {
    tasks: Capacity,
    pub prefixes: Vec<PrefixQuota>,
}

impl QuotaUse {
    pub fn of(state: &State) -> Self {
        let all = Vec::<Capacity>::try_from(state.query(&Query::Capacities)).expect("the answer fits");
        Self {
            tasks: all.into_iter().find(|it| it.resource == Resource::Tasks).expect("tasks have a capacity"),
            prefixes: state.query(&Query::PrefixQuotas).try_into().expect("the answer fits"),
        }
    }

    /// Checks the state after the operation.
    pub fn follow(&self, operation: &Operation, state: &State) -> Verdict {
        match operation {
            Operation::Job(_, JobAction::Open(_)) => self.leaves_room(state).and(self.keeps_ceilings(state)),
            // Taking an item of a queue is accepted work.
            Operation::Right(RightOperation::Claim(claim)) if claim.right.kind == RightKind::Queue => Ok(()),
            Operation::Job(_, JobAction::Add { .. })
            | Operation::Submit(_)
            | Operation::Put(_)
            | Operation::Right(_)
            | Operation::Counter(_) => self.keeps_ceilings(state),
            _ => Ok(()),
        }
    }

    /// Checks that a task of this kind was allowed to start.
    pub fn allows_start(&self, kind: &str) -> Verdict {
        let free = self.tasks.limit.saturating_sub(self.tasks.taken);
        let promised: u64 = self.prefixes.iter().map(|it| it.quota.saturating_sub(it.taken)).sum();
        let spare = free - promised.min(free - free / 4);
        let own = self.prefixes.iter().find(|it| kind.starts_with(&it.prefix) && it.taken > it.quota + spare);
        own.map_or(Ok(()), |own| Err(format!("D55 a task starts at {own:?}, and {spare} bytes are spare")))
    }

    fn leaves_room(&self, state: &State) -> Verdict {
        let Capacity { taken, limit, .. } = Self::of(state).tasks;
        let (reserve, free) = (taken.saturating_sub(self.tasks.taken + JOB_BYTES), limit.saturating_sub(taken));
        if reserve > free {
            return Err(format!("J10 a job has reserved {reserve} bytes, and left {free}"));
        }
        Ok(())
    }

    fn keeps_ceilings(&self, state: &State) -> Verdict {
        let mut pairs = Self::of(state).prefixes.into_iter().zip(&self.prefixes);
        let grown = pairs.find(|(after, before)| after.taken > before.taken.max(before.quota));
        grown.map_or(Ok(()), |(after, _)| Err(format!("D52 a request has led to {after:?}")))
    }
}

/// An upper bound of the size of a job without its reserve, in bytes.
const JOB_BYTES: u64 = 4_096;
