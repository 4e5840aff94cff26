//! The tokens of HTTP clients. A token is a secret string, and the state stores only its hash.
//!
//! An expiry is stored twice: in cluster time, and as a wall-clock *date*, because cluster time stands still while the
//! cluster is stopped (see `expiry_dates`). A token is valid only while neither has passed. `Now` carries the present
//! time by both clocks.
//!
//! # Invariants
//!
//! * No two valid tokens have the same name.
//! * A token that has expired counts like a revoked one. Its record is removed when another token is created. If
//!   only its date has passed, the record stays until a new token needs its name or the maximum number of tokens is
//!   reached, because the wall clock may be wrong.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::bounds::{MAX_KEY, MAX_KIND, MAX_TOKENS, check_size};
use super::calendar::Now;
use super::digest::{Sum, Tag, fingerprint};
use super::expiry_dates::ExpiryDates;
use super::image::Item;
use crate::access::{Access, ClientRole};
use crate::sorting::OrderBy as _;
use crate::types::{ClusterTime, UnixTime};
use crate::{Answer, Refused, TokenHash};

/// A new token.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NewToken {
    /// The name, with which the token is listed and revoked.
    pub name: String,
    /// The hash of the token.
    pub hash: TokenHash,
    /// The permissions of clients with this token.
    pub access: Access,
    /// Time after which the token expires. Without it, the token does not expire.
    pub ttl: Option<Duration>,
}

/// An operation on tokens.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TokenOperation {
    /// Records a token. Answered with [`Answer::Ok`].
    Create(NewToken),
    /// Removes the token with this name. Answered with [`Answer::Ok`], or [`Refused::NotFound`].
    Revoke(String),
}

/// A token, as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TokenView {
    /// The name.
    pub name: String,
    /// The permissions of clients with this token.
    pub access: Access,
    /// The time until it expires, if it does. Zero if it has expired.
    pub left: Option<Duration>,
}

/// All tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tokens {
    tokens: OrdMap<TokenHash, Arc<Token>>,
    /// The wall-clock expiry of the tokens that have a TTL.
    dates: ExpiryDates,
    /// The sum of the hashes of the records. It is part of the state's hash, by which replicas are compared.
    digest: Sum,
}

/// The record of a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Token {
    name: String,
    access: Access,
    expires: Option<ClusterTime>,
}

impl TokenOperation {
    /// Returns an upper bound of the encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Create(NewToken { name, access, .. }) => 80 + name.len() + access.prefix.len(),
            Self::Revoke(name) => 10 + name.len(),
        }
    }
}

impl Token {
    fn has_expired(&self, time: ClusterTime) -> bool {
        self.expires.is_some_and(|expires| expires <= time)
    }

    /// Refuses an empty name, and strings that are too long.
    fn check(&self) -> Result<(), Refused> {
        if self.name.is_empty() {
            return Err(Refused::Invalid("a token needs a name".into()));
        }
        check_size(self.name.len(), MAX_KIND)?;
        check_size(self.access.prefix.len(), MAX_KEY)
    }
}

impl Tokens {
    pub(super) fn execute(&mut self, operation: &TokenOperation, now: Now) -> Result<Answer, Refused> {
        match operation {
            TokenOperation::Create(new) => self.create(new, now)?,
            TokenOperation::Revoke(name) => {
                if !self.remove_if(|token| token.name == *name) {
                    return Err(Refused::NotFound);
                }
            }
        }
        Ok(Answer::Ok)
    }

    fn create(&mut self, new: &NewToken, now: Now) -> Result<(), Refused> {
        let NewToken { name, hash, access, ttl } = new;
        let token = Token { name: name.clone(), access: access.clone(), expires: ttl.map(|ttl| now.time + ttl) };
        token.check()?;
        let valid = || self.tokens.iter().filter(|(hash, token)| self.is_valid(hash, token, now));
        if valid().any(|(_, token)| token.name == *name) {
            return Err(Refused::Invalid(format!("there is already a token `{}`", name.escape_debug())));
        }
        if valid().count() >= MAX_TOKENS {
            return Err(Refused::Quota(format!("there are {MAX_TOKENS} tokens, and no more are allowed")));
        }
        self.remove_if(|token| token.has_expired(now.time) || token.name == *name);
        // Fewer tokens than the maximum are valid, so a full table has a token whose date has passed. It makes room.
        if self.tokens.len() >= MAX_TOKENS {
            let expired = self.tokens.iter().find(|(hash, token)| !self.is_valid(hash, token, now));
            self.remove(&expired.map(|(hash, _)| *hash).expect("fewer tokens are valid"));
        }
        self.dates.remove(hash);
        token.expires.into_iter().for_each(|end| self.dates.set(*hash, end, now));
        self.insert(*hash, Arc::new(token));
        Ok(())
    }

