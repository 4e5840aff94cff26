//! Golden bytes: tests that fail when the encoding of a message or of stored data changes.
//!
//! Nodes of different releases exchange messages, and a node reads the data directory of another release. So encodings
//! may grow, but they never change. Every crate with an encoding has a file `forms.txt` with samples, and a test that
//! makes the same samples again with [`Forms`].
//!
//! No sample is written by hand. `Sampler` is a serde deserializer without any input: whenever a type asks it for a
//! field, it makes up a value. Each field gets another number, and each enum takes the variant in the name of the
//! sample. For example, `Body::Consensus::Vote` is a `Body` that contains a `Consensus` message, which is a `Vote`.
//! Other enums take their first variant.
//!
//! A test calls `Forms::open`, then `check` for each type, and finally `finish`, which compares the samples with the
//! file.
//!
//! # Invariants
//!
//! * Every variant of every enum in a checked type has a sample, whose name ends with this variant. A
//!   [retired](wire::Retired) variant has none.
//! * `TENURE_BLESS=1` adds lines to the file. It never changes or removes one.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::iter;
use std::path::PathBuf;

use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, EnumAccess, Error as _, IntoDeserializer, VariantAccess, Visitor};
use serde::{Deserializer, Serialize};

use crate::wire;

/// Compares samples with a file. Each line has a name, two spaces, and the bytes or field names.
#[derive(Debug)]
pub struct Forms {
    path: PathBuf,
    /// The lines of the file.
    golden: BTreeSet<String>,
    /// The lines that the present code produces.
    found: BTreeSet<String>,
    /// The variants that have a sample.
    covered: BTreeSet<Variant>,
}

