//! `tenure import zookeeper` and `tenure export zookeeper`: they copy a tree between ZooKeeper and a cluster.
//!
//! A *znode* is an entry of ZooKeeper's tree. Both commands read a live tree znode by znode, so the copy is consistent
//! only if no client writes meanwhile. Ephemeral znodes are left out, because sessions do not move.
//!
//! A znode's *key* is its path without the leading slash, so the key of the root is empty.

pub mod client;
mod export;
mod import;
mod kinds;

use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_security::{KeyFiles, PortClient};
use tenure_state::is_path;
use tenure_zookeeper::wire::{self, Request};

use crate::keys::zookeeper::client::ZooKeeper;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;

/// The systems that `import` reads.
#[derive(Debug, clap::Subcommand)]
pub enum Import {
    /// Copy the znodes of a running ZooKeeper, with their versions, timestamps, ACLs and sequence numbers
    Zookeeper {
        #[command(flatten)]
        place: SubtreeArgs,
        /// ZooKeeper's dataDir; repeat the flag for its dataLogDir, if it has one. Container and TTL znodes can only be
        /// recognised from these files
        #[arg(long, visible_alias = "data-dir", value_name = "DIR")]
        data: Vec<PathBuf>,
        /// Read and check all znodes, and store nothing
        #[arg(long)]
        dry_run: bool,
    },
}

/// The systems that `export` writes to.
#[derive(Debug, clap::Subcommand)]
pub enum ExportTarget {
    /// Copy keys into a running ZooKeeper, with their types, ACLs and sequence numbers
    Zookeeper(SubtreeArgs),
}

/// A subtree in ZooKeeper.
#[derive(Debug, clap::Args)]
pub struct SubtreeArgs {
    /// Address of a ZooKeeper server, or several addresses separated by commas
    #[arg(value_name = "HOST:PORT")]
    servers: String,
    /// Znode to copy, with everything below it
    #[arg(default_value = "/", value_parser = key, value_name = "PATH")]
    key: String,
    /// Digest credentials that satisfy ZooKeeper's ACLs, such as its superuser's; can be repeated
    #[arg(long, env = "TENURE_ZOOKEEPER_AUTH", hide_env_values = true, value_name = "USER:PASSWORD")]
    auth: Vec<String>,
    /// Log in with SASL (DIGEST-MD5)
    #[arg(long, env = "TENURE_ZOOKEEPER_SASL", hide_env_values = true, value_name = "USER:PASSWORD")]
    sasl: Option<String>,
    /// Connect with TLS, and verify the servers with this CA certificate
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Client certificate to present to ZooKeeper
    #[arg(long, requires_all = ["tls_ca", "tls_key"], value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// Private key for --tls-cert
    #[arg(long, requires = "tls_cert", value_name = "FILE")]
    tls_key: Option<PathBuf>,
}

/// The result of a copy.
#[derive(Debug, Default, Serialize)]
struct CopySummary {
    znodes: u64,
    /// The size of their data.
    bytes: u64,
    containers: u64,
    with_ttl: u64,
    ephemerals_left_out: u64,
}

pub(crate) async fn import(verb: Import, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let Import::Zookeeper { place, data, dry_run } = verb;
    let cluster = if dry_run { None } else { Some(frame.cluster()?) };
    // ZooKeeper's protocol does not show which znodes are containers or have a TTL, so its data files are read.
    let kinds = kinds::read(&data)?;
    let copied = import::run(&mut place.connect().await?, &place.key, &kinds, cluster.as_ref()).await?;
    copied.show(if dry_run { "would import" } else { "imported" }, frame);
    if data.is_empty() {
        frame.output.note("containers and TTL znodes count as persistent znodes: only --data tells them apart");
    }
    Ok(Exit::OK)
}

pub(crate) async fn export(verb: ExportTarget, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let (ExportTarget::Zookeeper(place), cluster) = (verb, frame.cluster()?);
    export::run(&cluster, &place.key, &mut place.connect().await?).await?.show("exported", frame);
    Ok(Exit::OK)
}

