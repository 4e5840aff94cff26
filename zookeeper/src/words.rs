//! Four-letter words: commands in place of the first frame, which health probes and monitoring agents send.
//!
//! The answers have the lines that those programs parse. Words that would list paths are refused, because a word has no
//! identity that an access list could be checked against.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use protocol::SessionId;
use protocol::state::Tree;

use crate::gateway::{Config, Ensemble, Mode, Service};

/// The facts that the words report.
pub(crate) struct Stats<'a> {
    pub(crate) config: &'a Config,
    pub(crate) ensemble: &'a Ensemble,
    pub(crate) tree: &'a Tree,
    pub(crate) clients: Vec<Client>,
    /// The traffic of connections that were closed.
    pub(crate) past: Traffic,
    pub(crate) latency: Latency,
    /// The numbers of connections that watch, of watched paths, and of watches.
    pub(crate) watches: (usize, usize, usize),
}

/// One connection.
pub(crate) struct Client {
    pub(crate) peer: SocketAddr,
    pub(crate) traffic: Traffic,
    pub(crate) outstanding: usize,
    /// The session and its timeout.
    pub(crate) session: Option<(SessionId, Duration)>,
}

/// Numbers of frames.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) received: u64,
    pub(crate) sent: u64,
}

/// The times from the arrival of requests to their replies.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Latency {
    min: Option<Duration>,
    max: Duration,
    total: Duration,
    count: u64,
}

/// Returns the word, if these are four small letters. No valid length of a frame looks like that.
pub(crate) fn parse(bytes: &[u8; 4]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|_| bytes.iter().all(u8::is_ascii_lowercase))
}

/// Returns the answer to a word.
pub(crate) fn answer(word: &str, stats: &Stats<'_>) -> String {
    let service = stats.ensemble.service;
    match word {
        "ruok" => "imok".to_owned(),
        "envi" => format!("Environment:\nzookeeper.version={VERSION}\ntenure.version={}\n", env!("CARGO_PKG_VERSION")),
        "isro" => ["null", "ro", "rw"][service as usize].to_owned(),
        "srvr" | "stat" | "mntr" | "conf" | "cons" | "wchs" if service == Service::None => NOT_SERVING.to_owned(),
        // Probes take a `Mode` for a sign of health, and most clients cannot use a node without a master.
        "srvr" | "stat" | "mntr" if service == Service::ReadOnly => NOT_SERVING.to_owned(),
        "srvr" => format!("Zookeeper version: {VERSION}\n{}", stats.summary()),
        "stat" => {
            format!("Zookeeper version: {VERSION}\nClients:\n{}\n{}", stats.connections(false), stats.summary())
        }
        "mntr" => stats.metrics(),
        "conf" => stats.settings(),
        "cons" => stats.connections(true) + "\n",
        "wchs" => {
            let (connections, paths, watches) = stats.watches;
            format!("{connections} connections watching {paths} paths\nTotal watches:{watches}\n")
        }
        _ => format!("{word} is not executed because it is not in the whitelist.\n"),
    }
}

