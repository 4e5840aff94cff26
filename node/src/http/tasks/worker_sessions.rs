//! The routes `/v1/workers`: the registration of an external worker, its move to another node, and the list of all
//! workers.
//!
//! An external worker begins by posting its task types and slots, which `register` handles. The response has two ids:
//! `worker` is the secret one for further requests, and `id` is the public one. Its fields `knows_*` tell the worker
//! which features it may use at this node.
//!
//! If its node fails, the worker *moves*: it registers at another node with the field `resume`, and keeps its session
//! and its running attempts. The new node knows nothing of these attempts, so `look_up_move` reads them from the
//! cluster.
//!
//! The module `admission` checks the permissions of the request's token. `state.answer` awaits a call to the cluster,
//! and converts its error for the response. In the names of types, *outside* means an external worker.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use futures_util::FutureExt as _;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::UnparsedBody;
use tenure_api::parse;
use tenure_api::tasks::workers;
use tenure_api::types::{
    AttemptSettings, HeldAttempt, NewWorker, PageQuery, RegisteredWorker, ResumedWorker, Safeguards, Schema, Task,
    TaskEventKind, Worker, Workers, millis,
};
use tenure_protocol::master::Grant;
use tenure_protocol::sorting::CollectTree as _;
use tenure_protocol::worker::Moved;
use tenure_protocol::{Fence, Incarnation, NodeId, TaskId};
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::handler::gpus;
use tenure_sdk::tasks::outside;
use tenure_state::{
    KindDefaults, Operation, Options, OutsideAttempts, OutsideView, Program, Query, Resources, Runner, TaskLimits,
    TaskSpec, WorkerOffer,
};

use super::workers::read;
use crate::cluster::node_access::{Member, name_of};
use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body::{self, shapes};
use crate::http::server::routes::{CustomResponse, HandlerResult, Routes};
use crate::tasks::http_workers::{Move, RegistrationRequest, worker_id};
use crate::tasks::used_resources::UsedResources;

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(workers::LIST, list);
    routes.add(workers::REGISTER, register);
}

async fn list(state: HttpState, headers: HeaderMap, (): (), query: PageQuery) -> HandlerResult<Workers> {
    let after = query.after.filter(|after| !after.is_empty()).map_or(Ok(0), |after| {
        u64::from_str_radix(&after, 16)
            .map_err(|_| Diagnostic::new(Code::Usage, format!("`{}` is not the id of a worker", after.escape_debug())))
    })?;
    let page = state.answer(outside::page(&state.client(&headers), NodeId(after), query.limit.unwrap_or(100))).await?;
    let used = if page.workers.iter().any(|view| !view.worker.offer.resources.is_empty()) {
        state.answer(UsedResources::read(&state.client(&headers))).await?
    } else {
        UsedResources::default()
    };
    let members = state.node.members();
    let workers = page.workers.into_iter().map(|view| listed_worker(view, &members, &used)).collect();
    Ok(Workers { schema: Schema, workers, next: page.next.map(|last| last.to_string()) })
}

async fn register(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<NewWorker>,
) -> HandlerResult<CustomResponse<RegisteredWorker>> {
    let body = body::counted(body, &shapes::WORKER)?;
    let NewWorker {
        kinds,
        slots,
        ttl_ms,
        name,
        host,
        pid,
        labels,
        resources,
        gpu_ids,
        defaults,
        modules,
        safeguards,
        can_move,
        resume,
    } = read(body, r#"{"kinds": ["resize"], "slots": 4}"#)?;
    for kind in &kinds {
        admission::allow_running(kind)?;
    }
    check_offered("defaults", defaults.keys(), &kinds)?;
    check_offered("modules", modules.keys(), &kinds)?;
    check_offered("safeguards", safeguards.keys(), &kinds)?;
    let defaults = checked_defaults(defaults, safeguards)?;
    let (resources, gpu_ids) = checked_resources(resources, gpu_ids)?;

    // Check that this node can take the worker.
    if state.node.is_leaving() {
        return Err(Diagnostic::new(Code::Busy, "this node is shutting down").hint("register at another node"));
    }
    let client = state.client(&headers);

    // Build the registration. For a move, it includes the attempts that the worker keeps.
    let can_move = can_move || resume.is_some();
    let moved = match resume {
        Some(resumed) => Some(state.answer(look_up_move(&client, resumed)).await?.ok_or_else(session_ended_error)?),
        None => None,
    };
    let offer = WorkerOffer {
        label: name.unwrap_or_default(),
        slots: slots.unwrap_or(1),
        kinds: kinds.into_iter().collect(),
        labels,
        resources,
        modules,
        ..WorkerOffer::default()
    };
    let program = Program {
        host: host.unwrap_or_default(),
        pid,
        ttl: ttl_ms.map_or(DEFAULT_TTL, Duration::from_millis),
        can_move,
    };
    let (is_move, requested_ttl) = (moved.is_some(), program.ttl);
    let (token, revocation) = (admission::token(), admission::revocation().boxed());
    let request = RegistrationRequest { offer, gpu_ids, defaults, program, moved, token, revocation };

    // Wait until the registration has succeeded. If this wait is abandoned, the worker never gets the response and
    // stays silent, so its session expires. A worker that has moved may still run its attempts until then.
    let (secret_id, granted_ttl) = tokio::select! {
        biased;
        registered = state.in_time(&headers, state.node.http_workers().register(request)) => registered?,
        // A moving worker would wait for this response until its lease ends. If this node has no master, it fails
        // early, so that the worker can try another node, which may still reach the master.
        why = state.until_no_master((requested_ttl / 5).max(MASTER_CHECK_MIN)), if is_move => return Err(why),
    };

    let node = state.node.identity().node.to_string();
    let answer = RegisteredWorker {
        schema: Schema,
        id: Some(worker_id(&secret_id, token).to_string()),
        worker: secret_id,
        knows_parents: true,
        knows_prefetch: true,
        knows_stopping: true,
        ttl_ms: millis(granted_ttl),
        node,
        knows_retries: true,
    };
    Ok(CustomResponse::new(answer).status(StatusCode::CREATED))
}

/// Refuses a field of a registration that has settings for a kind which the worker does not offer.
fn check_offered<'a>(
    field: &str,
    mut named: impl Iterator<Item = &'a String>,
    kinds: &[String],
) -> Result<(), Diagnostic> {
    let Some(kind) = named.find(|kind| !kinds.contains(kind)) else { return Ok(()) };
    let why = format!("`{field}` has the kind `{}`, which is not in `kinds`", kind.escape_debug());
    Err(Diagnostic::new(Code::Invalid, why))
}

