//! Converts the errors of a node's start into a [`Diagnostic`].

use std::io;

use tenure_actors::links::cluster;
use tenure_actors::store::StoreError;
use tenure_api::diagnostic::{Code, Diagnostic};

use crate::error::StartError;

/// Returns the error for a thread or a timer that the operating system has refused to create.
fn system(error: &io::Error) -> StartError {
    let why = format!("cannot create a thread or a timer: {error}");
    StartError::new(Diagnostic::new(Code::Internal, why).hint("check the limits of this process with `ulimit -a`"))
}

/// Explains why the node's internal actors did not start.
pub fn node_runtime(error: tenure_actors::StartError) -> StartError {
    StartError::new(match error {
        tenure_actors::StartError::Profile(why) => {
            Diagnostic::new(Code::Config, format!("inconsistent profile: {why}"))
        }
        tenure_actors::StartError::Store(error) => store(&error),
        tenure_actors::StartError::Links(error) => links(&error),
        tenure_actors::StartError::Copy { at, .. } => Diagnostic::new(Code::DataFolder, error.to_string())
            .cause("two processes with the same identity could lose acknowledged writes")
            .hint(format!(
                "to move the node, stop the process at {at} first; to add a node, use an empty directory and --join \
                 {at}"
            )),
        tenure_actors::StartError::Yielded(why) => Diagnostic::new(Code::DataFolder, why),
        tenure_actors::StartError::MustVote => Diagnostic::new(Code::Config, error.to_string())
            .hint("start it without that flag until other nodes vote, or move the directory to a node that may vote"),
        tenure_actors::StartError::OtherWorker { .. } => Diagnostic::new(Code::DataFolder, error.to_string())
            .hint("use an empty data directory and another join token"),
        tenure_actors::StartError::System(error) => return system(&error),
    })
}

/// Explains why the data directory cannot be opened.
fn store(error: &StoreError) -> Diagnostic {
    let diagnostic = Diagnostic::new(Code::DataFolder, error.to_string());
    match error {
        StoreError::Io { cause, .. } if cause.kind() == io::ErrorKind::PermissionDenied => {
            diagnostic.hint("check the owner and the mode of the directory, then start again with the same directory")
        }
        StoreError::Io { cause, .. } if cause.raw_os_error() == Some(nix::libc::EIO) => diagnostic.hint(
            "look for errors of the disk with `dmesg`; when it works, mount it again or reboot, then start again \
             with the same directory: it may hold data",
        ),
        StoreError::Io { .. } => diagnostic.hint(
            "check that the path is right and the disk is mounted, then start again with the same directory: it may \
             hold data",
        ),
        StoreError::Full { .. } => {
            diagnostic.hint(
                "free some disk space and start again; no acknowledged write is lost. If the directory `archive` takes \
                 the space, do not delete its files: enlarge the disk, or move that directory to another disk and put a \
                 symbolic link in its place",
            )
        }
        StoreError::InUse { .. } => {
            diagnostic.hint("check if this node runs already; for another node, set another directory with --data")
        }
        StoreError::Corrupt { .. } => diagnostic.cause("this node knows no other voter that holds the data").hint(
            "nothing was changed. If other nodes hold the data, start this one with --join and their addresses. If \
             not, restore a backup of the whole directory, or recover the readable part with `tenure node recover`",
        ),
        StoreError::Format { found, known, .. } => other_version(diagnostic, found < known),
        StoreError::Engine { found, known, .. } => other_version(diagnostic, found < known),
        _ => diagnostic,
    }
}

/// Explains that another version of this program has written the data directory.
fn other_version(diagnostic: Diagnostic, is_earlier: bool) -> Diagnostic {
    let (cause, hint) = if is_earlier {
        (
            "an earlier version of this program wrote it",
            "start the node with the release that last used this data directory",
        )
    } else {
        (
            "a later version of this program wrote it; nothing was changed",
            "start the node with the release that last used this data directory, or a later one",
        )
    };
    diagnostic.cause(cause).hint(hint)
}

/// Explains why the node cannot listen for links.
fn links(error: &cluster::StartError) -> Diagnostic {
    match error {
        cluster::StartError::Listen { addr, source } if source.kind() == io::ErrorKind::AddrInUse => {
            Diagnostic::new(Code::PortInUse, format!("cannot listen at {addr}: the address is in use"))
                .hint("check if the node runs already, or choose another address with --listen")
        }
        cluster::StartError::Listen { source, .. } if source.kind() == io::ErrorKind::AddrNotAvailable => {
            Diagnostic::new(Code::Config, error.to_string()).hint(
                "set --listen to an address of this machine: `ip address` lists them; if other nodes reach it at another \
                 one, name that with --advertise",
            )
        }
        cluster::StartError::NotLoopback(_) => not_loopback(&error.to_string()),
        _ => Diagnostic::new(Code::Config, error.to_string()),
    }
}

/// Returns the diagnostic for a node that has no secret, although other machines can reach its address.
pub fn not_loopback(why: &str) -> Diagnostic {
    Diagnostic::new(Code::Config, why).hint(
        "run `tenure secret new > NAME.secret`, copy the file to every machine, and use it on each with \
         `tenure node --secret NAME.secret …`; or add --insecure if you trust the network",
    )
}
