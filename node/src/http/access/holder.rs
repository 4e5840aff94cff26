//! The holders of valid tokens: a node looks up the token of each request, and keeps checking it while it is in use.
//!
//! Suppose that a dashboard keeps a stream of events open, and an operator revokes its token. The [`TokenHolder`] of
//! that token repeats the look-up in the background, learns of the revocation, and ends the stream. A token *ends* when
//! it is revoked or expires.
//!
//! A look-up (`look_up`) asks the cluster first. If the cluster does not respond, two things can vouch for the token: a
//! recent confirmation by the cluster (`remembered`), and the node's *own data*, which a stale read returns. The
//! purpose of the request decides which of them is enough.
//!
//! A client may also send a *proof of the secret* in place of a token. It shows that the client has the cluster's
//! secret, and the node's `Keyring` checks it without a look-up.
//!
//! A request enters at `KnownTokens::holder`, and then uses the `confirm_…` methods of the holder that it gets.
//!
//! # Invariants
//!
//! * A node with a quorum notices the end of a token that is in use within [`RECHECK_INTERVAL`], even if no client
//!   sends anything.
//! * All requests with one token share a [`TokenHolder`]. So 10,000 streams cause no more look-ups than a single one.
//! * A node without a quorum accepts the tokens that it has looked up within the last [`GRACE_PERIOD`], so that
//!   requests outlast an election.
//! * It accepts any other token that is valid in its own data, but only for stale reads. The node may have missed the
//!   revocation of the token, but its data then ends before the revocation, too.
//! * It accepts no token that is invalid in its own data. The token may be newer than that data, so the client may
//!   retry.
//! * A token appears in no message and in no log. Nodes compare only hashes.
//! * Invalid tokens cost the cluster little: see `refusals`.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_protocol::ClusterId;
use tenure_protocol::access::Access;
use tenure_sdk::client::{Client, ClientInternals as _};
use tenure_sdk::error::Error;
use tenure_sdk::os::service_thread::vital;
use tenure_security::{Keyring, Token};
use tenure_state::bounds::MAX_TOKENS;
use tenure_state::{TokenHash, TokenView};
use tokio_util::sync::CancellationToken;

use super::newcomers;
use super::refusals::{Refusals, TokenStatus};
use crate::cluster::node_access::NodeAccess;

/// The tokens, as this node knows them.
pub(crate) struct KnownTokens {
    node: Arc<dyn NodeAccess>,
    keyring: Option<Arc<Keyring>>,
    /// The valid tokens that this node has looked up, each with the time at which [`GRACE_PERIOD`] expires for it.
    recently_valid: Mutex<HashMap<TokenHash, (ValidToken, Instant)>>,
    /// The holders of the tokens that are in use.
    holders: Mutex<HashMap<(TokenHash, TokenSource), Weak<TokenHolder>>>,
    refusals: Refusals,
}

/// The name and the permissions of a valid token.
#[derive(Clone)]
struct ValidToken {
    name: String,
    access: Access,
}

/// The purpose of a request. It decides whether the node's own data may vouch for the token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestPurpose {
    /// The request needs the cluster.
    Change,
    /// The request reads, and its route may be one that needs no quorum, such as `/metrics`.
    Read,
    /// The request reads with `?stale`, so it does not wait for an election.
    StaleRead,
}

/// The source from which a node knows that a token is valid.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum TokenSource {
    /// A linearizable read, at most [`GRACE_PERIOD`] ago.
    Cluster,
    /// A stale read.
    OwnData,
}

/// The result of a look-up.
enum TokenVerdict {
    /// The token counts as valid up to the time `confirmed`. That is usually the start of the look-up, but lies
    /// slightly in the future if the verdict comes from `remembered`.
    Valid { token: ValidToken, source: TokenSource, confirmed: Instant },
    /// The cluster says that the token is not valid.
    Invalid,
    /// The cluster has not responded, and the token is not valid in the node's own data. The field is the error of the
    /// request to the cluster.
    NotInOwnData(Error),
}

