//! Tests that the memory of a node stays limited, even if a peer is frozen or many requests arrive concurrently.
//!
//! The figures depend on the machine, so these tests run with the other loads, and not in a plain `cargo test`:
//!
//! ```sh
//! cargo test --test processes loads::memory:: -- --ignored
//! ```
//!
//! Data that a node must keep (keys, results) has limits of its own. The loads here write little of it, so that growth
//! can only come from queues and from unfinished tasks.

use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tenure::{Client, Error};

use crate::support::{TestCluster, number_from, resident, sized};

#[test]
#[ignore = "a load"]
fn a_frozen_peer_costs_the_others_no_memory() {
    let mut cluster = TestCluster::heavy(|_| {});
    let client = cluster.library();
    let (master, _) = cluster.master_after(0);
    let frozen = (master + 1) % 3;
    // Allocators and caches take their share now, before the measurement.
    cluster.wait(load(&client, WARM_UP));
    let before = Memory::of_others(&cluster, frozen);
    cluster.processes.pause(frozen);
    let (answered, busy) = cluster.wait(load(&client, freeze()));
    let after = Memory::of_others(&cluster, frozen);
    cluster.processes.resume(frozen);
    eprintln!("frozen for {:?}: {answered} writes, {busy} refused as busy; {}", freeze(), after.growth(&before));
    assert!(answered > 100, "two of three go on");
    after.check(&before);
    cluster.ready();
    cluster.put("thawed", "yes").expect("all are back");
}

#[test]
#[ignore = "a load"]
fn a_million_submits_at_once_are_refused_or_done_and_cost_no_memory() {
    let cluster = TestCluster::heavy(|settings| settings.slots = 64);
    let clients: Vec<Client> = (0..CLIENTS).map(|_| cluster.library()).collect();
    cluster.wait(clients[0].set_quota(QUOTA)).expect("it is set");
    for client in &clients {
        cluster.wait(client.kv().put("first", "opens the session").into_future()).expect("a quorum is here");
    }
    cluster.wait(load(&clients[0], WARM_UP));
    let before = Memory::of_others(&cluster, usize::MAX);
    // No task ends and the quota is nearly full, so even the fastest cluster has to refuse some.
    cluster.wait(clients[0].pause_kind(NOOP)).expect("it is paused");
    for _ in 0..BALLAST / LARGE_INPUT {
        let submit = clients[0].submit_raw(NOOP, vec![0; usize::try_from(LARGE_INPUT).expect("it is small")]);
        cluster.wait(submit.into_future()).expect("there is room");
    }
    let (offered, timeout) = sized((60_000, Duration::from_secs(4)), (1_000_000, Duration::from_secs(10)));
    let hasty: Vec<Client> = clients.iter().map(|client| client.clone().timeout(timeout)).collect();
    let offers = hasty.iter().map(|client| submit_all_at_once(client, offered / CLIENTS));
    let counts = cluster.wait(futures_util::future::join_all(offers));
    let after = Memory::of_others(&cluster, usize::MAX);
    let [recorded, busy, doubtful] = [0, 1, 2].map(|kind| counts.iter().map(|count| count[kind]).sum::<usize>());
    let growth = after.growth(&before);
    eprintln!("{offered} offered: {recorded} recorded, {busy} refused as busy, {doubtful} in doubt; {growth}");
    assert_eq!(recorded + busy + doubtful, offered);
    // A process that sends a million requests gets some answers too late.
    assert!(doubtful < DOUBTFUL_MAX, "{doubtful} in doubt");
    assert!(recorded.min(busy) > offered / 1000, "{recorded} recorded, {busy} busy");
    after.check_with(&before, QUOTA / 1024);
    cluster.wait(clients[0].resume_kind(NOOP)).expect("it is resumed");
    // The time limit is for progress, and not for all tasks.
    let unfinished = || cluster.status(0).and_then(|status| status.tasks).map(|tasks| tasks.pending + tasks.assigned);
    let mut left = u64::MAX;
    while left > 0 {
        let goal = left.saturating_sub(10_000);
        cluster.until("the recorded tasks end", || {
            left = unfinished().unwrap_or(left);
            left <= goal
        });
    }
}

