//! Tests of `--send` and `--return`. The nodes never use the client's directory, because each attempt has its own.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use api::types::{Schedule, TaskEventKind, TaskState};
use protocol::state::Upload;
use tempfile::TempDir;

use crate::command_line::{err, out};
use crate::support::{Machine, TIMEOUT, TestCluster, comes_true_within, command, lan, tenure};

/// The current directory of a user, and their state directory.
pub(super) struct Laptop(TempDir, TempDir);

impl Laptop {
    pub(super) fn with(files: &[(&str, &str)]) -> Self {
        let laptop = Self(tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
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
        let now = || tempfile::tempfile_in(self.1.path()).unwrap().metadata().unwrap().modified().unwrap();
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
        command.env("XDG_STATE_HOME", self.1.path());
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
fn an_attach_reverts_no_edit_and_fetches_missing_files_again() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("lines", "1\n2\n3\n"), ("out/1", "local")]));
    let script = "echo $0 | tee out/$0 > out/all; echo same > out/same; mkdir out/__pycache__; : > out/__pycache__/c";
    let said = err(&laptop.run(&cluster, "map --job j --input lines --return out/ -- sh -c", &[script]));
    assert!(said.contains("saved as `.tenure-replaced/1/out/1`"), "{said}");
    assert!(said.contains("versions of 1 file, and only the last line's is kept: `out/all`"), "{said}");
    assert!(!laptop.path("out/__pycache__").exists());
    laptop.write("out/1", "edited");
    ["out/2", "out/all"].iter().for_each(|name| fs::remove_file(laptop.path(name)).unwrap());
    laptop.ok(&cluster, "job attach j", &[]);
    assert_eq!(["out/1", "out/2", "out/all"].map(|name| laptop.read(name)), ["edited", "2\n", "3\n"]);

    laptop.ok(&cluster, "run --return __pycache__/ -- touch __pycache__/named", &[]);
    assert!(laptop.path("__pycache__/named").exists());
    let said = err(&laptop.run(&cluster, "map --job next --after j --input lines --send out -- true", &[]));
    assert!(said.contains("files do not pass between jobs"), "{said}");
}

#[test]
fn a_job_is_disturbed_neither_by_its_results_nor_by_new_times() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("d/a", "a"), ("f", "1\n"), ("lines", "f\n")]));
    laptop.ok(&cluster, "map --input lines --send . --results results -- cat", &[]);
    assert_eq!(laptop.read("results/1.out"), "1\n");

    let map = "map --job j --input lines --send d --send {} -- cat";
    laptop.ok(&cluster, map, &[]);
    ["d/a", "f"].iter().for_each(|name| File::open(laptop.path(name)).unwrap().set_modified(UNIX_EPOCH).unwrap());
    assert_eq!(laptop.ok(&cluster, map, &[]), "1");
    laptop.write("f", "edited in place");
    let said = err(&laptop.run(&cluster, map, &[]));
    assert!(said.contains("other files") && said.contains("`tenure job attach j`"), "{said}");
}

#[test]
fn a_working_directory_is_removed_whatever_its_permissions() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("a", "")]));
    let script = "mkdir -p x/y; : > x/y/f; chmod 500 x/y; chmod 0 x; chmod 500 .; pwd";
    let directory = laptop.ok(&cluster, "run --send a -- sh -c", &[script]);
    cluster.until("the working directory is removed", || !Path::new(&directory).exists());
}

#[test]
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
fn an_upload_goes_to_another_node_if_the_first_one_is_full() {
    let (mut cluster, laptop) = (one_node(), Laptop::with(&[("data", "sent")]));
    let full = cluster.processes.add_worker(4).unwrap();
    cluster.ready();
    cluster.set_disk(full, 64 << 20, 0);
    let nodes = Vec::from_iter(cluster.processes.https().into_iter().rev()).join(",");
    assert_eq!(laptop.ok(&cluster, &format!("--node {nodes} run -n --send data -- cat data"), &[]), "sent");
}

#[test]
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
fn a_local_change_is_saved_before_a_returned_file_replaces_it() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("d/edited", "old"), ("d/plain", "old"), ("lines", "1\n")]));
    let script = "for f in edited plain created; do printf new > d/$f; done";
    laptop.ok(&cluster, "map --job j --detach --input lines --send d --return d -- sh -c", &[script]);
    laptop.write("d/edited", "mine");
    laptop.write("d/created", "mine too");
    laptop.date("d/created", UNIX_EPOCH);
    let said = err(&laptop.run(&cluster, "job attach j", &[]));
    assert!(said.contains("saved as `.tenure-replaced/1/d/created`, `.tenure-replaced/1/d/edited`"), "{said}");
    assert!(said.contains("replaced 1 local file: `d/plain`") && !said.contains("touched"), "{said}");
    let names = ["d/edited", ".tenure-replaced/1/d/edited", ".tenure-replaced/1/d/created"];
    assert_eq!(names.map(|name| laptop.read(name)), ["new", "mine", "mine too"]);
}

