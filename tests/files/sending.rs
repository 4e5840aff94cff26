//! Tests of `--send` and `--return`. The nodes never use the client's directory, because each attempt has its own.

use std::fs::{self, File, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tempfile::TempDir;
use tenure_api::types::{Schedule, TaskEventKind, TaskState};
use tenure_state::Upload;

use crate::command_line::{err, out};
use crate::support::{Machine, TIMEOUT, TestCluster, comes_true_within, command, lan, tenure};

/// The current directory of a user.
pub(super) struct Laptop(TempDir);

impl Laptop {
    pub(super) fn with(files: &[(&str, &str)]) -> Self {
        let laptop = Self(tempfile::tempdir().unwrap());
        files.iter().for_each(|(name, content)| laptop.write(name, content));
        laptop
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(super) fn write(&self, name: &str, content: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        let mode = if content.starts_with("#!") { 0o755 } else { 0o640 };
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    /// Waits until a new file is newer than all existing ones, so that a coarse clock decides nothing.
    pub(super) fn await_later_time(&self) {
        let now = || tempfile::tempfile().unwrap().metadata().unwrap().modified().unwrap();
        let begin = SystemTime::now();
        while now() <= begin {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn date(&self, name: &str, time: SystemTime) {
        File::open(self.path(name)).unwrap().set_modified(time).unwrap();
    }

    fn time_of(&self, name: &str) -> SystemTime {
        self.path(name).metadata().unwrap().modified().unwrap()
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Runs `tenure` here. The words are separated by spaces, and `rest` follows them.
    pub(super) fn run(&self, cluster: &TestCluster, words: &str, rest: &[&str]) -> Output {
        let nodes = cluster.processes.https();
        let mut command = command(&Vec::from_iter(words.split(' ')), &self.path(".context"));
        command.args(rest).env("TENURE_NODES", nodes.join(",")).current_dir(self.0.path()).output().unwrap()
    }

    /// Runs a command that must succeed, and returns its output.
    #[track_caller]
    pub(super) fn ok(&self, cluster: &TestCluster, words: &str, rest: &[&str]) -> String {
        let ran = self.run(cluster, words, rest);
        assert!(ran.status.success(), "{words}: {}", err(&ran));
        out(&ran).trim_end().to_owned()
    }
}

pub(super) fn one_node() -> TestCluster {
    TestCluster::with(|settings| settings.nodes = 1)
}

/// Counts the uploads in these directories of a node.
fn uploads_at(cluster: &TestCluster, index: usize, directories: &[&str]) -> usize {
    let data = cluster.processes.data_directory(index);
    directories.iter().map(|directory| count_uploads(&data.join(directory))).sum()
}

fn count_uploads(directory: &Path) -> usize {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_name().to_string_lossy().contains(".upload")).count()
}

const ANYWHERE: &[&str] = &["copies", "spare-outputs"];

const UPPER: &str = "#!/bin/sh\ntr a-z A-Z < \"$1\" > \"out/${1##*/}\"\n";

#[test]
fn a_command_gets_a_private_copy_and_returns_files_only_if_it_succeeds() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("up.sh", UPPER), ("data/a", "one"), ("secret", "")]));
    let script = "ls; stat -c %a data/a; ./up.sh data/a; echo changed > data/a; pwd";
    for _ in 0..2 {
        let printed = laptop.ok(&cluster, "run --send up.sh --send data --return out/a -- sh -c", &[script]);
        let (listed, directory) = printed.rsplit_once('\n').unwrap();
        assert_eq!(listed, "data\nout\nup.sh\n640");
        assert_eq!([laptop.read("out/a"), laptop.read("data/a")], ["ONE", "one"]);
        cluster.until("the working directory is removed", || !Path::new(directory).exists());
    }
    assert_eq!(uploads_at(&cluster, 0, ANYWHERE), 2, "equal content is stored once");

    let failed = laptop.run(&cluster, "run --return out/a -- sh -c", &["echo half > out/a; exit 3"]);
    assert_eq!(failed.status.code(), Some(3));
    let partial = laptop.run(&cluster, "run --return out/a --return b -- sh -c", &["echo half > out/a"]);
    assert!(!partial.status.success() && err(&partial).contains("did not create `b`"), "{}", err(&partial));
    assert_eq!(laptop.read("out/a"), "ONE");

    // Only the second attempt succeeds.
    let second = "echo $TENURE_ATTEMPT > n; case $TENURE_ATTEMPT in *#1) exit 1;; esac";
    let task = laptop.ok(&cluster, "submit --backoff=1ms --return n exec -- sh -c", &[second]);
    assert!(err(&laptop.run(&cluster, "task wait", &[&task])).contains("--fetch") && !laptop.path("n").exists());
    laptop.ok(&cluster, "task wait --fetch", &[&task]);
    assert_eq!(laptop.read("n"), format!("{task}#2\n"));
}

#[test]
fn only_changed_files_come_back_and_a_forgotten_one_is_named() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("d/1", "old"), ("d/2", "old"), ("d/code", "v1")]));
    laptop.write("lines", "d/1\nd/2\n");
    laptop.ok(&cluster, "map --job j --detach --input lines --send d --return d -- sh -c", &["printf new > $0"]);
    laptop.write("d/code", "v2");
    laptop.ok(&cluster, "job attach j", &[]);
    assert_eq!(["d/1", "d/2", "d/code"].map(|name| laptop.read(name)), ["new", "new", "v2"]);

    let forgotten = laptop.run(&cluster, "run --send d -- touch result", &[]);
    assert!(err(&forgotten).contains("has created `result`, which is deleted"), "{}", err(&forgotten));
    let history = laptop.run(&cluster, "task history", &[]);
    assert!(!err(&history).contains("gap"), "the id of an upload is no missing task: {}", err(&history));
}

