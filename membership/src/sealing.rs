//! Encryption of datagrams, between the socket and the engine.
//!
//! A node with a secret encrypts every datagram, and accepts only datagrams from nodes with the same secret. All others
//! are dropped before anything of them is decoded or answered.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use tenure_protocol::NodeId;
use tenure_security::{Keyring, Seal, Unsealed, Warnings, is_sealed};
use tracing::warn;

/// Encrypts and decrypts datagrams, if this node has a secret.
pub(crate) struct Sealing {
    seal: Option<Seal>,
    dropped: u64,
    warnings: Warnings,
}

impl Sealing {
    pub(crate) fn new(keyring: Option<Arc<Keyring>>, node: NodeId) -> Self {
        Self { seal: keyring.map(|keyring| Seal::new(keyring, node.0)), dropped: 0, warnings: Warnings::default() }
    }

    /// Returns the datagram as it is sent.
    pub(crate) fn seal(&mut self, datagram: Vec<u8>) -> Vec<u8> {
        match &mut self.seal {
            Some(seal) => seal.seal(&datagram),
            None => datagram,
        }
    }

    /// Returns the datagram for the engine, or `None` if it must be dropped.
    pub(crate) fn open<'a>(&mut self, from: SocketAddr, datagram: &'a mut [u8]) -> Option<&'a [u8]> {
        let (why, is_other_secret) = match &mut self.seal {
            None if is_sealed(datagram) => {
                ("it is encrypted: this node was started without a secret".to_owned(), false)
            }
            None => return Some(datagram),
            Some(seal) => match seal.open(datagram) {
                Ok(datagram) => return Some(datagram),
                Err(why) => (why.to_string(), matches!(why, Unsealed::OtherSecret(_))),
            },
        };
        self.dropped += 1;
        // `why` contains the id of the sender's secret, which any sender can forge. Leave it out of the key by which
        // warnings are deduplicated, so that varying ids cannot flood the log.
        let reason = if is_other_secret { "another secret" } else { why.as_str() };
        if self.warnings.is_new(Instant::now(), from.ip(), reason) {
            // Logs of this crate are normally hidden, so this line has another target.
            warn!(target: "tenure::security", %from, %why, "gossip is dropped");
        }
        None
    }

    /// Returns the number of datagrams that were dropped.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }
}
