//! The request in which an external worker reports the result of an attempt, parsed with a bound on its effects.

use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, IgnoredAny, SeqAccess, Visitor};
use serde_json::value::RawValue;
use tenure_api::types::Encoding;
use tenure_state::bounds::MAX_EFFECTS;

/// A [`CompleteAttempt`](tenure_api::types::CompleteAttempt) whose effects are still unparsed JSON.
///
/// Too many effects, or malformed ones, must pause or fail the task, so the request has to be parsed successfully even
/// then. The effects are checked later, when the attempt is known.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Completion {
    pub(crate) attempt: String,
    pub(crate) fence: u64,
    #[serde(default)]
    pub(crate) output: String,
    pub(crate) output_encoding: Option<Encoding>,
    /// The effects, up to the first one beyond the limit.
    #[serde(default, deserialize_with = "first_effects")]
    pub(crate) effects: Vec<Box<RawValue>>,
    pub(crate) warning: Option<String>,
}

/// Reads at most `MAX_EFFECTS + 1` effects of a list, and skips the rest. The extra effect shows the caller that the
/// list was too long.
pub(crate) fn first_effects<'de, D: Deserializer<'de>>(source: D) -> Result<Vec<Box<RawValue>>, D::Error> {
    source.deserialize_seq(FirstEffects)
}

struct FirstEffects;

impl<'de> Visitor<'de> for FirstEffects {
    type Value = Vec<Box<RawValue>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of effects")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut effects = Vec::new();
        while effects.len() <= MAX_EFFECTS {
            let Some(effect) = list.next_element()? else { return Ok(effects) };
            effects.push(effect);
        }
        while list.next_element::<IgnoredAny>()?.is_some() {}
        Ok(effects)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tenure_api::types::CompleteAttempt;

    use super::*;

    #[test]
    fn every_field_is_read_and_one_effect_beyond_the_limit() {
        for (sent, kept) in [(1, 1), (MAX_EFFECTS, MAX_EFFECTS), (10_000, MAX_EFFECTS + 1)] {
            let complete = CompleteAttempt {
                attempt: "t1#1".into(),
                fence: 7,
                output: "done".into(),
                output_encoding: Some(Encoding::Utf8),
                effects: vec![json!({ "add": "a" }); sent],
                warning: Some("cut".into()),
            };
            let read: Completion = serde_json::from_slice(&serde_json::to_vec(&complete).unwrap()).unwrap();
            assert_eq!((read.fence, read.effects.len(), read.effects[0].get()), (7, kept, r#"{"add":"a"}"#));
        }
    }
}
