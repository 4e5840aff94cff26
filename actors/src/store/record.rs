//! The format of rows in the redb file: a checksum, then the encoded value.
//!
//! # Invariants
//!
//! * The checksum also covers the key. So a row under a wrong key counts as damaged.

use redb::{Key, StorageError, Table};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_protocol::wire;

/// A table whose values are rows of this format.
pub(super) type RowTable<'txn, K> = Table<'txn, K, &'static [u8]>;

/// Writes the row of `key`. The value is copied only once, directly into the page.
pub(super) fn put<K: Key + 'static>(
    table: &mut RowTable<'_, K>,
    key: K::SelfType<'_>,
    body: &[u8],
) -> Result<(), StorageError> {
    let sum = checksum::<K>(&key, body);
    let mut row = table.insert_reserve(key, SUM_LEN + body.len())?;
    let (head, rest) = row.as_mut().split_at_mut(SUM_LEN);
    head.copy_from_slice(&sum.to_le_bytes());
    rest.copy_from_slice(body);
    Ok(())
}

/// Encodes a value for [`put`].
pub(super) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, wire::WireError> {
    wire::encode(value, wire::MAX_ENCODED)
}

/// Reads the row of `key`, or returns a description of the damage.
pub(super) fn read<K: Key + 'static, T: DeserializeOwned>(key: &K::SelfType<'_>, row: &[u8]) -> Result<T, String> {
    wire::decode(body::<K>(key, row)?, wire::MAX_ENCODED).map_err(|error| error.to_string())
}

/// Returns the bytes that [`put`] wrote for `key`, or a description of the damage.
pub(super) fn body<'row, K: Key + 'static>(key: &K::SelfType<'_>, row: &'row [u8]) -> Result<&'row [u8], String> {
    let Some((head, body)) = row.split_first_chunk::<SUM_LEN>() else {
        return Err(format!("only {} bytes long", row.len()));
    };
    let (written, found) = (u32::from_le_bytes(*head), checksum::<K>(key, body));
    if written != found {
        return Err(format!("checksum {found:08x}, expected {written:08x}"));
    }
    Ok(body)
}

/// Returns the checksum of a row with its key.
fn checksum<K: Key + 'static>(key: &K::SelfType<'_>, body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(K::as_bytes(key).as_ref()), body)
}

/// Length of the checksum, in bytes.
const SUM_LEN: usize = 4;
