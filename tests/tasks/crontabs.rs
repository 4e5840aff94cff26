//! Tests of imported crontabs, with real processes.

use std::assert_matches;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, command};

/// `tests/cron/record` has noted what Debian's cron does with the same file.
#[test]
#[ignore = "slow"]
fn each_job_has_the_folder_the_input_the_arguments_and_the_runs_that_cron_gives_it() {
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/cron");
    let user = User::new();
    fs::copy(recorded.join("probe"), user.home.join("probe")).expect("there is room");
    // Only the dates differ, so that no job starts automatically.
    let lines = fs::read(recorded.join("user.crontab")).expect("it is in the repository");
    let once_a_year = |line: &[u8]| match line.iter().rposition(|byte| *byte == b'*') {
        Some(last) => [b"@yearly", &line[last + 1..]].concat(),
        None => line.to_vec(),
    };
    user.write("crontab", lines.split_inclusive(|byte| *byte == b'\n').flat_map(once_a_year).collect::<Vec<_>>());
    user.import(&["crontab"]);
    for name in user.names() {
        let task = out(&ask(&user.cluster, &["schedule", "run", &name]));
        ask(&user.cluster, &["task", "wait", &task]);
    }
    let expected = fs::read_to_string(recorded.join("user.runs")).expect("it is in the repository");
    let runs = || -> Vec<String> {
        fs::read_to_string(user.home.join("runs")).unwrap_or_default().lines().map(str::to_owned).collect()
    };
    user.cluster.until("the programs in the background end", || runs().len() >= expected.lines().count());
    let mut runs = runs();
    runs.sort();
    assert_eq!(runs, expected.lines().collect::<Vec<_>>());
}

#[test]
fn a_second_import_repeats_no_job_and_removes_only_its_own() {
    let user = User::new();
    user.write("a", "# server A\r\nDB=shop\r\n@daily ./dump\r\nDB=billing\r\n@daily ./dump\r\n");
    user.write("b", "@daily ./report");
    user.import(&["a", "b"]);
    let all = user.names();
    assert_eq!(all.len(), 3, "{all:?}");

    user.write("a", "PATH=/bin\nDB=billing\n@daily ./dump\n");
    let foretold = out(&user.import(&["a", "--dry-run"]));
    assert!(foretold.contains("would replace dump-") && foretold.contains("would remove dump-"), "{foretold}");
    assert_eq!(user.names(), all);
    user.import(&["a"]);
    assert_eq!(user.names().iter().map(|name| &name[..4]).collect::<Vec<_>>(), ["dump", "repo"]);
}

#[test]
#[ignore = "slow"]
fn equal_lines_of_several_crontabs_keep_their_schedules() {
    let user = User::new();
    for file in ["a", "b"] {
        user.write(file, "@daily ./dump");
    }
    user.import(&["a", "b"]);
    user.import(&["b"]);
    assert_eq!(user.names().len(), 2);
    for flag in ["--name=web1", "--name=web2", "--needs=name=n1", "--needs=name=n2"] {
        user.import(&["a", flag]);
    }
    assert_eq!(user.names().len(), 4, "another name is another crontab, but other needs replace the schedule");
}

#[test]
#[ignore = "slow"]
fn a_crontab_without_a_name_is_refused_if_an_earlier_one_had_other_lines() {
    let user = User::new();
    let import = |text: &str, flags: &[&str]| {
        user.write("a", text);
        let mut import = command(&[&["schedule", "import", "-"], flags].concat(), &user.home);
        import.stdin(fs::File::open(user.home.join("a")).expect("it is there"));
        import.env("TENURE_NODES", user.cluster.processes.https().join(",")).output().expect("the binary is there")
    };
    assert!(import("@yearly ./dump", &[]).status.success());
    assert!(import("@yearly ./dump\n@yearly ./report", &[]).status.success());
    let refused = import("@yearly ./dump --all\n@yearly ./report", &[]);
    assert!(err(&refused).contains("had other lines: dump-") && user.names().len() == 2, "{}", err(&refused));
    assert!(import("@yearly ./clean", &["--name=other"]).status.success());
}

#[test]
#[ignore = "slow"]
fn a_job_runs_only_as_the_user_that_its_line_names() {
    let user = User::new();
    let own = nix::unistd::User::from_uid(nix::unistd::geteuid()).ok().flatten().expect("the user has a name").name;
    let other = if own == "nobody" { "root" } else { "nobody" };
    let home = user.home.display();
    user.write("a", format!("HOME={home}\n@yearly {own} touch own\n@yearly {other} touch other\n"));
    user.import(&["a", "--system"]);
    let run = |name: &String| user.cluster.ended(&out(&ask(&user.cluster, &["schedule", "run", name]))).message;
    let failures: Vec<_> = user.names().iter().filter_map(run).collect();
    assert_matches!(&failures[..], [why] if why.contains(&format!("the user `{other}`")));
    assert_eq!(["own", "other"].map(|file| user.home.join(file).exists()), [true, false]);
}

