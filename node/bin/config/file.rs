//! The configuration file of a node: TOML, with a key for every flag of `tenure node`.
//!
//! # Invariants
//!
//! * The flags alone define the keys, their types and their limits. The parser of a flag also checks the value of its
//!   key.
//! * Every error names the file, and the line and column of the mistake.
//! * A relative path is relative to the directory of the file. So the data directory does not depend on the place from
//!   which the node is started. `~` is the home directory.

use std::error::Error as _;
use std::ffi::{OsStr, OsString};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::builder::Resettable;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::{parse, paths};
use tenure_cli::shell::words;
use tenure_protocol::sorting::OrderBy as _;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{is_secret, is_switch, keys};

/// A configuration file that was read and checked.
#[derive(Debug)]
pub(super) struct ConfigFile {
    pub(super) path: PathBuf,
    entries: Vec<ConfigEntry>,
}

/// A key of the file with its value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ConfigEntry {
    key: String,
    /// The line of the key, counted from 1.
    pub(super) line: usize,
    /// The values, as they are written after the flag. A switch has the value `true` or `false`.
    pub(super) values: Vec<OsString>,
    /// The arguments of the command line that have the same effect.
    pub(super) arguments: Vec<OsString>,
}

impl ConfigFile {
    /// Reads a file. `node` is clap's definition of the flags of `tenure node`.
    pub(super) fn read(path: &Path, node: &Command) -> Result<Self, Diagnostic> {
        let unreadable = |why: String| {
            Diagnostic::new(Code::Config, format!("cannot read the configuration file {}: {why}", path.display()))
                .hint("check --config and TENURE_CONFIG")
        };
        let mut bytes = Vec::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(LENGTH_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| unreadable(error.to_string()))?;
        if bytes.len() as u64 > LENGTH_MAX {
            return Err(unreadable(format!("it is longer than {LENGTH_MAX} bytes")));
        }
        let text = String::from_utf8(parse::lines_of_file(&bytes).into_owned()).map_err(|error| {
            let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
            let line = 1 + valid.iter().filter(|byte| **byte == b'\n').count();
            unreadable(format!("line {line} is not UTF-8 text"))
        })?;
        Self::parse(path, &text, node)
    }

    /// Parses the content of a file.
    pub(super) fn parse(path: &Path, text: &str, node: &Command) -> Result<Self, Diagnostic> {
        // Single values are checked with the flags alone, without the environment.
        let node = node.clone().disable_help_flag(true).mut_args(|flag| flag.env(Resettable::Reset));
        let reader = ConfigParser { path, text, node };
        let table = DeTable::parse(text).map_err(|error| {
            let at = error.span().map_or(text.len(), |span| span.start);
            reader.error(at, error.message()).hint("write `key = value` on each line, and strings in quotes")
        })?;
        let mut rows: Vec<_> = table.get_ref().iter().collect();
        rows.order_by_key(|(key, _)| key.span().start);
        let entries = rows.into_iter().map(|(key, value)| reader.entry(key.get_ref(), key.span().start, value));
        Ok(Self { path: path.to_owned(), entries: entries.collect::<Result<_, _>>()? })
    }

    /// Returns the entry for a flag, if the file has one.
    pub(super) fn entry(&self, flag: &Arg) -> Option<&ConfigEntry> {
        self.entries.iter().find(|entry| flag.get_long() == Some(entry.key.as_str()))
    }
}

/// A file while it is parsed.
struct ConfigParser<'a> {
    path: &'a Path,
    text: &'a str,
    node: Command,
}

