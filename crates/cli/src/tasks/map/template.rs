//! The command of `tenure map`, with placeholders that are filled from each line of the input.
//!
//! For the line `photos/a.jpg`, `{}` is the whole line, `{/}` is `a.jpg`, `{/.}` is `a`, and `{#}` is the line's
//! number. If the input is a table, each line is a *row* of *cells*, and `{2}` or `{city}` selects one of them.
//!
//! The placeholders are the same as in GNU parallel. Braces are also syntax of shells, `awk` and JSON, so every
//! placeholder except `{}` must be enabled by a flag, such as `--paths` or `--csv`. Even then, `${1}` stays as it is,
//! and `{{1}}` becomes `{1}`. Without its flag, a placeholder such as `{2}` is text, because it may be part of a regular
//! expression. But `{.}` or `{#}` is an error, because as text it would give all lines the same file name.
//!
//! `Template::parse` runs once, and splits each word of the command into pieces (`push_word`). `Template::command` then
//! fills in these pieces for each row. The *header* is the list of column names, and is empty if the input has none.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::text::counted;
use tenure_sdk::handler::word::Word;

/// A command with places for the cells of a row. A plain line is a row with one cell.
#[derive(Clone, Debug, Default)]
pub(super) struct Template {
    words: Vec<Vec<TemplatePiece>>,
    /// True if `{#}` is a placeholder.
    has_line_numbers: bool,
    /// A note for the user about the first text that looks like a placeholder, but is passed on unchanged.
    pub(super) hint: Option<String>,
}

/// The placeholders that a command may have. Each level includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Syntax {
    /// Only `{}`.
    Line,
    /// Parts of a path, such as `{/}` and `{.}`.
    Paths,
    /// Columns by number, such as `{2}` and `{-1}`.
    Numbers,
    /// Columns by the names in the header, such as `{city}`.
    Names,
}

#[derive(Clone, Debug)]
enum TemplatePiece {
    Text(Vec<u8>),
    /// The whole row, as in `{}` or `{/}`: the same path part of each cell.
    Row(PathPart),
    /// A part of the cell with this index.
    Cell(usize, PathPart),
    /// The same, counted from the last cell.
    CellFromEnd(usize, PathPart),
    LineNumber,
}

/// A function that returns a part of a path.
type PathPart = fn(&[u8]) -> &[u8];

impl Template {
    /// Finds the placeholders in a command. If it has none, the cells become its last arguments.
    pub(super) fn parse(
        words: &[OsString],
        syntax: Syntax,
        has_line_numbers: bool,
        header: &[String],
    ) -> Result<Self, Diagnostic> {
        // In GNU parallel, `:::` introduces a list of arguments. Here it is an ordinary word, which deserves a hint.
        let has_list = words.iter().any(|word| matches!(word.as_bytes(), b":::" | b"::::"));
        let mut template = Self::of_words(words, syntax, has_line_numbers, header)?;
        template.hint = has_list.then(|| LIST_HINT.to_owned()).or(template.hint);
        if template.words.iter().flatten().all(|piece| matches!(piece, TemplatePiece::Text(_))) {
            template.words.push(vec![TemplatePiece::Row(whole)]);
        }
        Ok(template)
    }

    /// Finds the placeholders in these words. Unlike `parse`, it appends nothing if there are none.
    pub(super) fn of_words(
        words: &[OsString],
        syntax: Syntax,
        has_line_numbers: bool,
        header: &[String],
    ) -> Result<Self, Diagnostic> {
        let mut template = Self { has_line_numbers, ..Self::default() };
        for word in words {
            template.push_word(word.as_bytes(), syntax, header)?;
        }
        Ok(template)
    }

    /// Returns the command for the row with these cells and this line number. Fails if the row lacks a column that the
    /// command uses. A cell is never split into several words.
    pub(super) fn command(&self, line: u64, cells: &[Vec<u8>]) -> Result<Vec<Word>, String> {
        let mut words = Vec::new();
        for pieces in &self.words {
            // A word that is only `{}` becomes one word for each cell.
            if let [TemplatePiece::Row(part)] = pieces.as_slice() {
                words.extend(cells.iter().map(|cell| part(cell).to_vec()));
            } else {
                words.push(pieces.iter().map(|piece| piece.text(line, cells)).collect::<Result<Vec<_>, _>>()?.concat());
            }
        }
        Ok(words.into_iter().map(|word| Word(OsString::from_vec(word))).collect())
    }

