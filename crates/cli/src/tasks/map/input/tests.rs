//! Tests from the flags and the bytes of a file to the commands.

use std::ffi::OsString;
use std::io::Cursor;
use std::os::unix::ffi::OsStringExt as _;

use clap::{Args as _, Command, FromArgMatches as _};
use encoding_rs::WINDOWS_1252;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tenure_sdk::handler::word::Word;

use super::rows::CellSyntax;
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

/// Returns the line and the cells of each row. The command names the column `name`.
fn rows(file: &[u8], dialect: TableDialect) -> Result<Vec<(u64, Vec<String>)>, Diagnostic> {
    let table = InputTable::read(file, dialect, |header| count_named("{name}".as_ref(), header))?;
    Ok(table.rows().map(|row| (row.line, row.cells)).collect())
}

fn random_text(random: &mut StdRng, parts: &[&str], most: usize) -> String {
    (0..random.random_range(0..=most)).map(|_| *parts.choose(random).unwrap()).collect()
}

#[test]
fn a_table_is_the_same_however_it_was_saved_or_is_refused_as_ambiguous() {
    let (mut random, mut ambiguous) = (StdRng::seed_from_u64(1), 0);
    for _ in 0..400 {
        let separator = *[",", ";", "\t"].choose(&mut random).unwrap();
        let ending = *["\n", "\r\n", "\r"].choose(&mut random).unwrap();
        let (has_header, is_declared) = (random.random_bool(0.5), random.random_bool(0.2));
        let mut file = if is_declared { format!("sep={separator}{ending}") } else { String::new() };
        if has_header {
            let titles = [format!("Runs{ending}"), format!("May{separator}{separator}{ending}")];
            file += &random_text(&mut random, &[titles[0].as_str(), titles[1].as_str()], 2);
            let gain = if separator == "," { "\"Gain, dB\"" } else { "Gain, dB" };
            file += &([gain, "name", ""].join(separator) + ending);
        }
        let mut expected = Vec::new();
        for _ in 0..3 {
            file += &random_text(&mut random, &[ending, format!("{separator}{ending}").as_str()], 2);
            let parts = ["a", " ", "\"", ",", ";", "\t", "\n", "\r\n", "ö", "€"];
            let cells = ["", "x", ""].map(|end| random_text(&mut random, &parts, 3) + end);
            expected.push((file.replace("\r\n", "\n").split(['\r', '\n']).count() as u64, cells.to_vec()));
            // As a spreadsheet does, this leaves the other separators unquoted.
            let written = cells.map(|cell| {
                let has_quotes = cell.contains(['"', '\n']) || cell.contains(separator) || random.random_bool(0.2);
                if has_quotes { format!("\"{}\"", cell.replace('"', "\"\"")) } else { cell }
            });
            file += &(written.join(separator) + ending);
        }

        let marked = format!("\u{feff}{file}{separator}{ending}");
        let wide = |encode: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(encode));
        for (bytes, encoding) in [
            (file.trim_end_matches(ending).as_bytes().to_vec(), None),
            (marked.as_bytes().to_vec(), Some(WINDOWS_1252)),
            (wide(u16::to_le_bytes), None),
            (wide(u16::to_be_bytes), None),
            (WINDOWS_1252.encode(&file).0.into_owned(), Some(WINDOWS_1252)),
        ] {
            let dialect = TableDialect { encoding, has_header, ..TableDialect::default() };
            match rows(&bytes, dialect) {
                Ok(found) => assert_eq!(found, expected, "{file:?}"),
                Err(error) => {
                    assert!(error.message.starts_with("both ") && !has_header && !is_declared, "{file:?}: {error:?}");
                    let named = TableDialect { separator: Some(separator.as_bytes()[0]), ..dialect };
                    assert_eq!(rows(&bytes, named).unwrap(), expected, "{file:?}");
                    ambiguous += 1;
                }
            }
        }
    }
    assert!(ambiguous < 100, "{ambiguous} of 2000 files are ambiguous");
}

