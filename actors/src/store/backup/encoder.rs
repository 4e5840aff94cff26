//! Encodes a backup as a sequence of byte strings, called parts.
//!
//! A part is one `Piece` of the backup with its length and checksum. The first part also has the magic bytes and the
//! data format. The parent module describes the file.

use bytes::Bytes;
use sha2::{Digest, Sha256};
use tenure_protocol::archive::FilePart;
use tenure_protocol::version::Version;
use tenure_protocol::wire;

use super::super::tables;
use super::{Description, HEAD, MAGIC, PIECE_MAX, Piece};

/// Encodes a backup, part by part. The file is the concatenation of the parts, and is complete after [`Encoder::end`].
pub struct Encoder {
    /// The hash of all parts so far.
    hash: Sha256,
    /// The number of the next piece.
    next: u32,
}

impl Encoder {
    /// Begins the backup of a cluster that has this version. Returns the first part.
    #[must_use]
    pub fn begin(version: Version, description: Description) -> (Self, Bytes) {
        let mut encoder = Self { hash: Sha256::new(), next: 0 };
        let head = [&MAGIC[..], &tables::of_version(version).to_le_bytes()].concat();
        encoder.hash.update(&head);
        let first = encoder.piece(&Piece::Description(Box::new(description)));
        (encoder, [head, first].concat().into())
    }

    /// Returns the part with the next chunk of the snapshot image. The chunk must come from an image or from a
    /// message, because both keep it within the size limit of a piece.
    #[must_use]
    pub fn chunk(&mut self, chunk: Bytes) -> Bytes {
        self.piece(&Piece::Chunk(chunk)).into()
    }

    /// Returns the part that carries the next section of an archive file.
    #[must_use]
    pub fn archive(&mut self, part: FilePart) -> Bytes {
        self.piece(&Piece::Archive(part)).into()
    }

    /// Returns the last part.
    #[must_use]
    pub fn end(mut self) -> Bytes {
        let sum = self.hash.clone().finalize();
        self.piece(&Piece::End(sum.into())).into()
    }

    fn piece(&mut self, piece: &Piece) -> Vec<u8> {
        let content = wire::encode(piece, PIECE_MAX).expect("a chunk is not larger than a message");
        let len = u32::try_from(content.len()).expect("the limit is lower");
        let mut part = Vec::with_capacity(HEAD + content.len());
        part.extend_from_slice(&len.to_le_bytes());
        part.extend_from_slice(&checksum(self.next, &content).to_le_bytes());
        part.extend_from_slice(&content);
        self.next += 1;
        self.hash.update(&part);
        part
    }
}

/// Returns the checksum of a piece. It covers the number, so that pieces cannot change places.
pub(super) fn checksum(number: u32, content: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&number.to_le_bytes()), content)
}
