//! The checks that turn the settings of a builder into the plan of a start.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use actors::Storage;
use protocol::state::Offer;
use protocol::state::limits::{MAX_KIND, MAX_KINDS, MAX_LABELS};

use super::{Builder, SNAPSHOT_EVERY_MIN, Wrapping};
use crate::builtin::exec::{self, ExecHandler};
use crate::diagnostic::{Code, Diagnostic};
use crate::http::protection;
use crate::node::Plan;
use crate::parse::{self, NAME_MAX};
use crate::zookeeper::{self, ZooKeeperPort};
use crate::{joining, secrets, start};

impl Builder {
    /// Checks the settings as far as possible without starting anything, and binds the HTTP port.
    pub(super) fn plan(mut self) -> Result<Plan, Diagnostic> {
        let wrong = |message: String| Diagnostic::new(Code::Config, message);
        parse::cluster(&self.cluster).map_err(wrong)?;
        if self.slots > SLOTS_MAX {
            return Err(wrong(format!("{} slots are more than the {SLOTS_MAX} allowed", self.slots)));
        }
        if self.join.len() > JOIN_MAX {
            return Err(wrong(format!(
                "the join list has {} addresses; at most {JOIN_MAX} are allowed",
                self.join.len()
            ))
            .hint("list only the first nodes; later ones can join through any of them"));
        }
        if let Some((address, why)) = self.join.iter().find_map(|at| Some((at, crate::address::check(at).err()?))) {
            return Err(
                wrong(format!("the address `{address}` of the join list cannot be used: {why}")).hint(WRITE_ADDRESS)
            );
        }
        if self.compaction.entries < SNAPSHOT_EVERY_MIN {
            return Err(wrong(format!(
                "a snapshot after every {} entries is too frequent; the minimum is {SNAPSHOT_EVERY_MIN}",
                self.compaction.entries
            )));
        }
        self.profile.validate().map_err(|why| wrong(format!("inconsistent profile: {why}")))?;
        let is_worker = self.is_worker()?;
        let keyring = secrets::open(&self.cluster, self.secret.take(), self.certificates.take())?;
        let listen = resolve("listen", &self.listen)?;
        if keyring.is_none() && !is_worker && !self.is_insecure && !listen.ip().is_loopback() {
            let why = format!("{listen} is not a loopback address, and traffic is not encrypted without a secret");
            return Err(start::not_loopback(&why));
        }
        if self.needs_token && keyring.is_none() && !is_worker && !self.is_insecure {
            return Err(wrong("tokens do not protect a node without a secret".to_owned())
                .cause(format!("every user of this machine could connect to {listen}, like another node"))
                .hint("create a secret with `tenure secret new > FILE`, and name the file with --secret"));
        }
        let advertise = self.advertise.as_deref().map(|address| resolve("advertise", address)).transpose()?;
        // Without this check, the node would first write its data folder.
        let reached = advertise.unwrap_or(listen);
        if reached.ip().is_unspecified() {
            return Err(start::not_reachable(reached));
        }
        let advertise_http =
            self.advertise_http.as_deref().map(|address| resolve("advertise-http", address)).transpose()?;
        let http = self.http_settings(keyring.is_some())?;
        let zookeeper = self.zookeeper.take().map(|port| self.bind_zookeeper(port)).transpose()?;
        if let Some(wrapping) = &self.exec {
            let own = http.as_ref().and_then(protection::Settings::reached_at);
            let folder = match &self.storage {
                Storage::Folder(data) => Some(data.join("effects")),
                Storage::Memory => None,
            };
            let handler = ExecHandler::new(matches!(wrapping, Wrapping::Own), own, folder)
                .map_err(|error| Diagnostic::new(Code::Internal, format!("cannot prepare to run commands: {error}")))?;
            self.handlers.insert(exec::KIND.to_owned(), Arc::new(handler));
        }
        let name = self.labels.remove("name").unwrap_or_default();
        if name.len() > NAME_MAX {
            return Err(wrong(format!("the name `{name}` is longer than {NAME_MAX} bytes")));
        }
        let offer = Offer {
            label: name,
            slots: self.slots,
            kinds: self.handlers.keys().cloned().collect(),
            labels: self.labels,
        };
        check_words(&offer).map_err(wrong)?;
        Ok(Plan {
            cluster: self.cluster,
            storage: self.storage,
            listen,
            advertise,
            http,
            advertise_http,
            zookeeper,
            join: self.join,
            voters: self.voters,
            offer,
            profile: self.profile,
            handlers: self.handlers,
            keyring,
            join_token: self.join_token,
            is_insecure: self.is_insecure,
            replace_after: self.replace_after,
            compaction: self.compaction,
            build: self.build,
            task_logs: self.task_logs,
            is_tracing: self.is_tracing,
        })
    }

