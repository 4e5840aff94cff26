//! Reads a backup piece by piece, in whatever portions its bytes arrive.
//!
//! A backup begins with magic bytes and the number of its data format. *Pieces* follow, each with its length and its
//! checksum: a description, the chunks of the state and the parts of the archive's files, and an end with the SHA-256
//! of all that precedes it.

use bytes::{Bytes, BytesMut};
use sha2::{Digest, Sha256};
use tenure_protocol::wire;

use super::super::tables::{FORMAT, NEWEST_FORMAT};
use super::encoder::checksum;
use super::{BackupError, HEAD, MAGIC, PIECE_MAX, Piece};

/// Reads a backup. Add each portion of bytes, and then take pieces until there is none.
#[derive(Default)]
pub struct Decoder {
    /// Bytes that were added and not taken.
    buffer: BytesMut,
    /// The number of bytes that were taken.
    taken: u64,
    /// The position in the file of the piece that was read last, for error messages.
    piece_start: u64,
    /// The hash of the bytes that were taken.
    hash: Sha256,
    /// The number of the next piece. It is an input of the piece's checksum.
    next_number: u32,
    stage: DecoderStage,
    accepts_later_formats: bool,
    /// The data format that the file names after its magic bytes.
    format: u32,
}

/// The part of the backup that comes next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum DecoderStage {
    #[default]
    /// The magic bytes and the data format.
    Magic,
    Description,
    /// A chunk of the state, a part of an archive file, or the end.
    Chunks,
    /// The backup is complete.
    Complete,
}

impl Decoder {
    /// Returns a decoder for a caller that only copies the file. It also accepts a later data format, whose lengths and
    /// checksums it still checks. It returns an empty chunk for a piece that it cannot decode in that format.
    #[must_use]
    pub fn for_copy() -> Self {
        Self { accepts_later_formats: true, ..Self::default() }
    }

    /// Adds the next bytes of the file.
    pub fn add(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next piece, or `None` if more bytes are needed for it.
    ///
    /// # Errors
    ///
    /// [`BackupError`] for bytes that are not the next part of a backup.
    pub fn next_piece(&mut self) -> Result<Option<Piece>, BackupError> {
        match self.take_piece() {
            // A later format may frame its pieces differently. So an error in its first piece is reported as an unknown
            // format, and not as damage.
            Err(_) if self.format > NEWEST_FORMAT && self.stage == DecoderStage::Description => {
                Err(BackupError::Format { found: self.format, known: NEWEST_FORMAT })
            }
            piece => piece,
        }
    }

    fn take_piece(&mut self) -> Result<Option<Piece>, BackupError> {
        if self.stage == DecoderStage::Magic && !self.read_magic()? {
            return Ok(None);
        }
        self.piece_start = self.taken;
        if self.stage == DecoderStage::Complete {
            return if self.buffer.is_empty() { Ok(None) } else { Err(self.damaged("there are bytes after the end")) };
        }
        // The header of a piece has `HEAD` bytes: four for its length, and four for its checksum.
        let Some(&[a, b, c, d, sum @ ..]) = self.buffer.first_chunk::<HEAD>() else { return Ok(None) };
        let (len, sum) = (u32::from_le_bytes([a, b, c, d]) as usize, u32::from_le_bytes(sum));
        if len > PIECE_MAX {
            return Err(self.damaged(format!("a piece of {len} bytes is longer than the {PIECE_MAX} allowed")));
        }
        if self.buffer.len() < HEAD + len {
            return Ok(None);
        }
        let framed = self.buffer.split_to(HEAD + len);
        let found = checksum(self.next_number, &framed[HEAD..]);
        if found != sum {
            return Err(self.damaged(format!("checksum {found:08x}, expected {sum:08x}")));
        }
        let piece = match wire::decode(&framed[HEAD..], PIECE_MAX) {
            Ok(piece) => piece,
            // Only a decoder from `for_copy` gets here. The checksum was right, so the piece is unknown but intact.
            Err(_) if self.format > NEWEST_FORMAT => Piece::Chunk(Bytes::new()),
            Err(why) => return Err(self.damaged(why.to_string())),
        };
        self.stage = match (self.stage, &piece) {
            (DecoderStage::Description, Piece::Description(_))
            | (DecoderStage::Chunks, Piece::Chunk(_) | Piece::Archive(_)) => DecoderStage::Chunks,
            (DecoderStage::Chunks, Piece::End(sha256)) if *sha256 == <[u8; 32]>::from(self.hash.clone().finalize()) => {
                DecoderStage::Complete
            }
            (DecoderStage::Chunks, Piece::End(_)) => return Err(self.damaged("the SHA-256 of the file is another one")),
            _ => return Err(self.damaged("a piece is in the wrong place")),
        };
        self.hash.update(&framed);
        self.taken += framed.len() as u64;
        self.next_number += 1;
        Ok(Some(piece))
    }

    /// Returns the number of bytes in the backup, after its last byte was added and all pieces were taken.
    ///
    /// # Errors
    ///
    /// [`BackupError::Incomplete`] if the end is missing.
    pub fn finish(&self) -> Result<u64, BackupError> {
        let position = self.len();
        if self.stage == DecoderStage::Complete { Ok(position) } else { Err(BackupError::Incomplete { position }) }
    }

    /// Returns the number of bytes that were added.
    pub(super) fn len(&self) -> u64 {
        self.taken + self.buffer.len() as u64
    }

    /// Returns the size of the buffer, in bytes.
    #[cfg(test)]
    pub(in crate::store) fn capacity(&self) -> usize {
        self.buffer.capacity()
    }

    /// Returns the error for the last piece.
    pub(super) fn damaged(&self, what: impl Into<String>) -> BackupError {
        BackupError::Damaged { position: self.piece_start, what: what.into() }
    }

    /// Reads the magic and the format. Returns false if they have not arrived yet.
    fn read_magic(&mut self) -> Result<bool, BackupError> {
        let magic_len = self.buffer.len().min(MAGIC.len());
        if self.buffer[..magic_len] != MAGIC[..magic_len] {
            return Err(BackupError::Foreign);
        }
        let Some(&format) = self.buffer[magic_len..].first_chunk::<4>() else { return Ok(false) };
        let found = u32::from_le_bytes(format);
        // This build reads the formats from `FORMAT` to `NEWEST_FORMAT`.
        if found < FORMAT || (found > NEWEST_FORMAT && !self.accepts_later_formats) {
            return Err(BackupError::Format { found, known: NEWEST_FORMAT });
        }
        let head = self.buffer.split_to(magic_len + 4);
        self.hash.update(&head);
        self.taken += head.len() as u64;
        (self.stage, self.format) = (DecoderStage::Description, found);
        Ok(true)
    }
}