    /// Splits one word of the command into literal text and placeholders. Braces that `syntax` does not enable stay
    /// literal or are an error, and the first literal case becomes the hint.
    fn push_word(&mut self, word: &[u8], syntax: Syntax, header: &[String]) -> Result<(), Diagnostic> {
        // The bytes of `word` before `consumed` are already in `pieces`.
        let (mut pieces, mut consumed) = (Vec::new(), 0);
        for (open, close) in braces(word) {
            // For `out/{2/.}`, `before` is `out/` and `inner` is `2/.`, which selects the column `2` and the stem of
            // its path.
            let (before, inner) = (&word[consumed..open], String::from_utf8_lossy(&word[open + 1..close]));
            let (column, path_part) = split(&inner, header);
            let is_shell_variable = before.ends_with(b"$") && !inner.is_empty();
            if is_shell_variable {
                continue;
            }

            // Find the level of syntax that makes these braces a placeholder.
            let is_header_name = header.iter().any(|name| name == column);
            let is_doubled = before.ends_with(b"{") && word[close..].starts_with(b"}}");
            let is_line_number = inner == "#" && !is_header_name && self.has_line_numbers;
            if inner == "#" && !is_header_name && !is_line_number && !is_doubled {
                return Err(disabled(&inner, "for the number of the line, add --line-numbers"));
            }
            if inner == "%" && !is_header_name {
                self.hint.get_or_insert_with(|| unchanged_hint(&inner, SLOT_ADVICE));
            }
            let needed_syntax =
                if is_line_number { Some(Syntax::Line) } else { Syntax::required_for(&inner, column, header) };
            let Some(needed_syntax) = needed_syntax else {
                // No flag makes this a placeholder, so it stays text.
                if syntax == Syntax::Names && may_mean_column(column, header) {
                    self.hint.get_or_insert_with(|| unchanged_hint(&inner, &known_columns(header)));
                }
                continue;
            };

            // The braces are disabled, escaped, or a placeholder.
            let allows_escape = syntax > Syntax::Line || is_line_number;
            if needed_syntax > syntax {
                let Some(advice) = syntax.advice(needed_syntax).filter(|_| !is_doubled) else { continue };
                let selects_path_part = column != inner;
                if selects_path_part {
                    return Err(disabled(&inner, advice));
                }
                self.hint.get_or_insert_with(|| unchanged_hint(&inner, advice));
            } else if allows_escape && is_doubled {
                // Doubled braces escape a placeholder: `{{1}}` becomes the text `{1}`.
                pieces.push(TemplatePiece::Text([before, &word[open + 1..close]].concat()));
                consumed = close + 1;
            } else {
                let placeholder = match index_from_end(column) {
                    _ if is_line_number => TemplatePiece::LineNumber,
                    Some(index) if !is_header_name => TemplatePiece::CellFromEnd(index, path_part),
                    _ if column.is_empty() => TemplatePiece::Row(path_part),
                    _ => TemplatePiece::Cell(index(column, header)?, path_part),
                };
                pieces.extend([TemplatePiece::Text(before.to_vec()), placeholder]);
                consumed = close + 1;
            }
        }

        pieces.push(TemplatePiece::Text(word[consumed..].to_vec()));
        pieces.retain(|piece| !matches!(piece, TemplatePiece::Text(text) if text.is_empty()));
        self.words.push(pieces);
        Ok(())
    }
}

impl Syntax {
    /// Returns the lowest level at which the text between two braces is a placeholder.
    fn required_for(inner: &str, column: &str, header: &[String]) -> Option<Self> {
        let is_name = column.trim() == column && column.chars().all(is_name_char);
        match () {
            () if inner.is_empty() => Some(Self::Line),
            () if column.is_empty() => Some(Self::Paths),
            () if column.bytes().all(|byte| byte.is_ascii_digit()) => Some(Self::Numbers),
            () if index_from_end(column).is_some() => Some(Self::Numbers),
            () => (is_name || header.iter().any(|name| is_spelling_of(column, name))).then_some(Self::Names),
        }
    }

    /// Returns the advice to add the flag that would enable a placeholder, which needs the level `needed`.
    fn advice(self, needed: Self) -> Option<&'static str> {
        match (needed, self) {
            (Self::Paths, _) => Some("for a part of the path, add --paths"),
            (Self::Numbers, _) => Some("for a column, add --csv or --tsv"),
            // Without a table, a word in braces is more likely a program of `awk`.
            (Self::Names, Self::Numbers) => Some("for a named column, add --header"),
            _ => None,
        }
    }
}

