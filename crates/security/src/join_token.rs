//! Join tokens: one line of text with which a worker joins a cluster without its secret.
//!
//! The line has random bits that admit one worker, the fingerprint of the cluster's certificate authority, and the
//! addresses of some members. With the fingerprint, the worker recognises the members before it tells them the random
//! bits. In this file, `secret` means these bits, not the secret of the cluster.
//!
//! # Invariants
//!
//! * No error, log line or `Debug` output contains a part of a token.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::{digest, rand};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use zeroize::Zeroizing;

use crate::secret::{CHECKSUM, checksum};

/// A token that admits one worker.
///
/// Its text is `tenure-join-`, 92 characters, `@`, and the addresses, separated by commas.
pub struct JoinToken {
    /// The hash of the authority's public key.
    pub(crate) authority: [u8; 32],
    secret: Zeroizing<[u8; 32]>,
    addresses: Vec<String>,
}

/// The reason why a string is not a valid join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadToken {
    /// The string has the wrong prefix.
    #[error("a join token begins with `{}`", PREFIX)]
    Prefix,
    /// A part is missing or wrong.
    #[error("the join token was damaged when it was copied: its length or checksum is wrong")]
    Damaged,
    /// A later release has made the token for another purpose.
    #[error("the join token is not for a worker; a later release may know it")]
    Unknown,
}

impl JoinToken {
    /// Creates a random token for the cluster with this authority.
    ///
    /// # Panics
    ///
    /// Panics if the operating system has no random numbers.
    pub(crate) fn generate(authority: [u8; 32], addresses: Vec<String>) -> Self {
        let mut secret = Zeroizing::new([0_u8; 32]);
        rand::fill(secret.as_mut_slice()).expect("the operating system has random numbers");
        Self { authority, secret, addresses }
    }

    /// Returns the token as one line, without a line ending.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut bytes = Zeroizing::new([0_u8; BYTES]);
        bytes[0] = FOR_WORKER;
        bytes[1..33].copy_from_slice(&self.authority);
        bytes[33..65].copy_from_slice(self.secret.as_slice());
        let sum = checksum(&bytes[..65]);
        bytes[65..].copy_from_slice(&sum);
        let addresses = self.addresses.join(",");
        let mut text = Zeroizing::new(String::with_capacity(PREFIX.len() + 2 * BYTES + addresses.len()));
        text.push_str(PREFIX);
        URL_SAFE_NO_PAD.encode_string(bytes.as_slice(), &mut text);
        text.push('@');
        text.push_str(&addresses);
        text
    }

    /// Returns the random bits that admit the worker.
    #[must_use]
    pub fn secret(&self) -> [u8; 32] {
        *self.secret
    }

    /// Returns the addresses at which members listen for links.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }
}

/// Returns the hash under which a cluster stores the random bits of a token.
#[must_use]
pub fn token_hash(secret: &[u8; 32]) -> [u8; 32] {
    let hash = digest::digest(&digest::SHA256, secret);
    hash.as_ref().try_into().expect("the hash has 32 bytes")
}

impl FromStr for JoinToken {
    type Err = BadToken;

    fn from_str(text: &str) -> Result<Self, BadToken> {
        let rest = text.strip_prefix(PREFIX).ok_or(BadToken::Prefix)?;
        let (encoded, addresses) = rest.split_once('@').ok_or(BadToken::Damaged)?;
        let mut bytes = Zeroizing::new([0_u8; BYTES]);
        let length = URL_SAFE_NO_PAD.decode_slice(encoded, bytes.as_mut_slice()).map_err(|_| BadToken::Damaged)?;
        let (body, sum) = bytes.split_at(BYTES - CHECKSUM);
        if length != BYTES || *sum != checksum(body) {
            return Err(BadToken::Damaged);
        }
        if body[0] != FOR_WORKER {
            return Err(BadToken::Unknown);
        }
        let (mut authority, mut secret) = ([0_u8; 32], Zeroizing::new([0_u8; 32]));
        authority.copy_from_slice(&body[1..33]);
        secret.copy_from_slice(&body[33..]);
        let addresses = addresses.split(',').filter(|address| !address.is_empty()).map(str::to_owned).collect();
        Ok(Self { authority, secret, addresses })
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

/// Beginning of the text. Programs that search for leaked secrets can recognise it.
pub(crate) const PREFIX: &str = "tenure-join-";

/// The first byte of a token for a worker.
const FOR_WORKER: u8 = 1;

/// The length of a token before Base64: 1 byte for its purpose, 32 for the fingerprint, 32 random bytes, and the
/// checksum.
const BYTES: usize = 65 + CHECKSUM;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_comes_back_and_a_damaged_one_is_refused() {
        let addresses = vec!["10.0.0.1:7400".to_owned(), "[::1]:7400".to_owned()];
        let token = JoinToken::generate([7; 32], addresses.clone());
        let text = token.to_text();
        let again: JoinToken = text.parse().unwrap();
        assert_eq!((again.authority, again.secret(), again.addresses()), ([7; 32], token.secret(), &addresses[..]));
        assert!(text.ends_with("@10.0.0.1:7400,[::1]:7400"), "the addresses can be read");
        assert_ne!(JoinToken::generate([7; 32], Vec::new()).secret(), token.secret());
        assert_eq!(text[1..].parse::<JoinToken>().unwrap_err(), BadToken::Prefix);
        let end = text.find('@').unwrap();
        for place in PREFIX.len()..=end {
            let damaged = [&text[..place], &text[place + 1..]].concat();
            assert_eq!(damaged.parse::<JoinToken>().unwrap_err(), BadToken::Damaged, "{place}");
            let other = if &text[place..=place] == "A" { "B" } else { "A" };
            let damaged = [&text[..place], other, &text[place + 1..]].concat();
            assert_eq!(damaged.parse::<JoinToken>().unwrap_err(), BadToken::Damaged, "{place}");
        }
        assert!(!format!("{token:?}").contains(&text[20..40]));
    }
}
