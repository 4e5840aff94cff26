//! The list of all endpoints.

use crate::access::{join_tokens, tokens};
use crate::actors::{actor, dead_letters, messages, singletons};
use crate::cluster::{events, history, monitoring, problems, roster, status};
use crate::coordination::{counters, rights, sessions, shards};
use crate::endpoint::Route;
use crate::keys::{folders, idempotency, kv, tree};
use crate::tasks::{
    acknowledgements, dead_groups, dead_tasks, description, erasure, held_tasks, jobs, kinds, limits, outputs,
    schedules, signals, steps, task, uploads, workers,
};

/// Returns the routes of all endpoints.
pub fn all() -> impl Iterator<Item = &'static Route> {
    MODULES.iter().copied().flatten()
}

/// The routes of each module that declares endpoints.
const MODULES: &[&[Route]] = &[
    task::ROUTES,
    description::ROUTES,
    acknowledgements::ROUTES,
    outputs::ROUTES,
    uploads::ROUTES,
    dead_tasks::ROUTES,
    dead_groups::ROUTES,
    held_tasks::ROUTES,
    crate::tasks::history::ROUTES,
    erasure::ROUTES,
    workers::ROUTES,
    steps::ROUTES,
    signals::ROUTES,
    schedules::ROUTES,
    jobs::ROUTES,
    limits::ROUTES,
    kinds::ROUTES,
    kv::ROUTES,
    idempotency::ROUTES,
    folders::ROUTES,
    tree::ROUTES,
    sessions::ROUTES,
    rights::ROUTES,
    counters::ROUTES,
    shards::ROUTES,
    actor::ROUTES,
    messages::ROUTES,
    dead_letters::ROUTES,
    singletons::ROUTES,
    status::ROUTES,
    history::ROUTES,
    problems::ROUTES,
    events::ROUTES,
    roster::ROUTES,
    tokens::ROUTES,
    join_tokens::ROUTES,
    monitoring::ROUTES,
];
