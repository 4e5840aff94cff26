//! The flags with which `task replay` and `job retry` change the options of the tasks that run again.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::types::{ChangedOptions, millis};

use super::retries::{RetryFlags, with_help_for_changes};
use super::{AskedResources, check_needs, header};
use crate::tasks::options::headings;

/// New options for tasks that run again.
#[derive(Debug, clap::Args)]
#[command(mut_args = with_help_for_changes)]
pub(crate) struct OptionChanges {
    #[command(flatten)]
    retry: RetryFlags,
    /// New priority
    #[arg(long, allow_negative_numbers = true, help_heading = headings::SCHEDULING)]
    priority: Option<i32>,
    /// Add or replace a label that the node must have; may be repeated
    #[arg(long, value_parser = parse::label, value_name = "KEY=VALUE", help_heading = headings::RESOURCES)]
    needs: Vec<(String, String)>,
    /// Stop requiring this label; may be repeated
    #[arg(long, value_parser = name, value_name = "KEY", help_heading = headings::RESOURCES)]
    without_label: Vec<String>,
    /// Add or replace a header; may be repeated
    #[arg(long = "task-header", value_parser = header, value_name = "NAME=VALUE")]
    #[arg(help_heading = headings::RECORD)]
    headers: Vec<(String, String)>,
    /// Remove this header; may be repeated
    #[arg(long, value_parser = name, value_name = "NAME", help_heading = headings::RECORD)]
    without_header: Vec<String>,
    /// New tenant; an empty name removes the tenant
    #[arg(long, value_name = "NAME", help_heading = headings::SCHEDULING)]
    tenant: Option<String>,
    /// New retention period of the record of the finished task; a task in a job is kept as long as its job
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    #[arg(visible_alias = "retention", help_heading = headings::RECORD)]
    pub(crate) keep: Option<Duration>,
    #[command(flatten)]
    pub(crate) resources: AskedResources,
}

impl OptionChanges {
    /// Returns the changes other than resources, if there are any.
    pub(crate) fn options(&self) -> Result<Option<ChangedOptions>, Diagnostic> {
        check_needs(&self.needs)?;
        let options = ChangedOptions {
            priority: self.priority,
            needs: changes_by_name(&self.needs, &self.without_label)?,
            headers: changes_by_name(&self.headers, &self.without_header)?,
            tenant: self.tenant.clone(),
            keep_ms: self.keep.map(millis),
            ..ChangedOptions::from(self.retry.settings())
        };
        Ok((options != ChangedOptions::default()).then_some(options))
    }
}

/// Returns the changes to labels or headers, by name: the new value, or `None` for a name to remove.
fn changes_by_name(
    set: &[(String, String)],
    removed: &[String],
) -> Result<BTreeMap<String, Option<String>>, Diagnostic> {
    if let Some((name, _)) = set.iter().find(|(name, _)| removed.contains(name)) {
        return Err(Diagnostic::new(Code::Usage, format!("`{name}` cannot be both set and removed")));
    }
    let set = set.iter().map(|(name, text)| (name.clone(), Some(text.clone())));
    Ok(set.chain(removed.iter().map(|name| (name.clone(), None))).collect())
}

/// Parses the name of a label or header to remove. Refuses `NAME=VALUE`, which would remove nothing.
fn name(text: &str) -> Result<String, String> {
    text.split_once('=').map_or_else(|| Ok(text.to_owned()), |(name, _)| Err(format!("give only the name `{name}`")))
}
