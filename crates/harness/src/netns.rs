//! A network of Linux namespaces. Every node has a namespace and a virtual cable of its own, and a router between them
//! can drop packets.
//!
//! The nodes' namespaces are connected only to the router. The program that controls the cluster works in the
//! router's namespace ([`Network::inside`]), so it reaches every node, whatever is cut between them. Packets between
//! two nodes pass the router's `forward` hook, where one table decides about them. So a cut between any sets of
//! nodes, in one direction or in both, is one transaction.
//!
//! A *cut* is a set of node pairs whose packets the router drops.
//!
//! # Invariants
//!
//! * The machine's own namespace gets nothing but the names of the new namespaces. Dropping the [`Network`] removes
//!   them. If its process was killed, the next network that is created removes them.
//! * A cut is atomic: no packet sees only some of its rules. Packets are dropped silently, as by a broken cable, and no
//!   socket gets an error.
//! * The packets of the controlling program are never dropped.

use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::{Pid, Uid};
use tenure_api::diagnostic::{Code, Diagnostic};

use super::launcher;

/// Namespaces that are connected by a router. Dropping this value removes all of them.
#[derive(Debug)]
pub struct Network {
    /// The beginning of all names in this network.
    prefix: String,
    nodes: u8,
}

/// The reason why there is no network, or why it could not be changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    /// This machine or this user cannot create a network.
    #[error("needs root, ip and nft: {0}")]
    Missing(String),
    /// A program that should change the network failed.
    #[error("{command}: {why}")]
    Failed {
        /// The command line.
        command: String,
        /// The reason of the failure.
        why: String,
    },
}

impl From<NetworkError> for Diagnostic {
    fn from(error: NetworkError) -> Self {
        Self::new(Code::Config, format!("cannot create or change a network of namespaces: {error}"))
            .hint("run as root on Linux, with `ip` and `nft` installed (the packages iproute2 and nftables)")
    }
}

impl Network {
    /// Creates a network for this many nodes, in which every packet passes.
    ///
    /// # Errors
    ///
    /// [`NetworkError::Missing`] if this machine or user cannot have one.
    pub fn new(nodes: u8) -> Result<Self, NetworkError> {
        check()?;
        remove_abandoned();
        // One thread starts all children. It must be created in the machine's own namespace.
        launcher::start();
        let serial = NETWORKS.fetch_add(1, Ordering::Relaxed);
        let network = Self { prefix: format!("{PREFIX}{}-{serial}-", std::process::id()), nodes };
        let names: Vec<String> = network.indexes().map(|index| network.namespace(index)).collect();
        let all = names.iter().chain([&network.router()]).map(|name| format!("netns add {name}\n")).collect::<String>();
        run(&["ip", "-batch", "-"], &all)?;
        let mut cables = String::from("link set lo up\n");
        for (index, name) in network.indexes().zip(&names) {
            let cable = index + 1;
            cables += &format!("link add n{cable} type veth peer name eth0 netns {name}\n");
            cables += &format!("addr add {}/24 dev n{cable}\nlink set n{cable} up\n", router_address(index));
        }
        run(&["ip", "-n", &network.router(), "-batch", "-"], &cables)?;
        for (index, name) in network.indexes().zip(&names) {
            let (address, router_address) = (network.address(index), router_address(index));
            let node_commands = format!("link set lo up\naddr add {address}/24 dev eth0\nlink set eth0 up\n");
            run(
                &["ip", "-n", name, "-batch", "-"],
                &format!("{node_commands}route add default via {router_address}\n"),
            )?;
        }
        network.on_router(&["sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward"], "")?;
        network.apply_rules(RULES)?;
        Ok(network)
    }

    /// Lets packets pass if `may_pass(from, to)` returns true, and drops the others. This replaces earlier cuts.
    ///
    /// # Errors
    ///
    /// If the rules could not be set. Then nothing has changed.
    pub fn allow(&self, may_pass: impl Fn(usize, usize) -> bool) -> Result<(), NetworkError> {
        let pairs = self.indexes().flat_map(|from| self.indexes().map(move |to| (from, to)));
        let cut = pairs.filter(|&(from, to)| from != to && !may_pass(from, to));
        let cut: Vec<String> = cut.map(|(from, to)| format!("{} . {}", self.address(from), self.address(to))).collect();
        let mut rules = String::from("flush set inet tenure cut\n");
        if !cut.is_empty() {
            rules += &format!("add element inet tenure cut {{ {} }}\n", cut.join(", "));
        }
        self.apply_rules(&rules)
    }

    /// Ends every cut.
    ///
    /// # Errors
    ///
    /// If the rules could not be set.
    pub fn heal(&self) -> Result<(), NetworkError> {
        self.allow(|_, _| true)
    }

    /// Drops this percentage of the packets between nodes from now on, at random.
    ///
    /// # Errors
    ///
    /// If the rules could not be set.
    pub fn lose(&self, percent: u8) -> Result<(), NetworkError> {
        let loss = format!("add rule inet tenure loss numgen random mod 100 < {percent} drop\n");
        self.apply_rules(&format!("flush chain inet tenure loss\n{}", if percent > 0 { &loss } else { "" }))
    }

