//! Tests of locks and other rights whose holders are killed or frozen while masters die: `tenure lock` and similar
//! commands.

use std::fs::{File, Permissions};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::http::Method;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getuid};
use tenure_api::client::Request;
use tenure_api::types::{Changed, NewItem, Right};

use crate::command_line::{ask, err};
use crate::support::{BINARY, NOBODY, Running, TIMEOUT, TestCluster, command, skipped};

/// Starts `tenure` with these arguments.
fn start(cluster: &TestCluster, args: &[&str]) -> Running {
    let nodes = cluster.processes.https().join(",");
    let mut command: Command = command(&[&["--node", &nodes], args].concat(), cluster.processes.folder());
    command.current_dir(cluster.processes.folder());
    let errors = File::options().create(true).append(true).open(cluster.processes.folder().join("errors"));
    command.stdout(Stdio::null()).stderr(errors.expect("the folder is there"));
    Running(command.spawn().expect("the binary is there"))
}

/// Returns a script that writes its fence, waits for a file, and writes its fence again.
fn script(ledger: &str, go: &str) -> String {
    format!(
        "echo begin $TENURE_FENCE >> {ledger}; until [ -e {go} ]; do sleep 0.05; done; echo end $TENURE_FENCE >> {ledger}"
    )
}

/// Returns the lines of a file. Each has a word and a fence.
fn lines(cluster: &TestCluster, file: &str) -> Vec<(String, u64)> {
    let text = std::fs::read_to_string(cluster.processes.folder().join(file)).unwrap_or_default();
    let line = |line: &str| {
        let (word, fence) = line.split_once(' ').expect("two words");
        (word.to_owned(), fence.parse().expect("a fence"))
    };
    text.lines().map(line).collect()
}

/// Returns true if one claim waits for this lock.
fn has_line(cluster: &TestCluster, lock: &str) -> bool {
    let lock = cluster.wait(cluster.client.get::<Right>(format!("/v1/locks/{lock}")));
    lock.is_ok_and(|lock| lock.waiting == 1)
}

