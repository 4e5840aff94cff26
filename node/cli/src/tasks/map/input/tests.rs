//! Tests from the flags and the bytes of a file to the commands.

use std::ffi::OsString;
use std::io::Cursor;
use std::os::unix::ffi::OsStringExt as _;

use clap::{Args as _, Command, FromArgMatches as _};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use sdk::handler::word::Word;

use super::table::TableDialect;
use super::*;
use crate::shell::output::{Color, Format};

fn args(flags: &str) -> Result<InputArgs, clap::Error> {
    let command = InputArgs::augment_args(Command::new("map").no_binary_name(true));
    InputArgs::from_arg_matches(&command.try_get_matches_from(flags.split(' '))?)
}

fn input(flags: &str, file: &[u8]) -> Input {
    let output = Output::new(Format::Table, Color::Never, true, true);
    Input { source: Box::new(Cursor::new(file.to_vec())), ..Input::open(args(flags).unwrap(), &output).unwrap() }
}

/// Returns the number of each item with its command, payload or refusal, and then the error.
fn read(flags: &str, file: &[u8]) -> Vec<String> {
    let mut items = input(flags, file).read();
    let shown = |item: Result<InputItem, Diagnostic>| match item {
        Ok(InputItem { number, refusal: Some(why), .. }) => format!("{number} {}", why.split(';').next().unwrap()),
        Ok(item) if flags.contains("--kind") => format!("{} {}", item.number, String::from_utf8_lossy(&item.payload)),
        Ok(item) => format!("{} {}", item.number, dry_run::command(&item.payload, None)),
        Err(error) => error.message,
    };
    std::iter::from_fn(|| items.blocking_recv()).map(shown).collect()
}

fn rows(file: &[u8], separator: Option<u8>) -> Result<Vec<InputRow>, Diagnostic> {
    let mut table = InputTable::open(file, TableDialect { separator, ..TableDialect::default() })?;
    std::iter::from_fn(|| table.next_row().transpose()).collect()
}

fn random_text(random: &mut StdRng, parts: &[&str], most: usize) -> String {
    (0..random.random_range(0..=most)).map(|_| *parts.choose(random).unwrap()).collect()
}

#[test]
fn a_table_is_the_same_however_it_was_saved() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..150 {
        let separator = *[",", ";", "\t"].choose(&mut random).unwrap();
        let ending = *["\n", "\r\n", "\r"].choose(&mut random).unwrap();
        let mut file = if random.random_bool(0.3) { format!("sep={separator}{ending}") } else { String::new() };
        let mut expected = Vec::new();
        for _ in 0..3 {
            file += &random_text(&mut random, &[ending, format!("{separator}{ending}").as_str()], 2);
            let parts = ["a", " ", "\"", ",", ";", "\t", "\n", "\r\n", "\u{d0a}"];
            let cells = ["", "x", ""].map(|end| random_text(&mut random, &parts, 3) + end);
            let number = file.replace("\r\n", "\n").split(['\r', '\n']).count() as u64;
            expected.push((number, cells.clone().map(String::into_bytes).to_vec(), None::<String>));
            let written = cells.map(|cell| {
                let has_quotes = cell.contains(['"', ',', ';', '\t', '\n']) || random.random_bool(0.2);
                if has_quotes { format!("\"{}\"", cell.replace('"', "\"\"")) } else { cell }
            });
            file += &(written.join(separator) + ending);
        }
        let marked = format!("\u{feff}{file}{separator}{ending}");
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [file.trim_end_matches(ending).as_bytes(), marked.as_bytes(), wide.as_slice()] {
            let found =
                rows(bytes, None).unwrap().into_iter().map(|row| (row.line.number, row.cells, row.line.refusal));
            assert_eq!(found.collect::<Vec<_>>(), expected, "{file:?}");
        }
    }
}

