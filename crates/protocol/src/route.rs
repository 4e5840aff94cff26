//! Routing of messages and link events to the state machines of a node. The actors and the simulator both use it.
//!
//! A node has four state machines: the replica, the master, the worker and the client. When a message arrives or a link
//! changes, the driver calls one of these functions, and delivers the inputs that it returns. *Outside* means an
//! external worker.

use crate::effects::LocalInput;
use crate::message::Body;
use crate::types::{Incarnation, NodeId};
use crate::{client, master, replica, worker};

/// Returns the state machine input for a message of an authenticated peer.
#[inline]
#[must_use]
pub fn receive(from: NodeId, incarnation: Incarnation, to: NodeId, body: Body) -> LocalInput {
    match body {
        Body::Consensus(message) => LocalInput::Replica(replica::Input::Consensus { from, message }),
        Body::Image(message) => LocalInput::Replica(replica::Input::Image { from, message }),
        Body::Archive(message) => LocalInput::Replica(replica::Input::Archive { from, message }),
        Body::Founding(message) => LocalInput::Replica(replica::Input::Founding { from, message }),
        Body::Leads(span) => LocalInput::Replica(replica::Input::Leads { from, span }),
        Body::Clock(message) => LocalInput::Replica(replica::Input::Clock { from, message }),
        Body::Departure(departure) => LocalInput::Replica(replica::Input::Departure { from, incarnation, departure }),
        Body::SlowestDeparture(departure) => LocalInput::Replica(replica::Input::SlowestDeparture(departure)),
        Body::ToWorker(message) => LocalInput::Worker(worker::Input::Message { from, message }),
        Body::ToMaster(message) => LocalInput::Master(master::Input::Message { from, incarnation, message }),
        Body::ToOutside(to, message) => {
            LocalInput::Worker(worker::Input::Outside(to, worker::OutsideInput::Message { from, message }))
        }
        Body::FromOutside(message) => LocalInput::Master(master::Input::Outside { from, incarnation, message }),
        Body::Request(request) => LocalInput::Replica(replica::Input::Request { from, request }),
        // `to` is this node. A response for another node's client goes to the replica, which had forwarded the request.
        Body::Response(response) if response.origin.node == to => LocalInput::Client(client::Input::Response(response)),
        Body::Response(response) => LocalInput::Replica(replica::Input::Response(response)),
    }
}

/// Returns the inputs for a new link to a peer. There are none for a client without a node, because it only sends
/// requests.
#[must_use]
pub fn link_up(node: NodeId, incarnation: Incarnation, is_node: bool) -> Vec<LocalInput> {
    if !is_node {
        return Vec::new();
    }
    vec![
        LocalInput::Replica(replica::Input::LinkUp { node, incarnation }),
        LocalInput::Master(master::Input::LinkUp { node, incarnation }),
        LocalInput::Worker(worker::Input::LinkUp { node }),
        LocalInput::Client(client::Input::LinkUp { node }),
    ]
}

/// Returns the inputs for a new link to a worker that has joined with a token. It answers no requests and never leads,
/// so the client and the worker of this node do not need to know it.
#[must_use]
pub fn worker_up(node: NodeId, incarnation: Incarnation) -> Vec<LocalInput> {
    vec![
        LocalInput::Replica(replica::Input::LinkUp { node, incarnation }),
        LocalInput::Master(master::Input::LinkUp { node, incarnation }),
    ]
}

/// Returns the input for a message that was not sent because the link is congested. The master needs to know about
/// dispatches, and the worker about its requests and results.
#[must_use]
pub fn unsent(to: NodeId, body: &Body) -> Option<LocalInput> {
    match body {
        Body::ToWorker(message) => unsent_by_master(to, message),
        Body::ToOutside(address, message) => unsent_by_master(address.worker, message),
        Body::ToMaster(message) => unsent_by_worker(None, message),
        Body::FromOutside(outside) => unsent_by_worker(Some(outside.sender), &outside.message),
        _ => None,
    }
}

fn unsent_by_master(node: NodeId, message: &master::ToWorker) -> Option<LocalInput> {
    let (master::ToWorker::Dispatch { grant, .. } | master::ToWorker::DispatchWith { grant, .. }) = message else {
        return None;
    };
    Some(LocalInput::Master(master::Input::Unsent { node, task: grant.attempt.task, fence: grant.fence }))
}

fn unsent_by_worker(sender: Option<worker::Address>, message: &worker::ToMaster) -> Option<LocalInput> {
    let message = match *message {
        worker::ToMaster::Hello { .. } | worker::ToMaster::Renew { .. } => worker::UnsentMessage::Request,
        worker::ToMaster::Finish { fence, .. } => worker::UnsentMessage::Result(fence),
        _ => return None,
    };
    Some(LocalInput::Worker(worker::Input::Unsent { message, sender }))
}

/// Returns the inputs for a link that is no longer congested.
#[must_use]
pub fn writable(node: NodeId) -> [LocalInput; 2] {
    [LocalInput::Master(master::Input::Writable { node }), LocalInput::Worker(worker::Input::Writable)]
}

/// Returns the inputs for a broken link to a peer.
#[must_use]
pub fn link_down(node: NodeId, incarnation: Incarnation, is_node: bool) -> Vec<LocalInput> {
    if !is_node {
        return Vec::new();
    }
    vec![
        LocalInput::Replica(replica::Input::LinkDown { node }),
        LocalInput::Master(master::Input::LinkDown { node, incarnation }),
        LocalInput::Worker(worker::Input::LinkDown { node }),
        LocalInput::Client(client::Input::LinkDown { node }),
    ]
}

/// Returns the inputs for evidence of death: the peer's side closed its link, and its address refused a new connection.
#[must_use]
pub fn evidence(node: NodeId, incarnation: Incarnation) -> Vec<LocalInput> {
    vec![
        LocalInput::Replica(replica::Input::Evidence { node, incarnation }),
        LocalInput::Master(master::Input::Evidence { node, incarnation }),
    ]
}