#[test]
#[ignore = "slow"]
fn a_lock_outlives_the_master_and_passes_on_when_its_holder_is_killed() {
    let mut cluster = TestCluster::start();
    let under = script("ledger", "go");
    let lock = ["lock", "a", "--wait", "--ttl", "20s", "--", "sh", "-c", &under];
    let mut first = start(&cluster, &lock);
    cluster.until("the first one holds it", || lines(&cluster, "ledger").len() == 1);
    let mut second = start(&cluster, &lock);

    let (master, epoch) = cluster.master_after(0);
    cluster.processes.kill(master);
    cluster.master_after(epoch);
    cluster.until("the second one stands in line", || has_line(&cluster, "a"));
    assert_eq!(lines(&cluster, "ledger").len(), 1, "the first one holds it still");

    first.signal(Signal::SIGKILL);
    first.code();
    cluster.until("the second one holds it", || lines(&cluster, "ledger").len() == 2);
    std::fs::write(cluster.processes.folder().join("go"), "").expect("written");
    assert_eq!(second.code(), Some(0));
    let fences = lines(&cluster, "ledger");
    assert_eq!(fences.iter().map(|(word, _)| word.as_str()).collect::<Vec<_>>(), ["begin", "begin", "end"]);
    assert!(
        fences[0].1 < fences[1].1 && fences[1].1 == fences[2].1,
        "the first command ended with its holder: {fences:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_holder_that_was_frozen_for_too_long_stops_its_command_and_says_that_the_right_was_lost() {
    let cluster = TestCluster::of_any_size();
    let under = script("ledger", "never");
    let elect = ["elect", "e", "--ttl", "6s", "--grace", "100ms", "--", "sh", "-c", &under];
    let mut first = start(&cluster, &elect);
    cluster.until("the first one leads", || lines(&cluster, "ledger").len() == 1);
    let mut second = start(&cluster, &elect);
    first.signal(Signal::SIGSTOP);
    cluster.until("the second one leads", || lines(&cluster, "ledger").len() == 2);
    first.signal(Signal::SIGCONT);
    assert_eq!(first.code(), Some(75));
    second.signal(Signal::SIGTERM);
    second.code();
    assert!(lines(&cluster, "ledger").iter().all(|(word, _)| word == "begin"));
}

#[test]
fn what_many_try_to_do_once_is_done_once() {
    let cluster = TestCluster::of_any_size();
    let once = ["once", "migrate", "--", "sh", "-c", "echo done $TENURE_FENCE >> ledger"];
    let runners: Vec<Running> = (0..5).map(|_| start(&cluster, &once)).collect();
    for mut runner in runners {
        assert_eq!(runner.code(), Some(0));
    }
    assert_eq!(lines(&cluster, "ledger").len(), 1);
    let known: Right = cluster.wait(cluster.client.get("/v1/once/migrate")).expect("it is settled");
    assert_eq!(known.outcome.as_deref(), Some("null"), "what `()` is in the library");
}

#[test]
fn a_barrier_that_does_not_open_in_time_says_so() {
    let cluster = TestCluster::of_any_size();
    let waited = ask(&cluster, &["barrier", "b", "2", "--timeout=5s"]);
    assert_eq!(waited.status.code(), Some(124), "{}", err(&waited));
    assert!(err(&waited).contains("the barrier `b` has not opened within 5s"), "{}", err(&waited));
}

#[test]
fn a_killed_holder_hands_over_at_once_however_long_its_session_would_live() {
    // The node of the holder has a handle of its process, so the lock does not wait for the hour to pass.
    let cluster = TestCluster::of_any_size();
    let under = script("ledger", "go");
    let lock = ["lock", "b", "--wait", "--ttl", "1h", "--", "sh", "-c", &under];
    let mut first = start(&cluster, &lock);
    cluster.until("the first one holds it", || lines(&cluster, "ledger").len() == 1);
    let mut second = start(&cluster, &lock);
    first.signal(Signal::SIGKILL);
    first.code();
    cluster.until("the second one holds it", || lines(&cluster, "ledger").len() == 2);
    std::fs::write(cluster.processes.folder().join("go"), "").expect("written");
    assert_eq!(second.code(), Some(0));
}

#[test]
#[ignore = "slow"]
fn a_place_in_line_outlasts_the_time_that_one_answer_may_take() {
    let cluster = TestCluster::of_any_size();
    let under = script("ledger", "go");
    let lock = ["lock", "w", "--wait", "--timeout", "4s", "--", "sh", "-c", &under];
    let mut first = start(&cluster, &lock);
    cluster.until("the first one holds it", || lines(&cluster, "ledger").len() == 1);
    let mut second = start(&cluster, &lock);
    cluster.until("the second one stands in line", || has_line(&cluster, "w"));
    // More than twice as long as one answer may take.
    std::thread::sleep(Duration::from_secs(9));
    std::fs::write(cluster.processes.folder().join("go"), "").expect("written");
    assert_eq!((first.code(), second.code()), (Some(0), Some(0)));
}

/// Returns a command whose children keep writing their fence to `ledger`. One of them has a Unix session of its own,
/// unless the fallback is in use, which cannot find such a process.
fn brood() -> String {
    let tick = "sh -c 'while :; do echo tick $TENURE_FENCE >> ledger; sleep 0.02; done'";
    let detach = if tenure_platform::is_portable() { "" } else { "setsid" };
    format!("{tick} & ({tick} &); {detach} {tick} & wait")
}

/// Waits until a process has a child, and returns it.
fn child_of(cluster: &TestCluster, parent: Pid) -> Pid {
    let mut found = None;
    cluster.until("it has a child", || {
        let text = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap_or_default();
        found = text.split_whitespace().next().map(|pid| Pid::from_raw(pid.parse().expect("a number")));
        found.is_some()
    });
    found.expect("waited for it")
}

#[test]
#[ignore = "slow"]
fn a_right_passes_on_when_all_that_its_command_has_started_is_gone_whoever_is_killed() {
    let cluster = TestCluster::of_any_size();
    let guardian = |holder: &Running| child_of(&cluster, holder.pid());
    let command = |holder: &Running| child_of(&cluster, guardian(holder));
    let victims: [&dyn Fn(&Running) -> Pid; 3] = [&Running::pid, &guardian, &command];
    // With the fallback, the lock of a killed holder passes on only when its session has expired.
    let (ttl, brood) = (if tenure_platform::is_portable() { "12s" } else { "1h" }, brood());
    let mut holder = start(&cluster, &["lock", "c", "--wait", "--ttl", ttl, "--", "sh", "-c", &brood]);
    for victim in victims {
        cluster.until("all of the command is at work", || lines(&cluster, "ledger").len() > 20);
        let next =
            start(&cluster, &["lock", "c", "--wait", "--ttl", ttl, "--", "sh", "-c", &format!("rm ledger; {brood}")]);
        cluster.until("the next one stands in line", || has_line(&cluster, "c"));
        let fence = lines(&cluster, "ledger")[0].1;
        kill(victim(&holder), Signal::SIGKILL).expect("it runs");
        holder.code();
        cluster.until("the next one is at work", || {
            let lines = lines(&cluster, "ledger");
            lines.len() > 20 && lines[0].1 != fence
        });
        let fences: Vec<u64> = lines(&cluster, "ledger").iter().map(|(_, fence)| *fence).collect();
        assert!(fences.iter().all(|other| *other == fences[0]), "two holders at once: {fences:?}");
        holder = next;
    }
}

#[test]
#[ignore = "slow"]
fn a_command_is_stopped_when_its_claim_was_given_back_in_its_name() {
    let cluster = TestCluster::of_any_size();
    let under = script("ledger", "never");
    let mut holder = start(&cluster, &["lock", "d", "--ttl", "1h", "--", "sh", "-c", &under]);
    cluster.until("it holds the lock", || lines(&cluster, "ledger").len() == 1);
    let lock: Right = cluster.wait(cluster.client.get("/v1/locks/d")).expect("it is shown");
    let (claim, session) = (&lock.holders[0].claim, &lock.holders[0].session);
    let release = |query: &str| Request::new(Method::DELETE, format!("/v1/locks/d/claims/{claim}{query}"));
    for refused in ["", "?session=s1"] {
        assert!(cluster.wait(cluster.http().send(release(refused))).is_err(), "it is somebody else's");
    }
    cluster.wait(cluster.http().send(release(&format!("?session={session}")))).expect("it is given back");
    assert_eq!(holder.code(), Some(75));
    assert_eq!(lines(&cluster, "ledger").len(), 1);
    let errors = std::fs::read_to_string(cluster.processes.folder().join("errors")).expect("it was made");
    for part in ["its claim has ended", "hint: ", "code: lost (exit 75)"] {
        assert!(errors.contains(part), "{part} is not in {errors}");
    }
}

#[test]
#[ignore = "slow"]
fn a_command_ends_before_the_next_one_begins_although_its_holder_is_frozen() {
    let cluster = TestCluster::of_any_size();
    let lock = ["lock", "f", "--wait", "--ttl", "6s", "--grace", "100ms", "--", "sh", "-c", &brood()];
    let mut first = start(&cluster, &lock);
    cluster.until("it holds the lock", || !lines(&cluster, "ledger").is_empty());
    let held = Instant::now();
    cluster.until("the session was renewed", || held.elapsed() > Duration::from_secs(6));
    let _second = start(&cluster, &lock);
    cluster.until("the next one stands in line", || has_line(&cluster, "f"));
    first.signal(Signal::SIGSTOP);
    let fence = lines(&cluster, "ledger")[0].1;
    cluster.until("the next one is at work", || {
        lines(&cluster, "ledger").iter().filter(|(_, other)| *other != fence).count() > 20
    });
    let fences: Vec<u64> = lines(&cluster, "ledger").iter().map(|(_, fence)| *fence).collect();
    assert!(fences.is_sorted(), "two holders at once: {fences:?}");
    first.signal(Signal::SIGCONT);
    assert_eq!(first.code(), Some(75));
}

#[test]
#[ignore = "slow"]
fn a_command_is_not_begun_when_its_right_is_about_to_end() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let socket = folder.path().join("guardian").display().to_string();
    let listener = UnixListener::bind(&socket).expect("the path is short");
    let begun = folder.path().join("begun");
    // The test takes the part of `tenure lock`, which tells the guardian how long the lock is valid.
    let guard = |left: Duration| {
        let mut command = command(&["guardian", &socket, "1s", "--", "touch"], folder.path());
        let mut guardian = Running(command.arg(&begun).spawn().expect("the binary is there"));
        let (mut link, _) = listener.accept().expect("it calls");
        let until = u64::try_from((tenure_platform::uptime() + left).as_nanos()).expect("the machine is young");
        link.write_all(&until.to_be_bytes()).expect("it listens");
        guardian.code()
    };
    assert_eq!((guard(Duration::from_millis(50)), begun.exists()), (Some(75), false));
    assert_eq!((guard(TIMEOUT), begun.exists()), (Some(0), true));
}

