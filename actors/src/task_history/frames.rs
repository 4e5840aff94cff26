//! Frames, the format of the records in the task history: each value has a length and a checksum. This module also
//! finds the intact frames in a damaged file.
//!
//! The *body* of a frame is its encoded value. Each finished task has a *serial number*, and a `Mark` is such a number
//! with a date. A *record* is the frame of one task.
//!
//! Suppose that a bad disk block destroys some records in the middle of a file. The lengths then do not lead to the
//! next frame, so `chains` tries every following byte as the beginning of a frame. Each unbroken sequence of intact
//! frames that it finds is a *chain*.

use std::ops::Range;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_protocol::task_history::{Mark, PastTask};
use tenure_protocol::wire;

/// Intact frames of tasks that follow each other in a file, with rising serial numbers. There is at least one.
pub(super) struct Chain<'a> {
    pub(super) bodies: Vec<&'a [u8]>,
    /// Its byte range among the records.
    pub(super) place: Range<usize>,
    /// The position just before its first task.
    pub(super) after: Mark,
    /// Its last task.
    pub(super) last: Mark,
}

/// Appends a value with its length and its checksum. Returns the number of added bytes.
pub(super) fn append(value: &impl Serialize, bytes: &mut Vec<u8>) -> usize {
    let start = bytes.len();
    bytes.extend_from_slice(&[0; 2]);
    let len = wire::encode_into(value, bytes, BODY_MAX).expect("names and texts are bounded");
    bytes[start..start + 2].copy_from_slice(&(len as u16).to_le_bytes());
    let sum = crc32c::crc32c(&bytes[start + 2..]);
    bytes.extend_from_slice(&sum.to_le_bytes());
    bytes.len() - start
}

/// Returns the bodies of the frames before the first damaged one.
pub(super) fn bodies(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (len, rest) = bytes.split_first_chunk()?;
        let (body, rest) = rest.split_at_checked(u16::from_le_bytes(*len).into())?;
        let (sum, rest) = rest.split_first_chunk()?;
        bytes = rest;
        // The checksum of nothing is zero, so a hole in the file would pass for empty frames.
        (!body.is_empty() && crc32c::crc32c(body) == u32::from_le_bytes(*sum)).then_some(body)
    })
}

/// Returns the length of the frames with these bodies, in bytes.
pub(super) fn len(bodies: &[&[u8]]) -> usize {
    bodies.iter().map(|body| body.len() + FRAME_BYTES).sum()
}

pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Option<T> {
    wire::decode(body, BODY_MAX).ok()
}

pub(super) fn tasks<'a>(bodies: impl IntoIterator<Item = &'a [u8]>) -> impl Iterator<Item = PastTask> {
    bodies.into_iter().filter_map(decode::<PastTask>)
}

/// Returns the chains of the tasks whose serial numbers are greater than `after` and at most `last`.
///
/// A record contains the beginning of its task's input, which may itself look like a frame. Such a false chain lies
/// inside one record. So a chain that follows damage counts only if it is longer than any record, or reaches the end of
/// the records.
pub(super) fn chains(records: &[u8], mut after: u64, last: u64) -> Vec<Chain<'_>> {
    let is_genuine = |place: &Range<usize>| place.start == 0 || place.end == records.len() || place.len() > RECORD_MAX;
    let (mut found, mut start) = (Vec::new(), 0);
    while let Some(len) = records[start..].first_chunk() {
        // This test avoids computing most checksums over random bytes.
        let may_begin = usize::from(u16::from_le_bytes(*len)) <= RECORD_MAX;
        if may_begin
            && let Some(chain) = chain_at(records, start, after, last)
            && is_genuine(&chain.place)
        {
            (start, after) = (chain.place.end, chain.last.serial);
            found.push(chain);
        } else {
            start += 1;
        }
    }
    found
}

/// Returns the chain that begins at the byte `start`, if an intact task with a fitting serial number begins there.
fn chain_at(records: &[u8], start: usize, mut after: u64, last: u64) -> Option<Chain<'_>> {
    let rising = bodies(&records[start..]).map_while(|body| {
        let task = decode::<PastTask>(body).filter(|task| after < task.serial && task.serial <= last)?;
        after = task.serial;
        Some((body, Mark::from(&task)))
    });
    let (bodies, marks): (Vec<&[u8]>, Vec<Mark>) = rising.unzip();
    let (first, last) = (*marks.first()?, *marks.last()?);
    Some(Chain { place: start..start + len(&bodies), bodies, after: Mark { serial: first.serial - 1, ..first }, last })
}

/// The size of the length and the checksum of a frame, in bytes.
const FRAME_BYTES: usize = 6;

/// The longest body of a frame, in bytes.
const BODY_MAX: usize = u16::MAX as usize;

/// An upper bound of the length of one task's frame, in bytes.
const RECORD_MAX: usize = 4_096;
