//! Shards, singletons, sharded and durable actors in a `TestCluster`, as an application uses them.

mod crowds;
mod deployments;
mod durable;
#[cfg(feature = "ractor-0-16")]
mod full_stop;
#[cfg(feature = "ractor-0-16")]
mod hanging_singletons;
mod hosts;
#[cfg(feature = "ractor-0-16")]
mod lost_sessions;
#[cfg(feature = "ractor-0-16")]
mod messages;
mod methods;
#[cfg(feature = "ractor-0-16")]
mod sharded;
mod shards;
#[cfg(feature = "ractor-0-16")]
mod singleton;
#[cfg(feature = "ractor-0-16")]
mod singleton_callers;

use std::time::Duration;

use tenure::Profile;
use tenure::testing::{Builder, TestCluster};

use crate::support::Turn;

/// Starts a cluster in its turn, and runs a test with it.
fn with_cluster(settings: impl FnOnce(Builder) -> Builder, test: impl AsyncFnOnce(TestCluster)) {
    let _turn = Turn::take();
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let cluster = settings(TestCluster::builder().profile(Profile::LAN)).start().await.expect("it starts");
        tokio::time::timeout(3 * LONG, test(cluster)).await.expect("the test ends");
    });
}

async fn until(mut is_met: impl AsyncFnMut() -> bool) {
    while !is_met().await {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the index of the node with this name.
fn index_of(node: &str) -> usize {
    node[1..].parse::<usize>().expect("the nodes are n1, n2 and so on") - 1
}

const LONG: Duration = Duration::from_mins(1);