/// An enum, by its name and variants, and the index of one variant.
type Variant = (&'static str, &'static [&'static str], usize);

impl Forms {
    /// Reads the file, if it exists.
    #[must_use]
    pub fn open(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let text = fs::read_to_string(&path).unwrap_or_default();
        let golden = text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect();
        Self { path, golden, found: BTreeSet::new(), covered: BTreeSet::new() }
    }

    /// Makes samples of the type with the name `root`: those in the file, and one for every variant that has none.
    ///
    /// Serde cannot list the variants of a type in advance, so they are discovered. For example, the first sample of
    /// `Body` reveals the variant `Body::Consensus`, and the sample of that variant reveals `Body::Consensus::Vote`.
    ///
    /// # Panics
    ///
    /// Panics if a sample cannot be encoded and decoded.
    pub fn check<T: Serialize + DeserializeOwned>(&mut self, root: &str) {
        // Begin with the type itself, and the names that the file has for it.
        let mut names: Vec<String> = self.golden.iter().map(|line| name(line).to_owned()).collect();
        names.retain(|name| name.strip_prefix(root).is_some_and(|rest| rest.starts_with("::")));
        names.push(root.to_owned());

        // When these are done, continue with the variants that were discovered and have no sample yet.
        let mut missing: Vec<(String, Variant)> = Vec::new();
        while let Some(name) = names.pop().or_else(|| missing.first().map(|(name, _)| name.clone())) {
            let (value, Sample { name, chosen, enums, fields, .. }) = sample::<T>(root, name);
            let bytes = wire::encode(&value, wire::MAX_MESSAGE).expect("a sample is short");
            let again = wire::decode::<T>(&bytes, wire::MAX_MESSAGE).expect("a sample can be decoded");
            assert_eq!(wire::encode(&again, wire::MAX_MESSAGE).as_ref(), Ok(&bytes), "{name} is decoded as it was");
            // If the file names a variant that was removed, the sampler has chosen none, and has made a value of
            // another variant. That value is not added, so `finish` reports the line as lost.
            if name == root || !chosen.is_empty() {
                self.add(&name, &bytes);
            }
            // The variant that this sample was made for is covered. All other variants that it has met need samples.
            self.found.extend(fields);
            self.covered.extend(chosen);
            missing.extend(enums);
            missing.retain(|(_, variant)| !self.covered.contains(variant));
        }
    }

    /// Adds a sample that has its own encoding.
    pub fn add(&mut self, name: &str, bytes: &[u8]) {
        self.found.insert(format!("{name}  {}", crate::text::hex(bytes)));
    }

    /// Compares the samples with the file. Adds missing lines to the file if `TENURE_BLESS` is set.
    ///
    /// # Panics
    ///
    /// Panics if the file has other lines, with a message that says what to do.
    pub fn finish(self) {
        let Self { path, golden, found, .. } = self;
        let file = path.display();
        let only_in = |one: &BTreeSet<String>, other| one.difference(other).map(|line| format!("{line}\n")).collect();
        let (lost, new): (String, String) = (only_in(&golden, &found), only_in(&found, &golden));
        assert!(lost.is_empty(), "{file} has these lines:\n{lost}\nthe code makes these:\n{new}\n{CHANGED}");
        if std::env::var_os("TENURE_BLESS").is_some() {
            let text: String = found.iter().map(|line| format!("{line}\n")).collect();
            fs::write(&path, format!("{HEAD}{text}")).unwrap_or_else(|error| panic!("{file}: {error}"));
        } else {
            assert!(new.is_empty(), "{file} lacks these lines:\n{new}\n{ADDED}");
        }
    }
}

/// Returns a value for every variant of every enum in a type, each with the name of its variant. So a test can go
/// through all kinds of messages.
///
/// # Panics
///
/// Panics if a field has a type that the sampler does not support, such as a float. No message has such a field.
#[must_use]
pub fn samples<T: DeserializeOwned>(root: &str) -> Vec<(String, T)> {
    let (mut samples, mut covered) = (Vec::new(), BTreeSet::new());
    let mut missing: Vec<(String, Variant)> = Vec::new();
    // The first sample shows which variants there are.
    let mut next = Some(root.to_owned());
    while let Some(name) = next {
        let (value, Sample { name, chosen, enums, .. }) = sample(root, name);
        if !chosen.is_empty() {
            samples.push((name, value));
        }
        covered.extend(chosen);
        missing.extend(enums);
        missing.retain(|(_, variant)| !covered.contains(variant));
        next = missing.first().map(|(name, _)| name.clone());
    }
    samples
}

/// Makes up the value with this name.
fn sample<T: DeserializeOwned>(root: &str, name: String) -> (T, Sample) {
    let sample = RefCell::new(Sample { name, inside: root.to_owned(), ..Sample::default() });
    let value = T::deserialize(Sampler(&sample)).expect("the sampler knows all types of fields");
    (value, sample.into_inner())
}

/// Returns the name at the beginning of a line.
fn name(line: &str) -> &str {
    line.split("  ").next().unwrap_or_default()
}

const HEAD: &str = "\
# The encoding of everything that nodes send or store here. Nodes of other releases rely on it, so no line ever changes.
# `TENURE_BLESS=1 cargo test --lib forms` adds the lines of new variants. See CONTRIBUTING.md.
";

const ADDED: &str = "\
Is each new variant at the end of its enum, and unused until the cluster has reached the version of the next release?
Then run this test again with TENURE_BLESS=1, which adds the lines. See CONTRIBUTING.md.";

const CHANGED: &str = "\
You changed the encoding of something that nodes send or store. Nodes of other releases cannot read it, so undo this.
Never change, move or remove a field or a variant. Add a numbered field or a last variant instead, and give it the
version of the next release with `since`. See CONTRIBUTING.md.
Only if you renamed something, or if no release has this form yet: delete the old lines from the file, and run this test
again with TENURE_BLESS=1.";

/// A sample while it is made.
#[derive(Default)]
struct Sample {
    /// The name, which lists the variants to choose.
    name: String,
    /// The path of the variants that enclose the field that is being made, for example `Body::Consensus`.
    inside: String,
    /// The last number that a field got.
    number: u8,
    /// The variant at the end of the name, once the sampler has reached it. Empty if there is no such variant.
    chosen: Vec<Variant>,
    /// All variants of all enums in the sample, each with the name of its own sample.
    enums: Vec<(String, Variant)>,
    /// Lines with the names of fields. They show if two fields of the same type have changed places.
    fields: BTreeSet<String>,
}

impl Sample {
    /// Returns the index of the variant to take.
    fn choose(&mut self, kind: &'static str, variants: &'static [&'static str]) -> usize {
        let names: Vec<String> = variants.iter().map(|variant| format!("{}::{variant}", self.inside)).collect();
        // Take the variant that the sample's name passes through or ends at, or else the first one.
        let is_wanted =
            |name: &String| self.name.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"));
        let index = names.iter().position(is_wanted).unwrap_or(0);
        self.inside.clone_from(&names[index]);
        if self.inside == self.name {
            self.chosen.push((kind, variants, index));
        }
        let in_use = (0..).zip(names).filter(|&(index, _): &(usize, _)| !variants[index].starts_with("Retired"));
        self.enums.extend(in_use.map(|(index, name)| (name, (kind, variants, index))));
        index
    }

    fn note_fields(&mut self, of: &str, fields: &[&str]) {
        self.fields.insert(format!("fields of {of}  {}", fields.join(" ")));
    }
}

/// A deserializer without input, which makes up a value.
#[derive(Clone, Copy)]
struct Sampler<'a>(&'a RefCell<Sample>);

impl Sampler<'_> {
    fn number(self) -> u8 {
        let mut sample = self.0.borrow_mut();
        sample.number += 1;
        sample.number
    }
}

/// Implements the deserializer's methods for numbers. Each row has the type, the two serde methods, and an offset that
/// is added to the number. So each type has its own range, and the encoding shows the type.
macro_rules! numbers {
    ($($number:ident $deserialize:ident $visit:ident $from:expr,)+) => {
        $(fn $deserialize<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(($from) + $number::from(self.number()))
        })+
    };
}

