//! Errors about a lock or another primitive (a `right` in identifiers), with its name and its holder. The cluster's own
//! refusal contains only a fencing token.
//!
//! # Invariants
//!
//! * The holder is read with the permissions of the request, so an error shows no more than a `GET` of the primitive.
//! * An error keeps its code, also if the holder cannot be read.

use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::Fence;
use tenure_protocol::text::abridged;
use tenure_sdk::client::Client;
use tenure_sdk::coordination::watch::page;
use tenure_sdk::error::Error;
use tenure_state::{Holder, RightId, RightKind};

use crate::http::HttpState;

/// Converts the result of a call about a primitive like [`HttpState::answer`], but adds the primitive's name and holder
/// to the error.
pub(super) async fn explained<T>(
    state: &HttpState,
    client: &Client,
    right: &RightId,
    result: Result<T, Error>,
) -> Result<T, Diagnostic> {
    match result {
        Err(Error::Held { fence }) => Err(held_error(right, describe_holder(client, right, fence).await)),
        Err(Error::NotHeld { current }) => Err(not_held_error(right, describe_holder(client, right, current).await)),
        Err(Error::Settled) => Err(Diagnostic::new(Code::Settled, format!("{} has an outcome already", name(right)))
            .hint("read it to get the outcome, or delete it to run the work again")),
        Err(Error::NotFound) => Err(Diagnostic::new(Code::NotFound, format!("nothing is stored for {}", name(right)))),
        Err(Error::Invalid(why)) => {
            Err(Error::Invalid(why.replacen(&format!("the {}", right.kind), &name(right), 1)).into())
        }
        result => state.answer(std::future::ready(result)).await,
    }
}

fn held_error(right: &RightId, holder: Option<String>) -> Diagnostic {
    let why = match (right.kind, holder) {
        (RightKind::Queue, _) => "has no free item".to_owned(),
        (RightKind::Barrier, _) => "has not opened".to_owned(),
        (RightKind::Semaphore, Some(holder)) => format!("has too few free permits; its newest holder is {holder}"),
        (_, Some(holder)) => format!("is held by {holder}"),
        (_, None) => "is not free".to_owned(),
    };
    Diagnostic::new(Code::Held, format!("{} {why}", name(right))).hint("wait longer, or try again later")
}

fn not_held_error(right: &RightId, holder: Option<String>) -> Diagnostic {
    let holder = holder.map(|holder| format!("; its newest holder is {holder}")).unwrap_or_default();
    Diagnostic::new(Code::Fenced, format!("this session does not hold {} under this claim{holder}", name(right)))
        .hint("stop the work that it protects, and claim it again")
}

fn name(right: &RightId) -> String {
    format!("the {} `{}`", right.kind, right.name.escape_debug())
}

/// Describes the holder with this fencing token. Returns `None` if it has released the primitive since, or cannot be
/// read in time.
async fn describe_holder(client: &Client, right: &RightId, fence: Fence) -> Option<String> {
    // A page lists the holders after a fencing token, so this holder comes first if it still exists.
    let before = Fence(fence.0.checked_sub(1)?);
    let view = page(&client.clone().timeout(TIMEOUT), right, before).await.ok()?;
    let Holder { session, value, .. } = view.holders.into_iter().find(|holder| holder.fence == fence)?;
    let value = std::str::from_utf8(&value).ok().filter(|text| !text.is_empty());
    let value = value.map(|text| format!(" ({})", abridged(text, VALUE_MAX).escape_debug())).unwrap_or_default();
    Some(format!("session {session}{value}, with fence {fence}"))
}

/// Time limit for reading the holder, which is only an addition to the error.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum length of a holder's value in a message, in bytes. It is enough for a host name and a process id.
const VALUE_MAX: usize = 80;
