//! The machines of an operator: addresses, data directories, processes, and the command line.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use nix::sys::signal::Signal;
use tempfile::TempDir;
use tenure_api::types::Status;
use tenure_harness::{ReservedPort, reserve_ports};

use crate::support::{BINARY, Running, TIMEOUT, comes_true, command};

/// A machine. It keeps its name when it gets another address or an empty disk.
pub struct Machine {
    pub name: String,
    /// The address for the other nodes.
    pub link: SocketAddr,
    /// The address for the command line.
    pub http: SocketAddr,
    /// The data directory of its node.
    pub data: PathBuf,
    process: Option<Running>,
}

/// All machines, with the directory that contains their files.
pub struct Fleet {
    pub machines: Vec<Machine>,
    cluster: String,
    folder: TempDir,
    named: usize,
    /// All ports that were ever used.
    ports: Vec<ReservedPort>,
}

impl Fleet {
    /// Creates a fleet without machines.
    pub fn new(cluster: &str) -> Self {
        let folder = tempfile::tempdir().expect("there is a folder for temporary files");
        Self { machines: Vec::new(), cluster: cluster.to_owned(), folder, named: 0, ports: Vec::new() }
    }

    /// Adds a machine with an empty disk, without starting its node. Returns its place.
    pub fn buy(&mut self) -> usize {
        self.named += 1;
        let name = format!("m{}", self.named);
        let data = self.folder.path().join(&name);
        let (link, http) = (self.address(), self.address());
        self.machines.push(Machine { name, link, http, data, process: None });
        self.machines.len() - 1
    }

    /// Returns a loopback address that this test has never used, so that no old node listens there.
    pub fn address(&mut self) -> SocketAddr {
        self.ports.extend(reserve_ports(1).expect("there is a free port"));
        self.ports.last().expect("it was just added").address
    }

    /// Returns the addresses of all machines, in the form for `--join`.
    pub fn list(&self) -> String {
        self.machines.iter().map(|machine| machine.link.to_string()).collect::<Vec<_>>().join(",")
    }

    /// Starts the node of a machine with these flags and the data in its directory. `--cluster` in the flags replaces
    /// the fleet's cluster name.
    pub fn start(&mut self, index: usize, flags: &[&str]) {
        let log = self.log(index);
        let out = std::fs::OpenOptions::new().create(true).append(true).open(log).expect("the folder takes a log");
        let machine = &mut self.machines[index];
        assert!(machine.process.is_none(), "{} runs already", machine.name);
        let (parent, name) = (std::process::id().to_string(), format!("name={}", machine.name));
        let (link, http) = (machine.link.to_string(), machine.http.to_string());
        let mut node = command(&["with-parent", &parent, "--", BINARY, "node"], Path::new("."));
        node.env("TENURE_CLUSTER", &self.cluster);
        node.args(["--listen", &link, "--http", &http, "--label", &name, "--drain", "1s", "--data"]);
        node.arg(&machine.data).args(flags).stdin(Stdio::null());
        node.stderr(out.try_clone().expect("the log is open")).stdout(out);
        machine.process = Some(Running(node.spawn().expect("the binary is there")));
    }

    /// Stops a node as a service manager does, and waits until it has ended.
    pub fn stop(&mut self, index: usize) {
        let mut process = self.machines[index].process.take().expect("it runs");
        process.signal(Signal::SIGTERM);
        assert_eq!(
            process.code(),
            Some(0),
            "{} ends well when it is told to\n{}",
            self.machines[index].name,
            self.logs()
        );
    }

    /// Kills these nodes simultaneously, as a power failure does.
    pub fn cut(&mut self, indexes: &[usize]) {
        for &index in indexes {
            self.machines[index].process.as_ref().expect("it runs").signal(Signal::SIGKILL);
        }
        indexes.iter().for_each(|index| self.machines[*index].process = None);
    }

    /// Waits until a node that was removed from the cluster has exited on its own.
    pub fn await_end(&mut self, index: usize) {
        let mut process = self.machines[index].process.take().expect("it runs");
        let what = format!("{} ends", self.machines[index].name);
        self.until(&what, || process.0.try_wait().expect("it can be asked").is_some());
    }

    /// Waits until a condition is true.
    pub fn until(&self, what: &str, is_so: impl FnMut() -> bool) {
        assert!(comes_true(is_so), "{what}: not within {TIMEOUT:?}\n{}", self.logs());
    }

    /// Returns the places of all running machines.
    pub fn running(&self) -> Vec<usize> {
        (0..self.machines.len()).filter(|index| self.machines[*index].process.is_some()).collect()
    }

    /// Returns the HTTP addresses of all running nodes, in the form for `--node`.
    pub fn nodes(&self) -> String {
        let running = self.running();
        running.iter().map(|index| self.machines[*index].http.to_string()).collect::<Vec<_>>().join(",")
    }

    /// Returns the id of the node on a machine.
    pub fn number(&self, index: usize) -> String {
        let status = self.succeeds(&["status", "-o", "json", "--node", &self.machines[index].http.to_string()]);
        serde_json::from_str::<Status>(&status).expect("it is JSON").node
    }

    /// Runs a command of the manual against all running nodes. It must succeed.
    pub fn tenure(&self, words: &[&str]) -> String {
        self.succeeds(&[words, &["--node", &self.nodes()]].concat())
    }

    /// Waits until one node is ready, with the command from the manual.
    pub fn ready(&self, index: usize) {
        let http = self.machines[index].http.to_string();
        self.succeeds(&["--timeout", "60s", "status", "--exit-when-ready", "--node", &http]);
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn succeeds(&self, words: &[&str]) -> String {
        let output = self.run(words);
        assert!(output.status.success(), "tenure {}: {output:?}\n{}", words.join(" "), self.logs());
        String::from_utf8(output.stdout).expect("the command line prints text")
    }

    /// Runs a command.
    pub fn run(&self, words: &[&str]) -> Output {
        command(words, self.folder.path()).output().expect("the binary is there")
    }

    /// Returns the path of the file with the output of a machine's nodes.
    pub fn log(&self, index: usize) -> PathBuf {
        self.folder.path().join(format!("{}.log", self.machines[index].name))
    }

    /// Returns the last log lines of all machines, for the message of a failed test.
    pub fn logs(&self) -> String {
        let last = |index: usize| {
            let text = std::fs::read_to_string(self.log(index)).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            format!("---- {}\n{}\n", self.machines[index].name, lines[lines.len().saturating_sub(12)..].join("\n"))
        };
        (0..self.machines.len()).map(last).collect()
    }
}
