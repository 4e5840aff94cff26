//! Tests of snapshots with whole nodes: logs stay short, nodes start from a snapshot, and a node that lacks deleted log
//! entries gets a snapshot.
//!
//! The nodes here write a snapshot after a few entries, so that a short load has the effect of weeks.

use futures_util::future::join_all;
use tenure_api::types::{Part, Status};

use crate::support::{TestCluster, Writer, put, sized};

#[test]
#[ignore = "slow"]
fn log_and_file_stay_bounded_under_endless_writes() {
    let mut cluster = TestCluster::heavy(|settings| settings.flags = vec![format!("--snapshot-every={EVERY}")]);
    // The file grows in large steps, so it gets its size before the measurement.
    let early = fill(&cluster, 0..100);
    until_compacted(&cluster, &[0, 1, 2], GENESIS);
    let before: Vec<u64> = (0..3).map(|index| file_bytes(&cluster, index)).collect();
    // Small writes continue during the waits below, so a node that compacts its log only at rest fails.
    let writer = Writer::start(&cluster);
    let mut late = early;
    for first in (100..500).step_by(STAGE) {
        late = fill(&cluster, first..first + STAGE);
        // A follower that falls behind fetches a snapshot. The leader then keeps up to 64 MiB of log for it
        // (`Compaction::while_served`). This wait limits the log to one stage.
        let applied = (0..3).map(|index| cluster.answer(index).applied).max().expect("there are three nodes");
        until_compacted(&cluster, &[0, 1, 2], applied);
    }
    writer.finish(&cluster);
    cluster.until("every log is short", || {
        (0..3).map(|index| cluster.answer(index)).all(|status| status.applied - status.log_base < SHORT)
    });
    let written = late - early;
    for (index, before) in before.iter().enumerate() {
        let grown = file_bytes(&cluster, index).saturating_sub(*before);
        assert!(grown < written / 2, "n{} grew by {grown} bytes while {written} were written", index + 1);
    }
    // All nodes start again from their saved data, and nothing is missing.
    cluster.processes.kill_all();
    for index in 0..3 {
        cluster.processes.restart(index).expect("it starts again");
    }
    cluster.ready();
    assert!((0..3).all(|index| cluster.answer(index).log_base > GENESIS), "they begin after what is forgotten");
    for index in 0..KEYS {
        assert_eq!(cluster.get(&format!("fill-{index}")).map(|value| value.len()), Some(value_bytes()));
    }
    until_equal(&cluster);
}

#[test]
#[ignore = "slow"]
fn the_file_stays_bounded_without_pauses_if_no_follower_fetches_a_snapshot() {
    let cluster = TestCluster::heavy(|settings| {
        settings.nodes = 1;
        settings.flags = vec![format!("--snapshot-every={EVERY}")];
    });
    let early = fill(&cluster, 0..100);
    let before = file_bytes(&cluster, 0);
    let written = fill(&cluster, 100..500) - early;
    let grown = file_bytes(&cluster, 0).saturating_sub(before);
    assert!(grown < written / 2, "it grew by {grown} bytes while {written} were written");
}

#[test]
fn a_node_that_was_killed_starts_from_its_snapshot_and_its_log() {
    // Snapshots are rare in this test, so the other nodes keep every log entry that the killed node misses.
    let mut cluster = cluster_with_snapshots_every(10 * EVERY);
    let writer = Writer::start(&cluster);
    until_compacted(&cluster, &[0, 1, 2], GENESIS);
    writer.finish(&cluster);
    let (master, _) = cluster.master_after(0);
    let victim = (master + 1) % 3;
    let kept = cluster.answer(victim).snapshot;
    cluster.processes.kill(victim);
    cluster.processes.restart(victim).expect("it starts again");
    cluster.until("it answers", || cluster.status(victim).is_some());
    assert!(cluster.answer(victim).snapshot >= kept, "what it had written it has");
    cluster.ready();
    until_equal(&cluster);
    assert_eq!(images_taken(&cluster, victim), 0, "it lacked nothing that was forgotten elsewhere");
}

