//! Settings of `tenure node` that exclude each other, need each other, or have no effect.
//!
//! The node's `Builder` checks the values. This module checks what only the command line knows: where a value comes
//! from, and how it was written. A setting's *source* is a flag, an environment variable, the configuration file or the
//! default.
//!
//! `StartArgs` has the parsed settings, and `check` runs all checks on them. `Sources` knows the origin of each setting
//! by its key: `sources.name(key)` is the setting as the user has written it, for use in messages. A warning has the
//! same type as an error, so `config_error` builds both.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;

use super::StartArgs;
use crate::sources::{SettingSource, Sources};

impl StartArgs {
    /// Refuses settings that exclude each other or have no effect. Returns warnings about questionable ones.
    pub(super) fn check(&self, sources: &Sources) -> Result<Vec<Diagnostic>, Diagnostic> {
        self.check_certificate(sources)?;
        self.check_storage(sources)?;
        self.check_paths(sources)?;
        parse::amounts_by_name(&self.resource).map_err(|why| config_error(why).hint("name each resource once"))?;
        self.check_zookeeper(sources)?;
        self.check_labels()?;
        check_client_flags(sources)?;
        check_misnamed_variables()?;
        Ok(self.labels_with_blanks().chain(without_unit(sources)).collect())
    }

    /// Refuses `ephemeral` beside a data directory. Only the flag may override `TENURE_DATA`, because that variable also
    /// serves other commands, and the container image sets it.
    fn check_storage(&self, sources: &Sources) -> Result<(), Diagnostic> {
        match (sources.source_of("ephemeral"), sources.source_of("data")) {
            _ if !self.ephemeral => Ok(()),
            (_, SettingSource::Default) | (SettingSource::Flag, SettingSource::Environment { .. }) => Ok(()),
            _ => {
                let (ephemeral, data) = (sources.name("ephemeral"), sources.name("data"));
                Err(config_error(format!("{ephemeral} and {data} exclude each other"))
                    .cause("an ephemeral node stores nothing on disk")
                    .hint("remove the first to keep the data, or the second to lose it at each restart"))
            }
        }
    }

    /// Refuses a path that the node would write, if another setting names it, too.
    fn check_paths(&self, sources: &Sources) -> Result<(), Diagnostic> {
        let data = (!self.ephemeral).then_some(&self.data);
        let written = [("audit-log", self.audit_log.as_ref()), ("http-socket", self.http_socket.as_ref())];
        let others = [
            ("data", data),
            ("config", self.config.as_ref()),
            ("secret", self.secret.as_ref()),
            ("join-token", self.join_token.as_ref()),
            ("store-config", self.store_config.as_ref()),
            ("tls-cert", self.tls_cert.as_ref()),
            ("tls-key", self.tls_key.as_ref()),
            ("tls-ca", self.tls_ca.as_ref()),
        ];
        // A file that does not exist yet cannot be canonicalized, so its absolute path is used.
        let resolved = |path: Option<&PathBuf>| path?.canonicalize().ok().or_else(|| std::path::absolute(path?).ok());
        for (one, path) in written {
            let Some(path) = resolved(path) else { continue };
            let is_same =
                |(other, other_path): &(&str, _)| *other != one && resolved(*other_path).as_ref() == Some(&path);
            if let Some((other, _)) = written.into_iter().chain(others).find(is_same) {
                let (one, other) = (sources.name(one), sources.name(other));
                return Err(config_error(format!("{one} and {other} both name {}", path.display()))
                    .hint("give each of them its own path"));
            }
        }
        Ok(())
    }

    /// Refuses settings that name only some of the three files that a certificate needs.
    fn check_certificate(&self, sources: &Sources) -> Result<(), Diagnostic> {
        let files = [("tls-cert", &self.tls_cert), ("tls-key", &self.tls_key), ("tls-ca", &self.tls_ca)];
        let first_given = files.iter().find(|(_, file)| file.is_some());
        let first_missing = files.iter().find(|(_, file)| file.is_none());
        let (Some(&(given, _)), Some(&(missing, _))) = (first_given, first_missing) else { return Ok(()) };
        Err(config_error(format!("{} needs --{missing}", sources.name(given)))
            .hint("set --tls-cert, --tls-key and --tls-ca, or none of them"))
    }