    /// Returns true if this node joins with a token, or has done so before.
    fn is_worker(&self) -> Result<bool, Diagnostic> {
        let folder = match &self.storage {
            Storage::Folder(folder) if joining::is_worker(folder) => Some(folder),
            Storage::Folder(_) | Storage::Memory => None,
        };
        match (&self.secret, folder, &self.join_token) {
            (Some(_), _, Some(_)) => {
                Err(Diagnostic::new(Code::Config, "a node joins with the secret of the cluster or with a join token")
                    .hint("leave out --secret, or --join-token"))
            }
            (Some(_), Some(folder), None) => {
                let why = format!("the data folder {} belongs to a worker without the secret", folder.display());
                Err(Diagnostic::new(Code::DataFolder, why)
                    .hint("choose another folder with --data, or leave out --secret"))
            }
            (None, folder, token) => Ok(folder.is_some() || token.is_some()),
            (Some(_), None, None) => Ok(false),
        }
    }

    fn bind_zookeeper(&self, port: ZooKeeperPort) -> Result<zookeeper::Bound, Diagnostic> {
        let address = resolve("zookeeper", port.address())?;
        port.bind(address, self.needs_token || !(address.ip().is_loopback() || self.is_insecure))
    }

    /// Binds the HTTP port, and checks that the node can protect it. Returns `None` if the node does not serve HTTP.
    fn http_settings(&self, has_secret: bool) -> Result<Option<protection::Settings>, Diagnostic> {
        let Some(address) = &self.http else {
            return match self.http_socket {
                Some(_) => Err(Diagnostic::new(Code::Config, "a node with a Unix socket also needs an HTTP address")
                    .hint("add a loopback address with --http")),
                None => Ok(None),
            };
        };
        if self.is_https && !has_secret {
            return Err(protection::no_certificate());
        }
        let listener = protection::bind(resolve("http", address)?, self.is_insecure || has_secret)?;
        let own = [Some(&self.listen), self.advertise.as_ref(), self.http.as_ref(), self.advertise_http.as_ref()];
        Ok(Some(protection::Settings {
            socket: self.http_socket.clone(),
            addresses: own.into_iter().flatten().chain(&self.join).cloned().collect(),
            is_https: self.is_https,
            needs_token: self.needs_token,
            is_insecure: self.is_insecure,
            ..protection::Settings::new(listener)
        }))
    }
}

/// Returns an error message if the cluster would refuse this offer.
fn check_words(offer: &Offer) -> Result<(), String> {
    let (labels, kinds) = (offer.labels.len(), offer.kinds.len());
    // The node adds a label that announces its build.
    let most = MAX_LABELS - 1;
    if labels > most {
        return Err(format!("{labels} labels are more than the {most} allowed"));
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
    let wrong = |why: String, hint: &str| {
        Diagnostic::new(Code::Config, format!("the {what} address `{text}` cannot be used: {why}")).hint(hint)
    };
    parse::address(text).map_err(|why| wrong(why, WRITE_ADDRESS))?;
    let mut found = text.to_socket_addrs().map_err(|error| wrong(error.to_string(), CORRECT_NAME))?;
    found.next().ok_or_else(|| wrong("the name has no address".to_owned(), CORRECT_NAME))
}

/// Hint for an invalid address.
pub(crate) const WRITE_ADDRESS: &str = "write HOST:PORT, for example 127.0.0.1:7400";

/// Hint for a name without an address.
const CORRECT_NAME: &str = "correct the name, or add it to DNS or /etc/hosts";

/// A larger number is a mistake.
const SLOTS_MAX: u32 = 4096;

/// Maximum length of the join list. All its addresses are asked before a cluster is created.
const JOIN_MAX: usize = 64;
