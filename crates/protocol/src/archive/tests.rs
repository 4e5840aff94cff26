//! Tests of the file format. The cluster's simulator has the archivers, and `tests/files/archive.rs` has real disks.

use bytes::Bytes;

use super::{Assembly, BundleContents, FileName, FilePart, Frame, ReadError};
use crate::types::TaskId;
use tenure_state::dice::Dice;

const NAME: FileName = FileName { bundle: 7, digest: 0xfeed, tasks: 3 };

fn frames(dice: &mut Dice) -> Vec<Frame> {
    let mut frame =
        |_| Frame { task: TaskId(dice.below(6)), bytes: vec![dice.below(256) as u8; dice.below(40) as usize].into() };
    (0..12).map(&mut frame).collect()
}

fn encode(name: FileName, frames: &[Frame]) -> Vec<u8> {
    BundleContents::from_iter(frames).encode(name)
}

#[test]
fn a_file_gives_the_frames_of_each_task_in_their_order() {
    for seed in 0..50 {
        let written = frames(&mut Dice(seed));
        let content = encode(NAME, &written).into();
        assert_eq!(BundleContents::decode(NAME, &content), Ok(BundleContents::from_iter(&written)));
        let renamed = BundleContents::decode(FileName { tasks: 4, ..NAME }, &content);
        assert_eq!(renamed, Err(ReadError::Damaged), "the name belongs to it");
    }
}

#[test]
fn damage_is_noticed_stays_visible_and_never_changes_a_frame() {
    for seed in 0..500 {
        let mut dice = Dice(seed);
        let written = frames(&mut dice);
        let mut content = encode(NAME, &written);
        let at = dice.below(content.len() as u64) as usize;
        if seed % 2 == 0 {
            content[at] ^= 1 << dice.below(8);
        } else {
            content.truncate(at);
        }
        let Ok(found) = BundleContents::decode(NAME, &content.into()) else { continue };
        assert!(found.unreadable() > 0 && (seed % 2 == 1 || found.unreadable() == 1), "seed {seed}");
        assert_eq!(BundleContents::decode(NAME, &found.encode(NAME).into()).as_ref(), Ok(&found), "seed {seed}");
        assert_eq!(
            found.filled(BundleContents::from_iter(&written)),
            BundleContents::from_iter(&written),
            "seed {seed}"
        );
    }
}

#[test]
fn a_bad_sector_costs_only_the_tasks_in_it() {
    let written = [1, 2, 3].map(|task| Frame { task: TaskId(task), bytes: "frame".into() });
    let content = Bytes::from(encode(NAME, &written));
    let bad = content.len() - 7;
    let mut read = |offset: u64, len: usize| {
        let range = offset as usize..content.len().min(offset as usize + len);
        if range.contains(&bad) { Err(ReadError::Damaged) } else { Ok(content.slice(range)) }
    };
    assert_eq!(Vec::from_iter(BundleContents::read(NAME, &mut read).unwrap().damaged_tasks()), [TaskId(2)]);
}

#[test]
fn an_assembly_begins_again_when_the_file_is_replaced() {
    let all = frames(&mut Dice(1));
    let newer = FileName { tasks: 2, ..NAME };
    let [old, new] = [NAME, newer].map(|name| Bytes::from(encode(name, &all)));
    let head = |name, content: &Bytes| FilePart { name, offset: 0, bytes: content.slice(..20), is_last: false };
    let tail = FilePart { name: newer, offset: 20, bytes: new.slice(20..), is_last: true };
    let mut assembly = Assembly::default();
    assert_eq!(assembly.add(&head(NAME, &old)), Ok(None));
    assert_eq!((assembly.add(&tail), assembly.offset()), (Ok(None), 0));
    assert_eq!(assembly.add(&head(newer, &new)), Ok(None));
    assert_eq!(assembly.add(&tail), Ok(Some(new)));
}

#[test]
fn only_the_names_of_files_are_read() {
    assert_eq!(FileName::parse(&NAME.to_string()), Some(NAME));
    for other in ["draft", "7-feed-3", "0000000007-000000000000feed-3.bak", "0000000007-000000000000feed-+3", ""] {
        assert_eq!(FileName::parse(other), None, "{other}");
    }
}
