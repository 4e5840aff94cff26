//! The check of the join list in `tenure doctor`. It resolves each address, connects to it, and finds out which program
//! responds. For example, it reports an entry that names a node's HTTP port instead of its port for links.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use tenure_api::client::Cluster;
use tenure_api::cluster::monitoring;
use tenure_api::diagnostic::ErrorReason;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::finding::{Finding, FindingLevel};

/// The program behind an address of the join list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PeerProgram {
    /// A Tenure node, on its port for links.
    Node,
    /// A Tenure node, on its port for HTTP.
    Http,
    /// A program that accepts connections, but was not recognised as a Tenure node.
    Unknown,
    /// The address belongs to the node that is being checked, which has not been started yet.
    Own,
    /// Nothing accepts connections, for this reason.
    Unreachable(io::ErrorKind, String),
    /// The name has no address, for this reason.
    Unresolved(String),
}

/// Checks a join list. `own` has the addresses of the node that is being checked. `client` has the time limit for each
/// address.
pub(super) async fn check(join: &[String], own: &[&str], client: &Cluster) -> Vec<Finding> {
    let own = join_all(own.iter().map(lookup_host)).await;
    let own: Vec<SocketAddr> = own.into_iter().flatten().flatten().collect();
    let own = &own;
    let judged = join.iter().take(JOIN_MAX).map(|address| async move {
        let peer = timeout(client.call_timeout(), find(address, own, client)).await;
        judge(address, &peer.unwrap_or_else(|_| PeerProgram::Unresolved("the name was not found in time".to_owned())))
    });
    let mut findings = join_all(judged).await;
    if join.len() > JOIN_MAX {
        let long = Finding::new(FindingLevel::Fault, "join", "addresses in --join", join.len().to_string());
        findings.push(long.should_be(format!("at most {JOIN_MAX}")).remedy("list only the initial nodes"));
    }
    findings
}

async fn find(address: &str, own: &[SocketAddr], client: &Cluster) -> PeerProgram {
    let found: Vec<SocketAddr> = match lookup_host(address).await {
        Ok(found) => found.collect(),
        Err(error) => return PeerProgram::Unresolved(error.to_string()),
    };
    if found.is_empty() {
        return PeerProgram::Unresolved("the host name does not resolve to an address".to_owned());
    }
    match timeout(CONNECT_MAX, TcpStream::connect(&found[..])).await {
        Ok(Ok(_)) => identify(address, client).await,
        _ if found.iter().any(|address| own.contains(address)) => PeerProgram::Own,
        Ok(Err(error)) => PeerProgram::Unreachable(error.kind(), error.to_string()),
        Err(_) => PeerProgram::Unreachable(io::ErrorKind::TimedOut, format!("no answer within {CONNECT_MAX:?}")),
    }
}

/// Returns the kind of program that accepts connections at an address. `client` has the time limit.
///
/// A node responds to plain HTTP on both of its ports, even if it encrypts. The request has no token, because any
/// program may listen there.
pub(super) async fn identify(address: &str, client: &Cluster) -> PeerProgram {
    let client = Cluster::new([address.to_owned()]).timeout(client.call_timeout());
    match client.send_to(address, monitoring::OVERVIEW.at(())).await {
        Ok(reply) if reply.body.starts_with(b"This is Tenure") => PeerProgram::Http,
        Err(error) if error.reason == Some(ErrorReason::LinkPort) => PeerProgram::Node,
        Err(error) if error.is_protected() => PeerProgram::Http,
        _ => PeerProgram::Unknown,
    }
}

fn judge(address: &str, peer: &PeerProgram) -> Finding {
    let port = address.rsplit_once(':').map_or("", |(_, port)| port);
    let (level, value, remedy) = match peer {
        PeerProgram::Node => (FindingLevel::Ok, "a node answers".to_owned(), String::new()),
        PeerProgram::Unknown => (FindingLevel::Ok, "accepts connections".to_owned(), String::new()),
        PeerProgram::Own => (FindingLevel::Ok, "the address of this node".to_owned(), String::new()),
        PeerProgram::Http => {
            let remedy = "use the address of that node's --listen, by default with port 7400".to_owned();
            (FindingLevel::Fault, "the HTTP address of a node".to_owned(), remedy)
        }
        PeerProgram::Unreachable(io::ErrorKind::ConnectionRefused, error) => {
            (FindingLevel::Note, error.clone(), "start the node there".to_owned())
        }
        PeerProgram::Unreachable(_, error) => {
            let remedy = format!("check that the machine is up, and that firewalls allow port {port} (TCP and UDP)");
            (FindingLevel::Warning, error.clone(), remedy)
        }
        PeerProgram::Unresolved(error) => {
            let remedy = "correct the address (HOST:PORT), or add the name to DNS or /etc/hosts".to_owned();
            (FindingLevel::Fault, error.clone(), remedy)
        }
    };
    Finding::new(level, "join", format!("{address} in --join"), value).should_be("a node that answers").remedy(remedy)
}

/// Maximum length of the join list of a node.
const JOIN_MAX: usize = 64;

/// Time limit for a connection. Within a data centre, it takes milliseconds.
const CONNECT_MAX: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_are_not_started_yet_are_no_fault() {
        let level = |peer| judge("a:7400", &peer).level;
        let unreachable = |kind| PeerProgram::Unreachable(kind, String::new());
        assert_eq!([PeerProgram::Node, PeerProgram::Own, PeerProgram::Unknown].map(level), [FindingLevel::Ok; 3]);
        assert_eq!(level(unreachable(io::ErrorKind::ConnectionRefused)), FindingLevel::Note);
        assert_eq!(level(unreachable(io::ErrorKind::TimedOut)), FindingLevel::Warning);
        assert_eq!([PeerProgram::Http, PeerProgram::Unresolved(String::new())].map(level), [FindingLevel::Fault; 2]);
    }

    #[tokio::test]
    async fn a_list_names_each_address_that_cannot_work() {
        // Bound, so that no other process can listen on this port, but not listening.
        let sockets = [(); 2].map(|()| {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
            socket
        });
        let [own, other] = sockets.each_ref().map(|socket| socket.local_addr().unwrap().to_string());
        let client = Cluster::new([own.clone()]).timeout(Duration::from_secs(5));
        let findings = check(&[own.clone(), other, "no port".into()], &[&own], &client).await;
        let levels: Vec<FindingLevel> = findings.iter().map(|finding| finding.level).collect();
        assert_eq!(levels, [FindingLevel::Ok, FindingLevel::Note, FindingLevel::Fault]);
        let long: Vec<String> = (0..65).map(|_| "no port".to_owned()).collect();
        let long = check(&long, &[&own], &client).await;
        assert_eq!((long.len(), long[64].value.as_str()), (65, "65"));
    }
}
