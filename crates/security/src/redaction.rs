//! Removal of credentials from messages. An error may quote one that a user has put in the wrong place.
//!
//! For example, a user passes a token where a file name is expected, and the error says that there is no such file.
//! Every credential is a fixed prefix, such as `tenure-token-`, followed by a random part, so it can be found in any
//! message.

use crate::{join_token, proof, secret, token};

/// Returns the message with `...` in place of the random part of each token, secret and proof.
#[must_use]
pub fn without_secrets(text: &str) -> String {
    [token::PREFIX, join_token::PREFIX, secret::PREFIX, proof::PREFIX].into_iter().fold(text.to_owned(), redacted)
}

/// Hides the word after each occurrence of `prefix`, if that word looks like the random part of a credential.
fn redacted(text: String, prefix: &str) -> String {
    let Some((first, others)) = text.split_once(prefix) else { return text };
    others.split(prefix).fold(first.to_owned(), |shown, part| {
        let rest =
            part.trim_start_matches(|character: char| character.is_ascii_alphanumeric() || "-_".contains(character));
        let word = &part[..part.len() - rest.len()];
        if word.len() >= RANDOM_PART_MIN || looks_random(word) {
            shown + prefix + "..." + rest
        } else {
            shown + prefix + part
        }
    })
}

/// Returns true if a word may be the random part of a credential, or most of it. Names that people choose, for example
/// file names, are short or have no capital letters.
pub(crate) fn looks_random(word: &str) -> bool {
    word.len() >= TRUNCATED_PART_MIN && word.bytes().any(|byte| byte.is_ascii_uppercase())
}

/// Minimum length of the random part of a credential, in characters.
const RANDOM_PART_MIN: usize = 32;

/// Minimum length at which a word with a capital letter is taken for a truncated credential, in characters.
const TRUNCATED_PART_MIN: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Secret, Token};

    #[test]
    fn tokens_and_secrets_are_hidden_and_names_stay() {
        let (token, secret) = (Token::generate(), Secret::generate().to_text());
        let text = format!("ü `https://a:{}@b` --x={} tenure-token-ci.txt", token.as_str(), secret.trim());
        assert_eq!(
            without_secrets(&text),
            "ü `https://a:tenure-token-...@b` --x=tenure-secret-... tenure-token-ci.txt"
        );
    }

    #[test]
    fn a_token_that_has_lost_its_end_is_hidden_and_a_name_of_its_length_stays() {
        assert_eq!(without_secrets("tenure-token-aB3dE5gH7jK9mN1pQ3sT"), "tenure-token-...");
        assert_eq!(without_secrets("tenure-token-for-the-night-builds"), "tenure-token-for-the-night-builds");
    }
}
