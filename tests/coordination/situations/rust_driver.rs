//! The driver of the Rust library. It runs in the test's process.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use parking_lot::Mutex;
use tenure::kv::WatchEvent;
use tenure::{Acquire, Client, ClientSettings, Error, Guard, Profile, Revision};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::support::{Ledger, TestCluster};

pub struct RustDriver {
    client: Client,
    runtime: Handle,
    reports: Arc<Ledger>,
    stops: Mutex<BTreeMap<String, CancellationToken>>,
}

impl RustDriver {
    pub fn start(cluster: &TestCluster, nodes: &[usize], ttl: Duration, reports: Ledger) -> Self {
        let nodes = nodes.iter().map(|&node| cluster.processes.link(node).to_string()).collect();
        // The sessions of an application last twice as long as the profile's sessions.
        let profile = Profile { session: ttl / 2, ..Profile::LAN };
        let settings = ClientSettings { cluster: "test".into(), nodes, profile, insecure: false };
        let client = cluster.wait(Client::connect_with(settings)).expect("the addresses are valid");
        let runtime = cluster.wait(async { Handle::current() });
        Self { client, runtime, reports: Arc::new(reports), stops: Mutex::default() }
    }

    pub fn send(&self, line: &str) {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let stop = CancellationToken::new();
        if let Some(running) = self.stops.lock().insert(words[0].clone(), stop.clone()) {
            running.cancel();
        }
        let job = Task { client: self.client.clone(), name: words[0].clone(), reports: self.reports.clone(), stop };
        self.runtime.spawn(async move {
            let after = words.get(3).map(|revision| Revision(revision.parse().unwrap()));
            match job.run(&words[1], &words[2], after).await {
                Ok(()) => {}
                Err(Error::NotHeld { .. } | Error::NoSession(_) | Error::SessionExpired { .. }) => job.report("lost"),
                Err(error) => job.report(&format!("error {error:?}")),
            }
        });
    }
}

/// One run of a job.
struct Task {
    client: Client,
    name: String,
    reports: Arc<Ledger>,
    stop: CancellationToken,
}

impl Task {
    async fn run(&self, action: &str, name: &str, after: Option<Revision>) -> Result<(), Error> {
        match action {
            "keys" => self.watch_keys(name, after).await?,
            "groups" => {
                let mut lists = pin!(self.client.group(name).watch());
                while let Some(list) = lists.next().await {
                    self.report_holders(list?.iter().map(|member| &member.value[..]));
                }
            }
            "elections" => {
                let mut leaders = pin!(self.client.election(name).observe());
                while let Some(leader) = leaders.next().await {
                    self.report_holders(leader?.iter().map(|leader| &leader.value[..]));
                }
            }
            "lock" => self.hold(self.client.lock(name).wait_long()).await?,
            "campaign" => self.hold(self.client.election(name).campaign("Rust")).await?,
            "join" => self.hold(self.client.group(name).join("Rust")).await?,
            "register" => {
                let _registration = self.client.group(name).register("Rust");
                self.stop.cancelled().await;
            }
            _ => assert_eq!(action, "stop"),
        }
        Ok(())
    }

    async fn watch_keys(&self, prefix: &str, after: Option<Revision>) -> Result<(), Error> {
        let mut request = self.client.kv().watch(prefix).with_snapshot();
        if let Some(revision) = after {
            request = request.from(revision);
        }
        let mut watch = request.await?;
        while let Some(event) = watch.next().await {
            match event? {
                WatchEvent::Snapshot(page) => {
                    for (key, _) in &page.entries {
                        self.report(&format!("put {key}"));
                    }
                    if !page.more {
                        self.report("snapshot-end");
                    }
                }
                WatchEvent::Put { key, .. } => self.report(&format!("put {key}")),
                WatchEvent::Delete { key, .. } => self.report(&format!("delete {key}")),
                WatchEvent::Resync { .. } => self.report("resync"),
                _ => {}
            }
        }
        Ok(())
    }

    async fn hold<G: Guard + 'static>(&self, request: Acquire<G>) -> Result<(), Error> {
        let guard = request.await?;
        self.report(&format!("held {}", guard.fence().0));
        let is_stopped = guard.run(self.stop.cancelled()).await.is_ok();
        drop(guard);
        self.report(if is_stopped { "released" } else { "lost" });
        Ok(())
    }

    fn report_holders<'a>(&self, values: impl Iterator<Item = &'a [u8]>) {
        let values: Vec<_> = values.map(String::from_utf8_lossy).collect();
        self.report(&format!("holders {}", values.join(" ")));
    }

    fn report(&self, text: &str) {
        self.reports.write(&format!("{} {text}", self.name));
    }
}
