//! The part of `Builder` that validates its settings before a node starts.
//!
//! `check` only validates them and resolves the addresses, so `tenure doctor` can use it, too. `plan` calls `check`,
//! binds the ports for clients, and returns the `LaunchPlan` from which the node is started.
//!
//! Several checks keep unencrypted traffic on this machine. Links and gossip may leave it only if the node has the
//! cluster's secret (from which its `Keyring` is derived), has joined with a token, or is explicitly `insecure`. The
//! HTTP port may be open to other machines only with the secret or with `insecure`.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::sync::Arc;

use tenure_actors::Storage;
use tenure_api::address::WRITE_ADDRESS;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse::NAME_MAX;
use tenure_api::{parse, paths, secret_files};
use tenure_sdk::actors::host::Hosted;
use tenure_sdk::handler::exec;
use tenure_sdk::handler::exec::ExecHandler;
use tenure_sdk::handler::outputs::OutputStore;
use tenure_sdk::start;
use tenure_security::Keyring;
use tenure_state::bounds::{MAX_KIND, MAX_KINDS};
use tenure_state::{Resources, WorkerOffer};

use super::{Builder, SNAPSHOT_EVERY_MIN, Wrapping};
use crate::cluster::joining;
use crate::files::store::Store;
use crate::http::access::admission::Exempt;
use crate::http::access::protection;
use crate::node::LaunchPlan;
use crate::start_errors;
use crate::zookeeper::{self, ZooKeeperPort};

/// The values that follow from valid settings.
pub(super) struct Checked {
    pub(super) listen: SocketAddr,
    pub(super) http: Option<SocketAddr>,
    pub(super) zookeeper: Option<SocketAddr>,
    /// True if the traffic of links and gossip may leave this machine: it is encrypted, or the node is `insecure`.
    pub(super) may_leave: bool,
    advertise: Option<SocketAddr>,
    advertise_http: Option<SocketAddr>,
    keyring: Option<Arc<Keyring>>,
    offer: WorkerOffer,
    gpu_ids: Vec<String>,
    store: Option<Store>,
}

impl Builder {
    /// Checks the settings, and binds the ports for clients.
    pub(super) fn plan(mut self) -> Result<LaunchPlan, Diagnostic> {
        let Checked { listen, http, zookeeper, advertise, advertise_http, keyring, offer, gpu_ids, store, .. } =
            self.check()?;
        let http = http.map(|address| self.http_settings(address)).transpose()?;
        let hosts = self.hosts();
        let zookeeper = self.zookeeper.take().zip(zookeeper);
        let zookeeper = zookeeper.map(|(port, address)| self.bind_zookeeper(port, address)).transpose()?;
        let outputs = Arc::new(OutputStore::new(self.data_directory().map(Path::to_owned)));
        // `exec` is set if the node may run commands. With `Wrapping::Own`, each command runs under a helper process
        // that ends it if the node dies.
        if let Some(wrapping) = &self.exec {
            let own_http = http.as_ref().and_then(protection::HttpSettings::reached_at);
            let data = self.data_directory().map(Path::to_owned);
            let wraps_commands = matches!(wrapping, Wrapping::Own);
            let handler = ExecHandler::new(wraps_commands, own_http, data)
                .map_err(|error| Diagnostic::new(Code::Internal, format!("cannot prepare to run commands: {error}")))?;
            let handler = handler.on_node(&offer.label).storing_in(outputs.clone());
            self.handlers.register_raw(exec::KIND.to_owned(), handler);
        }
        Ok(LaunchPlan {
            cluster: self.cluster,
            storage: self.storage,
            listen,
            advertise,
            http,
            advertise_http,
            zookeeper,
            hosts,
            join: self.join,
            voters: self.voters,
            offer,
            gpu_ids,
            profile: self.profile,
            handlers: self.handlers.by_kind().clone(),
            hosted: self.hosted,
            outputs,
            store,
            keyring,
            join_token: self.join_token,
            is_insecure: self.is_insecure,
            replace_after: self.replace_after,
            compaction: self.compaction,
            build: self.build,
            task_logs: self.task_logs,
            history: self.retention.history(),
            archive: self.retention.archive(),
            is_tracing: self.is_tracing,
        })
    }

