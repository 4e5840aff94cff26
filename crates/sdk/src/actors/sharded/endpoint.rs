//! The connection of a client to the hosts of one kind. Its messages use one such endpoint, and its subscriptions another.

use std::pin::pin;
use std::time::Duration;

use tenure_actors::router::{Deliveries, Port, RouterDelivery};
use tenure_protocol::Nanos;
use tenure_protocol::sharding::{SenderInput, ShardFrame};
use tokio::runtime::Handle;
use tokio::sync::Notify;

use crate::client::{Client, ClientInternals as _};
use crate::error::Error;

/// Opens an endpoint. Also returns the runtime of the links, on which its task must run.
pub(super) fn open(client: &Client) -> Result<(Port, Deliveries, Handle), Error> {
    let router = client.backend().router().ok_or_else(no_links)?;
    let runtime = router.runtime().ok_or_else(no_links)?;
    // The router addresses hosts and senders by port numbers. A host uses the id of its session, and these ids count up
    // from zero. So a random number in the upper half cannot clash with a host.
    let (port, deliveries) = router.open(rand::random_range(1 << 63..=u64::MAX));
    Ok((port, deliveries, runtime))
}

/// Passes responses, disconnections and timer ticks to `step`, until the links end. `step` returns the time of the next
/// tick, and is also called when `step_due` is notified, for example because that time has changed.
pub(super) async fn receive(
    mut deliveries: Deliveries,
    step_due: &Notify,
    step: impl Fn(&mut dyn Iterator<Item = SenderInput>) -> Option<Nanos>,
) {
    let (mut timer, mut deadline) = (pin!(tokio::time::sleep(Duration::ZERO)), None);
    let mut arrived = Vec::new();
    loop {
        tokio::select! {
            count = deliveries.recv_many(&mut arrived, 256) => if count == 0 {
                return;
            },
            () = &mut timer, if deadline.is_some() => {
                deadline = None;
                step(&mut std::iter::once(SenderInput::Tick));
            }
            () = step_due.notified() => {}
        }
        // Pass on whatever has arrived. This also fetches the deadline, to which the timer is then set.
        let next = step(&mut arrived.drain(..).filter_map(|delivery| match delivery {
            RouterDelivery::Frame(from, ShardFrame::Responses(responses), _) => {
                Some(SenderInput::Responses(from, responses))
            }
            RouterDelivery::Frame(_, ShardFrame::Request(_) | ShardFrame::Batches(_), _) => None,
            RouterDelivery::Disconnected(node) => Some(SenderInput::Disconnected(node)),
        }));
        if let Some(next) = next.filter(|next| deadline != Some(*next)) {
            timer.set(tokio::time::sleep(next.since(tenure_actors::now())));
        }
        deadline = next;
    }
}

pub(in crate::actors) fn no_links() -> Error {
    Error::Denied("sharded actors need the secret of the cluster, which this client or worker does not have".into())
}

pub(super) fn links_ended() -> Error {
    Error::Invalid("the node of this client has stopped".into())
}
