//! Saved contexts. Each has the nodes of a cluster and the credentials for them, so that other commands need no flags.
//!
//! All contexts are in one file, `context.toml`. The contexts of clusters on this machine, which need no credentials,
//! are in files of their own (see [`context`](crate::shell::context)).
//!
//! # Invariants
//!
//! * The file contains tokens, so only its owner can read it. A file that others can read is refused.
//! * The file is written under another name and then renamed, so a reader never sees a partial file.
//! * No error shows a part of the file.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;
use serde::{Deserialize, Serialize};
use tenure_api::client::Credentials;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_platform::files::{Draft, PRIVATE, directory_of};

use crate::shell::context::set;
use crate::shell::credentials;

/// The content of the file. It contains tokens, so it has no `Debug` output.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Contexts {
    /// The name of the chosen context.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<String>,
    #[serde(default)]
    pub(crate) contexts: BTreeMap<String, SavedContext>,
}

/// The nodes of a cluster, and the credentials for them.
#[derive(Default, Serialize, Deserialize)]
pub struct SavedContext {
    pub(crate) nodes: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<String>,
    /// The CA certificates of the nodes, in PEM format. This copy is used if `authority_file` is unusable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) authority: Option<String>,
    /// The path of the file with the CA certificates. Its content changes when the secret is replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) authority_file: Option<PathBuf>,
    /// The path of the file with the secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) secret: Option<PathBuf>,
    /// The cluster's name, for the secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cluster: Option<String>,
}

/// Returns the context with this name, or the chosen one if there is no name.
pub fn find(name: Option<&str>) -> Result<Option<SavedContext>, Diagnostic> {
    match (path(), name) {
        // Without a home directory, there are no contexts.
        (Err(_), None) => Ok(None),
        (path, name) => Contexts::read(&path?)?.take(name),
    }
}

impl Contexts {
    pub(crate) fn read(path: &Path) -> Result<Self, Diagnostic> {
        let unusable = |why: &str| Diagnostic::new(Code::Config, format!("cannot use {}: {why}", path.display()));
        let mode = match fs::metadata(path) {
            Ok(file) => file.mode(),
            // The home directory of some services is not a directory, or belongs to another user.
            Err(error) if NO_FILE_ERRORS.contains(&error.kind()) => return Ok(Self::default()),
            Err(error) => return Err(unusable(&error.to_string())),
        };
        if mode & GROUP_AND_OTHER_BITS != 0 {
            return Err(unusable("other users can read the tokens in it")
                .hint(format!("run `chmod 600 {}`, and replace the tokens", path.display())));
        }
        let bytes = fs::read(path).map_err(|error| unusable(&error.to_string()))?;
        let text = String::from_utf8(tenure_api::parse::lines_of_file(&bytes).into_owned())
            .map_err(|_| unusable("it is not UTF-8 text"))?;
        toml::from_str(&text).map_err(|error: toml::de::Error| {
            // The message of the error may contain a value, and so a token.
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            let line = before.matches('\n').count() + 1;
            unusable(&format!("line {line} is not valid")).hint("correct the line, or delete the file")
        })
    }

    pub(crate) fn write(&self, path: &Path) -> Result<(), Diagnostic> {
        let text = toml::to_string_pretty(self).expect("contexts have a text");
        let write = || -> io::Result<()> {
            fs::create_dir_all(directory_of(path))?;
            let mut draft = Draft::beside(path, PRIVATE)?;
            draft.write_all(text.as_bytes())?;
            // Only the file is synced, because a home directory may be on a network file system that refuses to sync a
            // directory.
            draft.file().sync_all()?;
            draft.replace(path)
        };
        write().map_err(|error| Diagnostic::new(Code::Config, format!("cannot write {}: {error}", path.display())))
    }

    pub(crate) fn get(&self, name: &str) -> Result<&SavedContext, Diagnostic> {
        self.contexts.get(name).ok_or_else(|| unknown(name))
    }

    /// Returns the context with this name, or the chosen one if there is no name. An unknown name is an error.
    fn take(mut self, name: Option<&str>) -> Result<Option<SavedContext>, Diagnostic> {
        let Some(name) = name.map(str::to_owned).or(self.current) else { return Ok(None) };
        self.contexts.remove(&name).map(Some).ok_or_else(|| unknown(&name))
    }
}

impl SavedContext {
    /// Returns the credentials for the nodes.
    pub(crate) fn credentials(&self) -> Result<Credentials, Diagnostic> {
        let mut credentials = Credentials::default();
        if let Some(file) = &self.secret {
            credentials = credentials.secret_file(self.cluster.as_deref().unwrap_or_default(), file)?;
        }
        if let Some(text) = &self.token {
            credentials = credentials.token(credentials::token(text, "the context")?);
        }
        if let Some(Ok(credentials)) = self.own_authority_file().map(|file| credentials.clone().authority_file(file)) {
            return Ok(credentials);
        }
        match &self.authority {
            Some(text) => credentials.authorities(text, "the context"),
            None => Ok(credentials),
        }
    }

