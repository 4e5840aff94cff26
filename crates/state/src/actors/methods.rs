//! Ties the idempotency key of a message to the actor's method that the message calls.
//!
//! Suppose that a client calls `withdraw` with the key `k1`, and later `balance` with the same key. The second call
//! must not get the stored reply of the first.
//!
//! A message names its method as `"balance"` or `{"withdraw": …}`, which is also the JSON of an enum. The state reads
//! the name from the body, so the rule holds for the clients of all languages and releases.
//!
//! # Invariants
//!
//! * A message is refused if its idempotency key belongs to another method. Handling it as a new message would repeat
//!   the effect of a method that was merely renamed.
//! * Only a reply with an idempotency key has a stored method.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::records::Actors;
use super::{ActorId, NewMessage};
use crate::digest::Tag;
use crate::table::Row;
use crate::types::MessageId;
use crate::{Refusal, RefusalCode, Refused};

/// The name of the method that has given a reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Method(Arc<str>);

impl Actors {
    /// Refuses a message whose idempotency key belongs to another method.
    pub(super) fn check_method(&self, actor: &ActorId, message: &NewMessage) -> Result<(), Refused> {
        // `earlier` is the message that has used this key before.
        let earlier = self.earlier(actor, message).filter(|_| self.rules.ties_keys_to_methods());
        match earlier.and_then(|id| self.method_of(actor, id)) {
            Some(first) if method_in(&message.body).is_some_and(|method| method != first) => {
                Err(Refusal { method: first.to_owned(), ..Refusal::new(RefusalCode::KEY_OF_OTHER_METHOD) }.into())
            }
            _ => Ok(()),
        }
    }

    /// Stores the method of a message that leaves its mailbox. Its idempotency key lives on in the stored reply, which
    /// does not contain the body.
    pub(super) fn keep_method(&mut self, id: MessageId, body: &[u8]) {
        if self.rules.ties_keys_to_methods()
            && let Some(name) = method_in(body)
        {
            self.methods.insert(&id, Method(name.into()));
        }
    }

    /// Returns the method of an earlier message: from its body while it is in the mailbox, and otherwise the name that
    /// `keep_method` has stored.
    fn method_of(&self, actor: &ActorId, id: MessageId) -> Option<&str> {
        // `letters` holds the messages of all mailboxes, by actor and position. `position_of` returns that position.
        match self.letters.get(&(actor.clone(), self.notes.position_of(id))) {
            Some(letter) => method_in(&letter.message.body),
            None => self.methods.get(&id).map(|method| &*method.0),
        }
    }
}

/// Lets a `Table` store methods, and count them in the state's hash and in the quota.
impl Row for Method {
    type Key = MessageId;

    const TAG: Tag = Tag::ActorMethod;

    fn weight(&self, _: &MessageId) -> u64 {
        METHOD_BYTES + self.0.len() as u64
    }
}

/// Returns the name in a body that is a single name, or an object with one field.
fn method_in(body: &[u8]) -> Option<&str> {
    match body.trim_ascii() {
        [b'{', fields @ .., b'}'] => split_name(fields).filter(|(_, rest)| !has_further_field(rest)),
        text => split_name(text).filter(|(_, rest)| rest.is_empty()),
    }
    .map(|(name, _)| name)
}

/// Splits a quoted name from the front of `json`, and returns it with the rest. Returns `None` for other strings, such
/// as sentences and dates, because they are data and name no method.
fn split_name(json: &[u8]) -> Option<(&str, &[u8])> {
    let text = json.trim_ascii_start().strip_prefix(b"\"")?;
    let is_in_name = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_-".contains(byte) || !byte.is_ascii();
    let (name, rest) = text.split_at(text.iter().take(MAX_NAME).take_while(is_in_name).count());
    if name.first()?.is_ascii_digit() {
        return None;
    }
    Some((str::from_utf8(name).ok()?, rest.strip_prefix(b"\"")?))
}

/// Returns true if there is a comma outside of all strings and brackets.
fn has_further_field(json: &[u8]) -> bool {
    let (mut depth, mut is_in_string, mut is_escaped) = (0_isize, false, false);
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => is_escaped = *byte == b'\\',
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            b',' if depth == 0 => return true,
            _ => {}
        }
    }
    false
}

/// The longest name of a method, in bytes.
const MAX_NAME: usize = 128;

/// Memory of a stored method without its name, in bytes.
const METHOD_BYTES: u64 = 70;

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::digest::fingerprint;

    #[test]
    fn only_a_name_is_a_method() {
        assert_eq!(method_in(" \"zähle_2\"\n".as_bytes()), Some("zähle_2"));
        for data in ["", "5", "{}", r#""""#, r#"["a"]"#, r#""two words""#, r#""2027-01-02""#, r#""a"b"#] {
            assert_eq!(method_in(data.as_bytes()), None, "{data}");
        }
    }

    #[test]
    fn an_object_has_a_method_exactly_if_it_has_one_field() {
        for seed in 0..1_000_u64 {
            let draw = |round: u8, count: u64| (fingerprint(Tag::Jitter, &(seed, round)) % count) as usize;
            let leaf = ["1", "{}", r#"",""#, r#""\\""#, r#""\",[""#, r#""}""#][draw(0, 6)];
            let value = (1..4).fold(leaf.to_owned(), |inner, round| match draw(round, 3) {
                0 => format!("[{inner},{leaf}]"),
                1 => format!(r#"{{"x":{leaf},"y":{inner}}}"#),
                _ => inner,
            });
            let (one, two) = (format!(r#"{{ "put" : {value} }}"#), format!(r#"{{"put":{value},"b":{leaf}}}"#));
            assert_eq!((method_in(one.as_bytes()), method_in(two.as_bytes())), (Some("put"), None), "{value}");
            assert_matches!(method_in(&two.as_bytes()[..draw(4, two.len() as u64)]), None | Some("put"), "{two}");
        }
    }
}
