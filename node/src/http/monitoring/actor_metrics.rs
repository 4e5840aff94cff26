//! The metrics of durable actors, singletons and sets of shards.

use tenure_state::{ActorKindView, SetLine, StateStats};

use super::exposition::MetricsPage;

/// The name of a gauge, and its value for one `T`.
type ActorGauge<T> = (&'static str, fn(&T) -> u64);

pub(super) fn add(page: &mut MetricsPage, stats: &StateStats) {
    add_each(page, &ACTORS, &stats.actors, |kind| ("kind", &kind.name));
    add_each(page, &SINGLETONS, &stats.singletons, |singleton| ("singleton", &singleton.name));
    add_each(page, &SHARDS, &stats.shards, |set| ("set", &set.name));
}

/// Adds each gauge with one sample for each row. `label` returns the name and the value of a row's label.
fn add_each<T>(page: &mut MetricsPage, gauges: &[ActorGauge<T>], rows: &[T], label: fn(&T) -> (&str, &str)) {
    for (name, value) in gauges {
        if page.begin(name) {
            rows.iter().for_each(|row| page.sample(name, &[label(row)], value(row)));
        }
    }
}

const ACTORS: [ActorGauge<ActorKindView>; 5] = [
    ("tenure_actors", |kind| kind.counts.actors),
    ("tenure_actor_hosts", |kind| kind.hosts.into()),
    ("tenure_actor_waiting_messages", |kind| kind.counts.waiting),
    ("tenure_actor_timers", |kind| kind.counts.timers),
    ("tenure_actor_dead_letters", |kind| kind.counts.dead),
];

const SINGLETONS: [ActorGauge<ActorKindView>; 2] = [
    ("tenure_singleton_hosts", |one| one.hosts.into()),
    ("tenure_singleton_waiting_messages", |one| one.counts.waiting),
];

const SHARDS: [ActorGauge<SetLine>; 4] = [
    ("tenure_shards", |set| set.count.into()),
    ("tenure_shard_members", |set| set.members.into()),
    ("tenure_shards_held", |set| set.held.into()),
    ("tenure_shards_revoked", |set| set.revoked.into()),
];
