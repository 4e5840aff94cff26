//! The metrics of durable actors, singletons and sets of shards.

use protocol::state::{ActorKindView, SetLine, StateStats};

use super::exposition::Page;

/// The name of a gauge, its description, and its value for one `T`.
type Gauge<T> = (&'static str, &'static str, fn(&T) -> u64);

pub(super) fn add(page: &mut Page, stats: &StateStats) {
    add_each(page, &ACTORS, &stats.actors, |kind| ("kind", &kind.name));
    add_each(page, &SINGLETONS, &stats.singletons, |singleton| ("singleton", &singleton.name));
    add_each(page, &SHARDS, &stats.shards, |set| ("set", &set.name));
}

fn add_each<T>(page: &mut Page, gauges: &[Gauge<T>], rows: &[T], label: fn(&T) -> (&str, &str)) {
    for (name, help, value) in gauges {
        if page.describe(name, "gauge", help) {
            rows.iter().for_each(|row| page.sample(name, &[label(row)], value(row)));
        }
    }
}

const ACTORS: [Gauge<ActorKindView>; 5] = [
    ("tenure_actors", "Durable actors with a stored state.", |kind| kind.counts.actors),
    ("tenure_actor_hosts", "Nodes that offer to host a kind of actor.", |kind| kind.hosts.into()),
    ("tenure_actor_waiting_messages", "Messages in the mailboxes of durable actors.", |kind| kind.counts.waiting),
    ("tenure_actor_timers", "Timers of durable actors.", |kind| kind.counts.timers),
    ("tenure_actor_dead_letters", "Messages that were set aside after several failures.", |kind| kind.counts.dead),
];

const SINGLETONS: [Gauge<ActorKindView>; 2] = [
    ("tenure_singleton_hosts", "Nodes that offer to run a singleton.", |one| one.hosts.into()),
    ("tenure_singleton_waiting_messages", "Messages that are stored for a singleton.", |one| one.counts.waiting),
];

const SHARDS: [Gauge<SetLine>; 4] = [
    ("tenure_shards", "Shards of a set that has members.", |set| set.count.into()),
    ("tenure_shard_members", "Members of a set of shards.", |set| set.members.into()),
    ("tenure_shards_held", "Shards that have a holder.", |set| set.held.into()),
    ("tenure_shards_revoked", "Shards that are revoked, and not released yet.", |set| set.revoked.into()),
];
