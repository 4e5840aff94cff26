//! The check of fencing tokens for your own service, and the HTTP header that carries the token.

use std::collections::BTreeMap;
use std::panic::RefUnwindSafe;

use parking_lot::Mutex;
use tenure_protocol::Fence;

use super::Error;

/// The HTTP header that carries the fencing token of a request: `Tenure-Fence: 4711`.
///
/// ```
/// use tenure::Fence;
/// use tenure::fenced::HEADER;
///
/// assert_eq!(format!("{HEADER}: {}", Fence(4711)), "Tenure-Fence: 4711");
/// ```
///
/// A service compares it with the highest token that it has accepted for the same resource, and responds to a lower
/// token with `409 Conflict`. If the header is missing, the client does not use fencing tokens. Reject such a request
/// with `428 Precondition Required`.
pub const HEADER: &str = "Tenure-Fence";

/// Parses the value of [`HEADER`]. Returns `None` if it is not a valid fencing token.
///
/// ```
/// use tenure::Fence;
/// use tenure::fenced::parse_header;
///
/// assert_eq!(parse_header(" 4711"), Some(Fence(4711)));
/// assert_eq!(parse_header("-1"), None);
/// ```
#[must_use]
pub fn parse_header(value: &str) -> Option<Fence> {
    let digits = value.trim();
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok().map(Fence)).flatten()
}

/// An in-memory check of fencing tokens, which remembers the highest token for each resource.
///
/// ```
/// use tenure::{Fence, fenced};
///
/// let gate = fenced::Gate::default();
/// assert!(gate.run("stock", Fence(12), || "written").is_ok());
/// assert!(gate.run("stock", Fence(7), || "too late").is_err(), "it was replaced");
/// ```
///
/// Use it for a service that also holds its resources in memory. A service that persists its resources must store the
/// tokens in the same transaction: see [`super::Sql`].
///
/// The gate stores one number for every name, and the caller must limit the number of names.
#[derive(Debug, Default)]
pub struct Gate {
    highest: Mutex<BTreeMap<String, Fence>>,
}

// The fencing tokens are still correct after a panic of an effect.
impl RefUnwindSafe for Gate {}

impl Gate {
    /// Runs `effect` with this fencing token, unless a higher token was accepted for `name`. Only one effect runs at a
    /// time, for all names together.
    ///
    /// # Errors
    ///
    /// [`Error::Stale`] if a higher token was accepted. Then `effect` has not run.
    pub fn run<T>(&self, name: &str, fence: impl Into<Fence>, effect: impl FnOnce() -> T) -> Result<T, Error> {
        let held = fence.into();
        let mut highest = self.highest.lock();
        match highest.get_mut(name) {
            Some(current) if *current > held => return Err(Error::Stale { held, current: *current }),
            Some(current) => *current = held,
            None => {
                highest.insert(name.to_owned(), held);
            }
        }
        Ok(effect())
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn each_name_has_a_highest_fence_of_its_own() {
        let gate = Gate::default();
        assert_eq!(gate.run("a", Fence(5), || 1).unwrap(), 1);
        assert_eq!(gate.run("a", Fence(5), || 2).unwrap(), 2, "the same holder goes on");
        assert_eq!(gate.run("b", Fence(3), || 3).unwrap(), 3);
        let refused = gate.run("a", Fence(4), || unreachable!("a replaced holder has no effect")).unwrap_err();
        assert_matches!(refused, Error::Stale { held: Fence(4), current: Fence(5) });
    }

    #[test]
    fn a_header_is_a_number_and_nothing_else() {
        assert_eq!(parse_header(" 4711 "), Some(Fence(4711)));
        for value in ["", "-1", "+1", "4711a", "99999999999999999999"] {
            assert_eq!(parse_header(value), None, "{value:?}");
        }
    }
}
