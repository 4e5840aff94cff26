//! `docs/reference/errors.md`, from the error codes and `tenure help exit-codes`.

use tenure_api::diagnostic::{CODES, Code};
use tenure_cli::shell::exit::EXIT_CODES;

use super::markdown::{code, inline, link, table};
use super::{check, read};

#[test]
fn the_page_matches_the_code() {
    let mut codes = CODES;
    codes.sort_by_key(|code| code.as_str());
    let index = table(["code", "meaning", "HTTP status", "exit code", "retry"], codes.map(row));
    check(PAGE, &[("codes", index), ("exit codes", table(["exit code", "meaning"], exit_codes()))]);

    let page = read(PAGE);
    let explained: Vec<&str> = page.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    assert_eq!(explained, codes.map(Code::as_str), "each code needs a section in {PAGE} that says what to do");
}

#[test]
fn the_exit_code_of_every_error_is_described() {
    let described = exit_codes();
    for code in CODES {
        assert!(described.iter().any(|[exit, _]| *exit == code.exit().to_string()), "{code:?}");
    }
}

fn row(error: Code) -> [String; 5] {
    [
        link(&code(error.as_str()), error.as_str()),
        error.title().to_owned(),
        error.status().to_string(),
        error.exit().to_string(),
        if error.is_retryable() { "yes" } else { "no" }.to_owned(),
    ]
}

/// Returns the indented lines of the help as numbers and meanings. A line without a number continues the one before.
fn exit_codes() -> Vec<[String; 2]> {
    let mut rows: Vec<[String; 2]> = Vec::new();
    for line in EXIT_CODES.lines().filter(|line| line.starts_with(' ')) {
        match line.trim().split_once("  ") {
            Some((number, meaning)) => rows.push([number.to_owned(), inline(meaning)]),
            None => rows.last_mut().expect("the first line has a number")[1].extend([" ", &inline(line)]),
        }
    }
    rows
}

const PAGE: &str = "errors.md";