#[test]
#[ignore = "slow"]
fn a_retry_keeps_the_script_of_its_job_unless_it_sends_another() {
    let (cluster, laptop) =
        (one_node(), Laptop::with(&[("s.sh", "#!/bin/sh\nexit 1\n"), ("lines", "a\n"), ("a", "x")]));
    laptop.run(&cluster, "map --job j --retries 0 --input lines --send s.sh --send {} -- ./s.sh", &[]);
    laptop.write("s.sh", "#!/bin/sh\ncat $1\n");
    assert!(err(&laptop.run(&cluster, "job retry j", &[])).contains("as they were sent"));
    assert!(!laptop.run(&cluster, "job attach j", &[]).status.success());
    assert!(err(&laptop.run(&cluster, "job retry j --send s.sh", &[])).contains("`tenure job attach j`"));
    assert_eq!(laptop.ok(&cluster, "job attach j", &[]), "x");
}

#[test]
#[ignore = "slow"]
fn a_map_whose_program_is_missing_suggests_sending_it() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("lines", "a\nb\n")]));
    let said = err(&laptop.run(&cluster, "map --retries 0 --input lines -- ./missing.sh", &[]));
    assert_eq!(said.matches("send it with --send").count(), 1, "{said}");
}

#[test]
fn bad_paths_are_refused_quickly_and_no_link_leads_outside() {
    let (cluster, laptop, elsewhere) =
        (one_node(), Laptop::with(&[("lines", "/etc/passwd\nnone\n")]), Laptop::with(&[]));
    File::create(laptop.path("huge")).unwrap().set_len(1 << 36).unwrap();
    symlink(elsewhere.path(""), laptop.path("link")).unwrap();
    for (words, message) in [
        ("run --send huge -- true", "exceeds the limit of 1GiB"),
        ("run --send none -- true", "cannot send `none`: No such file"),
        ("run --return ../x -- true", "must be relative"),
        ("run --return link/x -- touch link/x", "leads outside the current directory"),
        ("map --input lines --send {} -- cat", "cannot send `/etc/passwd`"),
        ("map --input lines --job j --send {} -- cat", "line 1 cannot run"),
    ] {
        let refused = laptop.run(&cluster, words, &[]);
        assert!(!refused.status.success() && err(&refused).contains(message), "{words}: {}", err(&refused));
    }
    assert!(!elsewhere.path("x").exists());
}

