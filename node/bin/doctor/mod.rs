//! `tenure doctor`: checks this machine before a node starts, and a running cluster. Each finding has its remedy.
//!
//! It makes two independent examinations: `MachineMeasurements` covers this machine, and `ClusterResponses` the
//! cluster. Their findings are printed in one report.
//!
//! The command takes the flags of `tenure node` (`StartArgs`), which describe the node that would run here. `Sources`
//! tells which of these settings the user has given, as opposed to defaults.
//!
//! Each subject, such as the disk or the ports, has a module. The module first measures, and a function without side
//! effects then judges the measured values.
//!
//! # Invariants
//!
//! * The checks run concurrently, and each has a time limit. One that hangs does not delay the report of the others.
//! * Nothing stays changed. The address of a node is bound for a moment, and a temporary file is written in its
//!   directory.
//! * Only addresses that the user or the cluster names are asked.

mod certificates;
mod cluster;
mod data_directory;
mod disk;
mod finding;
mod limits;
mod nodes;
mod peers;
mod ports;
mod settings;

use std::time::Duration;

use cluster::ClusterResponses;
use data_directory::DirectoryState;
use disk::DiskMeasurements;
use finding::{DoctorReport, Finding, FindingLevel};
use ports::Ports;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::shell::contexts;
use tenure_cli::shell::exit::Exit;
use tenure_cli::shell::frame::CommandFrame;
use tenure_protocol::profile::Profile;
use tenure_security::{KeyringFiles, TlsFiles};
use tokio::time::timeout;

use crate::node::StartArgs;
use crate::sources::{SettingSource, Sources};

/// Flags of `doctor`.
#[derive(Debug, clap::Args)]
#[command(after_help = NOTES)]
pub(crate) struct Args {
    #[command(flatten)]
    node: StartArgs,
    /// Also print the checks that passed
    #[arg(short, long)]
    verbose: bool,
}

const NOTES: &str =
    "If --node is the only flag, only the cluster is checked. The exit code is 1 if a check finds a fault.";

impl Args {
    /// Returns true if a flag or the environment describes the node on this machine.
    fn describes_local_node(&self, sources: &Sources) -> bool {
        // Any flag counts, but only some environment variables do: clients set variables, too, such as the cluster's
        // name.
        let has_flag = sources.given.values().any(|(source, _)| matches!(source, SettingSource::Flag));
        has_flag || self.node.config.is_some() || ["listen", "http", "join", "data"].iter().any(|key| sources.has(key))
    }

    /// Returns the files with the secret and the certificate, if the node encrypts.
    fn files(&self) -> Option<KeyringFiles> {
        let tls = self.node.tls_cert.clone().zip(self.node.tls_key.clone()).zip(self.node.tls_ca.clone());
        let tls = tls.map(|((certificate, key), authority)| TlsFiles { certificate, key, authority });
        Some(KeyringFiles { secret: self.node.secret.clone()?, tls })
    }
}

pub(crate) async fn run(args: Args, sources: &Sources, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let time_limit = frame.timeout.unwrap_or(CHECK_TIMEOUT);
    // A check sends up to three requests, one after the other.
    let client = frame.cluster()?.timeout(time_limit / 3);
    // If the user has only named nodes with `--node`, this machine is just a client, and is not checked.
    let checks_this_machine = !frame.names_nodes() || args.describes_local_node(sources);
    let machine = async {
        if checks_this_machine {
            Some(MachineMeasurements::measure(&args, sources, &client, time_limit).await)
        } else {
            None
        }
    };
    let (responses, machine) = tokio::join!(timeout(time_limit, ClusterResponses::ask(&client)), machine);
    let responses =
        responses.unwrap_or_else(|_| Err(Diagnostic::new(Code::Deadline, format!("no answer within {time_limit:?}"))));
    let mut findings = Vec::new();
    let mut checked = Vec::new();
    if let Some(machine) = machine {
        let quota =
            responses.as_ref().ok().and_then(|responses| responses.quota.as_ref()).map(|quota| quota.quota_bytes);
        findings.extend(machine.judge(quota.unwrap_or(tenure::Quota::default().0), &args.node.profile.timers()));
        checked.push("this machine".to_owned());
    }
    match responses {
        Ok(responses) => {
            checked.push(responses.name());
            findings.extend(responses.judge(checks_this_machine));
        }
        Err(error) => findings.push(unreached(&error, &client, expects_cluster(frame))),
    }
    let checked = if checked.is_empty() { "no node".to_owned() } else { checked.join(" and ") };
    let report = DoctorReport::new(checked, findings, args.verbose);
    report.show(&frame.output);
    Ok(if report.has_faults() { Exit::FAILED } else { Exit::OK })
}