#[test]
#[ignore = "slow"]
fn a_process_of_another_user_that_the_guardian_may_not_kill_holds_up_nobody() {
    if !getuid().is_root() {
        return skipped("only root can start processes of other users");
    }
    let cluster = TestCluster::with(|settings| (settings.nodes, settings.flags) = (1, vec!["--insecure".into()]));
    let folder = cluster.processes.folder();
    // This program runs as root, no matter which user starts it, and so does everything that it starts.
    let root = folder.join("root");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let setpriv = std::env::split_paths(&path).map(|path| path.join("setpriv")).find(|path| path.exists());
    std::fs::copy(setpriv.expect("a system has it"), &root).expect("there is room");
    std::fs::set_permissions(&root, Permissions::from_mode(0o4755)).expect("it is ours");
    std::fs::set_permissions(folder, Permissions::from_mode(0o777)).expect("it is ours");
    let script = "./root --reuid=0 sleep 1000 & echo $! > pid; until grep -q sleep /proc/$!/comm; do sleep 0.01; done";

    let nodes = cluster.processes.https().join(",");
    let mut lock = command(&["--node", &nodes, "lock", "g", "--", "sh", "-c", script], folder);
    lock.current_dir(folder).uid(NOBODY).gid(NOBODY);
    let mut holder = Running(lock.spawn().expect("everybody may run the binary"));
    assert_eq!(holder.code(), Some(0));
    let left = std::fs::read_to_string(folder.join("pid")).expect("it was noted");
    // It is still running, and this test must kill it.
    kill(Pid::from_raw(left.trim().parse().expect("a number")), Signal::SIGKILL).expect("it was not killed");
    let mut next = start(&cluster, &["lock", "g", "--", "true"]);
    assert_eq!(next.code(), Some(0), "the lock is free");
}

