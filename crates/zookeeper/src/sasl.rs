//! Logins by SASL with the mechanism DIGEST-MD5 (RFC 2831), as ZooKeeper's clients do them.
//!
//! 1. The client sends an empty token, and the server responds with a [`challenge`].
//! 2. The client proves its password in a [`SaslResponse`], and the server proves that it knows the password, too.
//!
//! The login protects nothing that follows it. That needs TLS.

use std::collections::BTreeMap;

use md5::{Digest as _, Md5};
use tenure_protocol::text::hex;

use crate::jaas::Users;

/// The fields of a client's response to a challenge.
#[derive(Debug)]
pub struct SaslResponse(BTreeMap<String, Vec<u8>>);

/// Returns the first message of a server. `nonce` must be random, and never be used again.
#[must_use]
pub fn challenge(nonce: &str) -> String {
    format!(r#"realm="{REALM}",nonce="{nonce}",qop="auth",charset=utf-8,algorithm=md5-sess"#)
}

/// Checks the response to the challenge with this nonce. Returns the user, and the last message of the server.
///
/// # Errors
///
/// The reason, for the log.
pub fn verify(token: &[u8], nonce: &str, users: &Users) -> Result<(String, String), String> {
    let response = fields(token).map(SaslResponse).ok_or("the token is no answer of DIGEST-MD5")?;
    let user = String::from_utf8_lossy(response.field("username")).into_owned();
    let is_for_us = response.field("nonce") == nonce.as_bytes() && matches!(response.field("qop"), b"" | b"auth");
    if !is_for_us || response.0.get("authzid").is_some_and(|other| other != user.as_bytes()) {
        return Err(format!("the answer of {user:?} is for another challenge or another user"));
    }
    let password = users.password(&user).ok_or_else(|| format!("there is no user {user:?}"))?;
    // The RFC hashes strings in Latin-1 where that is possible. Java does so, and pure-sasl does not.
    let spellings = [
        [latin1_or_utf8(&user), latin1_or_utf8(password)],
        [user.as_str(), password].map(|text| text.as_bytes().to_vec()),
    ];
    let is_proven =
        |login: &&[Vec<u8>; 2]| constant_time_eq(response.proof(login, CLIENT).as_bytes(), response.field("response"));
    let login = spellings.iter().find(is_proven).ok_or_else(|| format!("the password of {user:?} is wrong"))?;
    Ok((user, format!("rspauth={}", response.proof(login, SERVER))))
}

impl SaslResponse {
    /// Returns the response of a client to a challenge, and the last message that it expects. `nonce` must be random.
    #[must_use]
    pub fn to(challenge: &[u8], user: &str, password: &str, nonce: &str) -> Option<(Vec<u8>, String)> {
        let mut response = Self(fields(challenge)?);
        response.0.retain(|name, _| ["realm", "nonce", "charset"].contains(&name.as_str()));
        let uri = format!("zookeeper/{REALM}");
        let own = [("username", user), ("cnonce", nonce), ("nc", "00000001"), ("qop", "auth"), ("digest-uri", &uri)];
        response.0.extend(own.map(|(name, value)| (name.to_owned(), value.into())));
        let login = [latin1_or_utf8(user), latin1_or_utf8(password)];
        let mut token = format!("response={}", response.proof(&login, CLIENT)).into_bytes();
        for (name, value) in &response.0 {
            let escaped =
                value.iter().flat_map(|byte| b"\"\\".contains(byte).then_some(b'\\').into_iter().chain([*byte]));
            token.extend(format!(",{name}=\"").bytes().chain(escaped).chain(*b"\""));
        }
        Some((token, format!("rspauth={}", response.proof(&login, SERVER))))
    }

    fn field(&self, name: &str) -> &[u8] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns the proof of one side that it knows the password (section 2.1.2.1).
    fn proof(&self, [user, password]: &[Vec<u8>; 2], side: &[u8]) -> String {
        let hash = |parts: &[&[u8]]| Md5::digest(parts.join(&b':'));
        let hex_hash = |parts: &[&[u8]]| hex(&hash(parts));
        let [realm, nonce, cnonce, count, uri] =
            ["realm", "nonce", "cnonce", "nc", "digest-uri"].map(|name| self.field(name));
        let secret = hash(&[user, realm, password]);
        // The RFC calls this value A1. Its A2 is `side` and `uri`.
        let a1: Vec<&[u8]> =
            [&secret[..], nonce, cnonce].into_iter().chain(self.0.get("authzid").map(Vec::as_slice)).collect();
        hex_hash(&[hex_hash(&a1).as_bytes(), nonce, count, cnonce, b"auth", hex_hash(&[side, uri]).as_bytes()])
    }
}

/// Reads a list like `a=1, b="x\"y"`.
fn fields(mut text: &[u8]) -> Option<BTreeMap<String, Vec<u8>>> {
    let mut fields = BTreeMap::new();
    while !text.trim_ascii().is_empty() && text.len() <= TOKEN_MAX {
        let name = text.split_off(..text.iter().position(|byte| *byte == b'=')?)?.trim_ascii();
        text = text[1..].trim_ascii_start();
        let (mut value, mut is_quoted) = (Vec::new(), false);
        while let Some(&byte) = text.split_off_first() {
            match byte {
                b'"' => is_quoted = !is_quoted,
                b'\\' if is_quoted => value.push(*text.split_off_first()?),
                b',' if !is_quoted => break,
                _ if byte.is_ascii_whitespace() && !is_quoted => {}
                _ => value.push(byte),
            }
        }
        fields.insert(str::from_utf8(name).ok()?.to_ascii_lowercase(), value);
    }
    (!fields.is_empty()).then_some(fields)
}

/// Returns a string in Latin-1, or in UTF-8 if it has other characters.
fn latin1_or_utf8(text: &str) -> Vec<u8> {
    text.chars().map(u8::try_from).collect::<Result<_, _>>().unwrap_or_else(|_| text.into())
}

/// Compares in a time that does not show where two proofs differ.
fn constant_time_eq(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).fold(0, |sum, (one, other)| sum | (one ^ other)) == 0
}

