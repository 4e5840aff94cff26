//! The routes under `/v1/tree`: the keys as ZooKeeper clients see them, with parents and children, versions and access
//! control lists. The routes read a path, apply a transaction, and import the keys of another system.
//!
//! A *step* here is one operation of a transaction, and is unrelated to the steps of tasks. The functions `step`,
//! `imported`, `value`, `access` and `life` convert parts of a JSON request, and `document` builds the JSON of a read.

use std::time::Duration;

use axum::http::HeaderMap;
use bytes::Bytes;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::UnparsedBody;
use tenure_api::keys::tree::{self, TreeQuery};
use tenure_api::types::{
    Encoding, ImportedTreeKey, Schema, TreeAnswer, TreeImport, TreeImported, TreeKey, TreePath, TreeStepResult,
    TreeTransaction, TreeTransactionStep, encoded, given, millis,
};
use tenure_protocol::text::{MAX_QUOTE, abridged};
use tenure_protocol::{Revision, UnixTime};
use tenure_sdk::keys::tree::Tree;
use tenure_state::{AccessList, Caller, ImportedKey, Life, PathView, Stat, Stepped, TreeFault, TreeResult, TreeStep};
use tenure_zookeeper::acl;
use tenure_zookeeper::wire::Acl;

use crate::http::HttpState;
use crate::http::coordination::sessions;
use crate::http::server::body;
use crate::http::server::body::shapes;
use crate::http::server::problem::naming;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(tree::READ, read);
    routes.add(tree::CHANGE, apply);
    routes.add(tree::IMPORT, import);
}

async fn read(state: HttpState, headers: HeaderMap, (): (), query: TreeQuery) -> HandlerResult<TreePath> {
    let [key, after] = [&query.key, &query.after].map(|text| text.as_deref().unwrap_or_default());
    let tree = tree(&state, &headers, query.admin);
    let view = state.answer(tree.read_after(key, after)).await.map_err(|why| naming("key", key, why))?;
    Ok(document(key, view))
}

async fn apply(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<TreeTransaction>,
) -> HandlerResult<TreeAnswer> {
    let body = body::counted(body, &shapes::TREE_TRANSACTION)?;
    let request: TreeTransaction = body::parsed(body, |error| malformed(format!("invalid transaction: {error}")))?;
    let steps: Vec<TreeStep> = request.steps.into_iter().map(step).collect::<Result<_, _>>()?;
    let keys: Vec<String> = steps.iter().map(|step| step.key().to_owned()).collect();
    let done = match state.answer(tree(&state, &headers, request.admin).apply(steps)).await? {
        TreeResult::Done(done) => done,
        TreeResult::Refused { step, why } => {
            let key = keys.get(step as usize).map(|key| abridged(key, MAX_QUOTE)).unwrap_or_default();
            return Err(Diagnostic::new(code_of(why), format!("step {step} was refused for {key:?}: {why}")));
        }
    };
    let result = |(key, stepped)| match stepped {
        Stepped::Created(key, stat) => TreeStepResult { key, version: Some(stat.version) },
        Stepped::Changed(stat) => TreeStepResult { key, version: Some(stat.version) },
        Stepped::Passed => TreeStepResult { key, version: None },
    };
    Ok(TreeAnswer { schema: Schema, results: keys.into_iter().zip(done).map(result).collect() })
}

async fn import(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<TreeImport>,
) -> HandlerResult<TreeImported> {
    let body = body::counted(body, &shapes::IMPORT)?;
    let request: TreeImport =
        body::parsed(body, |error| Diagnostic::new(Code::Usage, format!("invalid import: {error}")))?;
    let keys = request.keys.into_iter().map(imported).collect::<Result<_, _>>()?;
    let is_admin = true;
    let revision = state.answer(tree(&state, &headers, is_admin).import(Revision(request.above), keys)).await?;
    Ok(TreeImported { schema: Schema, revision: revision.0 })
}

/// Returns the tree with the caller's permissions. With `is_admin`, the access lists of the keys do not apply.
fn tree(state: &HttpState, headers: &HeaderMap, is_admin: bool) -> Tree {
    let tree = state.client(headers).tree();
    if is_admin { tree.admin() } else { tree }
}

fn document(key: &str, PathView { value, stat, access, children, next, .. }: PathView) -> TreePath {
    let (value, value_encoding) = value.as_deref().map(encoded).unwrap_or_default();
    let path = TreeKey {
        key: key.to_owned(),
        value,
        value_encoding,
        access: access.map(|list| acl::from_list(&list, &Caller::ADMIN).iter().map(Acl::to_string).collect()),
        container: stat.life == Life::Container,
        idle_ms: if let Life::Idle(ttl) = stat.life { Some(millis(ttl)) } else { None },
        version: stat.version,
        access_version: stat.access_version,
        children_created: stat.children_created,
        created_unix_ms: stat.created_at.0,
        modified_unix_ms: stat.modified_at.0,
    };
    let session = if let Life::Session(owner) = stat.life { Some(owner.to_string()) } else { None };
    let (created, revision) = (stat.created.0, stat.modified.0);
    TreePath { schema: Schema, path, created, revision, child_count: stat.children, session, children, next }
}