    /// Checks the settings without starting anything. Every check of a setting belongs here, so that `tenure doctor`
    /// applies it, too.
    pub(super) fn check(&mut self) -> Result<Checked, Diagnostic> {
        self.check_limits()?;
        self.check_effects()?;
        self.retention.check()?;
        self.expand_paths()?;

        // The address for other nodes, and the protection of its traffic.
        let uses_join_token = self.uses_join_token()?;
        let keyring = secret_files::open(&self.cluster, self.secret.clone(), self.certificates.clone())?;
        let may_leave = keyring.is_some() || uses_join_token || self.is_insecure;
        let listen = resolve("listen", &self.listen)?;
        let advertise = self.advertise.as_deref().map(|address| resolve("advertise", address)).transpose()?;
        let reachable_at = advertise.unwrap_or(listen);
        if !may_leave {
            self.check_unprotected(listen, reachable_at)?;
        }
        // The start would refuse this address later, too, but only after it has written the data directory.
        if reachable_at.ip().is_unspecified() {
            return Err(start_errors::not_reachable(reachable_at));
        }

        self.check_join_list(reachable_at)?;
        // Without a join list, the node would have to create a cluster, which needs its vote. The exception is an
        // existing data directory, which may hold a cluster or an earlier join list.
        let has_cluster_to_join = !self.join.is_empty() || uses_join_token;
        if self.never_votes && !has_cluster_to_join && !self.data_directory().is_some_and(Path::exists) {
            return Err(config_error("a node with --never-vote cannot create a cluster".to_owned())
                .hint("name the voters of its cluster with --join"));
        }

        // The addresses for clients.
        let advertise_http =
            self.advertise_http.as_deref().map(|address| resolve("advertise-http", address)).transpose()?;
        let http = self.http_address()?;
        let zookeeper = self.zookeeper.as_ref().map(|port| resolve("zookeeper", port.address())).transpose()?;
        check_distinct(&[("listen", Some(listen)), ("http", http), ("zookeeper", zookeeper)])?;

        // The worker's offer, and the store for files.
        let (resources, gpu_ids) = self.offered_resources()?;
        let offer = self.offer(resources)?;
        let store =
            self.store.as_deref().map(|location| Store::new(location, self.store_config.as_deref())).transpose()?;
        Ok(Checked { listen, http, zookeeper, may_leave, advertise, advertise_http, keyring, offer, gpu_ids, store })
    }

    /// Checks the names, counts and sizes in the settings, and the timeouts of the profile.
    fn check_limits(&self) -> Result<(), Diagnostic> {
        parse::cluster(&self.cluster).map_err(config_error)?;
        self.handlers.check()?;
        Hosted::check(&self.hosted)?;
        if self.slots > SLOTS_MAX {
            return Err(config_error(format!("{} slots are more than the {SLOTS_MAX} allowed", self.slots)));
        }
        if self.join.len() > JOIN_MAX {
            return Err(config_error(format!(
                "the join list has {} addresses; at most {JOIN_MAX} are allowed",
                self.join.len()
            ))
            .hint("list only the first nodes; later ones can join through any of them"));
        }
        if let Some((address, why)) = self.join.iter().find_map(|at| Some((at, tenure_api::address::check(at).err()?)))
        {
            return Err(config_error(format!("the address `{address}` of the join list cannot be used: {why}"))
                .hint(WRITE_ADDRESS));
        }
        if let Some(name) = self.tls_names.iter().find(|name| !tenure_security::is_host(name)) {
            return Err(config_error(format!("`{}` cannot be a name in a certificate", name.escape_debug()))
                .hint("give --tls-name a host name or an IP address, without a port"));
        }
        if self.compaction.entries < SNAPSHOT_EVERY_MIN {
            return Err(config_error(format!(
                "a snapshot after every {} entries is too frequent; the minimum is {SNAPSHOT_EVERY_MIN}",
                self.compaction.entries
            )));
        }
        self.profile.validate().map_err(|why| config_error(format!("inconsistent profile: {why}")))
    }