#[test]
fn a_command_with_a_session_owns_what_goes_with_it() {
    let cluster = TestCluster::of_any_size();
    let nodes = cluster.processes.https().join(",");
    let script = format!(
        "{BINARY} --node {nodes} kv put workers/w1 here --session $TENURE_SESSION; until [ -e go ]; do sleep 0.05; done"
    );
    let mut open = start(&cluster, &["session", "open", "--label", "indexer", "--", "sh", "-c", &script]);
    cluster.until("it is there", || cluster.get("workers/w1").is_some());
    assert!(!cluster.sessions("indexer").is_empty());
    std::fs::write(cluster.processes.folder().join("go"), "").expect("written");
    assert_eq!(open.code(), Some(0));
    assert_eq!(cluster.get("workers/w1"), None);
}

#[test]
#[ignore = "slow"]
fn what_was_recorded_is_said_to_be_although_the_first_answer_is_lost() {
    let cluster = TestCluster::of_any_size();
    let item = NewItem { value: "holiday.png".into(), ..NewItem::default() };
    cluster.wait(cluster.client.post::<Changed>("/v1/queues/thumbs/items", &item)).expect("it is pushed");
    for args in [&["once", "migrate", "--", "true"][..], &["queue", "pop", "thumbs", "--", "true"]] {
        let node = without_first_answer(cluster.processes.https()[0].clone(), "/settle");
        let mut runner = Running(
            command(&[&["--node", &node], args].concat(), cluster.processes.folder()).spawn().expect("it is there"),
        );
        assert_eq!(runner.code(), Some(0), "{args:?}");
    }
    let queue: Right = cluster.wait(cluster.client.get("/v1/queues/thumbs")).expect("it is shown");
    assert_eq!(queue.items, 0, "the item was taken: {queue:?}");
}

