//! The safety properties, called laws, that hold in every state. The one for leases needs a world with a clock.

use stateright::Property;
use tenure_protocol::consensus::Consensus;
use tenure_protocol::effects::Role;
use tenure_protocol::{Index, LogId};

use super::Bounds;
use super::state::{Committed, State};

pub fn all() -> Vec<Property<Bounds>> {
    vec![
        Property::always("No core breaks", no_core_breaks),
        Property::always("Election Safety", election_safety),
        Property::always("Leader Completeness", leader_completeness),
        Property::always("State Machine Safety", state_machine_safety),
        Property::always("Log Matching", log_matching),
        Property::always("Commit on a durable quorum", commit_on_a_durable_quorum),
        Property::always("At most one lease", at_most_one_lease),
    ]
}

fn no_core_breaks(_: &Bounds, state: &State) -> bool {
    state.broken.is_none()
}

/// There is at most one leader per epoch.
fn election_safety(_: &Bounds, state: &State) -> bool {
    let epochs = || state.history.elected.iter().map(|(epoch, _)| epoch);
    epochs().zip(epochs().skip(1)).all(|(one, next)| one != next)
}

/// A leader holds everything that was committed in an older epoch.
fn leader_completeness(_: &Bounds, state: &State) -> bool {
    let leads = |core: &&Consensus| core.role() == Role::Leader;
    cores(state).filter(leads).all(|core| {
        let is_older = |known: &&Committed| known.epoch < core.epoch();
        state.history.committed.iter().filter(is_older).all(|known| may_hold(core, known.entry.id))
    })
}

/// No node holds another entry to be committed at the same index.
fn state_machine_safety(_: &Bounds, state: &State) -> bool {
    cores(state).all(|core| {
        let held = core.entries(Index(2)..=core.commit());
        held.iter().all(|entry| {
            let known = state.history.committed.get((entry.id.index.0 - 2) as usize);
            known.is_some_and(|known| known.entry == *entry)
        })
    })
}

/// Epochs never decrease in a log. If two logs have the same entry, they are equal up to it.
fn log_matching(_: &Bounds, state: &State) -> bool {
    let logs: Vec<Vec<LogId>> = cores(state).map(log).collect();
    let is_ordered = |log: &Vec<LogId>| log.is_sorted();
    let match_up = |one: &Vec<LogId>, other: &Vec<LogId>| {
        let first = one[0].index.max(other[0].index);
        let from = |log: &[LogId]| log.iter().position(|id| id.index == first).unwrap_or(log.len());
        let (one, other) = (&one[from(one)..], &other[from(other)..]);
        let agree = one.iter().zip(other).rposition(|(one, other)| one == other).map_or(0, |at| at + 1);
        one[..agree] == other[..agree]
    };
    let mut pairs = logs.iter().enumerate().flat_map(|(at, one)| logs[at + 1..].iter().map(move |other| (one, other)));
    logs.iter().all(is_ordered) && pairs.all(|(one, other)| match_up(one, other))
}

fn commit_on_a_durable_quorum(_: &Bounds, state: &State) -> bool {
    state.history.committed.iter().all(|known| known.is_durable)
}

/// At any time, at most one node holds a valid lease by its own clock.
fn at_most_one_lease(bounds: &Bounds, state: &State) -> bool {
    let holds = |at: &usize| state.nodes[*at].core.lease_until(state.now(*at, bounds)).is_some();
    bounds.clock.is_none() || (0..state.nodes.len()).filter(holds).count() <= 1
}

fn cores(state: &State) -> impl Iterator<Item = &Consensus> {
    state.nodes.iter().map(|node| &node.core)
}

/// Returns the base of the log and all entries after it.
fn log(core: &Consensus) -> Vec<LogId> {
    let held = core.entries(core.base().index.next()..=core.last().index).iter().map(|entry| entry.id);
    std::iter::once(core.base()).chain(held).collect()
}

/// Returns true if the log holds this entry or has compacted it. A compacted entry was applied before.
fn may_hold(core: &Consensus, id: LogId) -> bool {
    let held = core.entries(id.index..=id.index).first();
    id.index <= core.base().index || held.is_some_and(|held| held.id == id)
}
