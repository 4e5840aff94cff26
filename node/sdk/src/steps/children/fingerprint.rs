//! The fingerprint of a value: a hash that ignores the order in maps and hash sets, which differs in each attempt.
//!
//! The order in lists and tuples counts. JSON cannot tell those from sets, so the hash is made from the typed value.
//! A fingerprint is never stored.

use serde::de::DeserializeOwned;
use serde::ser::{self, Serialize};
use serde_json::{Error, Result};
use sha2::{Digest as _, Sha256};

use crate::handler::task;

pub(super) type Fingerprint = [u8; 32];

/// Returns the fingerprint of an input as a handler reads it, or `None` if it is no `T`.
pub(super) fn of<T: Serialize + DeserializeOwned>(payload: &[u8]) -> Option<Fingerprint> {
    task::decode::<T>(payload).ok()?.serialize(Hasher).ok()
}

struct Hasher;

/// The fingerprints of the items or fields of a value.
struct Parts {
    label: &'static str,
    is_ordered: bool,
    parts: Vec<Fingerprint>,
}

impl Parts {
    fn ordered(label: &'static str) -> Self {
        Self { label, is_ordered: true, parts: Vec::new() }
    }

    fn add<T: Serialize + ?Sized>(&mut self, part: &T) -> Result<()> {
        part.serialize(Hasher).map(|part| self.parts.push(part))
    }

    fn finish(mut self) -> Fingerprint {
        if !self.is_ordered {
            self.parts.sort_unstable();
        }
        hash(self.label, self.parts.as_flattened())
    }
}

macro_rules! scalars {
    ($($method:ident: $type:ty),*) => {$(
        fn $method(self, value: $type) -> Result<Fingerprint> {
            Ok(hash("scalar", &serde_json::to_vec(&value)?))
        }
    )*};
}

impl ser::Serializer for Hasher {
    type Ok = Fingerprint;
    type Error = Error;
    type SerializeSeq = Parts;
    type SerializeTuple = Parts;
    type SerializeTupleStruct = Parts;
    type SerializeTupleVariant = Parts;
    type SerializeMap = Parts;
    type SerializeStruct = Parts;
    type SerializeStructVariant = Parts;

    scalars!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_i128: i128);
    scalars!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64, serialize_u128: u128);
    scalars!(serialize_f32: f32, serialize_f64: f64, serialize_bool: bool, serialize_char: char);
    scalars!(serialize_str: &str, serialize_bytes: &[u8], serialize_unit_struct: &'static str);

    /// Serde has no sets, so only the name of the type shows one. A set with another name counts as a list, which may
    /// pause a task, but never confuses two inputs.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<Fingerprint> {
        let outer = std::any::type_name::<I>().split(['<', '[']).next().unwrap_or_default();
        let mut parts = Parts { is_ordered: !outer.ends_with("::HashSet"), ..Parts::ordered("list") };
        items.into_iter().try_for_each(|item| parts.add(&item))?;
        Ok(parts.finish())
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts> {
        Ok(Parts { is_ordered: false, ..Parts::ordered("map") })
    }

    fn serialize_unit(self) -> Result<Fingerprint> {
        Ok(hash("null", &[]))
    }

    fn serialize_none(self) -> Result<Fingerprint> {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Fingerprint> {
        self.serialize_newtype_struct("Some", value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &'static str, value: &T) -> Result<Fingerprint> {
        Ok(hash(name, &value.serialize(self)?))
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<Fingerprint> {
        self.serialize_str(variant)
    }

    fn serialize_newtype_variant<T>(self, _: &'static str, _: u32, name: &'static str, value: &T) -> Result<Fingerprint>
    where
        T: Serialize + ?Sized,
    {
        self.serialize_newtype_struct(name, value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts> {
        Ok(Parts::ordered("list"))
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts> {
        Ok(Parts::ordered("list"))
    }

    fn serialize_tuple_struct(self, name: &'static str, _: usize) -> Result<Parts> {
        Ok(Parts::ordered(name))
    }

    fn serialize_tuple_variant(self, _: &'static str, _: u32, variant: &'static str, _: usize) -> Result<Parts> {
        Ok(Parts::ordered(variant))
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Parts> {
        Ok(Parts::ordered(name))
    }

    fn serialize_struct_variant(self, _: &'static str, _: u32, variant: &'static str, _: usize) -> Result<Parts> {
        Ok(Parts::ordered(variant))
    }
}

macro_rules! compound {
    ($name:ident, $method:ident $(, $field:ident)?) => {
        impl ser::$name for Parts {
            type Ok = Fingerprint;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($field: &'static str,)? value: &T) -> Result<()> {
                $(self.add($field)?;)?
                self.add(value)
            }

            fn end(self) -> Result<Fingerprint> {
                Ok(self.finish())
            }
        }
    };
}

compound!(SerializeSeq, serialize_element);
compound!(SerializeTuple, serialize_element);
compound!(SerializeTupleStruct, serialize_field);
compound!(SerializeTupleVariant, serialize_field);
compound!(SerializeStruct, serialize_field, field);
compound!(SerializeStructVariant, serialize_field, field);

impl ser::SerializeMap for Parts {
    type Ok = Fingerprint;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.add(key)
    }

    /// Joins the value with its key, so that they are sorted together.
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        let entry = [self.parts.pop().unwrap_or_default(), value.serialize(Hasher)?];
        self.parts.push(hash("entry", entry.as_flattened()));
        Ok(())
    }

    fn end(self) -> Result<Fingerprint> {
        Ok(self.finish())
    }
}

fn hash(label: &str, content: &[u8]) -> Fingerprint {
    Sha256::new_with_prefix(label).chain_update([0_u8]).chain_update(content).finalize().into()
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use super::*;

    fn are_same<T: Serialize + DeserializeOwned>(one: &str, other: &str) -> bool {
        of::<T>(one.as_bytes()).unwrap() == of::<T>(other.as_bytes()).unwrap()
    }

    #[test]
    fn only_the_order_in_maps_and_sets_is_ignored() {
        type Carts = HashMap<String, HashSet<u8>>;
        assert!(are_same::<Carts>(r#"{"a":[1,2,3,4,5,6,7,8],"b":[]}"#, r#"{"b":[],"a":[8,7,6,5,4,3,2,1]}"#));
        assert!(!are_same::<Carts>(r#"{"a":[1],"b":[2]}"#, r#"{"a":[2],"b":[1]}"#));
        assert!(!are_same::<(u8, u8)>("[1,2]", "[2,1]"));
        assert!(!are_same::<Vec<HashSet<u8>>>("[[1],[2]]", "[[2],[1]]"));
        assert!(!are_same::<Box<[HashSet<u8>]>>("[[1],[2]]", "[[2],[1]]"));
        assert!(!are_same::<std::result::Result<u8, u8>>(r#"{"Ok":1}"#, r#"{"Err":1}"#));
        assert!(!are_same::<serde_json::Value>("1", r#""1""#));
    }
}
