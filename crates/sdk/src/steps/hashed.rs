//! Detects whether a value contains a hash map or a hash set, whose order would differ in each attempt.
//!
//! When a handler receives a signal or the result of a child, this check decides whether it gets the warning in
//! `order`.
//!
//! It decodes the JSON with a deserializer that inspects the type of each collection, so the value's type needs to
//! implement only `Deserialize`.
//!
//! It misses collections that serde decodes from a buffer: in flattened fields, and in untagged or internally tagged
//! enums.

use std::cell::Cell;

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde_json::{Error, Map, Result, Value};

use crate::canonical::is_hashed;
use crate::handler::task;

/// Returns true if this JSON, read as a `T`, puts several items into a hash map or hash set.
pub(super) fn fills_hash_collection<T: DeserializeOwned>(json: &[u8]) -> bool {
    let is_found = Cell::new(false);
    let _ = task::decode(json).and_then(|value| T::deserialize(TypeProbe { value, is_found: &is_found }));
    is_found.get()
}

/// A decoder that looks at the type of each collection.
struct TypeProbe<'a> {
    value: Value,
    is_found: &'a Cell<bool>,
}

fn entries(map: Map<String, Value>, is_found: &Cell<bool>) -> impl Iterator<Item = (TypeProbe<'_>, TypeProbe<'_>)> {
    map.into_iter().map(move |(key, value)| (TypeProbe { value: key.into(), is_found }, TypeProbe { value, is_found }))
}

/// Defines the methods for integers and booleans. As keys of a JSON object they are strings, which must be parsed
/// first.
macro_rules! key_methods {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            match self.value {
                Value::String(key) => key.parse::<Value>()?.$method(visitor),
                value => value.$method(visitor),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for TypeProbe<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let Self { value, is_found } = self;
        // `V::Value` is the type that the visitor builds, such as `HashSet<u8>`.
        let note_collection = |count: usize| is_found.set(is_found.get() || (count > 1 && is_hashed::<V::Value>()));
        match value {
            Value::Array(items) => {
                note_collection(items.len());
                visitor.visit_seq(SeqDeserializer::new(items.into_iter().map(|value| Self { value, is_found })))
            }
            Value::Object(map) => {
                note_collection(map.len());
                visitor.visit_map(MapDeserializer::new(entries(map, is_found)))
            }
            scalar => scalar.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        let Value::Object(map) = self.value else { return self.value.deserialize_enum(name, variants, visitor) };
        visitor.visit_enum(MapAccessDeserializer::new(MapDeserializer::new(entries(map, self.is_found))))
    }

    key_methods!(deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_bool);
    key_methods!(deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128);

    serde::forward_to_deserialize_any! {
        f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

impl IntoDeserializer<'_, Error> for TypeProbe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

    use super::*;

    #[derive(serde::Serialize, serde::Deserialize)]
    enum Answer<S> {
        Yes { seats: BTreeMap<u8, Option<S>> },
    }

    #[test]
    fn a_hashed_collection_with_several_items_is_found_at_any_depth() {
        let answer = br#"{"Yes": {"seats": {"1": null, "2": [3, 4]}}}"#;
        assert!(fills_hash_collection::<Answer<HashSet<u8>>>(answer));
        assert!(!fills_hash_collection::<Answer<BTreeSet<u8>>>(answer));
        assert!(fills_hash_collection::<HashMap<u8, u8>>(br#"{"1": 1, "2": 2}"#));
        assert!(!fills_hash_collection::<Vec<HashSet<u8>>>(b"[[1], []]"));
    }
}
