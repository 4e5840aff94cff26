//! The files that the tasks of `tenure map` send and return. Each line of the input becomes one task. A path with a
//! placeholder, as in `--send {}`, names a different file for each line. A path without a placeholder is shared by all
//! lines.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_sdk::handler::tarball;
use tenure_sdk::handler::word::Word;

use super::InputArgs;
use crate::tasks::map::template::Template;
use crate::tasks::sending::{CommandFiles, FileOptions, Packed, SentPath, UnreadPath, returned_path, shown};

/// The paths of `--send` and `--return`.
pub(super) struct LineFiles {
    shared: SharedFiles,
    /// The paths of `--send` that contain placeholders.
    per_line: Template,
    /// The paths of `--return`.
    returned: Template,
    /// The paths that earlier lines have sent, each with the fingerprint that its files had.
    known: RefCell<HashMap<OsString, (u64, SentPath)>>,
}

/// The files that all lines receive.
pub(super) struct SharedFiles {
    pub(super) paths: Vec<SentPath>,
    /// The tar archives of these paths.
    pub(super) packed: Packed,
}

/// Reads the paths that all lines share. That is done once, so all lines get the same version.
pub(super) fn read_shared(options: &FileOptions) -> Result<SharedFiles, Diagnostic> {
    for path in options.returned.iter().filter(|path| !has_braces(path)) {
        returned_path(path.into()).map_err(|why| Diagnostic::new(Code::Usage, why))?;
    }
    let sources = options.send.iter().filter(|path| !has_braces(path)).map(|path| UnreadPath::new(path));
    let (paths, packed) = Packed::read(sources.collect::<Result<_, _>>()?)?;
    Ok(SharedFiles { paths, packed })
}

impl LineFiles {
    pub(super) fn new(args: &InputArgs, shared: SharedFiles, header: &[String]) -> Result<Self, Diagnostic> {
        let options = &args.command_options.files;
        let template = |paths: Vec<&PathBuf>| {
            let words = Vec::from_iter(paths.into_iter().map(OsString::from));
            Template::of_words(&words, args.syntax(), args.line_numbers, header)
        };
        let per_line = template(options.send.iter().filter(|path| has_braces(path)).collect())?;
        Ok(Self { shared, per_line, returned: template(options.returned.iter().collect())?, known: RefCell::default() })
    }

    /// Returns a note about text in a path that looks like a placeholder but is not one.
    pub(super) fn hint(&self) -> Option<&String> {
        self.per_line.hint.as_ref().or(self.returned.hint.as_ref())
    }

    /// Reads the files of a line. Returns the paths to send and their description for the task's input, or the reason
    /// why the line cannot run.
    pub(super) fn read_for_line(&self, line: u64, cells: &[Vec<u8>]) -> Result<(Vec<SentPath>, CommandFiles), String> {
        let mut sent = self.shared.paths.clone();
        for Word(path) in self.per_line.command(line, cells)? {
            // The command names the file by this path, so the file must arrive under it.
            if path.is_empty() || tarball::inner_name(Path::new(&path)).is_none() {
                return Err(format!("cannot send `{}`: list relative paths below the current directory", shown(&path)));
            }
            sent.push(self.read(path).map_err(|error| error.message)?);
        }
        let returned = self.returned.command(line, cells)?.into_iter().map(|Word(path)| returned_path(path));
        let files = CommandFiles::new(&sent, returned.collect::<Result<_, _>>()?);
        Ok((sent, files))
    }

    /// Reads a path of a line, unless an earlier line has read it and it has not changed since.
    fn read(&self, path: OsString) -> Result<SentPath, Diagnostic> {
        let source = UnreadPath::new(Path::new(&path))?;
        // Refuse a path that would arrive under the same name as a different shared file.
        self.shared.paths.iter().try_for_each(|shared| source.check_apart(shared.source()))?;
        let (now, listing, mut known) = (SystemTime::now(), source.list()?, self.known.borrow_mut());
        let fingerprint = listing.fingerprint(now);
        if let Some((_, sent)) = known.get(&path).filter(|(earlier, _)| Some(*earlier) == fingerprint) {
            return Ok(sent.clone());
        }
        // Only the description of the archive is needed here, so its bytes are discarded.
        let sent = source.pack(&listing, &mut io::sink())?;
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        // Only this line carries the list, because its upload serves the later lines, too.
        known.extend(fingerprint.map(|fingerprint| (path, (fingerprint, sent.clone()))));
        Ok(sent.as_listed(&listing))
    }
}

fn has_braces(path: &Path) -> bool {
    path.as_os_str().as_bytes().contains(&b'{')
}

/// Maximum number of remembered paths. A forgotten one is read again.
const KNOWN_MAX: usize = 10_000;