    /// Computes the wall-clock expiry of the tokens that have a TTL. A token lacks it if it was created before any log
    /// entry had carried the wall-clock time.
    pub(super) fn set_dates(&mut self, now: Now) {
        for (hash, token) in &self.tokens {
            token.expires.into_iter().for_each(|end| self.dates.set(*hash, end, now));
        }
    }

    /// If `with` is a hash, returns that token, provided that it is valid. Otherwise returns all stored tokens,
    /// including expired ones, in the order of their names.
    pub(super) fn list(&self, with: Option<&TokenHash>, now: Now) -> Vec<TokenView> {
        if let Some(hash) = with {
            let valid = self.tokens.get(hash).filter(|token| self.is_valid(hash, token, now));
            return valid.map(|token| self.view(hash, token, now)).into_iter().collect();
        }
        let mut all: Vec<TokenView> = self.tokens.iter().map(|(hash, token)| self.view(hash, token, now)).collect();
        all.order_by(|one, other| one.name.cmp(&other.name));
        all
    }

    /// Finds the tokens that may submit work and whose prefix covers all these names, and returns the longest of their
    /// prefixes. Returns an empty string if there is no such token.
    pub(super) fn longest_prefix_for(&self, names: &[&str]) -> &str {
        let fits = |it: &&Access| it.role >= ClientRole::Submitter && names.iter().all(|name| it.covers(name));
        let submitters = self.tokens.values().map(|token| &token.access).filter(fits);
        submitters.map(|access| access.prefix.as_str()).max_by_key(|prefix| prefix.len()).unwrap_or_default()
    }

    fn is_valid(&self, hash: &TokenHash, token: &Token, now: Now) -> bool {
        // `left` is the time until the first of the two expiries.
        token.expires.is_none_or(|end| !self.dates.left(hash, end, now).is_zero())
    }

    fn view(&self, hash: &TokenHash, token: &Token, now: Now) -> TokenView {
        let left = token.expires.map(|end| self.dates.left(hash, end, now));
        TokenView { name: token.name.clone(), access: token.access.clone(), left }
    }

    /// Returns the hash of all tokens. It is zero if there are none, as in builds that know no tokens.
    pub(super) fn digest(&self) -> u64 {
        self.digest.value().wrapping_add(self.dates.digest())
    }

    /// Returns all tokens as records of a snapshot image.
    pub(super) fn into_items(self) -> impl Iterator<Item = Item> {
        let dates = self.dates.into_dates().map(|(hash, date)| Item::TokenDate(hash, date));
        self.tokens.into_iter().map(|(hash, token)| Item::Token(hash, token)).chain(dates)
    }

    /// Adds the date of a token from a snapshot image. Returns false if it is a duplicate or has no token.
    pub(super) fn restore_date(&mut self, hash: TokenHash, date: UnixTime) -> bool {
        self.tokens.contains_key(&hash) && self.dates.insert(hash, date)
    }

    /// Adds a token from a snapshot image. Returns false if it is invalid or a duplicate, or if there are too many.
    pub(super) fn restore(&mut self, hash: TokenHash, token: Arc<Token>) -> bool {
        let is_well_formed = token.check().is_ok();
        self.insert(hash, token) && is_well_formed && self.tokens.len() <= MAX_TOKENS
    }

    /// Adds a token. Returns false if there was one with this hash.
    fn insert(&mut self, hash: TokenHash, token: Arc<Token>) -> bool {
        self.digest.add(fingerprint(Tag::Token, &(hash, &*token)));
        let before = self.tokens.insert(hash, token);
        if let Some(before) = &before {
            self.digest.remove(fingerprint(Tag::Token, &(hash, &**before)));
        }
        before.is_none()
    }

    /// Removes the tokens for which `should_remove` returns true. Returns false if there are none.
    fn remove_if(&mut self, should_remove: impl Fn(&Token) -> bool) -> bool {
        let hashes = self.tokens.iter().filter(|(_, token)| should_remove(token)).map(|(hash, _)| *hash);
        let hashes: Vec<TokenHash> = hashes.collect();
        hashes.iter().for_each(|hash| self.remove(hash));
        !hashes.is_empty()
    }

    fn remove(&mut self, hash: &TokenHash) {
        if let Some(token) = self.tokens.remove(hash) {
            self.digest.remove(fingerprint(Tag::Token, &(*hash, &*token)));
            self.dates.remove(hash);
        }
    }
}

impl Tokens {
    /// Computes the hash again from the records, and compares it.
    #[inline]
    pub(super) fn assert_coherent(&self) {
        let mut fresh = Self::default();
        for (hash, token) in &self.tokens {
            assert!(fresh.restore(*hash, token.clone()));
        }
        assert!(self.dates.clone().into_dates().all(|(hash, date)| fresh.restore_date(hash, date)));
        assert_eq!(&fresh, self, "the hash of the tokens drifted");
    }
}
