//! The message of an actor with methods: `{"withdraw":{"amount":5}}`, or `"balance"` without arguments.
//!
//! serde gives an enum with named fields the same form, so the stored messages of such an actor stay readable.

use std::fmt;

use serde::de::{self, DeserializeOwned, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use tenure_state::ActorFailure;

use crate::actors::{ActorError, DurableActor, Turn};
use crate::error::Error;

/// The name of a method, and its arguments.
#[derive(Debug)]
pub struct Invocation<T = Box<RawValue>> {
    method: String,
    arguments: Option<T>,
}

impl<T> Invocation<T> {
    /// Returns the message for a method.
    pub fn new(method: &str, arguments: Option<T>) -> Self {
        Self { method: method.to_owned(), arguments }
    }
}

impl Invocation {
    /// Returns the name of the method.
    pub fn method(&self) -> &str {
        &self.method
    }

    /// Reads the arguments.
    pub fn arguments<T: DeserializeOwned>(&self) -> Result<T, ActorError> {
        let json = self.arguments.as_deref().map_or("{}", RawValue::get);
        serde_json::from_str(json).map_err(|error| self.unreadable(&format!("has other arguments: {error}")))
    }

    /// Returns an error if the message comes from a client. Only actors and timers may call an internal method.
    pub fn require_internal<A: DurableActor>(&self, turn: &Turn<A>) -> Result<(), ActorError> {
        if turn.is_internal() {
            return Ok(());
        }
        Err(self.unreadable("is internal: only actors and timers reach it"))
    }

    /// Returns the answer that arrived with the message: the result of a task or the reply of another actor, for which
    /// an earlier turn has asked.
    pub fn answer<A: DurableActor, T: DeserializeOwned, E: From<Error>>(
        &self,
        turn: &Turn<A>,
    ) -> Result<Result<T, E>, ActorError> {
        let answer = turn.answer().ok_or_else(|| self.unreadable("is internal: only answers reach it"))?;
        Ok(answer.map_err(E::from))
    }

    /// Returns the error for a method that does not exist. It lists the actor's `public` methods.
    pub fn unknown(&self, public: &[&str]) -> ActorError {
        self.unreadable(&format!("does not exist; the methods are: {}", public.join(", ")))
    }

    fn unreadable(&self, why: &str) -> ActorError {
        ActorError(ActorFailure::UnreadableMessage(format!("the method `{}` {why}", self.method.escape_debug())))
    }
}

impl<T: Serialize> Serialize for Invocation<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.arguments {
            Some(arguments) => serializer.collect_map([(&self.method, arguments)]),
            None => serializer.serialize_str(&self.method),
        }
    }
}

impl<'de> Deserialize<'de> for Invocation {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(InvocationVisitor)
    }
}

struct InvocationVisitor;

impl<'de> Visitor<'de> for InvocationVisitor {
    type Value = Invocation;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"one method, as "METHOD" or {"METHOD": {"ARGUMENT": VALUE}}"#)
    }

    fn visit_str<E: de::Error>(self, method: &str) -> Result<Invocation, E> {
        Ok(Invocation::new(method, None))
    }

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Invocation, M::Error> {
        match map.next_entry()? {
            Some((method, arguments)) if map.next_key::<IgnoredAny>()?.is_none() => {
                Ok(Invocation { method, arguments })
            }
            _ => Err(de::Error::invalid_value(de::Unexpected::Map, &self)),
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use serde_json::Value;

    use super::*;

    #[test]
    fn exactly_a_name_or_an_object_with_one_field_is_read() {
        let mut random = StdRng::seed_from_u64(1);
        let mut draw = |parts: &[&'static str]| *parts.choose(&mut random).unwrap();
        for _ in 0..2_000 {
            let text = [
                draw(&["", "{", "["]),
                draw(&["", r#""a""#, r#""\n":"#, r#""a":"#]),
                draw(&["", "1", "{}", r#"{"x":[null]}"#]),
                draw(&["", "}", r#","b":2}"#, "]"]),
            ]
            .concat();
            let is_method = |value: &Value| value.is_string() || value.as_object().is_some_and(|it| it.len() == 1);
            let expected = serde_json::from_str(&text).ok().filter(is_method).map(|_| text.clone());
            let read = serde_json::from_str::<Invocation>(&text).ok();
            assert_eq!(read.map(|it| serde_json::to_string(&it).unwrap()), expected, "{text}");
        }
    }
}
