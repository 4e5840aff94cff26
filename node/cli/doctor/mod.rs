//! `tenure doctor`: checks this machine before a node starts, and a running cluster. Each finding has its remedy.
//!
//! Each subject has a module. It measures, and a function without effects judges the measured values.
//!
//! # Invariants
//!
//! * The checks run side by side, and each has a time limit. One that hangs does not delay the report of the others.
//! * Nothing stays changed. The address of a node is bound for a moment, and a temporary file is written in its folder.
//! * Only addresses that the user or the cluster names are asked.

mod certificates;
mod clock;
mod cluster;
mod disk;
mod finding;
mod folder;
mod limits;
mod nodes;
mod peers;
mod ports;

use std::path::PathBuf;
use std::time::Duration;

use security::{Files, TlsFiles};
use tenure::diagnostic::{Code, Diagnostic};
use tenure::http::client::{Cluster, DEFAULT_NODE};
use tokio::time::timeout;

use crate::contexts;
use crate::exit::Exit;
use crate::frame::Frame;

pub(super) use nodes::{address, epoch_age_s};

use cluster::Seen;
use disk::Disk;
use finding::{Finding, Level, Report};
use folder::Folder;
use ports::Ports;

/// Flags of `doctor`.
///
/// Those that describe a node have the names that they have in `tenure node`, because the configuration file sets them, too
/// (see [`config`](crate::config)).
#[derive(Debug, clap::Args)]
#[command(after_help = NOTES)]
pub(super) struct Args {
    /// Configuration file of the node on this machine, in place of the flags below
    #[arg(long, env = "TENURE_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Data folder of the node on this machine [default: tenure-data]
    #[arg(long, env = "TENURE_DATA", value_name = "FOLDER")]
    data: Option<PathBuf>,
    /// Address at which the node on this machine listens for other nodes [default: 127.0.0.1:7400]
    #[arg(long, env = "TENURE_LISTEN", value_name = "ADDR")]
    listen: Option<String>,
    /// Address at which other nodes reach it [default: that of --listen]
    #[arg(long, env = "TENURE_ADVERTISE", value_name = "ADDR")]
    advertise: Option<String>,
    /// Address at which the node on this machine serves HTTP [default: 127.0.0.1:7480]
    #[arg(long, env = "TENURE_HTTP", value_name = "ADDR")]
    http: Option<String>,
    /// Addresses of the first nodes
    #[arg(long, env = "TENURE_JOIN", value_delimiter = ',', value_name = "ADDR,ADDR,…")]
    join: Vec<String>,
    /// File with the secret of the cluster
    #[arg(long, env = "TENURE_SECRET_FILE", value_name = "FILE")]
    secret: Option<PathBuf>,
    /// Certificate of the node, if it is from an authority of your own
    #[arg(
        long,
        env = "TENURE_TLS_CERT",
        value_name = "FILE",
        requires = "secret",
        requires = "tls_key",
        requires = "tls_ca"
    )]
    tls_cert: Option<PathBuf>,
    /// Private key of --tls-cert
    #[arg(long, env = "TENURE_TLS_KEY", value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Authority for --tls-cert
    #[arg(long, env = "TENURE_TLS_CA", value_name = "FILE", requires = "tls_cert")]
    tls_ca: Option<PathBuf>,
    /// Also print what is in order
    #[arg(short, long)]
    verbose: bool,
}

const NOTES: &str = "\
Before a start, with the flags of the node:

    tenure doctor --data /var/lib/tenure --listen 10.0.0.1:7400 --join 10.0.0.1:7400,10.0.0.2:7400
    tenure doctor --config /etc/tenure/tenure.toml

A running cluster, from any machine that reaches a node:

    tenure doctor --node 10.0.0.1:7480

With --node and no other flag, this machine is not checked. The exit code is 1 if there is a fault.";

