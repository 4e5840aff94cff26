//! The credentials of a worker that joins with a join token instead of the cluster's secret.
//!
//! Suppose that an operator starts a new machine with `--join-token`. The worker generates a key pair, and sends the
//! token to a member, which issues credentials for that key. The worker stores them in its data directory, and renews
//! them automatically.
//!
//! In this file, a *worker* is such a node, and a `grant` is the credentials that a member has issued to it. The keys
//! in a grant are derived from the cluster's secrets, which an operator can replace. Members gossip the ids of their
//! secrets, so a worker notices when it needs new keys.
//!
//! A starting node calls `open`, which reads the stored credentials or gets new ones through `exchange_token`.
//! `keep_renewed` then runs for as long as the node does. A `Newcomer` is the worker's side of a request for
//! credentials, which it authenticates with its token or with its earlier grant.
//!
//! # Invariants
//!
//! * The key pair is durable before the worker uses its token. If the response is lost, or the worker crashes, it
//!   repeats the request with the same key, and gets the same credentials.
//! * A token that the worker has used is never sent again after its credentials are stored. So its file may stay in the
//!   settings of the node.
//! * Only the owner can read the file.
//! * A data directory belongs either to a node with the secret or to a worker. So no node that may have voted loses its
//!   permissions, and no worker gains any.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tenure_actors::links::cluster::{CredentialsError, ask_for_credentials};
use tenure_api::address;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_membership::Membership;
use tenure_platform::files::{Draft, PRIVATE, directory_of};
use tenure_protocol::backoff::Backoff;
use tenure_protocol::effects::Part;
use tenure_protocol::text::hex;
use tenure_security::{
    IssuedCredentials, JoinToken, KeyPair, Keyring, Newcomer, is_secret_text, token_hash, unix_time, utc,
};

use crate::cluster::{member_tags, secrets};

/// The credentials of a worker.
pub(crate) struct JoinCredentials {
    pair: KeyPair,
    /// The certificate and the keys that a member has issued.
    grant: IssuedCredentials,
    /// The [`token_fingerprint`] of the token that the worker has used.
    used: Option<String>,
    /// The file with the credentials. An ephemeral worker has none.
    file: Option<PathBuf>,
    /// The display name of the worker.
    name: String,
    /// The addresses of members that the join token names. Empty if the credentials come from the file.
    pub(crate) addresses: Vec<String>,
}

/// The content of the file with the credentials.
struct Stored {
    pair: KeyPair,
    /// `None` before a member has admitted the worker.
    grant: Option<IssuedCredentials>,
    /// The [`token_fingerprint`] of the token that the worker has used.
    used: Option<String>,
}

/// Returns true if the data directory belongs to a worker.
#[doc(hidden)]
pub fn is_worker(directory: &Path) -> bool {
    credentials_path(directory).exists()
}

