//! Handshakes that fail because of a wrong clock or another secret.
//!
//! Such a handshake fails in the background, far from the request that then gets no response. So the failure is noted,
//! and the error of the request can name the cause.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error};

use crate::clock::is_about_dates;

/// The time of the last handshake that failed for one cause. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct HandshakeFailures {
    /// Returns true for the TLS errors that have this cause.
    has_cause: fn(&Error) -> bool,
    last: Arc<Mutex<Option<Instant>>>,
}

impl HandshakeFailures {
    /// Watches for handshakes in which one side refuses the dates in the certificate of the other.
    pub(crate) fn of_dates() -> Self {
        Self { has_cause: is_about_dates, last: Arc::default() }
    }

    /// Watches for handshakes in which one side does not know the issuer of the other's certificate.
    pub(crate) fn of_secrets() -> Self {
        Self { has_cause: is_about_issuer, last: Arc::default() }
    }

    /// Notes the error of a handshake, if it has the cause.
    pub(crate) fn note(&self, error: &io::Error) {
        if error.get_ref().and_then(|inside| inside.downcast_ref::<Error>()).is_some_and(self.has_cause) {
            *self.last.lock() = Some(Instant::now());
        }
    }

    /// Returns true if such a handshake has failed within the last [`RECENT`].
    pub(crate) fn are_recent(&self) -> bool {
        self.last.lock().is_some_and(|last| last.elapsed() < RECENT)
    }
}

fn is_about_issuer(error: &Error) -> bool {
    matches!(
        error,
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)
            | Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError)
    )
}

/// Time for which a failure counts. A refused node reconnects several times within it, so a lasting problem is always
/// recent.
const RECENT: Duration = Duration::from_secs(20);
