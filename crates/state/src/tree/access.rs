//! Access lists of keys, and the callers that they are checked against.
//!
//! These are ZooKeeper's ACLs. They belong to the *tree*, the ZooKeeper-style view of the keys, and are unrelated to
//! the tokens of HTTP clients.
//!
//! A list applies to its own key only. Children do not inherit it. Reads and writes through the ordinary key API, which
//! does not use the tree, have no identity, so they may do only what the list allows to anyone.

use core::net::IpAddr;
use std::ops::BitOr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The rules that say which callers may do what with a key. An empty list allows everything to anyone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AccessList(pub Vec<AccessRule>);

/// One rule of an access list.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AccessRule {
    /// The callers that the rule is for.
    pub principal: Principal,
    /// The permissions that they have.
    pub permissions: Permissions,
}

/// The callers that a rule is for.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Principal {
    /// Every caller.
    Anyone,
    /// Callers that know the password of a user. The text is `user:base64(sha1(user:password))`.
    ///
    /// This variant also holds two other kinds of identity, because programs match on this enum and a new variant would
    /// break them. A user of SASL is `:sasl:NAME`, and the owner of a certificate `:x509:SUBJECT`. No password gives
    /// such a string.
    Digest(String),
    /// Callers from the addresses of a [`Network`], in the spelling in which it was given.
    Network(String),
}

/// A set of permissions, with the bits that ZooKeeper has for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Permissions(pub u32);

/// The identities with which a request is made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Caller {
    /// The users whose passwords or certificates the caller has shown, each as in [`Principal::Digest`].
    pub digests: Vec<String>,
    /// The caller's address, as [`Caller::at`] stores it.
    pub address: Option<u128>,
    /// True if no access list applies to the caller.
    pub is_admin: bool,
}

/// A range of IP addresses, written as `10.0.0.0/8` or as one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    address: u128,
    mask: u128,
}

impl AccessList {
    /// The list that allows everything to anyone.
    pub const OPEN: Self = Self(Vec::new());

    /// Returns true if the caller has at least one of these permissions.
    #[must_use]
    pub fn allows(&self, caller: &Caller, any_of: Permissions) -> bool {
        let is_enough = |rule: &AccessRule| rule.permissions.0 & any_of.0 != 0 && caller.is(&rule.principal);
        self.0.is_empty() || caller.is_admin || self.0.iter().any(is_enough)
    }

    /// Returns the approximate size in memory, in bytes. It is also an upper bound of the encoded size.
    #[must_use]
    pub fn size(&self) -> usize {
        let text = |rule: &AccessRule| match &rule.principal {
            Principal::Anyone => 0,
            Principal::Digest(text) | Principal::Network(text) => text.len(),
        };
        self.0.iter().map(|rule| 48 + text(rule)).sum()
    }
}

impl Permissions {
    /// Reads the value, and lists the children.
    pub const READ: Self = Self(1);
    /// Sets the value.
    pub const WRITE: Self = Self(2);
    /// Creates children.
    pub const CREATE: Self = Self(4);
    /// Removes children.
    pub const DELETE: Self = Self(8);
    /// Sets the access list.
    pub const ADMIN: Self = Self(16);
    /// All five permissions.
    pub const ALL: Self = Self(31);
}

impl BitOr for Permissions {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Caller {
    /// A caller without any identity.
    pub const ANYONE: Self = Self { digests: Vec::new(), address: None, is_admin: false };

    /// A caller to whom no access list applies.
    pub const ADMIN: Self = Self { digests: Vec::new(), address: None, is_admin: true };

    /// Returns a caller of whom only the address is known.
    #[must_use]
    pub fn at(address: IpAddr) -> Self {
        Self { address: Some(bits(address)), ..Self::ANYONE }
    }

    /// Returns an upper bound of the encoded size, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        30 + self.digests.iter().map(|digest| 10 + digest.len()).sum::<usize>()
    }

    fn is(&self, principal: &Principal) -> bool {
        match principal {
            Principal::Anyone => true,
            Principal::Digest(digest) => self.digests.contains(digest),
            Principal::Network(text) => {
                self.address.zip(text.parse::<Network>().ok()).is_some_and(|(address, network)| network.has(address))
            }
        }
    }
}

impl Network {
    /// Returns true if the address is in this range.
    #[must_use]
    pub fn contains(self, address: IpAddr) -> bool {
        self.has(bits(address))
    }

    fn has(self, address: u128) -> bool {
        (address ^ self.address) & self.mask == 0
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("`{}` is not an IP address or a network like 10.0.0.0/8", text.escape_debug());
        let (address, length) = text.split_once('/').map_or((text, None), |(address, length)| (address, Some(length)));
        let address: IpAddr = address.parse().map_err(|_| wrong())?;
        let all: u32 = if address.is_ipv4() { 32 } else { 128 };
        let length = length.map_or(Ok(all), str::parse).map_err(|_| wrong())?;
        let host_bits = all.checked_sub(length).ok_or_else(wrong)?;
        Ok(Self { address: bits(address), mask: u128::MAX.checked_shl(host_bits).unwrap_or(0) })
    }
}

/// Returns an address as a number. An IPv4 address has the number of its mapped IPv6 address.
fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_contains_the_addresses_with_its_prefix() {
        let contains =
            |network: &str, address: &str| network.parse::<Network>().unwrap().contains(address.parse().unwrap());
        assert!(contains("10.1.2.3/8", "10.200.0.1") && !contains("10.1.2.3/8", "11.0.0.1"));
        assert!(contains("10.1.2.3", "::ffff:10.1.2.3") && !contains("10.1.2.3", "10.1.2.4"));
        assert!(contains("0.0.0.0/0", "8.8.8.8") && !contains("0.0.0.0/0", "::1"));
        assert!(contains("::/0", "8.8.8.8") && contains("fd00::/8", "fd12::1"));
        for wrong in ["", "host", "10.0.0.0/33", "10.0.0.0/", "10.0.0.0/-1", "10.0.0"] {
            assert!(wrong.parse::<Network>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn one_rule_must_name_both_the_caller_and_the_permission() {
        let list = AccessList(vec![
            AccessRule { principal: Principal::Anyone, permissions: Permissions::READ },
            AccessRule { principal: Principal::Digest("ada:x".into()), permissions: Permissions::WRITE },
            AccessRule { principal: Principal::Network("10.0.0.0/8".into()), permissions: Permissions::CREATE },
        ]);
        let ada = Caller { digests: vec!["ada:x".into()], ..Caller::ANYONE };
        let near = Caller::at("10.0.0.1".parse().unwrap());
        let has = |caller: &Caller| [1, 2, 4, 8].map(|bit| list.allows(caller, Permissions(bit)));
        assert_eq!(has(&Caller::ANYONE), [true, false, false, false]);
        assert_eq!(has(&ada), [true, true, false, false]);
        assert_eq!(has(&near), [true, false, true, false]);
        assert_eq!(has(&Caller::ADMIN), [true; 4]);
    }
}
