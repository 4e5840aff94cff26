//! An ensemble of the real ZooKeeper, with which the benchmark compares Tenure's gateway. It consists of three JVMs
//! with the settings of ZooKeeper's sample configuration.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_harness::{ReservedPort, reserve_ports};

/// Three servers on loopback. Dropping them kills their processes.
pub(super) struct ReferenceEnsemble {
    servers: [Option<Child>; 3],
    /// For each server: the ports for clients, for followers and for elections.
    ports: Vec<ReservedPort>,
    directory: TempDir,
}

impl ReferenceEnsemble {
    pub(super) fn start() -> Result<Self, Diagnostic> {
        let (ports, directory) = (reserve_ports(9).map_err(failed)?, tempfile::tempdir().map_err(failed)?);
        let mut ensemble = Self { servers: [None, None, None], ports, directory };
        for index in 0..3 {
            ensemble.configure(index).map_err(failed)?;
            ensemble.restart(index)?;
        }
        Ok(ensemble)
    }

    /// Returns the addresses for clients.
    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.ports.iter().step_by(3).map(|port| port.address).collect()
    }

    /// Fails if a server has exited unexpectedly.
    pub(super) fn check(&mut self) -> Result<(), Diagnostic> {
        for (index, server) in self.servers.iter_mut().enumerate() {
            if let Some(Ok(Some(status))) = server.as_mut().map(Child::try_wait) {
                let log = fs::read_to_string(self.directory.path().join(format!("{index}/log"))).unwrap_or_default();
                let error = failed(io::Error::other(format!("a server ended with {status}")));
                return Err(log.lines().rev().take(3).fold(error, Diagnostic::cause));
            }
        }
        Ok(())
    }

    pub(super) fn kill(&mut self, index: usize) {
        if let Some(mut server) = self.servers[index].take() {
            // Both fail only if the process has ended already.
            let _ = server.kill().and_then(|()| server.wait());
        }
    }

    pub(super) fn restart(&mut self, index: usize) -> Result<(), Diagnostic> {
        self.servers[index] = Some(spawn(&self.directory.path().join(index.to_string())).map_err(failed)?);
        Ok(())
    }

    fn configure(&self, index: usize) -> io::Result<()> {
        let directory = self.directory.path().join(index.to_string());
        fs::create_dir(&directory)?;
        fs::write(directory.join("myid"), (index + 1).to_string())?;
        let line = |(number, ports): (u8, &[ReservedPort])| {
            format!("server.{number}={}:{}\n", ports[1].address, ports[2].address.port())
        };
        let servers: String = (1..).zip(self.ports.chunks(3)).map(line).collect();
        let own = self.ports[3 * index].address;
        let (ip, port, data) = (own.ip(), own.port(), directory.display());
        fs::write(
            directory.join("zoo.cfg"),
            format!("{SETTINGS}dataDir={data}\nclientPortAddress={ip}\nclientPort={port}\n{servers}"),
        )
    }
}

impl Drop for ReferenceEnsemble {
    fn drop(&mut self) {
        (0..3).for_each(|index| self.kill(index));
    }
}

fn spawn(directory: &Path) -> io::Result<Child> {
    let log = File::create(directory.join("log"))?;
    let classes = std::env::var_os("CLASSPATH").unwrap_or_else(|| DEBIAN_JAR.into());
    let mut command = Command::new("java");
    // The heap size is the default of `zkServer.sh`.
    command.args(["-Xmx1000m", "-cp"]).arg(classes).arg(MAIN).arg(directory.join("zoo.cfg"));
    command.stdin(Stdio::null()).stderr(log.try_clone()?).stdout(log).spawn()
}

fn failed(error: io::Error) -> Diagnostic {
    Diagnostic::new(Code::Config, format!("cannot run ZooKeeper: {error}"))
        .hint("install `java` and Debian's package `zookeeper`, or name ZooKeeper's jars in CLASSPATH")
}

const SETTINGS: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=5\nadmin.enableServer=false\n";
const DEBIAN_JAR: &str = "/usr/share/java/zookeeper.jar";
const MAIN: &str = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
