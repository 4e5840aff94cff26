//! Clients and nodes of different builds: the command line of each release, and the library of this one.

use std::path::Path;
use std::time::Duration;

use tenure::kv::{WatchEvent, put, rev_of};
use tenure::{Error, TaskSpec};

use crate::command_line::{err, out};
use crate::support::{BINARY, FirstRelease, TestCluster, command_of};

#[test]
fn clients_of_this_build_use_nodes_of_the_first_release() {
    let Some(first) = FirstRelease::unpack() else { return };
    let cluster = TestCluster::with(|settings| settings.program = first.path());
    use_commands(&cluster, Path::new(BINARY));
    cluster.wait(use_library(&cluster.library())).expect("the nodes answer");
}

#[test]
fn the_first_command_line_uses_nodes_of_this_build() {
    let Some(first) = FirstRelease::unpack() else { return };
    let cluster = TestCluster::start();
    use_commands(&cluster, &first.path());
}

/// Runs commands of every kind with this binary.
fn use_commands(cluster: &TestCluster, program: &Path) {
    let folder = cluster.processes.folder();
    let script = folder.join("transaction.json");
    let steps = r#"{"when":[{"key":"colour","value":"red"}],"then":[{"put":"size","value":"7"}],"or_else":[]}"#;
    std::fs::write(&script, steps).expect("the folder is there");
    let nodes = cluster.processes.https().join(",");
    let run = |args: &[&str]| {
        let output = command_of(program, &[&["--node", &nodes], args].concat(), folder).output();
        let output = output.expect("the binary is there");
        assert_eq!(output.status.code(), Some(0), "{args:?}: {} {}", out(&output), err(&output));
        out(&output)
    };
    for args in [
        &["status"][..],
        &["members"],
        &["master", "show"],
        &["kv", "put", "colour", "red"],
        &["kv", "txn", script.to_str().expect("a plain path")],
        &["queue", "push", "jobs", "one"],
        &["barrier", "start", "1"],
        &["session", "ls"],
        &["task", "ls"],
    ] {
        run(args);
    }
    for (args, said) in [
        (&["kv", "get", "colour"][..], "red"),
        (&["kv", "get", "size"], "7"),
        (&["kv", "ls", "-o", "name"], "colour\nsize"),
        (&["counter", "add", "visits", "2"], "2"),
        (&["counter", "get", "visits"], "2"),
        (&["queue", "pop", "jobs", "--", "sh", "-c", "echo $TENURE_ITEM"], "one"),
        (&["lock", "a", "--", "echo", "held"], "held"),
        (&["elect", "a", "--", "echo", "led"], "led"),
        (&["sem", "a", "2", "--", "echo", "let in"], "let in"),
        (&["once", "a", "--", "echo", "done"], "done"),
        (&["group", "join", "a", "--", "echo", "joined"], "joined"),
        (&["session", "open", "--", "echo", "open"], "open"),
        (&["submit", "--wait", "tenure.echo", "{\"n\":1}"], "{\"n\":1}"),
        (&["submit", "--wait", "exec", r#"{"command":["echo","here"]}"#], "here"),
    ] {
        assert_eq!(run(args), said, "{args:?}");
    }
    let sleeping = run(&["submit", "tenure.sleep", "{\"ms\":600000}"]);
    run(&["task", "cancel", &sleeping]);
    assert!(run(&["task", "get", &sleeping]).contains("cancelled"));
    run(&["master", "transfer"]);
}

/// Makes calls of every kind with the library.
async fn use_library(client: &tenure::Client) -> Result<(), Error> {
    let kv = client.kv();
    let largest = vec![b'x'; 1024 * 1024];
    kv.put("lib/large", largest.clone()).await?;
    assert_eq!(kv.get("lib/large").await?.expect("it was written").value, largest);
    let mut watch = kv.watch("lib/").await?;
    let revision = kv.put("lib/a", "1").await?;
    let done = kv.txn().when(rev_of("lib/a").eq(revision)).then(put("lib/a", "2")).await?;
    assert!(done.held);
    let event = watch.next().await.expect("the watch goes on")?;
    assert!(matches!(event, WatchEvent::Put { key, .. } if key == "lib/a"));

    // Together, these tasks are larger than a log entry of the first release.
    let tasks = (0..600).map(|number| TaskSpec::new("tenure.echo", format!("{number:02000}"))).collect();
    let tasks = client.submit_all(tasks).await?;
    assert_eq!(client.task(tasks[599].task).result().await?, format!("{:02000}", 599));

    let session = client.session(Duration::from_secs(30)).label("upgrade").await?;
    let lock = client.lock("lib").session(&session).await?;
    assert!(matches!(client.lock("lib").no_wait().await, Err(Error::Held { .. })));
    lock.release().await?;
    session.close().await?;
    client.queue("lib").push("item").await?;
    let item = client.queue("lib").pop().await?;
    assert_eq!(item.value(), "item");
    item.done().await?;
    assert_eq!(client.counter("lib").add(3).once("first").await?, 3);
    client.semaphore("lib", 2).acquire(1).await?.release().await?;
    client.group("lib").join("member").await?.leave().await?;
    client.election("lib").campaign("leader").await?.resign().await?;
    let outcome = client.once("lib").run(|| async { Ok::<_, Error>(7) }).await;
    assert!(matches!(outcome, Ok(7)));
    assert_eq!(client.nodes().await?.len(), 3);
    assert!(client.status().await?.done >= 600);
    Ok(())
}
