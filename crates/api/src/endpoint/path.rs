//! The parameters in the path of an endpoint, such as `{name}` in `/v1/limits/{name}`.
//!
//! The two traits are the two directions. The server reads the parameters from a request with `PathParameters`, and a
//! client writes them into the path with `Fills`. The segment `{kinds}` is special: it stands for the type of a
//! coordination primitive, such as `locks` or `queues`.

use std::fmt::Display;

use tenure_state::{RightId, RightKind};

use crate::request::escape;

/// One parameter of a path: a name, a key or an id.
pub type Name = String;

/// The parameters of a path, as a handler gets them.
pub trait PathParameters: Sized {
    /// Takes the decoded parameters in their order. `kind` is the type of primitive that `{kinds}` stands for. Returns
    /// `None` if the path lacks a parameter.
    fn read(kind: Option<RightKind>, values: &mut dyn Iterator<Item = &str>) -> Option<Self>;
}

/// A value that a caller may give for the parameters `P`.
pub trait Fills<P> {
    /// Returns the path with this value in place of its parameters.
    fn fill(self, path: &str) -> String;
}

impl PathParameters for () {
    fn read(_: Option<RightKind>, _: &mut dyn Iterator<Item = &str>) -> Option<Self> {
        Some(())
    }
}

impl Fills<()> for () {
    fn fill(self, path: &str) -> String {
        path.to_owned()
    }
}

impl PathParameters for Name {
    fn read(_: Option<RightKind>, values: &mut dyn Iterator<Item = &str>) -> Option<Self> {
        values.next().map(str::to_owned)
    }
}

impl<T: Display + ?Sized> Fills<Name> for &T {
    fn fill(self, path: &str) -> String {
        fill_first(path, &self.to_string())
    }
}

/// Two names, such as the kind and the key of an actor.
impl PathParameters for (Name, Name) {
    fn read(kind: Option<RightKind>, values: &mut dyn Iterator<Item = &str>) -> Option<Self> {
        Some((Name::read(kind, values)?, Name::read(kind, values)?))
    }
}

impl<T: Display + ?Sized, U: Display + ?Sized> Fills<(Name, Name)> for (&T, &U) {
    fn fill(self, path: &str) -> String {
        fill_first(&fill_first(path, &self.0.to_string()), &self.1.to_string())
    }
}

impl PathParameters for RightId {
    fn read(kind: Option<RightKind>, values: &mut dyn Iterator<Item = &str>) -> Option<Self> {
        Some(Self::new(kind?, values.next()?))
    }
}

impl Fills<RightId> for &RightId {
    fn fill(self, path: &str) -> String {
        fill_first(&path.replace(ALL_KINDS, word_of(self.kind)), &self.name)
    }
}

/// A coordination primitive and the id of a claim.
impl PathParameters for (RightId, Name) {
    fn read(kind: Option<RightKind>, values: &mut dyn Iterator<Item = &str>) -> Option<Self> {
        Some((RightId::read(kind, values)?, Name::read(kind, values)?))
    }
}

impl<T: Display + ?Sized> Fills<(RightId, Name)> for (&RightId, &T) {
    fn fill(self, path: &str) -> String {
        fill_first(&Fills::<RightId>::fill(self.0, path), &self.1.to_string())
    }
}

/// Replaces the first parameter of a path. The escaped value has no braces, so it is never taken for a parameter.
fn fill_first(path: &str, value: &str) -> String {
    let parts = path.split_once('{').and_then(|(before, rest)| Some((before, rest.split_once('}')?.1)));
    let (before, after) = parts.expect("a path has the parameters of its declaration");
    format!("{before}{}{after}", escape(value))
}

/// Returns the first path segment for this kind.
#[must_use]
pub fn word_of(kind: RightKind) -> &'static str {
    KINDS.into_iter().find(|(_, known)| *known == kind).map_or("locks", |(word, _)| word)
}

/// The first path segment of each type of primitive.
pub const KINDS: [(&str, RightKind); 7] = [
    ("locks", RightKind::Lock),
    ("elections", RightKind::Election),
    ("semaphores", RightKind::Semaphore),
    ("groups", RightKind::Group),
    ("barriers", RightKind::Barrier),
    ("once", RightKind::Once),
    ("queues", RightKind::Queue),
];

/// The segment of a path that stands for each of the [`KINDS`].
pub(super) const ALL_KINDS: &str = "{kinds}";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordination::rights;
    use crate::keys::kv;

    #[test]
    fn parameters_are_escaped_and_keep_their_order() {
        assert_eq!(kv::GET.path("a/{b}"), "/v1/kv/a%2F%7Bb%7D");
        let right = RightId::new(RightKind::Once, "{claim}");
        assert_eq!(rights::SETTLE.path((&right, "c7")), "/v1/once/%7Bclaim%7D/claims/c7/settle");
    }
}