impl TemplatePiece {
    fn text(&self, line: u64, cells: &[Vec<u8>]) -> Result<Vec<u8>, String> {
        let missing = |sign: &str, index: usize| {
            format!("it has {}, but the command uses column {sign}{}", counted(cells.len(), "cell"), index + 1)
        };
        match self {
            Self::Text(text) => Ok(text.clone()),
            Self::LineNumber => Ok(line.to_string().into_bytes()),
            Self::Row(part) => Ok(cells.iter().map(|cell| part(cell)).collect::<Vec<_>>().join(&b' ')),
            Self::Cell(index, part) => Ok(part(cells.get(*index).ok_or_else(|| missing("", *index))?).to_vec()),
            Self::CellFromEnd(index, part) => {
                Ok(part(cells.iter().nth_back(*index).ok_or_else(|| missing("-", *index))?).to_vec())
            }
        }
    }
}

/// Returns the number of placeholders in a word that name a column of this header.
pub(super) fn count_named(word: &OsStr, header: &[String]) -> usize {
    let word = word.as_bytes();
    let is_named = |&(open, close): &(usize, usize)| {
        let inner = String::from_utf8_lossy(&word[open + 1..close]);
        let (column, _) = split(&inner, header);
        !word[..open].ends_with(b"$") && !column.is_empty() && header.iter().any(|name| name == column)
    };
    braces(word).filter(is_named).count()
}

fn disabled(inner: &str, advice: &str) -> Diagnostic {
    Diagnostic::new(Code::Usage, format!("the placeholder `{{{inner}}}` needs a flag"))
        .hint(format!("{advice}; if the braces are meant as text, also double them"))
}

fn unchanged_hint(inner: &str, advice: &str) -> String {
    format!("hint: `{{{inner}}}` is passed on unchanged; {advice}")
}

/// Returns the positions of the pairs of braces that have no others between them.
fn braces(word: &[u8]) -> impl Iterator<Item = (usize, usize)> {
    let mut open = None;
    word.iter().enumerate().filter_map(move |(at, &byte)| {
        if byte == b'{' {
            open = Some(at);
        }
        open.take_if(|_| byte == b'}').map(|open| (open, at))
    })
}

/// Splits a placeholder such as `2/.` into the column and the part. A name of the header, such as `No.`, stays whole.
fn split<'a>(inner: &'a str, header: &[String]) -> (&'a str, PathPart) {
    match PATH_SUFFIXES.iter().find_map(|(suffix, part)| Some((inner.strip_suffix(*suffix)?, *part))) {
        Some(split) if header.iter().all(|name| name != inner) => split,
        _ => (inner, whole as PathPart),
    }
}

/// Returns the index of the column with this name, or else with this number.
pub(super) fn index(column: &str, header: &[String]) -> Result<usize, Diagnostic> {
    let mut named = (0..header.len()).filter(|index| header[*index] == column);
    let (first, second) = (named.next(), named.next());
    if let (Some(first), Some(second)) = (first, second) {
        let why = format!("the columns {} and {} are both named `{column}`", first + 1, second + 1);
        return Err(Diagnostic::new(Code::Usage, why).hint("rename one of them"));
    }
    let numbered = column.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
    first.or(numbered.filter(|index| header.is_empty() || *index < header.len())).ok_or_else(|| {
        Diagnostic::new(Code::Usage, format!("the input has no column `{column}`"))
            .cause(known_columns(header))
            .hint("if the braces are meant as text, double them")
    })
}

fn known_columns(header: &[String]) -> String {
    if header.is_empty() {
        return "columns are counted from 1".to_owned();
    }
    format!("the first row has `{}`", header.join("`, `"))
}

/// Returns true if `text` is `name`, perhaps misspelt. Punctuation that the name lacks may belong to a program.
fn is_spelling_of(text: &str, name: &str) -> bool {
    text.trim() == text && text.chars().all(|c| is_name_char(c) || name.contains(c)) && is_similar(text, name)
}

/// Returns true if `text` could be either a column or a part of a program, such as `row.id` or ` file `.
fn may_mean_column(text: &str, header: &[String]) -> bool {
    let bare = |text: &str| text.replace(|c: char| !c.is_alphanumeric(), "");
    let is_dotted =
        text.split('.').all(|word| word.starts_with(char::is_alphanumeric) && word.chars().all(is_name_char));
    is_dotted || header.iter().map(|name| bare(name)).any(|name| !name.is_empty() && is_similar(&bare(text), &name))
}

