//! Tests of the configuration file and of `tenure config`.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

use crate::command_line::{ask, err, out};
use crate::support::{Running, TestCluster, Turn, command};

#[test]
fn every_setting_is_shown_with_its_source() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("tenure.toml");
    fs::write(&path, "cluster = 'photos'\ndrain = '1s'\nslots = 3\ndata = 'data'\n").expect("the folder is there");
    let show = |args: &[&str]| {
        let mut command = command(&[&["config", "show"], args].concat(), folder.path());
        command.env("TENURE_CONFIG", &path).env("TENURE_CLUSTER", "films\n").env("TENURE_SLOTS", "");
        command.output().expect("the binary is there")
    };
    let shown: Value = serde_json::from_slice(&show(&["--drain=9s", "-o", "json"]).stdout).expect("one document");
    let rows = shown["settings"].as_array().expect("a list");
    let row = |key: &str| {
        let row = rows.iter().find(|row| row["key"] == key).expect("every flag has a key");
        (row["value"].as_str().unwrap_or_default(), row["source"].as_str().unwrap_or_default())
    };
    assert_eq!(row("drain"), ("9s", "flag"));
    assert_eq!(row("cluster"), ("films", "environment"));
    assert_eq!(row("slots"), ("3", "file"), "an empty variable is not set");
    assert_eq!(row("data"), (folder.path().join("data").to_str().expect("a plain path"), "file"));
    assert_eq!(row("profile"), ("lan", "default"));
    let table = out(&show(&[]));
    assert!(table.contains(&format!("{}:2", path.display())) && table.contains("TENURE_CLUSTER"), "{table}");

    fs::write(&path, "drian = '1s'").expect("the folder is there");
    let refused = show(&[]);
    assert_eq!(refused.status.code(), Some(2));
    for part in ["tenure.toml:1:1: there is no key `drian`", "did you mean `drain`?"] {
        assert!(err(&refused).contains(part), "{part} is not in {}", err(&refused));
    }
}

/// Files for containers set variables without a value, for example `TENURE_SLOTS=${SLOTS}`.
#[test]
fn an_empty_variable_is_not_set() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut command = command(&["config", "show", "-o", "json"], folder.path());
    for name in ["CLUSTER", "DATA", "ADVERTISE", "SLOTS", "INSECURE", "DRAIN", "CONFIG"] {
        command.env(format!("TENURE_{name}"), "");
    }
    let shown = command.output().expect("the binary is there");
    assert!(shown.status.success(), "{}", err(&shown));
    let shown: Value = serde_json::from_slice(&shown.stdout).expect("one document");
    let rows = shown["settings"].as_array().expect("a list");
    for (key, value) in [("cluster", "tenure".into()), ("data", "tenure-data".into()), ("slots", Value::Null)] {
        let row = rows.iter().find(|row| row["key"] == key).expect("every flag has a key");
        assert_eq!((&row["value"], &row["source"]), (&value, &"default".into()));
    }
}

#[test]
fn a_node_starts_with_the_settings_of_its_file() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("tenure.toml");
    // The flags of the test replace the first value, but not the second.
    fs::write(&path, "cluster = 'other'\nadvertise-http = '127.0.0.2:80'\n").expect("the folder is there");
    let cluster = TestCluster::with(|settings| {
        settings.nodes = 1;
        settings.flags = vec!["--config".into(), path.display().to_string()];
    });
    assert_eq!(cluster.answer(0).cluster, "test");
    let members = out(&ask(&cluster, &["members", "-o", "json"]));
    assert!(members.contains("127.0.0.2:80"), "{members}");
}

#[test]
#[ignore = "slow"]
fn an_address_that_cannot_work_is_refused_before_anything_is_written() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let data = folder.path().join("data");
    for (address, hint) in [("nonsense", "HOST:PORT"), ("0.0.0.0:0", "set --advertise to the address")] {
        let flags = ["node", "--insecure", "--http=127.0.0.1:0", "--listen", address, "--data"];
        let refused = command(&flags, folder.path()).arg(&data).output().expect("the binary is there");
        assert_eq!(refused.status.code(), Some(2));
        assert!(err(&refused).contains(hint) && !data.exists(), "{}", err(&refused));
    }
}

