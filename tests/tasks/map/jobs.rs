//! Tests of `tenure map --job` and `tenure job`.

use std::fs::{self, File};
use std::process::Output;

use nix::sys::signal::Signal;
use tenure_api::tasks::jobs;
use tenure_api::types::Job;

use super::results::{lose_outputs, seq};
use super::{map, text};
use crate::command_line::{ask, err, out};
use crate::support::{Running, TestCluster, command, sized};

#[test]
#[ignore = "slow"]
fn a_job_outlives_its_clients_the_master_and_a_restart_of_all_nodes() {
    let mut cluster = TestCluster::with(|settings| settings.slots = 2);
    let (count, gate, input) = (sized(150, 2_000), cluster.ledger("gate"), cluster.ledger("input"));
    fs::write(input.path(), seq(count)).unwrap();
    // The comment makes the upload take many batches.
    let script = format!("[ $0 -le 50 ] || {}; echo $0 # {}", gate.until_open(), "x".repeat(sized(20_000, 2_000)));
    let args = ["map", "--job=long", "--input", input.path().to_str().unwrap(), "--", "sh", "-c", &script];
    let killed = start(&cluster, &args, "first");
    cluster.until("the upload has begun", || status(&cluster, "long").total > 0);
    drop(killed);

    let mut resumed = start(&cluster, &args, "second");
    cluster.until("the first lines are printed", || cluster.ledger("second").lines().len() == 50);
    resumed.signal(Signal::SIGINT);
    assert_eq!(resumed.code(), Some(130));

    let (mut attached, printed) = (start(&cluster, &["job", "attach", "long"], "third"), cluster.ledger("third"));
    cluster.until("they are printed again", || printed.lines().len() == 50);
    let (master, epoch) = cluster.master_after(0);
    cluster.processes.kill(master);
    cluster.master_after(epoch);
    (0..3).filter(|index| *index != master).for_each(|index| cluster.processes.kill(index));
    gate.open();
    (0..3).for_each(|index| cluster.processes.restart(index).expect("it starts again"));
    assert_eq!(attached.code(), Some(0));
    assert_eq!(fs::read_to_string(printed.path()).unwrap(), seq(count));
}

#[test]
#[ignore = "slow"]
fn the_commands_for_jobs_do_what_they_say() {
    let cluster = &mut TestCluster::with(|settings| (settings.nodes, settings.slots) = (1, 2));
    only_the_same_command_resumes_and_changes_settings(cluster);
    failures_stop_a_job_and_a_retry_completes_it(cluster);
    a_retry_of_a_printed_line_fails_the_attached_client(cluster);
    a_job_names_its_lines_as_a_plain_run_does(cluster);
    missing_outputs_are_named_and_made_again(cluster);
    saved_outputs_are_not_made_again(cluster);
    lines_behind_a_slow_one_are_saved_and_delivered(cluster);
    a_paused_job_says_why_it_waits(cluster);
    a_job_waits_for_another(cluster);
    a_running_job_is_cancelled_before_it_is_removed(cluster);
    a_refused_job_leaves_nothing(cluster);
}

fn only_the_same_command_resumes_and_changes_settings(cluster: &mut TestCluster) {
    let runs = cluster.ledger("runs");
    let script = format!("{}; {}; printf $0", runs.until_open(), runs.append("$0"));
    for flags in ["-j1", "-j2 --keep=1h"] {
        expect(run(cluster, &format!("--job=same --detach {flags}"), &script, "a b c"), 0, "all 3 lines");
    }
    runs.open();
    assert_eq!(out(&expect(job(cluster, "attach same"), 0, "")), "abc");
    for flags in ["--job=same -j9", "--job=same --detach"] {
        assert_eq!(out(&expect(run(cluster, flags, &script, "a b c"), 6, "has already finished")), "");
    }
    for (flags, script, lines, why) in [
        ("", script.as_str(), "a x c", "line 2 differs"),
        ("", script.as_str(), "a b", "this input has 2"),
        ("", script.as_str(), "a b c d", "this input has 4"),
        ("", "true", "a b c", "another command"),
        ("--retries=7", script.as_str(), "a b c", "other options"),
    ] {
        expect(run(cluster, &format!("--job=same -j9 {flags}"), script, lines), 6, why);
    }
    assert_eq!((runs.lines().len(), status(cluster, "same").max_running), (3, Some(2)));
    expect(job(cluster, "set same --clear jobs"), 0, "same: kept for 1h");
    assert_eq!(out(&job(cluster, "attach same --from 2")), "bc");
    expect(job(cluster, "ls"), 0, "3/3");
    expect(run(cluster, "--job=empty", "true", ""), 0, "");
}