    /// Replaces a leading `~` in every configured path with the home directory.
    fn expand_paths(&mut self) -> Result<(), Diagnostic> {
        let directory = if let Storage::Folder(directory) = &mut self.storage { Some(directory) } else { None };
        let tls = self.certificates.iter_mut().flat_map(|tls| [&mut tls.certificate, &mut tls.key, &mut tls.authority]);
        let others = [
            directory,
            self.secret.as_mut(),
            self.join_token.as_mut(),
            self.http_socket.as_mut(),
            self.store_config.as_mut(),
        ];
        for path in
            others.into_iter().flatten().chain(tls).chain(self.zookeeper.iter_mut().flat_map(ZooKeeperPort::paths))
        {
            *path = paths::expand_home(&path)
                .map_err(|why| config_error(format!("cannot use {}: {why}", path.display())))?;
        }
        Ok(())
    }

    /// Checks the settings of a node whose links and gossip must stay on this machine.
    fn check_unprotected(&self, listen: SocketAddr, reachable_at: SocketAddr) -> Result<(), Diagnostic> {
        if !listen.ip().is_loopback() {
            let why = format!("{listen} is not a loopback address, and traffic is not encrypted without a secret");
            return Err(start::not_loopback(&why));
        }
        // Such a node would refuse every connection.
        if tenure_platform::is_portable() && (self.http.is_some() || !self.join.is_empty()) {
            return Err(config_error("a node on this system needs a secret".to_owned())
                .cause("without one, a node admits only its own user, and only Linux tells which user has connected")
                .hint(
                    "create a secret with `tenure secret new > FILE`, and name the file with --secret; or set \
                     TENURE_INSECURE=true if you trust every user of this machine",
                ));
        }
        unprotected("advertised", reachable_at)?;
        self.join.iter().filter_map(|address| address.parse().ok()).try_for_each(|seed| unprotected("seed", seed))
    }

    /// Refuses a join list that has an address twice, if this node would bootstrap a cluster from it. That is the case
    /// if the node is on the list itself, and has no log yet.
    fn check_join_list(&self, reachable_at: SocketAddr) -> Result<(), Diagnostic> {
        let own = [self.advertise.clone().unwrap_or_else(|| self.listen.clone()), reachable_at.to_string()];
        let is_listed = self.join.iter().any(|address| own.contains(address));
        let twice = self.join.iter().enumerate().find(|(position, address)| self.join[..*position].contains(address));
        match twice {
            Some((_, address)) if is_listed && !self.data_directory().is_some_and(tenure_actors::store::has_log) => {
                Err(config_error(format!("the join list names one node twice: {address}")).hint("list each node once"))
            }
            _ => Ok(()),
        }
    }

    /// Builds the offer that the node's worker announces to the master. The label `name` becomes the name of the node,
    /// which the offer stores in its field `label`.
    fn offer(&self, resources: Resources) -> Result<WorkerOffer, Diagnostic> {
        let mut labels = self.labels.clone();
        let label = labels.remove("name").unwrap_or_default();
        if label.len() > NAME_MAX {
            return Err(config_error(format!("the name `{label}` is longer than {NAME_MAX} bytes")));
        }
        let kinds =
            self.handlers.by_kind().keys().cloned().chain(self.exec.is_some().then(|| exec::KIND.to_owned())).collect();
        let zone_label = self.zone_label.as_deref().filter(|key| *key != WorkerOffer::ZONE).map(Box::from);
        let offer = WorkerOffer {
            label,
            slots: self.slots,
            kinds,
            labels,
            never_votes: self.never_votes,
            zone_label,
            resources,
            ..WorkerOffer::default()
        };
        check_offer_limits(&offer).map_err(config_error)?;
        Ok(offer)
    }

    /// Returns the data directory, unless the node is ephemeral.
    pub(super) fn data_directory(&self) -> Option<&Path> {
        match &self.storage {
            Storage::Folder(directory) => Some(directory),
            Storage::Memory => None,
        }
    }

    /// Returns true if this node joins with a token, or has done so before. Refuses such a node if it also has a
    /// secret.
    fn uses_join_token(&self) -> Result<bool, Diagnostic> {
        let directory = self.data_directory().filter(|directory| joining::is_worker(directory));
        match (&self.secret, directory, &self.join_token) {
            (Some(_), _, Some(_)) => {
                Err(Diagnostic::new(Code::Config, "a node cannot have both the secret of the cluster and a join token")
                    .hint("leave out --secret, or --join-token"))
            }
            (Some(_), Some(directory), None) => {
                let why =
                    format!("the data directory {} belongs to a worker that joined with a token", directory.display());
                Err(Diagnostic::new(Code::DataFolder, why)
                    .hint("choose another directory with --data, or leave out --secret"))
            }
            (None, directory, token) => Ok(directory.is_some() || token.is_some()),
            (Some(_), None, None) => Ok(false),
        }
    }