#[test]
fn an_edited_source_outside_the_directory_is_named_and_not_touched() {
    let (cluster, laptop, other) = (one_node(), Laptop::with(&[]), Laptop::with(&[("in", "old")]));
    symlink(other.path("in"), laptop.path("in")).unwrap();
    let absolute = other.path("in").display().to_string();
    for (source, edit) in [(absolute.as_str(), "edited"), ("in", "edited again")] {
        let task = laptop.ok(&cluster, "submit exec --return out --send", &[source, "--", "cp", "in", "out"]);
        other.write("in", edit);
        let edited = other.time_of("in");
        let said = err(&laptop.run(&cluster, "task wait --fetch", &[&task]));
        assert!(said.contains("cannot check or touch 1 sent path"), "{said}");
        assert_eq!(other.time_of("in"), edited);
    }
}

#[test]
fn a_line_runs_again_if_its_large_archive_or_saved_output_is_damaged() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("lines", "17000000\n")]));
    // A node checks the hash only of a file of at most 16 MiB.
    for (kind, flags, script, name) in [
        ("returned", " --return big", "head -c $0 /dev/zero > big", "big"),
        ("stdout", "", "head -c $0 /dev/zero", "results/1.out"),
    ] {
        let map = |mode: &str| {
            laptop.run(&cluster, &format!("map --job {kind} {mode} --input lines{flags} -- sh -c"), &[script])
        };
        assert!(map("--detach").status.success());
        let task = laptop.ok(&cluster, "job tasks -o name", &[kind]);
        assert_eq!(cluster.ended(&task).state, TaskState::Done);
        let stored = cluster.processes.data_directory(0).join(format!("outputs/{task}-1.{kind}"));
        File::options().write(true).open(stored).unwrap().write_all_at(b"damage", 1 << 20).unwrap();

        let attached = map("--results results");
        assert!(attached.status.success() && err(&attached).contains("line 1 runs again"), "{}", err(&attached));
        assert!(fs::read(laptop.path(name)).unwrap() == vec![0_u8; 17_000_000]);
    }
}

#[test]
fn a_link_that_would_have_changed_the_result_is_named() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("v", "old")]));
    symlink("v", laptop.path("current")).unwrap();
    let said = |script: &str| err(&laptop.run(&cluster, "run -n --send . --return . -- sh -c", &[script]));
    assert_eq!(said("cat current > out; rm current"), "");
    let split = said("echo new > v");
    assert!(split.contains("change to `v` did not reach `current`"), "{split}");
    let replaced = said("echo newer > current");
    assert!(replaced.contains("replaced 1 symbolic link, instead of writing to the target: `current`"), "{replaced}");
}

#[test]
fn a_retry_names_the_changes_of_an_earlier_run_that_it_leaves_in_place() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("f", "good"), ("s", "echo broken > f"), ("lines", "f\n")]));
    laptop.ok(&cluster, "map --job j --input lines --send s --send {} --return {} -- sh s", &[]);
    laptop.write("s", "true");
    laptop.ok(&cluster, "job retry j 1 --send s", &[]);
    let said = err(&laptop.run(&cluster, "job attach j", &[]));
    assert!(said.contains("the earlier run's version stays: `f`"), "{said}");
}

#[test]
fn an_older_job_loses_no_edit_that_a_newer_job_has_returned() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("f", "one"), ("lines", "f\n")]));
    let format = |job: &str| {
        let map = format!("map --job {job} --input lines --send f --return f -- sh -c");
        laptop.ok(&cluster, &map, &["printf . >> f"]);
    };
    format("detached --detach");
    format("attached");
    laptop.write("f", "two");
    format("newer");
    laptop.ok(&cluster, "job attach attached", &[]);
    assert_eq!(laptop.read("f"), "two.");
    laptop.ok(&cluster, "job attach detached", &[]);
    assert_eq!(["f", ".tenure-replaced/1/f"].map(|name| laptop.read(name)), ["one.", "two."]);

    format("renamed --detach");
    fs::rename(laptop.path("f"), laptop.path("g")).unwrap();
    let said = err(&laptop.run(&cluster, "job attach renamed", &[]));
    assert!(said.contains("did not have any more: `f`"), "{said}");
}