/// Returns true if `text` differs from `name` in at most a quarter of its characters, ignoring case.
fn is_similar(text: &str, name: &str) -> bool {
    strsim::osa_distance(&text.to_lowercase(), &name.to_lowercase()) <= name.chars().count() / 4
}

fn is_name_char(c: char) -> bool {
    c.is_alphanumeric() || "_- ".contains(c)
}

/// Returns 0 for the column `-1`, and so on.
fn index_from_end(column: &str) -> Option<usize> {
    column.strip_prefix('-')?.parse::<usize>().ok()?.checked_sub(1)
}

fn whole(path: &[u8]) -> &[u8] {
    path
}

fn file_name(path: &[u8]) -> &[u8] {
    path.rsplit(|byte| *byte == b'/').next().unwrap_or(path)
}

fn without_extension(path: &[u8]) -> &[u8] {
    let dot = path.iter().rposition(|byte| b"./".contains(byte)).filter(|at| path[*at] == b'.');
    &path[..dot.unwrap_or(path.len())]
}

fn stem(path: &[u8]) -> &[u8] {
    without_extension(file_name(path))
}

/// Returns the directory of a path, as `dirname` does.
fn parent(path: &[u8]) -> &[u8] {
    let named = without_last_slashes(path);
    match without_last_slashes(&named[..named.len() - file_name(named).len()]) {
        [] if path.starts_with(b"/") => &path[..1],
        [] => b".",
        directory => directory,
    }
}

fn without_last_slashes(path: &[u8]) -> &[u8] {
    &path[..path.iter().rposition(|byte| *byte != b'/').map_or(0, |last| last + 1)]
}

/// The suffixes of placeholders that select a part of a path, with the longer ones first.
const PATH_SUFFIXES: [(&str, PathPart); 4] = [("//", parent), ("/.", stem), ("/", file_name), (".", without_extension)];

/// The advice for `{%}`, which is GNU parallel's placeholder for a job's slot.
const SLOT_ADVICE: &str = "for a unique name, use $TENURE_TASK in a shell";

