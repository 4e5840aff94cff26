//! Backups: files that hold the state of a cluster after one log entry.
//!
//! A backup has the two things that a restore needs: the replicated state, as the chunks of a snapshot image, and the
//! files of the archive, to which finished tasks have moved from that state.
//!
//! A backup begins with the eight bytes `tenurebk` and the number of its data format. The rest is a series of *pieces*:
//!
//! 1. a [`Description`]
//! 2. one piece for each chunk of the image, in their order
//! 3. the files of the archive, each in one or more pieces
//! 4. the end, with a hash of everything before it
//!
//! Each piece has three fields. All numbers are little-endian and have four bytes.
//!
//! | field | meaning |
//! |---|---|
//! | length | the length of the content, at most [`PIECE_MAX`] |
//! | checksum | CRC-32C of the number of the piece, counted from zero, and of the content |
//! | content | an encoded [`Piece`] |
//!
//! An [`Encoder`] produces these bytes, and a [`Decoder`] parses them. Neither of them does any I/O. `Backup::read`
//! feeds a decoder from a file, and builds the state.
//!
//! # Invariants
//!
//! * A truncated backup is never mistaken for a complete one, because only the last piece has the hash.
//! * A backup has the data format of its cluster, like a data directory. So the same releases can read both.
//! * The header of a piece, the description and the end keep their encoding in all formats. So an earlier release can
//!   check a later backup while it saves it to a file.
//! * Arbitrary input causes no panic, and makes the decoder hold at most one piece and the bytes that were just added.

use std::io::{self, Read};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_protocol::ClusterId;
use tenure_protocol::archive::{BackupCheck, FileName, FilePart, MissingResults};
use tenure_protocol::durable::SnapMeta;
use tenure_protocol::replica::SavedState;
use tenure_protocol::wire;
use tenure_state::{Contents, ImageRestorer, State};

mod decoder;
mod encoder;

pub use decoder::Decoder;
pub use encoder::Encoder;

/// The origin of a backup, and a summary of its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// The name of the cluster.
    pub cluster: String,
    /// The id of the cluster.
    pub cluster_id: ClusterId,
    /// The wall clock when the backup was made, in milliseconds since 1970.
    pub unix_ms: u64,
    /// The last log entry that the state contains.
    pub meta: SnapMeta,
    /// The content of the state.
    pub contents: Contents,
}

/// The content of a piece. New variants are appended, and need a new data format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Piece {
    /// The first piece.
    Description(Box<Description>),
    /// The next chunk of the snapshot image.
    Chunk(Bytes),
    /// The last piece: the SHA-256 of all bytes before it.
    End([u8; 32]),
    /// The next part of a file of the archive. Since format 15. Since format 16, the file may be damaged, and is empty
    /// if it is lost.
    Archive(FilePart),
}

/// A backup that was read as a whole.
#[derive(Debug)]
pub struct Backup {
    /// The description in the file.
    pub description: Description,
    /// The state, from which a new cluster can begin.
    pub saved: SavedState,
    /// The size of the file, in bytes.
    pub bytes: u64,
    /// The archived tasks that the state lists, but that the files lack.
    pub missing: MissingResults,
}

/// The reason why a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not a backup.
    #[error("this is not a backup of Tenure")]
    Foreign,
    /// The file has another data format. Use the release that wrote it, or a later one.
    #[error("the backup has format {found}, this program reads format {known}")]
    Format {
        /// The format of the file.
        found: u32,
        /// The newest format that this program reads.
        known: u32,
    },
    /// The end is missing, because the file was cut or never completed.
    #[error("the backup is incomplete: it ends at byte {position}")]
    Incomplete {
        /// The length of the file, in bytes.
        position: u64,
    },
    /// The content has changed since it was written.
    #[error("the backup is damaged at byte {position}: {what}")]
    Damaged {
        /// The beginning of the damaged piece, counted from zero.
        position: u64,
        /// The damage.
        what: String,
    },
    /// The file cannot be read.
    #[error("cannot read the backup after byte {position}: {cause}")]
    Io {
        /// The number of bytes that were read.
        position: u64,
        /// The error of the operating system.
        #[source]
        cause: io::Error,
    },
}