impl SubtreeArgs {
    /// Opens a session at the first server that responds.
    async fn connect(&self) -> Result<ZooKeeper, Diagnostic> {
        let client_identity =
            self.tls_cert.clone().zip(self.tls_key.clone()).map(|(certificate, key)| KeyFiles { certificate, key });
        let tls = self
            .tls_ca
            .as_deref()
            .map(|authorities| PortClient::open(authorities, client_identity.as_ref()))
            .transpose();
        let tls = tls.map_err(|error| Diagnostic::new(Code::Usage, error.to_string()))?;
        let mut opened = Err(Diagnostic::new(Code::Usage, "no ZooKeeper server was given"));
        for server in parse::list(&self.servers) {
            parse::address(server).map_err(|why| {
                Diagnostic::new(Code::Usage, format!("the address `{server}` cannot be used: {why}"))
                    .hint("write HOST:PORT, for example zk1:2181, and the path as the next argument")
            })?;
            // The loop continues after a success, so that every address is checked for mistakes.
            if opened.is_err() {
                opened = ZooKeeper::open_with(server, SESSION_TIMEOUT, tls.as_ref()).await;
            }
        }
        let mut server = opened?;
        if let Some(login) = &self.sasl {
            let (user, password) = login.split_once(':').unwrap_or((login, ""));
            server.log_in(user, password).await?;
        }
        for secret in &self.auth {
            server.require(&Request::Auth { scheme: "digest".into(), secret: secret.clone().into() }).await?;
        }
        Ok(server)
    }
}

impl CopySummary {
    /// Counts one copied znode, whose data has `bytes` bytes.
    fn count(&mut self, bytes: usize, is_container: bool, has_ttl: bool) {
        self.znodes += 1;
        self.bytes += bytes as u64;
        self.containers += u64::from(is_container);
        self.with_ttl += u64::from(has_ttl);
    }

    fn show(&self, verb: &str, frame: &CommandFrame) {
        if frame.output.is_json() {
            return frame.output.json(self);
        }
        let Self { znodes, bytes, containers, with_ttl, ephemerals_left_out } = self;
        frame.output.line(format!(
            "{verb} {znodes} znodes with {bytes} bytes (containers: {containers}, with a TTL: {with_ttl}); \
             ephemeral ones left out: {ephemerals_left_out}"
        ));
    }
}

/// Parses a path, and returns its key.
fn key(path: &str) -> Result<String, String> {
    let key = path.strip_prefix('/').map(|key| key.trim_end_matches('/'));
    let key =
        key.filter(|key| is_path(key)).ok_or("expected a valid path that begins with a slash, like /app/config")?;
    if key.split('/').next() == Some(SYSTEM) {
        Err("/zookeeper is reserved for ZooKeeper itself, and cannot be copied".into())
    } else {
        Ok(key.to_owned())
    }
}

/// Returns the keys of the children of a key, given their names. Leaves out `/zookeeper`.
fn keys_below<'a>(key: &'a str, names: &'a [String]) -> impl Iterator<Item = String> {
    let keys = names.iter().map(move |name| if key.is_empty() { name.clone() } else { format!("{key}/{name}") });
    keys.filter(|key| key != SYSTEM)
}

/// Returns the error for a request that ZooKeeper has refused.
fn refused(verb: &str, key: &str, code: wire::Code) -> Diagnostic {
    let message = format!("cannot {verb} {:?} in ZooKeeper: {code}", format!("/{key}"));
    match code {
        wire::Code::NO_AUTH | wire::Code::NEEDS_SASL => Diagnostic::new(Code::Forbidden, message).hint(NEEDS_AUTH),
        wire::Code::NO_NODE => Diagnostic::new(Code::NotFound, message),
        wire::Code::UNIMPLEMENTED => {
            Diagnostic::new(Code::Invalid, message).hint("TTL znodes need extendedTypesEnabled=true in zoo.cfg")
        }
        _ => Diagnostic::new(Code::Invalid, message),
    }
}

const NEEDS_AUTH: &str =
    "add --auth or --sasl with USER:PASSWORD for a user with all permissions there, or for ZooKeeper's super user";

/// The key of `/zookeeper`, the subtree in which ZooKeeper stores its own data.
const SYSTEM: &str = "zookeeper";

/// The timeout of the ZooKeeper session. The session is idle while the Tenure cluster fails over, and must outlast
/// that.
const SESSION_TIMEOUT: Duration = Duration::from_secs(40);

/// The number of znodes whose requests are in flight concurrently.
const WINDOW: usize = 128;
