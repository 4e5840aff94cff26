//! Writes: each request becomes a transaction of the tree, and its result becomes the reply.
//!
//! The gateway calls `Write::plan` for a request, sends the steps to the cluster, and passes the result to
//! `Write::reply`. A `multi` is a ZooKeeper request with several *parts*, each of which becomes one *step* of the
//! transaction. Any other write has one part.
//!
//! The *tree* is the replicated data that ZooKeeper's clients see, and a *znode* is one node of it. The tree names a
//! znode by its *key*, the path without the leading slash, so the key of the root is empty. A `Stat` is the metadata of
//! a znode. The znode `/zookeeper` is not in the tree: `Znodes` adds it for the clients, who cannot change it.

use std::cmp::Ordering;
use std::time::Duration;

use tenure_protocol::SessionId;
use tenure_state::bounds::{MAX_IDLE, MAX_PATH};
use tenure_state::{Caller, Life, Stepped, TreeFault, TreeResult, TreeStep};

use crate::acl;
use crate::wire::{Code, Create, Reply, Request, op};
use crate::znodes::{Znodes, is_reserved, is_system, path_of};

/// The facts about a write that its reply needs.
#[derive(Debug)]
pub(crate) struct Write {
    /// The operation of each step.
    ops: Vec<i32>,
    /// For each step, true if it changes the root, whose `Stat` also counts `/zookeeper`.
    at_root: Vec<bool>,
    /// The index of the first invalid part, and its error.
    invalid: Option<(usize, Code)>,
    is_multi: bool,
}

impl Write {
    /// Returns the steps of a write, and their size in the log. A part of a `multi` may be invalid whatever the tree
    /// holds. It is not refused here, because an earlier part may fail first, and the reply must then name that one.
    /// Instead, it becomes a last step that the tree always refuses.
    ///
    /// Returns `None` as soon as the size exceeds `size_max` bytes. An access rule with the scheme `auth` expands to
    /// all identities of the caller, so a step can be a thousand times as large as its part of the request.
    pub(crate) fn plan(
        request: Request,
        caller: &Caller,
        session: SessionId,
        size_max: usize,
    ) -> Option<(Self, Vec<TreeStep>, usize)> {
        let (parts, is_multi) = match request {
            Request::Multi(parts) => (parts, true),
            single => (vec![single], false),
        };
        let (ops, mut invalid) = (parts.iter().map(Request::op).collect(), None);
        let (mut parts, mut steps, mut size) = (parts.into_iter(), Vec::new(), TRANSACTION_BYTES);
        while let Some(part) = parts.next().filter(|_| invalid.is_none() && size <= size_max) {
            let step = step(part, caller, session).unwrap_or_else(|code| {
                invalid = Some((steps.len(), code));
                // `/` is not a valid key, so this step always fails.
                TreeStep::Check { key: "/".into(), version: None }
            });
            size += step.size();
            steps.push(step);
        }
        let at_root = steps
            .iter()
            .map(|step| matches!(step, TreeStep::Set { key, .. } | TreeStep::SetAccess { key, .. } if key.is_empty()))
            .collect();
        (size <= size_max).then_some((Self { ops, at_root, invalid, is_multi }, steps, size))
    }

    /// Returns the reply for the result of the transaction.
    pub(crate) fn reply(&self, result: TreeResult, znodes: &Znodes) -> Result<Reply, Code> {
        let steps = match result {
            TreeResult::Done(steps) => steps,
            TreeResult::Refused { step, why } => {
                let step = step as usize;
                // If the refused step stands in for an invalid part, report that part's error instead of the tree's.
                return self.refusal(self.invalid.filter(|(index, _)| *index == step).unwrap_or((step, code_of(why))));
            }
        };
        let mut parts = self.ops.iter().zip(&self.at_root).zip(steps).map(|((&op, &is_root), stepped)| match stepped {
            Stepped::Created(key, _) if op == op::CREATE => (op, Reply::Path(path_of(&key), None)),
            // For a result with a path and a `Stat`, clients know only the operation `CREATE2`, also if the request has
            // created a container or a znode with a time to live.
            Stepped::Created(key, stat) => {
                (op::CREATE2, Reply::Path(path_of(&key), Some(znodes.stat_of(&stat, false))))
            }
            Stepped::Changed(stat) => (op, Reply::Stat(znodes.stat_of(&stat, is_root))),
            Stepped::Passed => (op, Reply::Empty),
        });
        if self.is_multi {
            Ok(Reply::Multi(parts.map(Ok).collect()))
        } else {
            parts.next().map(|(_, reply)| reply).ok_or(Code::SYSTEM)
        }
    }

