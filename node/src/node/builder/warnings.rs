//! Warnings about settings with which a node starts, but which do not do what they seem to.

use std::net::SocketAddr;

use actors::Storage;
use api::diagnostic::{Code, Diagnostic};
use sdk::handler::task_logs;

use super::Builder;

impl Builder {
    /// Returns the warnings that the start would log.
    #[doc(hidden)]
    #[must_use]
    pub fn warnings(&self) -> Vec<Diagnostic> {
        let mut warnings = Vec::new();
        let mut warn = |message: String, hint: &str| warnings.push(Diagnostic::new(Code::Config, message).hint(hint));
        if let (Storage::Memory, Some(directory)) = (&self.storage, &self.named_directory) {
            let why =
                format!("the data directory {} has no effect: `ephemeral()` was called later", directory.display());
            warn(why, "remove that call to keep the data");
        }
        if self.http.is_none() && (self.is_https || self.advertise_http.is_some()) {
            warn("settings for HTTP have no effect: the node has no HTTP address".into(), "add one with `http(..)`");
        }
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
        let task_logs::LogLimits { attempt, node } = self.task_logs;
        // A user who has lowered only the node's limit gets no warning about the default limit for an attempt.
        if attempt > node && attempt != task_logs::LogLimits::default().attempt {
            let why =
                format!("the output limit for one attempt ({attempt} bytes) exceeds that for all attempts ({node})");
            warn(why, "raise the limit for all attempts");
        }
        if self.store_config.is_some() && !self.store.as_ref().is_some_and(|place| place.starts_with("s3://")) {
            warn("--store-config has no effect without a bucket".into(), "name one with --store s3://BUCKET/PREFIX");
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_without_its_effect_is_named() {
        let plain = || Builder::new("photos".into());
        for (builder, said) in [
            (plain().data_dir("kept").ephemeral(), "the data directory kept has no effect"),
            (plain().https(), "no HTTP address"),
            (plain().http("127.0.0.1:0").advertise_http("0.0.0.0:80"), "cannot connect"),
            (plain().store("shared").store_config("keys"), "without a bucket"),
            (plain().voters(4), "4 voters"),
            (plain().task_logs(2 << 30, 1 << 30), "output limit for one attempt"),
        ] {
            let warnings = builder.warnings();
            assert!(warnings.len() == 1 && warnings[0].message.contains(said), "{said}: {warnings:?}");
        }
        let durable = plain().ephemeral().data_dir("kept");
        assert!(matches!(durable.storage, Storage::Folder(_)));
        for builder in [plain(), plain().ephemeral(), plain().voters(3), durable] {
            assert_eq!(builder.warnings(), []);
        }
    }
}
