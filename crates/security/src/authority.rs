//! The certificate authority (CA) that is derived from a secret.
//!
//! Every node derives the same key, so each one can issue its own certificate, and all nodes accept it. A peer
//! recognises the authority by its public key and its name, and needs no copy of one particular certificate. It signs
//! with Ed25519; see [`browser_authority`](crate::browser_authority) for clients that do not accept that.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyUsagePurpose, PKCS_ED25519, PublicKeyData, SanType, SignatureAlgorithm, SigningKey,
};
use time::OffsetDateTime;
use tokio_rustls::rustls::pki_types::{CertificateDer, DnsName, PrivateKeyDer, PrivatePkcs8KeyDer};

/// An authority that can issue certificates.
pub(crate) struct CertificateAuthority {
    issuer: CertifiedIssuer<'static, Ed25519Key>,
    params: CertificateParams,
}

/// A certificate with its private key.
pub(crate) struct Certified {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
}

/// A key pair, wrapped so that it can implement the traits of rcgen, the library that writes the certificates.
struct Ed25519Key(Ed25519KeyPair);

/// The public key of another process, wrapped for the same reason.
struct PublicKey([u8; 32]);

impl CertificateAuthority {
    /// Creates the authority with this private key. `id` is the public name of the secret, and becomes a part of the
    /// authority's name.
    pub(crate) fn new(seed: &[u8; 32], id: &str) -> Self {
        let key = Ed25519Key(Ed25519KeyPair::from_seed_unchecked(seed).expect("every seed of 32 bytes is a key"));
        let params = authority_params(id, 0);
        Self { issuer: CertifiedIssuer::self_signed(params.clone(), key).expect("the parameters are valid"), params }
    }

    /// Returns the content of the authority's certificate, and its public key.
    pub(crate) fn subject(&self) -> (CertificateParams, &impl PublicKeyData) {
        (self.params.clone(), self.issuer.key())
    }

    /// Returns the certificate that tells rustls the name and the public key of the authority.
    pub(crate) fn certificate(&self) -> CertificateDer<'static> {
        self.issuer.der().clone()
    }

    /// Issues a certificate for a process with this URI, with a new key. The times are in seconds since 1970.
    pub(crate) fn issue(&self, uri: &str, from: u64, until: u64) -> Result<Certified, rcgen::Error> {
        self.issue_for(vec![SanType::URI(uri.try_into()?)], from, until)
    }

    /// Issues a certificate for an HTTPS server with these host names and addresses, with a new key.
    pub(crate) fn issue_server(&self, names: &[String], from: u64, until: u64) -> Result<Certified, rcgen::Error> {
        self.issue_for(server_names(names), from, until)
    }

    fn issue_for(&self, names: Vec<SanType>, from: u64, until: u64) -> Result<Certified, rcgen::Error> {
        let key = Ed25519Key(Ed25519KeyPair::generate().map_err(|_| rcgen::Error::RingUnspecified)?);
        let certificate = self.sign(&key, names, from, until)?;
        let document = key.0.to_pkcs8v1().map_err(|_| rcgen::Error::RingUnspecified)?;
        let key = PrivatePkcs8KeyDer::from(document.as_ref().to_vec());
        Ok(Certified { chain: vec![certificate], key: key.into() })
    }

    /// Issues a certificate for the key of another process. The same arguments give the same certificate.
    pub(crate) fn certify(
        &self,
        key: [u8; 32],
        uri: &str,
        from: u64,
        until: u64,
    ) -> Result<CertificateDer<'static>, rcgen::Error> {
        self.sign(&PublicKey(key), vec![SanType::URI(uri.try_into()?)], from, until)
    }

    fn sign(
        &self,
        key: &impl PublicKeyData,
        names: Vec<SanType>,
        from: u64,
        until: u64,
    ) -> Result<CertificateDer<'static>, rcgen::Error> {
        Ok(end_params(names, from, until).signed_by(key, &self.issuer)?.into())
    }
}

/// Returns the content of the certificate of an authority. `intermediates_max` is the maximum number of intermediate
/// authorities below it.
pub(crate) fn authority_params(id: &str, intermediates_max: u8) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = name(id);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(intermediates_max));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

/// Returns the content of an end-entity certificate, which belongs to a process instead of an authority. The times are
/// in seconds since 1970.
pub(crate) fn end_params(names: Vec<SanType>, from: u64, until: u64) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = date(from);
    params.not_after = date(until);
    params.distinguished_name = name("node");
    params.subject_alt_names = names;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    // Strict HTTPS clients, such as Python 3.13, refuse certificates without it (RFC 5280, section 4.2.1.1).
    params.use_authority_key_identifier_extension = true;
    params
}

/// Converts host names and addresses. Invalid names are left out, because clients would refuse the certificate.
pub(crate) fn server_names(names: &[String]) -> Vec<SanType> {
    let name = |name: &String| {
        if let Ok(address) = name.parse() {
            return Some(SanType::IpAddress(address));
        }
        DnsName::try_from(name.as_str()).ok()?;
        Some(SanType::DnsName(name.as_str().try_into().ok()?))
    };
    names.iter().filter_map(name).collect()
}

/// Returns a certificate that a key pair has signed for itself. It proves only that its sender has the private key.
pub(crate) fn self_signed(pair: Ed25519KeyPair) -> Result<CertificateDer<'static>, rcgen::Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = name("newcomer");
    Ok(params.self_signed(&Ed25519Key(pair))?.into())
}

impl PublicKeyData for Ed25519Key {
    fn der_bytes(&self) -> &[u8] {
        self.0.public_key().as_ref()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}

impl SigningKey for Ed25519Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        Ok(self.0.sign(message).as_ref().to_vec())
    }
}

fn name(common: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, format!("tenure {common}"));
    name
}

/// Returns a time that a certificate can contain. A time that is out of range, because the clock is wrong by thousands
/// of years, becomes 1970.
pub(crate) fn date(seconds: u64) -> OffsetDateTime {
    let date = i64::try_from(seconds).ok().and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok());
    date.unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_names_the_key_of_its_authority() {
        let authority = CertificateAuthority::new(&[7; 32], "test");
        let server = authority.issue_server(&["localhost".to_owned()], 0, 4_000_000_000).unwrap();
        // Searches for the encoded object identifiers 2.5.29.14 (subject key identifier) and 2.5.29.35 (authority key
        // identifier).
        let has = |certificate: &[u8], extension: u8| {
            certificate.windows(5).any(|bytes| bytes == [6, 3, 0x55, 0x1d, extension])
        };
        assert!(has(&authority.certificate(), 14) && has(&server.chain[0], 35));
    }
}
