//! The credentials of an HTTP client: the CA certificates that it trusts, and its token.
//!
//! # Invariants
//!
//! * A token is sent only over an encrypted connection, or to this machine.
//! * `Debug` output contains neither a token nor a secret.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use axum::http::{HeaderValue, Uri};
use parking_lot::Mutex;
use tenure_security::{FileStamp, HttpsClient, Keyring, Token};

use super::connector::{self, is_private};
use super::trust::{self, Trust};
use crate::diagnostic::{Code, Diagnostic};
use crate::secret_files;

/// The credentials of an HTTP client. Without any, it reaches only nodes that need no token.
///
/// Cheap to clone.
#[derive(Clone, Default)]
pub struct Credentials {
    bearer: Option<Bearer>,
    trust: Option<Trust>,
}

/// The text that the client sends with each request.
#[derive(Clone)]
enum Bearer {
    Token(Arc<Token>),
    /// The cluster's secret. Each request gets a new proof that the client knows it, because a proof expires.
    Secret(Arc<Keyring>),
}

impl Credentials {
    /// Sends this token.
    #[must_use]
    pub fn token(mut self, token: Token) -> Self {
        self.bearer = Some(Bearer::Token(Arc::new(token)));
        self
    }

    /// Proves with each request that the client has the secret in this file, which gives it all permissions. The
    /// certificates that are derived from the secret are accepted. The client reads the file again when it has changed.
    ///
    /// # Errors
    ///
    /// If the file cannot be used.
    pub fn secret_file(self, cluster: &str, file: &Path) -> Result<Self, Diagnostic> {
        self.secret(secret_files::of_client(cluster, file)?)
    }

    /// Does the same as [`Credentials::secret_file`] with a secret that is in memory.
    ///
    /// # Errors
    ///
    /// If the secret cannot be used for HTTPS.
    pub fn secret(mut self, secret: Arc<Keyring>) -> Result<Self, Diagnostic> {
        let trust = Trust::Secret(secret.clone());
        trust.client().map_err(|why| unusable("the secret", &why))?;
        (self.trust, self.bearer) = (Some(trust), Some(Bearer::Secret(secret)));
        Ok(self)
    }

    /// Accepts the certificates of these CAs, and no others. The text is in PEM format, and comes from `place`.
    ///
    /// # Errors
    ///
    /// If the text has no usable certificate.
    pub fn authorities(mut self, text: &str, place: &str) -> Result<Self, Diagnostic> {
        self.trust = Some(Trust::Text(HttpsClient::new(text).map_err(|why| unusable(place, &why))?));
        Ok(self)
    }

    /// Accepts the certificates of the CAs in this PEM file, and no others. The client reads the file again when it has
    /// changed, so it keeps working when the secret of the cluster is replaced.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or has no usable certificate.
    pub fn authority_file(mut self, file: &Path) -> Result<Self, Diagnostic> {
        let stamp = FileStamp::new(file);
        let client = trust::read(file).map_err(|why| unusable(&file.display().to_string(), &why))?;
        self.trust = Some(Trust::File(Arc::new((stamp, Mutex::new(client)))));
        Ok(self)
    }

    /// Returns true if the client has a token or a secret.
    #[must_use]
    pub fn has_token(&self) -> bool {
        self.bearer.is_some()
    }

    pub(super) fn trust(&self) -> Option<&Trust> {
        self.trust.as_ref()
    }

    /// Returns the secrets that the client proves, if it has no token.
    pub(super) fn keyring(&self) -> Option<&Keyring> {
        match self.bearer.as_ref()? {
            Bearer::Secret(keyring) => Some(keyring),
            Bearer::Token(_) => None,
        }
    }

    /// Returns the beginning of the URIs for a node.
    pub(super) fn origin(&self, node: &str) -> String {
        connector::origin(node, self.trust.is_some())
    }

    /// Returns the header `Authorization` for a request to this address, if the client has a token and may send it.
    pub(super) fn header(&self, uri: &Uri) -> Option<HeaderValue> {
        if !is_private(uri) {
            return None;
        }
        let mut header = match self.bearer.as_ref()? {
            Bearer::Token(token) => HeaderValue::from_str(&format!("Bearer {}", token.as_str())),
            Bearer::Secret(secret) => HeaderValue::from_str(&format!("Bearer {}", *secret.prove()?)),
        }
        .ok()?;
        header.set_sensitive(true);
        Some(header)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (has_token, is_https) = (self.bearer.is_some(), self.trust.is_some());
        f.debug_struct("Credentials").field("has_token", &has_token).field("is_https", &is_https).finish()
    }
}

fn unusable(place: &str, why: &str) -> Diagnostic {
    Diagnostic::new(Code::Config, format!("the certificate authority in {place} cannot be used: {why}"))
        .hint("`tenure secret authority` prints the CA certificate of a cluster")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret_files::tests::keyring;

    #[test]
    fn a_token_never_crosses_a_network_in_clear() {
        let token = Token::generate();
        let text = token.as_str().to_owned();
        let credentials = Credentials::default().token(token);
        let sent = |uri: &str| credentials.header(&uri.parse().unwrap());
        for private in ["https://10.0.0.1:7480/v1", "http://127.0.0.1:7480/v1", "http://[::1]:1/", "unix://2f61/v1"] {
            let header = sent(private).unwrap_or_else(|| panic!("{private}"));
            assert_eq!(header.to_str().unwrap(), format!("Bearer {text}"));
            assert!(!format!("{header:?} {credentials:?}").contains(&text));
        }
        assert_eq!(sent("http://10.0.0.1:7480/v1"), None);
    }

    #[test]
    fn a_secret_is_proved_and_not_sent() {
        let photos = keyring("photos");
        let credentials = Credentials::default().secret(photos.clone()).unwrap();
        let header = credentials.header(&"https://10.0.0.1:1/".parse().unwrap()).unwrap();
        assert!(photos.accepts(header.to_str().unwrap().strip_prefix("Bearer ").unwrap()));
        assert_eq!(credentials.origin("10.0.0.1:7480"), "https://10.0.0.1:7480");
    }
}