#[test]
#[ignore = "slow"]
fn a_detached_job_keeps_its_version_through_the_loss_of_a_machine_and_is_erased() {
    let mut cluster = TestCluster::with(lan);
    let files = [("up.sh", UPPER), ("in/a", "one"), ("in/b", "two"), ("lines", "in/a\nin/b\n")];
    let laptop = Laptop::with(&files);
    laptop.ok(&cluster, "kind pause exec", &[]);
    let map = "map --job up --detach --input lines --paths --send up.sh --send {} --return out/{/} -- ./up.sh {}";
    laptop.ok(&cluster, map, &[]);
    laptop.write("up.sh", "#!/bin/sh\nexit 1\n");
    fs::remove_file(laptop.path("in/a")).unwrap();

    // The first node has received all files.
    assert_eq!(uploads_at(&cluster, 0, &["copies"]), 3);
    cluster.processes.kill(0);
    fs::remove_dir_all(cluster.processes.data_directory(0)).unwrap();
    cluster.until("the tasks may start", || laptop.run(&cluster, "kind resume exec", &[]).status.success());
    laptop.ok(&cluster, "job attach up", &[]);
    assert_eq!([laptop.read("out/a"), laptop.read("out/b")], ["ONE", "TWO"]);
    cluster.until("the lost copies are replaced", || (1..3).all(|index| uploads_at(&cluster, index, ANYWHERE) == 3));

    laptop.run(&cluster, "job erase up", &[]);
    cluster.until("the uploads are erased", || (1..3).all(|index| uploads_at(&cluster, index, ANYWHERE) == 0));
}

#[test]
#[ignore = "slow"]
fn a_schedule_runs_the_files_that_it_was_given_last_on_a_worker_with_a_token() {
    let laptop = Laptop::with(&[("say.sh", "#!/bin/sh\necho first\n")]);
    let [secret, token] = ["test.secret", "worker.token"].map(|name| laptop.path(name));
    assert!(tenure(&["secret", "new", secret.to_str().unwrap()], laptop.0.path()).status.success());
    let cluster = TestCluster::with(|settings| {
        (settings.nodes, settings.flags) = (1, vec![format!("--secret={}", secret.display())]);
    });
    fs::write(&token, laptop.ok(&cluster, "join-token new", &[])).unwrap();
    let _worker = Machine { folder: laptop.path("") }.start(&[&format!("--join-token={}", token.display())]);
    let run = || laptop.ok(&cluster, "task wait", &[&laptop.ok(&cluster, "schedule run say", &[])]);

    laptop.ok(&cluster, "schedule add say --every 24h --queue --needs name=w1 --send say.sh -- ./say.sh", &[]);
    laptop.write("say.sh", "#!/bin/sh\necho second\n");
    assert_eq!(run(), "first");
    laptop.ok(&cluster, "schedule set say --send say.sh", &[]);
    assert_eq!(run(), "second");
}

#[test]
#[ignore = "slow"]
fn a_store_takes_uploads_and_gives_them_up_when_they_are_erased() {
    let (store, laptop) = (tempfile::tempdir().unwrap(), Laptop::with(&[("a", &"x".repeat(3 << 20))]));
    let cluster = TestCluster::with(|settings| settings.flags.push(format!("--store={}", store.path().display())));
    let stored = || fs::read_dir(store.path()).unwrap().map(|it| count_uploads(&it.unwrap().path())).sum::<usize>();
    let task = laptop.ok(&cluster, "submit --needs name=n3 --send a exec -- wc -c a", &[]);
    assert_eq!((laptop.ok(&cluster, "task wait", &[&task]), stored()), (format!("{} a", 3 << 20), 1));
    cluster.until("the task is erased", || laptop.run(&cluster, "task erase", &[&task]).status.success());
    if std::env::var_os("TENURE_TEST_ARCHIVE_ALL").is_some() {
        // The upload of an archived task stays until its lease ends.
        comes_true_within(Upload::LEASE + TIMEOUT, || {
            cluster.sweep(0);
            stored() == 0
        });
    }
    assert_eq!(stored(), 0);
}

