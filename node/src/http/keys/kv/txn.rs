//! `POST /v1/txn`: reads and writes several keys atomically.
//!
//! ```json
//! {"when": [{"key": "a", "revision": 7}, {"key": "b", "absent": true}, {"key": "c", "value": "x"}, {"session": "s42"},
//!           {"held": "lock stock", "fence": 41}],
//!  "then": [{"put": "a", "value": "1", "session": "s42", "ttl_ms": 6000}, {"get": "a"}, {"delete": "b"}],
//!  "or_else": [{"get": "a"}]}
//! ```
//!
//! If all conditions in `when` hold, the steps in `then` run, and otherwise those in `or_else`. Values that are not
//! text are sent as base64, with `"value_encoding": "base64"`.

use std::time::Duration;

use axum::http::HeaderMap;
use bytes::Bytes;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::endpoint::UnparsedBody;
use tenure_api::types::{
    Encoding, Key, Schema, StepResult, Transaction, TransactionAnswer, TransactionCondition, TransactionStep, given,
};
use tenure_protocol::{Fence, Revision};
use tenure_sdk::error::Error;
use tenure_state::{Condition, Delete, Expect, IdempotentWrite, KeyOperation, KeyResult, Put, Transacted, Update};

use super::{document, revision_headers};
use crate::http::HttpState;
use crate::http::coordination::sessions;
use crate::http::keys::idempotency::{self, IdempotencyKey};
use crate::http::server::body;
use crate::http::server::body::shapes;
use crate::http::server::routes::{CustomResponse, HandlerResult};

pub(super) async fn run(
    state: HttpState,
    headers: HeaderMap,
    (): (),
    body: UnparsedBody<Transaction>,
) -> HandlerResult<CustomResponse<TransactionAnswer>> {
    let body = body::counted(body, &shapes::TRANSACTION)?;
    let request: Transaction = body::parsed(body, |error| malformed(format!("invalid transaction: {error}")))?;
    let transaction = tenure_state::Transaction {
        when: request.when.into_iter().map(condition).collect::<Result<_, _>>()?,
        then: request.then.into_iter().map(step).collect::<Result<_, _>>()?,
        or_else: request.or_else.into_iter().map(step).collect::<Result<_, _>>()?,
    };
    let client = state.client(&headers);
    let key = IdempotencyKey::from_request(&headers)?;
    let response = idempotency::execute(&client, key, IdempotentWrite::Transact(transaction)).await?;
    let done: Transacted = state.answer(std::future::ready(response)).await?.try_into().map_err(Error::from)?;
    let results: Vec<_> = done.results.into_iter().map(result).collect();
    // Here, `held` is true if all conditions were met. In a condition, it names a lock or another primitive.
    let answer = TransactionAnswer { schema: Schema, held: done.held, revision: done.revision.0, results };
    Ok(CustomResponse::new(answer).headers(revision_headers(done.revision)))
}

/// Converts a condition from its JSON form, in which the fields that are present determine its type.
fn condition(when: TransactionCondition) -> Result<Condition, Diagnostic> {
    if let TransactionCondition { held: Some(right), fence: Some(fence), .. } = &when {
        // A condition on a held primitive must have no other field.
        let alone = TransactionCondition { held: when.held.clone(), fence: when.fence, ..Default::default() };
        let is_alone = when == alone;
        let right = right.parse().map_err(malformed)?;
        return if is_alone { Ok(Condition::Held { right, fence: Fence(*fence) }) } else { Err(invalid_condition()) };
    }
    if when.held.is_some() || when.fence.is_some() {
        return Err(malformed("`held` and `fence` must be given together".into()));
    }
    let value = when.value.map(|text| decode(text, when.value_encoding.as_ref())).transpose()?;
    match (when.key, when.session, when.revision, when.absent, when.present, value) {
        (None, Some(id), None, false, false, None) => Ok(Condition::Lives(sessions::parse(&id)?)),
        (Some(key), None, Some(revision), false, false, None) => {
            Ok(Condition::Key { key, expect: Expect::Revision(Revision(revision)) })
        }
        (Some(key), None, None, true, false, None) => Ok(Condition::Key { key, expect: Expect::Absent }),
        (Some(key), None, None, false, true, None) => Ok(Condition::Key { key, expect: Expect::Present }),
        (Some(key), None, None, false, false, Some(value)) => Ok(Condition::Value { key, value }),
        _ => Err(invalid_condition()),
    }
}

fn invalid_condition() -> Diagnostic {
    malformed(
        "a condition must have `session`, or `held` and `fence`, or `key` and one of `revision`, `absent`, `present`, `value`"
            .into(),
    )
}

fn step(step: TransactionStep) -> Result<KeyOperation, Diagnostic> {
    let expect = match (step.revision, step.absent) {
        (None, false) => Expect::Any,
        (None, true) => Expect::Absent,
        (Some(revision), false) => Expect::Revision(Revision(revision)),
        (Some(_), true) => return Err(malformed("`revision` and `absent` cannot be combined".into())),
    };
    match (step.get, step.put, step.update, step.delete) {
        (Some(key), None, None, None) => Ok(KeyOperation::Get(key)),
        (None, None, None, Some(key)) => Ok(KeyOperation::Delete(Delete { key, expect })),
        (None, None, Some(_), None) if step.session.is_some() || step.ttl_ms.is_some() || step.seq => {
            Err(malformed("`update` cannot be combined with `session`, `ttl_ms` or `seq`".into()))
        }
        (None, None, Some(key), None) => {
            let value = decode(step.value.unwrap_or_default(), step.value_encoding.as_ref())?;
            Ok(KeyOperation::Update(Update { key, value, expect }))
        }
        (None, Some(key), None, None) => {
            let value = decode(step.value.unwrap_or_default(), step.value_encoding.as_ref())?;
            let owner = step.session.as_deref().map(sessions::parse).transpose()?;
            let ttl = step.ttl_ms.map(Duration::from_millis);
            Ok(KeyOperation::Put(Put { expect, owner, ttl, sequence: step.seq, ..Put::new(key, value) }))
        }
        _ => Err(malformed("a step must have exactly one of `get`, `put`, `update` and `delete`".into())),
    }
}

/// Converts the result of a step for the response. `None`, which is `null` in JSON, means that a `get` found no key.
fn result(result: KeyResult) -> Option<StepResult> {
    let result = match result {
        KeyResult::Found(value) => {
            let Key { revision, created, value, value_encoding, session, expires_ms, .. } = document("", &value?, true);
            let (revision, created) = (Some(revision), Some(created));
            StepResult { revision, created, value, value_encoding, session, expires_ms, ..StepResult::default() }
        }
        KeyResult::Written(key) => StepResult { written: Some(key), ..StepResult::default() },
        KeyResult::Deleted(was_there) => StepResult { deleted: Some(was_there), ..StepResult::default() },
    };
    Some(result)
}

fn decode(text: String, encoding: Option<&Encoding>) -> Result<Bytes, Diagnostic> {
    given(text, encoding).map_err(malformed)
}

fn malformed(why: String) -> Diagnostic {
    Diagnostic::new(Code::Usage, why)
        .hint(r#"for example {"when": [{"key": "a", "revision": 7}], "then": [{"put": "a", "value": "1"}]}"#)
}