fn failures_stop_a_job_and_a_retry_completes_it(cluster: &mut TestCluster) {
    let mended = cluster.ledger("mended");
    let script = format!("[ $0 = a -o -e '{}' ] || exit 3; printf $0", mended.gate().display());
    let flags = "--job=bad -j1 --retries=0 --max-failures=1 --on-failure=true";
    expect(run(cluster, flags, &script, "a b c d"), 1, "2 of 4 lines were cancelled");
    expect(job(cluster, "wait bad"), 1, "1 of 4 done, 1 failed, 2 cancelled");
    expect(job(cluster, "get bad"), 0, "exit code 3");
    assert!(status(cluster, "bad").last_hook.is_some());
    mended.open();
    expect(job(cluster, "retry bad"), 0, "3 tasks will run again");
    assert_eq!(out(&expect(job(cluster, "attach bad"), 0, "")), "abcd");
}

fn a_retry_of_a_printed_line_fails_the_attached_client(cluster: &mut TestCluster) {
    for (name, retry, code) in [("corrected", "echo new", 0), ("broken", "exit 3", 1)] {
        let [slow, edited] = ["slow", "edited"].map(|gate| cluster.ledger(&format!("{name}-{gate}")));
        let first = format!("if [ -e '{}' ]; then {retry}; else echo old; fi", edited.gate().display());
        let script = format!("if [ $0 = a ]; then {first}; else {}; fi", slow.until_open());
        expect(run(cluster, &format!("--job={name} --retries=0 --detach"), &script, "a b"), 0, "all 2 lines");
        let mut attached = start(cluster, &["job", "attach", name], name);
        cluster.until("the first line is printed", || cluster.ledger(name).lines().len() == 1);
        edited.open();
        expect(job(cluster, &format!("retry {name} 1")), 0, "1 task will run again");
        cluster.until("the retry has finished", || {
            let job = status(cluster, name);
            job.done + job.failed == 1
        });
        slow.open();
        assert_eq!(attached.code(), Some(1));
        expect(job(cluster, &format!("attach {name}")), code, if code == 0 { "new" } else { "1 of 2 lines failed" });
        expect(job(cluster, &format!("attach {name} --from 2")), code, "");
    }
}

