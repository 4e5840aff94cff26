//! JSON in which hash maps and hash sets are sorted. All other values have their usual bytes.
//!
//! Two equal hash maps can iterate in different orders, and so get different JSON. Sorting makes the JSON comparable,
//! for example to see whether a turn has changed an actor's state. It must happen during the serialization, because a
//! set looks like a list in JSON.
//!
//! `Sorted` wraps a value, and serializes it through a `Sorter`, which wraps the real serializer. Serde passes a whole
//! collection to `collect_seq` or `collect_map`, so these two methods can see its type and sort it. All other methods
//! only forward, and wrap each nested value in `Sorted` again, so that collections are sorted at any depth.

use std::any::type_name;

use serde::ser::{self, Serialize, Serializer};

/// An encoded value. If two are equal, their JSON differs at most in the order of hash maps and hash sets.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Canonical(Vec<u8>);

impl Canonical {
    /// Returns `None` if the value cannot be serialized.
    pub(crate) fn of(value: &impl Serialize) -> Option<Self> {
        serde_json::to_vec(&Sorted(value)).ok().map(Self)
    }

    pub(crate) fn json(&self) -> &[u8] {
        &self.0
    }
}

/// A value whose hash maps and hash sets are serialized in a fixed order. A map with `#[serde(flatten)]` is not sorted,
/// because serde passes its entries on one by one.
pub(crate) struct Sorted<T>(pub(crate) T);

impl<T: Serialize> Serialize for Sorted<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(Sorter(serializer))
    }
}

/// Returns true for a hash map or hash set, or a reference to one. It goes by the name of the type, because serde
/// offers nothing else. If one is missed, equal values may seem to differ, but different ones never seem equal.
pub(crate) fn is_hashed<C>() -> bool {
    is_in_hash_module(type_name::<C>().trim_start_matches('&'))
}

/// Returns true for an iterator over a hash map or hash set, also inside adapters, as in `set.iter().map(…)`. A step
/// that creates its children from such an iterator must sort them, because each attempt would see another order.
pub(crate) fn has_hash_order<I: Iterator>(_: &I) -> bool {
    // The name of an adapter includes the names of its type parameters. Only the names of iterators count, so an
    // iterator whose items are hash maps is not mistaken for one over a hash map.
    const ENDINGS: [&str; 9] =
        ["Iter", "Mut", "Keys", "Values", "Drain", "ExtractIf", "Union", "Intersection", "Difference"];
    let mut paths = type_name::<I>().split(['<', '>', ',', ' ']);
    paths.any(|path| is_in_hash_module(path) && ENDINGS.iter().any(|ending| path.ends_with(ending)))
}

fn is_in_hash_module(path: &str) -> bool {
    ["std::collections::hash::", "hashbrown::"].iter().any(|module| path.starts_with(module))
}

/// A serializer that sorts hashed collections, and passes everything on to another one.
struct Sorter<S>(S);

// The three macros below generate the methods of `Serializer` that only forward: for plain values, for values that wrap
// one other value, and for the beginnings of compound values.
macro_rules! scalars {
    ($($method:ident($($name:ident: $type:ty),*)),*) => {$(
        fn $method(self, $($name: $type),*) -> Result<S::Ok, S::Error> {
            self.0.$method($($name),*)
        }
    )*};
}

macro_rules! wrappers {
    ($($method:ident($($name:ident: $type:ty),*);)*) => {$(
        fn $method<T: Serialize + ?Sized>(self, $($name: $type,)* value: &T) -> Result<S::Ok, S::Error> {
            self.0.$method($($name,)* &Sorted(value))
        }
    )*};
}

macro_rules! openers {
    ($($compound:ident: $method:ident($($name:ident: $type:ty),*);)*) => {$(
        type $compound = Sorter<S::$compound>;

        fn $method(self, $($name: $type),*) -> Result<Self::$compound, S::Error> {
            self.0.$method($($name),*).map(Sorter)
        }
    )*};
}

impl<S: Serializer> Serializer for Sorter<S> {
    type Ok = S::Ok;
    type Error = S::Error;

    fn collect_seq<C: IntoIterator<Item: Serialize>>(self, items: C) -> Result<S::Ok, S::Error> {
        let items = items.into_iter();
        if !is_hashed::<C>() {
            return self.0.collect_seq(items.map(Sorted));
        }
        let mut items = Vec::from_iter(items);
        items.sort_by_cached_key(Canonical::of);
        self.0.collect_seq(items.into_iter().map(Sorted))
    }

    fn collect_map<K: Serialize, V: Serialize, C: IntoIterator<Item = (K, V)>>(
        self,
        pairs: C,
    ) -> Result<S::Ok, S::Error> {
        let pairs = pairs.into_iter().map(|(key, value)| (key, Sorted(value)));
        if !is_hashed::<C>() {
            return self.0.collect_map(pairs);
        }
        let mut pairs = Vec::from_iter(pairs);
        pairs.sort_by_cached_key(|(key, _)| Canonical::of(key));
        self.0.collect_map(pairs)
    }