    /// Returns the file with the CA certificates if it belongs to this user or to root. In a shared directory, another
    /// user could have put a file in the place of a deleted one.
    pub(crate) fn own_authority_file(&self) -> Option<&Path> {
        let is_own = |file: fs::Metadata| file.is_file() && [0, geteuid().as_raw()].contains(&file.uid());
        self.authority_file.as_deref().filter(|file| file.metadata().is_ok_and(is_own))
    }

    /// Returns the kind of credentials that this context has, as a word for the user.
    pub(crate) fn kind(&self) -> &'static str {
        match (&self.secret, &self.token) {
            (Some(_), _) => "secret",
            (None, Some(_)) => "token",
            (None, None) => "none",
        }
    }
}

fn unknown(name: &str) -> Diagnostic {
    Diagnostic::new(Code::Usage, format!("there is no context `{}`", name.escape_debug()))
        .hint("`tenure context ls` lists the contexts, and `tenure context add` saves one")
}

/// Returns the path of the file: `context.toml` in `TENURE_CONTEXT`, or in `tenure` in `XDG_CONFIG_HOME`, or in
/// `.config/tenure` in the home directory.
pub(crate) fn path() -> Result<PathBuf, Diagnostic> {
    let home = || std::env::home_dir().filter(|home| !home.is_empty());
    // `set` returns the path in an environment variable, if that variable is set.
    let directory = set("TENURE_CONTEXT")
        .or_else(|| set("XDG_CONFIG_HOME").map(|config| config.join("tenure")))
        .or_else(|| home().map(|home| home.join(".config/tenure")));
    directory.map(|directory| directory.join("context.toml")).ok_or_else(|| {
        Diagnostic::new(Code::Config, "no directory for contexts: the home directory is unknown")
            .hint("set TENURE_CONTEXT to a directory")
    })
}

/// The bits of a file's mode that give access to other users.
const GROUP_AND_OTHER_BITS: u32 = 0o077;

/// The errors for a file whose directory does not exist or cannot be opened.
const NO_FILE_ERRORS: [io::ErrorKind; 3] =
    [io::ErrorKind::NotFound, io::ErrorKind::NotADirectory, io::ErrorKind::PermissionDenied];

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use tenure_security::Token;

    use super::*;

    fn context(node: &str, token: Option<&Token>) -> SavedContext {
        let token = token.map(|token| token.as_str().to_owned());
        SavedContext { nodes: vec![node.to_owned()], token, ..SavedContext::default() }
    }

    #[test]
    fn the_chosen_context_is_found_and_only_its_owner_can_read_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("tenure/context.toml");
        assert!(Contexts::read(&path).unwrap().take(None).unwrap().is_none());
        // The home directory of some services is `/dev/null`.
        assert!(Contexts::read(Path::new("/dev/null/context.toml")).unwrap().take(None).unwrap().is_none());
        let token = Token::generate();
        let named = [("a", context("a:1", Some(&token))), ("b", context("b:1", None))];
        let contexts = named.into_iter().map(|(name, context)| (name.to_owned(), context)).collect();
        Contexts { current: Some("a".into()), contexts }.write(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        let found = |name| Contexts::read(&path).and_then(|all| all.take(name)).map(Option::unwrap);
        assert_eq!(found(None).unwrap().nodes, ["a:1"]);
        assert!(found(None).unwrap().credentials().unwrap().has_token());
        assert_eq!(found(Some("b")).unwrap().nodes, ["b:1"]);
        assert!(found(Some("c")).err().unwrap().message.contains("no context `c`"));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        assert!(found(None).err().unwrap().hint.unwrap().contains("chmod 600"));
    }

    #[test]
    fn the_error_of_a_broken_file_names_the_line_and_shows_no_token() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("context.toml");
        for text in ["current = 'a'\n[contexts.a]\nnodes = 'tenure-token-x'\n", "\n\ntoken = tenure-token-x\n"] {
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
            let error = Contexts::read(&path).err().unwrap();
            assert!(error.message.contains("line 3"), "{}", error.message);
            assert!(!format!("{error:?}").contains("tenure-token-x"));
        }
    }

    #[test]
    fn a_context_of_an_earlier_release_has_its_authority_without_a_file() {
        let all: Contexts = toml::from_str(include_str!("../../../../tests/data/context-0.3.0.toml")).unwrap();
        let context = all.take(None).unwrap().unwrap();
        assert_eq!(context.own_authority_file(), None);
        assert!(format!("{:?}", context.credentials().unwrap()).contains("is_https: true"));
    }
}