impl Stats<'_> {
    fn summary(&self) -> String {
        let (Traffic { received, sent }, (min, mean, max)) = (self.traffic(), self.latency.in_ms());
        format!(
            "Latency min/avg/max: {min}/{mean:.4}/{max}\nReceived: {received}\nSent: {sent}\nConnections: {}\n\
             Outstanding: {}\nZxid: {:#x}\nMode: {}\nNode count: {}\n",
            self.connection_count(),
            self.outstanding(),
            self.tree.revision().0,
            self.mode(),
            self.znode_count(),
        )
    }

    fn metrics(&self) -> String {
        let (Traffic { received, sent }, (min, mean, max)) = (self.traffic(), self.latency.in_ms());
        let Ensemble { open_files, max_open_files, synced_followers, voters, mode, .. } = self.ensemble;
        let mut lines = String::new();
        let mut line = |name: &str, value: &dyn std::fmt::Display| _ = writeln!(lines, "zk_{name}\t{value}");
        line("version", &VERSION);
        line("server_state", &self.mode());
        line("avg_latency", &format_args!("{mean:.4}"));
        line("max_latency", &max);
        line("min_latency", &min);
        line("packets_received", &received);
        line("packets_sent", &sent);
        line("num_alive_connections", &self.connection_count());
        line("outstanding_requests", &self.outstanding());
        line("znode_count", &self.znode_count());
        line("watch_count", &self.watches.2);
        line("ephemerals_count", &self.tree.owned_count());
        line("approximate_data_size", &self.tree.bytes());
        line("global_sessions", &self.tree.sessions().count());
        line("open_file_descriptor_count", open_files);
        line("max_file_descriptor_count", max_open_files);
        if *mode == Mode::Leader {
            line("followers", &voters.len().saturating_sub(1));
            line("learners", &voters.len().saturating_sub(1));
            line("synced_followers", synced_followers);
            line("pending_syncs", &0);
        }
        lines
    }

    fn settings(&self) -> String {
        let Config { address, min_timeout, max_timeout, max_connections, .. } = self.config;
        let (min, max) = (min_timeout.as_millis(), max_timeout.as_millis());
        format!(
            "clientPort={}\nclientPortAddress={}\ntickTime={}\nmaxClientCnxns={max_connections}\n\
             minSessionTimeout={min}\nmaxSessionTimeout={max}\n",
            address.port(),
            address.ip(),
            min / 2,
        )
    }

    fn connections(&self, with_sessions: bool) -> String {
        let line = |Client { peer, traffic: Traffic { received, sent }, outstanding, session }: &Client| {
            let describe =
                |(id, timeout): (SessionId, Duration)| format!(",sid={:#x},to={}", id.0, timeout.as_millis());
            let session = session.filter(|_| with_sessions).map(describe).unwrap_or_default();
            format!(" /{peer}[1](queued={outstanding},recved={received},sent={sent}{session})\n")
        };
        self.clients.iter().map(line).collect()
    }

    fn traffic(&self) -> Traffic {
        let mut all = self.past;
        self.clients.iter().for_each(|client| all.add(client.traffic));
        all
    }

    /// The connection that asks counts, too.
    fn connection_count(&self) -> usize {
        self.clients.len() + 1
    }

    fn outstanding(&self) -> usize {
        self.clients.iter().map(|client| client.outstanding).sum()
    }

    /// The root and the three znodes of `/zookeeper` count, too.
    fn znode_count(&self) -> usize {
        self.tree.key_count() + 4
    }

    fn mode(&self) -> &'static str {
        match self.ensemble.mode {
            Mode::Standalone => "standalone",
            Mode::Leader => "leader",
            Mode::Follower => "follower",
            Mode::Observer => "observer",
        }
    }
}

impl Traffic {
    pub(crate) fn add(&mut self, other: Self) {
        self.received += other.received;
        self.sent += other.sent;
    }
}

impl Latency {
    pub(crate) fn record(&mut self, time: Duration) {
        self.min = Some(self.min.map_or(time, |min| min.min(time)));
        self.max = self.max.max(time);
        self.total = self.total.saturating_add(time);
        self.count += 1;
    }

    /// Returns the shortest, the mean and the longest time, in milliseconds.
    fn in_ms(&self) -> (u128, f64, u128) {
        let mean = self.total.as_secs_f64() * 1000.0 / self.count.max(1) as f64;
        (self.min.unwrap_or_default().as_millis(), mean, self.max.as_millis())
    }
}

/// Clients choose their features by the number at the beginning. Agents look for "built on".
const VERSION: &str = concat!("3.8.0-tenure-", env!("CARGO_PKG_VERSION"), ", built on 1970-01-01 00:00 UTC");

const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";
