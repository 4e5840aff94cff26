//! A client that writes all the time and records which writes were acknowledged.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_api::client::Cluster;

use crate::support::{TIMEOUT, put, runtime, sized};

/// Writes keys until it is dropped. No key is written twice.
pub struct Load {
    shared: Arc<Shared>,
    thread: Option<std::thread::JoinHandle<()>>,
}

struct Shared {
    is_over: AtomicBool,
    /// The nodes to ask. They change with the fleet.
    nodes: Mutex<Vec<String>>,
    acknowledged: Mutex<BTreeSet<String>>,
    /// Number of rounds without a node to ask.
    rests: AtomicU64,
}

impl Load {
    /// Starts the client without nodes. It waits for [`Load::ask`].
    pub fn start() -> Self {
        let shared = Arc::new(Shared {
            is_over: AtomicBool::new(false),
            nodes: Mutex::default(),
            acknowledged: Mutex::default(),
            rests: AtomicU64::new(0),
        });
        let its = Arc::clone(&shared);
        Self { shared, thread: Some(std::thread::spawn(move || runtime().block_on(write(&its)))) }
    }

    /// Sets the nodes to ask.
    pub fn ask(&self, nodes: &str) {
        *self.shared.nodes.lock() = nodes.split(',').filter(|node| !node.is_empty()).map(str::to_owned).collect();
    }

    /// Returns all writes that were acknowledged so far.
    pub fn acknowledged(&self) -> BTreeSet<String> {
        self.shared.acknowledged.lock().clone()
    }

    /// Stops the writes until [`Load::ask`] is called again. After this, no write is in flight.
    pub fn pause(&self) {
        self.ask("");
        let (begin, rests) = (Instant::now(), self.shared.rests.load(Ordering::SeqCst));
        // The first of these two rounds may have begun with the old list of nodes.
        while self.shared.rests.load(Ordering::SeqCst) < rests + 2 {
            assert!(begin.elapsed() < TIMEOUT, "a write is in flight for ever");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits for some more acknowledged writes.
    pub fn goes_on(&self, logs: impl Fn() -> String) {
        let (begin, before) = (Instant::now(), self.acknowledged().len());
        while self.acknowledged().len() < before + 3 {
            assert!(begin.elapsed() < TIMEOUT, "writes do not go on\n{}", logs());
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::SeqCst);
        // If the thread has panicked, the test has failed already, and the message of the test is more useful.
        let _ = self.thread.take().expect("it is ended once").join();
    }
}

async fn write(shared: &Shared) {
    let (mut asked, mut cluster) = (Vec::new(), None);
    for number in 0.. {
        if shared.is_over.load(Ordering::SeqCst) {
            return;
        }
        let nodes = shared.nodes.lock().clone();
        if nodes != asked {
            cluster = (!nodes.is_empty()).then(|| Cluster::new(nodes.clone()).timeout(Duration::from_secs(3)));
            asked = nodes;
        }
        let key = format!("load/{number:06}");
        match &cluster {
            Some(cluster) if cluster.send(put(&key, &key)).await.is_ok() => {
                shared.acknowledged.lock().insert(key);
            }
            Some(_) => {}
            None => drop(shared.rests.fetch_add(1, Ordering::SeqCst)),
        }
        // The pause leaves CPU time to the other work.
        tokio::time::sleep(Duration::from_millis(sized(60, 10))).await;
    }
}