#[test]
#[ignore = "slow"]
fn the_doctor_and_config_show_refuse_what_the_node_refuses() {
    let _turn = Turn::take();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let folder = folder.path();
    assert!(run(folder, &["secret", "new", "secret"], &[]).status.success());
    fs::create_dir(folder.join("films")).expect("the folder is there");
    fs::write(folder.join("films/cluster"), "films\n").expect("the folder is there");
    fs::write(folder.join("text"), "hello").expect("the folder is there");
    let long = "x".repeat(300);
    let join: Vec<String> = (1..=65).map(|port| format!("127.0.0.1:{port}")).collect();
    let labels: Vec<String> = (0..64).map(|number| format!("{number}=a")).collect();
    let gateway = "zookeeper = '127.0.0.1:0'";
    let refusals = [
        ("cluster = ''", "a cluster's name must have 1 to"),
        ("ephemeral = true; data = 'kept'", "exclude each other"),
        ("resource = ['a=1', 'a=2']", "the resource `a` has two amounts"),
        ("https = true", "HTTPS needs a certificate"),
        ("listen = '0.0.0.0:0'", "not a loopback address"),
        ("listen = '0.0.0.0:0'; insecure = true", "other nodes cannot connect"),
        ("listen = '192.0.2.1:7400'; insecure = true", "192.0.2.1:7400"),
        ("advertise = '192.0.2.1:7400'", "not a loopback address"),
        ("http = '0.0.0.0:7'", "0.0.0.0:7 can be reached from outside"),
        ("http = '127.0.0.1:7'; listen = '127.0.0.1:7'", "the same port"),
        ("join = '0.0.0.0:7'", "not a loopback address"),
        ("join = '127.0.0.1:0'", "of the join list cannot be used"),
        ("join = '127.0.0.1:7,127.0.0.1:7'; listen = '127.0.0.1:7'", "one node twice"),
        (&format!("join = {join:?}"), "65 addresses"),
        ("secret = 'missing'", "missing"),
        ("secret = 'secret'; join-token = 'text'", "and a join token"),
        ("join-token = 'text'", "no join token in text"),
        ("tls-cert = 'text'", "needs --tls-key"),
        ("tls-cert = 'text'; tls-key = 'text'; tls-ca = 'text'", "certificates also needs a secret"),
        (&format!("label = 'name={long}'"), "is longer than"),
        (&format!("label = 'zone={long}'"), "has 300 bytes"),
        (&format!("label = {labels:?}"), "64 labels"),
        ("data = 'text/data'", "Not a directory"),
        ("data = 'films'", "belongs to the cluster named `films`"),
        ("audit-log = 'missing/audit'", "cannot write the audit log"),
        ("http-socket = 'missing/socket'", "cannot create the socket"),
        ("http-socket = 'one'\naudit-log = './one'", "both name"),
        ("http-socket = 'text'", "the path is in use"),
        (&format!("http-socket = '{long}'"), "cannot create the socket"),
        ("zookeeper = '0.0.0.0:7'", "every client that reaches 0.0.0.0:7"),
        (&format!("{gateway}; zookeeper-allow = 'all'"), "`all`"),
        (&format!("{gateway}; zookeeper-min-session = '1m'"), "session timeouts"),
        (&format!("{gateway}; zookeeper-max-reply = 1"), "a limit of 1 bytes"),
    ];
    for (settings, why) in refusals {
        let mut lines: Vec<String> = settings.split("; ").map(str::to_owned).collect();
        for key in ["listen", "http"].into_iter().filter(|key| !settings.contains(&format!("{key} ="))) {
            lines.push(format!("{key} = '127.0.0.1:0'"));
        }
        fs::write(folder.join("tenure.toml"), lines.join("\n")).expect("the folder is there");
        let log = File::create(folder.join("log")).expect("the folder is there");
        let node = in_folder(folder, &["node", "--config=tenure.toml"]).stderr(log).spawn();
        assert_ne!(Running(node.expect("the binary is there")).code(), Some(0), "{settings}");
        let log = fs::read_to_string(folder.join("log")).expect("the folder is there");
        assert!(log.lines().any(|line| line.starts_with("error:") && line.contains(why)), "{settings}: {log}");

        let shown = run(folder, &["config", "show", "--config=tenure.toml"], &[]);
        assert!(!shown.status.success() && err(&shown).contains(why), "{settings}: {}", err(&shown));

        let doctor = run(folder, &["doctor", "-o", "json", "--config=tenure.toml", "--node=unix:nobody"], &[]);
        let report: Value = serde_json::from_slice(&doctor.stdout).expect("one document");
        let is_it = |finding: &Value| finding["level"] == "fault" && finding["value"].to_string().contains(why);
        assert!(report["findings"].as_array().expect("a list").iter().any(is_it), "{settings}: {report:#}");
        // Some nodes have written their directory before they stopped.
        let _ = fs::remove_dir_all(folder.join("tenure-data"));
    }
}

