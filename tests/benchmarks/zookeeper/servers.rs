//! The three servers that the ZooKeeper benchmark measures: either Tenure nodes with their ZooKeeper gateway, or
//! ZooKeeper itself, which is called the *reference*.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_harness::{Processes, Settings};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::reference::ReferenceEnsemble;
use crate::rigs;

/// Three servers. Dropping them kills their processes.
pub(super) enum Servers {
    Tenure(Box<Processes>),
    Reference(ReferenceEnsemble),
}

/// The addresses of the servers, by their roles.
pub(super) struct Roles {
    pub(super) leader: String,
    pub(super) followers: [String; 2],
    /// The index of the leader among the servers.
    pub(super) leader_at: usize,
}

impl Servers {
    pub(super) async fn tenure() -> Result<Self, Diagnostic> {
        let zookeeper = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
        let processes = Processes::start(Settings { zookeeper, ..rigs::settings(1)? }, TIMEOUT).await?;
        Ok(Self::Tenure(Box::new(processes)))
    }

    pub(super) fn reference() -> Result<Self, Diagnostic> {
        ReferenceEnsemble::start().map(Self::Reference)
    }

    /// Waits until one server leads and two follow.
    pub(super) async fn roles(&mut self) -> Result<Roles, Diagnostic> {
        let addresses = match self {
            Self::Tenure(processes) => processes.zookeepers(),
            Self::Reference(ensemble) => ensemble.addresses(),
        };
        let begin = Instant::now();
        while begin.elapsed() < TIMEOUT {
            let (mut leader, mut followers) = (None, Vec::new());
            for (index, address) in addresses.iter().enumerate() {
                match tokio::time::timeout(SRVR_TIMEOUT, summary(*address)).await {
                    Ok(Ok(text)) if text.contains("Mode: leader") => leader = Some((index, address.to_string())),
                    Ok(Ok(text)) if text.contains("Mode: follower") => followers.push(address.to_string()),
                    _ => {}
                }
            }
            if let (Some((leader_at, leader)), Ok(followers)) = (leader, followers.try_into()) {
                return Ok(Roles { leader, followers, leader_at });
            }
            if let Self::Reference(ensemble) = self {
                ensemble.check()?;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Err(Diagnostic::new(Code::NoQuorum, format!("{addresses:?} have no leader after {} s", TIMEOUT.as_secs())))
    }

    pub(super) fn kill(&mut self, index: usize) {
        match self {
            Self::Tenure(processes) => processes.kill(index),
            Self::Reference(ensemble) => ensemble.kill(index),
        }
    }

    pub(super) fn restart(&mut self, index: usize) -> Result<(), Diagnostic> {
        match self {
            Self::Tenure(processes) => Ok(processes.restart(index)?),
            Self::Reference(ensemble) => ensemble.restart(index),
        }
    }
}

/// Returns the response to the four-letter word `srvr`.
async fn summary(address: SocketAddr) -> std::io::Result<String> {
    let (mut stream, mut text) = (TcpStream::connect(address).await?, String::new());
    stream.write_all(b"srvr").await?;
    stream.take(4096).read_to_string(&mut text).await.map(|_| text)
}

const TIMEOUT: Duration = Duration::from_secs(90);
const LOOK_EVERY: Duration = Duration::from_millis(100);
const SRVR_TIMEOUT: Duration = Duration::from_secs(2);
