//! Four-letter words: commands in place of the first frame, which health probes and monitoring agents send.
//!
//! A ZooKeeper server answers a connection that begins with a word such as `ruok` or `mntr` with plain text. The
//! responses have the lines that those programs parse.
//!
//! | word | response |
//! |---|---|
//! | `ruok`, `isro` | that the server runs; whether it accepts writes |
//! | `srvr`, `stat`, `mntr` | statistics: a summary; the summary with the connections; one metric per line |
//! | `conf`, `envi`, `cons` | the settings; the version; the connections |
//! | `wchs`, `wchc`, `wchp` | the watches: their numbers; by session; by path |
//! | `dump` | the sessions and their ephemeral znodes |
//! | `srst` | a confirmation that the statistics are reset |
//!
//! A word comes without a login. So its response lists only the paths that a client with the same address and
//! certificate could find with ordinary requests, and none if the port requires a login (`needs_sasl`).

use std::fmt::Write as _;
use std::iter::once;
use std::net::SocketAddr;
use std::time::Duration;

use tenure_protocol::SessionId;
use tenure_state::{Caller, Permissions, Tree, parent_of};

use crate::gateway::{Config, ConnectionId, EnsembleView, ServerMode, Service};
use crate::watches::WatchTable;

/// The facts that the words report.
pub(crate) struct ServerStats<'a> {
    pub(crate) config: &'a Config,
    pub(crate) ensemble: &'a EnsembleView,
    pub(crate) tree: &'a Tree,
    pub(crate) clients: Vec<ConnectionInfo>,
    pub(crate) counts: GatewayCounts,
    pub(crate) latency: Latency,
    pub(crate) watches: &'a WatchTable,
    /// The identities of the connection that has sent the word.
    pub(crate) asker: &'a Caller,
    /// The time for which this node has had its service and its role.
    pub(crate) uptime: Duration,
}

/// The events since the start, or since the word [`RESET`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GatewayCounts {
    /// The traffic of connections that were closed.
    pub(crate) past: Traffic,
    pub(crate) bytes_received: u64,
    pub(crate) bytes_sent: u64,
    pub(crate) failed_logins: u64,
    /// Connections above the maximum number.
    pub(crate) rejected: u64,
    /// Requests above the maximum size.
    pub(crate) too_large: u64,
}