/// Returns the defaults and the safeguards of a worker, as the cluster records them.
fn checked_defaults(
    given: BTreeMap<String, AttemptSettings>,
    safeguards: BTreeMap<String, Safeguards>,
) -> Result<KindDefaults, Diagnostic> {
    let mut defaults = KindDefaults::new();
    for (kind, settings) in given {
        defaults.insert(kind, settings.choices()?);
    }
    for (kind, Safeguards { at_most_once, limits, one_per }) in safeguards {
        let limits = TaskLimits { names: limits.into_iter().collect(), one_per };
        if at_most_once || !limits.is_empty() {
            let safeguards = tenure_state::Safeguards { is_at_most_once: at_most_once, limits };
            defaults.entry(kind).or_default().safeguards = Some(Box::new(safeguards));
        }
    }
    for choices in defaults.values() {
        choices.check().map_err(Error::from)?;
    }
    Ok(defaults)
}

/// Returns the amounts that a worker offers, and the ids of its GPUs.
fn checked_resources(amounts: BTreeMap<String, u64>, ids: Vec<String>) -> Result<(Resources, Vec<String>), Diagnostic> {
    let invalid = |why: String| Diagnostic::new(Code::Invalid, why);
    parse::resource_names(amounts.keys()).map_err(invalid)?;
    let count = amounts.get("gpus").copied();
    if let Some(count) = count.filter(|count| !ids.is_empty() && *count != ids.len() as u64) {
        return Err(invalid(format!("`resources.gpus` is {count}, but `gpu_ids` has {}", ids.len())));
    }
    let ids = gpus::choose(count, ids).map_err(invalid)?;
    let mut resources = Resources::from_iter(amounts);
    resources.gpus = ids.len() as u64;
    resources.check().map_err(Error::from)?;
    Ok((resources, ids))
}

/// Prepares a move: of the attempts that the worker says it holds, it keeps those that the cluster has granted to the
/// worker's session. Returns `None` if that session has ended.
async fn look_up_move(client: &Client, resumed: ResumedWorker) -> Result<Option<Move>, Error> {
    // `moves` counts the moves of the worker, so that the cluster can tell the newest one.
    let ResumedWorker { worker: id, moves, held: claimed, last_fence } = resumed;
    if moves == 0 || id.len() != ID_BYTES {
        return Err(Error::Invalid(
            "`resume` needs the id of the worker's registration, and `moves` of at least 1".into(),
        ));
    }
    let worker = worker_id(&id, admission::token());
    let found: Option<OutsideAttempts> = client.read(Query::OutsideAttempts(worker)).await?.try_into()?;
    let Some(OutsideAttempts { session, mut attempts }) = found else { return Ok(None) };

    // Keep the attempts that the cluster and the worker both list.
    // `ran` has the time for which each attempt has run so far, by its fencing token.
    let mut ran: BTreeMap<Fence, Duration> =
        claimed.iter().map(|held| (Fence(held.fence), Duration::from_millis(held.ran_ms))).collect();
    attempts.retain(|(_, fence)| ran.contains_key(fence));

    // Rebuild their grants from the definitions of the tasks. The worker has the inputs already, so they stay empty.
    let tasks: Vec<TaskId> = attempts.iter().map(|(attempt, _)| attempt.task).collect();
    let mut held = Vec::new();
    for ((attempt, fence), described) in attempts.into_iter().zip(client.describe(&tasks).await?) {
        let Some(task) = described.map(|it| it.definition) else { continue };
        let (timeout, options) = (task.policy().timeout, task.options);
        let TaskSpec { kind, delivery, once_key, .. } = task.spec;
        admission::allow_running(&kind)?;
        held.push((
            Grant { attempt, fence, session, kind, payload: Bytes::new(), delivery, timeout, once_key },
            options,
        ));
    }

    // Keep the running times and the GPUs only for the attempts that are left.
    ran = held.iter().filter_map(|(grant, _)| ran.remove_entry(&grant.fence)).collect();
    let gpu_ids = brought_gpus(&held, claimed).map_err(Error::Invalid)?;
    let moved = Moved { session, held, gpu_ids, last_fence: Fence(last_fence) };
    Ok(Some(Move { id, moves: Incarnation(moves), moved, ran }))
}

