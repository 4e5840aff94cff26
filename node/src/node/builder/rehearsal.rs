//! A dry run of a node's start, which finds the errors that the start would return. `tenure doctor` and
//! `tenure config show` report them.
//!
//! The settings are checked by the same function as in a start. Where a start then binds a port or creates a file, this
//! module asks the system if that can succeed.
//!
//! # Invariants
//!
//! * No file is written or locked, and no port of the node is bound. A node with these settings may run or start
//!   meanwhile.

use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs as _};
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use nix::unistd::AccessFlags;
use tenure_actors::links::cluster;
use tenure_actors::store::StoreError;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_sdk::start;

use super::Builder;
use super::checks::{Checked, unprotected};
use crate::cluster::folder::NameFile;
use crate::cluster::joining;
use crate::http::access::protection;

impl Builder {
    /// Returns the error that a start would return, except for ports in use and for the data in the directory.
    #[doc(hidden)]
    pub fn rehearse(mut self) -> Result<(), Diagnostic> {
        let Checked { listen, http, zookeeper, may_leave, .. } = self.check()?;
        if let Some(address) = http {
            at_any_port(address, |address| protection::bind(address, self.may_open_http()))?;
        }
        if let Some((port, address)) = self.zookeeper.as_ref().zip(zookeeper) {
            at_any_port(address, |address| self.bind_zookeeper(port.clone(), address))?;
        }
        if let Some(directory) = self.data_directory() {
            check_data_directory(directory)?;
            NameFile::new(directory).check(&self.cluster)?;
        }
        if self.secret.is_none() {
            joining::rehearse(self.data_directory(), self.join_token.as_deref())?;
        }
        at_any_port(listen, bind_link)?;
        // Without encryption or `insecure`, traffic must stay on this machine, so the join list must be local.
        if !may_leave {
            let mut seeds = self.join.iter().filter_map(|name| name.to_socket_addrs().ok()?.next());
            seeds.try_for_each(|seed| unprotected("seed", seed))?;
        }
        self.http_socket.as_deref().map_or(Ok(()), |socket| check_socket(socket, self.data_directory()))
    }
}

/// Tests an address by binding a free port at its host, so that the node's real port stays untouched. If that fails,
/// the real address fails for the same reason. It is then tried only to get an error message with the real port.
fn at_any_port<T>(address: SocketAddr, bind: impl Fn(SocketAddr) -> Result<T, Diagnostic>) -> Result<(), Diagnostic> {
    let mut free = address;
    free.set_port(0);
    bind(free).or_else(|_| bind(address)).map(drop)
}

fn bind_link(addr: SocketAddr) -> Result<TcpListener, Diagnostic> {
    let refused = |source| tenure_actors::StartError::Links(cluster::StartError::Listen { addr, source });
    TcpListener::bind(addr).map_err(|source| start::node_runtime(refused(source)).diagnostic().clone())
}

/// Refuses a data directory that the node can neither write nor create.
fn check_data_directory(directory: &Path) -> Result<(), Diagnostic> {
    let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    check_writable(existing).map_err(|cause| {
        let error = StoreError::Io { doing: "write", path: directory.to_owned(), cause };
        start::node_runtime(error.into()).diagnostic().clone()
    })
}

/// Refuses a path at which the node cannot create its socket. The node creates its data directory before the socket.
fn check_socket(socket: &Path, data: Option<&Path>) -> Result<(), Diagnostic> {
    let check = || {
        std::os::unix::net::SocketAddr::from_pathname(socket)?;
        if socket.symlink_metadata().is_ok_and(|file| !file.file_type().is_socket()) {
            return Err(io::Error::other("the path is in use"));
        }
        let socket = std::path::absolute(socket)?;
        let directory = socket.parent().unwrap_or(&socket);
        let is_created_at_start =
            data.map(std::path::absolute).transpose()?.is_some_and(|data| data.starts_with(directory));
        if is_created_at_start && !directory.exists() { Ok(()) } else { check_writable(directory) }
    };
    check().map_err(|error| {
        Diagnostic::new(Code::Config, format!("cannot create the socket {}: {error}", socket.display()))
            .hint("choose a short path in a directory that exists with --http-socket")
    })
}

/// Returns an error if this process cannot create a file in a directory.
fn check_writable(directory: &Path) -> io::Result<()> {
    // With the dot, the system refuses a file that is not a directory.
    tenure_platform::system().check_access(&directory.join("."), AccessFlags::W_OK | AccessFlags::X_OK)
}
