//! The holders of valid tokens: a node looks a token up for each request, and watches it while it is in use.
//!
//! # Invariants
//!
//! * A node with a quorum notices the end of a token that is in use within [`FRESH`], even if no client sends anything.
//! * All requests with one token share a [`Holder`]. So its 10,000 streams cause no more look-ups than one.
//! * A node without a quorum accepts the tokens that it has looked up within the last [`REMEMBERED`].
//! * A token is in no message and in no log. Nodes compare only hashes.
//! * Invalid tokens cost the cluster little: see `refusals`.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::{Duration, Instant};

use api::diagnostic::{Code, Diagnostic};
use protocol::access::Access;
use protocol::state::bounds::MAX_TOKENS;
use protocol::state::{TokenHash, TokenView};
use sdk::client::ClientInternals as _;
use sdk::error::Error;
use sdk::mutex::lock;
use sdk::os::service_thread::vital;
use security::{Keyring, Token};
use tokio_util::sync::CancellationToken;

use super::newcomers;
use super::refusals::{Known, Refusals};
use crate::cluster::node_access::NodeAccess;

/// The tokens, as this node knows them.
pub(crate) struct KnownTokens {
    node: Arc<dyn NodeAccess>,
    keyring: Option<Arc<Keyring>>,
    /// The valid tokens that this node has looked up, each with the end of [`REMEMBERED`].
    found: Mutex<HashMap<TokenHash, (ValidToken, Instant)>>,
    /// The holders of the tokens that are in use.
    holders: Mutex<HashMap<TokenHash, Weak<Holder>>>,
    refusals: Refusals,
}

/// The name and the permissions of a valid token.
#[derive(Clone)]
struct ValidToken {
    name: String,
    access: Access,
}

/// A client with a token that was valid when its request began.
pub(crate) struct Holder {
    pub(crate) hash: TokenHash,
    /// The name of the token.
    pub(crate) name: String,
    pub(crate) access: Access,
    tokens: Arc<KnownTokens>,
    /// The time up to which the token counts as valid without another look-up.
    confirmed: Mutex<Instant>,
    /// Held during a look-up, so that concurrent confirmations share the next one.
    turn: tokio::sync::Mutex<()>,
    /// The reason why the token is no longer accepted.
    end: OnceLock<Error>,
    /// Cancelled after `end` is set.
    ending: CancellationToken,
}

impl KnownTokens {
    pub(crate) fn new(node: Arc<dyn NodeAccess>, keyring: Option<Arc<Keyring>>) -> Self {
        let (found, holders) = (Mutex::default(), Mutex::default());
        Self { node, keyring, found, holders, refusals: Refusals::default() }
    }

    /// Returns true if a client that sends this text has the secret of the cluster.
    pub(crate) fn is_proof_of_secret(&self, sent: &str) -> bool {
        self.keyring.as_ref().is_some_and(|keyring| keyring.accepts(sent))
    }

    /// Returns the refusal of a client that sends a proof of the secret which is not accepted. `None` for any other text.
    pub(crate) fn refusal_of_proof(&self, sent: &str) -> Option<Diagnostic> {
        let why = self.keyring.as_ref()?.objection(sent)?;
        Some(
            Diagnostic::new(Code::Unauthorized, why).hint("compare the clocks, the secret files and the cluster names"),
        )
    }

    /// Returns the holder of a token, or the refusal of the token. The outer error is one of the cluster.
    pub(crate) async fn holder(self: &Arc<Self>, sent: &str) -> Result<Result<Arc<Holder>, Diagnostic>, Error> {
        let hash = TokenHash(Token::hash(sent));
        let from = newcomers::address().map(|address| newcomers::network(address.ip()));
        match self.refusals.look_up(&hash, from, Instant::now()) {
            Known::Invalid => return Ok(Err(unauthorized(INVALID))),
            // The limit does not concern clients that this node knows.
            Known::TooMany if !lock(&self.found).contains_key(&hash) => return Ok(Err(too_many())),
            Known::TooMany | Known::Nothing => {}
        }
        let Some((token, confirmed)) = self.look_up(hash).await? else {
            self.refusals.add(hash, from, Instant::now());
            return Ok(Err(unauthorized(INVALID)));
        };
        Ok(Ok(self.share(hash, token, confirmed)))
    }