#[test]
fn no_text_of_any_file_is_lost_without_an_error() {
    let mut random = StdRng::seed_from_u64(2);
    for _ in 0..3_000 {
        let file = random_text(&mut random, &["a", "é", " ", "\"", "\"", ",", ";", "\n", "\r"], 10);
        let syntax = CellSyntax { trims: random.random_bool(0.3), ..CellSyntax::default() };
        let Ok(rows) = rows(file.as_bytes(), TableDialect { syntax, ..TableDialect::default() }) else { continue };
        let letters = |text: &str| text.replace(|c: char| !c.is_alphabetic(), "");
        assert_eq!(letters(&String::from_iter(rows.iter().map(|(_, cells)| cells.concat()))), letters(&file));
        assert!(rows.iter().all(|(_, cells)| cells.len() == rows[0].1.len()), "{file:?}");
    }
}

#[test]
fn a_malformed_row_refuses_the_table_with_its_line() {
    let misquoted = "a cell has text outside its quotes, or a quote is not closed";
    for (row, why) in [
        ("\"a\" b,c", misquoted),
        ("a, \"b\"", misquoted),
        ("a,\"b\r\n\"c\",d", misquoted),
        ("1,2,3", "it has 3 cells, but line 1 has 2"),
        ("1", "it has 1 cell, but line 1 has 2"),
        ("\u{feff}a,b", "it begins with a byte order mark"),
    ] {
        let found = read("--csv --header -- echo {b}", format!("a,b\r\n\r\n1,2\r\n{row}\r\n3,4").as_bytes());
        assert_eq!(found, [format!("cannot read line 4: {why}")]);
    }
    assert_eq!(read("--csv -- echo {2}", b"1,5\" disk\r\n\x1a"), ["1 echo '5\" disk'"]);
}

#[test]
fn a_row_that_resembles_the_header_is_data() {
    let found = read("--csv --header -- a {In} {Out}", b"In,Out\nin,out\nOut,In\nIn,Out");
    assert_eq!(found, ["2 a in out", "3 a Out In", "4 a In Out"]);
}

#[test]
fn the_columns_that_the_command_names_show_the_separator_and_the_header() {
    let german = b"Name;Gain, dB\nleft;1,5\n";
    assert_eq!(read("--csv --header -- a {Name} {2}", german), ["2 a left 1,5"]);
    assert_eq!(read("--csv --header --return {Name} -- a {1}", german), ["2 a left"]);
    assert_eq!(read("--csv --header -- a {2}", german), ["both `,` and `;` could separate the columns"]);
    assert_eq!(count_named("{Gain, dB} ${Name} {}".as_ref(), &["Name".into(), "Gain, dB".into(), String::new()]), 1);

    assert_eq!(read("--csv --header -- a {y}", b"Runs\n\nx,y\n1,2"), ["4 a 2"]);
    assert_eq!(
        read("--csv --header -- a {2}", b"Runs\nx,y\n1,2"),
        ["cannot read line 2: it has 2 cells, but line 1 has 1"]
    );
    assert!(read("--csv --header -- a {2}", b"Runs,\nx,y\n1,2")[0].contains("the header or a title"));
    assert_eq!(read("--csv --header -- a {x}", b"x,\n1,"), ["2 a 1"]);
}

