//! `tenure config`, and the settings of a node from all their sources.
//!
//! A value comes from a flag, an environment variable, the configuration file or the default, in this order. The values
//! of the file are added to the command line as flags before it is parsed. So they are checked like flags, also against
//! each other.
//!
//! The binary calls `EffectiveSettings::load` before it parses its arguments, `complete` to add the values of the file,
//! and `explain` if parsing fails. A *key* is the name of a setting in the file, which is its flag without the dashes.
//!
//! # Invariants
//!
//! * The flags of `tenure node` ([`StartArgs`]) define all settings. A new flag needs no change here.
//! * The value of a secret is never printed.
//! * `config show` ends with the error with which the node would refuse to start.

mod example;
mod file;

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args as _, Command};
use file::ConfigFile;
use serde::Serialize;
use serde_json::{Value, json};
use tenure_api::diagnostic::Diagnostic;
use tenure_cli::shell::exit::Exit;
use tenure_cli::shell::output::Output;
use tenure_cli::shell::words;

use crate::node::StartArgs;
use crate::sources::{SettingSource, Sources};

/// The verbs under `config`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Verb {
    /// Show the settings that `tenure node` would use with these flags, and where each value comes from
    ///
    /// Fails if the node would refuse to start with these settings.
    Show(Box<StartArgs>),
    /// Print a configuration file with all keys, their meanings and their defaults
    Example,
}

/// The settings of a node that the command line starts or describes.
#[derive(Debug, Default)]
pub(crate) struct EffectiveSettings {
    rows: Vec<PrintedSetting>,
    file: Option<ConfigFile>,
    /// The values of the file that no flag and no environment variable replaces, as arguments.
    arguments: Vec<OsString>,
    pub(crate) sources: Sources,
}

/// One setting, as it is printed.
#[derive(Debug, Serialize)]
struct PrintedSetting {
    key: String,
    /// A string, a list of strings, or a boolean. Null if there is no value.
    value: Value,
    #[serde(flatten)]
    source: SettingSource,
}

pub(crate) fn run(verb: Verb, settings: EffectiveSettings, output: &Output) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Show(flags) => show(*flags, settings, output)?,
        Verb::Example => example::text().lines().for_each(|line| output.line(line)),
    }
    Ok(Exit::OK)
}

/// Prints the settings, including settings that the node would refuse: their sources show where the mistake is.
fn show(flags: StartArgs, mut settings: EffectiveSettings, output: &Output) -> Result<(), Diagnostic> {
    if flags.config.is_none() {
        output.note("no configuration file is in use; to use one, set --config or TENURE_CONFIG");
    }
    if flags.ephemeral {
        settings.hide_data_directory();
    }
    let mut list = output.list("settings", &["KEY", "VALUE", "SOURCE"]);
    list.page(&settings.rows, |setting| &setting.key, PrintedSetting::cells);
    list.end(json!({}));
    // `rehearse` runs the checks of a node's start without starting the node.
    for Diagnostic { message, hint, .. } in flags.rehearse(&settings.sources)? {
        output.note(format!("warning: {message}; {}", hint.unwrap_or_default()));
    }
    Ok(())
}