impl Args {
    /// Returns true if a flag or the environment describes the node on this machine.
    fn names_machine(&self) -> bool {
        let has_address = self.listen.is_some() || self.http.is_some() || !self.join.is_empty();
        has_address || self.config.is_some() || self.data.is_some()
    }

    /// Returns the files with the secret and the certificate, if the node encrypts.
    fn files(&self) -> Option<Files> {
        let tls = self.tls_cert.clone().zip(self.tls_key.clone()).zip(self.tls_ca.clone());
        let tls = tls.map(|((certificate, key), authority)| TlsFiles { certificate, key, authority });
        Some(Files { secret: self.secret.clone()?, tls })
    }
}

pub(super) async fn run(args: Args, frame: &Frame) -> Result<Exit, Diagnostic> {
    let limit = frame.timeout.unwrap_or(LIMIT);
    // A check asks up to three questions, one after the other.
    let client = frame.cluster()?.timeout(limit / 3);
    let is_here = !frame.names_nodes() || args.names_machine();
    let machine = async { if is_here { Some(Machine::measure(&args, &client, limit).await) } else { None } };
    let (seen, machine) = tokio::join!(timeout(limit, Seen::ask(&client)), machine);
    let seen = seen.unwrap_or_else(|_| Err(Diagnostic::new(Code::Deadline, format!("no answer within {limit:?}"))));
    let mut findings = Vec::new();
    let mut checked = Vec::new();
    if let Some(machine) = machine {
        let quota = seen.as_ref().ok().and_then(|seen| seen.quota.as_ref()).map(|quota| quota.quota_bytes);
        findings.extend(machine.judge(quota.unwrap_or(tenure::Quota::default().0)));
        checked.push("this machine".to_owned());
    }
    match seen {
        Ok(seen) => {
            checked.push(seen.name());
            findings.extend(seen.judge(is_here));
        }
        Err(error) => findings.push(unreached(&error, &client, is_expected(frame))),
    }
    let checked = if checked.is_empty() { "no node".to_owned() } else { checked.join(" and ") };
    let report = Report::new(checked, findings, args.verbose);
    report.show(&frame.output);
    Ok(if report.has_faults() { Exit::FAILED } else { Exit::OK })
}

/// Returns true if the user has named nodes or saved them in a context, so that one should answer.
fn is_expected(frame: &Frame) -> bool {
    let has_context = || matches!(contexts::find(frame.credentials.context.as_deref()), Ok(Some(_)));
    frame.names_nodes() || std::env::var_os("TENURE_NODES").is_some_and(|nodes| !nodes.is_empty()) || has_context()
}

/// Returns the finding about a cluster that does not answer. Before the first start, there is none.
fn unreached(error: &Diagnostic, client: &Cluster, is_expected: bool) -> Finding {
    let is_protected = error.code == Code::Unauthorized || error.message.contains(peers::HTTPS_PORT);
    let level = match error.code {
        _ if is_expected => Level::Fault,
        Code::Unreachable => Level::Ok,
        // A node runs here, and this user has no credentials for it.
        _ if is_protected => Level::Note,
        _ => Level::Fault,
    };
    let finding = Finding::new(level, "cluster", client.nodes().join(", "), &error.message).should_be("a node");
    finding.remedy(error.hint.as_deref().unwrap_or("see the log of the node"))
}

/// The measured values of this machine. A value is missing if its check took too long.
struct Machine {
    /// True if the data folder was named or exists.
    has_folder: bool,
    folder: Option<Folder>,
    disk: Option<Disk>,
    ports: Option<Ports>,
    peers: Option<Vec<Finding>>,
    /// The findings about the secret and the certificate. Empty if the node has none.
    certificates: Option<Vec<Finding>>,
}