#[test]
fn joined_files_give_the_rows_of_each() {
    let mut random = StdRng::seed_from_u64(3);
    for _ in 0..100 {
        let (flags, header) =
            *[("--csv -- a", ""), ("--csv --header -- a", "\"name\";sum\r\n")].choose(&mut random).unwrap();
        let commands = |file: &[u8]| -> Vec<String> {
            read(flags, file).iter().map(|item| item.split_once(' ').unwrap().1.to_owned()).collect()
        };
        let declaration = random_text(&mut random, &["sep=;\n"], 1);
        let rows = ["\"Jones; Bo\";20\r\n", "x;\n", "\n", "\"a\n\u{feff}b\";1\n"];
        let files = [(); 3].map(|()| {
            random_text(&mut random, &["\u{feff}"], 1) + &declaration + header + &random_text(&mut random, &rows, 2)
        });
        let expected: Vec<_> = files.iter().flat_map(|file| commands(file.as_bytes())).collect();
        let wide: Vec<u8> = format!("\u{feff}{}", files.concat()).encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(commands(files.concat().as_bytes()), expected, "{files:?}");
        assert_eq!(commands(&wide), expected, "{files:?}");
    }
    assert_eq!(read("-- echo", "a\n\u{feff}b\n".as_bytes()), ["1 echo a", "2 echo b"]);
    assert_eq!(
        read("--csv --encoding latin-1 -- echo", b"\xe9\n\xef\xbb\xbf\xc3\xa9\n\xe9"),
        ["1 echo é", "2 echo é", "3 echo é"]
    );
}

#[test]
fn a_joined_file_with_other_columns_ends_the_input() {
    for (file, why) in [
        ("id,from,to\nfrom,to\n1,2", "it is a header that differs from the first"),
        ("from,to\nfrom;to\n1;2", "it is a header that differs from the first"),
        ("from,to\nto,from\n1,2", "it is a header that differs from the first"),
        ("from,to\n\u{feff}from,via\n1,2", "it is a header that differs from the first"),
        ("from,to\n\u{feff}sep=;\n1;2", "it declares another separator"),
    ] {
        assert_eq!(read("--csv --header -- echo", file.as_bytes()), [format!("cannot read line 2: {why}")]);
    }
}

#[test]
fn a_row_that_may_be_data_runs_with_a_warning() {
    for (file, expected) in [
        ("word\nword", Some(JoinedFileSign::PossibleHeader)),
        ("0,1\n0,1", Some(JoinedFileSign::PossibleHeader)),
        ("from,to\nfrom,via", Some(JoinedFileSign::PossibleHeader)),
        ("x,y\ny,x", None),
        ("from,to\n\u{feff}1,2", None),
        ("from,to\n1,2\n\u{feff}1;2", Some(JoinedFileSign::OtherWidth)),
        ("word\na\u{feff}b", Some(JoinedFileSign::WithinRow)),
    ] {
        let mut table = InputTable::open(file.as_bytes(), TableDialect::default()).unwrap();
        table.read_header().unwrap();
        let (mut joins, mut found) = (JoinedFileDetector::new(&table.header), None);
        while let Some(row) = table.next_row().unwrap() {
            found = joins.find(&row, table.is_at_new_file()).unwrap();
        }
        assert_eq!(found, expected, "{file:?}");
    }
}

#[test]
fn no_text_of_any_file_is_lost_without_an_error() {
    let mut random = StdRng::seed_from_u64(2);
    for _ in 0..500 {
        let file = random_text(&mut random, &["a", "a", " ", "\"", "\"", ",", "\n", "\r"], 10);
        let Ok(rows) = rows(file.as_bytes(), Some(b',')) else { continue };
        let letters = rows.iter().flat_map(|row| row.cells.concat()).filter(|byte| *byte == b'a');
        assert_eq!(letters.count(), file.matches('a').count(), "{file:?}");
        for row in rows.iter().filter(|row| row.line.refusal.is_none()) {
            let mut spellings = vec![String::new()];
            for cell in row.cells.iter().map(|cell| String::from_utf8_lossy(cell)) {
                let both = |text| [format!("{text},{cell}"), format!("{text},\"{}\"", cell.replace('"', "\"\""))];
                spellings = spellings.into_iter().flat_map(both).collect();
            }
            assert!(spellings.iter().any(|text| text.as_bytes()[1..] == row.line.text[..]), "{file:?}");
        }
    }
}

