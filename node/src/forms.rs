//! Golden bytes of the small files in the data directory, the tags of members, and the messages to the process watch.
//!
//! The test compares these encodings ("forms") with `forms.txt`, so that no change breaks what other releases read.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;

use tenure_protocol::effects::Part;
use tenure_protocol::forms::Forms;
use tenure_protocol::{ClusterId, Incarnation, NodeId};
use tenure_sdk::coordination::fenced;
use tenure_sdk::os::process_watch::WatchMessage;

use crate::Fence;
use crate::cluster::alarms::{Alarms, DiskUse};
use crate::cluster::folder::NameFile;
use crate::cluster::gossip;
use crate::cluster::join_list::{JoinList, StartupJoinList};
use crate::cluster::member_file::{MemberFile, SavedMember};
use crate::cluster::node_access::NodeIdentity;
use crate::cluster::symptoms::{SlowDisk, Symptoms};
use crate::files::store::StoreFault;

#[test]
fn forms_never_change() {
    let mut forms = Forms::open(concat!(env!("CARGO_MANIFEST_DIR"), "/src/forms.txt"));
    add_files(&mut forms);
    for part in [Part::Outside, Part::Learner, Part::Voter] {
        for (tag, value) in gossip::tags(&identity(), ClusterId(1), part, Some("cd4976e3".into())) {
            forms.add(&format!("tag {tag}"), format!("{tag}={value}").as_bytes());
        }
    }
    let unheard_voters = [(NodeId(10), Incarnation(2)), (NodeId(11), Incarnation(30))].into();
    let alarms = Alarms {
        disk_percent: Some(95),
        disk_use: Some(DiskUse { percent: 95, total_mib: 20_480 }),
        certificate_days: Some(3),
        nodes_down: Some(333),
        unheard_voters,
        sole_outputs: Some(70_000),
        lost_outputs: Some(crate::files::LostOutputs { count: 3, first: tenure_protocol::TaskId(42) }),
        store: Some(StoreFault::Away),
        is_archive_failing: true,
        lacks_scratch_space: true,
        start_error: Some(24),
        symptoms: Symptoms {
            disk: Some(SlowDisk::Takes(700)),
            late_ms: Some(300),
            link: Some(tenure_actors::links::FailingLink {
                node: NodeId(10),
                fault: tenure_actors::links::LinkFault::Stalled,
            }),
            unlinked_voters: crate::cluster::symptoms::voter_list([NodeId(10), NodeId(11)].into_iter()),
            loss: Some(tenure_actors::links::PacketLoss { node: NodeId(10), percent: 20 }),
            cut_off_from: Some(NodeId(10)),
            other_history: Some((NodeId(10), ([127, 0, 0, 1], 7400).into())),
            is_leaderless: true,
        },
    };
    for (tag, value) in alarms.tags() {
        forms.add(&format!("tag {tag}"), format!("{tag}={value}").as_bytes());
    }
    // The first byte of a message is its kind. Trying every value finds all kinds, including new ones.
    for kind in 0..=u8::MAX {
        if let Some(message) = WatchMessage::decode([kind, 0, 0, 0, 0, 0, 0, 1, 2]) {
            forms.add(&format!("{message:?}"), &message.encode());
        }
    }
    forms.finish();
}

/// Adds the files that a node and its clients write.
fn add_files(forms: &mut Forms) {
    let folder = tempfile::tempdir().unwrap();
    let addr = address();
    MemberFile::new(folder.path()).write(&[SavedMember { node: NodeId(1), gossip: addr, link: addr }]);
    NameFile::new(folder.path()).note("photos").write().unwrap();
    let list = JoinList { addresses: vec!["a:1".into(), "b:2".into()], voters: Some(3) };
    StartupJoinList::new(Some(folder.path()), list).note.expect("there is a list").write().unwrap();
    fenced::File::open(folder.path().join("stock"), Fence(7)).unwrap().write(b"3").unwrap();
    for entry in fs::read_dir(folder.path()).unwrap() {
        let entry = entry.unwrap();
        forms.add(&format!("file {}", entry.file_name().display()), &fs::read(entry.path()).unwrap());
    }
}

fn identity() -> NodeIdentity {
    NodeIdentity {
        node: NodeId(1),
        incarnation: Incarnation(2),
        cluster: "photos".into(),
        name: "a".into(),
        link: address(),
        http: Some(address()),
        kinds: BTreeSet::new(),
        is_ephemeral: true,
        never_votes: false,
        is_observer: true,
    }
}

fn address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 7400))
}
