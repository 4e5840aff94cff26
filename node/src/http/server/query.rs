//! The query string of a request.

use std::str::FromStr;
use std::time::Duration;

use api::diagnostic::{Code, Diagnostic};
use api::parse;
use protocol::TaskId;

/// The parameters of a query string.
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// Parses the parameters. An unknown name is an error, because it is probably misspelt.
    pub(crate) fn parse(text: Option<&str>, known: &[&str]) -> Result<Self, Diagnostic> {
        let pairs: Vec<(String, String)> =
            text.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()).map(pair).collect();
        match pairs.iter().find(|(name, _)| !known.contains(&name.as_str())) {
            Some((name, _)) => {
                Err(Diagnostic::new(Code::Usage, format!("unknown parameter `{}`", name.escape_debug()))
                    .hint(format!("known parameters: {}", known.join(", "))))
            }
            None => Ok(Self(pairs)),
        }
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns true if the parameter has no value, or the value `true` or `1`.
    pub(crate) fn flag(&self, name: &str) -> bool {
        self.text(name).is_some_and(|value| ["", "true", "1"].contains(&value))
    }

    pub(crate) fn task(&self, name: &str) -> Result<Option<TaskId>, Diagnostic> {
        // The parameter of a first page may be empty or `t0`.
        self.text(name).filter(|text| !text.is_empty()).map(parse_task).transpose()
    }

    pub(crate) fn number(&self, name: &str) -> Result<Option<u32>, Diagnostic> {
        self.parsed(name)
    }

    /// Returns a number of bytes.
    pub(crate) fn position(&self, name: &str) -> Result<Option<u64>, Diagnostic> {
        self.parsed(name)
    }

    fn parsed<T: FromStr>(&self, name: &str) -> Result<Option<T>, Diagnostic> {
        let wrong = |text: &str| Diagnostic::new(Code::Usage, format!("`{}` is not a number", text.escape_debug()));
        self.text(name).map(|text| text.parse().map_err(|_| wrong(text))).transpose()
    }

    pub(crate) fn duration(&self, name: &str) -> Result<Option<Duration>, Diagnostic> {
        self.text(name).map(|text| parse::duration(text).map_err(|why| Diagnostic::new(Code::Usage, why))).transpose()
    }
}

fn parse_task(text: &str) -> Result<TaskId, Diagnostic> {
    parse::task(text).map_err(|why| Diagnostic::new(Code::Usage, why))
}

fn pair(text: &str) -> (String, String) {
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    (unescape(name), unescape(value))
}

/// Decodes percent signs and pluses. Invalid UTF-8 was refused before.
fn unescape(text: &str) -> String {
    String::from_utf8_lossy(&unescaped(text)).into_owned()
}

/// Returns true if a path or query is valid UTF-8 after decoding.
pub(crate) fn is_text(escaped: &str) -> bool {
    std::str::from_utf8(&unescaped(escaped)).is_ok()
}

/// Decodes percent signs and pluses, as in a query.
fn unescaped(text: &str) -> Vec<u8> {
    unescaped_path(&text.replace('+', " "))
}

/// Decodes only percent signs, as in a path.
pub(crate) fn unescaped_path(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&first, after)) = rest.split_first() {
        let hex = after.get(..2).and_then(|hex| std::str::from_utf8(hex).ok());
        let coded = hex.and_then(|hex| u8::from_str_radix(hex, 16).ok()).filter(|_| first == b'%');
        bytes.push(coded.unwrap_or(first));
        rest = if coded.is_some() { &after[2..] } else { after };
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_undone() {
        assert_eq!(unescape("a%2Fb+c%20d"), "a/b c d");
        assert_eq!(unescape("100%"), "100%");
        assert_eq!(unescape("%zz%4"), "%zz%4");
    }

    #[test]
    fn a_misspelt_parameter_is_refused_with_the_known_ones() {
        let Err(error) = Query::parse(Some("limt=3"), &["after", "limit"]) else { panic!("accepted") };
        assert_eq!(error.hint.as_deref(), Some("known parameters: after, limit"));
    }

    #[test]
    fn a_flag_may_stand_alone() {
        let query = Query::parse(Some("stale"), &["stale"]).unwrap();
        assert!(query.flag("stale") && !query.flag("verbose"));
    }
}
