//! Two releases of one record read each other's bytes.

#![expect(dead_code, reason = "these records have no golden bytes")]

use std::assert_matches;

use super::*;
use crate::dice::Dice;

numbered! {
    #[derive(Debug, PartialEq)]
    struct Early {
        id: u64,
    } and {
        2 => name: String,
    }
}

numbered! {
    #[derive(Debug, PartialEq)]
    struct Late {
        id: u64,
    } and {
        2 => name: String,
        1, NEWEST => memory: Option<u64>,
    }
}

numbered! {
    #[derive(Debug, PartialEq)]
    struct Grouped {
        id: u64,
    } and {
        2 => name: String,
    }

    /// The field that `Late` has added.
    #[derive(Debug, Default, PartialEq)]
    pub struct Needs in needs {
        /// The memory.
        1, NEWEST => pub memory: Option<u64>,
    }
}

fn bytes(value: &impl Serialize) -> Vec<u8> {
    wire::encode(value, 1_000).unwrap()
}

fn late() -> Late {
    Late { name: "a".into(), memory: Some(0), ..Late::new(7) }
}

#[test]
fn a_new_field_changes_nothing_until_it_is_set() {
    let unused = Late { memory: None, ..late() };
    assert_eq!(bytes(&unused), [1, 7, 1, 2, 3, 1, 1, b'a']);
    assert_eq!(bytes(&unused), bytes(&Early { name: "a".into(), ..Early::new(7) }));
    assert_eq!(
        [Late::new(7), unused, late()].map(|it| it.fields_since()),
        [Version::FLOOR, Version::FLOOR, Version::NEWEST]
    );
}

#[test]
fn the_fields_of_a_part_are_encoded_as_the_records_own() {
    let grouped = Grouped { name: "a".into(), needs: Needs { memory: Some(0) }, ..Grouped::new(7) };
    assert_eq!(bytes(&grouped), bytes(&late()));
    assert_eq!((grouped.fields_size(), grouped.fields_since()), (late().fields_size(), Version::NEWEST));
    assert_eq!(wire::decode(&bytes(&late()), 100), Ok(grouped));
}

#[test]
fn an_unknown_field_is_passed_on_but_never_accepted() {
    let early: Early = wire::decode(&bytes(&late()), 100).unwrap();
    assert_eq!(early.name, "a");
    assert_eq!(wire::decode(&bytes(&early), 100), Ok(late()));
    assert!(early.fields_since() > Version::NEWEST);
    assert_matches!(early.check_known(), Err(Refused::Coded(refusal)) if refusal.field == 1);
}

#[test]
fn the_counted_size_is_that_of_the_encoded_fields() {
    for record in [Late::new(7), late(), Late { name: "a".repeat(300), memory: Some(u64::MAX), ..late() }] {
        let early: Early = wire::decode(&bytes(&record), 1_000).unwrap();
        assert_eq!([record.fields_size(), early.fields_size()], [record.fields().size(); 2]);
    }
}

#[test]
fn repeated_and_unordered_numbers_are_refused() {
    for numbers in [[8u16, 8], [9, 8]] {
        let fields = Vec::from(numbers.map(|number| (number, Bytes::new())));
        assert!(wire::decode::<Late>(&bytes(&(7u64, fields)), 100).is_err());
    }
}

#[test]
fn damaged_bytes_are_refused_or_have_a_stable_meaning() {
    let mut dice = Dice(1);
    for _ in 0..10_000 {
        let mut input = bytes(&late());
        for _ in 0..=dice.below(3) {
            let index = dice.below(input.len() as u64) as usize;
            input[index] = (dice.below(12) as u8).wrapping_sub(6);
        }
        if let Ok(record) = wire::decode::<Late>(&input, 100) {
            assert_eq!(wire::decode(&bytes(&record), 100), Ok(record));
        }
    }
}
