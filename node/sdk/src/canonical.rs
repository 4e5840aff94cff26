//! An encoding in which the order of a hash map or hash set does not count. It is only compared, and never stored.
//!
//! A hash map can change its order without changing its content: it may grow when a key is inserted again. JSON cannot
//! show this, because a set looks like a list there.

use serde::ser::{self, Serialize, SerializeMap, Serializer};
use serde_json::{Error, Result};

/// An encoded value. If two are equal, their JSON differs at most in the order of maps and hash sets.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Canonical {
    bytes: Vec<u8>,
    sorts_all_maps: bool,
}

impl Canonical {
    /// Returns `None` if the value cannot be serialized.
    pub(crate) fn of(value: &impl Serialize) -> Option<Self> {
        Self { bytes: Vec::new(), sorts_all_maps: false }.with(value)
    }

    /// Does the same as [`Self::of`], but ignores the order of all maps, and not only that of hash maps.
    pub(crate) fn with_sorted_maps(value: &impl Serialize) -> Option<Self> {
        Self { bytes: Vec::new(), sorts_all_maps: true }.with(value)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn with(mut self, value: &impl Serialize) -> Option<Self> {
        value.serialize(&mut self).ok().map(|()| self)
    }

    fn scalar(&mut self, value: impl Serialize) -> Result<()> {
        serde_json::to_writer(&mut self.bytes, &value).map(|()| self.bytes.push(b','))
    }

    fn open(&mut self, bracket: u8) -> &mut Self {
        self.bytes.push(bracket);
        self
    }

    fn open_variant(&mut self, name: &str) -> Result<&mut Self> {
        self.open(b'<').scalar(name).map(|()| self)
    }

    fn close(&mut self) -> Result<()> {
        self.bytes.push(b')');
        Ok(())
    }

    fn items(&mut self, is_sorted: bool) -> Items<'_> {
        Items { encoded: self, starts: is_sorted.then(Vec::new) }
    }
}

/// The items of an open collection.
pub(crate) struct Items<'a> {
    encoded: &'a mut Canonical,
    /// The offset of each item, if they are to be sorted.
    starts: Option<Vec<usize>>,
}

impl Items<'_> {
    fn write_all(mut self, items: impl IntoIterator<Item: Serialize>) -> Result<()> {
        items.into_iter().try_for_each(|item| self.serialize_key(&item))?;
        self.end()
    }
}

impl SerializeMap for Items<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        if let Some(starts) = &mut self.starts {
            starts.push(self.encoded.bytes.len());
        }
        self.serialize_value(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        value.serialize(&mut *self.encoded)
    }

    fn end(self) -> Result<()> {
        let bytes = &mut self.encoded.bytes;
        let mut items: Vec<_> = self.starts.into_iter().flatten().rev().map(|start| bytes.split_off(start)).collect();
        items.sort_unstable();
        bytes.extend(items.concat());
        self.encoded.close()
    }
}

/// Returns true for a hash map or hash set, or a reference to one. serde tells nothing but the type. If one is missed,
/// equal values may seem to differ, but different ones never seem equal.
pub(crate) fn is_hashed<C>() -> bool {
    let name = std::any::type_name::<C>().trim_start_matches('&');
    ["std::collections::hash::", "hashbrown::"].iter().any(|path| name.starts_with(path))
}

macro_rules! scalars {
    ($($method:ident($type:ty)),*) => {$(
        fn $method(self, value: $type) -> Result<()> {
            self.scalar(value)
        }
    )*};
}

impl<'a> Serializer for &'a mut Canonical {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Items<'a>;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    scalars! {
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64), serialize_i128(i128),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128),
        serialize_f32(f32), serialize_f64(f64), serialize_bool(bool), serialize_char(char), serialize_str(&str),
        serialize_bytes(&[u8])
    }

    fn collect_seq<C: IntoIterator<Item: Serialize>>(self, items: C) -> Result<()> {
        self.open(b'[').items(is_hashed::<C>()).write_all(items)
    }

    fn collect_map<K: Serialize, V: Serialize, C: IntoIterator<Item = (K, V)>>(self, pairs: C) -> Result<()> {
        let is_sorted = self.sorts_all_maps || is_hashed::<C>();
        self.open(b'{').items(is_sorted).write_all(pairs)
    }

    fn serialize_none(self) -> Result<()> {
        self.scalar(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<()> {
        self.scalar(())
    }

    fn serialize_unit_struct(self, _: &str) -> Result<()> {
        self.scalar(())
    }

    fn serialize_unit_variant(self, _: &str, _: u32, name: &str) -> Result<()> {
        self.scalar(name)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Result<()> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(self, _: &str, _: u32, name: &str, value: &T) -> Result<()> {
        value.serialize(self.open_variant(name)?)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self> {
        Ok(self.open(b'['))
    }

    fn serialize_tuple(self, _: usize) -> Result<Self> {
        Ok(self.open(b'['))
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Self> {
        Ok(self.open(b'['))
    }

    fn serialize_tuple_variant(self, _: &str, _: u32, name: &str, _: usize) -> Result<Self> {
        Ok(self.open_variant(name)?.open(b'['))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Items<'a>> {
        let is_sorted = self.sorts_all_maps;
        Ok(self.open(b'{').items(is_sorted))
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Self> {
        Ok(self.open(b'{'))
    }

    fn serialize_struct_variant(self, _: &str, _: u32, name: &str, _: usize) -> Result<Self> {
        Ok(self.open_variant(name)?.open(b'{'))
    }
}

macro_rules! compounds {
    ($($trait:ident: $method:ident($($name:ident)?);)*) => {$(
        impl ser::$trait for &mut Canonical {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &str,)? value: &T) -> Result<()> {
                $(self.scalar($name)?;)?
                value.serialize(&mut **self)
            }

            fn end(self) -> Result<()> {
                self.close()
            }
        }
    )*};
}

compounds! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeStruct: serialize_field(name);
    SerializeStructVariant: serialize_field(name);
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashMap, HashSet};

    use serde_json::json;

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
}
