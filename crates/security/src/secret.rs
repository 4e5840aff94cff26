//! The secret of a cluster, and its encoding as text.
//!
//! # Invariants
//!
//! * No error, log line or `Debug` output contains a part of a secret.
//! * The memory of a secret is cleared when it is dropped.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::{digest, rand};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use zeroize::Zeroizing;

/// 256 random bits that all nodes of a cluster share.
///
/// Its text is `tenure-secret-` and 48 characters. The last six of them contain a checksum, so that a damaged copy is
/// noticed.
///
/// ```
/// use tenure_security::Secret;
///
/// let text = Secret::generate().to_text();
/// assert!(text.parse::<Secret>().is_ok());
/// assert!(text[..40].parse::<Secret>().is_err(), "the end is missing");
/// ```
pub struct Secret(Zeroizing<[u8; SECRET_LEN]>);

/// The reason why a string is not a valid secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSecret {
    /// The string has the wrong prefix.
    #[error("a secret begins with `{}`", PREFIX)]
    Prefix,
    /// The text is too short or too long.
    #[error("a secret has {} characters, not {found}", PREFIX.len() + ENCODED_LEN)]
    Length {
        /// The number of characters.
        found: usize,
    },
    /// A character is wrong.
    #[error("the secret was damaged when it was copied: its checksum is wrong")]
    Checksum,
}

impl Secret {
    /// Creates a random secret.
    ///
    /// # Panics
    ///
    /// Panics if the operating system has no random numbers.
    #[must_use]
    pub fn generate() -> Self {
        let mut bytes = Zeroizing::new([0_u8; SECRET_LEN]);
        rand::fill(bytes.as_mut_slice()).expect("the operating system has random numbers");
        Self(bytes)
    }

    /// Returns the text of the secret, without a line end.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut bytes = Zeroizing::new([0_u8; SECRET_LEN + CHECKSUM]);
        bytes[..SECRET_LEN].copy_from_slice(self.bytes());
        bytes[SECRET_LEN..].copy_from_slice(&checksum(self.bytes()));
        let mut text = Zeroizing::new(String::with_capacity(PREFIX.len() + ENCODED_LEN));
        text.push_str(PREFIX);
        URL_SAFE_NO_PAD.encode_string(bytes.as_slice(), &mut text);
        text
    }

    /// Returns the random bytes.
    pub(crate) fn bytes(&self) -> &[u8] {
        self.0.as_slice()
    }
}

impl FromStr for Secret {
    type Err = BadSecret;

    fn from_str(text: &str) -> Result<Self, BadSecret> {
        let encoded = text.strip_prefix(PREFIX).ok_or(BadSecret::Prefix)?;
        if encoded.len() != ENCODED_LEN {
            return Err(BadSecret::Length { found: text.len() });
        }
        let mut bytes = Zeroizing::new([0_u8; SECRET_LEN + CHECKSUM]);
        let length = URL_SAFE_NO_PAD.decode_slice(encoded, bytes.as_mut_slice()).map_err(|_| BadSecret::Checksum)?;
        let (secret, sum) = bytes.split_at(SECRET_LEN);
        if length != bytes.len() || *sum != checksum(secret) {
            return Err(BadSecret::Checksum);
        }
        let mut copy = Zeroizing::new([0_u8; SECRET_LEN]);
        copy.copy_from_slice(secret);
        Ok(Self(copy))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Returns the first bytes of the hash of a secret.
pub(crate) fn checksum(secret: &[u8]) -> [u8; CHECKSUM] {
    let hash = digest::digest(&digest::SHA256, secret);
    hash.as_ref()[..CHECKSUM].try_into().expect("a hash is longer than the checksum")
}

/// Beginning of the text. Programs that search for leaked secrets can recognise it.
pub(crate) const PREFIX: &str = "tenure-secret-";

/// Length of a secret in bytes.
const SECRET_LEN: usize = 32;

/// Length of the checksum in bytes.
pub(crate) const CHECKSUM: usize = 4;

/// Number of characters after the prefix. Each one stands for six bits.
const ENCODED_LEN: usize = (SECRET_LEN + CHECKSUM) * 8 / 6;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_comes_back_and_a_damaged_one_is_refused() {
        let secret = Secret::generate();
        let text = secret.to_text();
        assert_eq!(text.len(), 62);
        assert_eq!(text.parse::<Secret>().unwrap().bytes(), secret.bytes());
        assert_ne!(Secret::generate().bytes(), secret.bytes());
        assert_eq!(text[1..].parse::<Secret>().unwrap_err(), BadSecret::Prefix);
        assert_eq!(text[..61].parse::<Secret>().unwrap_err(), BadSecret::Length { found: 61 });
        for place in PREFIX.len()..text.len() {
            let other = if &text[place..=place] == "A" { "B" } else { "A" };
            let damaged = [&text[..place], other, &text[place + 1..]].concat();
            assert_eq!(damaged.parse::<Secret>().unwrap_err(), BadSecret::Checksum, "{place}");
        }
        assert_eq!(format!("{PREFIX}{}", "é".repeat(24)).parse::<Secret>().unwrap_err(), BadSecret::Checksum);
    }

    #[test]
    fn neither_debug_nor_errors_show_a_secret() {
        let secret = Secret::generate();
        assert_eq!(format!("{secret:?}"), "Secret(..)");
        let text = secret.to_text();
        let error = text[..50].parse::<Secret>().unwrap_err();
        assert!(!format!("{error} {error:?}").contains(&text[PREFIX.len()..40]));
    }
}