#[test]
#[ignore = "slow"]
fn a_worker_with_a_full_disk_passes_a_command_on_without_using_a_retry() {
    let (mut cluster, laptop) = (one_node(), Laptop::with(&[("data", "sent")]));
    let full = cluster.processes.add_worker(4).unwrap();
    cluster.ready();
    cluster.set_disk(full, 64 << 20, 0);
    let is_passed_on = || {
        let tasks =
            [(); 3].map(|()| laptop.ok(&cluster, "submit exec -o name --retries 0 --send data -- cat data", &[]));
        tasks.iter().for_each(|task| assert_eq!(cluster.ended(task).state, TaskState::Done));
        tasks.iter().any(|task| cluster.count(task, TaskEventKind::Released) > 0)
    };
    cluster.until("the full worker gets a command", is_passed_on);
}

#[test]
#[ignore = "slow"]
fn two_sources_never_arrive_under_one_name() {
    let (cluster, other) = (one_node(), Laptop::with(&[("a/f", "a"), ("b/f", "b")]));
    let laptop = Laptop::with(&[("f", "own"), ("lines", "f\n")]);
    let [a, b, own] = [other.path("a/f"), other.path("b/f"), laptop.path("f")].map(|path| path.display().to_string());
    for words in [format!("run --send {b}"), "run --send .".into(), "map --input lines --send {}".into()] {
        let refused = laptop.run(&cluster, &words, &["--send", &a, "--", "cat", "f"]);
        assert!(!refused.status.success() && err(&refused).contains("would both arrive as `f`"), "{}", err(&refused));
    }
    assert_eq!(laptop.ok(&cluster, "run --send . --send f --send", &[&own, "--", "cat", "f"]), "own");
}

#[test]
#[ignore = "slow"]
fn a_retry_replaces_only_files_that_its_job_sends() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("src/s", "old"), ("new", ""), ("lines", "1\n")]));
    laptop.run(&cluster, "map --job shared --retries 0 --input lines -- false", &[]);
    let refused = laptop.run(&cluster, "job retry shared --send src", &[]);
    assert!(!refused.status.success() && err(&refused).contains("sends no files"), "{}", err(&refused));
    assert!(!err(&refused).contains("replaces nothing"), "{}", err(&refused));
    assert!(err(&laptop.run(&cluster, "job retry shared 1 --send src", &[])).contains("sends no files"));

    laptop.ok(&cluster, "map --job j --input lines --send src -- sh -c", &["cat src/s"]);
    assert!(laptop.ok(&cluster, "job get j", &[]).contains("`src` (first line)"));
    assert!(
        laptop.ok(&cluster, "task get", &[&laptop.ok(&cluster, "job tasks j -o name", &[])]).contains("sends: src")
    );
    laptop.write("src/s", "new");
    assert!(!err(&laptop.run(&cluster, "job retry j 1 --send none", &[])).contains("is added"));
    let retried = laptop.run(&cluster, "job retry j 1 --send new --send", &[laptop.path("src/s").to_str().unwrap()]);
    let said = err(&retried);
    assert!(said.contains("`new` replaces nothing") && said.matches("replaces nothing").count() == 1, "{said}");
    let attached = laptop.run(&cluster, "job attach j", &[]);
    assert!(out(&attached) == "new" && err(&attached).contains("`new`, which replaces none"), "{attached:?}");
}

#[test]
#[ignore = "slow"]
fn an_attach_saves_an_edit_and_leaves_an_equal_file_alone() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("lines", "1\n2\n3\n"), ("out/1", "older")]));
    laptop.await_later_time();
    let script = "echo $0 > out/$0; echo same > out/same; mkdir out/__pycache__; : > out/__pycache__/c";
    laptop.ok(&cluster, "map --job j --input lines --return out/ -- sh -c", &[script]);
    assert!(!laptop.path("out/__pycache__").exists() && !laptop.path(".tenure-replaced").exists());
    laptop.write("out/1", "edited");
    fs::remove_file(laptop.path("out/2")).unwrap();
    let fetched = laptop.time_of("out/3");
    laptop.await_later_time();
    laptop.ok(&cluster, "job attach j", &[]);
    assert_eq!(["out/1", "out/2", ".tenure-replaced/1/out/1"].map(|name| laptop.read(name)), ["1\n", "2\n", "edited"]);
    assert_eq!(laptop.time_of("out/3"), fetched);

    laptop.ok(&cluster, "run --return __pycache__/ -- touch __pycache__/named", &[]);
    assert!(laptop.path("__pycache__/named").exists());
}

