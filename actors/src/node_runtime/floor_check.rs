//! The check that this node has not joined a cluster that an earlier release runs below [`Version::FLOOR`].
//!
//! The replica refuses to raise such a cluster when it leads. Under another leader, it cannot tell if the cluster is
//! below the floor or its own copy is only behind, and a node without the log has no copy at all. So the node asks the
//! master for the version. A master of this release responds only from the floor on.

use std::sync::Arc;
use std::time::Duration;

use tenure_protocol::client::{CallWork, Consistency};
use tenure_protocol::replica::mixed_releases;
use tenure_protocol::version::Version;
use tenure_state::{Answer, Query};
use tokio::sync::Notify;

use crate::client::ClientHandle;
use crate::fatal::Fatal;

/// Waits until a node of an earlier release is linked, and then stops this node if the cluster is below the floor. One
/// response is enough, because the version never falls.
pub(super) async fn refuse_old_cluster(older_node: Arc<Notify>, client: ClientHandle, fatal: Fatal) {
    older_node.notified().await;
    loop {
        match client.call(CallWork::Read(Query::Version, Consistency::Linearizable), TIMEOUT).await {
            Ok(Answer::Version(version)) if version < Version::FLOOR => {
                return fatal.raise(mixed_releases("its master"));
            }
            Ok(_) => return,
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

/// The time limit of one request.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The delay after a request that got no response.
const RETRY_DELAY: Duration = Duration::from_millis(200);
