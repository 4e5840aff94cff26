//! Settings that do not do what they seem to. A setting without any effect is an error, and the others get a warning.

use std::net::SocketAddr;

use tenure_actors::Storage;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_sdk::handler::task_logs;

use super::Builder;

impl Builder {
    /// Refuses a setting that would have no effect.
    pub(super) fn check_effects(&self) -> Result<(), Diagnostic> {
        let refuse = |message: &str, hint: &str| Err(Diagnostic::new(Code::Config, message).hint(hint));
        if let (Storage::Memory, Some(directory)) = (&self.storage, &self.named_directory) {
            let why = format!("the data directory {} has no effect on an ephemeral node", directory.display());
            return refuse(&why, "remove `ephemeral()` to keep the data, or else `data_dir(..)`");
        }
        if self.http.is_none() && (self.is_https || self.advertise_http.is_some()) {
            return refuse("settings for HTTP have no effect: the node has no HTTP address", "add one with `http(..)`");
        }
        if !self.tls_names.is_empty() && self.secret.is_none() {
            let hint = "only a node with --secret issues itself a certificate; add that, or remove the name";
            return refuse("--tls-name has no effect without a secret", hint);
        }
        if self.store_config.is_some() && !self.store.as_ref().is_some_and(|place| place.starts_with("s3://")) {
            return refuse("--store-config has no effect without a bucket", "name one with --store s3://BUCKET/PREFIX");
        }
        let task_logs::LogLimits { attempt, node } = self.task_logs;
        // A user may lower the node's limit without touching the default limit for an attempt.
        if attempt > node && attempt != task_logs::LogLimits::default().attempt {
            let why =
                format!("the output limit for one attempt ({attempt} bytes) exceeds that for all attempts ({node})");
            return refuse(&why, "raise --all-task-logs, or lower --task-log");
        }
        Ok(())
    }

    /// Returns the warnings that the start would log.
    #[doc(hidden)]
    #[must_use]
    pub fn warnings(&self) -> Vec<Diagnostic> {
        let mut warnings = Vec::new();
        let mut warn = |message: String, hint: &str| warnings.push(Diagnostic::new(Code::Config, message).hint(hint));
        let advertised: Option<SocketAddr> = self.advertise_http.as_ref().and_then(|address| address.parse().ok());
        if let Some(address) = advertised.filter(|address| address.ip().is_unspecified()) {
            let why = format!("other machines cannot connect to the advertised HTTP address {address}");
            warn(why, "advertise an address of this machine that they can reach");
        }
        if let Some(voters) = self.voters.filter(|voters| ![1, 3, 5, 7].contains(voters)) {
            warn(format!("no cluster is created with {voters} voters: the number is rounded"), "choose 1, 3, 5 or 7");
        }
        if self.slots > 0 && self.has_too_many_labels_to_detect() {
            let why = format!("the node detects no CPUs, memory or GPUs, because it has {} labels", self.labels.len());
            warn(why, "remove labels: each resource counts as two of them");
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain() -> Builder {
        Builder::new("photos".into())
    }

    #[test]
    fn a_setting_without_effect_is_refused() {
        for (mut builder, said) in [
            (plain().data_dir("kept").ephemeral(), "the data directory kept has no effect"),
            (plain().https(), "no HTTP address"),
            (plain().tls_name("example.org"), "without a secret"),
            (plain().store("shared").store_config("keys"), "without a bucket"),
            (plain().task_logs(2 << 30, 1 << 30), "output limit for one attempt"),
            (plain().result_retention(std::time::Duration::MAX), "longer than the task history"),
        ] {
            let error = builder.check().map(drop).unwrap_err();
            assert!(error.message.contains(said), "{said}: {error:?}");
        }
        for mut builder in [plain(), plain().ephemeral(), plain().voters(3), plain().ephemeral().data_dir("kept")] {
            assert!(builder.check().is_ok() && builder.warnings().is_empty());
        }
    }

    #[test]
    fn a_questionable_setting_gets_a_warning() {
        for (builder, said) in [
            (plain().http("127.0.0.1:0").advertise_http("0.0.0.0:80"), "cannot connect"),
            (plain().voters(4), "4 voters"),
        ] {
            let warnings = builder.warnings();
            assert!(warnings.len() == 1 && warnings[0].message.contains(said), "{said}: {warnings:?}");
        }
    }
}