#[test]
#[ignore = "slow"]
fn a_job_cannot_send_what_an_awaited_job_returns() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("lines", "1\n"), ("out/1", "old")]));
    laptop.ok(&cluster, "map --job j --detach --input lines --return out/ -- sh -c", &["echo new > out/$0"]);
    let next =
        |sent: &str| laptop.run(&cluster, "map --job next --after j --input lines --send", &[sent, "--", "true"]);
    for sent in ["out", "./out/1", "out/{}", "."] {
        let refused = next(sent);
        assert!(refused.status.code() == Some(2) && err(&refused).contains("returns files there"), "{refused:?}");
    }
    let warned = next("lines");
    assert!(warned.status.success() && err(&warned).contains("run `tenure job attach j` first"), "{warned:?}");
}

#[test]
#[ignore = "slow"]
fn a_command_cannot_send_what_an_awaited_task_returns() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("out", "old")]));
    let pending = laptop.ok(&cluster, "submit exec --queue --needs missing=yes --return out -- true", &[]);
    let done = laptop.ok(&cluster, "submit exec --return out -- sh -c", &["echo new > out"]);
    cluster.ended(&done);
    for first in [&pending, &done] {
        for words in ["run --send out --after", "submit exec --send . --after-any"] {
            let refused = laptop.run(&cluster, words, &[first, "--", "true"]);
            let hint = format!("fetch them with `tenure task wait --fetch {first}`");
            assert!(!refused.status.success() && err(&refused).contains(&hint), "{refused:?}");
        }
    }

    let plain = laptop.ok(&cluster, "submit exec -- true", &[]);
    cluster.ended(&plain);
    assert_eq!(laptop.ok(&cluster, "run --send out --after", &[&plain, "--", "cat", "out"]), "old");
}

#[test]
#[ignore = "slow"]
fn a_job_is_disturbed_neither_by_its_results_nor_by_new_times() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("d/a", "a"), ("f", "1\n"), ("lines", "f\n")]));
    laptop.ok(&cluster, "map --input lines --send . --results results -- cat", &[]);
    assert_eq!(laptop.read("results/1.out"), "1\n");

    let map = "map --job j --input lines --send d --send {} -- cat";
    laptop.ok(&cluster, map, &[]);
    ["d/a", "f"].iter().for_each(|name| File::open(laptop.path(name)).unwrap().set_modified(UNIX_EPOCH).unwrap());
    assert!(err(&laptop.run(&cluster, map, &[])).contains("has already finished"));
    laptop.write("f", "edited in place");
    let said = err(&laptop.run(&cluster, map, &[]));
    assert!(said.contains("other files") && said.contains("`tenure job attach j`"), "{said}");
}

#[test]
#[ignore = "slow"]
fn a_working_directory_is_removed_whatever_its_permissions() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("a", "")]));
    let script = "mkdir -p x/y; : > x/y/f; chmod 500 x/y; chmod 0 x; chmod 500 .; pwd";
    let directory = laptop.ok(&cluster, "run --send a -- sh -c", &[script]);
    cluster.until("the working directory is removed", || !Path::new(&directory).exists());
}

