//! Records with numbered fields, which can get new fields although the binary encoding has no field names. The idea is
//! the same as in Protocol Buffers.
//!
//! Suppose that a release adds an option to tasks. As an ordinary field of the struct, it would change the encoding of
//! every task, so stored data and the messages of older nodes could not be read. As a numbered field, it only adds an
//! item to a list in those tasks that use the option.
//!
//! Such a record is encoded as its required fields, followed by a list of `(number, bytes)` for the others. The macro
//! `numbered!` declares it:
//!
//! ```text
//! numbered! {
//!     pub struct Example {
//!         pub name: String,                     // required, and always encoded
//!     } and {
//!         1 => pub tenant: Option<String>,      // field number 1
//!         2, V12 => pub owner: Option<String>,  // field number 2, since cluster version 12
//!     }
//! }
//! ```
//!
//! That gives an ordinary struct with these fields, `Example::new(name)`, and the encoding. The struct also gets the
//! field `unknown`, which keeps the items of the list that this build does not know. Read `Fields`, the list, and the
//! trait `Numbered` first, because the macros only call them for each field.
//!
//! The *golden bytes* are recorded encodings, with which a test detects any change of a released format.
//!
//! # Invariants
//!
//! * The list is in ascending order, and leaves out default values. So a new field changes neither the bytes nor the
//!   hash of a record that does not use it.
//! * A field of a later release is kept, and encoded again. The reader of an answer ignores it. In a command or a
//!   snapshot it is refused ([`Numbered::check_known`]), because replicas must not differ. The exception is a record
//!   that is declared with `numbered_in_old_form`: its unknown fields are accepted. An older replica would ignore such
//!   a field, so a rule of the state may read it only from the cluster version on that introduced the rule.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::version::Version;
use crate::wire::{self, WireError};
use crate::{Refusal, RefusalCode, Refused};

