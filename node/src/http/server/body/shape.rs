//! The shape of a JSON request: its lists and maps, each with a limit on the number of entries.
//!
//! Parsed JSON takes many times the memory of its text, so a small request with a million empty objects could be
//! expensive. A route therefore checks the text against a `Shape` before it parses it. The shapes of the requests are
//! in `shapes`.
//!
//! For example, the request `{"tasks": [{…}, {…}]}` could have the shape `Object(&[("tasks", List(limit, &TASK))])`.
//! The check then counts the entries of `tasks`, checks each against the shape `TASK`, and skips all other fields.
//!
//! The check reads the text once and builds nothing. `Shape::check` passes a `ValueWalk` to serde_json, which calls the
//! `visit_…` method for the value that it finds. A list or an object starts a further `ValueWalk` for each entry. At
//! the first entry beyond a limit, the walk stores the refusal in `ShapeTally`, and ends the reading with an error.
//!
//! # Invariants
//!
//! * The check reads at least as far as the parser of the request would. So it can leave all other errors to the
//!   parser.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use tenure_api::diagnostic::{Code, Diagnostic};

/// The shape of a JSON value.
pub(crate) enum Shape {
    /// A value that needs no check, because the request's type parses no list or map from it. The check skips it.
    Plain,
    /// An object, with the fields that are not plain.
    Object(&'static [(&'static str, Shape)]),
    /// A list, with the shape of its entries.
    List(Count, &'static Shape),
    /// A map of plain values.
    Map(Count),
    /// An object that must not be there, with the reason. It stops the recursion of a type that contains itself, such
    /// as a task with a hook.
    Refused(&'static str),
}

/// A limit on the number of entries of a list or map.
pub(crate) struct Count {
    most: usize,
    /// The limit for all such lists of one request together.
    together: Option<usize>,
    /// The entries in words, for example `tasks in a batch`.
    entries: &'static str,
    code: Code,
}

impl Count {
    pub(super) const fn new(most: usize, entries: &'static str, code: Code) -> Self {
        Self { most, together: None, entries, code }
    }

    /// Adds a limit for all such lists of one request together.
    pub(super) const fn together(self, most: usize) -> Self {
        Self { together: Some(most), ..self }
    }
}

impl Shape {
    /// Refuses JSON with a list or map that has too many entries.
    pub(super) fn check(&'static self, json: &[u8]) -> Result<(), Diagnostic> {
        let mut tally = ShapeTally::default();
        // A syntax error is left to the parser. Only a refusal in `tally` matters here.
        let _ =
            ValueWalk { shape: self, tally: &mut tally }.deserialize(&mut serde_json::Deserializer::from_slice(json));
        tally.refusal.map_or(Ok(()), Err)
    }
}

/// The result of a check so far.
#[derive(Default)]
struct ShapeTally {
    /// The number of entries so far in all lists that share a `together` limit. The key is [`Count::entries`].
    totals: BTreeMap<&'static str, usize>,
    refusal: Option<Diagnostic>,
}

impl ShapeTally {
    /// Counts one more entry, and fails if that exceeds a limit. `number` is its position in its list or map, from 1.
    fn add<E: de::Error>(&mut self, count: &Count, number: usize) -> Result<(), E> {
        let Count { most, together, entries, code } = *count;
        if number > most {
            return self.refuse(code, format!("the request has more than {most} {entries}"));
        }
        let Some(together) = together else { return Ok(()) };
        let total = self.totals.entry(entries).or_default();
        *total += 1;
        if *total > together {
            return self.refuse(code, format!("the request has more than {together} {entries}, all lists together"));
        }
        Ok(())
    }

    /// Returns an error that ends the reading.
    fn refuse<E: de::Error>(&mut self, code: Code, why: String) -> Result<(), E> {
        self.refusal = Some(Diagnostic::new(code, why));
        Err(E::custom("refused"))
    }
}

/// Checks one JSON value against its shape.
struct ValueWalk<'a> {
    shape: &'static Shape,
    tally: &'a mut ShapeTally,
}

impl<'de> DeserializeSeed<'de> for ValueWalk<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, source: D) -> Result<(), D::Error> {
        match self.shape {
            Shape::Plain => source.deserialize_ignored_any(IgnoredAny).map(drop),
            _ => source.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for ValueWalk<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list or an object")
    }