    scalars! {
        serialize_i8(v: i8), serialize_i16(v: i16), serialize_i32(v: i32), serialize_i64(v: i64), serialize_i128(v: i128),
        serialize_u8(v: u8), serialize_u16(v: u16), serialize_u32(v: u32), serialize_u64(v: u64), serialize_u128(v: u128),
        serialize_f32(v: f32), serialize_f64(v: f64), serialize_bool(v: bool), serialize_char(v: char),
        serialize_str(v: &str), serialize_bytes(v: &[u8]), serialize_none(), serialize_unit(),
        serialize_unit_struct(name: &'static str),
        serialize_unit_variant(name: &'static str, index: u32, variant: &'static str)
    }

    wrappers! {
        serialize_some();
        serialize_newtype_struct(name: &'static str);
        serialize_newtype_variant(name: &'static str, index: u32, variant: &'static str);
    }

    openers! {
        SerializeSeq: serialize_seq(len: Option<usize>);
        SerializeTuple: serialize_tuple(len: usize);
        SerializeTupleStruct: serialize_tuple_struct(name: &'static str, len: usize);
        SerializeTupleVariant: serialize_tuple_variant(name: &'static str, index: u32, variant: &'static str, len: usize);
        SerializeMap: serialize_map(len: Option<usize>);
        SerializeStruct: serialize_struct(name: &'static str, len: usize);
        SerializeStructVariant: serialize_struct_variant(name: &'static str, index: u32, variant: &'static str, len: usize);
    }
}

// Implements serde's traits for the inside of compound values, such as `SerializeSeq`. Each element or field is
// forwarded inside `Sorted`.
macro_rules! compounds {
    ($($trait:ident: $($method:ident($($name:ident)?)),*;)*) => {$(
        impl<S: ser::$trait> ser::$trait for Sorter<S> {
            type Ok = S::Ok;
            type Error = S::Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result<(), S::Error> {
                self.0.$method($($name,)? &Sorted(value))
            })*

            fn end(self) -> Result<S::Ok, S::Error> {
                self.0.end()
            }
        }
    )*};
}

compounds! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key(), serialize_value();
    SerializeStruct: serialize_field(name);
    SerializeStructVariant: serialize_field(name);
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

    use serde_json::json;
    use serde_json::value::RawValue;

    use super::*;

    #[test]
    fn the_order_of_hashed_collections_does_not_count() {
        let map = |last| (0..50).map(|key| (key, HashSet::<u32>::from_iter(key..last))).collect::<HashMap<_, _>>();
        assert_eq!(Canonical::of(&map(60)), Canonical::of(&map(60)));
        assert_ne!(Canonical::of(&map(60)), Canonical::of(&map(61)));
    }

    #[test]
    fn every_other_order_counts() {
        let sets = |numbers: [u8; 2]| Vec::from(numbers.map(|number| HashSet::from([number])));
        assert_ne!(Canonical::of(&sets([1, 2])), Canonical::of(&sets([2, 1])));
        let map = |a, b| HashMap::from([("a", a), ("b", b)]);
        assert_ne!(Canonical::of(&map(1, 2)), Canonical::of(&map(2, 1)));
        let values = json!([[1, 23], [12, 3], [[1], 23], [[1, 23]], ["1", 23], {"1": 23}, ["1,23"], [], {}, null]);
        let values = values.as_array().unwrap();
        assert_eq!(values.iter().map(Canonical::of).collect::<BTreeSet<_>>().len(), values.len());
    }

    /// The idempotency keys of children depend on these bytes.
    #[test]
    fn the_bytes_are_the_usual_json_with_sorted_hashed_collections() {
        let raw = RawValue::from_string("[2,  1]".into()).unwrap();
        let plain = (BTreeMap::from([(9, 0.1_f32), (10, 2.0)]), u128::MAX, raw, Ok::<_, ()>(1..2), vec![2, 1]);
        assert_eq!(Canonical::of(&plain).unwrap().0, serde_json::to_vec(&plain).unwrap());
        let hashed = HashMap::from([(9, Some(HashSet::from(["c", "a", "b"]))), (10, None)]);
        assert_eq!(Canonical::of(&hashed).unwrap().0, br#"{"10":null,"9":["a","b","c"]}"#);
    }

    #[test]
    fn the_source_of_an_iterator_decides_its_order() {
        let (map, set) = (HashMap::from([(1, 2)]), HashSet::from([1]));
        assert!(has_hash_order(&map.values().copied().filter(|value| *value > 1)));
        assert!(has_hash_order(&(0..1).zip(&set)));
        assert!(has_hash_order(&map.into_iter()));
        assert!(!has_hash_order(&[set].iter().cloned()));
    }
}
