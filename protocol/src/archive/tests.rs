//! Tests of the file format. The cluster's simulator has the keepers, and `tests/files/archive.rs` has real disks.

use bytes::Bytes;

use super::file::{decode, encode};
use super::{Assembly, FileName, FilePart, Frame, ReadError};
use crate::state::dice::Dice;
use crate::types::TaskId;

const NAME: FileName = FileName { bundle: 7, digest: 0xfeed, tasks: 3 };

fn frames(dice: &mut Dice) -> Vec<Frame> {
    let mut frame =
        |_| Frame { task: TaskId(dice.below(6)), bytes: vec![dice.below(256) as u8; dice.below(40) as usize].into() };
    (0..12).map(&mut frame).collect()
}

#[test]
fn a_file_gives_the_frames_of_each_task_in_their_order() {
    for seed in 0..50 {
        let mut written = frames(&mut Dice(seed));
        let content = encode(NAME, written.iter()).into();
        written.sort_by_key(|frame| frame.task);
        assert_eq!(decode(NAME, &content), Ok((written, true)));
        assert_eq!(decode(FileName { tasks: 4, ..NAME }, &content), Err(ReadError::Damaged), "the name belongs to it");
    }
}

#[test]
fn damage_is_noticed_and_never_changes_a_frame() {
    for seed in 0..500 {
        let mut dice = Dice(seed);
        let written = frames(&mut dice);
        let mut content = encode(NAME, written.iter());
        let at = dice.below(content.len() as u64) as usize;
        if seed % 2 == 0 {
            content[at] ^= 1 << dice.below(8);
        } else {
            content.truncate(at);
        }
        if let Ok((found, is_whole)) = decode(NAME, &content.into()) {
            assert!(!is_whole && found.iter().all(|frame| written.contains(frame)), "seed {seed}");
        }
    }
}

#[test]
fn an_assembly_begins_again_when_the_file_is_replaced() {
    let all = frames(&mut Dice(1));
    let newer = FileName { tasks: 2, ..NAME };
    let [old, new] = [NAME, newer].map(|name| Bytes::from(encode(name, all.iter())));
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