#[test]
fn blanks_around_cells_are_removed_on_request() {
    let file = b" a , b c,\t\" d, \"\" \" \r\n \n\"x \n y\" , 5\" disk , \n";
    let expected = [r#"1 ["a","b c"," d, \" "]"#, r#"3 ["x \n y","5\" disk",""]"#];
    assert_eq!(read("--kind k --colsep , --csv --trim", file), expected);
    assert_eq!(read("--kind k --tsv --no-quotes --trim", b"\" a \t\t b\""), [r#"1 ["\" a","","b\""]"#]);
    assert_eq!(read("--kind k --csv", b"a, b"), [r#"1 ["a"," b"]"#]);
}

#[test]
fn a_command_gets_the_number_of_its_line_on_request() {
    assert_eq!(read("--line-numbers -- cp {} {#}.txt", b"a\n\nb"), ["1 cp a 1.txt", "3 cp b 3.txt"]);
    assert_eq!(read("--line-numbers --csv --header -- a {#} {{#}} ${#}", b"x\n7"), ["2 a 2 '{#}' '${#}'"]);
    assert_eq!(read("--line-numbers --csv --header -- a {#}", b"#\n7"), ["2 a 7"]);
    assert_eq!(read("-- a {#}", b"b"), ["the placeholder `{#}` needs a flag"]);
}

#[test]
fn an_open_quote_refuses_the_table() {
    for rest in ["", "\nc\n", "\n\"c\"\nd\n", "\nc".repeat(lines::LINE_MAX).as_str()] {
        let found = read("--csv -- echo", format!("a\n\n\"b{rest}").as_bytes());
        assert!(
            found[0].starts_with("cannot read line 3: ") && found[0].contains("a quote is not closed"),
            "{found:?}"
        );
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
    assert_eq!(read("--csv -- echo", b"\na;1,5"), ["both `,` and `;` could separate the columns"]);
    assert_eq!(read("--csv -- echo", b"a;1,5\nb;2"), ["1 echo a 1,5", "2 echo b 2"]);
    assert_eq!(read("--csv -- echo {1}", b"1\n1,5"), ["cannot read line 2: it has 2 cells, but line 1 has 1"]);
    assert_eq!(read("--csv -- echo {1}", b"a;b.log\nc.log"), ["cannot read line 2: it has 1 cell, but line 1 has 2"]);
    assert_eq!(read("--csv --colsep ; -- echo", b"a;1,5"), ["1 echo a 1,5"]);
    assert_eq!(read("--csv -- echo", b"\"sep=|\"\na|1,5"), ["2 echo a 1,5"]);
    assert_eq!(read("--tsv -- echo", b"a\t1,5"), ["1 echo a 1,5"]);
}

#[test]
fn legacy_encodings_are_converted_on_request() {
    let error = rows(b"a\r\ncaf\xe9", TableDialect::default()).unwrap_err();
    assert!(error.message == "cannot read line 2: it is not UTF-8" && error.hint.unwrap().contains("--encoding"));
    for file in [&b"caf\xe9\n\x80"[..], "\u{feff}café\n€".as_bytes()] {
        assert_eq!(read("--csv --header --encoding windows-1252 -- echo {café}", file), ["2 echo '€'"]);
    }
    assert_eq!(read("--csv --encoding utf-16 -- echo", b"\xff\xfea\0"), ["1 echo a"]);
    assert_eq!(read("--csv --encoding utf-16 -- echo", b"a\0"), ["1 echo a"]);
    // The second byte of this letter is the same as `|`.
    assert_eq!(read("--colsep | --encoding shift_jis -- echo", b"\x83\x7c|a"), ["1 echo ポ a"]);
    assert_eq!(read("--csv --encoding shift_jis -- echo", b"a\n\x83"), ["cannot read line 2: it is not Shift_JIS"]);
    assert_eq!(read("--csv -- echo", b"PK\x03\x04\x14\0"), ["cannot read line 1: it contains a NUL byte"]);
}

#[test]
fn another_kind_gets_the_line_or_the_row_as_json() {
    assert_eq!(read("--kind k", b"a, b\n"), ["1 a, b"]);
    assert_eq!(read("--kind k --csv", b"007,"), [r#"1 ["007",""]"#]);
    let objects = |file: &[u8]| read("--kind k --csv --header", file);
    assert_eq!(objects(b", b\nx,y"), [r#"2 {"1":"x","b":"y"}"#]);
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