/// Converts a step from its JSON form. The order of the arms matters: each `_ if` arm refuses fields that only the
/// operations above it accept.
fn step(step: TreeTransactionStep) -> Result<TreeStep, Diagnostic> {
    if (step.set_access.is_some() && step.access.is_none()) || (step.create.is_some() && step.version.is_some()) {
        return Err(malformed("`set_access` needs `access`, and `create` must not have a `version`".into()));
    }
    let (value, access) = (value(step.value, step.value_encoding.as_ref())?, access(step.access)?);
    let (life, version) = (life(step.session.as_deref(), step.container, step.idle_ms)?, step.version);
    Ok(match (step.create, step.set, step.set_access, step.delete, step.check) {
        (Some(key), None, None, None, None) => {
            TreeStep::Create { key, value, access, life, is_numbered: step.numbered }
        }
        _ if life != Life::Lasting || step.numbered => {
            return Err(malformed("`session`, `container`, `idle_ms` and `numbered` are only for `create`".into()));
        }
        (None, None, Some(key), None, None) => TreeStep::SetAccess { key, access, version },
        _ if access != AccessList::OPEN => {
            return Err(malformed("`access` is only for `create` and `set_access`".into()));
        }
        (None, Some(key), None, None, None) => TreeStep::Set { key, value, version },
        (None, None, None, Some(key), None) => TreeStep::Delete { key, version },
        (None, None, None, None, Some(key)) => TreeStep::Check { key, version },
        _ => {
            return Err(malformed(
                "a step must have exactly one of `create`, `set`, `set_access`, `delete` and `check`".into(),
            ));
        }
    })
}

fn imported(key: ImportedTreeKey) -> Result<ImportedKey, Diagnostic> {
    let stat = Stat {
        version: key.version,
        access_version: key.access_version,
        children_created: key.children_created,
        created_at: UnixTime(key.created_unix_ms),
        modified_at: UnixTime(key.modified_unix_ms),
        life: life(None, key.container, key.idle_ms)?,
        ..Stat::default()
    };
    Ok(ImportedKey {
        value: value(key.value, key.value_encoding.as_ref())?,
        access: access(key.access)?,
        key: key.key,
        stat,
    })
}

fn value(text: Option<String>, encoding: Option<&Encoding>) -> Result<Option<Bytes>, Diagnostic> {
    text.map(|text| given(text, encoding)).transpose().map_err(malformed)
}

fn access(rules: Option<Vec<String>>) -> Result<AccessList, Diagnostic> {
    let Some(rules) = rules else { return Ok(AccessList::OPEN) };
    let parsed: Result<Vec<Acl>, _> = rules.iter().map(|rule| rule.parse()).collect();
    parsed.and_then(|acl| acl::to_list(&acl, &Caller::ANYONE)).map_err(|_| {
        Diagnostic::new(Code::Invalid, "the access list is empty, too long, or has an invalid rule").hint(
            "a rule is world:anyone, digest:USER:HASH, ip:NETWORK, sasl:USER or x509:SUBJECT, with `:` and some of the letters cdrwa",
        )
    })
}

/// Returns the lifetime of a key, which is one of ZooKeeper's modes: persistent, ephemeral, container or TTL.
fn life(session: Option<&str>, is_container: bool, idle_ms: Option<u64>) -> Result<Life, Diagnostic> {
    match (session, is_container, idle_ms) {
        (None, false, None) => Ok(Life::Lasting),
        (Some(session), false, None) => sessions::parse(session).map(Life::Session),
        (None, true, None) => Ok(Life::Container),
        (None, false, Some(idle_ms)) => Ok(Life::Idle(Duration::from_millis(idle_ms))),
        _ => Err(malformed("a key may have only one of `session`, `container` and `idle_ms`".into())),
    }
}

fn code_of(fault: TreeFault) -> Code {
    match fault {
        TreeFault::Missing => Code::NotFound,
        TreeFault::Exists | TreeFault::Version | TreeFault::NotEmpty => Code::Conflict,
        TreeFault::Forbidden => Code::Forbidden,
        TreeFault::OwnedParent | TreeFault::Invalid => Code::Invalid,
        TreeFault::TooLarge => Code::TooLarge,
        TreeFault::Full | TreeFault::OwnsTooMuch => Code::Quota,
        TreeFault::NoSession => Code::NoSession,
    }
}

fn malformed(why: String) -> Diagnostic {
    Diagnostic::new(Code::Usage, why)
        .hint(r#"for example {"steps": [{"create": "jobs"}, {"create": "jobs/j-", "numbered": true}]}"#)
}
