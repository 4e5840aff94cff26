//! A singleton: an ordinary ractor actor that runs once in the cluster, and moves when its node stops.
//!
//! ```text
//! cargo run --example singleton
//! ```

use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, call};
use tenure::prelude::*;
use tenure::testing::TestCluster;

/// Hands out growing tickets from its memory. The fencing token puts them above the tickets of all earlier instances.
struct Tickets;

#[derive(tenure::actor::Message)]
enum Request {
    #[rpc]
    Next(RpcReplyPort<u128>),
}

impl Actor for Tickets {
    type Msg = Request;
    type State = u128;
    type Arguments = Fence;

    async fn pre_start(&self, _: ActorRef<Request>, fence: Fence) -> Result<u128, ActorProcessingErr> {
        Ok(u128::from(fence.0) << 64)
    }

    async fn handle(&self, _: ActorRef<Request>, request: Request, last: &mut u128) -> Result<(), ActorProcessingErr> {
        let Request::Next(reply) = request;
        *last += 1;
        let _ = reply.send(*last);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let nodes = TestCluster::builder().profile(Profile::LAN).singleton("tickets", |fence| (Tickets, fence));
    let mut cluster = nodes.start().await?;
    let mut last = 0;
    // Each node stops in its turn, so the singleton moves at least once.
    for index in 0..3 {
        let tickets = cluster.client((index + 1) % 3).singleton::<Request>("tickets").await?;
        let before = call!(tickets, Request::Next)?;
        cluster.shutdown(index, Duration::from_secs(20)).await;
        let after = call!(tickets, Request::Next)?;
        println!("node {index} stopped: fence {} before, and {} after", before >> 64, after >> 64);
        assert!(last < before && before < after);
        last = after;
        cluster.restart(index).await?;
    }
    // The lower 64 bits count the tickets of one instance. They would reach 6 only if the singleton had never moved.
    assert!((last as u64) < 6, "no instance has handed out all tickets");
    Ok(())
}