    pub(super) fn bind_zookeeper(
        &self,
        port: ZooKeeperPort,
        address: SocketAddr,
    ) -> Result<zookeeper::Bound, Diagnostic> {
        if port.needs_certificate() && self.secret.is_none() {
            return Err(config_error(
                "TLS for ZooKeeper's clients needs a certificate, and a node without a secret has none".into(),
            )
            .hint("name one with --zookeeper-tls-cert and --zookeeper-tls-key, or give the node a --secret"));
        }
        port.bind(address, Exempt::at(address.ip(), self.needs_token, self.is_insecure))
    }

    /// Returns the HTTP address, if the node serves HTTP.
    fn http_address(&self) -> Result<Option<SocketAddr>, Diagnostic> {
        let Some(address) = &self.http else {
            return match self.http_socket {
                Some(_) => Err(Diagnostic::new(Code::Config, "a node with a Unix socket also needs an HTTP address")
                    .hint("add a loopback address with --http")),
                None => Ok(None),
            };
        };
        if self.is_https && self.secret.is_none() {
            return Err(protection::no_certificate());
        }
        resolve("http", address).map(Some)
    }

    /// Returns true if other machines may reach the HTTP port.
    pub(super) fn may_open_http(&self) -> bool {
        self.is_insecure || self.secret.is_some()
    }

    /// Returns the addresses and host names in the settings, for which the node's certificate must be valid.
    fn hosts(&self) -> protection::HostNames {
        let own = [Some(&self.listen), self.advertise.as_ref(), self.http.as_ref(), self.advertise_http.as_ref()];
        let addresses = own.into_iter().flatten().chain(&self.join).map(String::as_str);
        let addresses =
            addresses.chain(self.zookeeper.as_ref().map(ZooKeeperPort::address)).map(str::to_owned).collect();
        protection::HostNames { addresses, further: self.tls_names.clone() }
    }

    /// Binds the HTTP port, and checks that the node can protect it.
    fn http_settings(&self, address: SocketAddr) -> Result<protection::HttpSettings, Diagnostic> {
        let listener = protection::bind(address, self.may_open_http())?;
        Ok(protection::HttpSettings {
            socket: self.http_socket.clone(),
            default_socket: protection::default_socket(self.data_directory()),
            hosts: self.hosts(),
            is_https: self.is_https,
            needs_token: self.needs_token,
            is_insecure: self.is_insecure,
            ..protection::HttpSettings::new(listener)
        })
    }
}

fn config_error(message: String) -> Diagnostic {
    Diagnostic::new(Code::Config, message)
}

/// Refuses an address outside this machine for gossip that is not encrypted. `what` names the setting.
pub(super) fn unprotected(what: &'static str, addr: SocketAddr) -> Result<(), Diagnostic> {
    if addr.ip().is_loopback() {
        return Ok(());
    }
    Err(start::not_loopback(&tenure_membership::StartError::NotLoopback { what, addr }.to_string()))
}

/// Refuses two settings that would bind the same TCP port. An unspecified address covers all hosts of its IP version.
fn check_distinct(settings: &[(&str, Option<SocketAddr>)]) -> Result<(), Diagnostic> {
    let covers = |one: SocketAddr, other: SocketAddr| one.ip().is_unspecified() && one.is_ipv4() == other.is_ipv4();
    let fixed_ports = settings.iter().filter_map(|(name, address)| Some((*name, address.filter(|at| at.port() != 0)?)));
    for (position, (name, at)) in fixed_ports.clone().enumerate() {
        let is_same =
            |other: SocketAddr| other.port() == at.port() && (other == at || covers(at, other) || covers(other, at));
        if let Some((other, _)) = fixed_ports.clone().take(position).find(|(_, other)| is_same(*other)) {
            return Err(config_error(format!(
                "the {other} address and the {name} address have the same port, {}",
                at.port()
            ))
            .hint("use a different port for each address"));
        }
    }
    Ok(())
}

