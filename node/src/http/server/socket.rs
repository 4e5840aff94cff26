//! The Unix socket of a node's HTTP server. It admits the user of the node and root, and neither needs a token.
//!
//! A node has one if the operator names its path, or if its port needs HTTPS or tokens. Both users can read the files
//! of the node, so the socket gives them no new power.
//!
//! If the port needs HTTPS or tokens, the node also serves a *signpost*: a second socket, named after the port, that
//! tells commands on this machine the path of the first one.
//!
//! # Invariants
//!
//! * The kernel reports the user of each client, so the file mode of the socket does not matter.
//! * The socket has its own limit on connections. So an administrator can use it even if the TCP port has reached its
//!   limit.

use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::signpost::{Directions, Signpost};
use tenure_platform::local_users;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::app::App;
use super::budget::Budget;
use super::listening::{ConnectionPermit, finish, serve_stream};
use crate::http::access::protection::HttpSettings;

/// A bound socket.
pub(crate) struct Socket {
    listener: net::UnixListener,
    file: SocketFile,
    signpost: Option<Signpost>,
}

/// The file of a socket. It is removed when this is dropped.
struct SocketFile(PathBuf);

impl Socket {
    /// Creates the socket of a node with these settings, if it has one. A failure is an error only if the operator has
    /// named the path. For the default socket, it is a warning.
    pub(crate) fn from_settings(settings: &HttpSettings) -> Result<Option<Self>, Diagnostic> {
        let Some(path) = settings.socket_path() else { return Ok(None) };
        let mut socket = match Self::bind(path) {
            Ok(socket) => socket,
            Err(error) if settings.socket.is_some() => return Err(error),
            Err(error) => {
                tracing::warn!("commands on this machine need credentials: {}", error.in_a_line());
                return Ok(None);
            }
        };
        if settings.is_protected() {
            let warn = |error: &io::Error| tracing::warn!(%error, "commands need `--node unix:{}`", path.display());
            socket.signpost = signpost_to(path, settings).inspect_err(warn).ok();
        }
        Ok(Some(socket))
    }

    /// Creates the socket. The file of a node that has ended without removing it is replaced.
    pub(crate) fn bind(path: &Path) -> Result<Self, Diagnostic> {
        let bound = remove_unused(path).and_then(|()| {
            let listener = net::UnixListener::bind(path)?;
            let file = SocketFile(path.to_owned());
            fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
            listener.set_nonblocking(true)?;
            Ok(Self { listener, file, signpost: None })
        });
        bound.map_err(|error| match error.kind() {
            io::ErrorKind::AddrInUse => Diagnostic::new(
                Code::PortInUse,
                format!("cannot create the socket {}: the path is in use", path.display()),
            )
            .hint("choose another path for each node with --http-socket"),
            _ => Diagnostic::new(Code::Config, format!("cannot create the socket {}: {error}", path.display()))
                .hint("choose a short path in a directory that exists with --http-socket"),
        })
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

fn signpost_to(socket: &Path, settings: &HttpSettings) -> io::Result<Signpost> {
    let (listen, socket) = (settings.listener.local_addr()?, std::path::absolute(socket)?);
    Signpost::bind(&Directions { listen, socket, is_https: settings.is_encrypted(), needs_token: settings.needs_token })
}

/// Removes the file of a socket at which no process listens.
fn remove_unused(path: &Path) -> io::Result<()> {
    let is_socket = fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
    match is_socket.then(|| net::UnixStream::connect(path)) {
        Some(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path),
        _ => Ok(()),
    }
}

/// Serves connections until `stop` is cancelled, and then lets responses in progress finish.
pub(crate) async fn serve(socket: Socket, app: App, budget: Budget, stop: CancellationToken) {
    let Socket { listener, file, signpost } = socket;
    let listener = match UnixListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "cannot serve HTTP on a Unix socket"),
    };
    // Another node may take the path as soon as this one stops listening, so the file must be removed first. Locals are
    // dropped in reverse order, so this binding is dropped before `listener`.
    let _file = file;
    let semaphore = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut connections = JoinSet::new();
    if let Some(signpost) = signpost {
        let stop = stop.clone();
        connections.spawn(async move { stop.run_until_cancelled(signpost.serve()).await.unwrap_or_default() });
    }
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            Some(_) = connections.join_next() => {}
            accepted = accept(&listener, &semaphore) => match accepted {
                Ok((stream, permit)) if is_trusted(&stream) => {
                    let permit = ConnectionPermit::new(permit);
                    connections.spawn(serve_stream(stream, app.clone(), permit, budget.clone(), stop.clone()));
                }
                Ok(_) => tracing::debug!("a process of another user was refused at the Unix socket"),
                Err(error) => {
                    tracing::debug!(%error, "a connection to the Unix socket was not accepted");
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }
    finish(connections).await;
}

/// Returns the next connection, as soon as the limit on connections allows it. Cancellation safe.
async fn accept(listener: &UnixListener, semaphore: &Arc<Semaphore>) -> io::Result<(UnixStream, OwnedSemaphorePermit)> {
    let permit = semaphore.clone().acquire_owned().await.map_err(io::Error::other)?;
    let (stream, _) = listener.accept().await?;
    Ok((stream, permit))
}

fn is_trusted(stream: &UnixStream) -> bool {
    stream.peer_cred().is_ok_and(|peer| local_users::is_trusted(peer.uid()))
}

/// Maximum number of connections.
const CONNECTIONS_MAX: usize = 64;

/// Pause after a connection could not be accepted.
const PAUSE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::routing::get;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn the_user_of_the_node_is_served_and_the_file_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("http.sock");
        // A node that was killed leaves its file.
        drop(net::UnixListener::bind(&path).unwrap());
        let socket = Socket::bind(&path).unwrap();
        let why = Socket::bind(&path).err().unwrap();
        assert_eq!(why.code, Code::PortInUse, "{}", why.message);
        let stop = CancellationToken::new();
        let app = Router::new().route("/", get(|| async { "here" }));
        let serving = tokio::spawn(serve(socket, app.into(), Budget::default(), stop.clone()));
        let mut client = UnixStream::connect(&path).await.unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("here"), "{answer}");
        stop.cancel();
        serving.await.unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn other_files_are_never_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notes");
        fs::write(&path, "text").unwrap();
        assert!(Socket::bind(&path).is_err());
        assert_eq!(fs::read_to_string(&path).unwrap(), "text");
        let why = Socket::bind(&folder.path().join("missing/http.sock")).err().unwrap();
        assert!(why.hint.unwrap().contains("a directory that exists"));
    }
}