    /// Returns the reply if a step has failed. A `multi` has no error itself, but one for each part.
    fn refusal(&self, (failed, code): (usize, Code)) -> Result<Reply, Code> {
        let error = |index: usize| match index.cmp(&failed) {
            Ordering::Less => Code::OK,
            Ordering::Equal => code,
            Ordering::Greater => Code::ROLLED_BACK,
        };
        if self.is_multi { Ok(Reply::Multi((0..self.ops.len()).map(error).map(Err).collect())) } else { Err(code) }
    }
}

/// Returns true if ZooKeeper has no code for this reason, so that only the log can name it.
pub(crate) fn has_no_error_code(fault: TreeFault) -> bool {
    matches!(fault, TreeFault::TooLarge | TreeFault::Full | TreeFault::OwnsTooMuch)
}

/// Converts one part of a request into a step, or returns the error for a part that is invalid in itself.
fn step(request: Request, caller: &Caller, session: SessionId) -> Result<TreeStep, Code> {
    // In ZooKeeper, the version -1 matches any version.
    let expected = |version: i32| (version != -1).then(|| version.cast_unsigned());
    Ok(match request {
        Request::Create(create) => {
            let (life, is_numbered) = lifetime_and_sequence(&create, session).ok_or(Code::BAD_ARGUMENTS)?;
            let key = match key(&create.path) {
                // ZooKeeper's own znodes cannot be created, because they exist already.
                Err(Code::NO_AUTH) if is_system(&create.path[1..]) => return Err(Code::NODE_EXISTS),
                key => key?,
            };
            TreeStep::Create { key, value: create.data, access: acl::to_list(&create.acl, caller)?, life, is_numbered }
        }
        Request::Delete { path, .. } if path.strip_prefix('/').is_some_and(is_system) => {
            return Err(Code::BAD_ARGUMENTS);
        }
        Request::Delete { path, version } => TreeStep::Delete { key: key(&path)?, version: expected(version) },
        Request::SetData { path, data, version } => {
            TreeStep::Set { key: key(&path)?, value: data, version: expected(version) }
        }
        Request::SetAcl { path, acl, version } => {
            TreeStep::SetAccess { key: key(&path)?, access: acl::to_list(&acl, caller)?, version: expected(version) }
        }
        Request::Check { path, version } => TreeStep::Check { key: key(&path)?, version: expected(version) },
        _ => return Err(Code::UNIMPLEMENTED),
    })
}

/// Returns the key of a path that clients may change. The names in the path are checked later by the tree, because only
/// the tree appends the number to the path of a sequential znode.
fn key(path: &str) -> Result<String, Code> {
    let key = path.strip_prefix('/').filter(|key| key.len() <= MAX_PATH).ok_or(Code::BAD_ARGUMENTS)?;
    if is_reserved(key) { Err(Code::NO_AUTH) } else { Ok(key.to_owned()) }
}

/// Returns the lifetime of a new znode, and true if it is sequential.
fn lifetime_and_sequence(create: &Create, session: SessionId) -> Option<(Life, bool)> {
    // The flags are: 0 persistent, 1 ephemeral, 4 container, and 5 with a time to live. 2, 3 and 6 are the sequential
    // forms of 0, 1 and 5.
    let life = match (create.flags, create.ttl_ms) {
        (0 | 2, None) => Life::Lasting,
        (1 | 3, None) => Life::Session(session),
        (4, None) => Life::Container,
        (5 | 6, Some(ttl_ms @ 1..)) => {
            Life::Idle(Some(Duration::from_millis(ttl_ms.cast_unsigned())).filter(|ttl| *ttl <= MAX_IDLE)?)
        }
        _ => return None,
    };
    Some((life, matches!(create.flags, 2 | 3 | 6)))
}

fn code_of(fault: TreeFault) -> Code {
    match fault {
        TreeFault::Missing => Code::NO_NODE,
        TreeFault::Exists => Code::NODE_EXISTS,
        TreeFault::Version => Code::BAD_VERSION,
        TreeFault::NotEmpty => Code::NOT_EMPTY,
        TreeFault::OwnedParent => Code::NO_CHILDREN_FOR_EPHEMERALS,
        TreeFault::Forbidden => Code::NO_AUTH,
        TreeFault::Invalid | TreeFault::TooLarge => Code::BAD_ARGUMENTS,
        // The error code for quotas is newer than many clients, which would fail on it.
        TreeFault::Full | TreeFault::OwnsTooMuch => Code::SYSTEM,
        TreeFault::NoSession => Code::SESSION_EXPIRED,
    }
}

/// The size of a transaction without its steps, in bytes.
const TRANSACTION_BYTES: usize = 10;
