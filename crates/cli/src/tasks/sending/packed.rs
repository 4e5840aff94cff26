//! A temporary file with the tar archives of the paths that the user has given with `--send`.
//!
//! The client needs an archive twice: first for its hash, and then for the upload. Keeping the archive in this file
//! means that each path is read only once. Later writes to these paths, such as results and returned files, then cannot
//! disturb their upload.
//!
//! If an archive cannot be written to the file, it is packed again when it is uploaded, like the files that only a
//! single line of `map` sends.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufWriter, Seek as _, SeekFrom, Write};
use std::sync::Arc;

use tenure_api::diagnostic::Diagnostic;
use tenure_state::UploadHash;

use super::sent_path::{SentPath, UnreadPath};

/// The stored archives. The file is removed with the last clone.
#[derive(Clone, Default)]
pub(crate) struct Packed {
    file: Option<Arc<File>>,
    offsets: HashMap<UploadHash, u64>,
    /// The total length of the archives, which is the offset of the next one.
    end: u64,
}

/// A writer that never fails. After the first error, it drops its file and discards further bytes.
struct BestEffortWriter<'a>(Option<BufWriter<&'a File>>);

impl Packed {
    /// Reads paths, and stores their archives. Refuses paths that would overwrite each other.
    pub(crate) fn read(sources: Vec<UnreadPath>) -> Result<(Vec<SentPath>, Self), Diagnostic> {
        for (index, source) in sources.iter().enumerate() {
            sources[..index].iter().try_for_each(|earlier| source.check_apart(earlier))?;
        }
        let file = (!sources.is_empty()).then(temporary_file).flatten().map(Arc::new);
        let mut packed = Self { file, ..Self::default() };
        let paths = sources.into_iter().map(|source| packed.add(source)).collect::<Result<_, _>>()?;
        Ok((paths, packed))
    }

    /// Returns the file that has an archive, and its position there.
    pub(super) fn find(&self, path: &SentPath) -> Option<(Arc<File>, u64)> {
        self.file.clone().zip(self.offsets.get(&path.sha256).copied())
    }

    fn add(&mut self, source: UnreadPath) -> Result<SentPath, Diagnostic> {
        let (listing, end) = (source.list()?, SeekFrom::Start(self.end));
        let file = self.file.as_deref().and_then(|mut file| file.seek(end).is_ok().then_some(file));
        let mut out = BestEffortWriter(file.map(|file| BufWriter::with_capacity(WRITE_BYTES, file)));
        let path = source.pack(&listing, &mut out)?;
        // The writer still has its file only if every write has succeeded.
        if out.0.is_some() {
            self.offsets.insert(path.sha256, self.end);
            self.end += path.bytes;
        } else if let Some(file) = file {
            // The disk may be full, so the incomplete archive gives its space back.
            let _ = file.set_len(self.end);
        }
        Ok(path)
    }
}

/// Creates the file in `TMPDIR`, or else in `/var/tmp`, because `/tmp` is often in memory.
fn temporary_file() -> Option<File> {
    let on_disk = std::env::var_os("TMPDIR").is_none().then(|| tempfile::tempfile_in("/var/tmp").ok());
    on_disk.flatten().or_else(|| tempfile::tempfile().ok())
}

impl Write for BestEffortWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.take_if(|out| out.write_all(bytes).is_err());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.take_if(|out| out.flush().is_err());
        Ok(())
    }
}

const WRITE_BYTES: usize = 64 << 10;