/// A client with a token that was valid when its request began.
pub(crate) struct TokenHolder {
    pub(crate) hash: TokenHash,
    /// The name of the token.
    pub(crate) name: String,
    pub(crate) access: Access,
    source: TokenSource,
    tokens: Arc<KnownTokens>,
    /// The time up to which the token counts as valid without another look-up.
    confirmed: Mutex<Instant>,
    /// Held during a look-up, so that concurrent confirmations share the next one.
    look_up_lock: tokio::sync::Mutex<()>,
    /// The reason why the token is no longer accepted.
    end: OnceLock<Error>,
    /// Cancelled after `end` is set.
    ending: CancellationToken,
}

impl KnownTokens {
    pub(crate) fn new(node: Arc<dyn NodeAccess>, keyring: Option<Arc<Keyring>>) -> Self {
        let (recently_valid, holders) = (Mutex::default(), Mutex::default());
        Self { node, keyring, recently_valid, holders, refusals: Refusals::default() }
    }

    /// Returns true if a client that sends this string has the secret of the cluster.
    pub(crate) fn is_proof_of_secret(&self, sent: &str) -> bool {
        self.keyring.as_ref().is_some_and(|keyring| keyring.accepts(sent))
    }

    /// Returns the refusal of a client that sends a proof of the secret which is not accepted. `None` for any other
    /// string.
    pub(crate) fn refusal_of_proof(&self, sent: &str) -> Option<Diagnostic> {
        let why = self.keyring.as_ref()?.objection(sent)?;
        Some(
            Diagnostic::new(Code::Unauthorized, why).hint("compare the clocks, the secret files and the cluster names"),
        )
    }

    /// Returns the holder of a token, or the refusal of the token. The outer error means that the cluster could not be
    /// asked.
    pub(crate) async fn holder(
        self: &Arc<Self>,
        sent: &str,
        purpose: RequestPurpose,
    ) -> Result<Result<Arc<TokenHolder>, Diagnostic>, Error> {
        let hash = TokenHash(Token::hash(sent));
        // Invalid tokens are remembered, and limited for each client network, so that they cause few look-ups.
        let client_network = newcomers::address().map(|address| newcomers::network(address.ip()));
        match self.refusals.look_up(&hash, client_network, Instant::now()) {
            TokenStatus::Invalid => return Ok(Err(unauthorized(INVALID))),
            // The limit does not apply to tokens that this node has found valid before.
            TokenStatus::TooMany if !self.recently_valid.lock().contains_key(&hash) => return Ok(Err(too_many())),
            TokenStatus::TooMany | TokenStatus::Unknown => {}
        }
        match self.look_up(hash, purpose).await? {
            TokenVerdict::Valid { token, source, confirmed } => {
                Ok(Ok(self.shared_holder(hash, token, source, confirmed)))
            }
            TokenVerdict::Invalid => {
                self.refusals.add(hash, client_network, Instant::now());
                Ok(Err(unauthorized(INVALID)))
            }
            TokenVerdict::NotInOwnData(_) => Ok(Err(unconfirmed_token_error())),
        }
    }

    /// Returns the holder that the other requests with this token and source have, or a new one.
    fn shared_holder(
        self: &Arc<Self>,
        hash: TokenHash,
        token: ValidToken,
        source: TokenSource,
        confirmed: Instant,
    ) -> Arc<TokenHolder> {
        let mut holders = self.holders.lock();
        let shared = holders.get(&(hash, source)).and_then(Weak::upgrade);
        if let Some(holder) = shared.filter(|holder| holder.end().is_none()) {
            holder.note_confirmed(confirmed);
            return holder;
        }
        let holder = Arc::new(TokenHolder {
            hash,
            name: token.name,
            access: token.access,
            source,
            tokens: self.clone(),
            confirmed: Mutex::new(confirmed),
            look_up_lock: tokio::sync::Mutex::default(),
            end: OnceLock::new(),
            ending: CancellationToken::new(),
        });
        holders.retain(|_, holder| holder.strong_count() > 0);
        holders.insert((hash, source), Arc::downgrade(&holder));
        // `vital` stops the node if this task panics, because the token would otherwise stay accepted.
        tokio::spawn(vital("the watch of a token", recheck_while_in_use(Arc::downgrade(&holder))));
        holder
    }

