//! A property of `--send` and `--return`: after any edits, make does the same in the cluster as on this machine.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::sending::{Laptop, one_node};
use crate::command_line::{err, out};
use crate::support::{TestCluster, skipped};

/// Two copies of a project, which get the same edits.
struct Twins {
    /// The copy that is built by a local make.
    local: Laptop,
    /// The copy that is built in the cluster.
    sent: Laptop,
    /// The directory of the targets.
    targets: &'static str,
    random: StdRng,
}

#[test]
#[ignore = "slow"]
fn make_builds_the_same_files_in_the_cluster_as_locally() {
    if Command::new("make").arg("--version").output().is_err() {
        return skipped("this test needs `make`");
    }
    let cluster = one_node();
    for seed in 0..4 {
        let mut twins = Twins::new(seed);
        for round in 0..8 {
            let (printed, local) = match twins.random.random_range(0..3) {
                0 => (twins.run(&cluster, false), twins.make_locally()),
                1 => (twins.run(&cluster, true), twins.make_locally()),
                _ => (twins.retry(&cluster, &format!("j{seed}-{round}")), twins.make_locally()),
            };
            assert_eq!(printed, local, "the built targets of seed {seed}, round {round}");
            assert_eq!(files_of(&twins.sent.path("")), files_of(&twins.local.path("")), "seed {seed}, round {round}");
        }
    }
}

impl Twins {
    fn new(seed: u64) -> Self {
        // The targets sort before or after their sources, and are either new or have the times of their sources.
        let (targets, copy) = (["build", "target"][seed as usize % 2], ["cp", "cp -p"][seed as usize / 2 % 2]);
        let makefile = format!(
            "SOURCES := $(sort $(shell find src -type f ! -name ready))\n\
             report: $(SOURCES:src/%={targets}/%) settings\n\techo $@; cat $^ > $@\n\
             {targets}/%: src/%\n\techo $@; mkdir -p $(@D); rm -f $@; {copy} $< $@\n"
        );
        let first = format!("{targets}/.keep");
        let files = [("Makefile", &*makefile), ("settings", "0"), ("src/main", "main"), (&*first, "")];
        Self { local: Laptop::with(&files), sent: Laptop::with(&files), targets, random: StdRng::seed_from_u64(seed) }
    }

    /// Builds the local copy, and returns the targets that make has built.
    fn make_locally(&self) -> String {
        let made = Command::new("make").arg("-s").current_dir(self.local.path("")).output().unwrap();
        assert!(made.status.success(), "{}", err(&made));
        out(&made).trim_end().to_owned()
    }

    /// Edits the project, and builds it with `tenure run`, either as `.` or with a flag for each of its parts.
    fn run(&mut self, cluster: &TestCluster, is_in_parts: bool) -> String {
        self.edit(ANY_EDITS);
        let targets = self.targets;
        let report = if self.sent.path("report").exists() { " --send report" } else { "" };
        let parts = format!(
            "--send Makefile --send settings --send src --send {targets}{report} --return {targets} --return report"
        );
        let flags = if is_in_parts { &parts } else { "--send . --return ." };
        self.sent.ok(cluster, &format!("run -n {flags} -- make -s"), &[])
    }

    /// Submits a job that fails, edits the project, and builds it with a retry.
    fn retry(&mut self, cluster: &TestCluster, job: &str) -> String {
        let (lines, is_whole) = (Laptop::with(&[("lines", "1\n")]), self.random.random());
        let map = format!("map --job {job} --retries 0 --send . --return . --input");
        let rest = [lines.path("lines").display().to_string(), "--".into(), "sh".into(), "-c".into()];
        let rest = Vec::from_iter(rest.iter().map(String::as_str).chain(["test -e src/ready && make -s"]));
        assert_eq!(self.sent.run(cluster, &map, &rest).status.code(), Some(1));
        self.edit(if is_whole { ANY_EDITS } else { SOURCE_EDITS });
        self.sent.write("src/ready", "");
        self.sent.ok(cluster, &format!("job retry {job} --send"), &[if is_whole { "." } else { "src" }]);
        fs::remove_file(self.sent.path("src/ready")).unwrap();
        self.sent.ok(cluster, "job attach", &[job])
    }

    /// Changes up to four files in both copies, with edits of the first `kinds` kinds.
    fn edit(&mut self, kinds: u32) {
        self.local.await_later_time();
        for _ in 0..self.random.random_range(0..5) {
            let name = ["a", "z", "lib/m", "lib/deep/ü", "lib/deep/z"][self.random.random_range(0..5)];
            let (source, text) = (format!("src/{name}"), self.random.random_range(0..10).to_string());
            let choice = self.random.random_range(0..kinds);
            for copy in [&self.local, &self.sent] {
                let path = copy.path(&source);
                match choice {
                    0 | 1 => copy.write(&source, &text),
                    2 => copy.write(&source, &format!("#!{text}")),
                    3 if path.exists() => fs::remove_file(path).unwrap(),
                    4 if path.exists() => fs::set_permissions(path, Permissions::from_mode(0o750)).unwrap(),
                    5 => {
                        copy.write(&source, &text);
                        let long_ago = SystemTime::UNIX_EPOCH + Duration::from_secs(1_300_000_000);
                        File::open(path).unwrap().set_modified(long_ago).unwrap();
                    }
                    6 => copy.write("settings", &text),
                    7 => drop(fs::remove_file(copy.path(&format!("{}/{name}", self.targets)))),
                    8 => drop(fs::remove_file(copy.path("report"))),
                    _ => {}
                }
            }
        }
        self.local.await_later_time();
    }
}

/// Returns the content of each file below a directory, and true if the file is executable.
fn files_of(root: &Path) -> BTreeMap<PathBuf, (String, bool)> {
    let (mut files, mut directories) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(directory) = directories.pop() {
        for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                directories.push(path);
            } else {
                let is_executable = path.metadata().unwrap().permissions().mode() & 0o100 != 0;
                let content = fs::read_to_string(&path).unwrap();
                files.insert(path.strip_prefix(root).unwrap().to_owned(), (content, is_executable));
            }
        }
    }
    files
}

const SOURCE_EDITS: u32 = 6;

const ANY_EDITS: u32 = 9;
