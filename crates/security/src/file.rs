//! Reads the file with the secrets of a cluster.
//!
//! Each line has one secret. A process uses the first secret for everything that it sends, and accepts data from peers
//! under any of them. This lets an operator replace a secret while the cluster runs. A `#` begins a comment, and empty
//! lines are allowed.
//!
//! # Invariants
//!
//! * A file that other users can read is refused.
//! * An error names the file and the line, never a part of the line. It does not repeat a secret that was given in
//!   place of a path.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use crate::secret::{BadSecret, Secret};
use crate::{join_token, redaction, secret, token};

/// The reason why a file with secrets or certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The operating system refused to open or read the file.
    #[error("cannot read {}: {error}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The path does not exist, and looks like a secret that was given in place of a path.
    #[error("a secret was given in place of the path of its file, so other users may have seen it")]
    Secret,
    /// Other users of the machine can read the file.
    #[error("other users can read the secret in {} (mode {mode:03o})", path.display())]
    Open {
        /// The file.
        path: PathBuf,
        /// The permissions of the file.
        mode: u32,
    },
    /// The file is too long, or is not text.
    #[error("{} is not a secret file: it is longer than {} bytes, or is not text", path.display(), FILE_MAX)]
    NoText {
        /// The file.
        path: PathBuf,
    },
    /// A line is not a valid secret.
    #[error("line {line} of {}: {why}", path.display())]
    Line {
        /// The file.
        path: PathBuf,
        /// The number of the line, counted from one.
        line: usize,
        /// The reason.
        why: BadSecret,
    },
    /// The file has no secret, or too many.
    #[error("{} has {found} secrets; 1 to {} are allowed", path.display(), SECRETS_MAX)]
    Count {
        /// The file.
        path: PathBuf,
        /// The number of secrets.
        found: usize,
    },
    /// The certificate, key or authority cannot be used.
    #[error("cannot use the certificate in {}: {why}", path.display())]
    Certificate {
        /// The file.
        path: PathBuf,
        /// The reason.
        why: String,
    },
}

impl FileError {
    /// Returns a remedy, if there is a simple one.
    #[must_use]
    pub fn remedy(&self) -> Option<String> {
        match self {
            Self::Secret => Some(
                "create another secret with `tenure secret new > FILE`, and name the file; do not use this one any more"
                    .into(),
            ),
            Self::Open { path, .. } => Some(format!("run `chmod 600 {}`", path.display())),
            Self::Io { path, error } if error.kind() == io::ErrorKind::NotFound => Some(format!(
                "copy the file from another node of the cluster; for a new cluster, run `tenure secret new > {}`",
                path.display()
            )),
            Self::Io { path, error } if error.kind() == io::ErrorKind::PermissionDenied => {
                Some(format!("give the file to the user of the node: `chown USER {}`", path.display()))
            }
            Self::Line { .. } => Some("copy the file again from another node".into()),
            Self::Count { path, found: 0 } => Some(format!("run `tenure secret new > {}`", path.display())),
            Self::Count { .. } => Some("remove the oldest secrets".into()),
            Self::Certificate { .. } => Some("replace the file; `tenure doctor` checks it with the same flags".into()),
            Self::Io { .. } | Self::NoText { .. } => None,
        }
    }
}

/// Reads the secrets of a file, in their order.
///
/// # Errors
///
/// [`FileError`] if the file cannot be read, if other users can read it, or if it has an invalid line.
pub(crate) fn read(path: &Path) -> Result<Vec<Secret>, FileError> {
    let failed = |error| FileError::Io { path: path.to_owned(), error };
    let mut file =
        File::open(path).map_err(|error| if is_secret_text(path) { FileError::Secret } else { failed(error) })?;
    check_private(path, &file)?;
    // The buffer never grows, because that would leave copies in memory. Its extra byte reveals a file that is too
    // long.
    let mut text = Zeroizing::new(vec![0_u8; FILE_MAX + 1]);
    let mut length = 0;
    while length < text.len() {
        match file.read(&mut text[length..]) {
            Ok(0) => break,
            Ok(read) => length += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(failed(error)),
        }
    }
    let text = std::str::from_utf8(&text[..length]).ok().filter(|_| length <= FILE_MAX);
    parse(path, text.ok_or_else(|| FileError::NoText { path: path.to_owned() })?)
}

/// Returns an error if other users can read this file.
pub(crate) fn check_private(path: &Path, file: &File) -> Result<(), FileError> {
    let metadata = file.metadata().map_err(|error| FileError::Io { path: path.to_owned(), error })?;
    // The group and other users must have no permissions (0o077). As an exception, the group may read a file of root
    // (0o037), so that a service without privileges can use it.
    let forbidden = if metadata.uid() == 0 { 0o037 } else { 0o077 };
    let mode = metadata.mode() & 0o777;
    if mode & forbidden != 0 {
        return Err(FileError::Open { path: path.to_owned(), mode });
    }
    Ok(())
}

fn parse(path: &Path, text: &str) -> Result<Vec<Secret>, FileError> {
    let mut secrets: Vec<Secret> = Vec::new();
    // Editors of Windows write a byte order mark.
    for (number, line) in text.trim_start_matches('\u{feff}').lines().flat_map(|line| line.split('\r')).enumerate() {
        let line = line.split('#').next().unwrap_or_default().trim();
        if line.is_empty() {
            continue;
        }
        let secret: Secret =
            line.parse().map_err(|why| FileError::Line { path: path.to_owned(), line: number + 1, why })?;
        if secrets.iter().all(|known| known.bytes() != secret.bytes()) {
            secrets.push(secret);
        }
    }
    match secrets.len() {
        1..=SECRETS_MAX => Ok(secrets),
        found => Err(FileError::Count { path: path.to_owned(), found }),
    }
}

