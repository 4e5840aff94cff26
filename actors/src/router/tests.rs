//! Routers over links in memory.

use std::assert_matches;
use std::pin::{Pin, pin};
use std::task::{Context, Waker};

use tenure_protocol::Fence;
use tenure_protocol::sharding::{Batch, Message, Request, Response};

use super::*;
use crate::links::memory::Hub;
use crate::links::tests::{identity, up};
use crate::links::{DialTarget, LinkEvent, LinkIdentity};

struct Process {
    router: Router,
    _links: Arc<dyn Links>,
}

/// Starts processes with the ids 1, 2 and so on. Each has a link only to its neighbours in the list.
async fn chain<const N: usize>(roles: [LinkRole; N]) -> [Process; N] {
    let (hub, mut processes, mut targets) = (Hub::new(), Vec::new(), Vec::new());
    for (node, role) in (1..).zip(roles) {
        let (links, mut inbox) = hub.join(LinkIdentity { role, ..identity(node) }, None);
        let links: Arc<dyn Links> = Arc::new(links);
        links.set_targets(std::mem::replace(&mut targets, vec![DialTarget { addr: links.address(), node: None }]));
        if node > 1 {
            up(&mut inbox).await;
        }
        let router = Router::new(NodeId(node), &links);
        processes.push(Process { router: router.clone(), _links: links });
        tokio::spawn(async move {
            while let Some((event, credit)) = inbox.take().await {
                match event {
                    LinkEvent::Message { peer, body, .. } => router.receive(peer, &body, credit),
                    LinkEvent::Writable { node, .. } => router.on_writable(node),
                    _ => {}
                }
            }
        });
    }
    processes.try_into().ok().expect("each role has a process")
}

fn request(id: u64, len: usize) -> ShardFrame {
    let messages = vec![Message { id: 0, is_call: false, body: vec![0; len].into() }];
    ShardFrame::Request(Request::Deliver(Batch { id, fence: Fence(1), version: 0, key: "key".into(), messages }))
}

async fn next(deliveries: &mut Deliveries) -> (Endpoint, ShardFrame) {
    match deliveries.recv().await {
        Some(RouterDelivery::Frame(from, frame, _)) => (from, frame),
        _ => panic!("no frame"),
    }
}