#[test]
fn a_malformed_row_is_refused_with_its_line_and_the_others_follow() {
    let file = b"a,b\r\n\r\n\"a\" b,c\r\na, \"b\"\r\n1,2,3\r\n1\r\n1,5\" disk,,\r\n\x1a";
    let expected = [
        "3 cell 1 has text outside its quotes",
        "4 cell 2 has text outside its quotes",
        "5 it has 3 cells, but the header has 2",
        "6 it has 1 cell, but the command uses column 2",
        "7 echo '5\" disk'",
    ];
    assert_eq!(read("--csv --header -- echo {b}", file), expected);
}

#[test]
fn blanks_around_cells_are_found_and_removed_on_request() {
    let file = b" a , b c,\t\" d, \"\" \" \r\n\"x \n y\" , 5\" disk , \n";
    let expected = [r#"1 ["a","b c"," d, \" "]"#, r#"2 ["x \n y","5\" disk",""]"#];
    assert_eq!(read("--kind k --colsep , --csv --trim", file), expected);
    assert_eq!(read("--kind k --tsv --no-quotes --trim", b"\" a \t\t b\""), [r#"1 ["\" a","","b\""]"#]);
    assert_eq!(read("--kind k --csv", b"a, b"), [r#"1 ["a"," b"]"#]);
    for (file, has_padding) in [("a, b", true), ("a,b ", true), ("a b,\" c, d \"", false)] {
        let mut table = InputTable::open(file.as_bytes(), TableDialect::default()).unwrap();
        let row = table.next_row().unwrap().unwrap();
        assert_eq!(table.has_padding(&row), has_padding, "{file}");
    }
}

#[test]
fn a_command_gets_the_number_of_its_line_on_request() {
    assert_eq!(read("--line-numbers -- cp {} {#}.txt", b"a\n\nb"), ["1 cp a 1.txt", "3 cp b 3.txt"]);
    assert_eq!(read("--line-numbers --csv --header -- a {#} {{#}} ${#}", b"x\n7"), ["2 a 2 '{#}' '${#}'"]);
    assert_eq!(read("--line-numbers --csv --header -- a {#}", b"#\n7"), ["2 a 7"]);
    assert_eq!(read("-- a {#}", b"b"), ["1 a '{#}' b"]);
}

#[test]
fn an_open_quote_ends_the_input() {
    for rest in ["", "\nc\n", "\n\"c\"\nd\n", "\nc".repeat(lines::LINE_MAX).as_str()] {
        let found = read("--csv -- echo", format!("a\n\n\"b{rest}").as_bytes());
        assert_eq!(found, ["1 echo a", "cannot read line 3: a quote is not closed at the end of its cell"]);
    }
}

#[test]
fn stray_quotes_do_not_join_the_rows_of_a_plain_table() {
    let file = b"a\t\"open\nb\t12\"\n";
    assert_eq!(read("--tsv -- echo", file), ["cannot read line 1: its quotes enclose what may be several rows"]);
    assert_eq!(read("--tsv --no-quotes -- echo", file), ["1 echo a '\"open'", "2 echo b '12\"'"]);
    assert_eq!(read("--tsv --csv -- echo {1}", file), ["1 echo a"]);
    assert_eq!(read("--tsv -- echo {3}", b"a\t\"two\nlines\"\tb"), ["1 echo b"]);
}

#[test]
fn an_ambiguous_separator_is_not_guessed() {
    assert_eq!(read("--csv -- echo", b"\na;1,5"), ["cannot read line 2: both `,` and `;` could separate its columns"]);
    assert_eq!(read("--csv --colsep ; -- echo", b"a;1,5"), ["1 echo a 1,5"]);
    assert_eq!(read("--csv -- echo", b"\"sep=|\"\na|1,5"), ["2 echo a 1,5"]);
    assert_eq!(read("--tsv -- echo", b"a\t1,5"), ["1 echo a 1,5"]);
}

#[test]
fn legacy_encodings_are_converted_on_request() {
    assert_eq!(read("--csv -- echo", b"caf\xe9"), [r"1 echo $'caf\351'"]);
    assert!(read("--csv --header -- echo {café}", b"caf\xe9\n1")[0].contains("--encoding"));
    for file in [&b"caf\xe9\n\x80"[..], "\u{feff}café\n€".as_bytes()] {
        assert_eq!(read("--csv --header --encoding windows-1252 -- echo {café}", file), ["2 echo '€'"]);
    }
    assert_eq!(read("--csv --encoding utf-16 -- echo", b"\xff\xfea\0"), ["1 echo a"]);
    assert_eq!(read("--csv --encoding utf-16 -- echo", b"a\0"), ["cannot read line 1: UTF-16 needs a byte order mark"]);
    // The second byte of this letter is the same as `|`.
    let found = read("--colsep | --encoding shift_jis -- echo", b"\x83\x7c|a\n\x83");
    assert_eq!(found, ["1 echo ポ a", "cannot read line 2: it is not Shift_JIS"]);
    assert_eq!(read("--csv -- echo", b"PK\x03\x04\x14\0"), ["cannot read line 1: it contains a NUL byte"]);
}

#[test]
fn another_kind_gets_the_line_or_the_row_as_json() {
    assert_eq!(read("--kind k", b"a, b\n"), ["1 a, b"]);
    assert_eq!(read("--kind k --csv", b"007,\n\xe9"), [r#"1 ["007",""]"#, "2 it is not UTF-8"]);
    let objects = |file: &[u8]| read("--kind k --csv --header", file);
    assert_eq!(objects(b", b\nx,y\nz"), [r#"2 {"1":"x","b":"y"}"#, "3 it has 1 cell, but the header has 2"]);
    assert_eq!(objects(b"a,a\n1,2"), ["the columns 1 and 2 are both named `a`"]);
    assert!(objects(b"").is_empty());
}

#[test]
fn a_shell_reads_the_words_of_a_dry_run_unchanged() {
    let words: Vec<Vec<u8>> = (1..=u8::MAX).flat_map(|byte| [vec![byte], vec![byte, b'7', b'\'', b'\\']]).collect();
    let command: Vec<_> = words.iter().map(|word| Word(OsString::from_vec(word.clone()))).collect();
    let line = dry_run::command(serde_json::json!({ "command": command }).to_string().as_bytes(), None);
    assert!(!line.contains(char::is_control));
    let shell = std::process::Command::new("bash").arg("-c").arg(format!("printf '%s\\0' {line}")).output().unwrap();
    assert_eq!(shell.stdout, [words.join(&0_u8), vec![0]].concat());
}

#[test]
fn the_signature_changes_only_with_the_meaning_of_the_command() {
    let signature = |flags| input(flags, b"").signature();
    assert_eq!(signature("--csv -- a b"), signature("--tsv -- a b"));
    for other in ["-- ab", "--paths -- a b", "--folder /other -- a b", "--env A=1 -- a b", "--kind a"] {
        assert_ne!(signature(other), signature("-- a b"), "{other}");
    }
}

#[test]
fn flags_that_would_have_no_effect_are_refused() {
    for flags in ["--header -- a", "-0 --csv -- a", "--kind k -- a", "--colsep \\s -- a", "--csv"] {
        assert!(args(flags).is_err(), "{flags}");
    }
}
