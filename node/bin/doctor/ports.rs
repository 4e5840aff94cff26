//! The addresses at which a node of this machine listens: one for links (TCP) and gossip (UDP), and one for HTTP.
//!
//! Each address is bound for a moment. If it is in use, the program behind it is asked if it is a Tenure node.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};

use tenure_api::client::Cluster;
use tenure_api::cluster::status;
use tenure_api::types::Members;
use tokio::net::lookup_host;

use super::finding::{Finding, FindingLevel};
use super::peers::{PeerProgram, identify};

/// The findings about the addresses.
#[derive(Debug)]
pub(super) struct Ports {
    pub(super) findings: Vec<Finding>,
    /// True if a Tenure node listens for links at the address.
    pub(super) has_node: bool,
}

/// The result of an attempt to listen at an address.
#[derive(Clone, Debug, PartialEq, Eq)]
enum PortStatus {
    Free,
    /// This Tenure node listens there.
    Node(String),
    /// Another program listens there.
    Taken,
    /// The system refuses the address.
    Refused(io::ErrorKind, String),
}

/// Checks the addresses of `--listen` and `--http`. `client` has the time limit for requests to other programs.
pub(super) async fn check(listen: &str, http: &str, client: &Cluster) -> Ports {
    let (link, gossip) = match resolved(listen).await {
        Ok(address) => (bound(TcpListener::bind(address)), Some(bound(UdpSocket::bind(address)))),
        Err(error) => (refused(&error), None),
    };
    let http_status = match resolved(http).await {
        Ok(address) => bound(TcpListener::bind(address)),
        Err(error) => refused(&error),
    };
    // Each request may take as long as `client` waits, so they run concurrently.
    let (http_node, has_node, serves_http) = tokio::join!(
        async { if http_status == PortStatus::Taken { node(http, client).await } else { None } },
        async { link == PortStatus::Taken && identify(listen, client).await == PeerProgram::Node },
        async { http_status == PortStatus::Taken && identify(http, client).await == PeerProgram::Http },
    );
    let link = if has_node {
        let name = http_node.as_ref().and_then(|node| node.name_of(listen));
        PortStatus::Node(name.unwrap_or_else(|| "a node".to_owned()))
    } else {
        link
    };
    let http_status = match http_node {
        Some(node) => PortStatus::Node(node.name),
        // The program serves HTTP, but gave no status. It wants a token or HTTPS, and this command has no credentials
        // for it.
        None if serves_http => PortStatus::Node("a node".to_owned()),
        None => http_status,
    };
    let mut findings = vec![judge("listen-tcp", &format!("{listen} (TCP)"), "--listen", &link)];
    // If a node runs here, the finding about its TCP port says so. Its UDP and HTTP ports would only repeat that.
    if let Some(gossip) = gossip.filter(|_| !has_node) {
        findings.push(judge("listen-udp", &format!("{listen} (UDP)"), "--listen", &gossip));
    }
    if !has_node || !matches!(http_status, PortStatus::Node(_)) {
        findings.push(judge("http", &format!("{http} (HTTP)"), "--http", &http_status));
    }
    Ports { findings, has_node }
}

impl Ports {
    /// Checks the address of `--zookeeper`, unless a node runs here and may listen there.
    pub(super) async fn add_zookeeper(&mut self, address: &str) {
        if !self.has_node {
            let port = resolved(address).await.map_or_else(|error| refused(&error), |at| bound(TcpListener::bind(at)));
            self.findings.push(judge("zookeeper", &format!("{address} (ZooKeeper)"), "--zookeeper", &port));
        }
    }
}

/// Returns the first address of `host:port`, which is the one that a node uses.
async fn resolved(text: &str) -> io::Result<SocketAddr> {
    let found = lookup_host(text).await?.next();
    found.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve to an address"))
}

/// Converts the result of an attempt to listen, and closes the socket.
fn bound<T>(socket: io::Result<T>) -> PortStatus {
    match socket {
        Ok(_) => PortStatus::Free,
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => PortStatus::Taken,
        Err(error) => refused(&error),
    }
}

