//! The encoding of offers.

use super::*;
use tenure_state::dice::Dice;
use tenure_state::wire;

fn encoded(value: &impl serde::Serialize) -> Vec<u8> {
    wire::encode(value, wire::MAX_MESSAGE).unwrap()
}

fn received<T: serde::de::DeserializeOwned>(value: &impl serde::Serialize) -> T {
    wire::decode(&encoded(value), wire::MAX_MESSAGE).unwrap()
}

fn with_build(label: &str) -> WorkerOffer {
    let labels = [(Build::LABEL.to_owned(), label.to_owned())].into();
    Offer { kinds: ["a".to_owned()].into(), labels, ..Offer::default() }.into()
}

#[test]
fn an_old_offer_keeps_its_bytes_its_size_and_its_labels() {
    let names = ["", "zone", "tenure.build", "tenure.failing", "tenure.slots ", "tenure.slots a", "tenure.x"];
    let long = format!("1\n{}\nwhy", "é".repeat(200));
    let values =
        ["", "7", "7 0.7.0", "+7 x", "0 2", "00 2", "x 1", "1\na\nwhy", "01\na\nb", "1\na\nb\nc", long.as_str()];
    for seed in 0..2_000 {
        let mut dice = Dice(seed);
        let mut pick = |texts: &[&str]| texts[dice.below(texts.len() as u64) as usize].to_owned();
        let old = Offer { labels: (0..seed % 8).map(|_| (pick(&names), pick(&values))).collect(), ..Offer::default() };
        let new: WorkerOffer = received(&old);
        assert_eq!(encoded(&new), encoded(&old), "seed {seed}");
        let size: usize = old.labels.iter().map(|(name, value)| name.len() + value.len() + 16).sum();
        assert_eq!(new.size(), size, "seed {seed}");
        assert!(old.labels.iter().all(|(name, value)| new.has_label(name, value)), "seed {seed}");
    }
}

#[test]
fn numbered_fields_pass_through_an_earlier_release() {
    let new = WorkerOffer { never_votes: true, zone_label: Some("z".into()), ..WorkerOffer::default() };
    let old: Offer = received(&new);
    let labels: Vec<_> = old.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    assert_eq!(labels, [("tenure.field 1", "0101"), ("tenure.field 2", "0101017a")]);
    assert_eq!(received::<WorkerOffer>(&old), new);
    assert_eq!(new.max_labels(), 61);
}

#[test]
fn an_unknown_or_malformed_field_stays_a_label() {
    let numbers = ["999", "01", "+1", "", "65537"].map(|number| (number, "0101"));
    let flags = ["", "010", "0100", "0102", "010100", "01+1", "0é1"].map(|value| ("1", value));
    let texts = ["0101017A", "0101fb01007a", "0101027a"].map(|value| ("2", value));
    for (number, value) in numbers.into_iter().chain(flags).chain(texts) {
        let old = Offer { labels: [(format!("tenure.field {number}"), value.to_owned())].into(), ..Offer::default() };
        let new: WorkerOffer = received(&old);
        assert_eq!(encoded(&new), encoded(&old));
        assert_eq!(new, WorkerOffer { labels: old.labels, ..WorkerOffer::default() });
    }
}

#[test]
fn a_build_comes_back_from_its_label_and_anything_else_is_the_first_release() {
    for label in ["7 1.2.3 beta", "+07 1.2.3 beta"] {
        assert_eq!(with_build(label).build, Some(Build { speaks: Version(7), release: "1.2.3 beta".into() }));
    }
    for label in ["", "7", "x 1", "-1 1", "99999 1"] {
        assert_eq!(with_build(label).speaks(), Version::FIRST, "{label:?}");
    }
}

#[test]
fn a_task_can_require_a_build() {
    let (needs, offer) = ([(Build::LABEL.to_owned(), "7 x".to_owned())].into(), with_build("7 x"));
    let need = Requirements::of(&TaskSpec { needs, ..TaskSpec::new("a", "") });
    assert!(offer.labels.is_empty() && need.is_met_by(&offer) && !need.is_met_by(&with_build("7 y")));
    assert_eq!(
        Requirements::beginnings([&offer].into_iter()).into_iter().filter(|it| need.begins_with(*it)).count(),
        1
    );
}
