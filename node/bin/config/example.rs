//! `tenure config example`: a configuration file that is made from the flags.

use clap::{Arg, ArgAction};
use serde_json::Value;

use super::{is_switch, key, keys, node};

/// Returns a file with all keys. Every line is a comment, so the file changes nothing until a user edits it.
pub(super) fn text() -> String {
    let mut text = HEAD.to_owned();
    for flag in keys(&node()) {
        let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
        let possible: Vec<String> =
            flag.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect();
        let possible = if possible.is_empty() { String::new() } else { format!(" ({})", possible.join(", ")) };
        text.push_str(&format!("\n# {help}{possible}\n# {} = {}\n", key(flag), default(flag)));
    }
    text
}

/// Returns the default of a flag as TOML, or the name of its value if it has no default.
fn default(flag: &Arg) -> String {
    if is_switch(flag) {
        return "false".to_owned();
    }
    let value = flag.get_default_values().first().map(|value| value.to_string_lossy().into_owned());
    let name = || flag.get_value_names().and_then(|names| names.first()).map(ToString::to_string);
    match value {
        Some(number) if number.parse::<i64>().is_ok() => number,
        None if matches!(flag.get_action(), ArgAction::Append) => "[]".to_owned(),
        // A JSON string is also a valid TOML string.
        value => Value::from(value.or_else(name).unwrap_or_default()).to_string(),
    }
}

const HEAD: &str = "\
# Configuration of a Tenure node, for `tenure node --config FILE`.
#
# Each key is a flag of `tenure node`. Flags and environment variables take precedence. A relative path is relative to
# the directory of this file, and `~` is the home directory. `tenure config show --config FILE` checks the file, and
# shows all settings.
";

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::file::ConfigFile;
    use super::*;

    #[test]
    fn the_example_has_every_key_with_its_default() {
        let (node, text) = (node(), text());
        let parse = |text: &str| ConfigFile::parse(Path::new("tenure.toml"), text, &node).unwrap();
        for flag in keys(&node) {
            assert!(parse(&text).entry(flag).is_none(), "all lines are comments");
            let begin = format!("# {} = ", key(flag));
            let line = text.lines().find(|line| line.starts_with(&begin)).expect("every key has a line");
            if let Some(default) = flag.get_default_values().first() {
                let file = parse(&line[2..]);
                assert_eq!(file.entry(flag).unwrap().values, [default.to_os_string()], "{line}");
            }
        }
    }
}