fn refused(error: &io::Error) -> PortStatus {
    PortStatus::Refused(error.kind(), error.to_string())
}

/// A node that responds over HTTP.
struct RespondingNode {
    name: String,
    cluster: String,
    members: Members,
}

impl RespondingNode {
    /// Returns the name of the node that has this address for links.
    fn name_of(&self, listen: &str) -> Option<String> {
        let member = self.members.members.iter().find(|member| member.link.as_deref() == Some(listen))?;
        Some(format!("node {} of cluster {}", member.label, self.cluster))
    }
}

/// Returns the node that serves HTTP at this address, if there is one.
async fn node(http: &str, client: &Cluster) -> Option<RespondingNode> {
    let status = client.send_to(http, status::STATUS.at(())).await.ok()?.answer().ok()?;
    // Any JSON object is a status, because all of its fields may be missing.
    if status.node.is_empty() {
        return None;
    }
    let members = client.send_to(http, status::MEMBERS.at(())).await.ok();
    let members = members.and_then(|members| members.answer().ok()).unwrap_or_default();
    let name = format!("node {} of cluster {}", status.label, status.cluster);
    Some(RespondingNode { name, cluster: status.cluster, members })
}

fn judge(check: &'static str, what: &str, flag: &str, port: &PortStatus) -> Finding {
    let another = format!("choose another address with {flag}");
    let (level, value, remedy) = match port {
        PortStatus::Free => (FindingLevel::Ok, "free".to_owned(), String::new()),
        PortStatus::Node(name) => {
            (FindingLevel::Note, format!("{name} runs here already"), format!("to start another node here, {another}"))
        }
        PortStatus::Taken => {
            let find = "`ss -lnptu` shows the program that uses it";
            (FindingLevel::Fault, "in use by another program".to_owned(), format!("{another}; {find}"))
        }
        PortStatus::Refused(kind, error) => {
            let remedy = match kind {
                io::ErrorKind::AddrNotAvailable if flag != "--listen" => {
                    "use an address of this machine: `ip address` lists them".to_owned()
                }
                io::ErrorKind::AddrNotAvailable => "use an address of this machine: `ip address` lists them; if other \
                     nodes reach it at a different address, set that address with --advertise"
                    .to_owned(),
                io::ErrorKind::PermissionDenied => "use a port of 1024 or higher".to_owned(),
                _ => format!("correct the address after {flag} (HOST:PORT), or add the name to DNS or /etc/hosts"),
            };
            (FindingLevel::Fault, error.clone(), remedy)
        }
    };
    Finding::new(level, check, what, value).should_be("free").remedy(remedy)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_node_that_runs_already_is_no_fault() {
        let level = |port| judge("http", "127.0.0.1:1", "--http", &port).level;
        assert_eq!(level(PortStatus::Free), FindingLevel::Ok);
        assert_eq!(level(PortStatus::Node("node n1".into())), FindingLevel::Note);
        assert_eq!(level(PortStatus::Taken), FindingLevel::Fault);
        assert_eq!(level(PortStatus::Refused(io::ErrorKind::AddrNotAvailable, "no".into())), FindingLevel::Fault);
    }

    #[tokio::test]
    async fn another_program_is_told_from_a_free_port() {
        // This program closes each connection without a response.
        let other = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let taken = other.local_addr().unwrap().to_string();
        let served = tokio::spawn(async move { while other.accept().await.is_ok() {} });
        let client = Cluster::new([taken.clone()]).timeout(Duration::from_secs(5));
        let ports = check(&taken, "127.0.0.1:0", &client).await;
        let levels: Vec<_> = ports.findings.iter().map(|finding| (finding.check, finding.level)).collect();
        assert_eq!(
            levels,
            [("listen-tcp", FindingLevel::Fault), ("listen-udp", FindingLevel::Ok), ("http", FindingLevel::Ok)]
        );
        assert!(!ports.has_node);
        let wrong = check("nonsense", "127.0.0.1:0", &client).await;
        assert_eq!(wrong.findings[0].level, FindingLevel::Fault);
        served.abort();
    }
}
