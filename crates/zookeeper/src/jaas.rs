//! Parses the users and passwords with which ZooKeeper clients log in through SASL. They come from a JAAS file, Java's
//! login configuration, which ZooKeeper's own servers read, too:
//!
//! ```text
//! Server {
//!     org.apache.zookeeper.server.auth.DigestLoginModule required
//!     user_kafka="secret";
//! };
//! ```

use std::collections::BTreeMap;
use std::fmt;
use std::str::{Chars, FromStr};

/// The passwords of the users, by their names.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Users(BTreeMap<String, String>);

/// A piece of the file.
#[derive(Debug, PartialEq)]
enum JaasToken {
    /// A word, or a string without its quotes.
    Text(String),
    Mark(char),
}

impl Users {
    pub(crate) fn password(&self, user: &str) -> Option<&str> {
        self.0.get(user).map(String::as_str)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromStr for Users {
    /// The reason why the file cannot be used. It quotes nothing, because any word may be a password.
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let tokens = tokens(text)?;

        // Find the only section `Server`.
        let is_server_start =
            |pair: &[JaasToken]| matches!(pair, [JaasToken::Text(name), JaasToken::Mark('{')] if name == "Server");
        let section = &tokens[tokens.windows(2).position(is_server_start).ok_or("it has no section `Server`")?..];
        if section[1..].windows(2).any(is_server_start) {
            return Err("it has more than one section `Server`");
        }
        let end = section.iter().position(|token| *token == JaasToken::Mark('}'));
        let section = &section[..end.ok_or("its section `Server` has no end")?];

        // Each option `user_NAME=PASSWORD` in it is a user.
        let user = |option: &[JaasToken]| match option {
            [JaasToken::Text(key), JaasToken::Mark('='), JaasToken::Text(password)] => {
                Some((key.strip_prefix("user_")?.to_owned(), password.clone()))
            }
            _ => None,
        };
        let users = Self(section.windows(3).filter_map(user).collect());

        // Refuse references to Java's system properties. A reference like `${name}` without quotes is split into the
        // tokens `$`, `{` and the name.
        let is_unquoted_property =
            |pair: &[JaasToken]| matches!(pair, [JaasToken::Text(text), JaasToken::Mark('{')] if text.ends_with('$'));
        if users.0.values().any(|password| names_property(password)) || section.windows(2).any(is_unquoted_property) {
            return Err("it has `${...}`, for which Java puts in a system property; write the password itself");
        }
        // The first two tokens are `Server` and its opening brace.
        if section[2..].contains(&JaasToken::Mark('{')) {
            return Err("its section `Server` has no end before the next `{`");
        }
        // A file without users is accepted if it names the digest module. If it were refused, the previous list would
        // stay in force, and the last user could never be removed.
        let is_digest =
            |token: &JaasToken| matches!(token, JaasToken::Text(module) if module.ends_with("DigestLoginModule"));
        if users.is_empty() && !section.iter().any(is_digest) {
            return Err(
                "its section `Server` has no line like `user_NAME=\"PASSWORD\"`, and Kerberos is not supported",
            );
        }
        Ok(users)
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

/// Returns true if Java would replace a part of this value. It keeps `${{...}}`, and a `${` without an end.
fn names_property(mut value: &str) -> bool {
    while let Some((_, rest)) = value.split_once("${") {
        if !rest.starts_with('{') {
            return rest.contains('}');
        }
        value = rest.split_once("}}").map_or("", |(_, after)| after);
    }
    false
}

/// Splits the file into tokens, and skips its comments.
fn tokens(mut text: &str) -> Result<Vec<JaasToken>, &'static str> {
    let mut tokens = Vec::new();
    loop {
        text = text.trim_start();
        let mut chars = text.chars();
        text = match chars.next() {
            None => return Ok(tokens),
            Some('/') if text.starts_with("/*") => text[2..].split_once("*/").ok_or("a comment has no end")?.1,
            Some('/' | '#') => text.split_once(['\n', '\r']).map_or("", |(_, rest)| rest),
            Some(mark @ ('{' | '}' | ';' | '=')) => {
                tokens.push(JaasToken::Mark(mark));
                chars.as_str()
            }
            Some(quote @ ('"' | '\'')) => {
                tokens.push(JaasToken::Text(quoted(&mut chars, quote).ok_or("a text lacks its closing quote")?));
                chars.as_str()
            }
            Some(_) => {
                let end = text.find(|c: char| c.is_whitespace() || "{};=\"'/".contains(c)).unwrap_or(text.len());
                tokens.push(JaasToken::Text(text[..end].to_owned()));
                &text[end..]
            }
        };
    }
}

/// Reads a string up to its closing quote, with the escapes of Java's `StreamTokenizer`.
fn quoted(chars: &mut Chars<'_>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        text.push(match chars.next().filter(|c| !matches!(c, '\n' | '\r'))? {
            c if c == quote => return Some(text),
            '\\' => match chars.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'a' => '\x07',
                'b' => '\x08',
                'v' => '\x0b',
                'f' => '\x0c',
                first @ '0'..='7' => octal(first, chars)?,
                c => c,
            },
            c => c,
        });
    }
}

