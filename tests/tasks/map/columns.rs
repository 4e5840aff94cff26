//! A test of `tenure map` with a table as its input.

use crate::command_line::{ask, err, out};
use crate::support::{TestCluster, tenure};

#[test]
#[ignore = "slow"]
fn the_rows_of_a_spreadsheet_become_commands_or_inputs_unless_one_is_malformed() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("photos.csv");
    let table = "\u{feff}file;title\r\nraw/a b.tif;\"two\nlines\"\r\n\r\nc.tif;$HOME\r\n;\r\n";
    std::fs::write(&file, table).expect("the folder is writable");
    let map = ["map", "--csv", "--header", "--input", file.to_str().expect("it is text")];
    let command = ["--", "echo", "{file/.}", "{2}"];

    let dry = tenure(&[&map[..], &["--dry-run"], &command].concat(), folder.path());
    assert_eq!(out(&dry), "echo 'a b' $'two\\nlines'\necho c '$HOME'");

    let cluster = TestCluster::of_any_size();
    let commands = ask(&cluster, &[&map[..], &command].concat());
    assert_eq!(out(&commands), "a b two\nlines\nc $HOME");
    let inputs = ask(&cluster, &[&map[..], &["--kind", "tenure.echo"]].concat());
    assert_eq!(out(&inputs).lines().nth(1), Some(r#"{"file":"c.tif","title":"$HOME"}"#));
    for run in [dry, commands, inputs] {
        assert!(run.status.success(), "{}", err(&run));
    }

    let misspelt = ask(&cluster, &[&map[..], &["--", "echo", "{flie}"]].concat());
    assert!(misspelt.status.code() == Some(2) && err(&misspelt).contains("`file`, `title`"), "{}", err(&misspelt));

    std::fs::write(&file, format!("{table}b.tif;\"a\" b\r\n")).expect("the folder is writable");
    let malformed = ask(&cluster, &[&map[..], &command].concat());
    assert_eq!((malformed.status.code(), out(&malformed).as_str()), (Some(2), ""));
    assert!(err(&malformed).contains("line 7:"), "{}", err(&malformed));
}
