//! `GET /v1/kv/{key}?history`: the recent changes of one key.
//!
//! They come from the changes that a node remembers for watches. So they reach back as far as a watch can, and the
//! cluster stores nothing for them.

use std::collections::VecDeque;

use tenure_api::types::{KeyHistory, Schema};
use tenure_protocol::Revision;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_state::Value;

use super::{document, watch};

/// Returns the changes of a key up to its `present` value.
pub(super) async fn read(client: &Client, key: &str, present: &Value) -> Result<KeyHistory, Error> {
    let (mut earlier, mut is_cut) = (VecDeque::new(), false);
    let mut after = Revision(0);
    // `changes` waits only if there is no change after `after`. Here the write of the present value always lies ahead,
    // so the node either returns changes or reports that it has dropped them.
    while after < present.modified {
        match client.changes(key, after, client.call_timeout()).await {
            Ok(page) => {
                // `changes` treats the key as a prefix, so it may also return changes of longer keys.
                let of_this_key =
                    page.changes.iter().filter(|change| &*change.key == key && change.revision < present.modified);
                earlier.extend(of_this_key.map(watch::change));
                after = page.next;
            }
            Err(Error::Compacted { oldest }) => {
                earlier.clear();
                (after, is_cut) = (oldest, true);
            }
            Err(error) => return Err(error),
        }
        let surplus = earlier.len().saturating_sub(CHANGES_MAX - 1);
        earlier.drain(..surplus);
        is_cut |= surplus > 0;
    }
    let changes = std::iter::once(document(key, present, true).into()).chain(earlier.into_iter().rev());
    Ok(KeyHistory { schema: Schema, changes: changes.collect(), is_cut })
}

/// Maximum number of changes in a response.
const CHANGES_MAX: usize = 20;