/// Returns the credentials of a worker: those in the data directory, or new ones for a join token. `None` if this node
/// is not such a worker.
pub(crate) async fn open(
    cluster: &str,
    directory: Option<&Path>,
    token_file: Option<PathBuf>,
    name: &str,
) -> Result<Option<JoinCredentials>, Diagnostic> {
    let file = directory.map(credentials_path);
    let (stored_pair, stored_grant, used) = match file.as_deref().map(read).transpose()?.flatten() {
        Some(Stored { pair, grant, used }) => (Some(pair), grant, used),
        None => (None, None, None),
    };
    let name = name.to_owned();
    let token_result = match token_file {
        Some(token_file) => read_token_async(token_file).await.map(Some),
        None => Ok(None),
    };

    // Stored credentials are used as they are, unless the operator has supplied a token that this worker has not used
    // yet. They then become `earlier`, the fallback in case that token fails.
    let mut earlier = None;
    if let (Some(pair), Some(grant)) = (stored_pair.clone(), stored_grant) {
        // An operator supplies another token to replace credentials that cannot be renewed, because they are too old or
        // the worker was removed.
        let is_unused =
            |token: &Option<JoinToken>| token.as_ref().is_some_and(|token| used != Some(token_fingerprint(token)));
        let has_unused_token = token_result.as_ref().is_ok_and(is_unused);
        let (file, name) = (file.clone(), name.clone());
        let credentials = JoinCredentials { pair, grant, used, file, name, addresses: Vec::new() };
        if !has_unused_token {
            return Ok(Some(credentials));
        }
        earlier = Some(credentials);
    }

    // New credentials require a token, a directory that is not a member's, and a key pair.
    let Some(token) = token_result? else {
        return if stored_pair.is_none() { Ok(None) } else { Err(incomplete_credentials_error(file.as_deref())) };
    };
    if let Some(directory) =
        directory.filter(|directory| stored_pair.is_none() && tenure_actors::store::has_log(directory))
    {
        return Err(directory_of_member_error(directory));
    }
    let pair = match stored_pair {
        Some(pair) => pair,
        None => {
            let pair = KeyPair::generate();
            store(file.as_deref(), &pair, None, None)?;
            pair
        }
    };

    // The earlier certificate can stay in use if the new token comes from an authority that the worker trusts already.
    let has_fallback = earlier.as_ref().is_some_and(|earlier| earlier.grant.knows(&token));
    let timeout = if has_fallback { SHORT_TIMEOUT } else { TIMEOUT };
    let grant = match (exchange_token(cluster, &pair, &token, &name, timeout).await, earlier) {
        (Ok(grant), _) => grant,
        (Err(error), Some(earlier)) if has_fallback => {
            tracing::warn!("the join token was not used, and the earlier certificate stays in use: {}", error.message);
            return Ok(Some(earlier));
        }
        (Err(error), _) => return Err(error),
    };

    let used = Some(token_fingerprint(&token));
    store(file.as_deref(), &pair, Some(&grant), used.as_deref())?;
    tracing::info!("the cluster has admitted this node as a worker; it needs no token any more");
    let addresses = token.addresses().to_vec();
    Ok(Some(JoinCredentials { pair, grant, used, file, name, addresses }))
}

/// Returns the error that [`open`] would return before it asks a member. A token on standard input or in a pipe is not
/// read.
pub(crate) fn rehearse(directory: Option<&Path>, token_file: Option<&Path>) -> Result<(), Diagnostic> {
    let file = directory.map(credentials_path);
    let stored = file.as_deref().map(read).transpose()?.flatten();
    if stored.as_ref().is_some_and(|stored| stored.grant.is_some()) {
        return Ok(());
    }
    let Some(token_file) = token_file else {
        return if stored.is_none() { Ok(()) } else { Err(incomplete_credentials_error(file.as_deref())) };
    };
    let is_pipe = token_file.metadata().is_ok_and(|file| !file.is_file() && !file.is_dir());
    if token_file != Path::new(STDIN) && !is_pipe {
        read_token(token_file)?;
    }
    let directory_of_member =
        directory.filter(|directory| stored.is_none() && tenure_actors::store::has_log(directory));
    directory_of_member.map_or(Ok(()), |directory| Err(directory_of_member_error(directory)))
}

impl JoinCredentials {
    /// Returns the keys for links and gossip.
    pub(crate) fn keyring(&self, cluster: &str) -> Result<Arc<Keyring>, Diagnostic> {
        Keyring::of_worker(cluster, self.pair.clone(), &self.grant)
            .map_err(|_| incomplete_credentials_error(self.file.as_deref()))
    }

    /// Returns true if the credentials should be renewed: because of their age, because members have other secrets, or
    /// because this worker hears no member. In the last case, the members may have replaced the secret while the worker
    /// was away, and then they drop the worker's gossip.
    fn need_renewal(&self, keyring: &Keyring, gossiped: &GossipedSecrets) -> bool {
        let own_secret_ids = keyring.keys().ids().join(",");
        let may_have_old_secrets = gossiped.current.iter().any(|ids| *ids != own_secret_ids)
            || gossiped.checks_without_members >= SILENT_CHECKS;
        // A difference in the secrets causes only one renewal, until gossip shows other secrets again.
        self.grant.is_due(unix_time())
            || (may_have_old_secrets && gossiped.accepted.as_ref() != Some(&gossiped.current))
    }

