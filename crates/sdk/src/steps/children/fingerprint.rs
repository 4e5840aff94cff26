//! The fingerprint of a value: a hash that ignores the order in maps and hash sets, which differs in each attempt.
//!
//! A later attempt must match its inputs with the children that an earlier attempt has submitted (see `inputs`). If an
//! input contains a `HashSet`, equal values can have different JSON, so their bytes cannot be compared.
//!
//! The order in lists and tuples counts. JSON cannot tell those from sets, so the hash is made from the typed value.
//! A fingerprint is never stored.

use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};

use crate::canonical::Sorted;
use crate::handler::task;

pub(super) type Fingerprint = [u8; 32];

/// Returns the fingerprint of an input as a handler reads it, or `None` if it cannot be decoded as a `T`.
pub(super) fn of<T: Serialize + DeserializeOwned>(payload: &[u8]) -> Option<Fingerprint> {
    let input = Sorted(task::decode::<T>(payload).ok()?);
    let json = match serde_json::to_value(&input) {
        Ok(mut value) => {
            value.sort_all_objects();
            value.to_string()
        }
        // A `Value` holds no integer of more than 64 bits.
        Err(_) => serde_json::to_string(&input).ok()?,
    };
    Some(Sha256::digest(json).into())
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
        #[derive(Serialize, serde::Deserialize)]
        struct Flat {
            #[serde(flatten)]
            rest: HashMap<String, u8>,
        }
        type Carts = HashMap<String, HashSet<u8>>;
        assert!(are_same::<Carts>(r#"{"a":[1,2,3,4,5,6,7,8],"b":[]}"#, r#"{"b":[],"a":[8,7,6,5,4,3,2,1]}"#));
        assert!(!are_same::<Carts>(r#"{"a":[1],"b":[2]}"#, r#"{"a":[2],"b":[1]}"#));
        assert!(are_same::<Flat>(r#"{"a":1,"b":2,"c":3,"d":4}"#, r#"{"d":4,"c":3,"b":2,"a":1}"#));
        assert!(!are_same::<(u8, u8)>("[1,2]", "[2,1]"));
        assert!(!are_same::<Vec<HashSet<u8>>>("[[1],[2]]", "[[2],[1]]"));
        assert!(!are_same::<Box<[HashSet<u8>]>>("[[1],[2]]", "[[2],[1]]"));
        assert!(!are_same::<Result<u8, u8>>(r#"{"Ok":1}"#, r#"{"Err":1}"#));
        assert!(!are_same::<serde_json::Value>("1", r#""1""#));
    }
}