    /// Runs `work` on a thread in the router's namespace. Threads that it starts stay there, too.
    ///
    /// # Errors
    ///
    /// If the namespace cannot be entered. Then `work` did not run.
    ///
    /// # Panics
    ///
    /// If `work` panics.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T, NetworkError> {
        let enter = || -> Result<(), NetworkError> {
            let path = format!("{NETNS_DIRECTORY}/{}", self.router());
            let failed = |why: String| NetworkError::Failed { command: format!("enter {path}"), why };
            let file = std::fs::File::open(&path).map_err(|error| failed(error.to_string()))?;
            tenure_platform::system().enter_network(&file).map_err(|error| failed(error.to_string()))
        };
        std::thread::scope(|scope| match scope.spawn(|| enter().map(|()| work())).join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        })
    }

    /// Returns the address of a node.
    #[must_use]
    pub fn address(&self, index: usize) -> IpAddr {
        IpAddr::V4(Ipv4Addr::new(10, 77, third_octet(index), 2))
    }

    /// Returns the arguments that let a command run in the namespace of a node, when they precede it.
    #[must_use]
    pub fn wrapper(&self, index: usize) -> Vec<String> {
        ["ip", "netns", "exec", &self.namespace(index)].map(String::from).into()
    }

    fn indexes(&self) -> std::ops::Range<usize> {
        0..usize::from(self.nodes)
    }

    fn namespace(&self, index: usize) -> String {
        format!("{}n{}", self.prefix, index + 1)
    }

    fn router(&self) -> String {
        format!("{}router", self.prefix)
    }

    fn apply_rules(&self, rules: &str) -> Result<(), NetworkError> {
        self.on_router(&["nft", "-f", "-"], rules)
    }

    fn on_router(&self, command: &[&str], input: &str) -> Result<(), NetworkError> {
        run(&[&["ip", "netns", "exec", &self.router()], command].concat(), input)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // A network that was created only in part has only some of the names.
        for name in names().filter(|name| name.starts_with(&self.prefix)) {
            remove(&name);
        }
    }
}

/// Checks that this user and this machine can have a network.
fn check() -> Result<(), NetworkError> {
    if tenure_platform::is_portable() {
        return Err(NetworkError::Missing("only Linux has network namespaces".into()));
    }
    if !Uid::effective().is_root() {
        return Err(NetworkError::Missing("not root".into()));
    }
    for (program, version) in [("ip", "-V"), ("nft", "-v")] {
        let status = Command::new(program).arg(version).stdout(Stdio::null()).stderr(Stdio::null()).status();
        if !status.is_ok_and(|status| status.success()) {
            return Err(NetworkError::Missing(format!("`{program}` is not installed")));
        }
    }
    Ok(())
}

/// Removes the namespaces that killed processes have left.
fn remove_abandoned() {
    for name in names() {
        let owner = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next()?.parse().ok());
        if owner.is_some_and(|owner| kill(Pid::from_raw(owner), None) == Err(Errno::ESRCH)) {
            remove(&name);
        }
    }
}

fn remove(name: &str) {
    // Another process may remove it at the same time.
    if let Err(error) = run(&["ip", "netns", "del", name], "") {
        tracing::debug!(%error, "a namespace was not removed");
    }
}

/// Returns the names of all namespaces.
fn names() -> impl Iterator<Item = String> {
    let entries = std::fs::read_dir(NETNS_DIRECTORY).into_iter().flatten();
    entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok())
}

/// Returns the router's address on the cable of a node.
fn router_address(index: usize) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 77, third_octet(index), 1))
}

fn third_octet(index: usize) -> u8 {
    u8::try_from(index + 1).expect("a network has at most 255 nodes")
}

/// Runs a program with this input, and waits until it has ended.
fn run(command: &[&str], input: &str) -> Result<(), NetworkError> {
    let failed = |why: String| NetworkError::Failed { command: command.join(" "), why };
    let io = |error: std::io::Error| failed(error.to_string());
    let mut child = Command::new(command[0])
        .args(&command[1..])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(io)?;
    // A program that does not read its input has failed. The reason follows below.
    let _ = child.stdin.take().expect("it is a pipe").write_all(input.as_bytes());
    let output = child.wait_with_output().map_err(io)?;
    if output.status.success() {
        return Ok(());
    }
    Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

/// The rules for packets between nodes. The router's own packets take other hooks.
const RULES: &str = "
table inet tenure {
    set cut { type ipv4_addr . ipv4_addr; }
    chain loss { }
    chain forward {
        type filter hook forward priority 0; policy accept;
        ip saddr . ip daddr @cut drop
        jump loss
    }
}
";

/// The beginning of the names of all networks. The process id of the owner follows.
const PREFIX: &str = "tenure-";

/// The directory in which the system keeps the names of network namespaces.
const NETNS_DIRECTORY: &str = "/run/netns";

/// Number of networks that this process has created.
static NETWORKS: AtomicU32 = AtomicU32::new(0);