    /// Accepts `null`, as for an optional list. A number or a boolean has no method here and ends the check, because
    /// the parser will fail at the same value.
    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        Ok(())
    }

    /// Ignores a string in the place of a list or an object. Serde's default error would quote the whole string.
    fn visit_str<E: de::Error>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        let Shape::List(count, shape) = self.shape else {
            // Serde also parses a struct from an array, whose entries are then the fields in their order. Lists in such
            // an array would escape the check, so only an empty array passes.
            let why = "the request has an array where an object is expected";
            return list.next_element::<IgnoredAny>()?.map_or(Ok(()), |_| self.tally.refuse(Code::Invalid, why.into()));
        };
        let mut number = 0;
        while list.next_element_seed(ValueWalk { shape, tally: self.tally })?.is_some() {
            number += 1;
            self.tally.add(count, number)?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        if let Shape::Refused(why) = self.shape {
            return self.tally.refuse(Code::Invalid, (*why).into());
        }
        let fields = if let Shape::Object(fields) = self.shape { *fields } else { &[] };
        let mut number = 0;
        while let Some(shape) = map.next_key_seed(FieldShape(fields))? {
            map.next_value_seed(ValueWalk { shape, tally: self.tally })?;
            number += 1;
            if let Shape::Map(count) = self.shape {
                self.tally.add(count, number)?;
            }
        }
        Ok(())
    }
}

/// Reads the name of a field, and returns the shape that this list gives for it. A field that is not listed is plain.
struct FieldShape(&'static [(&'static str, Shape)]);

impl<'de> DeserializeSeed<'de> for FieldShape {
    type Value = &'static Shape;

    fn deserialize<D: Deserializer<'de>>(self, source: D) -> Result<Self::Value, D::Error> {
        source.deserialize_bytes(self)
    }
}

impl Visitor<'_> for FieldShape {
    type Value = &'static Shape;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a field")
    }

    fn visit_bytes<E: de::Error>(self, name: &[u8]) -> Result<Self::Value, E> {
        Ok(self.0.iter().find(|(known, _)| known.as_bytes() == name).map_or(&Shape::Plain, |(_, shape)| shape))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROW: Shape = Shape::Object(&[
        ("cells", Shape::List(Count::new(2, "cells", Code::Invalid).together(3), &Shape::Plain)),
        ("notes", Shape::Map(Count::new(1, "notes", Code::Invalid))),
    ]);
    const TABLE: Shape = Shape::Object(&[("rows", Shape::List(Count::new(2, "rows", Code::Invalid), &ROW))]);

    fn refusal(json: &str) -> String {
        TABLE.check(json.as_bytes()).err().map(|why| why.message).unwrap_or_default()
    }

    #[test]
    fn lists_at_their_limits_pass_and_so_do_the_errors_of_the_parser() {
        let full = r#"{"rows": [{"cells": [1, [1, 2, 3]], "notes": {"a": 1}}, {"cells": [3], "notes": null}]}"#;
        for json in [full, r#"{"payload": {"rows": [1, 2, 3]}}"#, "[]", "", r#"{"rows": 7}"#, r#"{"rows": ["#] {
            assert_eq!(refusal(json), "", "{json}");
        }
    }

    #[test]
    fn the_reading_stops_at_the_first_entry_beyond_a_limit() {
        assert_eq!(refusal(r#"{"rows": [{}, {}, {}, this is never read"#), "the request has more than 2 rows");
        assert_eq!(refusal(r#"{"rows": [{"cells": [1, 2, 3"#), "the request has more than 2 cells");
        assert_eq!(refusal(r#"{"rows": [{"notes": {"a": 1, "b": 2"#), "the request has more than 1 notes");
        assert!(refusal(r#"{"rows": [{"cells": [1, 2]}, {"cells": [3, 4"#).contains("3 cells, all lists together"));
    }

    #[test]
    fn another_spelling_hides_no_list() {
        assert_eq!(refusal(r#"{"x": 1e999, "r\u006fws": [{}, {}, {}]}"#), "the request has more than 2 rows");
        assert!(refusal("[[{}, {}, {}]]").contains("an array where an object is expected"));
    }
}
