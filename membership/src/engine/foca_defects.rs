//! Tests for defects of foca, in the version that this crate uses. If a test fails, foca has fixed the defect, and the
//! workaround that the test names can be removed.
//!
//! foca is the library that implements SWIM. These tests drive it directly, without the engine. Labels such as `D1` in
//! their messages only number the defects. `TurnUndead` is foca's message that tells a member that it is down.

use std::num::NonZeroUsize;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use foca::{Codec as _, Foca, Header, Member, Message, OwnedNotification, State, Timer};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tenure_protocol::{Incarnation, NodeId};

use super::outbox::FocaOutbox;
use crate::broadcasts::SharedBroadcasts;
use crate::codec::{Codec, scan};
use crate::identity::Identity;
use crate::packet::MAX_BODY;
use crate::timing::GossipTiming;

type BareFoca = Foca<Identity, Codec, SmallRng, AcceptAll>;

/// Accepts every broadcast item as new.
struct AcceptAll;

impl foca::BroadcastHandler<Identity> for AcceptAll {
    type Key = crate::broadcasts::BroadcastKey;
    type Error = !;

    fn receive_item(&mut self, _: &[u8], _: Option<&Identity>) -> Result<Option<Self::Key>, Self::Error> {
        Ok(Some(crate::broadcasts::BroadcastKey::Master))
    }
}

fn identity(node: u64) -> Identity {
    let addr = std::net::SocketAddr::from(([127, 0, 0, 1], 1000 + u16::try_from(node).unwrap()));
    Identity { node: NodeId(node), incarnation: Incarnation(1), bump: 0, addr, link: addr }
}

/// Returns foca as node 1, which knows node 2.
fn bare_foca() -> (BareFoca, FocaOutbox) {
    let config = super::foca_config(&GossipTiming::LAN);
    let mut foca = Foca::with_custom_broadcast(identity(1), config, SmallRng::seed_from_u64(1), Codec, AcceptAll);
    let mut outbox = FocaOutbox::default();
    foca.apply_many([Member::alive(identity(2))].into_iter(), true, &mut outbox).unwrap();
    outbox.sends.clear();
    (foca, outbox)
}

fn sent_messages(outbox: &FocaOutbox) -> Vec<Message<Identity>> {
    outbox.sends.iter().map(|(_, packet)| scan(packet).unwrap().0.message).collect()
}

/// foca tells a member that it is down, although the member has refuted the suspicion. `is_suspect` in `suspicion.rs`
/// prevents this.
#[test]
fn foca_tells_a_member_that_refuted_that_it_is_down() {
    let (mut foca, mut outbox) = bare_foca();
    let suspected = Member::new(identity(2), 0, State::Suspect);
    let refuted = Member::new(identity(2), 1, State::Alive);
    foca.apply_many([suspected, refuted].into_iter(), true, &mut outbox).unwrap();
    let timer = Timer::ChangeSuspectToDown { member_id: identity(2), incarnation: 0, token: 0 };
    foca.handle_timer(timer, &mut outbox).unwrap();
    assert_eq!(foca.num_members(), 1, "it is still there");
    assert!(
        sent_messages(&outbox).contains(&Message::TurnUndead),
        "D1 is fixed upstream: {:?}",
        sent_messages(&outbox)
    );
}

/// foca keeps an item forever, and never sends it, if it fits no packet. `MAX_ITEM` in `broadcasts.rs` prevents this.
#[test]
fn foca_keeps_an_item_for_ever_that_fits_no_packet() {
    let (mut foca, mut outbox) = bare_foca();
    assert!(foca.add_broadcast(&vec![0; MAX_BODY - 8]).unwrap());
    for _ in 0..100 {
        foca.gossip(&mut outbox).unwrap();
    }
    assert_eq!(foca.custom_broadcast_backlog(), 1, "D6 is fixed upstream");
    let longest = outbox.sends.iter().map(|(_, packet)| packet.len()).max().unwrap();
    assert!(longest < 200, "it was sent after all");
}

/// foca panics in debug builds if its settings allow longer packets than before. So the engine never changes that size.
#[test]
#[cfg(debug_assertions)]
fn foca_panics_when_packets_may_become_longer() {
    let (mut foca, mut outbox) = bare_foca();
    let longer = NonZeroUsize::new(MAX_BODY * 2).unwrap();
    foca.set_config(foca::Config { max_packet_size: longer, ..super::foca_config(&GossipTiming::LAN) }).unwrap();
    let outcome = catch_unwind(AssertUnwindSafe(|| foca.gossip(&mut outbox)));
    assert!(outcome.is_err(), "D7 is fixed upstream");
}

/// foca joins the cluster again if a message arrives after it has left. So the engine ignores all messages after its
/// own leave message.
#[test]
fn foca_comes_back_to_life_after_its_farewell() {
    let (mut foca, mut outbox) = bare_foca();
    foca.leave_cluster(&mut outbox).unwrap();
    let mut packet = Vec::new();
    let header = Header { src: identity(2), src_incarnation: 0, dst: identity(1), message: Message::Gossip };
    Codec.encode_header(&header, &mut packet).unwrap();
    packet.extend_from_slice(&1u16.to_be_bytes());
    Codec.encode_member(&Member::down(identity(1)), &mut packet).unwrap();
    outbox.notes.clear();
    foca.handle_data(&packet, &mut outbox).unwrap();
    let is_back = outbox.notes.iter().any(|note| matches!(note, OwnedNotification::Rejoin(_)));
    assert!(is_back, "D8 is fixed upstream");
}

/// The reason for `TRANSMISSIONS` in `settings.rs`, not a defect: among three nodes, foca's own formula sends each
/// piece of news only twice.
#[test]
fn foca_by_itself_sends_news_too_rarely_in_small_clusters() {
    let own = foca::Config::new_lan(std::num::NonZeroU32::new(3).unwrap());
    assert_eq!(own.max_transmissions.get(), 2);
    let ours = super::foca_config(&GossipTiming::LAN);
    assert!(ours.max_transmissions.get() >= 15);
    assert_eq!(ours.suspect_to_down_after, Duration::from_secs(1));
    let _: Foca<Identity, Codec, SmallRng, SharedBroadcasts> =
        Foca::with_custom_broadcast(identity(1), ours, SmallRng::seed_from_u64(1), Codec, SharedBroadcasts::default());
}
