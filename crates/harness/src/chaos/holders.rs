//! Finds the processes that hold leaderships, locks, shards and tasks, so that faults can be aimed at them. Most bugs
//! of a coordinated service appear only if a fault hits such a holder.
//!
//! `holders` asks the cluster, which knows a holder by its `ProcessId`. The test cluster converts that into the index
//! of the node that a fault can hit.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_protocol::version::Version;
use tenure_protocol::{Fence, SessionId};
use tenure_sdk::client::{Client, ClientInternals as _, unexpected};
use tenure_sdk::error::Error;
use tenure_sdk::tasks::outside;
use tenure_state::{
    Answer, ClientProcess, Host, Query, RightKind, SetId, SetLine, SetPurpose, SetRange, ShardQuery, ShardSet,
    TaskFilter, TaskRange, TaskStage, TaskState, WorkerView,
};

/// A process with one of its grants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The index of its node. It is not known for a process that has ended or has not named itself.
    pub node: Option<usize>,
    /// The process.
    pub process: ProcessId,
    /// The object of the grant.
    pub held: Held,
    /// The fencing token of the grant, which is the revision at which it was made.
    pub fence: Fence,
    /// The time to live of its session.
    pub ttl: Duration,
}

/// The process of a holder, as the cluster knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProcessId {
    /// The process of a node.
    Node(Host),
    /// A separate client or worker, with its process id if it has sent one.
    Client(Option<u32>),
}

/// The object of a grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Held {
    /// The election or singleton with this type and name.
    Leadership(String),
    /// The lock with this type and name.
    Lock(String),
    /// A shard.
    Shard,
    /// The attempt of a task.
    Task,
}

/// Returns the present holders, without their nodes. Long lists are cut.
///
/// # Errors
///
/// See [`Error`].
pub async fn holders(client: &Client) -> Result<Vec<Holder>, Error> {
    let mut holders = Vec::new();
    for (grants, are_attempts) in [(primitives(client).await?, false), (attempts(client).await?, true)] {
        if grants.is_empty() {
            continue;
        }
        let sessions = if are_attempts { worker_sessions(client).await? } else { client_sessions(client).await? };
        holders.extend(grants.into_iter().filter_map(|(session, held, fence)| {
            let &(process, ttl) = sessions.get(&session)?;
            Some(Holder { node: None, process, held, fence, ttl })
        }));
    }
    Ok(holders)
}

type Grant = (SessionId, Held, Fence);

/// The process and the time to live of each session.
type Sessions = BTreeMap<SessionId, (ProcessId, Duration)>;

/// Returns the oldest grant of each election and lock, and one grant for each member of a set that has any shard.
async fn primitives(client: &Client) -> Result<Vec<Grant>, Error> {
    let mut grants = Vec::new();
    for line in client.rights(None, LISTED_MAX).await? {
        let held = match line.right.kind {
            RightKind::Election => Held::Leadership(line.right.to_string()),
            RightKind::Lock => Held::Lock(line.right.to_string()),
            _ => continue,
        };
        grants.extend(line.first.map(|(session, fence)| (session, held, fence)));
    }
    // A singleton is stored as a set with one shard.
    for purpose in [SetPurpose::Singleton, SetPurpose::Application, SetPurpose::Actors] {
        let list = Query::Shards(ShardQuery::Sets(SetRange::new(purpose, "", SETS_MAX)));
        for line in client.read_as::<Vec<SetLine>>(list).await? {
            let is_singleton = purpose == SetPurpose::Singleton;
            let held = if is_singleton { Held::Leadership(format!("singleton {}", line.name)) } else { Held::Shard };
            let query = Query::Shards(ShardQuery::Set { set: SetId::new(purpose, &*line.name), known: None });
            for member in ShardSet::try_from(client.read(query).await?)?.members {
                grants.extend(member.holding.grants.first().map(|shard| (member.session, held.clone(), shard.fence)));
            }
        }
    }
    Ok(grants)
}

/// Returns the running attempts of the newest tasks.
async fn attempts(client: &Client) -> Result<Vec<Grant>, Error> {
    let filter = TaskFilter { stages: vec![TaskStage::Assigned], ..TaskFilter::default() };
    let answer = client.read(Query::FindTasks { filter, range: TaskRange::Before(None), limit: LISTED_MAX }).await?;
    let Answer::Found { tasks, .. } = &answer else { return Err(unexpected(&answer)) };
    let grants = tasks.iter().filter_map(|task| match task.state {
        TaskState::Assigned { session, fence, .. } => Some((session, Held::Task, fence)),
        _ => None,
    });
    Ok(grants.collect())
}

async fn client_sessions(client: &Client) -> Result<Sessions, Error> {
    let sessions = client.sessions(SessionId(0), LISTED_MAX).await?;
    // A rehearsed deployment may run an older release.
    let processes: Vec<Option<ClientProcess>> = if client.version().await? >= Version::V12 {
        let ids = sessions.iter().map(|session| session.id).collect();
        client.read_as(Query::Processes(ids)).await?
    } else {
        vec![None; sessions.len()]
    };
    let sessions = sessions.into_iter().zip(processes).map(|(session, process)| {
        let separate = ProcessId::Client(process.and_then(|process| process.pid));
        (session.id, (session.about.host.map_or(separate, ProcessId::Node), session.ttl))
    });
    Ok(sessions.collect())
}

async fn worker_sessions(client: &Client) -> Result<Sessions, Error> {
    let mut sessions = Sessions::new();
    for WorkerView { node, incarnation, session, ttl, .. } in
        client.read_as::<Vec<WorkerView>>(Query::BareNodes).await?
    {
        sessions.insert(session, (ProcessId::Node(Host { node, incarnation }), ttl));
    }
    for view in outside::all(client).await? {
        sessions.insert(view.worker.session, (ProcessId::Client(view.outside.program.pid), view.worker.ttl));
    }
    Ok(sessions)
}

/// The maximum number of sessions, of coordination primitives and of attempts that are read.
const LISTED_MAX: u32 = 1_000;

/// The maximum number of sets of shards that are read for each purpose.
const SETS_MAX: u32 = 16;