#[test]
#[ignore = "slow"]
fn a_request_whose_response_is_lost_is_repeated_and_executed_once() {
    let cluster = TestCluster::of_any_size();
    let through_proxy = |word, args: &[&str]| {
        let proxy = without_first_answer(cluster.processes.http(0).to_string(), word);
        let args = [&["--node", &proxy, "--timeout=60s"], args].concat();
        let output = command(&args, cluster.processes.folder()).output().expect("the binary is there");
        assert!(output.status.success(), "{args:?}: {}", err(&output));
    };
    through_proxy("POST /v1/queues/", &["queue", "push", "q", "item"]);
    assert_eq!(cluster.wait(cluster.client.get::<Right>("/v1/queues/q")).expect("it is read").items, 1);
    // Each of these would fail if it were executed a second time.
    through_proxy("PUT /v1/kv/", &["kv", "cas", "a", "0", "value"]);
    through_proxy("DELETE /v1/kv/", &["kv", "del", "a"]);
    through_proxy("POST /v1/locks/", &["lock", "a", "--ttl=60s", "--", "true"]);
    through_proxy("POST /v1/barriers/", &["barrier", "b", "1"]);
}

#[test]
#[ignore = "slow"]
fn a_candidate_that_starts_during_an_outage_waits_for_the_cluster() {
    let mut cluster = TestCluster::start();
    cluster.processes.kill_all();
    let mut candidate = start(&cluster, &["elect", "e", "--ttl=60s", "--", "true"]);
    let errors = cluster.processes.folder().join("errors");
    cluster.until("it says that it waits", || {
        std::fs::read_to_string(&errors).is_ok_and(|text| text.contains("retrying until a node answers"))
    });
    cluster.processes.recover().expect("the nodes start");
    assert_eq!(candidate.code(), Some(0));
}

/// Returns the address of a proxy to a node. The proxy loses the answer to the first request that contains this word.
fn without_first_answer(node: String, word: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let is_first = Arc::new(AtomicBool::new(true));
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let (Ok(client), Ok(server)) = (client, TcpStream::connect(&node)) else { return };
            let (is_first, is_lost) = (is_first.clone(), Arc::new(AtomicBool::new(false)));
            let lost = is_lost.clone();
            let upstream = (client.try_clone().expect("the same"), server.try_clone().expect("the same"));
            std::thread::spawn(move || {
                pass(upstream.0, upstream.1, |text| {
                    let is_meant = text.contains(word) && is_first.swap(false, Ordering::SeqCst);
                    lost.fetch_or(is_meant, Ordering::SeqCst);
                    true
                });
            });
            std::thread::spawn(move || pass(server, client, |_| !is_lost.load(Ordering::SeqCst)));
        }
    });
    address
}

/// Forwards data until `is_passed` returns false.
fn pass(mut from: TcpStream, mut to: TcpStream, mut is_passed: impl FnMut(&str) -> bool) {
    let mut bytes = [0; 16_384];
    while let Ok(len) = from.read(&mut bytes)
        && len > 0
        && is_passed(&String::from_utf8_lossy(&bytes[..len]))
        && to.write_all(&bytes[..len]).is_ok()
    {}
    // One of them may be closed already.
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}
