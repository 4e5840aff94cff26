//! The syntax of a command in a script: its words, and the durations among them.

use std::collections::BTreeMap;

use crate::options::{MS, SECOND};

/// The words of a command: plain words, and values by name.
pub struct Words<'a> {
    pub plain: Vec<&'a str>,
    pub named: BTreeMap<&'a str, &'a str>,
}

impl<'a> Words<'a> {
    pub fn of(line: &'a str) -> Self {
        let words = line.split_whitespace();
        let (named, plain): (Vec<&str>, Vec<&str>) = words.partition(|word| word.contains('='));
        Self { plain, named: named.into_iter().filter_map(|word| word.split_once('=')).collect() }
    }

    pub fn number(&self, name: &str, otherwise: u64) -> u64 {
        self.named.get(name).map_or(otherwise, |text| text.parse().expect("a number"))
    }
}

pub fn span(text: &str) -> u64 {
    let (number, unit) = text.split_at(text.find(|letter: char| letter.is_alphabetic()).expect("a time has a unit"));
    let number: u64 = number.parse().expect("a number");
    match unit {
        "s" => number * SECOND,
        "ms" => number * MS,
        other => panic!("unknown unit {other}"),
    }
}
