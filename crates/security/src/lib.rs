//! The secret of a cluster, and the keys and certificates that are derived from it.
//!
//! Every node of a cluster has a copy of one file with secrets ([`Secret`]). A [`Keyring`] holds the keys that are
//! derived from this file and from the cluster's name:
//!
//! * [`Seal`] encrypts and authenticates datagrams, for gossip.
//! * [`Tls`] encrypts streams, for links. Each node issues its own certificate, which names the node.
//! * [`HttpsServer`] encrypts HTTP, for clients that have no secret. They show a [`Token`] instead.
//! * [`PortServer`] encrypts the port for ZooKeeper's clients.
//!
//! A worker can join without the secret. As a [`Newcomer`], it exchanges a [`JoinToken`] for [`IssuedCredentials`],
//! which contain its certificate. The [`audit`] log records all processes that join and leave.
//!
//! Apart from the hashes in ZooKeeper's protocol, all cryptography of Tenure is in this crate. It uses the algorithms
//! of aws-lc-rs and rustls, and has none of its own.

pub mod audit;
mod authority;
mod browser_authority;
mod clock;
mod common_name;
mod failures;
mod file;
mod https;
mod join_token;
mod keyring;
mod newcomer;
mod port;
mod proof;
mod provided_certificates;
mod redaction;
mod seal;
mod secret;
mod stamp;
mod subject;
#[cfg(test)]
mod tests_of_release;
mod tls;
mod token;
mod warnings;
mod worker;

pub use clock::utc;
pub use file::{FileError, is_secret_text};
pub use https::{HttpsClient, HttpsServer, HttpsStream, Rejection, is_host};
pub use join_token::{BadToken, JoinToken, token_hash};
pub use keyring::{KeySet, Keyring, KeyringFiles, TlsFiles};
pub use newcomer::Newcomer;
pub use port::{KeyFiles, PortClient, PortFiles, PortServer};
pub use redaction::without_secrets;
pub use seal::{OVERHEAD, Seal, Unsealed, is_sealed};
pub use secret::{BadSecret, Secret};
pub use stamp::FileStamp;
pub use tls::{CertificateName, Stream, Tls, distrust, is_clock_error, unix_time};
pub use token::Token;
pub use warnings::Warnings;
pub use worker::{BadCredentials, IssuedCredentials, KeyPair, worker_id};
