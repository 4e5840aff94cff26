//! The command that `node recover` and `backup restore` suggest for the directory that they have written.

use std::path::Path;

use tenure_cli::shell::output::Output;
use tenure_cli::shell::value::{cell, quoted};

/// Tells the operator how to start the first node of the new cluster, and how to get to `voters` voters.
pub(crate) fn note_next_steps(cluster: &str, data: &Path, voters: u8, output: &Output) {
    output.note("Next:");
    output.note(format!("  {}", start_command(cluster, data)));
    if voters > 1 {
        output.note(format!(
            "  then start {} new nodes together, with empty data directories and `tenure node --join ADDRESS`: \
             they become voters",
            voters - 1
        ));
    }
}

/// Returns the command that starts a node of a new cluster with this data directory, and the other flags that it needs.
fn start_command(cluster: &str, data: &Path) -> String {
    // The name comes from a file that cannot be trusted. `cell` escapes control characters, and `quoted` adds quotes
    // for the shell.
    let word = |text: &str| quoted(&cell(Some(text), None));
    let (cluster, data) = (word(cluster), word(&data.to_string_lossy()));
    format!("tenure node --cluster {cluster} --data {data}     with --secret, --listen, --http and --store as before")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_that_starts_a_node_can_be_copied_into_a_shell() {
        let plain = start_command("photos", Path::new("/srv/tenure"));
        assert!(plain.starts_with("tenure node --cluster photos --data /srv/tenure  "), "{plain}");
        let quoted = start_command("my photos", Path::new("/srv/it's new"));
        assert!(quoted.starts_with(r"tenure node --cluster 'my photos' --data '/srv/it'\''s new'  "), "{quoted}");
        assert!(quoted.contains("--secret") && quoted.contains("--store"), "{quoted}");
    }
}