/// Returns true if the user has named nodes or saved them in a context, so that one should respond.
fn expects_cluster(frame: &CommandFrame) -> bool {
    let has_context = || matches!(contexts::find(frame.credentials.context.as_deref()), Ok(Some(_)));
    frame.names_nodes() || std::env::var_os("TENURE_NODES").is_some_and(|nodes| !nodes.is_empty()) || has_context()
}

/// Returns the finding about a cluster that does not respond. That is a fault if the user expects a cluster. Otherwise
/// it is normal that nothing listens, because the first node may not have started yet.
fn unreached(error: &Diagnostic, client: &Cluster, expects_cluster: bool) -> Finding {
    let level = match error.code {
        _ if expects_cluster => FindingLevel::Fault,
        Code::Unreachable => FindingLevel::Ok,
        // A node runs here, and this user has no credentials for it.
        _ if error.is_protected() => FindingLevel::Note,
        _ => FindingLevel::Fault,
    };
    let finding = Finding::new(level, "cluster", client.nodes().join(", "), &error.message).should_be("a node");
    finding.remedy(error.hint.as_deref().unwrap_or("see the log of the node"))
}

/// The measured values of this machine. A value is missing if its check took too long.
struct MachineMeasurements {
    /// The refusal or the warnings of a node with these settings.
    settings: Option<Result<Vec<Diagnostic>, Diagnostic>>,
    /// True if the user has named the cluster.
    is_cluster_named: bool,
    is_ephemeral: bool,
    /// True if the user has named the data directory, if it exists, or if it could not be examined in time.
    has_folder: bool,
    folder: Option<DirectoryState>,
    disk: Option<DiskMeasurements>,
    ports: Option<Ports>,
    peers: Option<Vec<Finding>>,
    /// The findings about the secret and the certificate. Empty if the node has none.
    certificates: Option<Vec<Finding>>,
}

impl MachineMeasurements {
    async fn measure(args: &Args, sources: &Sources, client: &Cluster, time_limit: Duration) -> Self {
        let node = &args.node;
        let (disk_path, folder_path) = (node.data.clone(), node.data.clone());
        let (start_args, start_sources) = (node.clone(), sources.clone());

        // `rehearse` runs the checks of a node's start without starting the node.
        let settings_job = tokio::task::spawn_blocking(move || start_args.rehearse(&start_sources));
        // A file system that hangs blocks these threads, but not the others.
        let folder_job = tokio::task::spawn_blocking(move || DirectoryState::read(&folder_path));
        let disk_job = tokio::task::spawn_blocking(move || DiskMeasurements::measure(&disk_path));
        let files = args.files();
        let certificates_job = tokio::task::spawn_blocking(|| files.map_or_else(Vec::new, certificates::check));

        // Wait for these threads, and check the network meanwhile.
        let own_addresses: Vec<&str> = std::iter::once(node.listen.as_str()).chain(node.advertise.as_deref()).collect();
        let (settings, folder, disk, ports, peers, certificates) = tokio::join!(
            timeout(time_limit, settings_job),
            timeout(time_limit, folder_job),
            timeout(time_limit, disk_job),
            timeout(time_limit, ports::check(&node.listen, &node.http, client)),
            timeout(time_limit, peers::check(&node.join, &own_addresses, client)),
            timeout(time_limit, certificates_job),
        );
        let mut ports = ports.ok();
        if let Some((ports, address)) = ports.as_mut().zip(node.port.zookeeper.as_deref()) {
            // If the name server hangs, the check of the settings reports that.
            let _ = timeout(time_limit, ports.add_zookeeper(address)).await;
        }

        // A check that has timed out or panicked becomes `None`.
        let folder = folder.ok().and_then(Result::ok);
        Self {
            settings: settings.ok().and_then(Result::ok),
            is_cluster_named: sources.has("cluster"),
            is_ephemeral: node.ephemeral,
            has_folder: sources.has("data") || folder.as_ref().is_none_or(DirectoryState::exists),
            folder,
            disk: disk.ok().and_then(Result::ok),
            ports,
            peers: peers.ok(),
            certificates: certificates.ok().and_then(Result::ok),
        }
    }

