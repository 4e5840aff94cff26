//! Protection of a node's HTTP server: HTTPS, tokens, and the check of the host.
//!
//! | address | protection |
//! |---|---|
//! | loopback | plain HTTP, and a token for everyone but the node's user and root |
//! | others | HTTPS, and a token for each request |
//! | any, `insecure` | plain HTTP for everyone |
//!
//! The settings can add HTTPS and tokens, but not take them away. A node with either also has a Unix socket, for
//! the commands that it runs and for its administrator: see `socket`.
//!
//! The *check of the host* serves only requests whose `Host` is a loopback name or address. Without it, a foreign web
//! page in the browser of the node's user could use the server: see `guard`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::ifaddrs::getifaddrs;
use tenure_api::address::UNIX;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::{address, parse};
use tenure_security::{HttpsServer, Keyring};

use super::admission::{ClientAdmission, Exempt, KnownTokens};
use crate::cluster::node_access::{NodeAccess, NodeIdentity};
use crate::http::HttpState;

/// Settings of a node's HTTP server.
#[derive(Debug)]
pub(crate) struct HttpSettings {
    /// The bound listener.
    pub(crate) listener: TcpListener,
    /// The path of the Unix socket, if the operator has chosen one.
    pub(crate) socket: Option<PathBuf>,
    /// The path of the Unix socket that a protected node has otherwise: see [`default_socket`].
    pub(crate) default_socket: PathBuf,
    pub(crate) hosts: HostNames,
    /// True if the server uses HTTPS on loopback, too.
    pub(crate) is_https: bool,
    /// True if the user of the node and root need a token, too.
    pub(crate) needs_token: bool,
    /// True if the server is open to everyone who reaches it.
    pub(crate) is_insecure: bool,
}

/// The hosts in the settings of a node. Its certificate is valid for them.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostNames {
    /// Addresses with ports.
    pub(crate) addresses: Vec<String>,
    /// Names and IP addresses that are only for the certificate.
    pub(crate) further: Vec<String>,
}

/// The protection of a listener.
pub(crate) struct Protection {
    pub(crate) https: Option<Arc<HttpsServer>>,
    pub(crate) admission: ClientAdmission,
}

impl HttpSettings {
    /// Returns settings that add neither HTTPS nor tokens.
    pub(crate) fn new(listener: TcpListener) -> Self {
        let (socket, default_socket, hosts) = (None, default_socket(None), HostNames::default());
        Self { listener, socket, default_socket, hosts, is_https: false, needs_token: false, is_insecure: false }
    }

    /// Returns true if the port speaks HTTPS.
    pub(crate) fn is_encrypted(&self) -> bool {
        let is_loopback = self.listener.local_addr().is_ok_and(|address| address.ip().is_loopback());
        self.is_https || !(is_loopback || self.is_insecure)
    }

    /// Returns true if even the user of the node needs credentials for the port.
    pub(crate) fn is_protected(&self) -> bool {
        self.needs_token || self.is_encrypted()
    }

    /// Returns the path of the Unix socket, if the node has one.
    pub(crate) fn socket_path(&self) -> Option<&Path> {
        self.socket.as_deref().or(self.is_protected().then_some(self.default_socket.as_path()))
    }

    /// Returns the address at which commands on this machine reach the server, in the format that `tenure --node`
    /// accepts.
    pub(crate) fn reached_at(&self) -> Option<OsString> {
        let Some(socket) = self.socket_path() else { return Some(self.listener.local_addr().ok()?.to_string().into()) };
        let mut address = OsString::from(UNIX);
        address.push(std::path::absolute(socket).ok()?);
        Some(address)
    }

    /// Returns the protection of the server. Without a secret, a node has no certificate.
    pub(crate) fn protection(
        &self,
        listen: IpAddr,
        node: &Arc<dyn NodeAccess>,
        keyring: Option<Arc<Keyring>>,
    ) -> Result<Protection, Diagnostic> {
        let https = match &keyring {
            _ if !self.is_encrypted() => None,
            Some(keyring) => {
                let names = names(node.identity(), listen, &self.hosts);
                Some(Arc::new(HttpsServer::new(keyring.clone(), names)))
            }
            None => return Err(no_certificate()),
        };
        let exempt = Exempt::at(listen, self.needs_token, self.is_insecure);
        Ok(Protection {
            https,
            admission: ClientAdmission { tokens: Arc::new(KnownTokens::new(node.clone(), keyring)), exempt },
        })
    }
}

