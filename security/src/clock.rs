//! Handshakes that fail because of a wrong clock.
//!
//! Such a handshake fails in the background, far from the request that then gets no answer. So the failure is noted,
//! and the error of the request can name the clock.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio_rustls::rustls::{AlertDescription, CertificateError, Error};

use crate::authority::date;

/// The time of the last handshake that failed because of the dates in a certificate. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct DateFailures(Arc<Mutex<Option<Instant>>>);

impl DateFailures {
    /// Notes the error of a handshake, if one side has refused the dates in the certificate of the other.
    pub(crate) fn note(&self, error: &io::Error) {
        if error.get_ref().and_then(|inside| inside.downcast_ref()).is_some_and(is_about_dates) {
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        }
    }

    /// Returns true if such a handshake has failed within the last [`RECENT`].
    pub(crate) fn are_recent(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|last| last.elapsed() < RECENT)
    }
}

/// Returns true if one side of a handshake has found that the certificate of the other is not valid at this time.
pub(crate) fn is_about_dates(error: &Error) -> bool {
    use CertificateError::{ExpiredContext, NotValidYetContext};
    matches!(
        error,
        Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. })
            | Error::AlertReceived(AlertDescription::CertificateExpired)
    )
}

/// Returns a time in seconds since 1970 as text, such as `2026-03-01 14:05 UTC`.
#[must_use]
pub fn utc(seconds: u64) -> String {
    let time = date(seconds);
    format!("{} {:02}:{:02} UTC", time.date(), time.hour(), time.minute())
}

/// Time for which a failure counts. A refused node dials again several times within it.
const RECENT: Duration = Duration::from_secs(20);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_shown_to_the_minute() {
        assert_eq!(utc(86_400 + 3_725), "1970-01-02 01:02 UTC");
    }
}