impl EffectiveSettings {
    /// Finds the settings of the node that these arguments start or describe, and reads its configuration file. There
    /// are no settings if the arguments do something else. `command` is clap's definition of the command line,
    /// and `words` are the arguments of this process.
    pub(crate) fn load(command: &Command, words: &[OsString]) -> Result<Self, Diagnostic> {
        // Most commands do not start a node, and some of them must start fast.
        if !words.iter().any(|word| word == "node" || word == "config" || word == DOCTOR) {
            return Ok(Self::default());
        }
        // Mistakes are reported later, when the values of the file are known. This fails if help was requested.
        let matches = command.clone().ignore_errors(true).try_get_matches_from(words);
        let Some(given) = matches.as_ref().ok().and_then(flags_of_node) else { return Ok(Self::default()) };
        let node = node();
        let path: Option<&PathBuf> = given.get_one("config");
        let file = path.map(|path| ConfigFile::read(path, &node)).transpose()?;
        let mut settings = Self::new(&node, given, file);
        // `tenure doctor` is also a client, so the flags for clients are no mistake there.
        if matches.as_ref().is_ok_and(|matches| matches.subcommand_name() != Some(DOCTOR)) {
            let is_given = |flag: &&Arg| given.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine);
            let flags = command.get_arguments().filter(|flag| flag.is_global_set()).filter(is_given);
            settings.sources.client_flags = flags.filter_map(Arg::get_long).map(str::to_owned).collect();
        }
        Ok(settings)
    }

    /// Finds the value and the source of each setting. `node` defines the flags, and `given` has the parsed arguments.
    fn new(node: &Command, given: &ArgMatches, file: Option<ConfigFile>) -> Self {
        let (mut rows, mut arguments, mut sources) = (Vec::new(), Vec::new(), Sources::default());
        for flag in keys(node) {
            let is_on_command_line = given.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine);
            let variable = flag.get_env().filter(|_| words::is_in_environment(flag));
            let entry = file.as_ref().and_then(|file| Some((file, file.entry(flag)?)));
            let (values, source) = match (variable, entry) {
                _ if is_on_command_line => (values(flag, given), SettingSource::Flag),
                (Some(variable), _) => (
                    values(flag, given),
                    SettingSource::Environment { variable: variable.to_string_lossy().into_owned() },
                ),
                (None, Some((file, entry))) => {
                    arguments.extend(entry.arguments.iter().cloned());
                    let file = file.path.display().to_string();
                    (entry.values.clone(), SettingSource::File { file, line: entry.line })
                }
                (None, None) => (values(flag, given), SettingSource::Default),
            };
            if let Some(first) = values.first().filter(|_| !matches!(source, SettingSource::Default)) {
                sources.given.insert(key(flag).to_owned(), (source.clone(), first.to_string_lossy().into_owned()));
            }
            rows.push(PrintedSetting { key: key(flag).to_owned(), value: printed_value(flag, &values), source });
        }
        Self { rows, file, arguments, sources }
    }

    /// Shows that an ephemeral node has no data directory, although `TENURE_DATA` may name one.
    fn hide_data_directory(&mut self) {
        let source = self.sources.source_of("ephemeral");
        let is_overridden = |row: &&mut PrintedSetting| {
            row.key == "data"
                && matches!((source, &row.source), (SettingSource::Flag, SettingSource::Environment { .. }))
        };
        if let Some(row) = self.rows.iter_mut().find(is_overridden) {
            (row.value, row.source) = (Value::Null, source.clone());
        }
    }

    /// Adds the values of the configuration file to the arguments of the command line.
    pub(crate) fn complete(&self, words: &mut Vec<OsString>) {
        let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
        drop(words.splice(end..end, self.arguments.iter().cloned()));
    }

    /// Names the flags that come from the configuration file in an error about flags that exclude or need each other.
    pub(crate) fn explain(&self, mut error: clap::Error) -> clap::Error {
        let is_about_flag_combination =
            matches!(error.kind(), ErrorKind::ArgumentConflict | ErrorKind::MissingRequiredArgument);
        let is_from_file =
            |row: &&PrintedSetting| matches!(row.source, SettingSource::File { .. }) && row.value != false;
        let flags: Vec<String> = self.rows.iter().filter(is_from_file).map(|row| format!("--{}", row.key)).collect();
        if let Some(file) = self.file.as_ref().filter(|_| is_about_flag_combination && !flags.is_empty()) {
            let tip = format!("{} sets {}", file.path.display(), flags.join(", "));
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
        error
    }
}

impl PrintedSetting {
    fn cells(&self) -> Vec<String> {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let value = match &self.value {
            Value::Null => "-".to_owned(),
            Value::Array(values) => values.iter().map(text).collect::<Vec<_>>().join(","),
            value => text(value),
        };
        vec![self.key.clone(), value, self.source.to_string()]
    }
}

/// Returns a command with the flags of a node and nothing else.
fn node() -> Command {
    StartArgs::augment_args(Command::new("node"))
}

/// Returns the flags that are keys of the configuration file: all but the one that names the file.
fn keys(node: &Command) -> impl Iterator<Item = &Arg> {
    node.get_arguments().filter(|flag| flag.get_long().is_some() && flag.get_id() != "config")
}

/// Returns the key of a flag.
fn key(flag: &Arg) -> &str {
    flag.get_long().expect("`keys` returns no other flags")
}

/// Returns true if a flag has no value on the command line, and is a boolean in the file.
fn is_switch(flag: &Arg) -> bool {
    !flag.get_action().takes_values()
}

/// Returns true if the value of a flag must not be printed.
fn is_secret(flag: &Arg) -> bool {
    flag.is_hide_env_values_set()
}

/// Returns the arguments of the node that a command line starts or describes, if it does.
fn flags_of_node(matches: &ArgMatches) -> Option<&ArgMatches> {
    match matches.subcommand()? {
        ("node", node) => Some(node).filter(|node| node.subcommand().is_none()),
        ("config", config) => config.subcommand_matches("show"),
        (DOCTOR, doctor) => Some(doctor),
        _ => None,
    }
}

/// Returns the values of a flag from the command line, the environment or the default, as they were written. A path is
/// returned in its parsed form.
fn values(flag: &Arg, given: &ArgMatches) -> Vec<OsString> {
    let id = flag.get_id().as_str();
    if is_switch(flag) {
        let is_on = matches!(given.try_get_one::<bool>(id), Ok(Some(true)));
        return vec![is_on.to_string().into()];
    }
    if let Ok(Some(path)) = given.try_get_one::<PathBuf>(id) {
        return vec![path.into()];
    }
    given.get_raw(id).into_iter().flatten().map(OsStr::to_owned).collect()
}

