//! The names of a coordination primitive and of its holders, for error messages.
//!
//! For example, if `tenure lock` is refused, its message names the lock `backup` and the session that holds it.

use std::time::Duration;

use tenure_api::client::Cluster;
use tenure_api::coordination::rights;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{Holder, Right};
use tenure_state::{RightId, RightKind};

use crate::shell::value::cell;

/// Returns a primitive as a part of a sentence, such as "the lock `backup`".
pub(crate) fn named(right: &RightId) -> String {
    let (kind, name) = (right.kind, right.name.escape_debug());
    match kind {
        RightKind::Election => format!("the leadership of the election `{name}`"),
        RightKind::Semaphore => format!("a permit of the semaphore `{name}`"),
        RightKind::Group => format!("the membership in the group `{name}`"),
        RightKind::Queue => format!("an item of the queue `{name}`"),
        RightKind::Once => format!("the once `{name}`"),
        _ => format!("the {kind} `{name}`"),
    }
}

/// Adds the present holders to the error for a primitive that was refused or lost. `own` is the session of this client.
pub(super) async fn with_holders(mut error: Diagnostic, right: &RightId, own: &str, cluster: &Cluster) -> Diagnostic {
    // The other holders of a group or queue do not exclude this client, so naming them would explain nothing.
    if !matches!(error.code, Code::Held | Code::Lost) || matches!(right.kind, RightKind::Group | RightKind::Queue) {
        return error;
    }
    let found = cluster.clone().timeout(HOLDERS_TIMEOUT).fetch(rights::GET.at(right)).await;
    let held_by = |holders: &str| format!("{} is held by {holders}", named(right));
    match (error.code, found.ok().and_then(|found| other_holders(&found, own))) {
        (Code::Held, holders) => error.message = held_by(holders.as_deref().unwrap_or("another client")),
        (_, holders) => error.causes.extend(holders.as_deref().map(held_by)),
    }
    error
}

/// Returns the first holders other than the session `own`, if there are any.
fn other_holders(right: &Right, own: &str) -> Option<String> {
    let mut other_holders = right.holders.iter().filter(|holder| holder.session != own);
    let shown: Vec<String> = other_holders.by_ref().take(HOLDERS_SHOWN).map(describe_holder).collect();
    let rest = if other_holders.next().is_some() { " and others" } else { "" };
    (!shown.is_empty()).then(|| shown.join(", ") + rest)
}

fn describe_holder(holder: &Holder) -> String {
    let Holder { session, fence, value, value_encoding, .. } = holder;
    match value.as_deref().filter(|value| (1..=VALUE_MAX).contains(&value.len())) {
        Some(value) => format!("{} (session {session}, fence {fence})", cell(Some(value), value_encoding.as_ref())),
        None => format!("session {session} (fence {fence})"),
    }
}

/// Maximum number of holders in a message.
const HOLDERS_SHOWN: usize = 3;

/// Maximum length of a holder's value in a message, in bytes. A longer one is data rather than a name.
const VALUE_MAX: usize = 100;

/// Time limit for reading the holders. A primitive is often lost because the cluster does not respond, and the error
/// message should then not wait for long.
const HOLDERS_TIMEOUT: Duration = Duration::from_secs(1);
