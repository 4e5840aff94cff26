//! Converts the errors that only a node can encounter at its start into a [`StartError`].

use std::io;
use std::net::SocketAddr;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_sdk::error::StartError;
use tenure_sdk::start::not_loopback;

/// The operating system refused to start a thread.
pub(crate) fn thread(error: io::Error) -> StartError {
    StartError::new(Diagnostic::new(Code::Internal, format!("cannot start a thread: {error}")))
}

/// No port is free for a node with port 0.
pub(crate) fn no_port(error: &io::Error) -> StartError {
    let why = format!("no port is free for both TCP and UDP: {error}");
    StartError::new(Diagnostic::new(Code::PortInUse, why).hint("choose one with --listen"))
}

/// Membership did not start.
pub(crate) fn membership(error: tenure_membership::StartError) -> StartError {
    use tenure_membership::StartError as Error;
    StartError::new(match &error {
        Error::Bind { addr, source } if source.kind() == io::ErrorKind::AddrInUse => {
            Diagnostic::new(Code::PortInUse, format!("cannot listen at {addr} (UDP): the address is in use"))
                .hint("check if the node runs already, or choose another address with --listen")
        }
        Error::NotLoopback { .. } => not_loopback(&error.to_string()),
        Error::Unreachable(address) => not_reachable(*address),
        _ => Diagnostic::new(Code::Config, error.to_string()),
    })
}

/// Other nodes cannot reach this one at the address that they would be told.
pub(crate) fn not_reachable(address: SocketAddr) -> Diagnostic {
    Diagnostic::new(Code::Config, tenure_membership::StartError::Unreachable(address).to_string())
        .hint("keep --listen, and set --advertise to the address at which other nodes reach this one")
}