/// Reads the rest of an escape from `\0` to `\377`.
fn octal(first: char, chars: &mut Chars<'_>) -> Option<char> {
    let mut code = first.to_digit(8)?;
    let further_digits_max = if first <= '3' { 2 } else { 1 };
    for _ in 0..further_digits_max {
        let Some(digit) = chars.clone().next().and_then(|next| next.to_digit(8)) else { break };
        code = code * 8 + digit;
        chars.next();
    }
    char::from_u32(code)
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn only_the_users_of_the_server_count() {
        let file = r#"
            QuorumServer { org.apache.zookeeper.server.auth.DigestLoginModule required user_peer="a"; };
            // Server { user_old="b"; };
            Server {
                org.apache.zookeeper.server.auth.DigestLoginModule required /* user_gone="c" */
                user_kafka = "se\"cr;et//}"
                user_solr-1=plain;
            };"#;
        let users: Users = file.replace('\n', "\r\n").parse().unwrap();
        let all = ["peer", "old", "gone", "kafka", "solr-1"].map(|user| users.password(user));
        assert_eq!(all, [None, None, None, Some("se\"cr;et//}"), Some("plain")]);
        assert!(!format!("{users:?}").contains("plain"));
        assert_eq!(file.replace('\n', "\r").parse(), Ok(users));
    }

    #[test]
    fn a_password_is_the_one_that_java_reads() {
        for (written, meant) in
            [(r"\1011\477\8", "A1'78"), (r"\a\b\f\v", "\x07\x08\x0c\x0b"), ("${{a}}${b", "${{a}}${b")]
        {
            let users: Users =
                format!("Server {{ user_a=\"{written}\"; }}; Client {{ password=\"${{p}}\"; }};").parse().unwrap();
            assert_eq!(users.password("a"), Some(meant));
        }
    }

    #[test]
    fn the_last_user_can_be_removed() {
        assert_eq!("Server { DigestLoginModule required; };".parse(), Ok(Users::default()));
    }

    #[test]
    fn an_unusable_file_is_refused_with_the_reason() {
        for (file, why) in [
            ("Client { user_a=b; };", "no section"),
            ("Server { user_a=\"b", "closing quote"),
            ("Server { user_a=b", "no end"),
            ("Server { user_a=b; Client { user_c=d; };", "no end"),
            ("Server { user_a=b; }; Server { user_a=c; };", "more than one"),
            ("Server { user_a=\"x${zk.password}\"; };", "system property"),
            ("Server { user_a=\"${{a}}\\44{b}\"; };", "system property"),
            ("Server { user_a=${password}; };", "system property"),
            ("Server { com.sun.security.auth.module.Krb5LoginModule required; };", "Kerberos"),
        ] {
            assert!(file.parse::<Users>().unwrap_err().contains(why), "{file}");
        }
    }

    #[test]
    fn any_text_is_read_or_refused() {
        let pieces = ["Server{", "}", "user_ä=", "\"", "'", "\\", "/", "*", "#", "\n", " ", "x", ";", "${", "3", "\r"];
        let mut random = SmallRng::seed_from_u64(1);
        for _ in 0..5_000 {
            let count = random.random_range(0..12);
            let text: String = (0..count).map(|_| *pieces.choose(&mut random).unwrap()).collect();
            assert!(text.parse::<Users>().is_err() || text.contains("user_"), "{text}");
        }
    }
}
