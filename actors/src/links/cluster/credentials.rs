//! Credentials for workers: a worker without the secret asks a member for a certificate, at the port for links.
//!
//! 1. The worker sends four bytes that announce the request. Both sides then do a TLS handshake in which the member
//!    proves that it belongs to the cluster, and the worker that it has a private key.
//! 2. The worker sends its join token, or none if it has joined and renews its certificate.
//! 3. The member asks the cluster, and responds with the credentials or with a refusal.
//!
//! `ask_for_credentials` is the worker's side, and `serve` is the member's side. A `Newcomer` is the identity of the
//! worker that asks. The *hello* is the message with which each side of a new link identifies itself, and this exchange
//! reuses its stream and its framing.
//!
//! # Invariants
//!
//! * A worker may repeat a request whose response was lost. It then gets the same credentials.
//! * The whole exchange has the time limit of a hello, and counts as a connection whose hello is pending.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_platform::partition;
use tenure_security::{IssuedCredentials, Newcomer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::hello_stream::HelloStream;
use super::{SharedLinkState, hello, stream};

/// A request of a worker, as the member that received it passes it on.
#[derive(Debug)]
pub struct CredentialsRequest {
    /// The address of the worker.
    pub from: SocketAddr,
    /// The public key of the worker.
    pub key: [u8; 32],
    /// The display name of the worker.
    pub name: String,
    /// The hash of the join token, or `None` for a renewal.
    pub token: Option<[u8; 32]>,
    /// Receives the credentials, or the reason why there are none.
    pub answer: oneshot::Sender<Result<IssuedCredentials, CredentialsError>>,
}

/// The reason why a worker got no credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    /// The cluster refuses the worker. A retry would have the same result.
    #[error("{0}")]
    Refused(String),
    /// There was no response. A retry may succeed, also at another member.
    #[error("{0}")]
    NoAnswer(String),
}

/// The request of a worker. It has no `Debug`, because it contains the join token.
#[derive(Serialize, Deserialize)]
pub(super) struct Question {
    /// The cluster name with which the worker was started.
    pub cluster_name: String,
    /// The display name of the worker.
    pub name: String,
    /// The random bits of the join token, or `None` for a renewal.
    pub token: Option<[u8; 32]>,
}

/// The response to a worker. It has no `Debug`, because it contains keys.
#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    /// The text of the credentials.
    Granted(String),
    /// The cluster refuses the worker, for this reason.
    Refused(String),
    /// The member got no response from the cluster, for this reason.
    NoAnswer(String),
}

/// Serves the request of a worker.
pub(super) async fn serve(shared: &SharedLinkState, mut stream: TcpStream, from: SocketAddr) -> io::Result<()> {
    stream.read_exact(&mut [0; MAGIC.len()]).await?;
    // A process without TLS or without the list of admitted workers (`gate`) cannot issue credentials, and closes the
    // connection.
    let (Some(tls), Some(gate)) = (&shared.tls, shared.gate.get()) else { return Ok(()) };
    let mut stream = HelloStream::accept_newcomer(tls, stream).await?;
    let key = stream.key().ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))?;
    let Question { cluster_name, name, token } = hello::read(&mut stream).await?;
    let ours = &shared.table.identity.cluster_name;
    let answer = if cluster_name == *ours {
        let (answer, answered) = oneshot::channel();
        let token = token.map(|token| tenure_security::token_hash(&token));
        let request = CredentialsRequest { from, key, name, token, answer };
        // The send fails if the node is stopping or has too many requests. That drops the sender `answer`, so the wait
        // below ends immediately.
        drop(gate.requests.try_send(request));
        answered.await.unwrap_or_else(|_| Err(CredentialsError::NoAnswer("the member is busy".into())))
    } else {
        Err(CredentialsError::Refused(format!("the cluster is named `{ours}`, not `{}`", cluster_name.escape_debug())))
    };
    let reply = match answer {
        Ok(grant) => Reply::Granted(grant.to_text().to_string()),
        Err(CredentialsError::Refused(why)) => {
            shared.log_refusal(from, why.clone());
            Reply::Refused(why)
        }
        Err(CredentialsError::NoAnswer(why)) => Reply::NoAnswer(why),
    };
    stream.write_long(&reply, REPLY_MAX).await
}

/// Asks the member at this address for credentials. `token` has the random bits of a join token; without one, the
/// worker renews its certificate.
///
/// # Errors
///
/// [`CredentialsError`] with the reason.
pub async fn ask_for_credentials(
    newcomer: &Newcomer,
    addr: SocketAddr,
    name: &str,
    token: Option<[u8; 32]>,
) -> Result<IssuedCredentials, CredentialsError> {
    let question = Question { cluster_name: newcomer.cluster().to_owned(), name: name.to_owned(), token };
    let ask = async {
        let mut stream = partition::connect(addr).await?;
        stream::tune(&stream)?;
        stream.write_all(&MAGIC).await?;
        let mut stream = HelloStream::connect_newcomer(newcomer, stream).await?;
        hello::write(&mut stream, &question).await?;
        stream.read_long(REPLY_MAX).await
    };
    let no_answer = |why: String| CredentialsError::NoAnswer(format!("{addr}: {why}"));
    match timeout(TIMEOUT, ask).await {
        Ok(Ok(Reply::Granted(text))) => IssuedCredentials::parse(&text).map_err(|error| no_answer(error.to_string())),
        Ok(Ok(Reply::Refused(why))) => Err(CredentialsError::Refused(why)),
        Ok(Ok(Reply::NoAnswer(why))) => Err(no_answer(why)),
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(no_answer("this node cannot issue certificates, or did not start yet".to_owned()))
        }
        Ok(Err(error)) => Err(no_answer(tenure_security::distrust(&error).unwrap_or_else(|| error.to_string()))),
        Err(_) => Err(no_answer("no answer in time".to_owned())),
    }
}

/// The first bytes of a request for credentials.
pub(super) const MAGIC: [u8; 4] = *b"TENJ";

/// The longest reply, in bytes. It is enough for the keys of eight secrets.
const REPLY_MAX: usize = 16 * 1024;

/// The worker's timeout for the whole exchange. It is longer than the member's timeout.
const TIMEOUT: Duration = Duration::from_secs(4);
