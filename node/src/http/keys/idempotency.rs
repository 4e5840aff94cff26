//! Writes with the header `Idempotency-Key`, which a client can repeat at any node. The replicated state stores the
//! keys, and decides whether a write is executed.
//!
//! The cluster forgets a key after some time. So a client may also send `Idempotency-Since`, a revision from before its
//! first try, which it gets from `GET /v1/idempotency`. The write is then refused if the key may have been forgotten
//! since that revision, instead of being executed a second time.

use axum::http::{HeaderMap, HeaderName};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::keys::idempotency::{self, Idempotency, SINCE};
use tenure_protocol::Revision;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_state::bounds::MAX_KEY;
use tenure_state::{Answer as StateAnswer, Idempotent, IdempotentWrite, Operation};

use crate::http::HttpState;
use crate::http::access::admission;
use crate::http::server::body;
use crate::http::server::routes::{HandlerResult, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    routes.add(idempotency::GET, show);
}

/// Returns the revision for `Idempotency-Since`.
async fn show(state: HttpState, headers: HeaderMap, (): (), (): ()) -> HandlerResult<Idempotency> {
    let (client, mut answer) = (state.client(&headers), Idempotency::default());
    answer.since = Some(state.answer(client.status()).await?.revision.0);
    Ok(answer)
}

/// The idempotency key of a request.
pub(crate) struct IdempotencyKey {
    key: String,
    since: Option<Revision>,
}

impl IdempotencyKey {
    /// Returns the key of a request, if it has one.
    pub(crate) fn from_request(headers: &HeaderMap) -> HandlerResult<Option<Self>> {
        let usage_error = |why: String| Diagnostic::new(Code::Usage, why);
        let since = headers.get(const { HeaderName::from_static(SINCE) }).map(|value| {
            let number = value.to_str().ok().and_then(|text| text.parse().ok());
            number.map(Revision).ok_or_else(|| usage_error(format!("`Idempotency-Since` is not a revision: {value:?}")))
        });
        match (body::idempotency_key(headers), since.transpose()?) {
            (None, None) => Ok(None),
            (None, Some(_)) => Err(usage_error("`Idempotency-Since` needs an `Idempotency-Key`".into())),
            (Some(key), _) if !(1..=MAX_KEY).contains(&key.len()) => {
                Err(usage_error(format!("`Idempotency-Key` must have 1 to {MAX_KEY} bytes, not {}", key.len())))
            }
            (Some(key), since) => Ok(Some(Self { key, since })),
        }
    }
}

/// Executes a write, at most once for its key if it has one. The inner result is the outcome of the write itself, which
/// the caller explains.
pub(crate) async fn execute(
    client: &Client,
    key: Option<IdempotencyKey>,
    write: IdempotentWrite,
) -> HandlerResult<Result<StateAnswer, Error>> {
    let Some(IdempotencyKey { key, since }) = key else { return Ok(client.write(write.into()).await) };
    let mut request = Idempotent::new(admission::name_prefix().into(), key.into(), write);
    request.since = since;
    match client.write(Operation::Idempotent(Box::new(request))).await {
        Err(Error::Compacted { .. }) => {
            Err(Diagnostic::new(Code::Compacted, "the cluster may have forgotten this idempotency key")
                .hint("check if an earlier try was executed; if not, use a new `since` from `GET /v1/idempotency`"))
        }
        result => Ok(result),
    }
}
