//! The credentials of the command line: a token, and the CA certificate of the nodes.
//!
//! A flag takes precedence over an environment variable, and both over a saved context (see
//! [`contexts`](crate::shell::contexts)).
//!
//! # Invariants
//!
//! * A token is never an argument, because every user of a machine can see the arguments of all processes.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use tenure_api::client::Credentials;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_security::{Token, is_secret_text};

use crate::shell::context::set;

/// Flags for the credentials, which every verb understands.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct CredentialArgs {
    /// File with an access token [env: TENURE_TOKEN, which holds the token itself]
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// File with the CA certificate that verifies the nodes; see `tenure secret authority` [env: TENURE_CA]
    #[arg(long, global = true, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Saved context with node addresses, a token and a CA certificate [default: the context selected by `tenure
    /// context use`]
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
}

/// Flags of a verb that needs no token if it has the secret of the cluster.
#[derive(Debug, clap::Args)]
pub struct SecretArgs {
    /// Authenticate with the cluster secret in this file instead of a token; the secret grants all permissions
    #[arg(long, value_name = "FILE")]
    pub(crate) secret: Option<PathBuf>,
    /// Name of the cluster, which must be correct when --secret is used
    #[arg(long, env = "TENURE_CLUSTER", default_value = "tenure", value_name = "NAME")]
    pub(crate) cluster: String,
}

impl CredentialArgs {
    /// Returns these flags as arguments for another program.
    pub(crate) fn flags(&self) -> impl Iterator<Item = &OsStr> {
        let flags = [
            ("--token-file", self.token_file.as_deref().map(Path::as_os_str)),
            ("--ca", self.ca.as_deref().map(Path::as_os_str)),
            ("--context", self.context.as_deref().map(OsStr::new)),
        ];
        flags.into_iter().filter_map(|(flag, value)| Some([OsStr::new(flag), value?])).flatten()
    }

    /// Returns the token that the user has given.
    pub(crate) fn token(&self) -> Result<Option<Token>, Diagnostic> {
        if let Some(file) = &self.token_file {
            let text = read(file)?;
            return token(&text, &file.display().to_string()).map(Some);
        }
        // The variable is not an argument of clap, because clap would show its value in errors.
        let set = std::env::var("TENURE_TOKEN").unwrap_or_default();
        if set.trim().is_empty() { Ok(None) } else { token(&set, "TENURE_TOKEN").map(Some) }
    }

    /// Returns the CA certificate that the user has given, in PEM format.
    pub(crate) fn authority(&self) -> Result<Option<String>, Diagnostic> {
        self.authority_file().as_deref().map(read).transpose()
    }

    /// Returns the absolute path of the given file with the CA certificate, unless it means something only to this
    /// process, like `/dev/stdin` or a pipe.
    pub(crate) fn lasting_authority_file(&self) -> Option<PathBuf> {
        let file = std::path::absolute(self.authority_file()?).ok()?;
        (file.is_file() && !tenure_platform::is_relative_to_process(&file)).then_some(file)
    }

    fn authority_file(&self) -> Option<PathBuf> {
        self.ca.clone().or_else(|| set("TENURE_CA"))
    }

    /// Adds what the user has given to the credentials of a context.
    pub(crate) fn add_to(&self, mut credentials: Credentials) -> Result<Credentials, Diagnostic> {
        if let Some(token) = self.token()? {
            credentials = credentials.token(token);
        }
        self.with_authority(credentials)
    }

    /// Returns the credentials of a client that has the secret, if the user has given one.
    pub(crate) fn with_secret(&self, args: &SecretArgs) -> Result<Option<Credentials>, Diagnostic> {
        let Some(file) = &args.secret else { return Ok(None) };
        self.with_authority(Credentials::default().secret_file(&args.cluster, file)?).map(Some)
    }

    fn with_authority(&self, credentials: Credentials) -> Result<Credentials, Diagnostic> {
        match self.authority_file() {
            Some(file) if file.is_file() => credentials.authority_file(&file),
            // A path that is not a regular file, such as a pipe, may be readable only once, so its content is kept.
            Some(other) => credentials.authorities(&read(&other)?, &other.display().to_string()),
            None => Ok(credentials),
        }
    }
}

/// Parses a token. The error names only `place`, and never shows the string.
pub(crate) fn token(text: &str, place: &str) -> Result<Token, Diagnostic> {
    text.trim().parse::<Token>().map_err(|why| {
        Diagnostic::new(Code::Config, format!("{place} has no valid token"))
            .cause(why)
            .hint("`tenure token new NAME --role ROLE > FILE` creates a token in a file")
    })
}

fn read(file: &Path) -> Result<String, Diagnostic> {
    let unusable = |why: String| Diagnostic::new(Code::Config, format!("cannot read {}: {why}", file.display()));
    let bytes = fs::read(file).map_err(|error| {
        // A token instead of a path must not be repeated in an error.
        if is_secret_text(file) {
            return Diagnostic::new(Code::Config, "a token on the command line is visible to other users")
                .hint("write the token into a file, and pass the path of that file");
        }
        unusable(error.to_string())
    })?;
    String::from_utf8(parse::text_of_file(&bytes).into_owned()).map_err(|_| unusable("it is not UTF-8 text".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_from_a_file_and_no_error_shows_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let args = CredentialArgs { token_file: Some(file.path().to_owned()), ..CredentialArgs::default() };
        let created = Token::generate();
        fs::write(file.path(), format!("{}\r\n", created.as_str())).unwrap();
        assert_eq!(args.token().unwrap().unwrap().as_str(), created.as_str());
        fs::write(file.path(), &created.as_str()[..50]).unwrap();
        let error = args.token().unwrap_err();
        assert!(error.message.contains(&file.path().display().to_string()), "{error:?}");
        assert!(!format!("{error:?}").contains(&created.as_str()[..50]));
        for given in [created.as_str(), &created.as_str()[..50]] {
            let args = CredentialArgs { token_file: Some(given.into()), ..CredentialArgs::default() };
            let error = args.token().unwrap_err();
            assert!(error.hint.is_some() && !format!("{error:?}").contains(&created.as_str()[..50]));
        }
    }

    #[test]
    fn a_file_without_a_certificate_is_no_authority() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let args = CredentialArgs { ca: Some(file.path().to_owned()), ..CredentialArgs::default() };
        let error = args.add_to(Credentials::default()).unwrap_err();
        assert!(error.message.contains("no certificate"), "{error:?}");
    }
}
