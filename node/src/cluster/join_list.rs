//! The join list of the last start, kept in the data directory, so that a node can start again without one.
//!
//! The file `members` contains the addresses of the other nodes, but it exists only after the node has joined a
//! cluster. Before that, only the join list names the nodes of the new cluster. Without it, each node would create a
//! cluster of its own.
//!
//! # Invariants
//!
//! * The list is durable before the node communicates with other nodes.
//! * A list that is given at a start replaces the stored one.
//! * A torn file is never used. A node that bootstraps the cluster after asking only some of the addresses could create
//!   a second cluster. The file is one JSON object, and no prefix of it is valid JSON.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tenure_actors::store::NoteFile;

/// The addresses of the first nodes, and the number of voters among them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinList {
    /// The addresses, in order. Empty for a cluster that begins with one node.
    pub(crate) addresses: Vec<String>,
    /// The requested number of voters, if there is one.
    pub(crate) voters: Option<u8>,
}

/// The join list that a node uses at a start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StartupJoinList {
    /// The given list, or the stored one of an earlier start.
    pub(crate) list: JoinList,
    /// True if this is the stored list.
    pub(crate) is_recalled: bool,
    /// True if no list was given and the stored one cannot be read.
    pub(crate) is_damaged: bool,
    /// The file to write before the node communicates with other nodes.
    pub(crate) note: Option<NoteFile>,
}

impl StartupJoinList {
    /// Selects the join list for a start with this data directory. The directory need not exist yet.
    pub(crate) fn new(directory: Option<&Path>, given: JoinList) -> Self {
        let Some(path) = directory.map(file) else { return Self { list: given, ..Self::default() } };
        if !given.addresses.is_empty() {
            let text = serde_json::to_string(&given).expect("a list of texts can be written") + "\n";
            return Self { list: given, note: Some(NoteFile { path, text }), ..Self::default() };
        }
        match read(&path).map(|found| found.filter(|list| !list.addresses.is_empty())) {
            Ok(None) => Self { list: given, ..Self::default() },
            Ok(Some(found)) => {
                let list = JoinList { voters: given.voters.or(found.voters), ..found };
                tracing::info!(
                    join = list.addresses.join(","),
                    "no join list was given: using the list from the last start"
                );
                Self { list, is_recalled: true, ..Self::default() }
            }
            Err(why) => {
                tracing::error!(
                    "cannot read {}: {why}; this node will not create a cluster automatically; if it does not find \
                     the other nodes, start it with --join",
                    path.display()
                );
                Self { list: given, is_damaged: true, ..Self::default() }
            }
        }
    }
}

/// Returns the path of the file `join`.
fn file(directory: &Path) -> PathBuf {
    directory.join("join")
}

/// Reads the list; `None` if there is no file.
fn read(path: &Path) -> Result<Option<JoinList>, String> {
    let text = match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other.map_err(|error| error.to_string())?,
    };
    let list: JoinList = serde_json::from_slice(&text).map_err(|error| error.to_string())?;
    for address in &list.addresses {
        tenure_api::address::check(address).map_err(|why| format!("`{}`: {why}", address.escape_debug()))?;
    }
    Ok(Some(list))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(addresses: &[&str], voters: Option<u8>) -> JoinList {
        JoinList { addresses: addresses.iter().map(ToString::to_string).collect(), voters }
    }

    #[test]
    fn a_start_without_a_list_uses_the_previous_list() {
        let directory = tempfile::tempdir().unwrap();
        let start = |given: &JoinList| {
            let beginning = StartupJoinList::new(Some(directory.path()), given.clone());
            beginning.note.iter().for_each(|note| note.write().unwrap());
            (beginning.list, beginning.is_recalled)
        };
        let none = JoinList::default();
        assert_eq!(start(&none), (none.clone(), false), "a node alone");
        for given in [list(&["a:1", "b:1", "c:1"], Some(1)), list(&["c:1", "[::1]:2"], None)] {
            assert_eq!(start(&given), (given.clone(), false));
            assert_eq!(start(&none), (given.clone(), true));
            assert_eq!(start(&list(&[], Some(5))), (JoinList { voters: Some(5), ..given }, true));
        }
    }

    #[test]
    fn no_part_of_a_list_is_taken_for_the_whole() {
        let directory = tempfile::tempdir().unwrap();
        let given = list(&["a:1", "b:1"], Some(1));
        let NoteFile { path, text } = StartupJoinList::new(Some(directory.path()), given.clone()).note.unwrap();
        for len in 0..text.trim_end().len() {
            for torn in [text[..len].to_owned(), text[..len].to_owned() + &"\0".repeat(text.len() - len)] {
                std::fs::write(&path, torn).unwrap();
                let found = StartupJoinList::new(Some(directory.path()), JoinList::default());
                assert_eq!(found, StartupJoinList { is_damaged: true, ..StartupJoinList::default() }, "{len}");
            }
        }
        assert_eq!(StartupJoinList::new(Some(directory.path()), given.clone()).list, given, "what is given counts");
    }
}