/// Starts all requests before it waits for any. Returns the number of tasks that were recorded, refused as busy, and
/// without an answer at their timeout.
async fn submit_all_at_once(client: &Client, count: usize) -> [usize; 3] {
    let mut counts = [0; 3];
    let mut judge = |result: Result<(), Error>| match result {
        Ok(()) => counts[0] += 1,
        Err(Error::Busy) => counts[1] += 1,
        Err(Error::NoQuorum { .. }) => counts[2] += 1,
        Err(error) => panic!("{error:?}"),
    };
    let mut under_way = FuturesUnordered::new();
    for number in 0..count {
        let submit = client.submit_raw(NOOP, "").keep(Duration::from_millis(1));
        under_way.push(async move { submit.await.map(drop) });
        // The first poll sends the request.
        if let std::task::Poll::Ready(Some(result)) = futures_util::poll!(under_way.next()) {
            judge(result);
        }
        if number % 1000 == 999 {
            tokio::task::yield_now().await;
        }
    }
    while let Some(result) = under_way.next().await {
        judge(result);
    }
    counts
}

/// Writes a few keys with many concurrent writers. Returns the number of writes that were answered, and of those that
/// were refused because too many were pending.
async fn load(client: &Client, length: Duration) -> (usize, usize) {
    let begin = Instant::now();
    let writers = (0..WRITERS).map(|writer| async move {
        let (kv, key, mut counts) = (client.kv(), format!("bounds/{}", writer % 64), (0, 0));
        while begin.elapsed() < length {
            match kv.put(key.as_str(), VALUE).await {
                Ok(_) => counts.0 += 1,
                Err(Error::Busy) => counts.1 += 1,
                Err(error) => panic!("{error:?}"),
            }
            // The log keeps written values for a while. That also uses memory, but is no queue.
            tokio::time::sleep(PAUSE).await;
        }
        counts
    });
    let counts = futures_util::future::join_all(writers).await;
    counts.iter().fold((0, 0), |sum, count| (sum.0 + count.0, sum.1 + count.1))
}

/// The resident memory of some processes, in KiB.
struct Memory(Vec<u64>);

impl Memory {
    fn of_others(cluster: &TestCluster, but: usize) -> Self {
        let pids = (0..3).filter(|index| *index != but).filter_map(|index| cluster.processes.pid(index));
        Self(pids.map(resident).collect())
    }

    fn growth(&self, before: &Self) -> String {
        let pairs = self.0.iter().zip(&before.0);
        let each: Vec<String> = pairs
            .map(|(after, before)| format!("{} + {}", before / 1024, after.saturating_sub(*before) / 1024))
            .collect();
        format!("MiB resident: {}", each.join(", "))
    }

    fn check(&self, before: &Self) {
        self.check_with(before, 0);
    }

    /// Checks the growth of processes that may keep so much data, in KiB.
    fn check_with(&self, before: &Self, data: u64) {
        let is_small = |(after, before): (&u64, &u64)| after.saturating_sub(*before) <= GROWTH_MAX + data;
        assert!(self.0.iter().zip(&before.0).all(is_small), "{}", self.growth(before));
    }
}

/// Returns how long a peer is frozen: a minute before a release (`TENURE_FREEZE_S=60`), and less otherwise.
fn freeze() -> Duration {
    Duration::from_secs(number_from("TENURE_FREEZE_S", sized(3, 8)))
}

/// The most submissions that may end in doubt: a little more than all clients can have pending at a time.
const DOUBTFUL_MAX: usize = 10_000;

const WARM_UP: Duration = Duration::from_secs(2);

/// More concurrent writes than one session accepts.
const WRITERS: usize = 1024;

const PAUSE: Duration = Duration::from_millis(250);

const VALUE: &[u8] = &[b'v'; 256];

const NOOP: &str = "tenure.noop";

/// Each client has a session of its own, and so may have 512 pending requests.
const CLIENTS: usize = 16;

/// The smallest quota.
const QUOTA: u64 = 64 * 1024 * 1024;

/// The size of the tasks that wait before the flood, in bytes. They leave room for about 33,000 small ones.
const BALLAST: u64 = 48 * 1024 * 1024;

const LARGE_INPUT: u64 = 256 * 1024;

/// The limit for all queues of a node together, without the data that it must keep, in KiB.
const GROWTH_MAX: u64 = 64 * 1024;