impl<'de> Deserializer<'de> for Sampler<'_> {
    type Error = Error;

    numbers! {
        u16 deserialize_u16 visit_u16 1 << 8,
        u32 deserialize_u32 visit_u32 1 << 16,
        u64 deserialize_u64 visit_u64 1 << 32,
        u128 deserialize_u128 visit_u128 1 << 64,
        i32 deserialize_i32 visit_i32 -1 << 16,
        i64 deserialize_i64 visit_i64 -1 << 32,
    }

    fn deserialize_u8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u8(self.number())
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(true)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(self.number().to_string())
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_byte_buf(vec![self.number()])
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(1, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(MapDeserializer::new(iter::once((self, self))))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new(iter::repeat_n(self, len)))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.borrow_mut().note_fields(name, fields);
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // `choose` extends the path in `inside` by the variant. The path is restored after that variant's fields.
        let outside = self.0.borrow().inside.clone();
        let index = self.0.borrow_mut().choose(name, variants);
        let value = visitor.visit_enum(Choice(self, index));
        self.0.borrow_mut().inside = outside;
        value
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("no message and no stored value has a field of this type"))
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    serde::forward_to_deserialize_any! { i8 i16 f32 f64 char bytes unit unit_struct identifier ignored_any }
}

impl<'de> IntoDeserializer<'de> for Sampler<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// The index of a variant, and the source of its fields.
struct Choice<'a>(Sampler<'a>, usize);

impl<'de, 'a> EnumAccess<'de> for Choice<'a> {
    type Error = Error;
    type Variant = Sampler<'a>;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Sampler<'a>), Error> {
        let index: serde::de::value::UsizeDeserializer<Error> = self.1.into_deserializer();
        Ok((seed.deserialize(index)?, self.0))
    }
}

impl<'de> VariantAccess<'de> for Sampler<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        let mut sample = self.0.borrow_mut();
        let variant = sample.inside.rsplit("::").next().unwrap_or_default().to_owned();
        sample.note_fields(&variant, fields);
        drop(sample);
        self.deserialize_tuple(fields.len(), visitor)
    }
}