#[test]
#[ignore = "slow"]
fn ephemeral_excludes_a_data_directory_unless_the_flag_overrides_the_variable() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (file, variable, flag) = (0, 1, 2);
    for (ephemeral, data) in
        [file, variable, flag].into_iter().flat_map(|one| [(one, file), (one, variable), (one, flag)])
    {
        let given = |source, both: [&'static str; 2]| {
            [ephemeral, data].into_iter().zip(both).filter(move |(of, _)| *of == source).map(|(_, text)| text)
        };
        let text: String = given(file, ["ephemeral = true\n", "data = 'kept'\n"]).collect();
        fs::write(folder.path().join("tenure.toml"), text).expect("the folder is there");
        let variables: Vec<&str> = given(variable, ["TENURE_EPHEMERAL=yes\r", "TENURE_DATA=kept"]).collect();
        let mut args = vec!["config", "show", "-o", "json", "--config=tenure.toml"];
        args.extend(given(flag, ["--ephemeral", "--data=kept"]));
        let shown = run(folder.path(), &args, &variables);
        if (ephemeral, data) == (flag, variable) {
            assert!(shown.status.success() && value(&shown, "data").is_null(), "{}", err(&shown));
        } else {
            assert!(shown.status.code() == Some(2) && err(&shown).contains("exclude each other"), "{}", err(&shown));
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_tilde_is_the_home_folder_unless_a_folder_of_that_name_has_the_data() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let folder = folder.path();
    fs::write(folder.join("tenure.toml"), "data = '~/kept'").expect("the folder is there");
    let ways = [(&["--config=tenure.toml"][..], &[][..]), (&["--data=~/kept"], &[]), (&[], &["TENURE_DATA=~/kept"])];
    let show = |(flags, variables): (&[&str], &[&str])| {
        run(folder, &[&["config", "show", "-o", "json"], flags].concat(), variables)
    };
    for way in ways {
        assert_eq!(value(&show(way), "data").as_str(), folder.join("home/kept").to_str(), "{way:?}");
    }
    fs::create_dir_all(folder.join("~/kept")).expect("the folder is there");
    for refused in ways.map(show) {
        assert!(refused.status.code() == Some(2) && err(&refused).contains("exists, too"), "{}", err(&refused));
    }
}

#[test]
#[ignore = "slow"]
fn a_setting_that_does_not_do_what_it_seems_to_is_named() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    for (flags, variables, code, said) in [
        (&["--zookeeper-allow=10.0.0.0/8"][..], &[][..], 2, "--zookeeper-allow has no effect without --zookeeper"),
        (&["--zookeeper=127.0.0.1:0", "--zookeeper-max-session=40000"], &[], 0, "means 40000 seconds"),
        (&[], &["TENURE_TASK_LOG=64"], 0, "TENURE_TASK_LOG has no unit, so it means 64 bytes"),
        (&["--label=zone=a,zone=b"], &[], 2, "`zone=a` has no effect"),
        (&["--label=zone = a"], &[], 0, "write zone=a"),
        (&["--node=127.0.0.1:7400"], &[], 2, "to name the other nodes, use --join"),
        (&[], &["TENURE_SECRET=photos.secret"], 2, "TENURE_SECRET_FILE"),
        (&["--result-retention=90d"], &[], 2, "raise --history"),
        (&[], &["TENURE_NODES=127.0.0.1:7", "TENURE_ZOOKEEPER_AUTH=a:b", "TENURE_ZOOKEEPER_REQUIRE_SASL=false"], 0, ""),
        (&[], &["TENURE_TLS_CA=ca.pem\r"], 2, "TENURE_TLS_CA needs --tls-cert"),
        (&[], &["TENURE_LOG=warning"], 2, "`warning` is none of the levels"),
    ] {
        let shown = run(folder.path(), &[&["config", "show"], flags].concat(), variables);
        assert!(shown.status.code() == Some(code) && err(&shown).contains(said), "{said}: {}", err(&shown));
    }
    let plain = run(folder.path(), &["config", "show", "--http-socket=tenure-data/http"], &["TENURE_LOG=WARN, actors"]);
    assert!(plain.status.success() && !err(&plain).contains("warning"), "{}", err(&plain));
}

/// Returns a command that runs in a directory, with its home in that directory and without a secret.
fn in_folder(folder: &Path, args: &[&str]) -> Command {
    let mut command = command(args, folder);
    command.current_dir(folder).env("HOME", folder.join("home")).env_remove("TENURE_SECRET_FILE");
    command
}

/// Runs such a command. Each variable is `NAME=VALUE`.
fn run(folder: &Path, args: &[&str], variables: &[&str]) -> Output {
    let variables = variables.iter().filter_map(|variable| variable.split_once('='));
    in_folder(folder, args).envs(variables).output().expect("the binary is there")
}

/// Returns the value of a key in the JSON document of `config show`.
fn value(shown: &Output, key: &str) -> Value {
    let shown: Value = serde_json::from_slice(&shown.stdout).expect("one document");
    let row = shown["settings"].as_array().expect("a list").iter().find(|row| row["key"] == key);
    row.expect("every flag has a key")["value"].clone()
}
