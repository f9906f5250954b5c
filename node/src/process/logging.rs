//! Log lines on standard error, as logfmt or JSON, and spans of traced requests.

use anyhow::{Context as _, ensure};
use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use saturn_cluster::spans;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Metadata, Subscriber};
use tracing_subscriber::filter::{FilterExt as _, filter_fn};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Registry, reload};

use super::log_writer::LogWriter;
use crate::config::{Config, LogFormat};

/// Handle for changing the log level at run time.
pub(crate) struct LogLevel(reload::Handle<EnvFilter, Registry>);

impl LogLevel {
    /// Changes the log level.
    pub(crate) fn set(&self, level: &str) {
        // This fails only if the subscriber has been dropped.
        let _ = filter(level).map(|filter| self.0.reload(filter));
    }
}

/// Builds the log filter. Libraries log only warnings and errors, with two exceptions. h2 logs only errors,
/// because it warns about clients that disconnect. openraft is off, because it logs an error for every
/// unanswered vote request, and the errors that matter are returned as results.
fn filter(level: &str) -> anyhow::Result<EnvFilter> {
    // The target `saturn` is a prefix that matches all of Saturn's crates.
    format!("warn,openraft=off,h2=error,saturn={level}").parse().context("cannot parse the log level")
}

/// A filter for messages below `level`, and the handle that changes it.
pub(crate) fn filtering(level: &str) -> anyhow::Result<(reload::Layer<EnvFilter, Registry>, LogLevel)> {
    let (layer, handle) = reload::Layer::new(filter(level)?);
    Ok((layer, LogLevel(handle)))
}

/// Starts logging and tracing. Shut the provider down on exit, or the last spans are lost.
pub(crate) fn start(config: &Config) -> anyhow::Result<(LogLevel, SdkTracerProvider)> {
    let (filter, level) = filtering(&config.log_level)?;
    let filter = filter.and(filter_fn(|metadata| metadata.is_event()));
    let tracer = tracer(config)?;
    let spans = tracing_opentelemetry::layer()
        .with_tracer(tracer.tracer("saturn"))
        .with_location(false)
        .with_threads(false)
        .with_target(false)
        .with_level(false)
        .with_tracked_inactivity(false)
        .with_filter(filter_fn(|metadata| metadata.is_span()).with_max_level_hint(LevelFilter::INFO));
    let writer = LogWriter::start(std::io::stderr()).context("cannot start the log thread")?;
    let lines = match config.log_format {
        LogFormat::Logfmt => tracing_logfmt::builder().with_target(false).layer().with_writer(writer).boxed(),
        LogFormat::Json => tracing_subscriber::fmt::layer().json().with_writer(writer).boxed(),
    };
    let subscriber =
        tracing_subscriber::registry().with(lines.with_filter(filter)).with(spans).with(WithinTraced);
    subscriber.try_init().context("logging is already initialized")?;
    Ok((level, tracer))
}

/// Enables only the spans within a traced request, so that other requests cost nothing. It is a layer, because the
/// registry creates a span even if the filters of all layers reject it.
struct WithinTraced;

impl WithinTraced {
    fn is_ours(metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("saturn")
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for WithinTraced {
    fn enabled(&self, metadata: &Metadata<'_>, context: Context<'_, S>) -> bool {
        let is_traced = || metadata.name() == spans::REQUEST || context.lookup_current().is_some();
        !metadata.is_span() || Self::is_ours(metadata) && is_traced()
    }

    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if !metadata.is_span() {
            Interest::always()
        } else if Self::is_ours(metadata) {
            Interest::sometimes()
        } else {
            Interest::never()
        }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }
}

/// Keeps spans in memory, and sends them to a collector if there is one.
fn tracer(config: &Config) -> anyhow::Result<SdkTracerProvider> {
    let about = [
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        KeyValue::new("service.instance.id", config.node_id.clone()),
    ];
    let resource = Resource::builder().with_service_name("saturn").with_attributes(about).build();
    let provider =
        SdkTracerProvider::builder().with_resource(resource).with_span_processor(spans::SpanBuffer);
    let Some(endpoint) = &config.tracing.endpoint else { return Ok(provider.build()) };
    ensure!(
        endpoint.starts_with("http://"),
        "--tracing.endpoint is {endpoint}, but must start with http://: to use TLS, forward spans through a \
         local collector"
    );
    let exporter = SpanExporter::builder().with_tonic().with_endpoint(endpoint).build();
    let exporter = exporter.with_context(|| format!("cannot use --tracing.endpoint {endpoint}"))?;
    Ok(provider.with_batch_exporter(exporter).build())
}
