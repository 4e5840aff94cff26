//! The flags that `task replay` and `job retry` have in common.

use std::collections::BTreeMap;
use std::time::Duration;

use api::diagnostic::{Code, Diagnostic};
use api::parse;
use api::types::{ChangedOptions, Jitter, millis};

use super::{AskedResources, check_needs, header};

/// New options for tasks that run again.
#[derive(Debug, clap::Args)]
pub(crate) struct Changes {
    /// New time limit for one attempt; 0s removes it
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    attempt_timeout: Option<Duration>,
    /// New number of retries after failed attempts
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// New wait before the first retry
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    backoff: Option<Duration>,
    /// New longest wait before a retry
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    backoff_max: Option<Duration>,
    /// New random part of that wait
    #[arg(long, value_parser = ["quarter", "full", "none"], value_name = "CHOICE")]
    jitter: Option<String>,
    /// New priority
    #[arg(long, allow_negative_numbers = true)]
    priority: Option<i32>,
    /// Add or replace a label that the node must have; can be repeated
    #[arg(long, value_parser = parse::label, value_name = "KEY=VALUE")]
    needs: Vec<(String, String)>,
    /// Remove the need for this label; can be repeated
    #[arg(long, value_parser = name, value_name = "KEY")]
    without_label: Vec<String>,
    /// Add or replace a header; can be repeated
    #[arg(long = "task-header", alias = "header", value_parser = header, value_name = "NAME=VALUE")]
    headers: Vec<(String, String)>,
    /// Remove this header; can be repeated
    #[arg(long, value_parser = name, value_name = "NAME")]
    without_header: Vec<String>,
    /// New tenant; an empty name removes it
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// New time that the record is kept after its end; a task of a job stays as long as its job
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    keep: Option<Duration>,
    #[command(flatten)]
    pub(crate) resources: AskedResources,
}

impl Changes {
    /// Returns the changes other than resources, if there are any.
    pub(crate) fn options(&self) -> Result<Option<ChangedOptions>, Diagnostic> {
        check_needs(&self.needs)?;
        let options = ChangedOptions {
            retries: self.retries,
            timeout_ms: self.attempt_timeout.map(millis),
            backoff_ms: self.backoff.map(millis),
            backoff_max_ms: self.backoff_max.map(millis),
            jitter: self.jitter.as_deref().map(Jitter::from),
            priority: self.priority,
            needs: texts(&self.needs, &self.without_label)?,
            headers: texts(&self.headers, &self.without_header)?,
            tenant: self.tenant.clone(),
            keep_ms: self.keep.map(millis),
        };
        Ok((options != ChangedOptions::default()).then_some(options))
    }
}

fn texts(set: &[(String, String)], removed: &[String]) -> Result<BTreeMap<String, Option<String>>, Diagnostic> {
    if let Some((name, _)) = set.iter().find(|(name, _)| removed.contains(name)) {
        return Err(Diagnostic::new(Code::Usage, format!("`{name}` cannot be both set and removed")));
    }
    let set = set.iter().map(|(name, text)| (name.clone(), Some(text.clone())));
    Ok(set.chain(removed.iter().map(|name| (name.clone(), None))).collect())
}

/// Refuses a name with a value, which would remove nothing.
fn name(text: &str) -> Result<String, String> {
    text.split_once('=').map_or_else(|| Ok(text.to_owned()), |(name, _)| Err(format!("give only the name `{name}`")))
}