/// The note for a list of arguments as GNU parallel takes it.
const LIST_HINT: &str =
    r"hint: `:::` is passed on unchanged; the lines come from stdin: `printf '%s\n' a b c | tenure map -- echo`";

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn parse(command: &str, syntax: Syntax) -> Result<Template, Diagnostic> {
        let words: Vec<_> = command.split(' ').map(OsString::from).collect();
        let header = ["file", "No.", "twin", "twin"].map(String::from);
        Template::parse(&words, syntax, false, if syntax == Syntax::Names { &header[..] } else { &[] })
    }

    fn fill(command: &str, syntax: Syntax, cells: &[&str]) -> Vec<String> {
        let cells: Vec<_> = cells.iter().map(|cell| cell.as_bytes().to_vec()).collect();
        let words = parse(command, syntax).unwrap().command(1, &cells).unwrap();
        words.into_iter().map(|word| word.0.into_string().unwrap()).collect()
    }

    #[test]
    fn without_a_flag_only_empty_braces_are_replaced() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..2000 {
            let word: String = (0..random.random_range(0..9))
                .map(|_| char::from(*b"{{}}$1./a".choose(&mut random).unwrap()))
                .collect();
            match parse(&word, Syntax::Line) {
                Ok(_) => assert_eq!(fill(&word, Syntax::Line, &["a {}"])[0], word.replace("{}", "a {}")),
                Err(_) => assert!(word.contains(".}") || word.contains("/}"), "{word}"),
            }
            // A part of a named column, such as `{a.}`, also needs a header.
            assert!(parse(&word, Syntax::Numbers).is_ok() || word.contains('a'), "{word}");
        }
    }

    #[test]
    fn without_a_placeholder_the_cells_go_last() {
        assert_eq!(fill("echo -n", Syntax::Line, &["$(rm)"]), ["echo", "-n", "$(rm)"]);
        assert_eq!(fill("cp", Syntax::Numbers, &["a b", ""]), ["cp", "a b", ""]);
    }

    #[test]
    fn a_line_that_is_no_text_stays_as_it_is() {
        let words = parse("cat", Syntax::Line).unwrap().command(1, &[b"caf\xe9".to_vec()]).unwrap();
        assert_eq!(words[1].0.as_bytes(), b"caf\xe9");
    }

    #[test]
    fn the_parts_of_a_path_are_those_of_gnu_parallel() {
        for (path, parts) in [
            ("a/b.tar.gz", ["a/b.tar", "b.tar.gz", "a", "b.tar"]),
            ("a.d//b", ["a.d//b", "b", "a.d", "b"]),
            ("a/b/", ["a/b/", "", "a", ""]),
            ("/b.", ["/b", "b.", "/", "b"]),
            (".profile", ["", ".profile", ".", ""]),
            ("/", ["/", "", "/", ""]),
        ] {
            assert_eq!(fill("{.} {/} {//} {/.}", Syntax::Paths, &[path]), parts);
        }
    }

    #[test]
    fn columns_have_numbers_and_names() {
        let words = fill("{2} {1/.}-{No.} {file//} <{}> {}", Syntax::Names, &["a/b.c", "{1}"]);
        assert_eq!(words, ["{1}", "b-{1}", "a", "<a/b.c {1}>", "a/b.c", "{1}"]);
        assert_eq!(fill("{-1} {-2/}", Syntax::Numbers, &["a", "b/c", "d"]), ["d", "c"]);
        assert!(parse("{-2}", Syntax::Numbers).unwrap().command(1, &[Vec::new()]).unwrap_err().ends_with("column -2"));
        for wrong in ["{flie}", "{twin}", "{0}", "{5}", "{99999999999999999999}"] {
            assert!(parse(wrong, Syntax::Names).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_braces_of_other_programs_stay() {
        let words = fill("${1} ${HOME} {a,b} {{print}} x{{2}}{1} {\"n\":{1}}", Syntax::Names, &["7"]);
        assert_eq!(words, ["${1}", "${HOME}", "{a,b}", "{print}", "x{2}7", "{\"n\":7}"]);
    }

    #[test]
    fn a_misspelt_name_with_punctuation_is_no_text() {
        let header = ["Sample.ID", "Price (€)", "file_name", ""].map(String::from);
        let parse = |word: &str| Template::parse(&[word.into()], Syntax::Names, false, &header);
        for wrong in ["{sample.id}", "{Sample.DI/.}", "{price(€)}"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
        let doubtful = ["{file.name}", "{ file_name }", "{run.id}", "{Price ($)}", "{\"Sample.ID\"}"];
        let programs = ["{print $1}", "{id: .Sample.ID, n: .count}", "{1..3}", "{a.x,b.x}", "{n++}", "${sample.id}"];
        for word in doubtful.into_iter().chain(programs) {
            let template = parse(word).unwrap();
            assert_eq!(template.command(1, &[]).unwrap()[0].0, word);
            assert_eq!(template.hint.is_some(), doubtful.contains(&word), "{word}");
        }
        assert_eq!(parse("{{sample.id}}").unwrap().command(1, &[]).unwrap()[0].0, "{sample.id}");
    }

    #[test]
    fn a_placeholder_for_a_file_name_is_refused_without_its_flag() {
        for (command, syntax, flag) in [
            ("{.}.mp3", Syntax::Line, "--paths"),
            ("out/{/}", Syntax::Line, "--paths"),
            ("{2/.}", Syntax::Paths, "--csv"),
            ("{file//}", Syntax::Numbers, "--header"),
            ("out-{#}", Syntax::Names, "--line-numbers"),
        ] {
            assert!(format!("{:?}", parse(command, syntax).unwrap_err()).contains(flag), "{command}");
        }
        assert_eq!(fill("{{.}} ${.} {{#}}", Syntax::Line, &["a"]), ["{{.}}", "${.}", "{{#}}", "a"]);
        assert_eq!(fill("{{.}}", Syntax::Paths, &["a"]), ["{.}", "a"]);
    }

    #[test]
    fn a_hint_names_the_missing_flag() {
        let hint = |command, syntax| parse(command, syntax).unwrap().hint.unwrap_or_default();
        assert!(hint("a{2}", Syntax::Paths).contains("--csv"));
        assert!(hint("{file}", Syntax::Numbers).contains("--header"));
        assert!(hint("echo ::: a b", Syntax::Line).contains("from stdin"));
        assert!(hint("out-{%}", Syntax::Line).contains("TENURE_TASK"));
        assert_eq!(hint("{print} ${1} ${#} {}", Syntax::Line), "");
    }
}
