//! Accepts a server whose certificate names its host only in the subject, as Java does.
//!
//! The command line needs this when it connects to ZooKeeper over TLS, for an import or an export. Java's `keytool`
//! makes such certificates by default, so many ZooKeeper servers have them, but rustls accepts only subject alternative
//! names.

use std::sync::Arc;

use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

use crate::subject;

/// A verifier that makes the usual checks of a server's certificate. If the certificate has no subject alternative
/// names, it compares the host with the common name (CN) of the subject instead.
#[derive(Debug)]
pub(crate) struct OrCommonName(pub(crate) Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for OrCommonName {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.0.verify_server_cert(shown, between, host, ocsp, now) {
            // The inner verifier checks the names last, so this error proves that the authority and the dates are
            // valid.
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext { expected, presented }))
                if presented.is_empty() =>
            {
                let (subject, wanted) =
                    (subject::distinguished_name(shown).unwrap_or_default(), format!("CN={}", host.to_str()));
                // A value that contains `,CN=host` cannot match, because each `=` inside a value is escaped.
                if subject.split(',').any(|attribute| attribute.eq_ignore_ascii_case(&wanted)) {
                    return Ok(ServerCertVerified::assertion());
                }
                Err(CertificateError::NotValidForNameContext { expected, presented: vec![subject] }.into())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, shown, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, shown, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;
    use crate::https::provider;
    use crate::tls;

    fn signed_by_itself(common_name: &str, names: &[&str]) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(names.iter().map(|&name| name.into()).collect::<Vec<_>>()).unwrap();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().into()
    }

    fn is_accepted(shown: &CertificateDer<'static>, trusted: &CertificateDer<'static>) -> bool {
        let roots = tls::roots(std::slice::from_ref(trusted)).unwrap();
        let usual = WebPkiServerVerifier::builder_with_provider(roots.into(), provider()).build().unwrap();
        let host = ServerName::try_from("zk1.example").unwrap();
        OrCommonName(usual).verify_server_cert(shown, &[], &host, &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn the_common_name_counts_only_in_a_trusted_certificate_without_other_names() {
        let plain = signed_by_itself("ZK1.example", &[]);
        assert!(is_accepted(&plain, &plain));
        assert!(!is_accepted(&plain, &signed_by_itself("ZK1.example", &[])));
        for (name, others) in [("zk2.example", &[][..]), ("a,CN=zk1.example", &[]), ("zk1.example", &["zk2.example"])] {
            let shown = signed_by_itself(name, others);
            assert!(!is_accepted(&shown, &shown), "{name}");
        }
    }
}
