//! Proofs that a process has the secret of a cluster. HTTP clients send them instead of a token.
//!
//! A proof is a timestamp with an HMAC that only the holders of the secret can compute.
//!
//! # Invariants
//!
//! * A proof is accepted for an hour, so a stolen one is soon worthless. The clocks of the client and the node may also
//!   differ by up to an hour.
//! * A proof reveals nothing about the secret.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use zeroize::Zeroizing;

use crate::clock::utc;
use crate::keyring::Keyring;
use crate::tls::unix_time;

impl Keyring {
    /// Returns a proof that this process has the secret, or `None` if it is a worker without the secret.
    #[must_use]
    pub fn prove(&self) -> Option<Zeroizing<String>> {
        self.prove_at(unix_time())
    }

    /// Returns true if this is a valid proof of a process with the same secret.
    #[must_use]
    pub fn accepts(&self, proof: &str) -> bool {
        self.accepts_at(proof, unix_time())
    }

    /// Returns the reason why a proof is not accepted. `None` if it is accepted, or if the string is not a proof.
    #[must_use]
    pub fn objection(&self, proof: &str) -> Option<String> {
        self.objection_at(proof, unix_time())
    }

    fn objection_at(&self, proof: &str, now: u64) -> Option<String> {
        let time: u64 = proof.strip_prefix(PREFIX)?.split_once('-')?.0.parse().ok()?;
        if time.abs_diff(now) > VALID_SECONDS {
            let (client, node) = (utc(time), utc(now));
            return Some(format!(
                "the clocks differ by more than an hour: the client's clock shows {client}, and the node's clock {node}"
            ));
        }
        (!self.accepts_at(proof, now)).then(|| "the client has another secret, or another cluster name".to_owned())
    }

    fn prove_at(&self, now: u64) -> Option<Zeroizing<String>> {
        let code = hmac::sign(self.keys().first().proof.as_ref()?, now.to_string().as_bytes());
        Some(Zeroizing::new(format!("{PREFIX}{now}-{}", URL_SAFE_NO_PAD.encode(code.as_ref()))))
    }

    fn accepts_at(&self, proof: &str, now: u64) -> bool {
        let Some((time, code)) = proof.strip_prefix(PREFIX).and_then(|rest| rest.split_once('-')) else { return false };
        let Ok(code) = URL_SAFE_NO_PAD.decode(code) else { return false };
        let is_recent = time.parse::<u64>().is_ok_and(|time| time.abs_diff(now) <= VALID_SECONDS);
        let keys = self.keys();
        let mut proof_keys = keys.all.iter().filter_map(|key| key.proof.as_ref());
        is_recent && proof_keys.any(|key| hmac::verify(key, time.as_bytes(), &code).is_ok())
    }
}

/// Beginning of the text.
pub(crate) const PREFIX: &str = "tenure-proof-";

/// Time for which a proof is accepted, in seconds.
const VALID_SECONDS: u64 = 3600;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyring::tests::{FIXED, file, keyring};
    use crate::secret::Secret;

    #[test]
    fn only_a_recent_proof_of_the_same_secret_and_cluster_is_accepted() {
        let directory = tempfile::tempdir().unwrap();
        let path = file(directory.path(), "secret", &[FIXED]);
        let photos = keyring("photos", path.clone());
        let proof = photos.prove_at(10_000).unwrap();
        assert!(photos.accepts_at(&proof, 10_000 + VALID_SECONDS) && photos.accepts_at(&proof, 10_000 - VALID_SECONDS));
        assert!(!photos.accepts_at(&proof, 10_001 + VALID_SECONDS), "it is too old");
        assert!(!photos.accepts_at(&proof.replace("10000", "13600"), 13_600), "the time is a part of it");
        assert!(!keyring("videos", path).accepts_at(&proof, 10_000));
        let other = Secret::generate().to_text();
        assert!(!keyring("photos", file(directory.path(), "other", &[&other])).accepts_at(&proof, 10_000));
        for nonsense in ["", "tenure-proof-", "tenure-proof-1", "tenure-proof-1-?", "tenure-proof--1-AA", &proof[5..]] {
            assert!(!photos.accepts_at(nonsense, 1), "{nonsense}");
        }
    }

    #[test]
    fn a_proof_is_accepted_while_its_secret_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let new = Secret::generate().to_text();
        let old = keyring("photos", file(directory.path(), "old", &[FIXED]));
        let both = keyring("photos", file(directory.path(), "both", &[&new, FIXED]));
        assert!(both.accepts(&old.prove().unwrap()) && !old.accepts(&both.prove().unwrap()));
    }

    #[test]
    fn the_objection_to_a_proof_names_the_clocks_or_the_secret() {
        let directory = tempfile::tempdir().unwrap();
        let path = file(directory.path(), "secret", &[FIXED]);
        let photos = keyring("photos", path.clone());
        let proof = photos.prove_at(7_200).unwrap();
        let why = photos.objection_at(&proof, 0).unwrap();
        assert!(why.contains("clocks") && why.contains("02:00 UTC") && why.contains("00:00 UTC"), "{why}");
        assert!(keyring("videos", path).objection_at(&proof, 7_200).unwrap().contains("another secret"));
        assert_eq!([&**proof, "tenure-token-1-1"].map(|text| photos.objection_at(text, 7_200)), [None, None]);
        assert!(photos.objection_at(&format!("{PREFIX}{}-", u64::MAX), 0).is_some());
    }
}