    /// Refuses a `--zookeeper-*` setting if the ZooKeeper port is off.
    fn check_zookeeper(&self, sources: &Sources) -> Result<(), Diagnostic> {
        let is_turned_off = |key: &str| key == "zookeeper-require-sasl" && !self.port.zookeeper_require_sasl;
        let given = sources.given.keys().find(|key| key.starts_with("zookeeper-") && !is_turned_off(key));
        let (Some(key), None) = (given, &self.port.zookeeper) else { return Ok(()) };
        Err(config_error(format!("{} has no effect without --zookeeper", sources.name(key)))
            .hint("set the address for ZooKeeper clients with --zookeeper, or remove the setting"))
    }

    /// Refuses a label with two values.
    fn check_labels(&self) -> Result<(), Diagnostic> {
        let mut seen = BTreeMap::new();
        for (key, value) in &self.label {
            if let Some(earlier) = seen.insert(key, value).filter(|earlier| *earlier != value) {
                let why = format!("the label `{key}={earlier}` has no effect, because `{key}={value}` follows it");
                return Err(config_error(why).hint("a label can have only one value; remove one, or use two names"));
            }
        }
        Ok(())
    }

    /// Returns warnings about labels with surrounding blanks.
    fn labels_with_blanks(&self) -> impl Iterator<Item = Diagnostic> {
        self.label.iter().filter(|(key, value)| key.trim() != key || value.trim() != value).map(|(key, value)| {
            let why = format!("the blanks in the label `{key}={value}` are a part of its name or value");
            config_error(why).hint(format!("write {}={}", key.trim(), value.trim()))
        })
    }
}

/// Returns warnings about numbers that were probably meant in another unit. ZooKeeper's own settings are in
/// milliseconds.
fn without_unit(sources: &Sources) -> Vec<Diagnostic> {
    let number = |key: &str| sources.text(key)?.trim().parse::<u64>().ok();
    let warning = |key: &str, number: u64, unit: &str, example: &str| {
        config_error(format!("{} has no unit, so it means {number} {unit}", sources.name(key)))
            .hint(format!("add a unit, as in {number}{example}"))
    };
    // Without a unit, a time is in seconds and a size in bytes. Only implausible values get a warning: a very long
    // timeout, a tiny size, or a history of a few minutes.
    let times = ["drain", "zookeeper-min-session", "zookeeper-max-session"].into_iter().filter_map(|key| {
        number(key).filter(|number| *number >= 1000).map(|number| warning(key, number, "seconds", "ms"))
    });
    let sizes = ["task-log", "all-task-logs", "history-size"].into_iter().filter_map(|key| {
        number(key).filter(|number| (1..=1024).contains(number)).map(|number| warning(key, number, "bytes", "MiB"))
    });
    let days = number("history").filter(|number| (1..=1000).contains(number));
    times.chain(sizes).chain(days.map(|number| warning("history", number, "seconds", "d"))).collect()
}

/// Refuses the flags that every verb accepts, but that only a client uses. Their environment variables are allowed,
/// because the commands of a node inherit them.
fn check_client_flags(sources: &Sources) -> Result<(), Diagnostic> {
    sources.client_flags.iter().try_for_each(|flag| {
        let hint = match flag.as_str() {
            "node" | "context" => "to name the other nodes, use --join",
            "ca" => "to set the node's certificate authority, use --tls-ca",
            "token-file" => "--join-token names the file with a join token",
            "timeout" => "--profile sets the timeouts of a node",
            "stale" => "give it to the commands that read",
            _ => return Ok(()),
        };
        Err(config_error(format!("--{flag} is for clients, and has no effect on a node")).hint(hint))
    })
}

/// Refuses variables that are named like a flag whose variable has another name.
fn check_misnamed_variables() -> Result<(), Diagnostic> {
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let Some(name) = ["TENURE_SECRET", "TENURE_JOIN_TOKEN"].into_iter().find(is_set) else { return Ok(()) };
    Err(config_error(format!("{name} has no effect"))
        .hint(format!("unset it; put the value in a file, and set {name}_FILE to its path")))
}

fn config_error(message: String) -> Diagnostic {
    Diagnostic::new(Code::Config, message)
}
