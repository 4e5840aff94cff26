//! Access lists and identities, and their conversion between ZooKeeper's form and the form in which the tree stores
//! them.
//!
//! In ZooKeeper, each znode has a list of rules. A rule has a *scheme*, an id and permissions, as in
//! `ip:10.0.0.0/8:r`. The tree knows only three sorts of *principal*: anyone, a network, and a `Digest` string. So SASL
//! users and certificate subjects are stored as `Digest` strings, too, with a prefix that tells them apart. A `Caller`
//! holds all identities that a connection has proved.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use sha1::{Digest as _, Sha1};
use tenure_state::bounds::MAX_ACCESS_BYTES;
use tenure_state::{AccessList, AccessRule, Caller, Network, Permissions, Principal};

use crate::wire::{Acl, Code};

/// A user that a client can prove to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AuthIdentity<'a> {
    /// A user with the hash of a password, as `user:hash`.
    Digest(&'a str),
    /// A user of SASL.
    Sasl(&'a str),
    /// The subject of a certificate, as RFC 2253 writes it.
    X509(&'a str),
}

impl<'a> AuthIdentity<'a> {
    /// Parses the string of a [`Principal::Digest`], in which the tree stores all three kinds of identity.
    #[must_use]
    pub fn of(stored: &'a str) -> Self {
        let named = |mark| stored.strip_prefix(mark).filter(|name| !name.is_empty());
        named(SASL).map(Self::Sasl).or_else(|| named(X509).map(Self::X509)).unwrap_or(Self::Digest(stored))
    }

    /// Reads `scheme:id`, for example `sasl:ada`.
    #[must_use]
    pub fn parse(text: &'a str) -> Option<Self> {
        match text.split_once(':').filter(|(_, id)| !id.is_empty())? {
            ("digest", id) if id.split_terminator(':').count() == 2 => Some(Self::Digest(id)),
            ("sasl", id) => Some(Self::Sasl(id)),
            ("x509", id) => Some(Self::X509(id)),
            _ => None,
        }
    }

    /// Returns the text for a [`Principal::Digest`].
    #[must_use]
    pub fn stored(self) -> String {
        match self {
            Self::Digest(digest) => digest.to_owned(),
            Self::Sasl(user) => format!("{SASL}{user}"),
            Self::X509(subject) => format!("{X509}{subject}"),
        }
    }

    pub(crate) fn scheme(self) -> &'static str {
        match self {
            Self::Digest(_) => "digest",
            Self::Sasl(_) => "sasl",
            Self::X509(_) => "x509",
        }
    }

    /// Returns the name, without the hash of a password.
    pub(crate) fn user(self) -> &'a str {
        if let Self::Digest(digest) = self { user_of(digest) } else { self.id() }
    }

    fn id(self) -> &'a str {
        let (Self::Digest(id) | Self::Sasl(id) | Self::X509(id)) = self;
        id
    }
}

/// Returns an access list as the tree stores it. The scheme `auth` stands for all users of the caller.
///
/// # Errors
///
/// [`Code::INVALID_ACL`] for an empty list, and for a rule that the tree cannot enforce. To accept such a rule and
/// ignore it could expose data.
pub fn to_list(acl: &[Acl], caller: &Caller) -> Result<AccessList, Code> {
    let (mut seen, mut rules, mut expanded) = (BTreeSet::new(), Vec::new(), 0);
    for Acl { permissions, scheme, id } in acl.iter().filter(|rule| seen.insert(*rule)) {
        let rule = |principal| AccessRule { principal, permissions: Permissions(permissions.cast_unsigned()) };
        match scheme.as_str() {
            "world" if id == "anyone" => rules.push(rule(Principal::Anyone)),
            "digest" if id.split_terminator(':').count() == 2 => rules.push(rule(Principal::Digest(id.clone()))),
            "ip" if id.parse::<Network>().is_ok() => rules.push(rule(Principal::Network(id.clone()))),
            "sasl" if !id.is_empty() => rules.push(rule(Principal::Digest(AuthIdentity::Sasl(id).stored()))),
            "x509" if id.contains('=') => rules.push(rule(Principal::Digest(AuthIdentity::X509(id).stored()))),
            // Each `auth` rule expands to all identities of the caller. `expanded` sums their sizes, so that the
            // expansion stops once the list is too large for the tree anyway.
            "auth" if !caller.digests.is_empty() && expanded <= MAX_ACCESS_BYTES => {
                expanded += caller.size();
                rules.extend(caller.digests.iter().cloned().map(Principal::Digest).map(rule));
            }
            _ => return Err(Code::INVALID_ACL),
        }
    }
    match rules[..] {
        [] => Err(Code::INVALID_ACL),
        [AccessRule { principal: Principal::Anyone, permissions: Permissions::ALL }] => Ok(AccessList::OPEN),
        _ => Ok(AccessList(rules)),
    }
}

