//! *Notes* are metadata in the tar archives that carry files to a command and back. They hold facts for which tar has
//! no field, such as "the command has written this file".
//!
//! The note of an entry is a string such as `tenure-mtime=1700000000000000000 new`. It is stored in the header's field
//! for a link target, which readers ignore in a regular file or a directory. A pax header would add 1 KiB to each file.
//!
//! An archive can also say that it replaces a file or directory from an earlier archive, instead of being merged with
//! it. The replaced path is stored as a comment in a global pax header.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};

use tar::Header;
use tenure_protocol::text::{from_hex, hex};

/// The note of a file or a directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EntryNote {
    /// The modification time, in nanoseconds since 1970.
    pub(super) modified_ns: u64,
    /// True if the time comes from the node's clock, because a command has written the file.
    pub(super) is_new: bool,
    /// True if a command has given other users fewer permissions than the node's umask would have.
    pub(super) is_private: bool,
    /// The short hash of the version that was sent, if a command has changed a sent file.
    pub(super) sent: Option<u64>,
    /// A number that the entries of a sent archive share if links make them the same file or directory on the client.
    pub(super) link_group: Option<u64>,
}

impl EntryNote {
    pub(super) fn parse(header: &Header) -> Option<Self> {
        let text = header.link_name_bytes()?;
        let mut words = str::from_utf8(&text).ok()?.strip_prefix(MODIFIED_PREFIX)?.split(' ');
        let modified_ns = words.next()?.parse().ok()?;
        let has = |flag: &str| words.clone().any(|word| word == flag);
        let number = |key: &str| words.clone().find_map(|word| word.strip_prefix(key)?.parse().ok());
        let (sent, link_group) = (number("sent="), number("link="));
        Some(Self { modified_ns, is_new: has("new"), is_private: has("private"), sent, link_group })
    }

    pub(super) fn add_to(self, header: &mut Header) -> io::Result<()> {
        let mut words = vec![format!("{MODIFIED_PREFIX}{}", self.modified_ns)];
        words.extend(self.is_new.then(|| "new".to_owned()));
        words.extend(self.is_private.then(|| "private".to_owned()));
        words.extend(self.sent.map(|hash| format!("sent={hash}")));
        words.extend(self.link_group.map(|group| format!("link={group}")));
        header.set_link_name_literal(words.join(" "))
    }
}

/// Returns the content of the global header of an archive that replaces a name.
pub(super) fn replacement(name: &Path) -> String {
    let record = format!("{REPLACES_PREFIX}{}\n", hex(name.as_os_str().as_bytes()));
    // A pax record begins with its length, which includes the digits of that length.
    let digits = (record.len() + record.len().to_string().len()).to_string().len();
    format!("{}{record}", record.len() + digits)
}

/// Returns the name in a global header that [`replacement`] has written, or `None` for any other header.
pub(super) fn replaced_name(content: &[u8]) -> Option<PathBuf> {
    let (_, name) = str::from_utf8(content).ok()?.split_once(REPLACES_PREFIX)?;
    Some(OsString::from_vec(from_hex(name.trim_end())?).into())
}

const MODIFIED_PREFIX: &str = "tenure-mtime=";

const REPLACES_PREFIX: &str = " comment=tenure-replaces:";
