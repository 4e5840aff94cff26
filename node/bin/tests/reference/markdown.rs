//! Markdown that reads well as a file, on GitHub and in mdBook.

use std::fmt::Display;

/// A string that grows block by block. Empty paragraphs and tables are left out.
#[derive(Default)]
pub(super) struct Markdown(Vec<String>);

impl Markdown {
    pub(super) fn heading(&mut self, level: usize, title: &str) {
        self.0.push(format!("{} {title}", "#".repeat(level)));
    }

    pub(super) fn paragraph(&mut self, text: &str) {
        let mut lines: Vec<String> = Vec::new();
        for word in text.split_whitespace() {
            // At the beginning of a line, these would start a list, a quotation or a heading.
            let is_markup = word.chars().all(|c| c.is_ascii_digit() || "-+*>#.)".contains(c));
            match lines.last_mut() {
                Some(line) if is_markup || line.len() + word.len() < WIDTH => line.extend([" ", word]),
                _ => lines.push(word.to_owned()),
            }
        }
        self.0.push(lines.join("\n"));
    }

    pub(super) fn code_block(&mut self, language: &str, text: &str) {
        self.0.push(format!("```{language}\n{text}\n```"));
    }

    pub(super) fn table<const N: usize>(&mut self, head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) {
        self.0.push(table(head, rows));
    }

    pub(super) fn finish(mut self) -> String {
        self.0.retain(|block| !block.is_empty());
        self.0.join("\n\n")
    }
}

/// Returns a table without its empty columns, or nothing if it has no rows.
pub(super) fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let rows: Vec<[String; N]> = rows.into_iter().collect();
    if rows.is_empty() {
        return String::new();
    }
    let columns: Vec<usize> = (0..N).filter(|&column| rows.iter().any(|row| !row[column].is_empty())).collect();
    let line = |row: &[String; N]| {
        format!("| {} |", joined(columns.iter().map(|&column| row[column].replace('|', "\\|")), " | "))
    };
    let top = [line(&head.map(str::to_owned)), format!("|{}", "---|".repeat(columns.len()))];
    joined(top.into_iter().chain(rows.iter().map(line)), "\n")
}

/// Returns a description from the code as one line of Markdown. Flags and variables become code.
pub(super) fn inline(text: &str) -> String {
    let text = joined(text.split_whitespace(), " ").replace("[`", "`").replace("`]", "`");
    let part = |(place, part): (usize, &str)| {
        if place % 2 == 1 {
            return code(part);
        }
        part.split_inclusive(|c| !is_in_word(c)).map(word).collect()
    };
    text.split('`').enumerate().map(part).collect()
}

/// Converts a word and the character that ends it.
fn word(text: &str) -> String {
    let (word, end) = text.split_at(text.trim_end_matches(|c| !is_in_word(c)).len());
    let word = if word.starts_with("--") || word.starts_with("TENURE_") { code(word) } else { word.to_owned() };
    let escape = if ["<", "*", "[", "\\", "~"].contains(&end) { "\\" } else { "" };
    format!("{word}{escape}{end}")
}

fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || "-_=".contains(c)
}

/// Like [`inline`], with a full stop at the end.
pub(super) fn sentence(text: &str) -> String {
    let text = inline(text);
    if text.is_empty() || text.ends_with(['.', ':']) { text } else { text + "." }
}

pub(super) fn code(text: impl Display) -> String {
    format!("`{text}`")
}

/// Returns a link to a heading of the same page.
pub(super) fn link(text: &str, heading: &str) -> String {
    let is_dropped = |c: char| !c.is_alphanumeric() && !"-_".contains(c);
    format!("[{text}](#{})", heading.to_lowercase().replace(' ', "-").replace(is_dropped, ""))
}

pub(super) fn joined(items: impl IntoIterator<Item = impl Display>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

/// The length at which a paragraph is wrapped, in bytes.
const WIDTH: usize = 120;

#[test]
fn a_description_stays_text_in_its_cell() {
    let row = [inline("<X> or `<Y>|*`,\n with --wait=5s (TENURE_LOG)"), String::new()];
    let cell = r"| \<X> or `<Y>\|*`, with `--wait=5s` (`TENURE_LOG`) |";
    assert_eq!(table(["a", "b"], [row]), format!("| a |\n|---|\n{cell}"));
}