/// One connection.
pub(crate) struct ConnectionInfo {
    /// The clients are sorted by this.
    pub(crate) id: ConnectionId,
    pub(crate) peer: SocketAddr,
    pub(crate) traffic: Traffic,
    pub(crate) outstanding: usize,
    /// The session and its timeout.
    pub(crate) session: Option<(SessionId, Duration)>,
    /// True if only this node knows its session.
    pub(crate) is_local: bool,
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

/// Returns the response to a word.
pub(crate) fn answer(word: &str, stats: &ServerStats<'_>) -> String {
    let service = stats.ensemble.service;
    match word {
        "ruok" => "imok".to_owned(),
        "envi" => format!("Environment:\nzookeeper.version={VERSION}\ntenure.version={}\n", env!("CARGO_PKG_VERSION")),
        // The three responses are in the order of the variants of `Service`.
        "isro" => ["null", "ro", "rw"][service as usize].to_owned(),
        "srvr" | "stat" | "mntr" | "conf" | "cons" | "wchs" | "dump" | "wchc" | "wchp" if service == Service::None => {
            NOT_SERVING.to_owned()
        }
        // These responses name the node's mode, such as `follower`, which probes take as a sign of health. But most
        // clients cannot use a node without a master, so it reports that it is not serving.
        "srvr" | "stat" | "mntr" if service == Service::ReadOnly => NOT_SERVING.to_owned(),
        "srvr" => format!("Zookeeper version: {VERSION}\n{}", stats.summary()),
        "stat" => {
            format!("Zookeeper version: {VERSION}\nClients:\n{}\n{}", stats.connections(false), stats.summary())
        }
        "mntr" => stats.metrics(),
        "conf" => stats.settings(),
        "cons" => stats.connections(true) + "\n",
        "wchs" => {
            let (connections, paths, watches) = stats.watches.counts();
            format!("{connections} connections watching {paths} paths\nTotal watches:{watches}\n")
        }
        "dump" if !stats.config.needs_sasl => bounded(stats.ephemerals()),
        "wchc" if !stats.config.needs_sasl => bounded(stats.watches_by_session()),
        "wchp" if !stats.config.needs_sasl => bounded(stats.watches_by_path()),
        RESET => "Server stats reset.\n".to_owned(),
        _ => format!("{word} is not executed because it is not in the whitelist.\n"),
    }
}

/// Joins lines, up to the maximum size of a response.
fn bounded(lines: impl Iterator<Item = String>) -> String {
    let mut text = String::new();
    for line in lines {
        if text.len() > ANSWER_MAX {
            return text + "The rest is left out.\n";
        }
        text.extend([&line, "\n"]);
    }
    text
}

impl ServerStats<'_> {
    fn ephemerals(&self) -> impl Iterator<Item = String> {
        let owners = || self.tree.sessions().filter(|session| self.tree.owned_by(*session).next().is_some());
        let lines_of =
            |session: SessionId| once(format!("{:#x}:", session.0)).chain(self.paths(self.tree.owned_by(session)));
        let sessions = self.tree.sessions().map(|session| format!("\t{:#x}", session.0));
        once(format!("SessionTracker dump:\nSessions ({}):", self.tree.sessions().count()))
            .chain(sessions)
            .chain([format!("ephemeral nodes dump:\nSessions with Ephemerals ({}):", owners().count())])
            .chain(owners().flat_map(lines_of))
            .chain([format!("Connections dump:\n{}", self.connections(true))])
    }

    fn watches_by_session(&self) -> impl Iterator<Item = String> {
        let has_watches = |client: &&ConnectionInfo| self.watches.bytes_of(client.id) > 0;
        let watching = self.clients.iter().filter(has_watches);
        let lines_of = |client: &ConnectionInfo| once(client.name()).chain(self.paths(self.watches.keys_of(client.id)));
        watching.flat_map(lines_of).chain([String::new()])
    }

    fn watches_by_path(&self) -> impl Iterator<Item = String> {
        let index_of = |id: ConnectionId| self.clients.binary_search_by_key(&id, |client| client.id).ok();
        let line = move |id| Some(format!("\t{}", self.clients[index_of(id)?].name()));
        let shown = self.watches.all().filter(|(key, _)| self.is_shown(key));
        shown.flat_map(move |(key, ids)| once(format!("/{key}")).chain(ids.filter_map(line))).chain([String::new()])
    }