impl HttpState {
    /// Returns an error if other machines could read the response. `secret` names the content that they must not see.
    pub(crate) fn may_answer_with_a(&self, secret: &str) -> Result<(), Diagnostic> {
        if self.is_private {
            return Ok(());
        }
        Err(Diagnostic::new(Code::Foreign, "this HTTP server can be reached from outside the machine")
            .cause(format!("a {secret} would be sent without encryption"))
            .hint("use a node that serves HTTP at a loopback address, or that speaks HTTPS"))
    }
}

/// Returns a path for the Unix socket of a node: in its data directory if that is possible, or else among the temporary
/// files.
pub(crate) fn default_socket(data: Option<&Path>) -> PathBuf {
    // The path becomes an entry of `TENURE_NODES`, which is a list.
    let is_usable = |path: &str| path.len() <= SOCKET_PATH_MAX && parse::list(path).eq([path]);
    let name = format!("tenure-{:016x}.sock", rand::random::<u64>());
    let paths = [data.map(|data| data.join("http.sock")), Some(std::env::temp_dir().join(&name))];
    let mut paths = paths.into_iter().filter_map(|path| std::path::absolute(path?).ok());
    paths.find(|path| path.to_str().is_some_and(is_usable)).unwrap_or_else(|| Path::new("/tmp").join(name))
}

/// Binds the port. A node with a secret or with `insecure` may serve other machines.
pub(crate) fn bind(address: SocketAddr, may_serve_other_machines: bool) -> Result<TcpListener, Diagnostic> {
    if !may_serve_other_machines && !address.ip().is_loopback() {
        return Err(Diagnostic::new(
            Code::Config,
            format!("the http address {address} can be reached from outside this machine"),
        )
        .cause("without a secret, HTTP has no encryption")
        .hint(
            "use a loopback address; or create a secret with `tenure secret new > FILE`, and name the file with --secret; \
             or add --insecure if you trust the network",
        ));
    }
    tenure_sdk::os::ports::listen(address).map_err(|error| match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            Diagnostic::new(Code::PortInUse, format!("cannot serve HTTP at {address}: the address is in use"))
                .hint("check with `tenure status` if a node runs there, or choose another address with --http")
        }
        std::io::ErrorKind::AddrNotAvailable => {
            Diagnostic::new(Code::Config, format!("cannot serve HTTP at {address}: {error}"))
                .hint("set --http to an address of this machine: `ip address` lists them")
        }
        _ => Diagnostic::new(Code::Config, format!("cannot serve HTTP at {address}: {error}")),
    })
}

/// Returns the error for HTTPS without a secret.
pub(crate) fn no_certificate() -> Diagnostic {
    Diagnostic::new(Code::Config, "HTTPS needs a certificate, which a node without a secret does not have")
        .hint("create a secret with `tenure secret new > FILE`, and name the file with --secret")
}

/// Returns the host names and IP addresses at which clients may reach the node.
pub(crate) fn names(
    identity: &NodeIdentity,
    listen: IpAddr,
    HostNames { addresses, further }: &HostNames,
) -> Vec<String> {
    // The addresses include the join list, which contains the name of this node if it has one. The names of the other
    // nodes do no harm: each of them could issue this certificate, too.
    let mut names: BTreeSet<String> = addresses.iter().map(|address| address::host(address).to_owned()).collect();
    names.extend(further.iter().cloned());
    names.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    if let Some(hostname) = tenure_platform::host_name() {
        names.extend(hostname_in_peer_domains(&hostname, addresses));
        names.insert(hostname);
    }
    let mut ips: BTreeSet<IpAddr> =
        [Some(identity.link), identity.http].into_iter().flatten().map(|at| at.ip()).collect();
    ips.insert(listen);
    if listen.is_unspecified() {
        ips.extend(interfaces().take(INTERFACES_MAX));
    }
    names.extend(ips.iter().map(ToString::to_string));
    names.into_iter().filter(|name| !name.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())).collect()
}

