//! Generators of the pages in `docs/reference`, and tests that the pages match the code.
//!
//! A page is ordinary Markdown with generated parts, each between `<!-- generated: NAME -->` and `<!-- end -->`.
//! `TENURE_BLESS=1 cargo test reference` rewrites these parts, and keeps the text around them.

mod commands;
mod errors;
mod flags;
mod http;
mod http_types;
mod markdown;
mod metrics;
mod settings;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::hints::sources;

/// Compares the generated parts of a page with these names and strings, or rewrites them.
fn check(page: &str, parts: &[(&str, String)]) {
    let old = read(page);
    assert_eq!(old.matches(BEGIN).count(), parts.len(), "each generated part of {page} has a generator");
    let new = parts.iter().fold(old.clone(), |text, (name, part)| with_part(&text, name, part));
    if std::env::var_os("TENURE_BLESS").is_some() {
        return std::fs::write(path(page), new).expect("the page is writable");
    }
    let (found, wanted) = old.lines().zip(new.lines()).find(|(old, new)| old != new).unwrap_or_default();
    assert!(old == new, "{page} is out of date: run `TENURE_BLESS=1 cargo test reference`\n- {found}\n+ {wanted}");
}

fn with_part(page: &str, name: &str, part: &str) -> String {
    let begin = format!("{BEGIN}{name} -->");
    let (before, rest) = page.split_once(&begin).unwrap_or_else(|| panic!("the page lacks {begin}"));
    let (_, after) = rest.split_once(END).unwrap_or_else(|| panic!("{begin} lacks its {END}"));
    format!("{before}{begin}\n\n{}\n\n{END}{after}", part.trim())
}

/// Returns the string literals of the product that are one identifier with this prefix.
fn names_in_code(prefix: &str) -> BTreeSet<String> {
    let is_name = |text: &&str| {
        let rest = text.strip_prefix(prefix).unwrap_or_default();
        !rest.is_empty() && rest.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let mut names = BTreeSet::new();
    // The catalog of metrics is left out, so that a test notices an entry that no code uses.
    for file in CRATES.iter().flat_map(|top| sources(&root().join(top))).filter(|file| !file.ends_with("catalog.rs")) {
        let text = std::fs::read_to_string(file).expect("it is text");
        let code = text.split("\nmod tests {").next().unwrap_or_default();
        names.extend(code.split('"').filter(is_name).map(str::to_owned));
    }
    names
}

fn read(page: &str) -> String {
    std::fs::read_to_string(path(page)).expect("the page exists")
}

fn path(page: &str) -> PathBuf {
    root().join("docs/reference").join(page)
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate is in the workspace")
}

const BEGIN: &str = "<!-- generated: ";
const END: &str = "<!-- end -->";

/// The directories with code that may read a variable or record a metric.
const CRATES: [&str; 11] = [
    "node",
    "actors/src",
    "membership/src",
    "crates/api/src",
    "crates/cli/src",
    "crates/harness/src",
    "crates/lab/src",
    "crates/platform/src",
    "crates/sdk/src",
    "crates/security/src",
    "crates/zookeeper/src",
];
