//! Tests of keys that belong to a session, of transactions and of watches, while the nodes are killed, and of long
//! lists.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::Stdio;
use std::time::Duration;

use axum::extract::RawQuery;
use axum::{Json, Router};
use serde_json::{Value, json};
use tenure::kv::{KeyEnd, Kv, WatchEvent, get, put, rev_of};
use tenure::{Error, Revision};
use tenure_api::types::{KeyChange, Keys};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::command_line::{ask, out};
use crate::support::{Running, TestCluster, Turn, command, runtime};

/// The content that a watch has reported: the current keys, and every revision in the order of its arrival.
#[derive(Default)]
struct Mirror {
    keys: BTreeMap<String, Revision>,
    revisions: Vec<Revision>,
    is_synced: bool,
}

impl Mirror {
    fn take(&mut self, event: WatchEvent) {
        match event {
            WatchEvent::Snapshot(page) => {
                self.keys.extend(page.entries.into_iter().map(|(key, value)| (key, value.modified)));
                self.is_synced = !page.more;
            }
            WatchEvent::Put { key, value } => {
                let earlier = self.keys.insert(key.clone(), value.modified);
                assert!(earlier.is_none_or(|earlier| earlier < value.modified), "{key} went back to {earlier:?}");
                self.revisions.push(value.modified);
            }
            WatchEvent::Delete { key, revision, .. } => {
                self.keys.remove(&key);
                self.revisions.push(revision);
            }
            WatchEvent::Resync { .. } => {
                self.keys.clear();
                self.is_synced = false;
            }
            _ => {}
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_watch_tells_everything_in_order_while_masters_die() {
    let mut cluster = TestCluster::start();
    let client = cluster.library();
    let kv = client.kv();
    cluster.wait(async {
        for key in 0..50 {
            kv.put(format!("w/{key}"), "before").await.expect("it is written");
        }
    });
    let mut watch = cluster.wait(async { kv.watch("w/").with_snapshot().await }).expect("it begins");
    let writer = cluster.spawn({
        let kv = kv.clone();
        async move {
            let mut last = Revision(0);
            for round in 0..400u32 {
                let key = format!("w/{}", round % 60);
                last = match round % 7 {
                    0 => kv
                        .delete(key)
                        .await
                        .or_else(|error| if error == Error::NotFound { Ok(last) } else { Err(error) }),
                    _ => kv.put(key, round.to_string()).await,
                }
                .expect("it is written in time");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            kv.put("w/last", "").await.expect("it is written in time")
        }
    });
    let mut epoch = 0;
    for _ in 0..2 {
        let (master, led) = cluster.master_after(epoch);
        epoch = led;
        cluster.processes.kill(master);
        cluster.processes.restart(master).expect("it starts again");
    }
    let mut mirror = Mirror::default();
    cluster.wait(async {
        let last = writer.await.expect("nothing panics");
        while mirror.keys.get("w/last") != Some(&last) {
            mirror.take(watch.next().await.expect("it goes on").expect("nothing is wrong with it"));
        }
        assert!(mirror.is_synced && mirror.revisions.is_sorted(), "{:?}", mirror.revisions);
        let listed: BTreeMap<String, Revision> = kv
            .list("w/")
            .await
            .expect("listed")
            .entries
            .into_iter()
            .map(|(key, value)| (key, value.modified))
            .collect();
        assert_eq!(mirror.keys, listed, "what was told is what is there");
    });
}

#[test]
#[ignore = "slow"]
fn keys_go_with_the_session_that_owns_them_and_watchers_hear_why() {
    let cluster = TestCluster::start();
    let (one, other) = (cluster.library(), cluster.library());
    cluster.wait(async {
        let session = one.session(Duration::from_secs(30)).label("owner").await.expect("it is opened");
        one.kv().put("owned/b", "1").ephemeral(&session).await.expect("it is written");
        one.kv().put("owned/a", "1").ephemeral(&session).if_absent().await.expect("it is written");
        let (sequence, _) = one.kv().create_seq("owned/c-", "1").ephemeral(&session).await.expect("it is made");
        let mut watch = other.kv().watch("owned/").await.expect("it begins");
        let id = session.id();
        session.close().await.expect("it is closed");
        let mut gone = Vec::new();
        while gone.len() < 3 {
            if let WatchEvent::Delete { key, why, revision } = watch.next().await.expect("more").expect("no error") {
                assert_eq!(why, KeyEnd::SessionEnded);
                gone.push((key, revision));
            }
        }
        assert!(gone.iter().all(|(_, revision)| *revision == gone[0].1), "under one revision: {gone:?}");
        assert_eq!(gone.into_iter().map(|(key, _)| key).collect::<Vec<_>>(), ["owned/a", "owned/b", &sequence]);
        assert_eq!(one.kv().put("owned/late", "1").owner(id).await, Err(Error::NoSession(id)));
    });
}

/// Moves one unit from an account to another, if neither has changed since it was read.
async fn move_one(kv: &Kv, from: &str, to: &str) -> Result<bool, Error> {
    let read = kv.txn().then(get(from)).then(get(to)).await?;
    let [a, b] = &read.results[..] else { panic!("two were read") };
    let account = |result: &tenure::kv::KeyResult| match result {
        tenure::kv::KeyResult::Found(Some(value)) => {
            (String::from_utf8_lossy(&value.value).parse::<i64>().expect("a number"), value.modified)
        }
        other => panic!("no account: {other:?}"),
    };
    let ((a, at_a), (b, at_b)) = (account(a), account(b));
    let moved = kv
        .txn()
        .when(rev_of(from).eq(at_a))
        .when(rev_of(to).eq(at_b))
        .then(put(from, (a - 1).to_string()))
        .then(put(to, (b + 1).to_string()))
        .await?;
    Ok(moved.held)
}

#[test]
#[ignore = "slow"]
fn transactions_keep_a_sum_while_a_master_dies() {
    let mut cluster = TestCluster::start();
    let client = cluster.library();
    let accounts = ["x/0", "x/1", "x/2"];
    cluster.wait(async {
        for account in accounts {
            client.kv().put(account, "100").await.expect("it is written");
        }
    });
    let movers: Vec<_> = (0..4)
        .map(|mover| {
            let kv = client.kv();
            cluster.spawn(async move {
                let mut moved = 0;
                while moved < 30 {
                    let (from, to) = (accounts[mover % 3], accounts[(mover + 1 + moved % 2) % 3]);
                    moved += usize::from(move_one(&kv, from, to).await.expect("it is decided in time"));
                }
            })
        })
        .collect();
    let (master, _) = cluster.master_after(0);
    cluster.processes.kill(master);
    cluster.wait(async {
        for mover in movers {
            mover.await.expect("nothing panics");
        }
        let page = client.kv().list("x/").await.expect("listed");
        let sum: i64 =
            page.entries.iter().map(|(_, value)| String::from_utf8_lossy(&value.value).parse::<i64>().unwrap()).sum();
        assert_eq!((page.entries.len(), sum), (3, 300));
    });
}

#[test]
#[ignore = "slow"]
fn a_watch_that_is_quiet_for_longer_than_its_timeout_reports_no_outage() {
    let cluster = TestCluster::of_any_size();
    let put = ask(&cluster, &["kv", "put", "quiet/a", "1", "--ttl", "4s"]);
    let revision = String::from_utf8_lossy(&put.stdout);
    let watched = ask(&cluster, &["--timeout=2s", "kv", "watch", "quiet/", "--from", revision.trim(), "--count", "1"]);
    assert!(watched.status.success() && watched.stderr.is_empty(), "{watched:?}");
}

#[test]
fn keys_at_the_terminal_and_over_http() {
    let cluster = TestCluster::start();
    let ask = |args: &[&str]| ask(&cluster, args);
    let out = |args: &[&str]| {
        let output = ask(args);
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).expect("text").trim().to_owned()
    };
    let first = out(&["kv", "put", "tree/a", "1"]);
    let made = out(&["kv", "put", "tree/job-", "x", "--seq", "--ttl", "1h"]);
    assert!(made.starts_with("tree/job-0000"), "{made}");
    assert_eq!(out(&["kv", "ls", "tree/"]), format!("tree/a\n{made}"));
    assert_eq!(out(&["kv", "ls", "tree/", "--after", "tree/a"]), made);
    assert!(out(&["kv", "watch", "tree/", "--from", &first, "--count", "1"]).contains(&made));

    let script = cluster.processes.folder().join("txn.json");
    let transaction = json!({
        "when": [{ "key": "tree/a", "revision": first.parse::<u64>().expect("a revision") }],
        "then": [{ "put": "tree/a", "value": "2" }, { "get": "tree/a" }],
        "or_else": [{ "get": "tree/a" }],
    });
    std::fs::write(&script, transaction.to_string()).expect("it is written");
    let script = script.display().to_string();
    assert!(out(&["kv", "txn", &script]).contains("the conditions held"));
    assert_eq!(ask(&["kv", "txn", &script]).status.code(), Some(6), "the key is at another revision now");
    std::fs::write(&script, r#"{"then": [{"put": "a"}, {"put": "a"}]}"#).expect("it is written");
    assert_eq!(ask(&["kv", "txn", &script]).status.code(), Some(2), "one key twice");
    std::fs::write(&script, r#"{"than": []}"#).expect("it is written");
    assert_eq!(ask(&["kv", "txn", &script]).status.code(), Some(2));
    assert_eq!(ask(&["kv", "put", "tree/b", "1", "--session", "s999999"]).status.code(), Some(5));
    assert_eq!(ask(&["kv", "watch", "--from", "0", "--count", "1"]).status.code(), Some(0));

    let told =
        cluster.wait(stream(&cluster.processes.https()[1], "/v1/kv/tree/?watch&snapshot", "", "event: snapshot-end"));
    assert!(told.contains("event: snapshot\ndata: {") && told.contains(&made), "{told}");
}

#[test]
#[ignore = "slow"]
fn a_watch_at_the_terminal_goes_on_when_all_nodes_were_away_and_says_so_once() {
    let mut cluster = TestCluster::start();
    let first = out(&ask(&cluster, &["kv", "put", "tree/a", "1"]));
    let errors = cluster.processes.folder().join("watch.err");
    let nodes = cluster.processes.https().join(",");
    let args = ["--node", &nodes, "kv", "watch", "tree/", "--from", &first, "--count", "1", "-o", "json"];
    let mut watch = command(&args, cluster.processes.folder());
    let file = std::fs::File::create(&errors).expect("the folder is there");
    let watch = watch.stdout(Stdio::piped()).stderr(file).spawn().expect("the binary is there");
    cluster.processes.kill_all();
    let said = || std::fs::read_to_string(&errors).expect("it was made");
    cluster.until("it says that nobody answers", || !said().is_empty());
    (0..3).for_each(|index| cluster.processes.restart(index).expect("it starts again"));
    cluster.ready();
    cluster.put("tree/b", "2").expect("a whole cluster acknowledges");
    let output = watch.wait_with_output().expect("it ends after one change");
    assert!(output.status.success(), "{output:?}");
    let change: KeyChange = serde_json::from_str(&out(&output)).expect("one document");
    assert_eq!((out(&output).lines().count(), change.key.as_str()), (1, "tree/b"));
    assert_eq!(said().lines().count(), 1, "{}", said());
}

#[test]
#[ignore = "slow"]
fn a_watch_reports_a_rebuilt_cluster_that_has_passed_its_revision() {
    let mut cluster = TestCluster::start();
    let kv = cluster.library().kv();
    let old = cluster.wait(async { kv.put("r/old", "").await }).expect("it is written");
    let mut watch = cluster.wait(async { kv.watch("r/").with_snapshot().await }).expect("it begins");
    cluster.processes.kill_all();
    for index in 0..3 {
        std::fs::remove_dir_all(cluster.processes.data_directory(index)).expect("the node has left its data");
    }
    (0..3).for_each(|index| cluster.processes.restart(index).expect("it starts again"));
    cluster.ready();
    let new = cluster.library().kv();
    cluster.wait(async {
        new.put("r/new", "").await.expect("it is written");
        while new.put("r/last", "").await.expect("it is written").0 < old.0 + 50 {}
        let mut mirror = Mirror::default();
        while !(mirror.is_synced && mirror.keys.contains_key("r/last")) {
            mirror.take(watch.next().await.expect("it goes on").expect("nothing is wrong with it"));
        }
        assert_eq!(Vec::from_iter(mirror.keys.keys()), ["r/last", "r/new"]);
    });
}

#[test]
#[ignore = "slow"]
fn a_snapshot_at_the_terminal_begins_again_in_a_rebuilt_cluster() {
    let mut cluster = TestCluster::with(|settings| settings.nodes = 1);
    let kv = cluster.library().kv();
    // The first page does not fit into the pipe, so the command cannot ask for the second one before it is read.
    for batch in 0..22 {
        let writes = (0..50).map(|number| kv.put(format!("p/{batch}/{number}"), "old".repeat(100)).into_future());
        cluster.wait(futures_util::future::try_join_all(writes)).expect("they are written");
    }
    let node = cluster.processes.https()[0].clone();
    let args = ["--node", &node, "kv", "watch", "p/", "--snapshot", "--count=0", "-o", "jsonl"];
    let watch = command(&args, cluster.processes.folder()).stdout(Stdio::piped()).spawn();
    let mut watch = Running(watch.expect("the binary starts"));
    let mut lines = BufReader::new(watch.0.stdout.take().expect("it is a pipe")).lines().map_while(Result::ok);
    lines.next().expect("it prints the first key");
    cluster.processes.wipe(0).expect("the data is removed");
    cluster.processes.restart(0).expect("it starts again");
    cluster.ready();
    let marker = |line: String| serde_json::from_str::<Value>(&line).ok()?["event"].as_str().map(str::to_owned);
    assert_eq!(lines.filter_map(marker).collect::<Vec<_>>(), ["resync", "snapshot-end"]);
}

#[test]
#[ignore = "slow"]
fn a_watch_at_the_terminal_marks_snapshots_and_gaps_only_on_request() {
    let cluster = TestCluster::of_any_size();
    let revision = out(&ask(&cluster, &["kv", "put", "marks/a", "1"]));
    let snapshot = out(&ask(&cluster, &["kv", "watch", "marks/", "--snapshot", "--count=0"]));
    assert!(snapshot.starts_with(&format!("{revision} marks/a = 1\n")), "{snapshot}");
    assert!(snapshot.ends_with(" (snapshot-end)") && snapshot.lines().count() == 2, "{snapshot}");

    let nodes = cluster.processes.https().join(",");
    let after_gap = |flags: &[&str], lines: usize| {
        let args = ["--node", &nodes, "-q", "kv", "watch", "marks/", "--from=999999999", "--count=1", "-o", "jsonl"];
        let mut watch = command(&[&args[..], flags].concat(), cluster.processes.folder());
        let mut watch = watch.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary is there");
        let mut stdout = BufReader::new(watch.stdout.take().expect("it is a pipe")).lines();
        let mut next = || {
            let line: Value = serde_json::from_str(&stdout.next().expect("a line").expect("text")).expect("JSON");
            line["event"].as_str().or(line["key"].as_str()).expect("a marker or a key").to_owned()
        };
        let mut printed: Vec<String> = (0..lines).map(|_| next()).collect();
        cluster.put("marks/a", "2").expect("it is written");
        printed.push(next());
        let output = watch.wait_with_output().expect("it ends after one change");
        assert!(output.status.success(), "{output:?}");
        (printed, String::from_utf8_lossy(&output.stderr).into_owned())
    };
    assert_eq!(after_gap(&["--snapshot"], 3).0, ["resync", "marks/a", "snapshot-end", "marks/a"]);
    let (printed, warning) = after_gap(&[], 1);
    assert_eq!(printed, ["marks/a", "marks/a"]);
    assert!(warning.contains("restored or rebuilt"), "{warning}");
}

#[test]
fn a_snapshot_of_several_pages_ends_with_the_keys_of_one_revision() {
    let cluster = TestCluster::with(|settings| settings.nodes = 1);
    let kv = cluster.library().kv();
    for number in 0..4 {
        cluster.wait(kv.put(format!("flags/m{number}"), vec![b'x'; 600_000]).into_future()).unwrap();
    }
    let set_both = |value: usize| {
        let [first, last] = ["flags/a", "flags/z"].map(|key| put(key, value.to_string()));
        cluster.wait(kv.txn().then(first).then(last).into_future()).unwrap();
    };
    set_both(0);

    // Only the first page is read when the watch is opened.
    let mut watch = cluster.wait(kv.watch("flags/").with_snapshot().into_future()).unwrap();
    (1..=2).for_each(set_both);
    let mut copy = BTreeMap::new();
    for expected in ["2", "3"] {
        loop {
            match cluster.wait(watch.next()).unwrap().unwrap() {
                WatchEvent::Snapshot(page) => copy.extend(page.entries.into_iter().map(|(key, it)| (key, it.value))),
                WatchEvent::Put { key, value } => drop(copy.insert(key, value.value)),
                _ => {}
            }
            if !watch.has_more() {
                break;
            }
        }
        assert_eq!([&copy["flags/a"], &copy["flags/z"]], [expected; 2]);
        set_both(3);
    }

    // The command cannot read its next page before the test has read the large values of the first one.
    let node = format!("--node={}", cluster.processes.http(0));
    let words = [&node, "kv", "watch", "flags/", "--snapshot", "--count=0", "-o", "jsonl"];
    let mut follower = command(&words, cluster.processes.folder()).stdout(Stdio::piped()).spawn().unwrap();
    let mut copy = BTreeMap::new();
    for (number, line) in BufReader::new(follower.stdout.take().unwrap()).lines().enumerate() {
        if number == 0 {
            set_both(4);
        }
        let line: Value = serde_json::from_str(&line.unwrap()).unwrap();
        copy.insert(line["key"].as_str().unwrap_or("marker").to_owned(), line["value"].clone());
    }
    assert!(follower.wait().unwrap().success());
    assert_eq!([&copy["flags/a"], &copy["flags/z"]], ["4"; 2]);

    let listed = cluster.wait(cluster.http().send(tenure_api::client::Request::get("/v1/kv?prefix=flags/a"))).unwrap();
    assert_eq!(listed.header("x-cluster-id"), Some(&*cluster.answer(0).cluster_id));
}

#[test]
fn a_browser_that_comes_back_misses_nothing_of_a_transaction() {
    let cluster = TestCluster::start();
    let (kv, node) = (cluster.library().kv(), cluster.processes.https()[1].clone());
    let put = |keys: &'static [&'static str]| {
        cluster.wait(async {
            let txn = keys.iter().fold(kv.txn(), |txn, key| txn.then(tenure::kv::put(*key, "v")));
            txn.await.expect("it is committed").revision
        })
    };
    let before = put(&["one/0"]);
    let whole = put(&["one/1", "one/2", "one/3"]);
    let path = format!("/v1/kv/one/?watch&from={before}");
    // Without the line breaks, the header `x-cluster-id` could match.
    let told = cluster.wait(stream(&node, &path, "", &format!("\nid: {whole}\n")));
    let events: Vec<&str> = told.split("event: ").skip(1).collect();
    assert!(events[..2].iter().all(|event| !event.contains("id: ")), "{told}");
    assert!(["one/1", "one/2", "one/3"].iter().all(|key| told.contains(key)), "{told}");
    put(&["one/4"]);
    // A browser connects again with the same URL, which still has the first revision.
    let more = cluster.wait(stream(&node, &path, &format!("last-event-id: {whole}\r\n"), "one/4"));
    assert!(!more.contains("one/3"), "{more}");
}

/// Answers requests for a list of two pages. The first one has 1,000 rows and ends with `last`. The second one has the
/// row `final`, and is sent when `is_shown` is true.
async fn serve_two_pages(listener: TcpListener, is_shown: watch::Receiver<bool>) {
    let row = |id: &str| json!({ "key": id, "session": id, "right": id, "name": id, "id": id });
    let page = |rows: Vec<Value>, next: Option<&str>| {
        let mut page = json!({ "schema": "tenure/v1", "more": next.is_some(), "next": next });
        for list in ["keys", "sessions", "rights", "tasks"] {
            page[list] = json!(rows);
        }
        page
    };
    let first = (1..1_000).map(|number| row(&number.to_string())).chain([row("last")]).collect();
    let (first, second) = (page(first, Some("t1000")), page(vec![row("final")], None));
    let answer = move |RawQuery(query): RawQuery| {
        let (mut is_shown, first, second) = (is_shown.clone(), first.clone(), second.clone());
        async move {
            if !query.is_some_and(|query| query.contains("=last") || query.contains("=t1000")) {
                return Json(first);
            }
            let _ = is_shown.wait_for(|is_shown| *is_shown).await;
            Json(second)
        }
    };
    axum::serve(listener, Router::new().fallback(answer)).await.expect("it serves");
}

#[test]
#[ignore = "slow"]
fn a_page_of_a_list_is_printed_before_the_next_one_is_there() {
    let _turn = Turn::take();
    let (runtime, context) = (runtime(), tempfile::tempdir().expect("a temporary folder"));
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a free port");
    let node = listener.local_addr().expect("it is bound").to_string();
    let (show, is_shown) = watch::channel(false);
    runtime.spawn(serve_two_pages(listener, is_shown));
    let start = |args: &[&str]| {
        show.send_replace(false);
        let mut command = command(&[&["--node", &node, "--timeout=60s"], args].concat(), context.path());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary is there");
        let stdout = BufReader::new(child.stdout.take().expect("it is a pipe"));
        (child, stdout)
    };
    for args in [
        &["kv", "ls"][..],
        &["kv", "ls", "-o", "wide"],
        &["kv", "ls", "-o", "jsonl"],
        &["kv", "ls", "-o", "json"],
        &["session", "ls"],
        &["right", "ls"],
        &["task", "ls", "--limit=2000"],
    ] {
        let (child, mut stdout) = start(args);
        let (mut text, mut len) = (String::new(), 0);
        while !text[text.len() - len..].contains("last") {
            len = stdout.read_line(&mut text).expect("text");
            assert!(len > 0, "{args:?} waits for the second page: {:?}", child.wait_with_output());
        }
        show.send_replace(true);
        stdout.read_to_string(&mut text).expect("text");
        let output = child.wait_with_output().expect("it ends");
        assert!(output.status.success() && text.contains("final"), "{args:?}: {output:?}");
        if args.ends_with(&["json"]) {
            let whole: Keys = serde_json::from_str(&text).expect("one document");
            assert_eq!(whole.keys.len(), 1_001);
        }
    }

    // The reader has seen enough.
    let (child, mut stdout) = start(&["kv", "ls"]);
    stdout.read_line(&mut String::new()).expect("text");
    drop(stdout);
    show.send_replace(true);
    let output = child.wait_with_output().expect("it ends");
    assert_eq!((output.status.code(), output.stderr), (Some(141), Vec::new()));
}

/// Reads a response until it contains a piece of text.
async fn stream(node: &str, path: &str, headers: &str, until: &str) -> String {
    let mut socket = tokio::net::TcpStream::connect(node).await.expect("it listens");
    let request = format!("GET {path} HTTP/1.1\r\nhost: {node}\r\n{headers}\r\n");
    socket.write_all(request.as_bytes()).await.expect("it is sent");
    let mut text = Vec::new();
    while !String::from_utf8_lossy(&text).contains(until) {
        let mut piece = [0; 4096];
        let len = socket.read(&mut piece).await.expect("it answers");
        assert!(len > 0, "{}", String::from_utf8_lossy(&text));
        text.extend_from_slice(&piece[..len]);
    }
    String::from_utf8_lossy(&text).into_owned()
}