/// Returns the GPUs of the attempts that a worker brings from another node. The cluster knows only their number.
fn brought_gpus(held: &[(Grant, Options)], claimed: Vec<HeldAttempt>) -> Result<BTreeMap<Fence, Vec<String>>, String> {
    let mut claimed: BTreeMap<_, _> = claimed.into_iter().map(|held| (Fence(held.fence), held.gpu_ids)).collect_tree();
    let mut brought = BTreeMap::<Fence, Vec<String>>::new();
    for (grant, options) in held.iter().filter(|(_, options)| options.resources.gpus > 0) {
        let (ids, count) = (claimed.remove(&grant.fence).unwrap_or_default(), options.resources.gpus);
        if ids.len() as u64 != count {
            return Err(format!("`held` has {} of the {count} `gpu_ids` of {}", ids.len(), grant.attempt));
        }
        brought.insert(grant.fence, ids);
    }
    gpus::check(&brought.values().flatten().cloned().collect::<Vec<_>>())?;
    Ok(brought)
}

impl HttpState {
    /// Records the defaults of a worker, unless the cluster has them. The defaults are its attempt settings for each
    /// task type. This is called before every poll: the first poll offers the worker's slots, so the defaults must be
    /// recorded by then.
    pub(super) async fn declare_defaults(&self, headers: &HeaderMap, id: &str) -> Result<(), Diagnostic> {
        let workers = self.node.http_workers();
        let Some((address, defaults)) = workers.undeclared(id) else { return Ok(()) };
        let client = self.client(headers);
        self.answer(client.write(Operation::DeclareDefaults(address.worker, defaults))).await?;
        workers.note_declared(id, address);
        Ok(())
    }

    /// Checks at this interval that the node hears from a master, and returns the reason when it does not.
    async fn until_no_master(&self, interval: Duration) -> Diagnostic {
        loop {
            tokio::time::sleep(interval).await;
            if !self.node.status().await.is_some_and(|status| status.master_fresh) {
                return self.no_quorum(interval).await;
            }
        }
    }

    /// Waits for something that needs a master, at most for the time that the request allows.
    pub(super) async fn in_time<T>(
        &self,
        headers: &HeaderMap,
        work: impl Future<Output = Result<T, Diagnostic>>,
    ) -> Result<T, Diagnostic> {
        let timeout = self.client(headers).call_timeout();
        match tokio::time::timeout(timeout, work).await {
            Ok(done) => done,
            Err(_) => Err(self.no_quorum(timeout).await),
        }
    }
}

/// Names the external workers in the history of a task.
pub(super) fn add_runners(task: &mut Task, runners: &[(u32, Runner)]) {
    for event in task.history.iter_mut().filter(|event| event.event == TaskEventKind::Assigned) {
        if let Some((_, Runner { worker, name, .. })) = runners.iter().find(|(number, _)| *number == event.attempt) {
            event.text.push_str(&format!(", for the worker {name}"));
            (event.worker, event.worker_name) = (Some(worker.to_string()), Some(name.clone()));
        }
    }
}

fn listed_worker(
    OutsideView { worker, outside, is_drained }: OutsideView,
    members: &[Member],
    used: &UsedResources,
) -> Worker {
    let used = used.at(&worker).to_map();
    let WorkerOffer { label: name, slots, kinds, labels, resources, .. } = worker.offer;
    Worker {
        id: worker.node.to_string(),
        name,
        host: Some(outside.program.host).filter(|host| !host.is_empty()),
        pid: outside.program.pid,
        kinds: kinds.into_iter().collect(),
        labels,
        slots,
        assigned: worker.assigned,
        resources: resources.to_map(),
        used,
        is_drained,
        session: worker.session.to_string(),
        node: outside.via.to_string(),
        label: name_of(members, outside.via),
    }
}

fn session_ended_error() -> Diagnostic {
    Diagnostic::new(Code::NotFound, "the session of the worker has ended")
        .hint("stop its attempts, and register again without `resume`")
}

/// Time for which a worker may be silent by default.
const DEFAULT_TTL: Duration = Duration::from_secs(10);

/// The shortest interval between two checks for a master during a move.
const MASTER_CHECK_MIN: Duration = Duration::from_millis(100);

/// The length of the secret id of a worker.
const ID_BYTES: usize = 32;