/// Returns the values of a flag as `config show` prints them, with secrets hidden.
fn printed_value(flag: &Arg, values: &[OsString]) -> Value {
    if is_switch(flag) {
        return (values == ["true"]).into();
    }
    let text = |value: &OsString| {
        let is_hidden = is_secret(flag) || tenure_security::is_secret_text(Path::new(value));
        if is_hidden { "(hidden)".to_owned() } else { value.to_string_lossy().into_owned() }
    };
    let mut texts = values.iter().map(text);
    if matches!(flag.get_action(), ArgAction::Append) { texts.collect() } else { texts.next().into() }
}

/// The verb that checks the settings of a node.
const DOCTOR: &str = "doctor";

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(words: &[&str], text: &str) -> EffectiveSettings {
        let node = node();
        let given = node.clone().try_get_matches_from([&["node"], words].concat()).unwrap();
        let file = ConfigFile::parse(Path::new("tenure.toml"), text, &node).unwrap();
        EffectiveSettings::new(&node, &given, Some(file))
    }

    fn row(settings: &EffectiveSettings, key: &str) -> String {
        settings.rows.iter().find(|row| row.key == key).unwrap().cells().join(" ")
    }

    #[test]
    fn a_flag_counts_more_than_the_file_and_the_file_more_than_the_default() {
        let text = "# n1\ndrain = '2s'\njoin = ['a:1', 'b:1']\nlabel = 'zone=a'\ninsecure = true";
        let settings = settings(&["--drain", "1s", "--label=zone=b"], text);
        let mut arguments = settings.arguments.clone();
        arguments.sort();
        assert_eq!(arguments, ["--insecure", "--join=a:1", "--join=b:1"]);
        for (key, expected) in [
            ("drain", "drain 1s flag"),
            ("label", "label zone=b flag"),
            ("join", "join a:1,b:1 tenure.toml:3"),
            ("insecure", "insecure true tenure.toml:5"),
            ("listen", "listen 127.0.0.1:7400 default"),
            ("slots", "slots - default"),
            ("ephemeral", "ephemeral false default"),
        ] {
            assert_eq!(row(&settings, key), expected);
        }
        let json = serde_json::to_value(&settings.rows).unwrap();
        let join =
            json!({ "key": "join", "value": ["a:1", "b:1"], "source": "file", "file": "tenure.toml", "line": 3 });
        assert!(json.as_array().unwrap().contains(&join), "{json}");
    }

    #[test]
    fn the_file_is_read_only_for_a_node_and_its_description() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tenure.toml");
        std::fs::write(&path, "slots = 3").unwrap();
        let config = Command::new("config").subcommand(StartArgs::augment_args(Command::new("show")));
        let doctor = node().name("doctor");
        let command = Command::new("tenure").subcommand(node().subcommand(Command::new("found")));
        let command = command.subcommand(config).subcommand(doctor);
        let load = |words: &[&str]| {
            let mut words: Vec<OsString> =
                words.iter().map(|word| word.replace("FILE", path.to_str().unwrap()).into()).collect();
            EffectiveSettings::load(&command, &words).unwrap().complete(&mut words);
            words.pop().unwrap()
        };
        assert_eq!(load(&["tenure", "node", "--config", "FILE"]), "--slots=3");
        assert_eq!(load(&["tenure", "config", "show", "--config=FILE"]), "--slots=3");
        assert_eq!(load(&["tenure", "node", "--config=FILE", "--slots", "4"]), "4");
        assert_eq!(load(&["tenure", "node", "--config=FILE", "--"]), "--");
        assert_eq!(load(&["tenure", "node", "--config=FILE", "found"]), "found");
        assert_eq!(load(&["tenure", "node", "--config=FILE", "--help"]), "--help");
        assert_eq!(load(&["tenure", "doctor", "--config=FILE"]), "--slots=3");
    }

    #[test]
    fn a_secret_is_not_shown() {
        let flag = Arg::new("word").long("word").hide_env_values(true).value_parser(["sesame"]);
        let node = Command::new("node").arg(flag);
        let given = node.clone().try_get_matches_from(["node", "--word=sesame"]).unwrap();
        assert_eq!(row(&EffectiveSettings::new(&node, &given, None), "word"), "word (hidden) flag");
        let error = ConfigFile::parse(Path::new("tenure.toml"), "word = 'simsim'", &node).unwrap_err();
        assert_eq!(error.message, "tenure.toml:1:8: the value of `word` is not valid");
    }

    #[test]
    fn a_secret_in_place_of_a_path_is_not_shown() {
        let text = tenure_security::Secret::generate().to_text();
        let settings = settings(&[], &format!("secret = '{}'", *text));
        assert_eq!(row(&settings, "secret"), "secret (hidden) tenure.toml:1");
    }

    #[test]
    fn an_error_about_flags_of_the_file_names_them() {
        let flag = |name: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue);
        let mut command = Command::new("node").arg(flag("insecure").conflicts_with("b")).arg(flag("b"));
        let error = command.try_get_matches_from_mut(["node", "--insecure", "--b"]).unwrap_err();
        let error = settings(&[], "insecure = true").explain(error).to_string();
        assert!(error.contains("tip: tenure.toml sets --insecure"), "{error}");
    }
}
