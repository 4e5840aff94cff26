//! A client that writes all the time and records which writes were acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use tenure_api::client::Request;

use super::{TestCluster, is_long, put};

/// Writes numbered keys, one after another, until it is stopped.
pub struct Writer {
    is_over: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    task: tokio::task::JoinHandle<Written>,
}

/// The outcome of all writes.
#[derive(Debug, Default)]
pub struct Written {
    /// The longest time between two acknowledged writes.
    pub longest_gap: Duration,
    /// The errors of the writes that failed.
    pub errors: Vec<String>,
}

impl Writer {
    /// Starts the client.
    pub fn start(cluster: &TestCluster) -> Self {
        let (is_over, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (over, count) = (Arc::clone(&is_over), Arc::clone(&acknowledged));
        // Writing the same value again does no harm. An acknowledged write only has to be there.
        let (http, brake) = (cluster.http().patient(), cluster.brake.clone());
        let task = cluster.spawn(async move {
            let (mut written, mut last) = (Written::default(), Instant::now());
            while !over.load(Ordering::SeqCst) {
                brake.released().await;
                let number = count.load(Ordering::SeqCst);
                let key = format!("load-{number}");
                match http.send(put(&key, &key).repeatable()).await {
                    Ok(_) => {
                        count.fetch_add(1, Ordering::SeqCst);
                        written.longest_gap = written.longest_gap.max(last.elapsed());
                        last = Instant::now();
                    }
                    Err(error) => written.errors.push(format!("{error:?}")),
                }
                if !is_long() {
                    tokio::time::sleep(QUICK_PAUSE).await;
                }
            }
            written
        });
        Self { is_over, acknowledged, task }
    }

    /// Returns the number of acknowledged writes.
    pub fn count(&self) -> u64 {
        self.acknowledged.load(Ordering::SeqCst)
    }

    /// Waits for a few more acknowledged writes, which show that the cluster still works.
    pub fn goes_on(&self, cluster: &TestCluster) {
        let before = self.count();
        cluster.until("writes go on", || self.count() >= before + 5);
    }

    /// Stops the client, reads all acknowledged writes, and returns the outcome.
    pub fn finish(self, cluster: &TestCluster) -> Written {
        self.is_over.store(true, Ordering::SeqCst);
        let Self { acknowledged, task, .. } = self;
        let written = cluster.wait(task).expect("it ends");
        let count = acknowledged.load(Ordering::SeqCst);
        assert!(count > 0, "something was acknowledged");
        let http = cluster.http().patient();
        let read = async |number: u64| {
            let key = format!("load-{number}");
            let reply = http.send(Request::get(format!("/v1/kv/{key}"))).await;
            let reply = reply.unwrap_or_else(|error| panic!("{key} of {count} acknowledged writes: {error:?}"));
            assert_eq!(reply.body, key, "of {count} acknowledged writes");
        };
        cluster.wait(stream::iter(0..count).map(read).buffer_unordered(READERS).for_each(async |()| {}));
        written
    }
}

/// Pause between two writes of a quick test. It leaves CPU time to the other tests.
const QUICK_PAUSE: Duration = Duration::from_millis(25);

/// Number of keys that are read at a time.
const READERS: usize = 8;
