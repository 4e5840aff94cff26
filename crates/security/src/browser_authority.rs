//! The certificate authority (CA) for browsers.
//!
//! Each node derives two CAs from the cluster's secret. The main one uses Ed25519, whose keys and signatures browsers
//! do not accept. So this second one signs with ECDSA and the curve P-256.
//!
//! It serves only HTTPS. Links, join tokens and the certificates of workers know only the [`CertificateAuthority`].
//!
//! ECDSA signatures are randomised. So all nodes derive the same key and name, but each certificate that they create
//! for this authority has different bytes.

use aws_lc_rs::rand::{self, SystemRandom};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair as _};
use rcgen::{
    CertificateParams, Error, Issuer, PKCS_ECDSA_P256_SHA256, PublicKeyData, SerialNumber, SignatureAlgorithm,
    SigningKey,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use zeroize::Zeroizing;

use crate::authority::{CertificateAuthority, Certified, authority_params, end_params, server_names};

/// An authority whose certificates browsers accept.
pub(crate) struct BrowserAuthority {
    key: BrowserAuthorityKey,
    params: CertificateParams,
}

/// A key pair, wrapped so that it can implement the traits of rcgen, the library that writes the certificates.
struct BrowserAuthorityKey(EcdsaKeyPair);

impl BrowserAuthority {
    /// Creates the authority whose private key is derived from `seed`. `id` is a part of its name.
    pub(crate) fn new(seed: &[u8; 32], id: &str) -> Self {
        // The library reads only encoded keys, so the seed is wrapped in the DER encoding of a private key.
        let mut document = Zeroizing::new([&BEFORE_KEY[..], seed, &AFTER_KEY].concat());
        // A private key lies between zero and the order of the curve, which is above 2^255. So the highest bit is
        // cleared, and the lowest bit is set.
        document[BEFORE_KEY.len()] &= 0x7f;
        document[BEFORE_KEY.len() + seed.len() - 1] |= 1;
        let key = EcdsaKeyPair::from_private_key_der(&ECDSA_P256_SHA256_ASN1_SIGNING, &document);
        // The `1` allows one intermediate authority below this one, which `endorse` needs.
        Self {
            key: BrowserAuthorityKey(key.expect("the number is in range")),
            params: authority_params(&format!("{id} https"), 1),
        }
    }

    /// Returns a certificate with the name and the public key of the authority.
    pub(crate) fn certificate(&self) -> CertificateDer<'static> {
        self.sign(self.params.clone(), &self.key).expect("the parameters are valid")
    }

    /// Cross-signs the main authority of the same secret. With this certificate, a client that trusts only the browser
    /// authority also accepts the certificates that the main one has issued.
    pub(crate) fn endorse(&self, other: &CertificateAuthority) -> Result<CertificateDer<'static>, Error> {
        let (mut params, key) = other.subject();
        params.use_authority_key_identifier_extension = true;
        self.sign(params, key)
    }

    /// Issues a certificate for an HTTPS server, like [`CertificateAuthority::issue_server`].
    pub(crate) fn issue_server(&self, names: &[String], from: u64, until: u64) -> Result<Certified, Error> {
        let key = BrowserAuthorityKey(
            EcdsaKeyPair::generate(&ECDSA_P256_SHA256_ASN1_SIGNING).map_err(|_| Error::RingUnspecified)?,
        );
        let certificate = self.sign(end_params(server_names(names), from, until), &key)?;
        let document = key.0.to_pkcs8v1().map_err(|_| Error::RingUnspecified)?;
        let key = PrivatePkcs8KeyDer::from(document.as_ref().to_vec());
        Ok(Certified { chain: vec![certificate], key: key.into() })
    }

    fn sign(&self, mut params: CertificateParams, key: &impl PublicKeyData) -> Result<CertificateDer<'static>, Error> {
        // Two different certificates of one issuer must not have the same number (RFC 5280, section 4.1.2.2).
        let mut serial = [0; 16];
        rand::fill(&mut serial).map_err(|_| Error::RingUnspecified)?;
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        Ok(params.signed_by(key, &Issuer::from_params(&self.params, &self.key))?.into())
    }
}

impl PublicKeyData for BrowserAuthorityKey {
    fn der_bytes(&self) -> &[u8] {
        self.0.public_key().as_ref()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

impl SigningKey for BrowserAuthorityKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature = self.0.sign(&SystemRandom::new(), message).map_err(|_| Error::RingUnspecified)?;
        Ok(signature.as_ref().to_vec())
    }
}

/// The beginning of an `ECPrivateKey` (RFC 5915): its length, its version, and the length of the key.
const BEFORE_KEY: [u8; 7] = [0x30, 0x31, 2, 1, 1, 4, 0x20];

/// The end of an `ECPrivateKey`: the name of the curve P-256.
const AFTER_KEY: [u8; 12] = [0xa0, 0x0a, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
