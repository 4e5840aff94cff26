//! An encoding in which the order of a hash map or hash set does not count. It tells whether a turn has changed a state.
//!
//! A hash map can change its order without changing its content: it may grow when a key is inserted again. JSON cannot
//! show this, because a set looks like a list there.

use serde::ser::{self, Serialize, Serializer};
use serde_json::{Error, Result};

/// An encoded value. If two are equal, their JSON differs at most in the order of hash maps and hash sets.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Canonical(Vec<u8>);

impl Canonical {
    /// Returns `None` if the value cannot be serialized.
    pub(super) fn of(value: &impl Serialize) -> Option<Self> {
        Self::encode(value).ok()
    }

    fn encode(value: impl Serialize) -> Result<Self> {
        let mut encoded = Self::default();
        value.serialize(&mut encoded).map(|()| encoded)
    }

    fn scalar(&mut self, value: impl Serialize) -> Result<()> {
        serde_json::to_writer(&mut self.0, &value).map(|()| self.0.push(b','))
    }

    fn open(&mut self, bracket: u8) -> &mut Self {
        self.0.push(bracket);
        self
    }

    fn open_variant(&mut self, name: &str) -> Result<&mut Self> {
        self.open(b'<').scalar(name).map(|()| self)
    }

    fn close(&mut self) -> Result<()> {
        self.0.push(b')');
        Ok(())
    }

    /// Writes the items of a collection, and closes it.
    fn items<C: IntoIterator<Item: Serialize>>(&mut self, collection: C) -> Result<()> {
        if is_hashed::<C>() {
            let mut items = collection.into_iter().map(Self::encode).collect::<Result<Vec<_>>>()?;
            items.sort_unstable();
            items.iter().for_each(|item| self.0.extend(&item.0));
        } else {
            collection.into_iter().try_for_each(|item| item.serialize(&mut *self))?;
        }
        self.close()
    }
}

/// Returns true for a reference to a hash map or hash set. serde tells nothing but the type. If one is missed, an
/// unchanged state may be written again.
fn is_hashed<C>() -> bool {
    ["&std::collections::hash::", "&hashbrown::"].iter().any(|path| std::any::type_name::<C>().starts_with(path))
}

macro_rules! scalars {
    ($($method:ident($type:ty)),*) => {$(
        fn $method(self, value: $type) -> Result<()> {
            self.scalar(value)
        }
    )*};
}

impl Serializer for &mut Canonical {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    scalars! {
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64), serialize_i128(i128),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128),
        serialize_f32(f32), serialize_f64(f64), serialize_bool(bool), serialize_char(char), serialize_str(&str),
        serialize_bytes(&[u8])
    }

    fn collect_seq<C: IntoIterator<Item: Serialize>>(self, items: C) -> Result<()> {
        self.open(b'[').items(items)
    }

    fn collect_map<K: Serialize, V: Serialize, C: IntoIterator<Item = (K, V)>>(self, pairs: C) -> Result<()> {
        self.open(b'{').items(pairs)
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

    fn serialize_map(self, _: Option<usize>) -> Result<Self> {
        Ok(self.open(b'{'))
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Self> {
        Ok(self.open(b'{'))
    }

    fn serialize_struct_variant(self, _: &str, _: u32, name: &str, _: usize) -> Result<Self> {
        Ok(self.open_variant(name)?.open(b'{'))
    }
}

macro_rules! compounds {
    ($($trait:ident: $($method:ident($($name:ident)?)),+;)*) => {$(
        impl ser::$trait for &mut Canonical {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: &str,)? value: &T) -> Result<()> {
                $(self.scalar($name)?;)?
                value.serialize(&mut **self)
            })+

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
    SerializeMap: serialize_key(), serialize_value();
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
