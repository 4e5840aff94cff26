//! The binary encoding of all data on links, in gossip packets and on disk.
//!
//! [`encode`] writes one byte for the format and then bincode with variable-length integers. [`decode`] checks the size
//! before it decodes anything, and it refuses input with extra bytes at the end.
//!
//! # Invariants
//!
//! * No input makes [`decode`] panic or allocate more than `DECODER_MEMORY_MAX` bytes.
//! * A value that `encode` accepts under a limit is accepted by `decode` under the same limit.
//!
//! # Two traps of the format
//!
//! * An encoded type must not be recursive, because the stack overflows.
//! * A byte string must be [`bytes::Bytes`] or use `serde_bytes`. A plain `Vec<u8>` is encoded byte by byte, which was
//!   measured to be twenty times slower.

use bincode::enc::write::Writer;
use bincode::error::EncodeError;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The content of a variant that no supported release sends. The variant stays, because the variants after it are
/// encoded by their positions, but it can be neither constructed nor decoded. Its name begins with `Retired`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum Retired {}

/// An error of [`encode`] or [`decode`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// Longer than the caller allows.
    #[error("{len} bytes exceed the limit of {limit}")]
    TooLong {
        /// The size of the data, in bytes.
        len: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// The first byte names a format that this version does not know.
    #[error("unknown format {0}")]
    Format(u8),
    /// The bytes are not a value of the expected type.
    #[error("malformed: {0}")]
    Malformed(String),
}

/// Encodes `value` in at most `limit` bytes.
///
/// # Errors
///
/// [`WireError::TooLong`] if the encoding is longer than `limit`.
pub fn encode<T: Serialize>(value: &T, limit: usize) -> Result<Vec<u8>, WireError> {
    let mut out = Vec::with_capacity(128);
    encode_into(value, &mut out, limit).map(|_| out)
}

/// Appends the encoding of `value` to a buffer, and returns its length. A caller that knows the approximate size saves
/// the copies of a growing buffer.
///
/// # Errors
///
/// As [`encode`]. The end of the buffer is then of no use.
pub fn encode_into<T: Serialize>(value: &T, out: &mut Vec<u8>, limit: usize) -> Result<usize, WireError> {
    let start = out.len();
    out.push(FORMAT);
    bincode::serde::encode_into_writer(value, Appender(out), bincode::config::standard())
        .map_err(|error| WireError::Malformed(error.to_string()))?;
    let len = out.len() - start;
    if len > limit { Err(WireError::TooLong { len, limit }) } else { Ok(len) }
}

/// Appends encoded bytes to a buffer.
struct Appender<'a>(&'a mut Vec<u8>);

impl Writer for Appender<'_> {
    // Most calls write one byte. Inlined, they need no copy.
    #[inline(always)]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        match bytes {
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }
}

/// Returns the length of the encoding of plain data.
pub fn encoded_len<T: Serialize>(value: &T) -> usize {
    let mut counter = bincode::enc::write::SizeWriter::default();
    bincode::serde::encode_into_writer(value, &mut counter, bincode::config::standard()).expect("it is plain data");
    1 + counter.bytes_written
}

/// Wraps an already encoded `value` in a variant of an enum, without encoding the value again. `place` is the index of
/// the variant, from 0.
pub(crate) fn encode_variant(place: u8, value: &[u8]) -> Vec<u8> {
    // bincode writes numbers up to 250 as a single byte.
    assert!(place < 251, "greater numbers have more bytes");
    [&[FORMAT, place], &value[1..]].concat()
}

/// Decodes a value that [`encode`] made, if `input` has at most `limit` bytes.
///
/// # Errors
///
/// [`WireError`] if the input is not exactly one value in this format.
pub fn decode<T: DeserializeOwned>(input: &[u8], limit: usize) -> Result<T, WireError> {
    if input.len() > limit {
        return Err(WireError::TooLong { len: input.len(), limit });
    }
    let (&format, body) = input.split_first().ok_or_else(|| WireError::Malformed("empty".into()))?;
    if format != FORMAT {
        return Err(WireError::Format(format));
    }
    // The decoder adds up the memory that the decoded values need, and fails at this limit, so a forged length cannot
    // allocate more than this.
    let config = bincode::config::standard().with_limit::<DECODER_MEMORY_MAX>();
    let (value, used) =
        bincode::serde::decode_from_slice(body, config).map_err(|error| WireError::Malformed(error.to_string()))?;
    if used != body.len() {
        return Err(WireError::Malformed(format!("{} bytes left over", body.len() - used)));
    }
    Ok(value)
}