#[test]
#[ignore = "slow"]
fn a_program_with_the_name_of_a_user_is_not_taken_for_that_user() {
    let user = User::new();
    user.write("a", "@daily nobody /home");
    let refused = command(&["schedule", "import", "a"], &user.home).current_dir(&user.home).output();
    assert!(err(&refused.expect("the binary is there")).contains("--system=false"));
    assert!(out(&user.import(&["a", "--system=false"])).starts_with("nobody-"));
}

#[test]
#[ignore = "slow"]
fn a_folder_of_the_system_is_read_with_its_users() {
    let user = User::new();
    fs::create_dir(user.home.join("cron.d")).expect("there is room");
    user.write("cron.d/clean", "MAILTO=ops\n17 * * * *\tnobody\tclean\n");
    user.write("cron.d/clean.dpkg-old", "@daily root old\n");
    let notes = err(&user.import(&["cron.d"]));
    for words in
        ["clean, line 2: the job needs a node that runs as `nobody`", "no mail is sent to ops", "dpkg-old is left out"]
    {
        assert!(notes.contains(words), "{notes}");
    }
    assert_matches!(&user.names()[..], [name] if name.starts_with("clean-"));
    fs::remove_file(user.home.join("cron.d/clean")).expect("it is there");
    user.import(&["cron.d/"]);
    assert_eq!(user.names(), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn the_schedule_that_an_earlier_release_made_of_a_line_is_replaced() {
    let user = User::new();
    // Release 0.3.0 gives this name to the line below.
    ask(&user.cluster, &["schedule", "add", "backup-115583", "--cron", "@daily", "--", "true"]);
    ask(&user.cluster, &["schedule", "pause", "backup-115583"]);
    user.write("crontab", "@daily ./backup%all\n");
    let imported = out(&user.import(&["crontab"]));
    assert_matches!(&user.names()[..], [name] if imported == format!("{name}  paused"), "{imported}");
}

#[test]
#[ignore = "slow"]
fn a_second_import_names_the_flags_that_change() {
    let user = User::new();
    user.write("a", "@yearly ./dump");
    for limit in ["x", "y"] {
        assert!(ask(&user.cluster, &["limit", "set", limit, "--at-once=1"]).status.success());
    }
    let flags = "a --keep=3d --retries=2 --attempt-timeout=5m --priority=4 --limit=y --limit=x --one-per=db \
                 --tenant=shop --overlap=queue --missed=all";
    for _ in 0..2 {
        assert_eq!(err(&user.import(&flags.split(' ').collect::<Vec<_>>())), "");
    }
    let changes = "--overlap from queue to parallel, --missed from all to skip, --keep from 3d to 1h, \
                   --retries from 2 to 0, --attempt-timeout from 5m to none, --priority from 4 to 0, \
                   --limit from x,y to none, --one-per from db to none, --tenant from shop to none";
    let name = user.names().remove(0);
    assert_eq!(err(&user.import(&["a", "--dry-run"])).trim(), format!("{name} would change {changes}"));
    assert_eq!(err(&user.import(&["a"])).trim(), format!("{name} changes {changes}"));
    assert_eq!(err(&user.import(&["a"])), "");
    let notes = err(&user.import(&["a", "--needs=disk=ssd"]));
    assert!(notes.contains("--needs from none to disk=ssd") && user.names().len() == 1, "{notes}");
}

#[test]
#[ignore = "slow"]
fn a_job_that_a_percent_sign_cuts_gets_a_warning_and_is_listed_as_failed() {
    let user = User::new();
    user.write("a", "MAILTO=ops\n@yearly echo $(date +%F)\n@yearly true $(date +\\%F)\n");
    let notes = err(&user.import(&["a"]));
    assert_eq!(["no mail", "ends at `%`", "line 2"].map(|words| notes.matches(words).count()), [1; 3], "{notes}");
    let name = user.names().remove(0);
    let task = out(&ask(&user.cluster, &["schedule", "run", &name]));
    ask(&user.cluster, &["task", "wait", &task]);
    for args in [&["schedule", "ls"][..], &["schedule", "get", &name]] {
        let shown = out(&ask(&user.cluster, args));
        assert!(shown.contains(&format!("{task} failed")) && shown.contains("/bin/sh -c 'echo $(date +'"), "{shown}");
    }
}

/// A user with a home directory, and a cluster.
struct User {
    cluster: TestCluster,
    home: PathBuf,
}

impl User {
    fn new() -> Self {
        let cluster = TestCluster::of_any_size();
        let home = cluster.processes.folder().join("home");
        let home = fs::create_dir(&home).and_then(|()| home.canonicalize()).expect("there is room");
        Self { cluster, home }
    }

    fn write(&self, file: &str, text: impl AsRef<[u8]>) {
        fs::write(self.home.join(file), text).expect("there is room");
    }

    fn import(&self, words: &[&str]) -> Output {
        let mut import = command(&[&["schedule", "import", "--tz", "UTC"], words].concat(), &self.home);
        import.current_dir(&self.home).env("HOME", &self.home);
        let imported = import.env("TENURE_NODES", self.cluster.processes.https().join(",")).output();
        let imported = imported.expect("the binary is there");
        assert!(imported.status.success(), "{}", err(&imported));
        imported
    }

    fn names(&self) -> Vec<String> {
        out(&ask(&self.cluster, &["schedule", "ls", "-o", "name"])).lines().map(str::to_owned).collect()
    }
}