    async fn renew(&mut self, keyring: &Keyring, members: &[SocketAddr]) -> Result<(), String> {
        let newcomer = Newcomer::with_grant(keyring.cluster(), &self.pair, &self.grant);
        let newcomer = newcomer.map_err(|error| error.to_string())?;
        let mut last_error = "no member that holds the log is known".to_owned();
        for &member in members {
            match ask_for_credentials(&newcomer, member, &self.name, None).await {
                Ok(grant) => {
                    keyring.renew(&grant).map_err(|error| error.to_string())?;
                    self.grant = grant;
                    let stored = store(self.file.as_deref(), &self.pair, Some(&self.grant), self.used.as_deref());
                    return stored.map_err(|why| why.message);
                }
                Err(CredentialsError::Refused(why)) => return Err(why),
                Err(CredentialsError::NoAnswer(why)) => last_error = why,
            }
        }
        Err(last_error)
    }
}

/// The secrets of the members, as a worker hears of them by gossip.
#[derive(Default)]
struct GossipedSecrets {
    /// The current values of the tag [`secrets::TAG`] of the members that hold the log.
    current: BTreeSet<String>,
    /// The values of that tag when the worker last got credentials, or last had no reason to renew them.
    accepted: Option<BTreeSet<String>>,
    /// The number of consecutive checks that found no such member.
    checks_without_members: u32,
}

impl GossipedSecrets {
    fn update(&mut self, current: BTreeSet<String>) {
        self.checks_without_members =
            if current.is_empty() { self.checks_without_members.saturating_add(1) } else { 0 };
        self.current = current;
    }

    fn accept_current(&mut self) {
        self.accepted = Some(self.current.clone());
    }
}