#[test]
#[ignore = "slow"]
fn a_node_that_was_away_for_too_long_is_sent_the_state_while_writes_go_on() {
    let mut cluster = cluster_with_much_state(sized(2, 12));
    let (master, _) = cluster.master_after(0);
    let victim = (master + 1) % 3;
    let writer = Writer::start(&cluster);
    away_for_too_long(&mut cluster, victim);
    cluster.processes.restart(victim).expect("it starts again");
    cluster.until("it has the state of the others", || images_taken(&cluster, victim) > 0);
    cluster.ready();
    writer.goes_on(&cluster);
    writer.finish(&cluster);
    until_equal(&cluster);
}

#[test]
#[ignore = "slow"]
fn another_master_goes_on_when_the_one_that_sends_the_state_is_killed() {
    let mut cluster = cluster_with_much_state(sized(6, 12));
    let writer = Writer::start(&cluster);
    let (master, epoch) = cluster.master_after(0);
    let victim = (master + 1) % 3;
    // If the transfer was over before it was noticed, try again.
    let sender = (0..10).find_map(|_| {
        away_for_too_long(&mut cluster, victim);
        let before = images_taken(&cluster, victim);
        cluster.processes.restart(victim).expect("it starts again");
        sender_of_half(&cluster, victim, before).map(|sender| (sender, before))
    });
    let (sender, before) = sender.expect("the state is on its way, and far from all of it there");
    let killed = (0..3).find(|index| *index != victim && cluster.answer(*index).node == sender);
    let killed = killed.expect("it is one of ours");
    cluster.processes.kill(killed);
    // The other two nodes are a majority only together with the one that lacks so much.
    let (successor, _) = cluster.master_after(epoch);
    assert_ne!(successor, killed);
    writer.goes_on(&cluster);
    assert!(images_taken(&cluster, victim) > before, "from the other one");
    cluster.processes.restart(killed).expect("it starts again");
    cluster.ready();
    writer.finish(&cluster);
    until_equal(&cluster);
}

#[test]
#[ignore = "slow"]
fn a_node_with_an_empty_disk_is_sent_the_state_and_votes_again() {
    let mut cluster = cluster_with_much_state(sized(2, 12));
    let writer = Writer::start(&cluster);
    until_compacted(&cluster, &[0, 1, 2], GENESIS);
    let (master, _) = cluster.master_after(0);
    let victim = (master + 1) % 3;
    let before = cluster.answer(victim).node;
    cluster.processes.kill(victim);
    std::fs::remove_dir_all(cluster.processes.folder().join(cluster.processes.label(victim)))
        .expect("its data is there");
    cluster.processes.restart(victim).expect("it starts again");
    cluster.ready();
    cluster.until("it votes under its new name", || {
        cluster.status(victim).is_some_and(|status| status.node != before && status.part == Part::Voter)
    });
    assert!(images_taken(&cluster, victim) > 0, "the log it needs is forgotten");
    writer.goes_on(&cluster);
    writer.finish(&cluster);
    until_equal(&cluster);
}

fn cluster_with_snapshots_every(entries: u64) -> TestCluster {
    TestCluster::with(|settings| settings.flags = vec![format!("--snapshot-every={entries}")])
}

/// Starts a cluster with so much state that a snapshot has many chunks. During the transfer, the sender accepts eight
/// times as many entries before it writes another snapshot, which would make the current one useless. Together with the
/// higher `--snapshot-every`, that is enough time. Each round adds 1.6 MB.
fn cluster_with_much_state(rounds: usize) -> TestCluster {
    let cluster = cluster_with_snapshots_every(5 * EVERY);
    let value = "s".repeat(200_000);
    for round in 0..rounds {
        write_all(&cluster, (0..KEYS).map(|index| (format!("large-{round}-{index}"), value.as_str())));
    }
    cluster
}

