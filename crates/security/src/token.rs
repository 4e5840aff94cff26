//! Tokens of HTTP clients. The cluster knows a token only by its hash.
//!
//! # Invariants
//!
//! * `Debug` output does not contain a token, and its memory is cleared when it is dropped.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::{digest, rand};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use zeroize::Zeroizing;

/// 256 random bits that identify a client, as text.
///
/// ```
/// use tenure_security::Token;
///
/// let token = Token::generate();
/// assert!(token.as_str().starts_with("tenure-token-"));
/// assert_eq!(format!("{token:?}"), "Token(..)");
/// ```
pub struct Token(Zeroizing<String>);

impl Token {
    /// Creates a random token.
    ///
    /// # Panics
    ///
    /// Panics if the operating system has no random numbers.
    #[must_use]
    pub fn generate() -> Self {
        let mut bytes = Zeroizing::new([0_u8; TOKEN_LEN]);
        rand::fill(bytes.as_mut_slice()).expect("the operating system has random numbers");
        // The text never grows, because that would leave copies in memory.
        let mut text = Zeroizing::new(String::with_capacity(PREFIX.len() + 2 * TOKEN_LEN));
        text.push_str(PREFIX);
        URL_SAFE_NO_PAD.encode_string(bytes.as_slice(), &mut text);
        Self(text)
    }

    /// Returns the text, which the client sends with each request.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the SHA-256 hash of the text of a token. A token is random, so its hash needs no salt.
    #[must_use]
    pub fn hash(text: &str) -> [u8; 32] {
        let hash = digest::digest(&digest::SHA256, text.as_bytes());
        hash.as_ref().try_into().expect("the hash has 256 bits")
    }
}

impl FromStr for Token {
    type Err = &'static str;

    /// Reads a token that a user has stored. The error does not contain the text.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_token = text.strip_prefix(PREFIX).is_some_and(|code| {
            let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
            code.len() == (TOKEN_LEN * 8).div_ceil(6) && code.bytes().all(is_base64)
        });
        if !is_token {
            return Err("this is not a token; `tenure token new` prints one, which begins with `tenure-token-`");
        }
        Ok(Self(Zeroizing::new(text.to_owned())))
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

/// Beginning of the text. Programs that search for leaked secrets can recognise it.
pub(crate) const PREFIX: &str = "tenure-token-";

/// Length of a token in bytes.
const TOKEN_LEN: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_token_is_another_one_and_has_its_own_hash() {
        let (one, other) = (Token::generate(), Token::generate());
        assert_eq!(one.as_str().len(), 56);
        assert_ne!(Token::hash(one.as_str()), Token::hash(other.as_str()));
        assert_eq!(Token::hash("abc")[..4], [0xba, 0x78, 0x16, 0xbf], "the example of the standard");
    }

    #[test]
    fn only_a_whole_token_is_read() {
        let text = Token::generate().as_str().to_owned();
        assert_eq!(text.parse::<Token>().unwrap().as_str(), text);
        for wrong in ["", &text[1..], &text[..55], &format!("{text}A"), &text.replace("tenure-token-", "tenure-secret")]
        {
            let why = wrong.parse::<Token>().unwrap_err();
            assert!(wrong.is_empty() || !why.contains(wrong));
        }
        assert!(format!("{}é", &text[..54]).parse::<Token>().is_err());
    }
}