fn is_ready(future: Pin<&mut impl Future>) -> bool {
    future.poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

#[tokio::test]
async fn a_client_reaches_a_host_through_two_relays_and_gets_its_response() {
    let [host, _voter, _member, client] =
        chain([LinkRole::Node, LinkRole::Node, LinkRole::Node, LinkRole::Client]).await;
    let ((host, mut requests), (client, mut responses)) = (host.router.open(1), client.router.open(2));
    // Together they exceed the window of a link.
    (1..=20).for_each(|id| client.send(host.address, request(id, 100_000)));
    for id in 1..=20 {
        assert!(next(&mut requests).await == (client.address, request(id, 100_000)));
    }
    let handled = ShardFrame::Responses(vec![Response::Handled(1)]);
    host.send(client.address, handled.clone());
    assert_eq!(next(&mut responses).await, (host.address, handled));
}

#[tokio::test]
async fn a_request_that_cannot_be_delivered_is_bounced() {
    let [_host, _voter, sender] = chain([LinkRole::Node; 3]).await;
    let (sender, mut responses) = sender.router.open(1);
    for node in [1, 3, 9].map(NodeId) {
        let absent = Endpoint { node, port: 7 };
        sender.send(absent, request(5, 0));
        assert_eq!(next(&mut responses).await, (absent, ShardFrame::Responses(vec![Response::Retry(5)])));
    }
}

#[tokio::test]
async fn a_relay_bounces_what_a_host_that_reads_nothing_leaves_in_its_queue() {
    let [host, _relay, sender] = chain([LinkRole::Node; 3]).await;
    let ((host, _unread), (sender, mut responses)) = (host.router.open(1), sender.router.open(2));
    (1..=20).for_each(|id| sender.send(host.address, request(id, 1 << 20)));
    // The host's window and the relay's queue take about ten. The exact number depends on when the first frames leave.
    let (_, first) = next(&mut responses).await;
    assert_matches!(&first, ShardFrame::Responses(all) if matches!(all[..], [Response::Retry(9..=12)]));
}

#[tokio::test]
async fn a_node_that_stops_waits_for_senders_and_relays_only_responses() {
    let [host, leaving, sender] = chain([LinkRole::Node; 3]).await;
    assert!(is_ready(pin!(sender.router.drain())), "an unused router delays no shutdown");
    let ((host, mut requests), (sender, mut responses)) = (host.router.open(1), sender.router.open(2));
    sender.send(host.address, request(1, 0));
    next(&mut requests).await;
    let mut drain = pin!(leaving.router.drain());
    assert!(!is_ready(drain.as_mut()));

    let handled = ShardFrame::Responses(vec![Response::Handled(1)]);
    host.send(sender.address, handled.clone());
    assert_eq!(next(&mut responses).await.1, handled);
    sender.send(host.address, request(2, 0));
    assert_eq!(next(&mut responses).await.1, ShardFrame::Responses(vec![Response::Retry(2)]));
    drain.await;
}

#[tokio::test]
async fn a_node_that_has_drained_gets_no_batch_from_a_sender_that_was_silent() {
    let [leaving, sender] = chain([LinkRole::Node, LinkRole::Client]).await;
    let ((host, _requests), (port, mut responses)) = (leaving.router.open(1), sender.router.open(2));
    leaving.router.drain().await;
    assert!(leaving.router.0.lock().shutdown.is_confirmed(), "the sender has confirmed");

    port.send(host.address, request(2, 0));
    let Ok(RouterDelivery::Frame(_, bounce, _)) = responses.try_recv() else { panic!("the batch has taken the link") };
    assert_eq!(bounce, ShardFrame::Responses(vec![Response::Retry(2)]));
}

#[tokio::test]
async fn batches_that_share_a_frame_are_delivered_or_bounced_like_one() {
    let [leaving, sender] = chain([LinkRole::Node, LinkRole::Client]).await;
    let ((host, mut requests), (port, mut responses)) = (leaving.router.open(1), sender.router.open(2));
    let shared = |ids: [u64; 2]| ShardFrame::Batches(ids.map(|id| request(id, 0).requests()[0].clone()).into());
    port.send(host.address, shared([1, 2]));
    assert_eq!(next(&mut requests).await.1, shared([1, 2]));

    let link = sender.router.0.lock().peers().next().expect("the two are linked");
    sender.router.0.lock().on_leaving(link);
    port.send(host.address, shared([3, 4]));
    assert_eq!(next(&mut responses).await.1, ShardFrame::Responses(vec![Response::Retry(3), Response::Retry(4)]));
}

#[tokio::test]
async fn an_announcement_holds_only_for_its_own_link() {
    let [_host, sender] = chain([LinkRole::Node; 2]).await;
    let mut tables = sender.router.0.lock();
    let link = tables.peers().next().expect("the two are linked");
    tables.on_leaving(Peer { generation: link.generation + 1, ..link });
    assert!(!tables.is_leaving(link.node));
    tables.on_leaving(link);
    assert!(tables.is_leaving(link.node));
    drop(tables);
    sender.router.on_link_down(link);
    assert!(!sender.router.0.lock().is_leaving(link.node));
}

#[tokio::test]
async fn a_worker_with_a_join_token_reaches_no_actor() {
    let [host] = chain([LinkRole::Node]).await;
    let (port, mut requests) = host.router.open(1);
    let from = Endpoint { node: NodeId(2), port: 1 };
    for (id, role) in [(1, LinkRole::Worker), (2, LinkRole::Client)] {
        let addr = ([127, 0, 0, 1], 1).into();
        let peer = Peer { node: from.node, incarnation: tenure_protocol::Incarnation(1), role, generation: 1, addr };
        let packet = Packet { from, to: port.address, hops: 0, is_bounce: false, frame: request(id, 0) };
        host.router.receive(peer, &wire::encode(&RouterMessage::Packet(packet), 1000).unwrap(), Credit::default());
    }
    assert_eq!(next(&mut requests).await.1, request(2, 0));
}
