//! Tests of everyday things as a new user tries them: the first guess works, or its error names a command that does.

use std::path::Path;

use crate::command_line::{err, out};
use crate::support::{BINARY, TestCluster, command_of};

#[test]
#[ignore = "slow"]
fn an_everyday_thing_takes_at_most_two_commands() {
    let (cluster, folder) = (TestCluster::of_any_size(), tempfile::tempdir().expect("a temporary folder"));
    let typed = |line: &str, works: bool| {
        let script = format!("tenure() {{ '{BINARY}' --node {} \"$@\"; }}; {line}", cluster.processes.http(0));
        let output = command_of(Path::new("sh"), &["-c", &script], folder.path()).output().expect("there is a shell");
        let printed = format!("{}\n{}", out(&output), err(&output));
        assert_eq!(output.status.success(), works, "{line}: {printed}");
        printed
    };
    for line in PREPARATIONS {
        typed(line, true);
    }
    for (guess, expected, second) in THINGS {
        let answer = typed(guess, second.is_none());
        assert!(answer.contains(expected), "{guess}: {answer}");
        if let Some(second) = second {
            typed(second, true);
        }
    }
}

const PREPARATIONS: [&str; 5] = [
    "tenure submit exec --key order-17 --wait -- seq 77",
    "tenure submit exec --key slow --in 1h -- sleep 600",
    "tenure submit exec --key slower --in 1h -- sleep 900",
    "seq 3 | tenure map --job frames --detach --in 1h -- echo frame {}",
    "tenure schedule add nightly --cron @yearly --retries 7 -- true",
];

/// The guess, a part of its answer, and the second command if the guess fails.
const THINGS: [(&str, &str, Option<&str>); 23] = [
    ("echo hi | tenure run tr a-z A-Z", "HI", None),
    ("tenure run --timeout 1s -- sleep 600; echo exit $?", "exit 124", None),
    ("tenure ps", "sleep 900", None),
    ("tenure logs order-17 --tail 1", "77", None),
    ("tenure cancel slow", "cancelled", None),
    ("tenure job status frames", "tenure job get", Some("tenure job get frames")),
    ("tenure schedule edit nightly", "tenure schedule set", Some("tenure schedule set nightly --cron @monthly")),
    ("tenure task ls --key order-17", "seq 77", None),
    (
        "echo cat.jpg | tenure map --retries 0 --kind tenure.sleep",
        "jq -R .",
        Some(r#"echo '{"ms": 1}' | tenure map --kind tenure.sleep"#),
    ),
    ("tenure node drain n1", "drained", None),
    ("tenure node uncordon n1", "tenure node undrain", Some("tenure node undrain n1")),
    ("tenure run 'echo a | wc'", "tenure run -- sh -c", Some("tenure run -- sh -c 'echo a | wc'")),
    ("tenure run -n 2 pwd", "tenure map -- sh -c", Some("seq 2 | tenure map -- sh -c pwd")),
    ("tenure task retry slow", "submit a new task", Some("tenure submit exec --in 1h -- sleep 600")),
    ("tenure version", env!("CARGO_PKG_VERSION"), None),
    ("tenure sbatch true", "tenure submit exec --", Some("tenure submit exec -- true")),
    ("tenure wait order-17", "tenure task wait", Some("tenure task wait order-17")),
    ("tenure kill slower", "tenure cancel", Some("tenure cancel slower")),
    ("tenure jobs", "tenure job ls", Some("tenure job ls")),
    ("tenure job tasks frames", "echo frame 3", None),
    ("tenure pause frames", "tenure job pause", Some("tenure job pause frames")),
    ("tenure cancel frames", "tenure job cancel frames", Some("tenure job cancel frames")),
    ("tenure cancel nightly", "tenure cancel --schedule nightly", Some("tenure cancel --schedule nightly")),
];