impl ConfigParser<'_> {
    /// Checks a key, which begins at the byte `at`, and its value.
    fn entry(&self, key: &str, at: usize, value: &Spanned<DeValue<'_>>) -> Result<ConfigEntry, Diagnostic> {
        let Some(flag) = keys(&self.node).find(|flag| flag.get_long() == Some(key)) else {
            return Err(self.unknown(key, at));
        };
        let entry =
            |values, arguments| ConfigEntry { key: key.to_owned(), line: self.position(at).0, values, arguments };
        if is_switch(flag) {
            let DeValue::Boolean(is_on) = *value.get_ref() else {
                return Err(self.wrong_type_error(key, "true or false", value));
            };
            let argument: Option<OsString> = is_on.then(|| format!("--{key}").into());
            return Ok(entry(vec![is_on.to_string().into()], argument.into_iter().collect()));
        }
        let given = match value.get_ref() {
            DeValue::Array(list) if matches!(flag.get_action(), ArgAction::Append) => list.iter().collect(),
            _ => vec![value],
        };
        let (mut values, mut arguments) = (Vec::new(), Vec::new());
        for value in given {
            for text in self.flag_values(flag, value)? {
                let mut argument = OsString::from(format!("--{key}="));
                argument.push(&text);
                if let Some(why) = self.refusal(&argument).or_else(|| not_address(flag, &text)) {
                    let text = text.to_string_lossy();
                    let why = if is_secret(flag) {
                        format!("the value of `{key}` is not valid")
                    } else {
                        format!("`{}` is not a value for `{key}`: {why}", text.escape_debug())
                    };
                    return Err(self.error(value.span().start, &why));
                }
                values.push(text);
                arguments.push(argument);
            }
        }
        Ok(entry(values, arguments))
    }

    /// Returns a value as it is written after the flag. One string may hold several entries of a list.
    fn flag_values(&self, flag: &Arg, value: &Spanned<DeValue<'_>>) -> Result<Vec<OsString>, Diagnostic> {
        let text = match value.get_ref() {
            DeValue::String(text) => text.to_string(),
            DeValue::Integer(number) => number.to_string(),
            DeValue::Float(number) => number.to_string(),
            DeValue::Boolean(is_on) => is_on.to_string(),
            DeValue::Datetime(time) => time.to_string(),
            DeValue::Array(_) | DeValue::Table(_) => {
                return Err(self.wrong_type_error(flag.get_long().unwrap_or_default(), "a string or a number", value));
            }
        };
        if let Some(delimiter) = flag.get_value_delimiter() {
            return Ok(words::list(&text).split(delimiter).map(OsString::from).collect());
        }
        // Only a local path is made relative to the file's directory. An empty path stays empty, so that the flag
        // reports it as a mistake; `-` is standard input; and `://` marks a URL.
        let is_local = !text.is_empty() && text != "-" && !text.contains("://");
        let Some(directory) = self.path.parent().filter(|_| words::is_path(flag) && is_local) else {
            return Ok(vec![text.into()]);
        };
        let path = paths::expand_home_in(directory, Path::new(&text)).map_err(|why| {
            let key = flag.get_long().unwrap_or_default();
            self.error(value.span().start, &format!("`{text}` is not a value for `{key}`: {why}"))
        })?;
        Ok(vec![path.into()])
    }

    /// Returns the reason why a flag does not take its value.
    fn refusal(&self, argument: &OsStr) -> Option<String> {
        let error = self.node.clone().try_get_matches_from([OsStr::new("node"), argument]).err()?;
        match (error.kind(), error.source(), error.get(ContextKind::ValidValue)) {
            // These depend on other flags. They are checked when all flags are known.
            (ErrorKind::ArgumentConflict | ErrorKind::MissingRequiredArgument, ..) => None,
            (_, Some(why), _) => Some(why.to_string()),
            (_, None, Some(ContextValue::Strings(valid))) if !valid.is_empty() => {
                Some(format!("use one of {}", valid.join(", ")))
            }
            (kind, ..) => Some(kind.to_string()),
        }
    }

    fn unknown(&self, key: &str, at: usize) -> Diagnostic {
        let unknown = self.error(at, &format!("there is no key `{}`", key.escape_debug()));
        // Parsing the key as a flag makes clap suggest the most similar name.
        let error = self.node.clone().try_get_matches_from(["node", &format!("--{key}")]).err();
        let similar = match error.as_ref().and_then(|error| error.get(ContextKind::SuggestedArg)) {
            Some(ContextValue::String(flag)) => flag.strip_prefix("--"),
            _ => None,
        };
        match keys(&self.node).find(|flag| words::has_name(flag, similar.unwrap_or(key))) {
            Some(flag) => unknown.hint(format!("did you mean `{}`?", flag.get_long().unwrap_or_default())),
            None => unknown.hint("`tenure config example` prints all keys"),
        }
    }

    fn wrong_type_error(&self, key: &str, wanted: &str, value: &Spanned<DeValue<'_>>) -> Diagnostic {
        let found = value.get_ref().type_str();
        self.error(value.span().start, &format!("`{key}` takes {wanted}, but this is of type {found}"))
    }

    fn error(&self, at: usize, why: &str) -> Diagnostic {
        let (line, column) = self.position(at);
        Diagnostic::new(Code::Config, format!("{}:{line}:{column}: {why}", self.path.display()))
    }

    /// Returns the line and the column of a byte, both counted from 1.
    fn position(&self, at: usize) -> (usize, usize) {
        let before = self.text.get(..at).unwrap_or(self.text);
        let line = before.rsplit('\n').next().unwrap_or_default();
        (1 + before.matches('\n').count(), 1 + line.chars().count())
    }
}

/// Returns the reason why a string is not an address, if the flag takes one. The flag's parser does not check this. The
/// node would check it when it starts, but could not name the line of the file.
fn not_address(flag: &Arg, text: &OsStr) -> Option<String> {
    let names = flag.get_value_names()?;
    if !names.iter().any(|name| name.starts_with("ADDR")) {
        return None;
    }
    parse::address(text.to_str()?).err()
}

