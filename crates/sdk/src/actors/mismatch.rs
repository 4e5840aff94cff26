//! Tells the cluster when this process has other settings for a kind of sharded actor than the kind's hosts, so that
//! the cluster lists it among its problems.

use std::time::Duration;

use tenure_state::{ActorAction, ActorOperation, KindSettings, MISMATCH_KEEP, Operation, SetId};

use crate::client::{Client, ClientInternals as _};
use crate::coordination::shards::look;

/// Compares the settings with the hosts' settings at intervals, and reports them while they differ. It asks the cluster
/// nothing while `may_differ` returns false.
pub(super) async fn report(client: Client, kind: SetId, settings: KindSettings, may_differ: impl Fn() -> bool) -> ! {
    let client = client.timeout(INTERVAL);
    loop {
        tokio::time::sleep(INTERVAL).await;
        if may_differ() && look(&client, &kind, None).await.is_ok_and(|set| settings.differ_from(&set)) {
            let action = ActorAction::NoteMismatch(settings.clone());
            // A report that is lost, or that the client refuses below cluster version 12, is repeated.
            let _ = client.write(Operation::Actors(ActorOperation { kind: kind.clone(), action })).await;
        }
    }
}

const INTERVAL: Duration = Duration::from_secs(MISMATCH_KEEP.as_secs() / 4);