#[test]
fn each_run_of_a_schedule_is_newer_than_the_last_and_older_than_an_edit() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("source", "old"), ("ahead", ""), ("status", "")]));
    laptop.date("ahead", SystemTime::now() + Duration::from_secs(1800));
    let script = "echo $TENURE_ATTEMPT | tee status new > log-$TENURE_ATTEMPT";
    laptop.ok(&cluster, "schedule add s --every 24h --queue --send . --return . -- sh -c", &[script]);
    laptop.write("source", "edited");
    for _ in 0..2 {
        let before = laptop.time_of("source");
        laptop.await_later_time();
        let task = laptop.ok(&cluster, "schedule run s", &[]);
        let said = err(&laptop.run(&cluster, "task wait --fetch", &[&task]));
        assert!(said.contains("touched 1 path") && !said.contains(".tenure-replaced"), "{said}");
        let times = [before, laptop.time_of("status"), laptop.time_of("source")];
        assert!(times.is_sorted_by(|a, b| a < b), "{times:?}");
    }
}

#[test]
fn an_edit_of_a_result_is_newer_than_the_results_of_a_retry() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("src/f", "old"), ("lines", "src/f\nout\n")]));
    laptop.ok(&cluster, "map --job j --input lines --send src --return . -- sh -c", &["echo new > $0"]);
    let retry = || {
        laptop.await_later_time();
        laptop.ok(&cluster, "job retry j 2", &[]);
        laptop.ok(&cluster, "job attach j", &[]);
        laptop.time_of("out") < laptop.time_of("src/f")
    };
    assert!(!retry());
    laptop.write("src/f", "edited");
    assert!(retry());
}

#[test]
fn a_file_behind_a_linked_directory_is_saved_and_the_link_is_named() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("releases/1/f", "old")]));
    symlink("releases/1", laptop.path("current")).unwrap();
    let script = "mkdir releases/2; echo new > releases/2/f; rm -r current; ln -s releases/2 current";
    let said = err(&laptop.run(&cluster, "run -n --send . --return . -- sh -c", &[script]));
    assert!(said.contains("written through 1 symbolic link") && !said.contains("touched"), "{said}");
    assert_eq!(laptop.read(".tenure-replaced/1/current/f"), "old");
}

#[test]
fn a_new_result_of_another_command_is_a_changed_source() {
    let (cluster, laptop) = (one_node(), Laptop::with(&[("out/a", "")]));
    let submit = |words: &str| laptop.ok(&cluster, &format!("submit exec {words}"), &[]);
    let fetch = |tasks: &[&str]| laptop.ok(&cluster, "task wait --fetch", tasks);
    laptop.ok(&cluster, "schedule add s --every 24h --send . --return . -- touch nightly", &[]);
    let [apart, together] = ["apart", "together"].map(|name| submit(&format!("--send . --return . -- touch {name}")));
    let [b, c] = ["out/b", "out/c"].map(|name| submit(&format!("--send out --return out -- touch {name}")));

    fetch(&[&b]);
    fetch(&[&apart]);
    assert!(laptop.time_of("apart") < laptop.time_of("out/b"));
    fetch(&[&c, &together]);
    assert!(laptop.time_of("together") < laptop.time_of("out/c"));
    fetch(&[&laptop.ok(&cluster, "schedule run s", &[])]);
    assert!(laptop.time_of("nightly") < laptop.time_of("out/c"));
}

#[test]
fn a_directory_that_has_gained_or_lost_an_entry_is_newer_than_the_results() {
    let directories = ["added", "deep", "removed", "renamed", "edited", "filled"];
    let (cluster, laptop) = (one_node(), Laptop::with(&[]));
    directories.iter().for_each(|name| laptop.write(&format!("{name}/a"), ""));
    let task = laptop.ok(&cluster, "submit exec --send . --return . -- touch filled/result index", &[]);
    ["added/b", "deep/new/b", "edited/a"].iter().for_each(|name| laptop.write(name, "new"));
    fs::remove_file(laptop.path("removed/a")).unwrap();
    fs::rename(laptop.path("renamed/a"), laptop.path("renamed/z")).unwrap();
    laptop.ok(&cluster, "task wait --fetch", &[&task]);
    let are_newer = directories.map(|name| laptop.time_of(name) > laptop.time_of("index"));
    assert_eq!(are_newer, [true, true, true, true, false, false]);
}

#[test]
fn a_retry_recreates_the_returned_files_that_are_neither_here_nor_in_the_cluster() {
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
    assert_eq!(laptop.ok(&cluster, "job retry --missing j --results results", &[]), "j: 1 task will run again");
    laptop.ok(&cluster, "job attach j --results results", &[]);
    assert!(laptop.path("b").exists());
}
