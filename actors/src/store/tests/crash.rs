//! Tests of a power loss at every step of a script: no acknowledged change is lost, and none is found in part.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_protocol::coverage::sized;
use tenure_protocol::durable::Durable;
use tenure_protocol::{Incarnation, NodeId};
use tenure_state::dice::Dice;

use super::super::{DiskStore, LogStore};
use super::platter::{Fault, Loss, Platter};
use super::script::{Script, same};

#[test]
fn ms3_a_crash_at_any_step_loses_nothing_acknowledged() {
    // The quick size finds every deliberate bug of the journal.
    let [old, new] = lose_power_at_every_step(2, sized(400, 2000));
    assert!(old > 100 && new > 100, "both outcomes were seen");
}

/// Commits `count` changes. Before every write, resize and sync, checks what a node would find after a power loss at
/// that moment. Returns how often that was only the acknowledged changes, and how often also those in flight.
pub(super) fn lose_power_at_every_step(seed: u64, count: usize) -> [u64; 2] {
    let platter = Platter::new(Vec::new());
    let mut store = DiskStore::on_simulated_disk(&platter, 1, Some(NodeId(7))).unwrap();
    let mut script = Script::new(seed, store.load().unwrap());
    // The acknowledged state, and the state after the commit in flight.
    let expected = Arc::new(Mutex::new((script.model.clone(), script.model.clone())));
    let checks = Arc::new(Mutex::new([0u64; 2]));
    let (known, tally) = (Arc::clone(&expected), Arc::clone(&checks));
    let mut dice = Dice(seed);
    platter.watch(move |state| {
        let known = known.lock();
        for loss in [Loss::any(&mut dice), Loss::any(&mut dice), Loss::None] {
            let found = recover(state.image(loss, &mut dice));
            tally.lock()[usize::from(assert_is_one_of(&found, &known))] += 1;
        }
    });
    let mut changes = 0;
    while changes < count {
        let commit = script.commit();
        changes += commit.len();
        expected.lock().1.clone_from(&script.model);
        store.commit(&commit).unwrap();
        expected.lock().0.clone_from(&script.model);
    }
    platter.kill();
    let [old, new] = *checks.lock();
    println!("{changes} changes, {:?} steps and syncs, found before {old} times, after {new} times", platter.steps());
    [old, new]
}

#[test]
fn a_node_that_crashes_again_and_again_loses_nothing_acknowledged() {
    for seed in 0..100 {
        let mut dice = Dice(seed);
        let mut image = blank();
        let mut known = recover(image.clone());
        for _ in 0..6 {
            let platter = Platter::new(image);
            // Often early enough to interrupt the opening of the store.
            platter.arm(Fault::Crash { at: dice.below(150) });
            let sure = run(&platter, &mut dice, &known);
            platter.kill();
            image = platter.image(Loss::any(&mut dice), &mut dice);
            let found = recover(image.clone());
            assert_is_one_of(&found, &sure);
            known = found;
        }
    }
}

/// A larger file needs a sync of its own before its new length is used. That is rare, because the file grows to twice
/// its size.
#[test]
fn a_commit_is_one_sync_and_one_more_when_the_file_grows() {
    let platter = Platter::new(Vec::new());
    let mut store = DiskStore::on_simulated_disk(&platter, 1, Some(NodeId(7))).unwrap();
    let mut script = Script::new(3, store.load().unwrap());
    for _ in 0..100 {
        let (before, len) = (platter.steps().1, platter.len());
        store.commit(&script.commit()).unwrap();
        let growth = u64::from(platter.len() > len);
        assert_eq!(platter.steps().1, before + 1 + growth);
    }
}

/// Opens the disk and works until the power fails. Returns the acknowledged state, and the state with the changes in
/// flight.
fn run(platter: &Platter, dice: &mut Dice, known: &Durable) -> (Durable, Durable) {
    let mut sure = known.clone();
    let Ok(mut store) = DiskStore::on_simulated_disk(platter, 0, None) else {
        // No other node has seen the incarnation that it would have had.
        sure.incarnation = Incarnation(sure.incarnation.0 - 1);
        return (sure.clone(), sure);
    };
    assert!(store.load().unwrap() == *known, "it reads the same twice");
    let mut script = Script::new(dice.any(), known.clone());
    for _ in 0..40 {
        if store.commit(&script.commit()).is_err() {
            return (sure, script.model);
        }
        sure.clone_from(&script.model);
    }
    (sure.clone(), sure)
}

/// Returns the content of a store that has been opened once and closed cleanly.
fn blank() -> Vec<u8> {
    let platter = Platter::new(Vec::new());
    drop(DiskStore::on_simulated_disk(&platter, 1, Some(NodeId(7))).unwrap());
    platter.image(Loss::All, &mut Dice(0))
}

/// Returns the data that a node finds on such a disk.
fn recover(image: Vec<u8>) -> Durable {
    DiskStore::on_simulated_disk(&Platter::new(image), 0, None).unwrap().load().unwrap()
}

/// Checks that a node found the acknowledged state, or the one with all changes in flight. Returns true if it is the
/// latter.
fn assert_is_one_of(found: &Durable, (sure, in_flight): &(Durable, Durable)) -> bool {
    assert!(found.incarnation > sure.incarnation, "incarnations grow");
    if same(found, sure) {
        return false;
    }
    assert_eq!(found.entries.len(), in_flight.entries.len());
    assert!(same(found, in_flight), "not what was kept");
    true
}