#[test]
#[ignore = "slow"]
fn a_schedule_names_its_files_and_keeps_returned_ones_for_days() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("a", ""), ("b", "")]));
    let get =
        |name: &str| serde_json::from_str::<Schedule>(&laptop.ok(&cluster, "schedule get -o json", &[name])).unwrap();
    laptop.ok(&cluster, "schedule add first --every 24h --send a --send b --return r -- touch r", &[]);
    laptop.ok(&cluster, "schedule add later --every 24h -- touch r", &[]);
    laptop.ok(&cluster, "schedule set later --return r", &[]);
    assert_eq!(["first", "later"].map(|name| get(name).options.unwrap().keep_ms), [72 * 3_600_000; 2]);
    assert_eq!([get("first").send, get("first").returned].concat(), ["a", "b", "r"]);
    let said = err(&laptop.run(&cluster, "schedule set first --send a", &[]));
    assert!(said.contains("first no longer sends `b`"), "{said}");
}

#[test]
#[ignore = "slow"]
fn an_upload_goes_to_another_node_if_the_first_one_is_full() {
    let (mut cluster, laptop) = (one_node(), Laptop::with(&[("data", "sent")]));
    let full = cluster.processes.add_worker(4).unwrap();
    cluster.ready();
    cluster.set_disk(full, 64 << 20, 0);
    let nodes = Vec::from_iter(cluster.processes.https().into_iter().rev()).join(",");
    assert_eq!(laptop.ok(&cluster, &format!("--node {nodes} run -n --send data -- cat data"), &[]), "sent");
}

#[test]
#[ignore = "slow"]
fn a_file_whose_inode_alone_has_changed_does_not_revert_an_edit() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("d/a", "old"), ("d/b", "old"), ("d/c", "old")]));
    laptop.write("lines", "1\n");
    let script = "chmod u+r d/a; ln d/b link; printf new > c; chmod 640 c; touch -r d/c c; mv c d/c";
    laptop.ok(&cluster, "map --job j --detach --input lines --send d --return d -- sh -c", &[script]);
    laptop.write("d/a", "edited");
    laptop.write("d/b", "edited");
    laptop.ok(&cluster, "job attach j", &[]);
    assert_eq!(["d/a", "d/b", "d/c"].map(|name| laptop.read(name)), ["edited", "edited", "new"]);
}

#[test]
#[ignore = "slow"]
fn a_local_change_is_saved_before_a_returned_file_replaces_it() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("d/edited", "old"), ("d/plain", "old"), ("lines", "1\n")]));
    let script = "for f in edited plain created; do printf new > d/$f; done";
    laptop.ok(&cluster, "map --job j --detach --input lines --send d --return d -- sh -c", &[script]);
    laptop.await_later_time();
    laptop.write("d/edited", "mine");
    laptop.write("d/created", "mine too");
    laptop.date("d/created", UNIX_EPOCH);
    let said = err(&laptop.run(&cluster, "job attach j", &[]));
    assert!(said.contains("as `.tenure-replaced/1/d/created`, `.tenure-replaced/1/d/edited`"), "{said}");
    assert!(!said.contains("d/plain") && !said.contains("out of date"), "{said}");
    let names = ["d/edited", ".tenure-replaced/1/d/edited", ".tenure-replaced/1/d/created"];
    assert_eq!(names.map(|name| laptop.read(name)), ["new", "mine", "mine too"]);
}

#[test]
#[ignore = "slow"]
fn a_fetch_names_the_inputs_that_have_changed_and_touches_none() {
    let (cluster, other) = (one_node(), Laptop::with(&[("far", "old")]));
    let laptop = Laptop::with(&[("d/edited", "old"), ("d/kept", "old")]);
    let far = other.path("far").display().to_string();
    let task = laptop.ok(&cluster, "submit exec --return out --send d --send", &[&far, "--", "touch", "out"]);
    other.write("far", "edited");
    for name in ["d/edited", "d/added"] {
        laptop.write(name, "edited");
        laptop.date(name, UNIX_EPOCH);
    }
    let said = err(&laptop.run(&cluster, "task wait --fetch", &[&task]));
    assert!(said.contains("2 inputs changed") && said.contains(&format!("`{far}`, `d/edited`")), "{said}");
    assert_eq!(["d/edited", "d/added"].map(|name| laptop.time_of(name)), [UNIX_EPOCH; 2]);
}

