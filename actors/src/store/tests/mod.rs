//! Tests of the store.

mod backup;
mod crash;
mod fault;
mod folder;
mod forms;
mod image;
mod journal;
mod model;
mod mutants;
mod note;
pub(super) mod platter;
mod recovery;
mod repair;
mod rot;
mod script;
mod thread;

use std::fs;
use std::path::Path;

/// Returns the names in a directory, in their order.
fn names(path: &Path) -> Vec<String> {
    let mut names: Vec<_> =
        fs::read_dir(path).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}