/// The name that ZooKeeper's servers have in this mechanism.
const REALM: &str = "zk-sasl-md5";

/// The strings that the client and the server put into their proofs, so that the two proofs differ.
const CLIENT: &[u8] = b"AUTHENTICATE";
const SERVER: &[u8] = b"";

/// The maximum size of a token, in bytes (section 2.1.2).
const TOKEN_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// The example for IMAP in section 4 of RFC 2831.
    const EXAMPLE: &str = r#"charset=utf-8,username="chris",realm="elwood.innosoft.com",nonce="OA6MG9tEQGm2hh",nc=00000001,cnonce="OA6MHXh6VqTrRk",digest-uri="imap/elwood.innosoft.com",response=d388dad90d4bbd760a152321f2143af7,qop=auth"#;

    fn users() -> Users {
        r#"Server { user_chris="secret" "user_a\"ü"="pä,ß"; };"#.parse().unwrap()
    }

    #[test]
    fn the_example_of_the_rfc_counts_only_for_its_nonce_and_its_user() {
        let proven = ("chris".to_owned(), "rspauth=ea40f60335c427b5527b84dbabcdfffd".to_owned());
        assert_eq!(verify(EXAMPLE.as_bytes(), "OA6MG9tEQGm2hh", &users()), Ok(proven));
        assert!(verify(EXAMPLE.as_bytes(), "another", &users()).is_err());
        assert!(verify(format!("{EXAMPLE},authzid=super").as_bytes(), "OA6MG9tEQGm2hh", &users()).is_err());
    }

    #[test]
    fn both_sides_prove_the_password() {
        let answer = |password| SaslResponse::to(challenge("n").as_bytes(), "a\"ü", password, "c").unwrap();
        let (token, expected) = answer("pä,ß");
        assert_eq!(verify(&token, "n", &users()), Ok(("a\"ü".to_owned(), expected)));
        assert!(verify(&answer("other").0, "n", &users()).unwrap_err().contains("password"));
    }

    #[test]
    fn a_changed_token_proves_no_other_user() {
        let mut random = SmallRng::seed_from_u64(1);
        for _ in 0..2_000 {
            let mut token = EXAMPLE.as_bytes()[..random.random_range(EXAMPLE.len() - 20..=EXAMPLE.len())].to_vec();
            let place = random.random_range(0..token.len());
            token[place] = b"\"\\,= \xff"[random.random_range(0..6)];
            assert!(verify(&token, "OA6MG9tEQGm2hh", &users()).ok().is_none_or(|(user, _)| user == "chris"));
        }
    }
}