#[test]
#[ignore = "slow"]
fn neither_an_old_result_nor_an_unfinished_one_is_a_success() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("result", "old")]));
    for (script, why) in [("true", "did not write `result`"), ("sleep 600 >result 2>&1 &", "may be incomplete")] {
        let ran = laptop.run(&cluster, "run -n --send . --return result -- sh -c", &[script]);
        assert!(ran.status.code() == Some(1) && err(&ran).contains(why), "{ran:?}");
    }
    laptop.ok(&cluster, "run -n --send . --send result --return result -- true", &[]);
    assert_eq!(laptop.read("result"), "old");
}

#[test]
#[ignore = "slow"]
fn overlapping_paths_return_a_file_once() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[]));
    laptop.ok(&cluster, "run -n --return o/ --return o/a -- touch o/a", &[]);
    assert!(laptop.path("o/a").exists() && !laptop.path(".tenure-replaced").exists());
}

#[test]
#[ignore = "slow"]
fn different_contents_under_one_name_are_an_error() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("lines", "1\n2\n")]));
    let map = laptop.run(&cluster, "map --input lines --return SUMS -- sh -c", &["echo $0 >> SUMS"]);
    let tasks = ["a", "b"].map(|text| laptop.ok(&cluster, "submit exec --return f -- sh -c", &["echo $0 > f", text]));
    for ran in [map, laptop.run(&cluster, "task wait --fetch", &[&tasks[0], &tasks[1]])] {
        assert!(ran.status.code() == Some(1) && err(&ran).contains("different contents under one name"), "{ran:?}");
    }
    assert_eq!(laptop.read("f"), "a\n");
}

#[test]
#[ignore = "slow"]
fn a_growing_log_is_sent_alone_or_in_a_directory() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("lines", "logs\nlogs/current\n")]));
    laptop.write("logs/current", &"x".repeat(3 << 20));
    let nodes = cluster.processes.https().join(",");
    let mut log = File::options().append(true).open(laptop.path("logs/current")).unwrap();
    std::thread::scope(|scope| {
        let maps = scope.spawn(|| {
            ["map", "map --job j"].map(|map| {
                let mut command = command(&Vec::from_iter(map.split(' ')), &laptop.path(".context"));
                command.args(["--input=lines", "--send={}", "--", "test", "-s"]);
                command.env("TENURE_NODES", &nodes).current_dir(laptop.path("")).output().unwrap()
            })
        });
        while !maps.is_finished() {
            log.write_all(b"x").unwrap();
            std::thread::sleep(Duration::from_millis(1));
        }
        maps.join().unwrap().iter().for_each(|ran| assert!(ran.status.success(), "{ran:?}"));
    });
}

#[test]
#[ignore = "slow"]
fn the_hook_of_a_command_with_files_needs_no_shared_directory() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("a", "")]));
    let note = format!("pwd > '{0}.part' && mv '{0}.part' '{0}'", laptop.path("place").display());
    laptop.ok(&cluster, "submit exec --retries 0 --send a --on-failure", &[&note, "--", "false"]);
    cluster.until("the hook has run", || laptop.path("place").exists());
    assert!(laptop.read("place").contains("/work-"), "{}", laptop.read("place"));
}

#[test]
#[ignore = "slow"]
fn a_damaged_large_archive_or_output_is_an_error_until_its_line_runs_again() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("lines", "17000000\n")]));
    // A node checks the hash only of a file of at most 16 MiB.
    for (kind, flags, script, name) in [
        ("returned", " --return big", "head -c $0 /dev/zero > big", "big"),
        ("stdout", "", "head -c $0 /dev/zero", "stdout/1.out"),
    ] {
        laptop.ok(&cluster, &format!("map --job {kind} --detach --input lines{flags} -- sh -c"), &[script]);
        let task = laptop.ok(&cluster, "job tasks -o name", &[kind]);
        assert_eq!(cluster.ended(&task).state, TaskState::Done);
        let stored = cluster.processes.data_directory(0).join(format!("outputs/{task}-1.{kind}"));
        File::options().write(true).open(stored).unwrap().write_all_at(b"damage", 1 << 20).unwrap();

        let attach = format!("job attach {kind} --results {kind}");
        let damaged = laptop.run(&cluster, &attach, &[]);
        assert!(damaged.status.code() == Some(1) && err(&damaged).contains("is damaged"), "{damaged:?}");
        laptop.ok(&cluster, "job retry", &[kind, "1"]);
        laptop.ok(&cluster, &attach, &[]);
        assert!(fs::read(laptop.path(name)).unwrap() == vec![0_u8; 17_000_000]);
    }
}