/// Returns true if a user has given a secret, a token or a join token in place of the path of its file, maybe a damaged
/// one. Such a path must not be shown.
#[must_use]
pub fn is_secret_text(path: &Path) -> bool {
    // In a configuration file, a path is relative to the directory of the file.
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // `code` is the text after the prefix. It is random in a real secret or token, and a join token also has an `@`
    // before its addresses.
    let is_code = |code: &str| code.contains('@') || redaction::looks_random(code);
    [secret::PREFIX, token::PREFIX, join_token::PREFIX]
        .into_iter()
        .any(|prefix| name.strip_prefix(prefix).is_some_and(is_code))
}

/// Maximum length of a file in bytes.
const FILE_MAX: usize = 16 * 1024;

/// Maximum number of secrets in a file. A rotation needs two.
const SECRETS_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs::{Permissions, set_permissions, write};
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn file(content: &[u8], mode: u32) -> (tempfile::TempDir, PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("photos.secret");
        write(&path, content).unwrap();
        set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        (directory, path)
    }

    #[test]
    fn comments_empty_lines_and_the_line_ends_of_windows_are_allowed() {
        let (first, second) = (Secret::generate(), Secret::generate());
        let (one, two) = (first.to_text(), second.to_text());
        let text = format!("\u{feff}# of the cluster photos\r\n\r\n  {} \r\n{} # old\r\n{}", *one, *two, *one);
        let (_folder, path) = file(text.as_bytes(), 0o600);
        let read = read(&path).unwrap();
        assert_eq!(read.len(), 2);
        assert_eq!((read[0].bytes(), read[1].bytes()), (first.bytes(), second.bytes()));
    }

    #[test]
    fn a_bad_line_is_named_and_not_shown() {
        let text = Secret::generate().to_text();
        let (_folder, path) = file(format!("# one\n{}\n", &text[..60]).as_bytes(), 0o600);
        let error = read(&path).unwrap_err().to_string();
        assert!(error.contains("line 2 of ") && error.contains("photos.secret"), "{error}");
        assert!(!error.contains(&text[20..40]), "{error}");
    }

    #[test]
    fn a_secret_in_place_of_a_path_is_not_shown() {
        let text = Secret::generate().to_text();
        // In a configuration file, a path is relative to the directory of the file.
        let in_folder = Path::new("/etc/tenure").join(text.as_str());
        for path in [Path::new(text.as_str()), in_folder.as_path()] {
            let error = read(path).unwrap_err();
            assert!(error.remedy().unwrap().contains("tenure secret new > FILE"));
            assert!(!format!("{error} {error:?}").contains(&text[20..40]), "{error}");
        }
    }

    #[test]
    fn secrets_and_tokens_are_told_from_the_names_of_files() {
        let token = crate::Token::generate();
        let join_token = crate::JoinToken::generate([7; 32], vec!["[::1]:7400".into()]).to_text();
        for text in [Secret::generate().to_text().as_str(), token.as_str(), join_token.as_str()] {
            for given in [text, &text[..text.len() - 3]] {
                assert!(is_secret_text(Path::new(given)) && is_secret_text(&Path::new("/etc/tenure").join(given)));
            }
        }
        for name in ["photos.secret", "tenure-secret-photos", "tenure-token-of-the-nightly-backup.txt", "", "/"] {
            assert!(!is_secret_text(Path::new(name)), "{name}");
        }
    }

    #[test]
    fn a_file_that_others_can_read_is_refused_with_the_remedy() {
        let text = Secret::generate().to_text();
        for mode in [0o644, 0o604, 0o660, 0o666] {
            let (_folder, path) = file(text.as_bytes(), mode);
            let error = read(&path).unwrap_err();
            assert_matches!(error, FileError::Open { .. }, "{error}");
            assert!(error.remedy().unwrap().contains(&format!("chmod 600 {}", path.display())));
        }
    }

    #[test]
    fn files_without_secrets_are_refused() {
        let many: String = (0..=SECRETS_MAX).map(|_| format!("{}\n", *Secret::generate().to_text())).collect();
        for (content, found) in [("", 0), ("# nothing\n", 0), (many.as_str(), SECRETS_MAX + 1)] {
            let (_folder, path) = file(content.as_bytes(), 0o600);
            assert_matches!(read(&path), Err(FileError::Count { found: count, .. }) if count == found);
        }
        for content in [&[0xff, 0xfe, 0][..], &[b'#'; FILE_MAX + 1]] {
            let (_folder, path) = file(content, 0o600);
            assert_matches!(read(&path), Err(FileError::NoText { .. }));
        }
        let (directory, _) = file(b"", 0o600);
        let missing = read(&directory.path().join("missing")).unwrap_err();
        assert!(missing.remedy().unwrap().contains("tenure secret new > "), "{missing}");
    }

    #[test]
    fn a_comment_ends_with_any_line_end() {
        for end in ["\n", "\r\n", "\r"] {
            let found = parse(Path::new("secret"), &["# old", "", "damaged"].join(end));
            assert_matches!(found, Err(FileError::Line { line: 3, .. }), "{end:?}");
        }
    }
}
