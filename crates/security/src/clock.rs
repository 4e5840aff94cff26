//! The dates in certificates.

use tokio_rustls::rustls::{AlertDescription, CertificateError, Error};

use crate::authority::date;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_shown_to_the_minute() {
        assert_eq!(utc(86_400 + 3_725), "1970-01-02 01:02 UTC");
    }
}
