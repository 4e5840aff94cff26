//! The amounts that a waiting task lacks, in words.

use protocol::state::Resources;

/// Names the amounts that none of some workers has, such as `memory=64GiB (the most is 30GiB)`. Returns `None` if one
/// of them has enough, or if there is none.
pub fn shortage(asked: &Resources, available: impl IntoIterator<Item = Resources>) -> Option<String> {
    let mut most: Option<Resources> = None;
    for available in available {
        if available.covers(asked) {
            return None;
        }
        let most = most.get_or_insert_default();
        asked.iter().for_each(|(name, _)| most.set(name, available.get(name).max(most.get(name))));
    }
    let most = most?;
    let words = asked.iter().filter(|&(name, amount)| most.get(name) < amount).map(|(name, amount)| {
        let most = Resources::amount_text(name, most.get(name));
        format!("{} (the most is {most})", Resources::from_iter([(name, amount)]))
    });
    Some(words.reduce(|all, next| format!("{all} and {next}")).unwrap_or_else(|| format!("{asked} together")))
}