    /// Returns a line for each of these keys that the asker may know.
    fn paths<'k>(&self, keys: impl Iterator<Item = &'k str>) -> impl Iterator<Item = String> {
        keys.filter(|key| self.is_shown(key)).map(|key| format!("\t/{key}"))
    }

    /// Returns true if the asker may list all znodes above this one.
    fn is_shown(&self, key: &str) -> bool {
        let mut above = std::iter::successors(Some(key), |key| (!key.is_empty()).then(|| parent_of(key))).skip(1);
        above.all(|parent| self.tree.access(parent).allows(self.asker, Permissions::READ))
    }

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
        let EnsembleView { open_files, max_open_files, synced_followers, voters, observers, mode, .. } = self.ensemble;
        let mut lines = String::new();
        let mut line = |name: &str, value: &dyn std::fmt::Display| _ = writeln!(lines, "zk_{name}\t{value}");
        line("version", &VERSION);
        line("server_state", &self.mode());
        line(
            "peer_state",
            &if *mode == ServerMode::Observer {
                "observing - broadcast"
            } else if *mode == ServerMode::Follower {
                "following - broadcast"
            } else {
                "leading - broadcast"
            },
        );
        line("uptime", &self.uptime.as_millis());
        line("quorum_size", &voters.len());
        line("avg_latency", &format_args!("{mean:.4}"));
        line("max_latency", &max);
        line("min_latency", &min);
        line("packets_received", &received);
        line("packets_sent", &sent);
        line("num_alive_connections", &self.connection_count());
        line("outstanding_requests", &self.outstanding());
        line("znode_count", &self.znode_count());
        line("watch_count", &self.watches.counts().2);
        line("ephemerals_count", &self.tree.owned_count());
        line("approximate_data_size", &self.tree.bytes());
        line("global_sessions", &self.tree.sessions().count());
        line("local_sessions", &self.clients.iter().filter(|client| client.is_local).count());
        line("bytes_received_count", &self.counts.bytes_received);
        line("response_bytes", &self.counts.bytes_sent);
        line("auth_failed_count", &self.counts.failed_logins);
        line("connection_rejected", &self.counts.rejected);
        line("large_requests_rejected", &self.counts.too_large);
        // Exporters expect these lines. Tenure has none of the features that they count.
        for name in ["throttled_ops", "stale_requests", "stale_requests_dropped", "connection_drop_count"] {
            line(name, &0);
        }
        line("open_file_descriptor_count", open_files);
        line("max_file_descriptor_count", max_open_files);
        if *mode == ServerMode::Leader {
            line("followers", &voters.len().saturating_sub(1));
            line("learners", &(voters.len().saturating_sub(1) + observers));
            line("leader_uptime", &self.uptime.as_millis());
            line("synced_observers", observers);
            line("synced_non_voting_followers", &0);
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
        let line = |connection: &ConnectionInfo| {
            let ConnectionInfo { peer, traffic: Traffic { received, sent }, outstanding, session, .. } = connection;
            let describe =
                |(id, timeout): (SessionId, Duration)| format!(",sid={:#x},to={}", id.0, timeout.as_millis());
            let session = session.filter(|_| with_sessions).map(describe).unwrap_or_default();
            format!(" /{peer}[1](queued={outstanding},recved={received},sent={sent}{session})\n")
        };
        self.clients.iter().map(line).collect()
    }

    fn traffic(&self) -> Traffic {
        let mut all = self.counts.past;
        self.clients.iter().for_each(|client| all.add(client.traffic));
        all
    }

    /// Returns the number of connections. The one that asks is not in `clients`, and is added.
    fn connection_count(&self) -> usize {
        self.clients.len() + 1
    }

    fn outstanding(&self) -> usize {
        self.clients.iter().map(|client| client.outstanding).sum()
    }

    /// Returns the number of znodes: the keys, the root, and the three znodes of `/zookeeper`.
    fn znode_count(&self) -> usize {
        self.tree.key_count() + 4
    }

    fn mode(&self) -> &'static str {
        match self.ensemble.mode {
            ServerMode::Standalone => "standalone",
            ServerMode::Leader => "leader",
            ServerMode::Follower => "follower",
            ServerMode::Observer => "observer",
        }
    }
}

impl ConnectionInfo {
    /// Returns the id of its session, as ZooKeeper writes it.
    fn name(&self) -> String {
        format!("{:#x}", self.session.map_or(0, |(id, _)| id.0))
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

/// The word that resets the statistics.
pub(crate) const RESET: &str = "srst";

/// The size after which a list of paths is cut, in bytes.
const ANSWER_MAX: usize = 32 * 1024 * 1024;

/// The version that the gateway reports. Clients choose their features by the number at the beginning, and monitoring
/// agents look for "built on".
const VERSION: &str = concat!("3.8.0-tenure-", env!("CARGO_PKG_VERSION"), ", built on 1970-01-01 00:00 UTC");

const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";