#[test]
#[ignore = "slow"]
fn a_link_that_would_have_changed_the_result_is_named() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("v", "old")]));
    symlink("v", laptop.path("current")).unwrap();
    let said = |script: &str| err(&laptop.run(&cluster, "run -n --send . --return . -- sh -c", &[script]));
    assert_eq!(said("cat current > out; rm current"), "");
    let split = said("echo new > v");
    assert!(split.contains("change to `v` did not reach `current`"), "{split}");
    let replaced = said("echo newer > current");
    assert!(replaced.contains("`.tenure-replaced/1/current`"), "{replaced}");
}

#[test]
#[ignore = "slow"]
fn an_older_job_does_not_replace_a_newer_result_without_a_backup() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("f", "one"), ("lines", "f\n")]));
    let script = "printf . >> f; cp f out";
    laptop.ok(&cluster, "map --job older --detach --input lines --send f --return . -- sh -c", &[script]);
    laptop.await_later_time();
    laptop.write("f", "two");
    laptop.ok(&cluster, "run --send f --return . -- sh -c", &[script]);
    laptop.ok(&cluster, "job attach older", &[]);
    let names = ["f", "out", ".tenure-replaced/1/f", ".tenure-replaced/1/out"];
    assert_eq!(names.map(|name| laptop.read(name)), ["one.", "one.", "two.", "two."]);
}

#[test]
#[ignore = "slow"]
fn each_run_of_a_schedule_replaces_the_last_one_without_a_backup() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("report.sh", "echo $TENURE_TASK > report")]));
    laptop.ok(&cluster, "schedule add s --every 24h --queue --send report.sh --return report -- sh report.sh", &[]);
    for _ in 0..2 {
        let task = laptop.ok(&cluster, "schedule run s", &[]);
        assert_eq!(err(&laptop.run(&cluster, "task wait --fetch", &[&task])), "");
        assert_eq!(laptop.read("report").trim_end(), task);
        // The cluster's dates have a tolerance of a few milliseconds.
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
#[ignore = "slow"]
fn a_file_behind_a_linked_directory_is_saved() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("releases/1/f", "old")]));
    symlink("releases/1", laptop.path("current")).unwrap();
    let script = "mkdir releases/2; echo new > releases/2/f; rm -r current; ln -s releases/2 current";
    laptop.ok(&cluster, "run -n --send . --return . -- sh -c", &[script]);
    assert_eq!(laptop.read(".tenure-replaced/1/current/f"), "old");
}

#[test]
#[ignore = "slow"]
fn a_retry_recreates_the_returned_files_that_the_cluster_has_lost() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("lines", "a\nb\n")]));
    laptop.ok(&cluster, "map --job j --input lines --results results --return {} -- touch {}", &[]);
    // The node moves files from the first directory to the second one.
    for name in ["outputs", "spare-outputs"] {
        for entry in fs::read_dir(cluster.processes.data_directory(0).join(name)).into_iter().flatten().flatten() {
            let _ = fs::remove_file(entry.path()).or_else(|_| fs::remove_dir_all(entry.path()));
        }
    }
    fs::remove_file(laptop.path("b")).unwrap();
    let said = err(&laptop.run(&cluster, "job attach j --results results", &[]));
    assert!(said.contains("job retry --missing") && !said.contains("another job"), "{said}");
    assert_eq!(laptop.ok(&cluster, "job retry --missing j --results results", &[]), "j: 2 tasks will run again");
    laptop.ok(&cluster, "job attach j --results results", &[]);
    assert!(laptop.path("b").exists());
}
