//! Logs that a release has applied give the same state in this build, after every entry. Otherwise the nodes of a
//! cluster would diverge during an upgrade.
//!
//! Each file `RELEASE.logs` in this directory has commands, and checksums of their results. It never changes.
//! `TENURE_LOGS=FILE` applies another file. `TENURE_TRACE=1` prints every entry with its results, also in a checkout of
//! the release, where it shows the values behind the checksums.
//!
//! # Recording with a release
//!
//! 1. Add its new commands to `generator.rs`, and their effects to `census.rs`.
//! 2. Check the release out, with this module in it.
//! 3. Run `TENURE_LOGS=/tmp/RELEASE.logs cargo test -p tenure-protocol --test cluster released_logs -- --ignored`.
//!    `TENURE_SEEDS` chooses the number of logs, and `TENURE_FIRST_SEED` the seed of the first one. Try other seeds if
//!    a rare event is missing.
//! 4. Add the file to this directory and to `RELEASES`.

mod census;
mod draws;
mod generator;
mod observation;

use std::time::Duration;
use std::{env, fs};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_protocol::types::TaskId;
use tenure_protocol::wire;
use tenure_state::{Answer, ClusterChange, Command, Operation, State};

use self::census::Census;
use self::generator::Generator;
use crate::bare_state::restored;

#[test]
fn the_logs_of_releases_give_the_same_state_after_every_entry() {
    let stored = RELEASES.map(|it| format!("{}/tests/cluster/released_logs/{it}.logs", env!("CARGO_MANIFEST_DIR")));
    for file in env::var("TENURE_LOGS").map_or(stored.into(), |file| vec![file]) {
        let logs: Vec<Vec<Record>> = wire::decode(&fs::read(&file).expect("a recording"), MAX_FILE).expect("logs");
        let differences = Vec::from_iter(logs.iter().enumerate().filter_map(|(seed, log)| compare(seed, log).err()));
        assert!(differences.is_empty(), "{file}:\n{}", differences.join("\n"));
    }
}

#[test]
#[ignore = "writes the recording of a release"]
fn record() {
    let (file, mut census) = (env::var("TENURE_LOGS").expect("TENURE_LOGS names a file"), Census::default());
    let first = crate::number("TENURE_FIRST_SEED").unwrap_or(0);
    let seeds = first..first + crate::number("TENURE_SEEDS").unwrap_or(10);
    let logs = Vec::from_iter(seeds.map(|seed| Generator::log(seed, &mut census)));
    fs::write(file, wire::encode(&logs, MAX_FILE).expect("short logs")).expect("a writable file");
    census.assert_complete();
}

/// One item of a recorded log.
#[derive(Serialize, Deserialize)]
enum Record {
    /// An image of the release, from which the log continues.
    Image(Vec<Bytes>),
    /// An entry, and the checksums of its [`PARTS`].
    Entry(Box<Entry>, Checksums),
}

type Checksums = [[u8; 2]; PARTS.len()];

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    elapsed_ms: u64,
    command: Command,
    /// The length of the value, if the command puts a key. Such values only fill the quota, and are not stored.
    ballast: usize,
}

/// The visible results of an entry.
#[derive(Debug)]
struct Results {
    digest: u64,
    bytes: u64,
    next_expiry: u64,
    answer: Answer,
    waiting: usize,
    changes: Vec<(String, Option<TaskId>)>,
}

impl Entry {
    fn apply(&self, state: &mut State) -> Results {
        let (mut command, mut changes) = (self.command.clone(), Vec::new());
        if let Command::Client { operation: Operation::Put(put), .. } = &mut command {
            put.value = vec![0; self.ballast].into();
        }
        Results {
            answer: state.apply(state.time() + Duration::from_millis(self.elapsed_ms), &command, &mut changes),
            digest: state.digest(),
            bytes: state.bytes(),
            next_expiry: state.next_expiry().0,
            waiting: state.waiting_tasks().len(),
            changes: changes.iter().map(outline).collect(),
        }
    }
}

impl Results {
    fn checksums(&self) -> Checksums {
        let Self { digest, bytes, next_expiry, answer, waiting, changes } = self;
        [
            checksum(digest),
            checksum(bytes),
            checksum(next_expiry),
            checksum(answer),
            checksum(waiting),
            checksum(changes),
        ]
    }
}

/// Applies a log, and describes its first entry with other results. The release has applied it without snapshots.
fn compare(seed: usize, log: &[Record]) -> Result<(), String> {
    let (mut state, is_traced) = (State::default(), env::var("TENURE_TRACE").is_ok());
    for (index, record) in log.iter().enumerate() {
        match record {
            Record::Image(chunks) => state = restored(chunks.iter().cloned()),
            Record::Entry(entry, expected) => {
                let results = entry.apply(&mut state);
                let describe = || format!("log {seed}, entry {index}: {entry:?}\n  {results:?}");
                if is_traced {
                    println!("{}", describe());
                }
                let found = results.checksums();
                if found != *expected {
                    let parts = (0..PARTS.len()).filter(|&part| found[part] != expected[part]).map(|part| PARTS[part]);
                    return Err(format!("{}\n  differs in {:?}", describe(), Vec::from_iter(parts)));
                }
            }
        }
        if index.is_multiple_of(SNAPSHOT_EVERY) {
            state = restored(state.image());
        }
    }
    Ok(())
}

/// Returns the variant of a change and its task. Changes are not stored, so their other fields may differ.
fn outline(change: &ClusterChange) -> (String, Option<TaskId>) {
    use ClusterChange::*;
    let task = match change {
        Submitted(task, ..) | Due(task, ..) | HeldBack(task, ..) => Some(*task),
        Ended { task, .. } | Judged { task, .. } | Stopped { task, .. } => Some(*task),
        Assigned(task, ..) | Undone(task, ..) | Readmitted(task, ..) | Prioritized(task, ..) => Some(task.id),
        Pending { attempt, .. } => Some(attempt.task),
        Stopping(stopping, ..) => Some(stopping.attempt.task),
        Void { task, .. } => *task,
        // Printing the ballast would be slow.
        Key(..) => return ("Key".into(), None),
        _ => None,
    };
    (variant(change), task)
}

fn variant(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}

fn checksum(value: &impl Serialize) -> [u8; 2] {
    (crc32c::crc32c(&wire::encode(value, MAX_FILE).expect("a small value")) as u16).to_le_bytes()
}

const RELEASES: [&str; 4] = ["0.8.0", "0.9.0", "0.10.0", "0.11.0"];
const PARTS: [&str; 6] = ["digest", "bytes", "next_expiry", "answer", "waiting", "changes"];
/// The number of entries between two snapshots.
const SNAPSHOT_EVERY: usize = 200;
/// The greatest size of a recording, in bytes.
const MAX_FILE: usize = 64 << 20;
