//! The export of traces from `tenure node`, with the environment variables of OpenTelemetry.
//!
//! Suppose that an operator sets `OTEL_EXPORTER_OTLP_ENDPOINT`. The node then sends the spans of its attempts to that
//! *collector*, over OTLP, the protocol of OpenTelemetry. This needs the Cargo feature `otel`, so `SpanExport` has two
//! implementations, and the one without the feature only warns. Functions take the look-up of variables as an argument,
//! so that tests can replace it.

use tenure::Builder;
use tenure_api::diagnostic::Diagnostic;

/// The export of the spans of this process. Without a collector, it does nothing.
pub(crate) struct SpanExport {
    #[cfg(feature = "otel")]
    provider: Option<opentelemetry_sdk::trace::SdkTracerProvider>,
}

#[cfg(feature = "otel")]
impl SpanExport {
    /// Begins the export, if a collector is named. `name` is the name of the node.
    pub(crate) fn start(name: Option<String>) -> Result<Self, Diagnostic> {
        use opentelemetry::KeyValue;
        use opentelemetry_otlp::{WithExportConfig as _, WithHttpConfig as _};
        use opentelemetry_sdk::Resource;
        use opentelemetry_sdk::resource::TelemetryResourceDetector;
        use tenure_api::diagnostic::Code;

        if !is_wanted(variable) {
            return Ok(Self { provider: None });
        }
        let unusable = |why: String| {
            Diagnostic::new(Code::Config, format!("cannot export traces: {why}")).hint(
                "OTEL_EXPORTER_OTLP_ENDPOINT must be the HTTP port of a collector, such as http://localhost:4318; \
                       HTTPS needs the system's root certificates, or SSL_CERT_FILE",
            )
        };
        let mut exporter = opentelemetry_otlp::SpanExporter::builder().with_http().with_protocol(protocol(variable));
        if uses_plain_http(variable) {
            exporter = exporter.with_http_client(client_without_roots().map_err(|error| unusable(error.to_string()))?);
        }
        let exporter = exporter.build().map_err(|error| unusable(error.to_string()))?;
        // Later attributes replace earlier ones.
        let resource = Resource::builder_empty()
            .with_service_name("tenure")
            .with_attributes(name.map(|name| KeyValue::new("service.instance.id", name)))
            .with_detector(Box::new(TelemetryResourceDetector))
            .with_attributes(attributes(&variable("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default()))
            .with_attributes(variable("OTEL_SERVICE_NAME").map(|name| KeyValue::new("service.name", name)))
            .build();
        let provider = opentelemetry_sdk::trace::SdkTracerProvider::builder().with_resource(resource);
        let provider = provider.with_batch_exporter(exporter).build();
        opentelemetry::global::set_tracer_provider(provider.clone());
        Ok(Self { provider: Some(provider) })
    }

    /// Lets a node trace its attempts, if their spans are exported.
    pub(crate) fn enable_on(&self, node: Builder) -> Builder {
        if self.provider.is_some() { node.traces() } else { node }
    }

    /// Sends the last spans.
    pub(crate) fn end(self) {
        if let Some(Err(error)) = self.provider.map(|provider| provider.shutdown_with_timeout(SHUTDOWN_TIMEOUT)) {
            tracing::warn!(%error, "the last spans were not exported");
        }
    }
}

#[cfg(not(feature = "otel"))]
impl SpanExport {
    pub(crate) fn start(_name: Option<String>) -> Result<Self, Diagnostic> {
        if is_wanted(variable) {
            tracing::warn!(
                "a collector is configured, but this build exports no traces; \
                 build it with `cargo install --locked --path node --features otel`"
            );
        }
        Ok(Self {})
    }

    pub(crate) fn enable_on(&self, node: Builder) -> Builder {
        node
    }

    pub(crate) fn end(self) {}
}

/// Returns a variable of the environment. An empty one counts as not set.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// Returns true if the variables ask for an export by OTLP, or name a collector and no other exporter.
fn is_wanted(variable: impl Fn(&str) -> Option<String>) -> bool {
    let is_disabled = variable("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let has_collector = || exporter_setting(&variable, "ENDPOINT").is_some();
    let has_otlp =
        |exporters: String| tenure_api::parse::list(&exporters).any(|name| name.eq_ignore_ascii_case("otlp"));
    !is_disabled && variable("OTEL_TRACES_EXPORTER").map_or_else(has_collector, has_otlp)
}

/// Returns the protocol that the variables name. The default is protobuf, as the OpenTelemetry standard demands; the
/// library would choose JSON.
#[cfg(feature = "otel")]
fn protocol(variable: impl Fn(&str) -> Option<String>) -> opentelemetry_otlp::Protocol {
    match exporter_setting(variable, "PROTOCOL").map(|name| name.to_ascii_lowercase()).as_deref() {
        Some("http/json") => return opentelemetry_otlp::Protocol::HttpJson,
        Some("http/protobuf") | None => {}
        Some(other) => {
            tracing::warn!("traces are sent as http/protobuf, because this build lacks the protocol {other}")
        }
    }
    opentelemetry_otlp::Protocol::HttpBinary
}

/// Returns true if the collector is reached without TLS, as the default one is.
#[cfg(feature = "otel")]
fn uses_plain_http(variable: impl Fn(&str) -> Option<String>) -> bool {
    exporter_setting(variable, "ENDPOINT").is_none_or(|endpoint| endpoint.to_ascii_lowercase().starts_with("http://"))
}

/// Returns a client like the exporter's own, but without root certificates. That one cannot be created on a machine
/// that has none, such as a small container, even for plain HTTP.
#[cfg(feature = "otel")]
fn client_without_roots() -> reqwest::Result<reqwest::blocking::Client> {
    let timeout_ms = exporter_setting(variable, "TIMEOUT").and_then(|ms| ms.parse().ok());
    let timeout =
        timeout_ms.map_or(opentelemetry_otlp::OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT, std::time::Duration::from_millis);
    // A blocking client must not be created on a thread of the runtime.
    let build = move || reqwest::blocking::Client::builder().timeout(timeout).tls_certs_only([]).build();
    std::thread::spawn(build).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Returns the attributes in a string such as `team=a%20b,zone=1`. The library would leave the escapes in them.
#[cfg(feature = "otel")]
fn attributes(text: &str) -> impl Iterator<Item = opentelemetry::KeyValue> {
    let plain = |text: &str| String::from_utf8_lossy(&tenure_api::endpoint::unescaped_path(text.trim())).into_owned();
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    pairs.map(move |(name, value)| opentelemetry::KeyValue::new(plain(name), plain(value)))
}

/// Returns a setting of the exporter: the setting for traces, or else the general setting, which also covers metrics
/// and logs.
fn exporter_setting(variable: impl Fn(&str) -> Option<String>, setting: &str) -> Option<String> {
    variable(&format!("OTEL_EXPORTER_OTLP_TRACES_{setting}"))
        .or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{setting}")))
}

/// The longest time for which a node that stops waits for the collector.
#[cfg(feature = "otel")]
const SHUTDOWN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    fn of(all: &str) -> impl Fn(&str) -> Option<String> {
        move |name| all.split(' ').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
    }

    #[test]
    fn the_named_exporter_counts_more_than_a_collector() {
        assert!(is_wanted(of("OTEL_EXPORTER_OTLP_ENDPOINT=x")) && is_wanted(of("OTEL_TRACES_EXPORTER=console,OTLP")));
        for all in ["", "OTEL_EXPORTER_OTLP_ENDPOINT=x OTEL_TRACES_EXPORTER=none"] {
            assert!(!is_wanted(of(all)), "{all}");
        }
    }

    #[cfg(feature = "otel")]
    #[test]
    fn only_a_collector_with_https_needs_root_certificates() {
        let both = "OTEL_EXPORTER_OTLP_ENDPOINT=http://a OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=https://b";
        let found = ["", "OTEL_EXPORTER_OTLP_ENDPOINT=HTTP://a", both].map(|all| uses_plain_http(of(all)));
        assert_eq!(found, [true, true, false]);
    }

    #[cfg(feature = "otel")]
    #[test]
    fn attributes_are_unescaped() {
        let found: Vec<_> = attributes("team = a%2C%20b+c,,").collect();
        assert_eq!(found, [opentelemetry::KeyValue::new("team", "a, b+c")]);
    }

    #[cfg(feature = "otel")]
    #[test]
    fn the_default_protocol_is_that_of_the_standard() {
        use opentelemetry_otlp::Protocol::{HttpBinary, HttpJson};
        let both = "OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf OTEL_EXPORTER_OTLP_TRACES_PROTOCOL=http/json";
        assert_eq!([protocol(of("")), protocol(of(both))], [HttpBinary, HttpJson]);
    }
}
