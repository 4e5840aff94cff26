//! Tests of the names of tasks.

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::*;

#[test]
fn a_mistyped_id_is_no_key() {
    assert_eq!("order-17".parse(), Ok(TaskName::Key("order-17".into())));
    for slip in ["42", "T42", "t42#1", "t1,t2", "t1\nt2", "", "key:"] {
        assert!(slip.parse::<TaskName>().is_err(), "{slip}");
    }
}

#[test]
fn each_id_stays_an_id_and_each_key_can_be_named() {
    let (mut random, parts) = (StdRng::seed_from_u64(1), ["t", "4", "0", "#", " ", "ü", KEY]);
    for round in 0..2_000 {
        let text: String = (0..=round % 4).map(|_| *parts.choose(&mut random).unwrap()).collect();
        let id = text.parse::<TaskName>().ok().filter(|name| matches!(name, TaskName::Id(_)));
        assert_eq!(id, parse::task(&text).ok().map(TaskName::Id));
        assert_eq!(format!("{KEY}{text}").parse(), Ok(TaskName::Key(text)));
    }
}
