//! `tenure secret`: creates the secret that the nodes of a cluster share, and shows the CA certificate that is derived
//! from it.

use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_security::{Keyring, KeyringFiles, Secret};

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;

/// The verbs under `secret`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Generate a cluster secret, and print it or write it to a new file
    ///
    /// All nodes of a cluster need the same file: `tenure node --secret FILE`. The file is made readable only by its
    /// owner, even if you create it by redirecting the output.
    New {
        /// File to create [default: print the secret]
        file: Option<PathBuf>,
    },
    /// Print the CA certificate that is derived from a cluster secret, in PEM format
    ///
    /// HTTP clients need this certificate to verify the nodes, as in `tenure --ca FILE` or `curl --cacert FILE`. The
    /// certificate is not secret.
    #[command(alias = "ca")]
    Authority {
        /// File with the cluster secret
        file: PathBuf,
        /// Name of the cluster [default: tenure]
        #[arg(long, env = "TENURE_CLUSTER", value_name = "NAME")]
        cluster: Option<String>,
    },
}

pub fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let file = match verb {
        Verb::New { file } => file,
        Verb::Authority { file, cluster } => {
            frame.output.bytes(authorities(cluster.as_deref().unwrap_or(CLUSTER), file)?.as_bytes());
            if cluster.is_none() {
                frame.output.note(format!(
                    "assumed the cluster name `{CLUSTER}`; for another, use `tenure secret authority --cluster`"
                ));
            }
            return Ok(Exit::OK);
        }
    };
    match file {
        Some(path) => {
            create(&path)?;
            frame.output.note(format!("copy {} to every machine of the cluster", path.display()));
        }
        None => {
            protect_stdout()?;
            frame.output.line(Secret::generate().to_text().as_str());
        }
    }
    Ok(Exit::OK)
}

/// Returns the CA certificates that are derived from the secrets in a file.
fn authorities(cluster: &str, file: PathBuf) -> Result<String, Diagnostic> {
    let keyring = Keyring::open(cluster, KeyringFiles { secret: file, tls: None }).map_err(|error| {
        let diagnostic = Diagnostic::new(Code::Config, error.to_string());
        error.remedy().into_iter().fold(diagnostic, |diagnostic, remedy| diagnostic.hint(remedy))
    })?;
    Ok(keyring.authorities())
}

/// Writes a new secret into a new file, which only its owner can read.
///
/// # Errors
///
/// If the file exists or cannot be written.
pub fn create(path: &Path) -> Result<(), Diagnostic> {
    write(path, &Secret::generate().to_text()).map_err(|error| refused(path, &error))
}

fn write(path: &Path, secret: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(PRIVATE).open(path)?;
    file.write_all(secret.as_bytes())?;
    file.write_all(b"\n")?;
    file.sync_all()
}

fn refused(path: &Path, error: &io::Error) -> Diagnostic {
    let path = path.display();
    if error.kind() == ErrorKind::AlreadyExists {
        return Diagnostic::new(Code::Conflict, format!("{path} exists already, and nothing was changed"))
            .hint(format!("to replace the secret of a running cluster, begin with `tenure secret new >> {path}`"));
    }
    Diagnostic::new(Code::Config, format!("cannot write {path}: {error}"))
}

/// If stdout is a file, lets only its owner read it.
pub fn protect_stdout() -> Result<(), Diagnostic> {
    let protect = || -> io::Result<()> {
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        if stdout.metadata()?.is_file() {
            stdout.set_permissions(Permissions::from_mode(PRIVATE))?;
        }
        Ok(())
    };
    protect().map_err(|error| {
        Diagnostic::new(Code::Config, format!("cannot make the output file unreadable for other users: {error}"))
            .hint("redirect the output to a file that you own")
    })
}

/// The default name of a cluster.
const CLUSTER: &str = "tenure";

/// Permissions of a file that only its owner can read.
const PRIVATE: u32 = 0o600;
