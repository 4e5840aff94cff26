use tenure_api::types::Failing;

use super::*;
use crate::cluster::node_facts::contacts;

/// Returns the nodes `n1` to `n1000`. Every third one is unreachable, and the last three vote.
pub(in crate::cluster) fn thousand() -> Vec<Member> {
    let member = |number: u32| Member {
        label: format!("n{number}"),
        role: Some(if number > 997 { Part::Voter } else { Part::Member }),
        state: Some(if number.is_multiple_of(3) { Presence::Unreachable } else { Presence::Alive }),
        session: (number != 800).then(|| format!("s{number}")),
        failing: (number == 700).then(|| Some(Failing::default())),
        is_drained: number == 500,
        labels: Some(BTreeMap::from([("rack".to_owned(), (number / 10).to_string())])),
        slots: Some(4),
        assigned: Some(1),
        ..Member::default()
    };
    (1..=1000).map(member).collect()
}

fn names(members: &[&Member]) -> String {
    members.iter().map(|member| member.label.as_str()).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_third_of_the_nodes_hides_no_voter_and_no_other_trouble() {
    let members = thousand();
    let shown = FleetFilterArgs::default().select(nodes(&members), &[], true);
    assert_eq!(names(&shown.items), "n999 n3 n6 n9 n12 n15 n700 n800 n500 n998 n1000");
    let counts = "667 alive  333 unreachable  1 drained  1 failing  1 no-session";
    assert_eq!(shown.counts.as_deref(), Some(counts));
    assert_eq!(summary(&members), Some(format!("{counts}  (667 of 2668 slots in use)")));
}

#[test]
fn programs_small_clusters_and_the_flag_all_get_every_row_in_its_order() {
    let members = thousand();
    for (count, all, is_for_person) in [(1000, false, false), (1000, true, true), (SMALL_MAX, false, true)] {
        let shown =
            FleetFilterArgs { all, ..FleetFilterArgs::default() }.select(nodes(&members[..count]), &[], is_for_person);
        assert_eq!(shown.counts, None);
        assert!(shown.items.into_iter().eq(&members[..count]));
    }
    assert_eq!(summary(&members[..SMALL_MAX]), None);
}

#[test]
fn filters_combine_and_list_every_match() {
    let (members, dead) = (thousand(), ["unreachable".to_owned()]);
    assert_eq!(FleetFilterArgs::default().select(nodes(&members), &dead, true).items.len(), 333);
    let rack = FleetFilterArgs { label: vec![("rack".into(), "4".into())], ..FleetFilterArgs::default() };
    assert_eq!(names(&rack.select(nodes(&members), &dead, true).items), "n42 n45 n48");
    let named = FleetFilterArgs { name: Some("100".into()), ..FleetFilterArgs::default() };
    assert_eq!(names(&named.select(nodes(&members), &[], true).items), "n100 n1000");
}

#[test]
fn down_is_a_synonym_for_unreachable() {
    let parse = |state: &str| node_state().parse_ref(&clap::Command::new("ls"), None, state.as_ref()).ok();
    assert_eq!(parse("down").as_deref(), Some("unreachable"));
    assert_eq!(parse("left").as_deref(), Some("left"));
    assert_eq!(parse("gone"), None);
}

#[test]
fn unknown_sessions_are_no_trouble() {
    let members: Vec<Member> = thousand().into_iter().map(|member| Member { session: None, ..member }).collect();
    assert!(!counts(&nodes(&members)).contains("no-session"));
}

#[test]
fn a_thousand_outside_workers_are_counted() {
    let workers: Vec<Worker> =
        (0..1000).map(|slots| Worker { slots, is_drained: slots >= 900, ..Worker::default() }).collect();
    let shown = FleetFilterArgs::default().select(workers.iter().map(worker).collect(), &[], true);
    assert_eq!(shown.counts.as_deref(), Some("899 open  100 drained  1 closed"));
    assert_eq!(shown.items.len(), 1 + ALIKE_MAX);
}

#[test]
fn living_voters_are_asked_first() {
    assert_eq!(names(&contacts(&thousand())[..5]), "n998 n1000 n1 n2 n4");
}