impl Backup {
    /// Reads and checks a whole backup. Needs as much memory as the state takes on a node, and a few MiB.
    ///
    /// # Errors
    ///
    /// [`BackupError`] with the position and the cause.
    pub fn read(source: impl Read) -> Result<Self, BackupError> {
        Self::read_with(source, |_, _| {})
    }

    /// Does the same, and passes each file of the archive to `keep`.
    ///
    /// # Errors
    ///
    /// [`BackupError`] with the position and the cause.
    pub fn read_with(mut source: impl Read, mut keep: impl FnMut(FileName, &[u8])) -> Result<Self, BackupError> {
        // The cluster keeps running during a backup, so the archive's files may be newer than the state. `archive`
        // collects the files, and brings the state in line with them.
        let mut archive = BackupCheck::default();
        let mut decoder = Decoder::default();
        let (mut description, mut image) = (None, BackupImage::Partial(Box::default()));
        let mut portion = vec![0; PORTION];
        loop {
            match source.read(&mut portion) {
                Ok(0) => break,
                Ok(len) => decoder.add(&portion[..len]),
                Err(cause) if cause.kind() == io::ErrorKind::Interrupted => {}
                Err(cause) => return Err(BackupError::Io { position: decoder.len(), cause }),
            }
            while let Some(piece) = decoder.next_piece()? {
                match piece {
                    Piece::Description(found) => description = Some(*found),
                    Piece::Chunk(chunk) => image.add(&chunk).map_err(|why| decoder.damaged(why))?,
                    Piece::Archive(part) => {
                        // `add` returns the content of a file after its last part, unless the file is empty, which
                        // means lost.
                        if let Some(content) = archive.add(&part).map_err(|why| decoder.damaged(why))? {
                            // Remove the tasks from the state that were purged or erased from this file meanwhile.
                            archive.reconcile(image.state().map_err(|why| decoder.damaged(why))?, part.name, &content);
                            keep(part.name, &content);
                        }
                    }
                    Piece::End(_) => {}
                }
            }
        }

        // Check that the backup is complete, and find the archived tasks that the state lists but the files lack.
        let bytes = decoder.finish()?;
        let mut state = std::mem::take(image.state().map_err(|why| decoder.damaged(why))?);
        let missing = archive.finish(&mut state);
        let description = description.ok_or(BackupError::Incomplete { position: bytes })?;
        let saved = SavedState::new(description.meta.clone(), description.unix_ms, state);
        let saved = saved.ok_or_else(|| decoder.damaged(format!("no log reaches entry {}", description.meta.last)))?;
        Ok(Self { description, saved, bytes, missing })
    }
}

/// The snapshot image in a backup. It ends where the files of the archive begin.
enum BackupImage {
    Partial(Box<ImageRestorer>),
    Whole(Box<State>),
}

impl BackupImage {
    fn add(&mut self, chunk: &Bytes) -> Result<(), String> {
        match self {
            Self::Partial(restore) => restore.take(chunk).map_err(|why| why.to_string()),
            Self::Whole(_) => Err("a part of the state follows the archive".into()),
        }
    }

    /// Returns the state, after which the image takes no more chunks.
    fn state(&mut self) -> Result<&mut State, String> {
        match self {
            Self::Partial(restore) => {
                *self = Self::Whole(Box::new(std::mem::take(&mut **restore).finish().map_err(|why| why.to_string())?));
                self.state()
            }
            Self::Whole(state) => Ok(state),
        }
    }
}

/// The first bytes of a backup.
const MAGIC: [u8; 8] = *b"tenurebk";

/// The length of a piece's header, in bytes.
const HEAD: usize = 8;

/// The largest content of a piece, in bytes. Most chunks are much smaller, but one record may be as large as a message.
pub const PIECE_MAX: usize = wire::MAX_ENCODED + 64;

/// The number of bytes that are read from a file at a time.
const PORTION: usize = 64 * 1024;