/// Renews the credentials as long as the node runs. `known` has addresses of nodes for a worker that hears no member.
pub(crate) async fn keep_renewed(
    mut credentials: JoinCredentials,
    keyring: Arc<Keyring>,
    membership: Membership,
    known: Vec<SocketAddr>,
) {
    let mut gossiped = GossipedSecrets::default();
    let mut last_warning = String::new();
    loop {
        let view = membership.members();
        // The members that hold the log. `Part::Outside` is the role of a node without it.
        let holders = || view.active().filter(|member| member_tags::part(member) != Part::Outside);
        gossiped.update(holders().filter_map(|member| member.tags.get(secrets::TAG).cloned()).collect());
        if credentials.need_renewal(&keyring, &gossiped) {
            let mut members: Vec<SocketAddr> = holders().map(|member| member.link).collect();
            if members.is_empty() {
                members.extend(known.iter().take(KNOWN_MAX));
            }
            match credentials.renew(&keyring, &members).await {
                Ok(()) => {
                    tracing::info!("the certificate of this worker was renewed");
                    last_warning.clear();
                    gossiped.accept_current();
                }
                Err(why) if why != last_warning => {
                    tracing::warn!("the certificate of this worker was not renewed: {why}");
                    last_warning = why;
                }
                Err(_) => {}
            }
        } else if gossiped.checks_without_members == 0 {
            gossiped.accept_current();
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Asks the members that the token names for credentials, until one responds.
async fn exchange_token(
    cluster: &str,
    pair: &KeyPair,
    token: &JoinToken,
    name: &str,
    timeout: Duration,
) -> Result<IssuedCredentials, Diagnostic> {
    let newcomer = Newcomer::with_token(cluster, pair, token)
        .map_err(|error| Diagnostic::new(Code::Internal, format!("cannot prepare the request to join: {error}")))?;
    let begin = Instant::now();
    let mut last_error = "the join token names no member".to_owned();
    let mut pause = BACKOFF.first;
    let mut warned = begin;
    while begin.elapsed() < timeout {
        // Warn at intervals. If this machine's clock seems wrong, more waiting would not help, so give up instead.
        if warned.elapsed() >= SHORT_TIMEOUT {
            if newcomer.suspects_clock_skew() {
                break;
            }
            tracing::warn!("no node has admitted this worker yet, and it keeps trying: {last_error}");
            warned = Instant::now();
        }
        for address in token.addresses() {
            let found = match tokio::net::lookup_host(address).await {
                Ok(mut found) => found.next(),
                Err(error) => {
                    last_error = format!("{address}: {error}");
                    None
                }
            };
            let Some(found) = found else { continue };
            match ask_for_credentials(&newcomer, found, name, Some(token.secret())).await {
                Ok(grant) => return Ok(grant),
                Err(CredentialsError::Refused(why)) => {
                    return Err(Diagnostic::new(Code::Config, format!("the cluster refuses this worker: {why}"))
                        .hint("run `tenure join-token new` on a node of the cluster for another token"));
                }
                Err(CredentialsError::NoAnswer(why)) => last_error = why,
            }
        }
        tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
        pause = BACKOFF.after(pause);
    }
    let waited = begin.elapsed().as_secs();
    let error = Diagnostic::new(Code::Unreachable, format!("no node has admitted this worker within {waited}s"));
    if newcomer.suspects_clock_skew() {
        let now = utc(unix_time());
        return Err(error
            .cause(format!("the certificate of a node is not valid by the clock of this machine, which shows {now}"))
            .hint("set this machine's clock to within an hour of the nodes' clocks; the token has not been used up"));
    }
    Err(error.cause(last_error).hint(
        "check that this machine reaches the addresses at the end of the join token, and that the cluster has a master",
    ))
}

/// Reads the join token in a file.
async fn read_token_async(path: PathBuf) -> Result<JoinToken, Diagnostic> {
    // The file may be a terminal, which blocks.
    let read = tokio::task::spawn_blocking(move || read_token(&path)).await;
    read.map_err(|error| Diagnostic::new(Code::Internal, error.to_string()))?
}

fn read_token(path: &Path) -> Result<JoinToken, Diagnostic> {
    let line = first_line(path);
    let wrong = |why: String| {
        Diagnostic::new(Code::Config, format!("no join token in {}: {why}", path.display()))
            .hint("write the line that `tenure join-token new` prints into the file")
    };
    // A token instead of a path must not be repeated in an error.
    if line.is_err() && is_secret_text(path) {
        return Err(Diagnostic::new(Code::Config, "a join token on the command line is visible to other users")
            .hint("write the token into a file, and pass the path of that file"));
    }
    let line = line.map_err(|error| wrong(error.to_string()))?;
    let token = line.parse::<JoinToken>().map_err(|error| wrong(error.to_string()))?;
    if token.addresses().is_empty() {
        return Err(wrong("it contains no address of a node".to_owned()));
    }
    if let Some((at, why)) = token.addresses().iter().find_map(|at| Some((at, address::check(at).err()?))) {
        return Err(wrong(format!("the address `{}` cannot be used: {why}", at.escape_debug())));
    }
    Ok(token)
}

/// Returns the first line that is neither empty nor a comment.
fn first_line(path: &Path) -> io::Result<String> {
    // Standard input may be a socket, as under `ssh`, or the terminal of another user. Then its path cannot be opened.
    let source: Box<dyn io::Read> =
        if path == Path::new(STDIN) { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    for line in BufReader::new(source.take(TOKEN_MAX)).lines() {
        let line = line?;
        // Some editors write a byte order mark, or end lines with only a carriage return.
        let mut parts = line.trim_start_matches('\u{feff}').split('\r').map(str::trim);
        if let Some(content) = parts.find(|part| !part.is_empty() && !part.starts_with('#')) {
            return Ok(content.to_owned());
        }
    }
    Err(io::Error::new(ErrorKind::UnexpectedEof, "it is empty"))
}

/// Returns the path of the credentials in a data directory.
fn credentials_path(directory: &Path) -> PathBuf {
    directory.join("worker")
}

/// Returns a hash that identifies a join token. No worker can join with the hash.
fn token_fingerprint(token: &JoinToken) -> String {
    hex(&token_hash(&token.secret()))
}

/// Reads the credentials; `None` if there is no file.
fn read(path: &Path) -> Result<Option<Stored>, Diagnostic> {
    let unusable = |why: String| {
        Diagnostic::new(Code::DataFolder, format!("cannot use {}: {why}", path.display()))
            .hint("to join again, use an empty data directory and another join token")
    };
    let mut text = String::new();
    match File::open(path).and_then(|file| file.take(FILE_MAX).read_to_string(&mut text)) {
        Ok(_) => {
            let (pair, grant) = KeyPair::parse(&text).map_err(|error| unusable(error.to_string()))?;
            let used = text.lines().find_map(|line| line.strip_prefix(USED)).map(str::to_owned);
            Ok(Some(Stored { pair, grant, used }))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(unusable(error.to_string())),
    }
}

/// Stores a key pair with its credentials, unless the worker is ephemeral.
fn store(
    file: Option<&Path>,
    pair: &KeyPair,
    grant: Option<&IssuedCredentials>,
    used: Option<&str>,
) -> Result<(), Diagnostic> {
    let Some(file) = file else { return Ok(()) };
    let mut text = pair.to_text(grant);
    if let Some(used) = used {
        text.push_str(&format!("{USED}{used}\n"));
    }
    write(file, &text)
}

/// Writes a string durably into a file that only its owner can read.
fn write(path: &Path, text: &str) -> Result<(), Diagnostic> {
    let directory = directory_of(path);
    let replace = || -> io::Result<()> {
        if !directory.exists() {
            create_private_directory(directory)?;
        }
        let mut draft = Draft::beside(path, PRIVATE)?;
        draft.write_all(text.as_bytes())?;
        draft.replace_durably(path)
    };
    replace().map_err(|error| Diagnostic::new(Code::DataFolder, format!("cannot write {}: {error}", path.display())))
}

fn create_private_directory(directory: &Path) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

/// Returns the error for a worker whose credentials are incomplete.
fn incomplete_credentials_error(file: Option<&Path>) -> Diagnostic {
    let place = file.map_or_else(String::new, |file| format!(" in {}", file.display()));
    Diagnostic::new(Code::DataFolder, format!("the credentials of this worker{place} are not complete"))
        .hint("start it again with --join-token")
}

/// Returns the error for a data directory that belongs to a node with the secret.
fn directory_of_member_error(directory: &Path) -> Diagnostic {
    Diagnostic::new(
        Code::DataFolder,
        format!("the data directory {} belongs to a node that did not join with a token", directory.display()),
    )
    .hint("a worker needs a data directory of its own: choose another one with --data")
}

/// The path of standard input.
pub const STDIN: &str = "/dev/stdin";

/// The beginning of the line with the fingerprint of the used token. [`KeyPair::parse`] ignores this line.
const USED: &str = "used ";

/// Interval between two checks of whether the credentials must be renewed.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The number of checks without any member after which the worker suspects that the secret was replaced.
const SILENT_CHECKS: u32 = 3;

/// Maximum number of known addresses that a worker asks if it hears no member.
const KNOWN_MAX: usize = 16;

/// Time in which a member must admit a new worker. After a power cut, the voters may boot minutes later than it.
const TIMEOUT: Duration = Duration::from_mins(15);

/// The time limit for a worker that has a wrong clock, or an earlier certificate to fall back on. Other workers log a
/// warning at this interval.
const SHORT_TIMEOUT: Duration = Duration::from_secs(30);

/// The pauses before the members are asked again. They get jitter, because many workers may start together.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(2));

/// Maximum size of a file with a join token, in bytes.
const TOKEN_MAX: u64 = 16 * 1024;

/// Maximum size of a file with credentials, in bytes.
const FILE_MAX: u64 = 64 * 1024;

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use tenure_security::CertificateName;
    use tokio::net::TcpListener;

    use super::*;
    use crate::fixtures::keyring;

    async fn open(directory: &Path, token: Option<&Path>) -> Result<Option<JoinCredentials>, Diagnostic> {
        super::open("photos", Some(directory), token.map(Path::to_owned), "w").await
    }

    #[tokio::test]
    async fn a_key_is_private_and_needs_credentials() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("new/data");
        assert!(open(&data, None).await.unwrap().is_none());
        let pair = KeyPair::generate();
        write(&credentials_path(&data), &pair.to_text(None)).unwrap();
        assert_eq!(std::fs::metadata(credentials_path(&data)).unwrap().mode() & 0o777, 0o600);
        assert!(is_worker(&data));
        let again = read(&credentials_path(&data)).unwrap().unwrap();
        assert!(again.pair.node() == pair.node() && again.grant.is_none() && again.used.is_none());
        let error = open(&data, None).await.err().unwrap();
        assert_eq!(error.hint.as_deref(), Some("start it again with --join-token"));
    }

    /// Returns credentials that follow from the secret of this keyring.
    fn grant(keyring: &Keyring) -> IssuedCredentials {
        keyring.grant([1; 32], &CertificateName::new("photos", 1, "worker"), unix_time()).unwrap()
    }

    #[tokio::test]
    async fn a_used_token_is_not_sent_again_and_another_one_is() {
        let directory = tempfile::tempdir().unwrap();
        let (data, file) = (directory.path().join("data"), directory.path().join("worker.token"));
        let member = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let token = |keyring: &Keyring| keyring.join_token(vec![member.local_addr().unwrap().to_string()]).unwrap();
        // The secret was replaced after the worker joined, so it does not know the certificate authority of its token
        // any more.
        let (before, after) = (keyring("photos"), keyring("photos"));
        let (first, second) = (token(&before), token(&after));
        store(
            Some(&credentials_path(&data)),
            &KeyPair::generate(),
            Some(&grant(&after)),
            Some(&token_fingerprint(&first)),
        )
        .unwrap();
        std::fs::write(&file, first.to_text().as_str()).unwrap();
        assert!(open(&data, Some(&file)).await.unwrap().is_some());
        std::fs::write(&file, second.to_text().as_str()).unwrap();
        tokio::select! {
            _ = open(&data, Some(&file)) => panic!("the worker has asked no member"),
            asked = member.accept() => drop(asked.unwrap()),
        }
    }

    #[test]
    fn a_worker_asks_for_other_secrets_when_members_have_some_or_are_silent() {
        let photos = keyring("photos");
        let (pair, grant, name) = (KeyPair::generate(), grant(&photos), String::new());
        let credentials = JoinCredentials { pair, grant, used: None, file: None, name, addresses: Vec::new() };
        let mut gossiped = GossipedSecrets::default();
        let mut is_due = |current: &[&str], is_answered: bool| {
            gossiped.update(current.iter().map(|ids| (*ids).to_owned()).collect());
            let is_due = credentials.need_renewal(&photos, &gossiped);
            if is_answered {
                gossiped.accept_current();
            }
            is_due
        };
        let own = photos.keys().ids().join(",");
        let own = own.as_str();
        assert_eq!([(); 4].map(|()| is_due(&[], false)), [false, false, true, true], "no member is heard");
        assert!(is_due(&[], true) && !is_due(&[], false), "it asks until there is an answer");
        assert!(!is_due(&[own], true) && is_due(&[own, "new"], true) && !is_due(&[own, "new"], false));
        assert_eq!([(); 3].map(|()| is_due(&[], false)), [false, false, true], "it was cut off again");
    }

    #[tokio::test]
    async fn a_token_that_cannot_be_used_is_not_shown() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        let file = directory.path().join("worker.token");
        let missing = open(&data, Some(&file)).await.err().unwrap();
        assert!(missing.message.contains("worker.token"), "{}", missing.message);
        for content in ["", "# a comment\n\n", "tenure-join-c2VjcmV0@a:1", "tenure-secret-c2VjcmV0"] {
            std::fs::write(&file, content).unwrap();
            let error = open(&data, Some(&file)).await.err().unwrap();
            assert!(!format!("{error:?}").contains("c2VjcmV0"), "{error:?}");
        }
        for token in ["tenure-join-c2VjcmV0@a:1", "/etc/tenure/tenure-join-c2VjcmV0@a:1"] {
            let error = open(&data, Some(Path::new(token))).await.err().unwrap();
            assert!(!format!("{error:?}").contains("c2VjcmV0"), "{error:?}");
        }
        assert!(!is_worker(&data), "nothing was written");
    }

    #[test]
    fn a_comment_before_a_token_ends_with_any_line_end() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for end in ["\n", "\r\n", "\r"] {
            std::fs::write(file.path(), ["# for workers", "token", ""].join(end)).unwrap();
            assert_eq!(first_line(file.path()).unwrap(), "token");
        }
    }
}
