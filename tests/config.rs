//! Tests of the configuration file and of `tenure config`.

use serde_json::Value;

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, command};

#[test]
fn every_setting_is_shown_with_its_source() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("tenure.toml");
    std::fs::write(&path, "cluster = 'photos'\ndrain = '1s'\nslots = 3\ndata = 'data'\n").expect("the folder is there");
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

    std::fs::write(&path, "drian = '1s'").expect("the folder is there");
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
    std::fs::write(&path, "cluster = 'other'\nadvertise-http = '127.0.0.2:80'\n").expect("the folder is there");
    let cluster = TestCluster::with(|settings| {
        settings.nodes = 1;
        settings.flags = vec!["--config".into(), path.display().to_string()];
    });
    assert_eq!(cluster.answer(0).cluster, "test");
    let members = out(&ask(&cluster, &["members", "-o", "json"]));
    assert!(members.contains("127.0.0.2:80"), "{members}");
}

#[test]
fn an_address_that_cannot_work_is_refused_before_anything_is_written() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let data = folder.path().join("data");
    for (address, hint) in [("nonsense", "HOST:PORT"), ("0.0.0.0:0", "add that address with --advertise")] {
        let flags = ["node", "--insecure", "--http=127.0.0.1:0", "--listen", address, "--data"];
        let refused = command(&flags, folder.path()).arg(&data).output().expect("the binary is there");
        assert_eq!(refused.status.code(), Some(2));
        assert!(err(&refused).contains(hint) && !data.exists(), "{}", err(&refused));
    }
}
