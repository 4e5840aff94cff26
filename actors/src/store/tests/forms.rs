//! Golden bytes of the log: the rows of the redb file and the records of the journal.

use bytes::Bytes;
use redb::{
    Database, Key, ReadTransaction, ReadableDatabase as _, ReadableTable as _, StorageBackend as _, TableDefinition,
};
use tenure_protocol::durable::{Ballot, Entry, Genesis, HardState, Payload, Persist};
use tenure_protocol::forms::Forms;
use tenure_protocol::{ClusterId, ClusterTime, Epoch, Index, LogId, NodeId};
use tenure_state::State;

use super::super::backup::Piece;
use super::super::snapshots::SnapshotRow;
use super::super::tables::Extent;
use super::super::{DiskStore, LogStore as _, StoreChange};
use super::backup;
use super::platter::Platter;
use super::script::meta;

#[test]
fn forms_never_change() {
    let mut forms = Forms::open(concat!(env!("CARGO_MANIFEST_DIR"), "/src/store/forms.txt"));
    forms.check::<(Persist, u32)>("Batch");
    forms.check::<Extent>("Extent");
    forms.check::<Option<SnapshotRow>>("Snapshot");
    forms.check::<Piece>("Backup");
    forms.add("backup of nothing", &backup::file(&State::default()));
    let platter = Platter::new(Vec::new());
    let mut store = DiskStore::on_simulated_disk(&platter, 1, Some(NodeId(7))).unwrap();
    store.commit(&[StoreChange::Batch(batch())]).unwrap();
    for (name, at) in [("journal head", 0), ("journal record", 4096)] {
        let mut page = [0; 4096];
        platter.journal().read(at, &mut page).unwrap();
        let len = page.iter().rposition(|byte| *byte != 0).expect("there is a record") + 1;
        forms.add(name, &page[..len]);
    }
    let last = LogId { epoch: Epoch(1), index: Index(2) };
    store
        .commit(&[StoreChange::Save { place: 0, chunk: Bytes::from_static(b"chunk"), whole: Some(meta(last)) }])
        .unwrap();
    drop(store);
    let engine = Database::builder().create_with_backend(platter.engine()).unwrap();
    let rows = engine.begin_read().unwrap();
    add_rows::<&str>(&mut forms, &rows, "meta");
    add_rows::<u64>(&mut forms, &rows, "log");
    add_rows::<(u64, u32)>(&mut forms, &rows, "chunks");
    forms.finish();
}

/// Adds all rows of a table.
fn add_rows<K: Key + 'static>(forms: &mut Forms, rows: &ReadTransaction, table: &str) {
    for row in rows.open_table(TableDefinition::<K, &[u8]>::new(table)).unwrap().iter().unwrap() {
        let (key, row) = row.unwrap();
        forms.add(&format!("{table} {:?}", key.value()), row.value());
    }
}

/// Returns a batch that changes every row of `meta`.
fn batch() -> Persist {
    let ballot = Ballot { round: 2, node: NodeId(3) };
    let entry = Entry {
        id: LogId { epoch: Epoch(1), index: Index(2) },
        time: ClusterTime(4),
        payload: Payload::Commands(Bytes::from_static(b"commands")),
    };
    Persist {
        seq: 1,
        promised: Some(ballot),
        genesis: Some(Genesis { cluster: ClusterId(5), ballot, voters: vec![NodeId(7)], target: 6 }),
        hard_state: Some(HardState { epoch: Epoch(8), vote: Some(NodeId(9)) }),
        append: vec![entry],
        commit_hint: Some(Index(2)),
        ..Persist::default()
    }
}