    /// Asks the cluster about the token with this hash, and the node's own data if the cluster does not respond.
    async fn look_up(&self, hash: TokenHash, purpose: RequestPurpose) -> Result<TokenVerdict, Error> {
        let begun = Instant::now();
        // First ask the cluster, unless a stale read would have to wait for an election.
        let skips_cluster = purpose == RequestPurpose::StaleRead && !self.has_master().await;
        let error = if skips_cluster {
            Error::NoQuorum { maybe_applied: false, waited: TIMEOUT, master: None }
        } else {
            match self.read_token(self.node.client(), hash).await {
                Ok(answer) => return Ok(self.remember(hash, answer, begun)),
                Err(error) => error,
            }
        };
        let begun = Instant::now();
        // The cluster has not responded, so read the node's own data.
        let local = match self.read_token(self.node.client().stale(), hash).await {
            Ok(Some((token, _))) => Some(TokenVerdict::Valid { token, source: TokenSource::OwnData, confirmed: begun }),
            // The quorum has returned during this look-up, so the cluster can tell whether the token has ended.
            Ok(None) if skips_cluster && self.has_master().await => {
                return Ok(self.remember(hash, self.read_token(self.node.client(), hash).await?, begun));
            }
            // A node that is waiting to join, for example with a new disk, has no data that could lack the token.
            Ok(None) if self.node.status().await.is_some_and(|status| status.cluster == ClusterId::NONE) => None,
            Ok(None) => return Ok(TokenVerdict::NotInOwnData(error)),
            // Even the stale read has failed. A node without the log has no data of its own, and may reach no node that
            // has.
            Err(_) => None,
        };

        let remembered = self.remembered(hash);
        // `remembered` is the cluster's recent confirmation, and `local` is the verdict of this node's own data, which
        // is never enough for a change.
        let verdict = match purpose {
            RequestPurpose::Change => remembered,
            RequestPurpose::Read => remembered.or(local),
            RequestPurpose::StaleRead => local.or(remembered),
        };
        verdict.ok_or(error)
    }

    async fn has_master(&self) -> bool {
        self.node.status().await.is_some_and(|status| status.master_fresh)
    }

    /// Records the cluster's response to a look-up that began at `begun`. For a valid token, `answer` also has the time
    /// until it expires.
    fn remember(&self, hash: TokenHash, answer: Option<(ValidToken, Duration)>, begun: Instant) -> TokenVerdict {
        let mut recently_valid = self.recently_valid.lock();
        let Some((token, left)) = answer else {
            recently_valid.remove(&hash);
            return TokenVerdict::Invalid;
        };
        if recently_valid.len() >= MAX_TOKENS && !recently_valid.contains_key(&hash) {
            recently_valid.clear();
        }
        recently_valid.insert(hash, (token.clone(), begun + left.min(GRACE_PERIOD)));
        TokenVerdict::Valid { token, source: TokenSource::Cluster, confirmed: begun }
    }

    /// Returns the result of the last successful look-up, if it is not older than [`GRACE_PERIOD`].
    fn remembered(&self, hash: TokenHash) -> Option<TokenVerdict> {
        let now = Instant::now();
        let (token, until) = self.recently_valid.lock().get(&hash).filter(|(_, until)| *until > now)?.clone();
        // Count the token as confirmed for a moment longer. Another look-up would probably fail, too, and would delay
        // each part of a response by its time limit.
        Some(TokenVerdict::Valid {
            token,
            source: TokenSource::Cluster,
            confirmed: (now + RECHECK_INTERVAL).min(until),
        })
    }

    /// Reads a valid token through this client. Also returns the time for which it is still valid.
    async fn read_token(&self, client: Client, hash: TokenHash) -> Result<Option<(ValidToken, Duration)>, Error> {
        let client = client.timeout(TIMEOUT);
        // A node that is read-only, because its disk is full, has the newest tokens, but the time of its cluster stands
        // still. So the time since then is subtracted from the token's remaining time.
        let (client, passed) = match self.node.read_only_since() {
            Some(since) => (client.stale(), since.elapsed()),
            None => (client, Duration::ZERO),
        };
        let token = client.tokens_with(Some(hash)).await?.pop();
        Ok(token.and_then(|TokenView { name, access, left }| {
            Some((ValidToken { name, access }, left.unwrap_or(Duration::MAX).checked_sub(passed)?))
        }))
    }
}