/// Returns an error message if the cluster would refuse this offer.
fn check_offer_limits(offer: &WorkerOffer) -> Result<(), String> {
    let (labels, kinds) = (offer.labels.len(), offer.kinds.len());
    let max_labels = offer.max_labels();
    if let Some(key) = offer.zone_label.as_deref().filter(|key| key.len() > ZONE_LABEL_MAX) {
        return Err(format!("the zone label `{}` is longer than {ZONE_LABEL_MAX} bytes", excerpt(key)));
    }
    if labels > max_labels {
        let beside = if offer.resources.is_empty() { "" } else { " beside these resources" };
        return Err(format!("{labels} labels are more than the {max_labels} allowed{beside}"));
    }
    if kinds > MAX_KINDS {
        return Err(format!("{kinds} kinds of task are more than the {MAX_KINDS} allowed"));
    }
    let mut words = offer.labels.iter().flat_map(|(name, value)| [(name, name), (name, value)]);
    if let Some((name, text)) = words.find(|(_, text)| text.len() > MAX_KIND) {
        return Err(format!(
            "the label `{}` has {} bytes; a label's name and its value may have {MAX_KIND} each",
            excerpt(name),
            text.len()
        ));
    }
    if let Some(kind) = offer.kinds.iter().find(|kind| kind.len() > MAX_KIND) {
        return Err(format!(
            "the kind of task `{}` has {} bytes; at most {MAX_KIND} are allowed",
            excerpt(kind),
            kind.len()
        ));
    }
    Ok(())
}

/// Returns the beginning of a long string, for messages.
fn excerpt(word: &str) -> String {
    if word.chars().count() <= NAME_MAX {
        word.to_owned()
    } else {
        word.chars().take(NAME_MAX).chain(['…']).collect()
    }
}

/// Resolves `host:port` to the first address of the name.
fn resolve(what: &str, text: &str) -> Result<SocketAddr, Diagnostic> {
    let config_error = |why: String, hint: &str| {
        Diagnostic::new(Code::Config, format!("the {what} address `{text}` cannot be used: {why}")).hint(hint)
    };
    parse::address(text).map_err(|why| config_error(why, WRITE_ADDRESS))?;
    let mut found = text.to_socket_addrs().map_err(|error| config_error(error.to_string(), UNRESOLVED_NAME_HINT))?;
    found
        .next()
        .ok_or_else(|| config_error("the host name does not resolve to an address".to_owned(), UNRESOLVED_NAME_HINT))
}

/// Hint for a name without an address.
const UNRESOLVED_NAME_HINT: &str = "correct the name, or add it to DNS or /etc/hosts";

/// Maximum number of slots. A larger number is assumed to be a mistake.
const SLOTS_MAX: u32 = 4096;

/// Maximum length of the join list. All its addresses are asked before a cluster is created.
const JOIN_MAX: usize = 64;

/// The longest key of a zone label, in bytes. The encoding of the worker's offer has no space for more.
const ZONE_LABEL_MAX: usize = 120;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_the_library_are_read_like_those_of_the_command_line() {
        let mut builder = Builder::new("photos".into()).data_dir("~/photos").certificates("a.pem", "~/a.key", "ca.pem");
        builder.expand_paths().unwrap();
        let home = std::env::home_dir().unwrap();
        assert_eq!(builder.data_directory(), Some(&*home.join("photos")));
        assert_eq!(builder.certificates.unwrap().key, home.join("a.key"));
        let refused = Builder::new("photos".into()).data_dir("$HOME/photos").check().map(drop).unwrap_err();
        assert_eq!(refused.code, Code::Config);
    }

    #[test]
    fn two_addresses_may_have_one_port_only_on_different_hosts() {
        let is_valid =
            |one: &str, other: &str| check_distinct(&[("a", one.parse().ok()), ("b", other.parse().ok())]).is_ok();
        assert!(is_valid("127.0.0.1:7", "127.0.0.2:7") && is_valid("0.0.0.0:7", "[::1]:7"));
        assert!(is_valid("127.0.0.1:0", "127.0.0.1:0"));
        assert!(!is_valid("127.0.0.1:7", "0.0.0.0:7") && !is_valid("[::]:7", "[::1]:7"));
    }
}
