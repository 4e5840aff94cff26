//! Settings of a `Membership`, which is one node's part in gossip, and the errors that prevent its start.
//!
//! # Invariants
//!
//! * Without a keyring or `insecure`, no address outside loopback is bound, advertised or contacted, because datagrams
//!   are not encrypted.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tenure_protocol::{Incarnation, NodeId};
use tenure_security::Keyring;

use crate::engine::TagsTooLong;
use crate::timing::GossipTiming;

/// The settings of a membership.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// The number of this process. It must be greater than the number of every earlier process with the same data
    /// directory. Otherwise the other nodes ignore this one.
    pub incarnation: Incarnation,
    /// The cluster's name. Datagrams of another name are counted and dropped.
    pub cluster: String,
    /// The UDP address to listen at; port 0 lets the system choose.
    pub bind: SocketAddr,
    /// The gossip address that other nodes use, if it is not `bind` itself. Port 0 stands for the bound port.
    pub advertise: Option<SocketAddr>,
    /// The address at which this node accepts links.
    pub link: SocketAddr,
    /// Gossip addresses of other nodes, to join the cluster. One node that answers is enough. The node's own address is
    /// ignored.
    pub seeds: Vec<SocketAddr>,
    /// The timers.
    pub timing: GossipTiming,
    /// The tags of this node, at most [`crate::MAX_TAGS`] bytes when encoded.
    pub tags: BTreeMap<String, String>,
    /// The keys that encrypt all datagrams. Without them, datagrams are not encrypted.
    pub keyring: Option<Arc<Keyring>>,
    /// Allows addresses outside loopback although datagrams are not encrypted.
    pub insecure: bool,
}

/// The reason why a membership did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An address is outside loopback, and neither a keyring nor `insecure` is set.
    #[error("the {what} address {addr} is not a loopback address, and gossip is not encrypted")]
    NotLoopback {
        /// The setting with this address: `bind`, `advertised`, `link` or `seed`.
        what: &'static str,
        /// The address.
        addr: SocketAddr,
    },
    /// Other nodes cannot reach this node at the address that they would be told.
    #[error("other nodes cannot connect to {0}: use an address of this machine that they can reach")]
    Unreachable(SocketAddr),
    /// The timers contradict each other.
    #[error("{0}")]
    Timing(String),
    /// The tags are longer than [`crate::MAX_TAGS`] bytes.
    #[error(transparent)]
    Tags(#[from] TagsTooLong),
    /// The node's id is zero.
    #[error("the node's id must not be zero")]
    NoNode,
    /// The UDP address is in use, or this process may not bind it.
    #[error("cannot bind UDP address {addr}: {source}")]
    Bind {
        /// The address.
        addr: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
    /// Another call to the operating system failed.
    #[error("cannot start the membership thread: {0}")]
    System(#[from] io::Error),
}

impl Config {
    /// Returns the settings of a node that listens on loopback, at a port that the system chooses, and has no seeds.
    #[must_use]
    pub fn loopback(node: NodeId, incarnation: Incarnation, cluster: impl Into<String>, link: SocketAddr) -> Self {
        Self {
            node,
            incarnation,
            cluster: cluster.into(),
            bind: SocketAddr::from(([127, 0, 0, 1], 0)),
            advertise: None,
            link,
            seeds: Vec::new(),
            timing: GossipTiming::default(),
            tags: BTreeMap::new(),
            keyring: None,
            insecure: false,
        }
    }

    /// Checks everything that can be checked without the operating system.
    ///
    /// # Errors
    ///
    /// The first invalid setting.
    pub fn validate(&self) -> Result<(), StartError> {
        if self.node == NodeId(0) {
            return Err(StartError::NoNode);
        }
        self.timing.validate().map_err(StartError::Timing)?;
        let seeds = self.seeds.iter().map(|seed| ("seed", *seed));
        let own = [("bind", Some(self.bind)), ("advertised", self.advertise), ("link", Some(self.link))];
        let own = own.into_iter().filter_map(|(what, addr)| Some((what, addr?)));
        for (what, addr) in own.chain(seeds) {
            if !self.may_leave() && !addr.ip().is_loopback() {
                return Err(StartError::NotLoopback { what, addr });
            }
        }
        let advertised = self.advertise.unwrap_or(self.bind);
        if advertised.ip().is_unspecified() {
            return Err(StartError::Unreachable(advertised));
        }
        Ok(())
    }

    /// Returns true if datagrams may leave this machine.
    pub(crate) fn may_leave(&self) -> bool {
        self.insecure || self.keyring.is_some()
    }

    /// Returns the gossip address that other nodes are told, when the bound address is known.
    pub(crate) fn advertised(&self, bound: SocketAddr) -> SocketAddr {
        match self.advertise {
            Some(addr) if addr.port() == 0 => SocketAddr::new(addr.ip(), bound.port()),
            Some(addr) => addr,
            None => bound,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn config() -> Config {
        Config::loopback(NodeId(1), Incarnation(1), "photos", SocketAddr::from(([127, 0, 0, 1], 7400)))
    }

    #[test]
    fn an_address_outside_loopback_needs_leave() {
        let outside = SocketAddr::from(([192, 0, 2, 1], 7400));
        let seeded = Config { seeds: vec![outside], ..config() };
        assert_matches!(seeded.validate(), Err(StartError::NotLoopback { what: "seed", .. }));
        assert!(Config { insecure: true, ..seeded }.validate().is_ok());
        let bound = Config { bind: outside, ..config() };
        assert!(bound.validate().unwrap_err().to_string().contains("bind address 192.0.2.1:7400"));
    }

    #[test]
    fn an_address_that_stands_for_all_must_be_advertised_by_another() {
        let bind = SocketAddr::from(([0, 0, 0, 0], 7400));
        let open = Config { bind, insecure: true, ..config() };
        assert_matches!(open.validate(), Err(StartError::Unreachable(_)));
        let named = Config { advertise: Some(SocketAddr::from(([192, 0, 2, 1], 0))), ..open };
        assert!(named.validate().is_ok());
        assert_eq!(named.advertised(bind), SocketAddr::from(([192, 0, 2, 1], 7400)));
    }
}