/// The first byte of all encoded data.
const FORMAT: u8 = 1;

/// The largest message that every release accepts, in bytes: a log entry of [`MAX_COMMAND`], and space for the other
/// fields.
pub const MAX_MESSAGE: usize = 2 * 1024 * 1024;

/// The largest message or record of all, in bytes. Only large commands and values of the ZooKeeper-style tree exceed
/// [`MAX_MESSAGE`].
pub const MAX_ENCODED: usize = MAX_TREE_COMMAND + 512 * 1024;

/// The limit on the memory that the decoder accounts for in one value, in bytes. A 64-bit integer counts as eight
/// bytes, but may take only one byte in the input. So a message of the largest size can count for up to eight times its
/// size.
const DECODER_MEMORY_MAX: usize = 8 * MAX_ENCODED;

/// The largest value or payload that a client may store, in bytes.
pub const MAX_VALUE: usize = 1024 * 1024;

/// The largest single command, in bytes. It has space for a thousand tasks with their kinds and keys, if their payloads
/// together have the size of the largest value.
pub const MAX_COMMAND: usize = MAX_VALUE + 512 * 1024;

/// The largest value that can be stored through the tree, in bytes.
pub const MAX_TREE_VALUE: usize = 8 * 1024 * 1024;

/// The largest command of the tree, in bytes. The size of a command includes the results of its steps, so a `multi`
/// request of ZooKeeper counts for up to seven times the size of its packet.
pub const MAX_TREE_COMMAND: usize = 12 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_value_comes_back_as_it_was() {
        let value = (7u64, String::from("seven"), vec![1u32, 2, 3]);
        let bytes = encode(&value, 100).unwrap();
        assert_eq!(decode::<(u64, String, Vec<u32>)>(&bytes, 100).unwrap(), value);
    }

    #[test]
    fn an_appended_encoding_is_the_same_and_only_it_counts_for_the_limit() {
        let (alone, mut buffer) = (encode(&"seven", 7).unwrap(), vec![9; 20]);
        assert_eq!(encode_into(&"seven", &mut buffer, 7), Ok(alone.len()));
        assert_eq!(buffer[20..], alone);
        assert_eq!(encode_into(&"seven", &mut buffer, 6), Err(WireError::TooLong { len: 7, limit: 6 }));
    }

    #[test]
    fn a_variant_is_encoded_from_the_encoding_of_its_value() {
        #[derive(Serialize)]
        enum Either {
            Number(u64),
            Text(String),
        }
        let text = String::from("seven");
        assert_eq!(encode_variant(1, &encode(&text, 100).unwrap()), encode(&Either::Text(text), 100).unwrap());
        assert_eq!(encode_variant(0, &encode(&7u64, 100).unwrap()), encode(&Either::Number(7), 100).unwrap());
    }

    #[test]
    fn what_was_encoded_within_a_limit_is_decoded_within_it() {
        // Each number takes one byte when encoded, and eight in memory.
        let numbers = vec![7u64; MAX_MESSAGE - 6];
        let bytes = encode(&numbers, MAX_MESSAGE).unwrap();
        assert_eq!(bytes.len(), MAX_MESSAGE);
        assert!(decode::<Vec<u64>>(&bytes, MAX_MESSAGE).unwrap() == numbers);
    }

    #[test]
    fn a_hostile_length_is_refused_without_allocating() {
        let mut bytes = vec![FORMAT, 253];
        bytes.extend_from_slice(&(1u64 << 40).to_le_bytes());
        assert_matches!(decode::<bytes::Bytes>(&bytes, 100), Err(WireError::Malformed(_)));
        assert_matches!(decode::<String>(&bytes, 100), Err(WireError::Malformed(_)));
    }

    #[test]
    fn trailing_bytes_are_refused() {
        let mut bytes = encode(&7u64, 100).unwrap();
        bytes.push(0);
        assert!(decode::<u64>(&bytes, 100).is_err());
    }

    #[test]
    fn the_limit_holds_both_ways() {
        assert_matches!(encode(&bytes::Bytes::from(vec![0; 100]), 50), Err(WireError::TooLong { .. }));
        assert_matches!(decode::<u64>(&[0; 51], 50), Err(WireError::TooLong { .. }));
    }

    #[test]
    fn another_format_is_refused() {
        assert_eq!(decode::<u64>(&[9, 1], 50), Err(WireError::Format(9)));
        assert_matches!(decode::<u64>(&[], 50), Err(WireError::Malformed(_)));
    }
}
