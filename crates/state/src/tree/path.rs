//! Paths: keys whose parts between the slashes are all valid names.
//!
//! ZooKeeper clients see Tenure's keys as a *tree*, in which `a/b` is a child of `a`. A key such as `a//b` is valid in
//! the ordinary key-value API, but it is not a path, and so is not in the tree.

/// Returns true if a string can be the name of a child. It follows ZooKeeper's rules, so that a tree can move between
/// both systems: a name is not empty, `.` or `..`, and has no control characters, none for private use, and none above
/// U+FFEF.
#[must_use]
pub fn is_name(name: &str) -> bool {
    // The gap between the first two ranges is the slash.
    let is_allowed =
        |letter: char| matches!(letter, ' '..='.' | '0'..='~' | '\u{a0}'..='\u{d7ff}' | '\u{f900}'..='\u{ffef}');
    !matches!(name, "" | "." | "..") && name.chars().all(is_allowed)
}

/// Returns true if a key is in the tree. The empty key is the root.
#[must_use]
pub fn is_path(key: &str) -> bool {
    key.is_empty() || key.split('/').all(is_name)
}

/// Returns true for the keys in which Tenure itself stores the checkpoints, progress and output of tasks. The access
/// list of the root does not apply to them.
#[must_use]
pub fn is_own(key: &str) -> bool {
    key.starts_with("tenure.") || key.starts_with("tenure/")
}

/// Returns the part of a key before its last slash, or the root if it has none.
#[must_use]
pub fn parent_of(key: &str) -> &str {
    key.rsplit_once('/').map_or("", |(parent, _)| parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_consists_of_names() {
        for key in ["", "a", "a/b", "a b/\u{e4}/...", ".a/\u{4e2d}"] {
            assert!(is_path(key), "{key:?}");
        }
        for key in
            ["/", "/a", "a/", "a//b", "a/./b", "..", "a\0", "a\n", "a\u{85}", "\u{e000}", "\u{fffd}", "\u{1f600}"]
        {
            assert!(!is_path(key), "{key:?}");
        }
        assert_eq!(["a/b/c", "a/", "a"].map(parent_of), ["a/b", "a", ""]);
    }
}
