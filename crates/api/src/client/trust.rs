//! The CA certificates that an HTTP client trusts. They change when the secret of the cluster is replaced, so the
//! client watches their file for changes.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use parking_lot::Mutex;
use tenure_security::{FileStamp, HttpsClient, Keyring, Rejection};

use crate::parse;

/// The source of the CAs. Cheap to clone.
#[derive(Clone)]
pub(super) enum Trust {
    /// A string, which never changes.
    Text(HttpsClient),
    /// A file, with the client for its last usable content.
    File(Arc<(FileStamp, Mutex<HttpsClient>)>),
    /// The secret, from which the CA certificates are derived.
    Secret(Arc<Keyring>),
}

impl Trust {
    /// Returns the TLS client for a new connection, which trusts the current CAs.
    pub(super) fn client(&self) -> Result<HttpsClient, String> {
        match self {
            Self::Text(client) => Ok(client.clone()),
            Self::Secret(keyring) => HttpsClient::new(&keyring.authorities()),
            Self::File(file) => {
                let (stamp, client) = &**file;
                let client = || client.lock();
                // If the file cannot be used, the previous CAs stay. A half-written file changes again when it is
                // complete, and is then read again.
                stamp.if_changed(|path| read(path).into_iter().for_each(|new| *client() = new));
                Ok(client().clone())
            }
        }
    }
}

/// Returns a client that trusts the CAs in a file, or the reason why they cannot be used.
pub(super) fn read(path: &Path) -> Result<HttpsClient, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    HttpsClient::new(&String::from_utf8_lossy(&parse::text_of_file(&bytes)))
}

/// Returns a remedy if a connection has failed because this client did not accept the certificate of the node.
pub(super) fn remedy(error: &(dyn Error + 'static)) -> Option<&'static str> {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    if causes.clone().any(|cause| cause.is::<NoAuthority>()) {
        return Some("add --context NAME, or --ca with a file that has the output of `tenure secret authority`");
    }
    let rejection = causes.find_map(|error| error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())?;
    Some(match rejection {
        Rejection::Authority => {
            "if the secret was replaced, get the new secret or the new output of `tenure secret authority`, and name it \
             with --ca or run `tenure context add` again; otherwise compare the name of the cluster"
        }
        Rejection::Dates(_) => {
            "compare the clock of this machine with that of the node: they may differ by an hour at most; \
             if both are right, the node needs a new certificate (`tenure node --tls-cert`)"
        }
        Rejection::Names(_) => "use one of these names with --node, or add yours with `tenure node --tls-name`",
        _ => "`tenure doctor` on the machine of the node checks its certificate",
    })
}

/// The error of a client that has no CA certificate.
#[derive(Debug)]
pub(super) struct NoAuthority;

impl Error for NoAuthority {}

impl fmt::Display for NoAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the address needs HTTPS, but no CA certificate is known to verify its certificate")
    }
}