    /// Judges the values. `quota` is the quota of the cluster in bytes.
    fn judge(self, quota: u64, profile: &Profile) -> Vec<Finding> {
        let is_node_running = self.ports.as_ref().is_some_and(|ports| ports.has_node);
        let timed_out = |check, what: &str, remedy: &str| {
            vec![Finding::new(FindingLevel::Fault, check, what, "no result in time").should_be("known").remedy(remedy)]
        };
        let disk_remedy = "check that the disk is mounted, and that it works";
        let dns_remedy = "check the name servers in /etc/resolv.conf";

        let mut findings = limits::check(quota);
        findings.extend(
            self.ports.map_or_else(|| timed_out("listen-tcp", "addresses", dns_remedy), |ports| ports.findings),
        );
        findings.extend(self.peers.unwrap_or_else(|| timed_out("join", "addresses in --join", dns_remedy)));
        findings
            .extend(self.certificates.unwrap_or_else(|| timed_out("secret", "secret and certificates", disk_remedy)));

        // If a node is already running, and the default directory neither exists nor was named, that node's directory
        // is elsewhere. The default directory is then not judged.
        let is_directory_elsewhere = is_node_running && !self.has_folder;
        if !self.is_ephemeral && !is_directory_elsewhere {
            let folder = self.folder.map(|folder| folder.judge(is_node_running));
            let disk = self.disk.map(|disk| disk.judge(quota, profile));
            findings.extend(folder.unwrap_or_else(|| timed_out("data", "data folder", disk_remedy)));
            findings.extend(disk.unwrap_or_else(|| timed_out("writes", "disk of the data directory", disk_remedy)));
        }

        // A node that already runs here may belong to a cluster of any name. So the name in its data directory must
        // match only if the user has named a cluster.
        let may_have_other_name = is_node_running && !self.is_cluster_named;
        let settings = self.settings.map(|result| settings::judge(result, may_have_other_name, &findings));
        findings.extend(settings.unwrap_or_else(|| timed_out("settings", "settings", dns_remedy)));
        findings
    }
}

/// Time limit for each check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use tenure_api::diagnostic::ErrorReason;

    use super::*;

    #[test]
    fn a_cluster_must_answer_only_if_it_was_named() {
        let client = Cluster::new(["127.0.0.1:1".to_owned()]);
        let error = Diagnostic::new(Code::Unreachable, "no node was reached");
        let level = |error: &Diagnostic, expects_cluster| unreached(error, &client, expects_cluster).level;
        assert_eq!([level(&error, false), level(&error, true)], [FindingLevel::Ok, FindingLevel::Fault]);
        let frozen = Diagnostic::new(Code::Deadline, "no answer in time");
        assert_eq!(level(&frozen, false), FindingLevel::Fault, "a program listens there");
        for protected in [
            Diagnostic::new(Code::Unauthorized, "a token is needed"),
            Diagnostic::new(Code::Usage, "this address speaks only HTTPS").because(ErrorReason::HttpsRequired),
        ] {
            assert_eq!([level(&protected, false), level(&protected, true)], [FindingLevel::Note, FindingLevel::Fault]);
        }
    }

    #[test]
    fn a_check_that_hangs_is_a_fault_and_the_others_are_reported() {
        let machine = MachineMeasurements {
            settings: Some(Ok(Vec::new())),
            is_cluster_named: false,
            is_ephemeral: false,
            has_folder: true,
            folder: None,
            disk: None,
            ports: None,
            peers: Some(Vec::new()),
            certificates: None,
        };
        let findings = machine.judge(0, &Profile::LAN);
        assert_eq!(findings.iter().filter(|finding| finding.level == FindingLevel::Fault).count(), 4, "{findings:?}");
        assert!(findings.iter().any(|finding| finding.check == "open-files"));
    }
}