/// Returns the name of this machine in the domains of the other nodes. A node that was added later is not in the join
/// list, for example `tenure-3.tenure` in Kubernetes.
fn hostname_in_peer_domains<'a>(hostname: &'a str, addresses: &'a [String]) -> impl Iterator<Item = String> + 'a {
    let hosts = addresses.iter().map(|address| address::host(address)).filter(|host| host.parse::<IpAddr>().is_err());
    let is_short = !hostname.is_empty() && !hostname.contains('.');
    let domains = hosts.filter_map(|host| host.split_once('.')).filter(move |_| is_short);
    domains.map(move |(_, domain)| format!("{hostname}.{domain}"))
}

/// Returns the IP addresses of this machine.
fn interfaces() -> impl Iterator<Item = IpAddr> {
    let warn =
        |error: &_| tracing::warn!(%error, "cannot list the addresses of this machine, so its certificate lacks them");
    getifaddrs().inspect_err(warn).into_iter().flatten().filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
    })
}

/// Maximum length of the path of a Unix socket, in bytes.
const SOCKET_PATH_MAX: usize = 107;

/// Maximum number of addresses of this machine in the certificate.
const INTERFACES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_certificate_has_all_names_of_the_node() {
        let identity = NodeIdentity {
            node: tenure_protocol::NodeId(1),
            incarnation: tenure_protocol::Incarnation(1),
            cluster: "photos".into(),
            name: "n1".into(),
            link: "10.0.0.1:7400".parse().unwrap(),
            http: Some("192.0.2.1:7480".parse().unwrap()),
            kinds: BTreeSet::new(),
            is_ephemeral: true,
            never_votes: false,
            is_observer: false,
        };
        let addresses = ["n1.example:7400", "[2001:db8::7]:7400", "0.0.0.0:7480"].map(str::to_owned);
        let hosts = HostNames { addresses: addresses.into(), further: vec!["tenure.prod.svc".into()] };
        let names = names(&identity, "0.0.0.0".parse().unwrap(), &hosts);
        for name in ["n1.example", "tenure.prod.svc", "2001:db8::7", "10.0.0.1", "192.0.2.1", "localhost", "127.0.0.1"]
        {
            assert!(names.iter().any(|known| known == name), "{name}: {names:?}");
        }
        assert!(!names.iter().any(|name| name == "0.0.0.0"), "{names:?}");
    }

    #[test]
    fn the_certificate_of_a_later_node_has_its_name_in_the_domain_of_the_others() {
        let addresses = ["10.0.0.7:7400", "tenure-0.tenure:7400", "[::1]:7400", "n1:7400"].map(str::to_owned);
        assert_eq!(hostname_in_peer_domains("tenure-3", &addresses).collect::<Vec<_>>(), ["tenure-3.tenure"]);
        assert_eq!(hostname_in_peer_domains("n3.example", &addresses).count(), 0, "it has a domain");
    }

    #[test]
    fn commands_reach_a_protected_node_at_a_socket_and_an_open_one_at_its_port() {
        let open = || HttpSettings::new(TcpListener::bind("127.0.0.1:0").unwrap());
        let has_socket = |settings: HttpSettings| settings.reached_at().unwrap().to_str().unwrap().starts_with(UNIX);
        assert!(!has_socket(open()));
        assert!(has_socket(HttpSettings { is_https: true, ..open() }));
        assert!(has_socket(HttpSettings { needs_token: true, ..open() }));
    }

    #[test]
    fn the_socket_is_in_the_data_folder_if_that_gives_a_usable_address() {
        assert_eq!(default_socket(Some(Path::new("/var/lib/tenure"))), Path::new("/var/lib/tenure/http.sock"));
        for folder in ["/a,b", "/a b", &"/long".repeat(20)] {
            assert!(!default_socket(Some(Path::new(folder))).starts_with(folder), "{folder}");
        }
        assert_ne!(default_socket(None), default_socket(None));
    }
}