/// Returns the node that sends a snapshot to `victim`, while less than half of it has arrived. Returns `None` if the
/// whole snapshot arrived before that could be seen.
fn sender_of_half(cluster: &TestCluster, victim: usize, before: usize) -> Option<String> {
    let mut sender = None;
    cluster.until("the state is on its way, or there", || {
        let fetching = cluster.status(victim).and_then(|status| status.fetching);
        let half = fetching.filter(|fetching| fetching.staged > 0 && fetching.staged < fetching.count / 2);
        sender = half.map(|fetching| fetching.from);
        sender.is_some() || images_taken(cluster, victim) > before
    });
    sender
}

/// Stops a node until the others have deleted the log entries that it lacks.
fn away_for_too_long(cluster: &mut TestCluster, victim: usize) {
    let held = cluster.answer(victim).commit;
    cluster.processes.kill(victim);
    let others: Vec<usize> = (0..3).filter(|index| *index != victim).collect();
    // It may have received some more entries before it was killed.
    until_compacted(cluster, &others, held + 2 * EVERY);
}

/// Waits until these nodes have deleted their log entries up to one after `index`.
fn until_compacted(cluster: &TestCluster, indexes: &[usize], log_index: u64) {
    cluster.until("the logs are compacted", || {
        indexes.iter().all(|index| cluster.status(*index).is_some_and(|status| status.log_base > log_index))
    });
}

/// Waits until all nodes have applied the same entries, and checks that their states are equal.
fn until_equal(cluster: &TestCluster) {
    let mut all: Vec<Status> = Vec::new();
    cluster.until("all have applied the same", || {
        all = (0..3).filter_map(|index| cluster.status(index)).collect();
        all.len() == 3 && all.iter().all(|status| status.applied == all[0].applied)
    });
    let state = |status: &Status| (status.state_hash.clone(), status.revision);
    assert!(all.iter().all(|status| state(status) == state(&all[0])), "{all:#?}");
}

/// Writes a few keys again and again, several at a time. Returns the total number of bytes written so far.
fn fill(cluster: &TestCluster, rounds: std::ops::Range<usize>) -> u64 {
    let end = rounds.end;
    let value = "v".repeat(value_bytes());
    for _ in rounds {
        write_all(cluster, (0..KEYS).map(|index| (format!("fill-{index}"), value.as_str())));
    }
    (end * KEYS * value_bytes()) as u64
}

fn value_bytes() -> usize {
    sized(4, 32) * 1024
}

fn write_all<'a>(cluster: &TestCluster, writes: impl Iterator<Item = (String, &'a str)>) {
    let http = cluster.http().patient();
    let writes = writes.map(|(key, value)| http.send(put(&key, value).repeatable()));
    for answer in cluster.wait(join_all(writes)) {
        answer.unwrap_or_else(|error| panic!("a quorum is here: {error:?}"));
    }
}

fn file_bytes(cluster: &TestCluster, index: usize) -> u64 {
    let file = cluster.processes.folder().join(cluster.processes.label(index)).join("tenure.redb");
    file.metadata().expect("its log is there").len()
}

/// Returns how often a node has loaded a snapshot of another node, over all its restarts.
fn images_taken(cluster: &TestCluster, index: usize) -> usize {
    let log = std::fs::read_to_string(cluster.processes.log(index)).expect("it wrote a log");
    log.matches("installed a snapshot").count()
}

/// The start of every log before any entry is deleted.
const GENESIS: u64 = 1;

/// Number of entries after which these nodes write a snapshot.
const EVERY: u64 = 20;

/// The most entries that a log may have during writes. It is enough for several snapshots, because writing one takes a
/// while.
const SHORT: u64 = 15 * EVERY;

/// Number of rounds between two waits for a compaction: an eighth of the measured writes. The file may need four times
/// their size, because redb rounds both an entry and the file up to a power of two.
const STAGE: usize = 50;

/// Number of keys that are written at a time.
const KEYS: usize = 8;
