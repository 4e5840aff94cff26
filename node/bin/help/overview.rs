//! The help of `tenure` itself: all commands in groups, the everyday ones first.
//!
//! `concise` and `full` format the same two tables, `EVERYDAY` and `OTHERS`. In the format strings, `{literal}`
//! switches one of clap's styles on, and `{literal:#}` switches it off.

use clap::builder::Styles;

/// A title, and the name and the summary of each command below it.
type CommandGroup = (&'static str, &'static [(&'static str, &'static str)]);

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

const ABOUT: &str = "Tenure is a fault-tolerant coordination service and task queue.";

/// The commands that most users need.
pub(super) const EVERYDAY: [CommandGroup; 4] = [
    (
        "Start",
        &[
            ("dev", "Start a cluster on this machine"),
            ("demo", "Watch a job survive a crash of the master"),
            ("node", "Run a node; list, drain and remove nodes"),
        ],
    ),
    (
        "Run tasks",
        &[
            ("run", "Run one command on the cluster, and wait for it"),
            ("map", "Run a command for every input line, across the cluster"),
            ("job", "Follow, pause, retry and cancel the jobs of `map --job`"),
            ("submit", "Submit one task"),
            ("cancel", "Cancel tasks"),
            ("task", "Show, signal and replay tasks; search their history"),
            ("schedule", "Run a command on a schedule, like cron"),
            ("worker", "Run tasks with Python or any other program"),
        ],
    ),
    (
        "Monitor",
        &[
            ("status", "Show the state of the cluster and its problems"),
            ("ps", "List the waiting and running tasks"),
            ("logs", "Print the output of a running or finished task"),
            ("explain", "Explain why a task is waiting, or why it ran again"),
        ],
    ),
    ("Coordinate", &[("kv", "Read, write and watch keys"), ("lock", "Run a command while holding a distributed lock")]),
];

/// All other commands, by subject.
pub(super) const OTHERS: [CommandGroup; 6] = [
    (
        "Task",
        &[
            ("top", "Watch nodes and running tasks"),
            ("step", "Run a durable step of a task's script"),
            ("kind", "List, pause and drain task types"),
            ("limit", "Set concurrency limits and rate limits for tasks"),
        ],
    ),
    (
        "Data",
        &[
            ("counter", "Add to counters; read, list and remove them"),
            ("queue", "Add items to a queue; run a command for the first item"),
            ("actor", "Call, list and inspect durable actors"),
            ("import", "Import data from ZooKeeper"),
            ("export", "Export keys to ZooKeeper"),
        ],
    ),
    (
        "Coordination",
        &[
            ("elect", "Run a command while leading an election"),
            ("sem", "Run a command while holding permits of a semaphore"),
            ("once", "Run a command, unless it has already succeeded"),
            ("barrier", "Wait until a number of clients have arrived"),
            ("group", "Join a group while a command runs; list its members"),
            ("shards", "Divide shards among clients, with a command for each"),
            ("right", "Show the holders of locks, elections and semaphores"),
            ("session", "List, open and end client sessions"),
            ("fence", "Protect files from late writes with fencing tokens"),
        ],
    ),
    (
        "Cluster",
        &[
            ("doctor", "Check this machine and a running cluster"),
            ("events", "Show elections, lost nodes, failed tasks and more"),
            ("members", "List the nodes; the same as `tenure node ls`"),
            ("master", "Show the master, or transfer leadership"),
            ("config", "Show the settings of a node, or an example file"),
            ("backup", "Save, verify and restore the data of a cluster"),
            ("quota", "Show or limit the memory that the data uses"),
            ("bench", "Run benchmarks"),
        ],
    ),
    (
        "Access",
        &[
            ("context", "Save the addresses and credentials of a cluster"),
            ("token", "Create, list and revoke access tokens"),
            ("secret", "Create the secret that encrypts traffic between nodes"),
            ("join-token", "Let a worker join without the cluster secret"),
        ],
    ),
    (
        "Shell",
        &[
            ("completions", "Print a completion script for a shell"),
            ("man", "Print or write the manual pages"),
            ("version", "Print the version of this program"),
            ("help", "Explain a command, the global options or the exit codes"),
        ],
    ),
];

const FURTHER: &str = "
tenure help COMMAND   explains a command, with examples
tenure help --all     describes every command in one line
tenure help options   explains -o json, --node and the other global options";