    /// Returns the holder that the other requests with this token have, or a new one.
    fn share(self: &Arc<Self>, hash: TokenHash, token: ValidToken, confirmed: Instant) -> Arc<Holder> {
        let mut holders = lock(&self.holders);
        if let Some(holder) = holders.get(&hash).and_then(Weak::upgrade).filter(|holder| holder.end().is_none()) {
            holder.note_confirmed(confirmed);
            return holder;
        }
        let holder = Arc::new(Holder {
            hash,
            name: token.name,
            access: token.access,
            tokens: self.clone(),
            confirmed: Mutex::new(confirmed),
            turn: tokio::sync::Mutex::default(),
            end: OnceLock::new(),
            ending: CancellationToken::new(),
        });
        holders.retain(|_, holder| holder.strong_count() > 0);
        holders.insert(hash, Arc::downgrade(&holder));
        tokio::spawn(vital("the watch of a token", watch(Arc::downgrade(&holder))));
        holder
    }

    /// Returns the token with this hash, or `None` if it is not valid. Also returns the time up to which it counts as
    /// valid.
    async fn look_up(&self, hash: TokenHash) -> Result<Option<(ValidToken, Instant)>, Error> {
        let begun = Instant::now();
        let asked = self.ask(hash).await;
        let (mut found, now) = (lock(&self.found), Instant::now());
        match asked {
            Ok(Some((token, left))) => {
                if found.len() >= MAX_TOKENS && !found.contains_key(&hash) {
                    found.clear();
                }
                found.insert(hash, (token.clone(), begun + left.min(REMEMBERED)));
                Ok(Some((token, begun)))
            }
            Ok(None) => {
                found.remove(&hash);
                Ok(None)
            }
            Err(error) => match found.get(&hash) {
                // Another look-up would probably fail, too, and delay each part of an answer by its time limit.
                Some((token, until)) if *until > now => Ok(Some((token.clone(), (now + FRESH).min(*until)))),
                _ => Err(error),
            },
        }
    }

    /// Asks the cluster for a valid token. Also returns the time for which it is still valid.
    async fn ask(&self, hash: TokenHash) -> Result<Option<(ValidToken, Duration)>, Error> {
        let client = self.node.client().timeout(TIMEOUT);
        // A read-only node has the newest tokens, but the time of its cluster stands still.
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

impl Holder {
    /// Returns an error if the token has ended before this call.
    pub(crate) async fn confirm_now(&self) -> Result<(), Error> {
        self.confirm_within(Duration::ZERO).await
    }

    /// Returns an error unless the token was valid at most `age` before this call.
    pub(crate) async fn confirm_within(&self, age: Duration) -> Result<(), Error> {
        let asked = Instant::now();
        let is_known = || self.end().is_some() || *lock(&self.confirmed) + age >= asked;
        if !is_known() {
            let _turn = self.turn.lock().await;
            if !is_known() {
                // The box keeps the futures of idle streams small.
                Box::pin(self.look_up()).await;
            }
        }
        self.end().map_or(Ok(()), Err)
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

    async fn look_up(&self) {
        let end = match self.tokens.look_up(self.hash).await {
            Ok(Some((_, confirmed))) => return self.note_confirmed(confirmed),
            Ok(None) => Error::Denied(INVALID.to_owned()),
            Err(error) => error,
        };
        self.end.get_or_init(|| end);
        self.ending.cancel();
    }

    fn note_confirmed(&self, time: Instant) {
        let mut confirmed = lock(&self.confirmed);
        *confirmed = time.max(*confirmed);
    }
}

/// Confirms a token until it has ended or is no longer in use.
async fn watch(holder: Weak<Holder>) {
    loop {
        tokio::time::sleep(FRESH / 2).await;
        let Some(holder) = holder.upgrade() else { return };
        if holder.confirm_within(FRESH / 4).await.is_err() {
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

fn too_many() -> Diagnostic {
    Diagnostic::new(Code::Busy, "this node has received too many invalid tokens in this second")
        .hint("try again in a second")
}

const INVALID: &str = "the token is not valid: it is unknown, revoked or expired";

/// Time limit for the look-up of a token.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The longest time between two look-ups of a token that is in use.
const FRESH: Duration = Duration::from_secs(1);

/// Time for which a node without a quorum accepts a token after the last look-up.
const REMEMBERED: Duration = Duration::from_secs(5 * 60);