/// Declares a record. Its required fields never change. Each further field has a number that is never used again, and a
/// type with a default. A field that is newer than the floor also names its cluster version.
///
/// A second declaration, `pub struct Part in part { … }`, groups some numbered fields in the record's field `part`.
/// They are encoded as if they were the record's own, so the two structs share their numbers.
macro_rules! numbered {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {
            $($(#[$required_doc:meta])* $required_visibility:vis $required:ident: $required_type:ty,)*
        } and {
            $($(#[$doc:meta])* $number:literal $(, $since:ident)? => $field_visibility:vis $field:ident: $type:ty,)*
        }
        $(
            $(#[$part_attribute:meta])*
            pub struct $part_name:ident in $part:ident {
                $(
                    $(#[$part_doc:meta])*
                    $part_number:literal $(, $part_since:ident)? => pub $part_field:ident: $part_type:ty,
                )*
            }
        )?
    ) => {
        $(#[$attribute])*
        #[non_exhaustive]
        $visibility struct $name {
            $($(#[$required_doc])* $required_visibility $required: $required_type,)*
            $($(#[$doc])* $field_visibility $field: $type,)*
            $(
                #[doc = concat!("Its [`", stringify!($part_name), "`].")]
                pub $part: $part_name,
            )?
            pub(crate) unknown: $crate::numbered::Fields,
        }

        $(
            $(#[$part_attribute])*
            pub struct $part_name {
                $($(#[$part_doc])* pub $part_field: $part_type,)*
            }
        )?

        impl $name {
            /// Returns a record whose numbered fields have their defaults.
            #[must_use]
            $visibility fn new($($required: $required_type),*) -> Self {
                Self {
                    $($required,)*
                    $($field: Default::default(),)*
                    $($part: Default::default(),)?
                    unknown: Default::default(),
                }
            }

            /// Adds a sample of each numbered field to the golden bytes.
            #[inline]
            pub(crate) fn check_fields(forms: &mut $crate::forms::Forms) {
                $(forms.check::<$type>(concat!(stringify!($name), ".", $number, ".", stringify!($field)));)*
                $($(
                    let name = concat!(stringify!($name), ".", $part_number, ".", stringify!($part_field));
                    forms.check::<$part_type>(name);
                )*)?
            }
        }

        impl $crate::numbered::Numbered for $name {
            #[deny(unreachable_patterns, reason = "two fields have the same number")]
            fn version_of(number: u16) -> Option<$crate::version::Version> {
                match number {
                    $($number => Some($crate::version::Version::FLOOR$(.max($crate::version::Version::$since))?),)*
                    $($($part_number => {
                        Some($crate::version::Version::FLOOR$(.max($crate::version::Version::$part_since))?)
                    })*)?
                    _ => None,
                }
            }

            fn fields(&self) -> $crate::numbered::Fields {
                self.unknown.clone()
                    $(.with($number, &self.$field))*
                    $($(.with($part_number, &self.$part.$part_field))*)?
            }

            fn field_numbers(&self) -> impl Iterator<Item = u16> {
                let known: [Option<u16>; _] = [
                    $($crate::numbered::is_set(&self.$field).then_some($number),)*
                    $($($crate::numbered::is_set(&self.$part.$part_field).then_some($part_number),)*)?
                ];
                known.into_iter().flatten().chain(self.unknown.numbers())
            }

            fn fields_size(&self) -> usize {
                self.unknown.size()
                    $(+ $crate::numbered::field_size(&self.$field))*
                    $($(+ $crate::numbered::field_size(&self.$part.$part_field))*)?
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serde::Serialize::serialize(&($(&self.$required,)* $crate::numbered::Numbered::fields(self),), serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                // Decode the whole list, and take each known field out of it. The unknown ones remain.
                let ($($required,)* mut unknown,): ($($required_type,)* $crate::numbered::Fields,) =
                    serde::Deserialize::deserialize(deserializer)?;
                Ok(Self {
                    $($required,)*
                    $($field: unknown.take($number).map_err(serde::de::Error::custom)?,)*
                    $($part: $part_name {
                        $($part_field: unknown.take($part_number).map_err(serde::de::Error::custom)?,)*
                    },)?
                    unknown,
                })
            }
        }
    };
}
pub(crate) use numbered;

/// Declares a record with numbered fields whose released encoding has no list for them. Code in `migration` stores each
/// field in a part of the old encoding that all releases pass on unchanged, such as a label of a worker's offer. So the
/// fields need no cluster version.
macro_rules! numbered_in_old_form {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident {
            $($(#[$old_doc:meta])* pub $old:ident: $old_type:ty,)*
        } and {
            $($(#[$doc:meta])* $number:literal => pub $field:ident: $type:ty,)*
        }
    ) => {
        $(#[$attribute])*
        pub struct $name {
            $($(#[$old_doc])* pub $old: $old_type,)*
            $($(#[$doc])* pub $field: $type,)*
        }

        impl $name {
            /// Encodes the numbered fields that are set.
            pub(crate) fn fields(&self) -> $crate::numbered::Fields {
                $crate::numbered::Fields::default()$(.with($number, &self.$field))*
            }

            /// Sets a field. Returns false if it is unknown, or would not be encoded as these bytes again.
            #[deny(unreachable_patterns, reason = "two fields have the same number")]
            pub(crate) fn set_field(&mut self, number: u16, bytes: &[u8]) -> bool {
                match number {
                    $($number => $crate::numbered::set_exactly(&mut self.$field, bytes),)*
                    _ => false,
                }
            }

            /// Adds a sample of each numbered field to the golden bytes.
            #[inline]
            pub(crate) fn check_fields(forms: &mut $crate::forms::Forms) {
                $(forms.check::<$type>(concat!(stringify!($name), ".", $number, ".", stringify!($field)));)*
            }
        }
    };
}
pub(crate) use numbered_in_old_form;

/// Decodes `bytes` into `field`. Returns false and changes nothing unless [`Fields::with`] would encode the value as
/// exactly these bytes again. That excludes the default value, which is never written.
pub(crate) fn set_exactly<T: Serialize + DeserializeOwned + Default + PartialEq>(field: &mut T, bytes: &[u8]) -> bool {
    let Ok(value) = wire::decode::<T>(bytes, wire::MAX_ENCODED) else { return false };
    let is_exact = Fields::default().with(0, &value).iter().any(|(_, again)| again == bytes);
    if is_exact {
        *field = value;
    }
    is_exact
}

/// Returns true unless a field has its default value.
#[inline]
pub(crate) fn is_set<T: Default + PartialEq>(value: &T) -> bool {
    *value != T::default()
}

/// Returns the number of bytes that one field contributes to [`Fields::size`].
pub(crate) fn field_size<T: Serialize + Default + PartialEq>(value: &T) -> usize {
    if is_set(value) { FIELD_BYTES + wire::encoded_len(value) } else { 0 }
}

/// A record with numbered fields. The methods do not look into nested records.
pub(crate) trait Numbered {
    /// Returns the first cluster version that accepts a field, if this build knows it.
    fn version_of(number: u16) -> Option<Version>;

    /// Encodes the numbered fields that are set.
    fn fields(&self) -> Fields;

    /// Returns the numbers of these fields, without encoding them.
    fn field_numbers(&self) -> impl Iterator<Item = u16>;

    /// Returns the [size](Fields::size) of these fields. It allocates nothing, because each change of a task needs it.
    fn fields_size(&self) -> usize;

    /// Returns the first cluster version that has all fields that are set.
    fn fields_since(&self) -> Version {
        let since = |number| Self::version_of(number).unwrap_or(Version::NEWEST.next());
        self.field_numbers().map(since).fold(Version::FLOOR, Ord::max)
    }

    /// Refuses a field that this build does not know.
    fn check_known(&self) -> Result<(), Refused> {
        match self.field_numbers().find(|number| Self::version_of(*number).is_none()) {
            Some(field) => Err(Refusal { field, ..Refusal::new(RefusalCode::UNKNOWN_FIELD) }.into()),
            None => Ok(()),
        }
    }
}

/// Encoded fields with their numbers, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<(u16, Bytes)>")]
pub(crate) struct Fields(Vec<(u16, Bytes)>);

impl Fields {
    /// Adds a field, unless it has its default value.
    #[inline]
    pub fn with<T: Serialize + Default + PartialEq>(mut self, number: u16, value: &T) -> Self {
        if is_set(value) {
            self.insert(number, value);
        }
        self
    }

    // With this in its own function, `with` is small enough to be inlined.
    #[inline(never)]
    fn insert<T: Serialize>(&mut self, number: u16, value: &T) {
        let bytes = wire::encode(value, usize::MAX).expect("a field is plain data");
        self.0.insert(self.0.partition_point(|(other, _)| *other < number), (number, bytes.into()));
    }

    /// Removes a field and decodes it. A missing one has its default value.
    pub(crate) fn take<T: DeserializeOwned + Default>(&mut self, number: u16) -> Result<T, WireError> {
        let index = self.numbers().position(|other| other == number);
        index.map_or_else(|| Ok(T::default()), |index| wire::decode(&self.0.remove(index).1, wire::MAX_ENCODED))
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.0.iter().map(|(_, bytes)| FIELD_BYTES + bytes.len()).sum()
    }

    /// Returns the number and the bytes of each field.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u16, &[u8])> {
        self.0.iter().map(|(number, bytes)| (*number, &bytes[..]))
    }

    /// Returns the number of each field.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u16> {
        self.0.iter().map(|(number, _)| *number)
    }
}

impl TryFrom<Vec<(u16, Bytes)>> for Fields {
    type Error = &'static str;

    fn try_from(fields: Vec<(u16, Bytes)>) -> Result<Self, Self::Error> {
        let is_ordered = fields.is_sorted_by(|one, next| one.0 < next.0);
        is_ordered.then_some(Self(fields)).ok_or("the numbers of the fields do not ascend")
    }
}

/// The greatest size of the number and the length of a field, in bytes.
const FIELD_BYTES: usize = 8;

#[cfg(test)]
mod tests;
