//! The export of traces from `tenure node`, with the environment variables of OpenTelemetry.

use api::diagnostic::Diagnostic;
use tenure::Builder;

/// The export of the spans of this process. Without a collector, it does nothing.
pub(crate) struct Export {
    #[cfg(feature = "otel")]
    provider: Option<opentelemetry_sdk::trace::SdkTracerProvider>,
}

#[cfg(feature = "otel")]
impl Export {
    /// Begins the export, if a collector is named. `name` is that of the node.
    pub(crate) fn start(name: Option<String>) -> Result<Self, Diagnostic> {
        use api::diagnostic::Code;
        use opentelemetry::KeyValue;
        use opentelemetry_sdk::Resource;

        if !is_wanted() {
            return Ok(Self { provider: None });
        }
        let exporter = opentelemetry_otlp::SpanExporter::builder().with_http().build().map_err(|error| {
            Diagnostic::new(Code::Config, format!("cannot export traces: {error}"))
                .hint("set OTEL_EXPORTER_OTLP_ENDPOINT to the HTTP port of a collector, such as http://localhost:4318")
        })?;
        let service = std::env::var("OTEL_SERVICE_NAME").unwrap_or_else(|_| "tenure".to_owned());
        let instance = name.map(|name| KeyValue::new("service.instance.id", name));
        let resource = Resource::builder().with_service_name(service).with_attributes(instance).build();
        let provider = opentelemetry_sdk::trace::SdkTracerProvider::builder().with_resource(resource);
        let provider = provider.with_batch_exporter(exporter).build();
        opentelemetry::global::set_tracer_provider(provider.clone());
        Ok(Self { provider: Some(provider) })
    }

    /// Lets a node trace its attempts, if their spans are exported.
    pub(crate) fn of(&self, node: Builder) -> Builder {
        if self.provider.is_some() { node.traces() } else { node }
    }

    /// Sends the last spans.
    pub(crate) fn end(self) {
        if let Some(Err(error)) = self.provider.map(|provider| provider.shutdown_with_timeout(LAST_SPANS)) {
            tracing::warn!(%error, "the last spans were not exported");
        }
    }
}

#[cfg(not(feature = "otel"))]
impl Export {
    pub(crate) fn start(_name: Option<String>) -> Result<Self, Diagnostic> {
        if is_wanted() {
            tracing::warn!("a collector is named, but this build exports no traces; build it with `--features otel`");
        }
        Ok(Self {})
    }

    pub(crate) fn of(&self, node: Builder) -> Builder {
        node
    }

    pub(crate) fn end(self) {}
}

/// Returns true if the environment names a collector.
fn is_wanted() -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_disabled = std::env::var("OTEL_SDK_DISABLED").is_ok_and(|value| value.eq_ignore_ascii_case("true"));
    !is_disabled && ["OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"].into_iter().any(is_set)
}

/// The longest time for which a node that stops waits for the collector.
#[cfg(feature = "otel")]
const LAST_SPANS: std::time::Duration = std::time::Duration::from_secs(2);
