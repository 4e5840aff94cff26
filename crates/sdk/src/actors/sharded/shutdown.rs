//! The delivery of the messages for sharded actors that a client still buffers when its node shuts down.
//!
//! These messages exist only in memory, so the shutdown takes four steps to save them. `serve_leaving_nodes` waits for
//! the messages of other nodes. `finish_work` delivers this node's while it still hosts its actors. `hurry_after` keeps
//! handlers from waiting too long for an actor that has no host. `flush_all` sends what is left. A *kind* is one type
//! of sharded actor.
//!
//! A message may wait in two places of its kind. If it was sent through an actor reference, it is first in that
//! reference's mailbox (`references`). From there it is forwarded to the buffer `outgoing`, which sends it to its host.
//! So each flush waits for these two places in this order.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tenure_actors::NodeRuntime;

use super::handle::ShardedKind;
use crate::actors::host::ActorHosts;
use crate::client::Client;

/// Delivers the messages that are buffered, while the node still hosts its actors: it may be their last host.
///
/// Their handlers may send further messages, so this takes several rounds. It does not wait until the buffers are
/// empty, because an application that keeps sending would then never shut down before its drain time has ended.
async fn flush_present(client: &Client) {
    for _ in 0..ROUNDS {
        join_all(kinds(client).iter().map(async |kind| {
            kind.references.forwarded().await;
            kind.outgoing.flush_present().await;
        }))
        .await;
    }
}

/// Keeps all actors running while other leaving nodes may send to them, if no staying node could take them over. In
/// each round, this node's own handlers finish, and their messages are delivered. Stops when `give_up` resolves.
pub async fn serve_leaving_nodes(client: &Client, hosts: &ActorHosts, node: &NodeRuntime, give_up: impl Future) {
    let serve = async {
        if !hosts.is_last_host(client).await {
            return;
        }
        for round in 1..=ROUNDS {
            if !node.end_round(round).await {
                return;
            }
            hosts.await_running_handlers().await;
            flush_present(client).await;
        }
        // The other hosts may still be delivering the messages of that last round.
        node.end_round(ROUNDS + 1).await;
    };
    tokio::select! {
        () = serve => {}
        _ = give_up => {}
    }
}

/// Delivers the buffered messages and lets the running handlers finish, before the node gives up its actors. Stops when
/// `give_up` resolves.
pub async fn finish_work(client: &Client, hosts: &ActorHosts, give_up: impl Future) {
    let finish = async {
        flush_present(client).await;
        // `quiesce` lets the node's other actors finish in phases. They may still send to sharded actors, so it flushes
        // again after each phase.
        hosts.quiesce(|| flush_present(client)).await;
    };
    tokio::select! {
        biased;
        () = finish => {}
        _ = give_up => {}
    }
}

/// Waits for `time`, or until shortly after `no_quorum` has resolved. From then on, a call that a handler makes fails
/// if no host takes it, instead of waiting. Never returns.
///
/// Suppose that the last node shuts down, and an actor's `post_stop` calls another actor that has already stopped. No
/// host will ever take that call. If it kept waiting, the `post_stop` would be killed before it has saved its state.
pub async fn hurry_after(client: &Client, time: Duration, no_quorum: impl Future) -> ! {
    let _ = tokio::time::timeout(time, no_quorum.then(|_| tokio::time::sleep(LOCAL_CALLS_MAX))).await;
    loop {
        kinds(client).iter().for_each(|kind| kind.outgoing.hurry());
        tokio::time::sleep(NEW_KINDS_POLL).await;
    }
}

/// Waits until the buffer of each kind that has a host is empty. Cancellation safe.
pub async fn flush_all(client: &Client) {
    join_all(kinds(client).iter().map(async |kind| {
        kind.references.forwarded().await;
        kind.outgoing.flush_if_hosted().await;
    }))
    .await;
}

/// Logs the number of messages that could not be delivered.
pub fn warn_of_rest(client: &Client) {
    kinds(client).iter().for_each(|kind| kind.outgoing.warn_of_rest());
}

fn kinds(client: &Client) -> Vec<Arc<ShardedKind>> {
    Vec::from_iter(client.sharded_kinds().lock().values().cloned())
}

/// The longest chain of messages, each sent by the handler of the one before, that is delivered before the drain.
const ROUNDS: u8 = 8;

/// The interval at which a hurried shutdown looks for kinds that a handler has used for the first time.
const NEW_KINDS_POLL: Duration = Duration::from_millis(100);

/// The delay between the loss of the quorum and the failure of calls. During it, the actors of this node can still
/// handle the calls that its handlers have already made.
const LOCAL_CALLS_MAX: Duration = Duration::from_secs(1);