fn a_job_names_its_lines_as_a_plain_run_does(cluster: &mut TestCluster) {
    let lines = ["", "a", "", "bad", "c", "x".repeat(5_000).as_str()].map(String::from);
    let args = ["--job=gaps", "--retries=0", "--", "sh", "-c", "printf %.1s $0; [ $0 != bad ]"];
    expect(map(cluster, &args[1..], &lines, |_, _| {}), 1, "line 4 `bad`");
    expect(map(cluster, &args, &lines, |_, _| {}), 1, "line 4 `bad`");
    expect(map(cluster, &args, &lines[1..], |_, _| {}), 6, "line numbers differ");
    let changed = lines.clone().map(|line| line.replace("bad", "good"));
    expect(map(cluster, &args, &changed, |_, _| {}), 6, "line 4 differs");
    assert!(out(&job(cluster, "get gaps")).lines().last().unwrap().contains(" 4 "));
    expect(job(cluster, "tasks gaps --state failed"), 0, "job gaps line 4");
    assert_eq!(out(&expect(job(cluster, "logs gaps 4"), 0, "line 4")), "b");
    expect(job(cluster, "logs gaps 3"), 5, "no task for line 3");
    let history = || out(&ask(cluster, &["task", "history", "--job=gaps", "--state=failed"]));
    cluster.until("the history names the line", || history().contains("job gaps line 4"));
    expect(job(cluster, "retry gaps 3"), 2, "no task for line 3");
    expect(job(cluster, "retry gaps 5"), 0, "1 task will run again");
    assert_eq!(out(&job(cluster, "attach gaps --from 3")), "bcx");

    let folder = cluster.processes.folder().join("gaps");
    expect(job(cluster, &format!("attach gaps -o jsonl --results {}", folder.display())), 1, r#""input":"c""#);
    assert!(["2.out", "4.failed", "5.out", "6.out"].iter().all(|name| folder.join(name).exists()));
    let index = fs::read_to_string(folder.join(".index.jsonl")).unwrap();
    assert!(index.lines().nth(1).unwrap().contains(r#""file":"4.failed","input":"bad""#), "{index:.200}");
}

fn missing_outputs_are_named_and_made_again(cluster: &mut TestCluster) {
    let (lines, whole) = ("2000 1 200000", [2_000, 1, 200_000].map(seq).concat());
    let gate = cluster.ledger("large-gate");
    let script = format!("[ $0 != 1 ] || {}; seq $0", gate.until_open());
    gate.open();
    expect(run(cluster, "--job=large --detach", &script, lines), 0, "all 3 lines");
    expect(job(cluster, "wait large"), 0, "3 of 3 done");
    cluster.until("the copies are counted", || out(&job(cluster, "get large")).contains("2 files: 2 with one copy"));
    lose_outputs(cluster);
    cluster.until("the loss is counted", || out(&job(cluster, "get large")).contains("2 files: 2 missing"));
    assert_eq!(out(&expect(job(cluster, "attach large"), 1, "2 of 3 outputs are missing")), "1");
    expect(job(cluster, "retry large --missing"), 0, "2 tasks will run again");
    assert!(text(&expect(job(cluster, "attach large"), 0, "").stdout) == whole);
    lose_outputs(cluster);
    // The retry of the second line keeps the job from finishing until `map` has found the first output missing.
    fs::remove_file(gate.gate()).unwrap();
    expect(job(cluster, "retry large 2"), 0, "1 task will run again");
    let input = cluster.ledger("large-input");
    fs::write(input.path(), lines.replace(' ', "\n")).unwrap();
    let args = ["map", "--job=large", "--input", input.path().to_str().unwrap(), "--", "sh", "-c", &script];
    let (mut resumed, printed) = (start(cluster, &args, "large-out"), cluster.ledger("large-out"));
    cluster.until("the first line has run again", || printed.lines().len() == 2_000);
    gate.open();
    assert_eq!(resumed.code(), Some(0));
    assert!(fs::read_to_string(printed.path()).unwrap() == whole);
}

fn saved_outputs_are_not_made_again(cluster: &mut TestCluster) {
    let (runs, folder) = (cluster.ledger("saved-runs"), cluster.processes.folder().join("saved"));
    let (script, lines) = (format!("{}; seq $0; seq $0 >&2", runs.append("$0")), "1000 2000 3000");
    let results = format!("--results={}", folder.display());
    let (flags, read) = (format!("--job=saved {results}"), |name: &str| fs::read_to_string(folder.join(name)).unwrap());
    expect(run(cluster, &flags, &script, lines), 0, "");
    lose_outputs(cluster);
    expect(job(cluster, &format!("attach saved {results} -o jsonl")), 0, r#""stdout":"1\n2\n"#);
    expect(job(cluster, &format!("attach saved {results}")), 0, "");
    expect(job(cluster, &format!("retry saved --missing {results}")), 0, "0 tasks will run again");
    assert_eq!(runs.lines().len(), 3);

    fs::write(folder.join("1.out"), seq(1_000).replace('7', "8")).unwrap();
    expect(job(cluster, &format!("attach saved {results}")), 1, "it was saved earlier");
    expect(job(cluster, &format!("retry saved --missing {results}")), 0, "1 task will run again");
    expect(job(cluster, &format!("attach saved {results}")), 0, "");
    assert!(runs.lines().len() == 4 && read("1.out") == seq(1_000) && read("3.err") == seq(3_000));

    expect(job(cluster, &format!("attach large {results}")), 6, "belongs to another job or run");
    expect(job(cluster, "rm saved"), 0, "");
    for name in ["", "--job=saved"] {
        expect(run(cluster, &format!("{name} {results}"), &script, lines), 6, "belongs to another job or run");
    }
    expect(job(cluster, "get saved"), 5, "");
    assert_eq!(runs.lines().len(), 4);
}

fn lines_behind_a_slow_one_are_saved_and_delivered(cluster: &mut TestCluster) {
    let (gate, folder) = (cluster.ledger("early-gate"), cluster.processes.folder().join("early"));
    let script = format!("[ $0 != 1000 ] || {}; seq $0", gate.until_open());
    expect(run(cluster, "--job=early --detach", &script, "1000 2000 3 4000"), 0, "");
    let mut attached = start(cluster, &["job", "attach", "early", "--results", folder.to_str().unwrap()], "early-out");
    let delivered = || cluster.wait(cluster.client.fetch(jobs::OUTPUTS.at("early"))).unwrap().delivered;
    cluster.until("the later lines are saved", || delivered() == 2 && folder.join("3.out").exists());
    lose_outputs(cluster);
    gate.open();
    assert_eq!(attached.code(), Some(0));
    assert!(fs::read_to_string(folder.join("4.out")).unwrap() == seq(4_000));
    cluster.until("the slow line is delivered, too", || delivered() == 3);
}

fn a_paused_job_says_why_it_waits(cluster: &mut TestCluster) {
    let script = "echo said $0";
    expect(run(cluster, "--job=held", script, "a b"), 0, "");
    expect(job(cluster, "set held -j 0"), 2, "tenure job pause");
    expect(job(cluster, "pause held"), 0, "");
    expect(job(cluster, "retry held 2"), 0, "tenure job resume held");
    expect(job(cluster, "set held --priority -2"), 0, "paused, priority -2");
    expect(run(cluster, "--job=held --detach -j2", script, "a b"), 0, "its job is paused");
    expect(job(cluster, "ls"), 0, "paused");
    expect(job(cluster, "tasks mistyped"), 5, "");
    expect(job(cluster, "get held"), 0, "its job is paused");
    assert_eq!(out(&job(cluster, "tasks held --state waiting -o name")).lines().count(), 1);

    let (nodes, notes) = (cluster.processes.https().join(","), cluster.ledger("held-notes"));
    let mut wait = command(&["--node", &nodes, "job", "wait", "held"], cluster.processes.folder());
    let mut waiter = Running(wait.stderr(File::create(notes.path()).unwrap()).spawn().unwrap());
    cluster
        .until("the wait names the pause", || fs::read_to_string(notes.path()).unwrap().contains("its job is paused"));
    expect(job(cluster, "resume held"), 0, "");
    assert_eq!(waiter.code(), Some(0));
    expect(job(cluster, "logs held 2"), 0, "said b");
}

fn a_job_waits_for_another(cluster: &mut TestCluster) {
    let runs = cluster.ledger("chain");
    let (merge, split) = (runs.append("$0"), format!("{}; {}", runs.until_open(), runs.append("$0")));
    expect(run(cluster, "--job=merge --after=split", &merge, "z"), 2, "there is no job `split`");
    expect(run(cluster, "--job=split --detach", &split, "a"), 0, "");
    expect(run(cluster, "--job=merge --after=split --detach", &merge, "z"), 0, "");
    expect(run(cluster, "--job=merge --after-any=split", &merge, "z"), 6, "other dependencies");
    expect(job(cluster, "get merge"), 0, "its job waits for the job `split`");

    expect(job(cluster, "cancel split --reason typo"), 0, "");
    expect(job(cluster, "wait merge"), 1, "it waited for the job split");
    expect(job(cluster, "wait split"), 1, "has cancelled it: typo");
    expect(job(cluster, "tasks split"), 0, "its job was cancelled: typo");
    expect(job(cluster, "retry merge"), 2, "retry that job first");
    expect(job(cluster, "retry split"), 0, "");
    expect(job(cluster, "retry merge"), 0, "");
    runs.open();
    expect(job(cluster, "wait merge"), 0, "1 of 1 done");
    assert_eq!(runs.lines(), ["a", "z"]);
}

fn a_running_job_is_cancelled_before_it_is_removed(cluster: &mut TestCluster) {
    // The retry of so many lines takes two portions.
    expect(run(cluster, "--job=slow --detach", "exec sleep 600", &seq(1_100)), 0, "");
    expect(job(cluster, "wait slow --timeout 200ms"), 124, "the job keeps running");
    expect(job(cluster, "rm slow"), 6, "still running");
    expect(job(cluster, "pause slow"), 0, "paused");
    assert!(!out(&expect(job(cluster, "cancel slow"), 0, "")).contains("paused"));
    expect(job(cluster, "wait slow"), 1, "1100 cancelled");
    expect(job(cluster, "resume slow"), 0, "");
    expect(job(cluster, "retry slow"), 0, "1100 tasks will run again");
    expect(job(cluster, "rm same"), 0, "is removed");
    expect(job(cluster, "rm slow --force"), 0, "is removed");
    expect(job(cluster, "attach slow"), 5, "");
}

fn a_refused_job_leaves_nothing(cluster: &mut TestCluster) {
    expect(ask(cluster, &["quota", "64MiB"]), 0, "");
    expect(run(cluster, "--job=no", "true", &seq(60_000)), 6, "needs a quota of at least");
    expect(run(cluster, "--job=no", "true", "a b\0c"), 2, "line 2 cannot run");
    expect(map(cluster, &["--job=no", "--kind=misspelt"], &["a".to_owned()], |_, _| {}), 2, "no worker has a handler");
    expect(job(cluster, "get no"), 5, "");
}

/// Runs a script with `map`, once for each word of `lines`.
fn run(cluster: &mut TestCluster, flags: &str, script: &str, lines: &str) -> Output {
    let args: Vec<&str> = flags.split_whitespace().chain(["--", "sh", "-c", script]).collect();
    map(cluster, &args, &lines.split_whitespace().map(String::from).collect::<Vec<_>>(), |_, _| {})
}

fn job(cluster: &TestCluster, words: &str) -> Output {
    ask(cluster, &["job"].into_iter().chain(words.split(' ')).collect::<Vec<_>>())
}

/// Starts a command whose stdout is a ledger.
fn start(cluster: &TestCluster, args: &[&str], ledger: &str) -> Running {
    let (nodes, stdout) = (cluster.processes.https().join(","), File::create(cluster.ledger(ledger).path()).unwrap());
    Running(command(&[&["--node", &nodes], args].concat(), cluster.processes.folder()).stdout(stdout).spawn().unwrap())
}

fn status(cluster: &TestCluster, name: &str) -> Job {
    cluster.wait(cluster.client.fetch(jobs::GET.at(name))).unwrap_or_default()
}

/// Checks the exit code, and that stdout or stderr has these words.
#[track_caller]
fn expect(output: Output, code: i32, words: &str) -> Output {
    let said = format!("{}\n{}", err(&output), out(&output));
    assert!(output.status.code() == Some(code) && said.contains(words), "{}: {said:.2000}", output.status);
    output
}
