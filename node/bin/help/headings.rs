//! The headings under which the settings of a node are grouped, in the help and in the reference.

use clap::{Arg, Command};

/// Groups the flags of each command that takes the settings of a node. `path` is the full name of the command.
pub(super) fn add(command: Command, path: &str) -> Command {
    match path {
        "node" | "doctor" | "config show" => command.mut_args(|flag| {
            let heading = heading_of(&flag);
            flag.help_heading(heading)
        }),
        "config" => command.mut_subcommands(|inner| {
            let path = format!("{path} {}", inner.get_name());
            add(inner, &path)
        }),
        _ => command,
    }
}

/// Returns the heading of a setting, or `None` if no subject covers the flag.
pub(crate) fn heading_of(flag: &Arg) -> Option<&'static str> {
    let name = flag.get_long()?;
    let subject = SUBJECTS.iter().find(|(_, prefixes)| prefixes.split(' ').any(|prefix| name.starts_with(prefix)));
    subject.map(|(heading, _)| *heading)
}

/// The headings, each with the prefixes of its flags. A flag belongs to the first heading that matches.
pub(crate) const SUBJECTS: [(&str, &str); 8] = [
    ("Node and data", "config data ephemeral label snapshot-"),
    ("Security", "secret tls- join-token insecure require-token https"),
    ("Cluster", "cluster join voters never-vote zone-label profile replace-after"),
    ("Addresses", "listen advertise http"),
    ("Tasks and actors", "slots allow-exec drain task-log all-task-logs history result-retention store demo-actors"),
    ("Resources", "cpus memory gpu resource"),
    ("Logs", "log- audit-log"),
    ("ZooKeeper clients", "zookeeper"),
];
