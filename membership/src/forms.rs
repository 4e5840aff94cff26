//! Golden bytes of gossip: the datagrams, the packets of foca in them, and the items that they carry.
//!
//! The test compares each encoding with the bytes recorded in `forms.txt`, because nodes of different releases must
//! understand each other. foca is the library that implements SWIM. To find all of its variants, the test tries every
//! value of the tag byte.

use std::net::SocketAddr;

use foca::{Codec as _, Header, Member, Message as Packet};
use tenure_protocol::forms::Forms;
use tenure_protocol::{Incarnation, NodeId};

use crate::Tags;
use crate::broadcasts::Item;
use crate::codec::Codec;
use crate::identity::Identity;
use crate::packet::{Message, cluster_hash, wrap_gossip, wrap_message};

#[test]
fn forms_never_change() {
    let mut forms = Forms::open(concat!(env!("CARGO_MANIFEST_DIR"), "/src/forms.txt"));
    forms.check::<Message>("Message");
    forms.check::<Item>("Item");
    forms.check::<Tags>("Tags");
    let cluster = cluster_hash("photos");
    forms.add("datagram with a packet", &wrap_gossip(cluster, b"packet"));
    forms.add("datagram with a message", &wrap_message(cluster, &Message::WantTags { nodes: Vec::new() }).unwrap());
    add_members(&mut forms);
    add_packets(&mut forms);
    forms.finish();
}

/// Adds a member of foca in every state that can be decoded.
fn add_members(forms: &mut Forms) {
    let mut bytes = Vec::new();
    Codec.encode_member(&Member::alive(identity(1)), &mut bytes).unwrap();
    for state in 0..=u8::MAX {
        *bytes.last_mut().expect("the state is the last byte") = state;
        if let Ok(member) = Codec.decode_member(bytes.as_slice()) {
            let mut bytes = Vec::new();
            Codec.encode_member(&member, &mut bytes).unwrap();
            forms.add(&format!("member {:?}", member.state()), &bytes);
        }
    }
}

/// Adds the header of foca's packets with every message that can be decoded.
fn add_packets(forms: &mut Forms) {
    let header = Header { src: identity(1), src_incarnation: 2, dst: identity(3), message: Packet::Announce };
    let mut bytes = Vec::new();
    Codec.encode_header(&header, &mut bytes).unwrap();
    let tag_index = bytes.len() - 1;
    // Some of foca's messages continue after the tag with a number and an identity. These bytes let them decode, too.
    bytes.push(4);
    Codec.encode_member(&Member::alive(identity(5)), &mut bytes).unwrap();
    for tag in 0..=u8::MAX {
        bytes[tag_index] = tag;
        if let Ok(header) = Codec.decode_header(bytes.as_slice()) {
            let mut bytes = Vec::new();
            Codec.encode_header(&header, &mut bytes).unwrap();
            forms.add(&format!("packet {tag}"), &bytes);
        }
    }
}

/// Returns a sample identity. Node 1 is the simplest case: it has never rejoined (`bump` is zero), and it uses the same
/// address for gossip and links. Other nodes have a `bump` and a separate link address.
fn identity(node: u64) -> Identity {
    let addr = SocketAddr::from(([127, 0, 0, 1], 7400));
    let (bump, link) = if node == 1 { (0, addr) } else { (6, SocketAddr::from(([7; 16], 7500))) };
    Identity { node: NodeId(node), incarnation: Incarnation(8), bump, addr, link }
}
