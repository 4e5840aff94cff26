//! The help of `tenure` itself: all commands in groups, the everyday ones first.

use clap::builder::Styles;

/// A title, and the name and the summary of each command below it.
type Group = (&'static str, &'static [(&'static str, &'static str)]);

/// Returns the form that fits one screen. It has only the names of the less common commands.
pub(super) fn concise(styles: &Styles) -> String {
    let literal = styles.get_literal();
    let mut lines = vec![head(styles)];
    lines.extend(EVERYDAY.map(|(title, commands)| section(title, commands, styles)));
    lines.push(section("More commands", &[], styles));
    for (subject, commands) in OTHERS {
        let names: Vec<&str> = commands.iter().map(|(name, _)| *name).collect();
        lines.push(format!("  {subject:<14}{literal}{}{literal:#}", names.join(", ")));
    }
    lines.push(FURTHER.to_owned());
    lines.join("\n")
}

/// Returns the form with a line for each command. Programs find them below the headings that end with `commands:`.
pub(super) fn full(styles: &Styles) -> String {
    let everyday = EVERYDAY.map(|(_, commands)| commands).concat();
    let mut lines = vec![head(styles), section("Everyday commands", &everyday, styles)];
    lines.extend(OTHERS.map(|(subject, commands)| section(&format!("{subject} commands"), commands, styles)));
    lines.join("\n")
}

fn head(styles: &Styles) -> String {
    let heading = styles.get_usage();
    format!("{ABOUT}\n\n{heading}Usage:{heading:#} tenure [OPTIONS] <COMMAND>")
}

fn section(title: &str, commands: &[(&str, &str)], styles: &Styles) -> String {
    let (heading, literal) = (styles.get_header(), styles.get_literal());
    let lines = commands.iter().map(|(name, about)| format!("\n  {literal}{name:<14}{literal:#}{about}"));
    std::iter::once(format!("\n{heading}{title}:{heading:#}")).chain(lines).collect()
}

const ABOUT: &str = "Tenure runs tasks on a cluster of identical nodes, and provides locks and keys.";

/// The commands that most users need.
pub(super) const EVERYDAY: [Group; 4] = [
    (
        "Start",
        &[
            ("dev", "Start a cluster on this machine"),
            ("demo", "Watch a real job survive the death of the master"),
            ("node", "Run a node; list, drain and remove nodes"),
        ],
    ),
    (
        "Run tasks",
        &[
            ("run", "Run one command on the cluster, and wait for it"),
            ("map", "Run a command for every input line, spread over the cluster"),
            ("job", "Follow, pause, retry and cancel the jobs of `map --job`"),
            ("submit", "Submit one task"),
            ("cancel", "Stop tasks"),
            ("task", "Show, signal and replay tasks; search their history"),
            ("schedule", "Run a command at certain times, like cron"),
            ("worker", "Run tasks with a program in any language"),
        ],
    ),
    (
        "See what happens",
        &[
            ("status", "Show the state of the cluster and its problems"),
            ("ps", "List the waiting and running tasks"),
            ("logs", "Print the output of a task, also while it runs"),
            ("explain", "Say why a task waits, or why it ran again"),
        ],
    ),
    ("Coordinate", &[("kv", "Read, write and watch keys"), ("lock", "Run a command while holding a lock")]),
];

/// All other commands, by subject.
pub(super) const OTHERS: [Group; 6] = [
    (
        "Task",
        &[
            ("top", "Watch nodes and running tasks"),
            ("step", "Run a part of a task's script, unless it is finished"),
            ("kind", "List, pause and drain kinds of task"),
            ("limit", "Limit how many tasks run at once, or start in a time"),
        ],
    ),
    (
        "Data",
        &[
            ("counter", "Add to counters; read, list and remove them"),
            ("queue", "Add items to a queue; run a command for the first one"),
            ("actor", "Call, list and inspect durable actors"),
            ("import", "Copy the data of a ZooKeeper into keys"),
            ("export", "Copy keys into a ZooKeeper"),
        ],
    ),
    (
        "Coordination",
        &[
            ("elect", "Run a command on one of several machines at a time"),
            ("sem", "Run a command while holding permits of a semaphore"),
            ("once", "Run a command, unless it has already succeeded"),
            ("barrier", "Wait until a number of clients have arrived"),
            ("group", "Join a group while a command runs; list its members"),
            ("shards", "Divide shards among clients, with a command for each"),
            ("right", "Show the holders of locks, elections and semaphores"),
            ("session", "List, open and end the sessions of clients"),
            ("fence", "Protect files from late writes by previous lock holders"),
        ],
    ),
    (
        "Cluster",
        &[
            ("doctor", "Check this machine and a running cluster"),
            ("events", "Show elections, lost nodes, failed tasks and more"),
            ("members", "List the nodes; the same as `tenure node ls`"),
            ("master", "Show the master, or transfer its role"),
            ("config", "Show the settings of a node, or an example file"),
            ("backup", "Save, verify and restore the data of a cluster"),
            ("quota", "Show or limit the memory that the data takes"),
            ("bench", "Run benchmarks"),
        ],
    ),
    (
        "Access",
        &[
            ("context", "Save the addresses and credentials of a cluster"),
            ("token", "Create, list and revoke the tokens of clients"),
            ("secret", "Create the secret that protects the traffic between nodes"),
            ("join-token", "Let a worker join without the secret"),
        ],
    ),
    (
        "Shell",
        &[
            ("completions", "Print a completion script for a shell"),
            ("man", "Print or write the manual pages"),
            ("version", "Print the release of this program"),
            ("help", "Explain a command, the global options or the exit codes"),
        ],
    ),
];

const FURTHER: &str = "
tenure help COMMAND   explains a command, with examples
tenure help --all     describes every command in a line
tenure help options   explains -o json, --node and the other global options";