impl Machine {
    async fn measure(args: &Args, client: &Cluster, limit: Duration) -> Self {
        let data = args.data.clone().unwrap_or_else(|| "tenure-data".into());
        let listen = args.listen.as_deref().unwrap_or("127.0.0.1:7400");
        let http = args.http.as_deref().unwrap_or(DEFAULT_NODE);
        let (is_named, place) = (args.data.is_some(), data.clone());
        // A file system that hangs blocks these threads, but not the others.
        let folder = tokio::task::spawn_blocking(move || Folder::read(&place));
        let disk = tokio::task::spawn_blocking(move || Disk::measure(&data));
        let files = args.files();
        let certificates = tokio::task::spawn_blocking(|| files.map_or_else(Vec::new, certificates::check));
        let own: Vec<&str> = std::iter::once(listen).chain(args.advertise.as_deref()).collect();
        let (folder, disk, ports, peers, certificates) = tokio::join!(
            timeout(limit, folder),
            timeout(limit, disk),
            timeout(limit, ports::check(listen, http, client)),
            timeout(limit, peers::check(&args.join, &own, client)),
            timeout(limit, certificates),
        );
        let folder = folder.ok().and_then(Result::ok);
        Self {
            has_folder: is_named || folder.as_ref().is_none_or(Folder::exists),
            folder,
            disk: disk.ok().and_then(Result::ok),
            ports: ports.ok(),
            peers: peers.ok(),
            certificates: certificates.ok().and_then(Result::ok),
        }
    }

    /// Judges the values. `quota` is the quota of the cluster in bytes.
    fn judge(self, quota: u64) -> Vec<Finding> {
        let has_node = self.ports.as_ref().is_some_and(|ports| ports.has_node);
        let late = |check, what: &str, remedy: &str| {
            vec![Finding::new(Level::Fault, check, what, "no result in time").should_be("known").remedy(remedy)]
        };
        let hangs = "check that the disk is mounted, and that it works";
        let names = "check the name servers in /etc/resolv.conf";
        let mut findings = limits::check(quota);
        findings.extend(self.ports.map_or_else(|| late("listen-tcp", "addresses", names), |ports| ports.findings));
        findings.extend(self.peers.unwrap_or_else(|| late("join", "addresses in --join", names)));
        findings.extend(self.certificates.unwrap_or_else(|| late("secret", "secret and certificates", hangs)));
        // The folder of a node that runs already may be anywhere.
        if self.has_folder || !has_node {
            let folder = self.folder.map(|folder| folder.judge(has_node));
            let disk = self.disk.map(|disk| disk.judge(quota));
            findings.extend(folder.unwrap_or_else(|| late("data", "data folder", hangs)));
            findings.extend(disk.unwrap_or_else(|| late("writes", "disk of the data folder", hangs)));
        }
        findings
    }
}

/// Time limit for each check.
const LIMIT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_must_answer_only_if_it_was_named() {
        let client = Cluster::new(["127.0.0.1:1".to_owned()]);
        let error = Diagnostic::new(Code::Unreachable, "no node was reached");
        let level = |error: &Diagnostic, is_expected| unreached(error, &client, is_expected).level;
        assert_eq!([level(&error, false), level(&error, true)], [Level::Ok, Level::Fault]);
        let frozen = Diagnostic::new(Code::Deadline, "no answer in time");
        assert_eq!(level(&frozen, false), Level::Fault, "a program listens there");
        for protected in [
            Diagnostic::new(Code::Unauthorized, "a token is needed"),
            Diagnostic::new(Code::Usage, "this address speaks only HTTPS"),
        ] {
            assert_eq!([level(&protected, false), level(&protected, true)], [Level::Note, Level::Fault]);
        }
    }

    #[test]
    fn a_check_that_hangs_is_a_fault_and_the_others_are_reported() {
        let machine = Machine {
            has_folder: true,
            folder: None,
            disk: None,
            ports: None,
            peers: Some(Vec::new()),
            certificates: None,
        };
        let findings = machine.judge(0);
        assert_eq!(findings.iter().filter(|finding| finding.level == Level::Fault).count(), 4, "{findings:?}");
        assert!(findings.iter().any(|finding| finding.check == "open-files"));
    }
}