impl TokenHolder {
    /// Returns an error if the token has ended before this call.
    pub(crate) async fn confirm_now(&self) -> Result<(), Error> {
        self.confirm_within(Duration::ZERO).await
    }

    /// Returns an error unless the token was valid at most `age` before this call.
    pub(crate) async fn confirm_within(&self, age: Duration) -> Result<(), Error> {
        let asked = Instant::now();
        // No look-up is needed if the token has ended, or was confirmed recently enough. This is checked again under
        // the lock, because a concurrent look-up may have finished meanwhile.
        let is_decided = || self.end().is_some() || *self.confirmed.lock() + age >= asked;
        if !is_decided() {
            let _look_up_guard = self.look_up_lock.lock().await;
            if !is_decided() {
                // The box keeps the futures of idle streams small.
                Box::pin(self.recheck()).await;
            }
        }
        self.end().map_or(Ok(()), Err)
    }

    /// Returns an error if only the node's own data vouches for the token. Every request except a stale read needs the
    /// cluster's confirmation.
    pub(crate) async fn confirm_by_cluster(&self) -> Result<(), Error> {
        match self.source {
            TokenSource::Cluster => Ok(()),
            TokenSource::OwnData => Box::pin(self.valid_until(RequestPurpose::Change)).await.map(drop),
        }
    }

    /// Returns the reason why the token is no longer accepted, if this node knows one.
    pub(crate) fn end(&self) -> Option<Error> {
        self.end.get().cloned()
    }

    /// Waits until the token is no longer accepted, and returns the reason.
    pub(crate) async fn ended(&self) -> Error {
        self.ending.cancelled().await;
        self.end().expect("the reason is set first")
    }

    /// Looks the token up again, and either extends `confirmed` or ends this holder.
    async fn recheck(&self) {
        let purpose = match self.source {
            TokenSource::Cluster => RequestPurpose::Change,
            TokenSource::OwnData => RequestPurpose::StaleRead,
        };
        match self.valid_until(purpose).await {
            Ok(confirmed) => self.note_confirmed(confirmed),
            Err(end) => {
                self.end.get_or_init(|| end);
                self.ending.cancel();
            }
        }
    }

    /// Looks the token up, and returns the time up to which it counts as valid.
    async fn valid_until(&self, purpose: RequestPurpose) -> Result<Instant, Error> {
        match self.tokens.look_up(self.hash, purpose).await? {
            TokenVerdict::Valid { confirmed, .. } => Ok(confirmed),
            TokenVerdict::Invalid => Err(Error::Denied(INVALID.to_owned())),
            TokenVerdict::NotInOwnData(error) => Err(error),
        }
    }

    fn note_confirmed(&self, time: Instant) {
        let mut confirmed = self.confirmed.lock();
        *confirmed = time.max(*confirmed);
    }
}

/// Confirms a token until it has ended or is no longer in use.
async fn recheck_while_in_use(holder: Weak<TokenHolder>) {
    loop {
        tokio::time::sleep(RECHECK_INTERVAL / 2).await;
        let Some(holder) = holder.upgrade() else { return };
        if holder.confirm_within(RECHECK_INTERVAL / 4).await.is_err() {
            return;
        }
    }
}

/// Returns the refusal of a request without a valid token.
pub(crate) fn unauthorized(why: &str) -> Diagnostic {
    Diagnostic::new(Code::Unauthorized, why).hint(
        "`tenure token new` creates a token; send it as `Authorization: Bearer TOKEN`, or give `tenure` a `--token-file`",
    )
}

/// Returns the refusal of a token that the node's own data lacks, while the cluster cannot be asked.
fn unconfirmed_token_error() -> Diagnostic {
    Diagnostic::new(Code::NoQuorum, "this node reaches no quorum, and the token is not valid in its own data")
        .hint("the token is unknown, revoked or expired, or newer than this node's data; try another node or token")
}

fn too_many() -> Diagnostic {
    Diagnostic::new(Code::Busy, "this node has received too many invalid tokens in this second")
        .hint("try again in a second")
}

const INVALID: &str = "the token is not valid: it is unknown, revoked or expired";

/// Time limit for the look-up of a token.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The longest time between two look-ups of a token that is in use.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time for which a node without a quorum accepts a token after the last look-up.
const GRACE_PERIOD: Duration = Duration::from_mins(5);