/// Returns an access list as a caller sees it. The hashes of passwords are only for callers that may set the list.
#[must_use]
pub fn from_list(list: &AccessList, caller: &Caller) -> Vec<Acl> {
    let shows_hashes = list.allows(caller, Permissions::ADMIN);
    let rule = |AccessRule { principal, permissions }: &AccessRule| {
        let (scheme, id) = match principal {
            Principal::Anyone => ("world", "anyone".to_owned()),
            Principal::Digest(stored) => match AuthIdentity::of(stored) {
                digest @ AuthIdentity::Digest(_) if !shows_hashes => (digest.scheme(), format!("{}:x", digest.user())),
                identity => (identity.scheme(), identity.id().to_owned()),
            },
            Principal::Network(network) => ("ip", network.clone()),
        };
        Acl { permissions: permissions.0.cast_signed(), scheme: scheme.to_owned(), id }
    };
    if list.0.is_empty() { Acl::open() } else { list.0.iter().map(rule).collect() }
}

/// Writes a rule as `zkCli.sh` takes it, for example `digest:ada:aGFzaA==:cdrwa`.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has = |permission: Permissions| self.permissions.cast_unsigned() & permission.0 != 0;
        let letters: String =
            LETTERS.iter().filter(|(_, permission)| has(*permission)).map(|(letter, _)| letter).collect();
        write!(f, "{}:{}:{letters}", self.scheme, self.id)
    }
}

impl FromStr for Acl {
    type Err = Code;

    fn from_str(text: &str) -> Result<Self, Code> {
        let (scheme, rest) = text.split_once(':').ok_or(Code::INVALID_ACL)?;
        let (id, letters) = rest.rsplit_once(':').ok_or(Code::INVALID_ACL)?;
        let add = |bits: u32, letter| {
            LETTERS.iter().find(|(known, _)| *known == letter).map(|(_, permission)| bits | permission.0)
        };
        let permissions = letters.chars().try_fold(0, add).ok_or(Code::INVALID_ACL)?.cast_signed();
        Ok(Self { permissions, scheme: scheme.to_owned(), id: id.to_owned() })
    }
}

/// Returns the identity of a client that shows `user:password`.
#[must_use]
pub fn digest_of(secret: &[u8]) -> String {
    let hash = base64::engine::general_purpose::STANDARD.encode(Sha1::digest(secret));
    format!("{}:{hash}", user_of(&String::from_utf8_lossy(secret)))
}

/// Adds an identity to a caller. If the identity is among the `supers` (superusers), the caller passes every access
/// list from then on.
pub(crate) fn admit(caller: &mut Caller, identity: AuthIdentity<'_>, supers: &[String]) -> Result<(), Code> {
    let stored = identity.stored();
    // As in ZooKeeper, the SASL user `super` is always an administrator.
    caller.is_admin |= identity == AuthIdentity::Sasl("super") || supers.contains(&stored);
    if !caller.digests.contains(&stored) {
        caller.digests.push(stored);
    }
    if caller.size() > IDENTITY_BYTES_MAX { Err(Code::AUTH_FAILED) } else { Ok(()) }
}

/// Returns the user in `user:hash`.
fn user_of(digest: &str) -> &str {
    digest.split_once(':').map_or(digest, |(user, _)| user)
}

/// The prefixes of stored identities. A digest has only one colon, so no digest begins like these.
const SASL: &str = ":sasl:";
const X509: &str = ":x509:";

const LETTERS: [(char, Permissions); 5] = [
    ('c', Permissions::CREATE),
    ('d', Permissions::DELETE),
    ('r', Permissions::READ),
    ('w', Permissions::WRITE),
    ('a', Permissions::ADMIN),
];

/// The maximum total size of the identities of a connection, in bytes. They are a part of each of its writes.
const IDENTITY_BYTES_MAX: usize = 16 * 1024;