/// The longest file in bytes. A larger one is not a configuration.
const LENGTH_MAX: u64 = 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::super::node;
    use super::*;

    fn parse(text: &str) -> Result<ConfigFile, Diagnostic> {
        ConfigFile::parse(Path::new("/etc/tenure/tenure.toml"), text, &node())
    }

    fn arguments(text: &str) -> Vec<OsString> {
        parse(text).unwrap().entries.into_iter().flat_map(|entry| entry.arguments).collect()
    }

    #[test]
    fn values_are_written_as_after_the_flags() {
        for (text, expected) in [
            ("drain = '1h 30m'", &["--drain=1h 30m"][..]),
            ("drain = 2.5", &["--drain=2.5"]),
            ("snapshot-every = 10_000 # entries", &["--snapshot-every=10000"]),
            ("listen = \"[::1]:7400\"", &["--listen=[::1]:7400"]),
            ("join = 'a:1, [::1]:2,'", &["--join=a:1", "--join=[::1]:2"]),
            ("join = [\n  'a:1',\n  'b:2',\n]", &["--join=a:1", "--join=b:2"]),
            ("label = ['name=n1']", &["--label=name=n1"]),
            ("insecure = true\nephemeral = false", &["--insecure"]),
            ("data = 'data'", &["--data=/etc/tenure/data"]),
            ("data = '/var/lib/tenure'", &["--data=/var/lib/tenure"]),
            ("store = 'shared'", &["--store=/etc/tenure/shared"]),
            ("store = 's3://photos/night'", &["--store=s3://photos/night"]),
            ("join-token = '-'", &["--join-token=-"]),
            ("", &[]),
        ] {
            assert_eq!(arguments(text), expected, "{text}");
        }
    }

    #[test]
    fn a_mistake_is_reported_with_its_place_and_a_remedy() {
        for (text, place, why, hint) in [
            ("# ü\n  drian = '3s'", "2:3", "no key `drian`", "did you mean `drain`?"),
            ("data-dir = 'a'", "1:1", "no key `data-dir`", "did you mean `data`?"),
            ("replace_after = '3s'", "1:1", "no key `replace_after`", "did you mean `replace-after`?"),
            ("xyzzy = 1", "1:1", "no key `xyzzy`", "tenure config example"),
            ("config = 'other.toml'", "1:1", "no key `config`", "tenure config example"),
            ("slots = 1\r\ndrain = 'soon'", "2:9", "`soon` is not a duration", ""),
            ("join = ['a:1']\nvoters = 9", "2:10", "`9` is not a value for `voters`: 9 is not in 1..=7", ""),
            ("profile = 'lam'", "1:11", "use one of dev, lan, wan", ""),
            ("label = [\n'a=b',\n'c']", "3:1", "`c` is not a label", ""),
            ("data = '$HOME/data'", "1:8", "the variable in `$HOME` is not expanded", ""),
            ("data = ''", "1:8", "`` is not a value for `data`", ""),
            ("join = ['a:1',\n'b']", "2:1", "`b` is not a value for `join`: it has no port", ""),
            ("listen = '::1'", "1:10", "`::1` is not a value for `listen`: an IPv6 address needs brackets", ""),
            ("insecure = 'yes'", "1:12", "`insecure` takes true or false, but this is of type string", ""),
            ("listen = ['a:1']", "1:10", "`listen` takes a string or a number, but this is of type array", ""),
            ("[join]\na = 1", "1:1", "`join` takes a string or a number, but this is of type table", ""),
            ("slots = 1\nlisten = 127.0.0.1:7400", "2:", "", "strings in quotes"),
            ("slots = 1\nslots = 2", "2:", "duplicate", ""),
        ] {
            let error = parse(text).unwrap_err();
            let message = format!("{error:?}");
            assert!(error.message.starts_with(&format!("/etc/tenure/tenure.toml:{place}")), "{text}: {message}");
            assert!(error.message.contains(why), "{text}: {message}");
            assert!(error.hint.unwrap_or_default().contains(hint), "{text}: {message}");
        }
    }

    #[test]
    fn files_are_read_as_editors_save_them() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("tenure.toml");
        let read = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            ConfigFile::read(&path, &node())
        };
        let file = read(b"\xef\xbb\xbfslots = 3\r\n\r\ncluster = 'photos'\r\n").unwrap();
        let lines: Vec<_> = file.entries.iter().map(|entry| (entry.key.as_str(), entry.line)).collect();
        assert_eq!(lines, [("slots", 1), ("cluster", 3)]);
        assert!(read(b"slots = 1\n# \xff").unwrap_err().message.ends_with("tenure.toml: line 2 is not UTF-8 text"));
        assert!(read(&vec![b'#'; 1024 * 1024 + 1]).unwrap_err().message.contains("longer than"));
        let missing = directory.path().join("missing.toml");
        let error = ConfigFile::read(&missing, &node()).unwrap_err();
        assert!(error.message.contains(&format!("{}: No such file", missing.display())), "{error:?}");
    }
}
