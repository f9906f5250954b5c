//! Sends the HTTP request of a scrape, and reads and decompresses the response.

use std::io::Read as _;

use anyhow::{Context as _, anyhow};
use saturn_formats::decoders::ExpositionFormat;
use saturn_model::MemoryPool;

use super::target::Target;
use crate::client::{self, HttpClient};
use crate::config::Config;
use crate::config::job::{Job, NameValidation, ScrapeProtocol};
use crate::exposition::syntax_of;

/// The error message for a body that exceeds the size limit.
pub(super) const TOO_LARGE: &str = "body size limit exceeded";

/// The memory budget for all response bodies that are being received: two of the largest that the configuration
/// allows. Only one body is decompressed at a time.
pub(super) fn body_memory(config: &Config) -> MemoryPool {
    let limits = config.scrape_configs.iter().filter_map(|job| job.body_size_limit);
    let limits = limits.chain(config.global.body_size_limit).map(|size| size.0);
    let largest = limits.fold(client::BODY_BYTES_MAX, usize::max);
    MemoryPool::new(largest.saturating_mul(2))
}

/// Builds the `Accept` header as Prometheus does.
pub(super) fn accept(job: &Job) -> String {
    const ALL: [ScrapeProtocol; 5] = [
        ScrapeProtocol::Protobuf,
        ScrapeProtocol::OpenMetrics1,
        ScrapeProtocol::OpenMetrics0,
        ScrapeProtocol::Text1,
        ScrapeProtocol::Text0,
    ];
    let protocols = job
        .scrape_protocols
        .as_deref()
        .unwrap_or(if job.scrape_native_histograms == Some(true) { &ALL } else { &ALL[1..] });
    let escaping = if job.metric_name_validation_scheme == Some(NameValidation::Legacy) {
        "underscores"
    } else {
        "allow-utf-8"
    };
    let escaping = job.metric_name_escaping_scheme.as_deref().unwrap_or(escaping);
    let types = protocols.iter().map(|protocol| match protocol {
        ScrapeProtocol::Protobuf => {
            "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited"
                .into()
        }
        ScrapeProtocol::OpenMetrics1 => {
            format!("application/openmetrics-text;version=1.0.0;escaping={escaping}")
        }
        ScrapeProtocol::OpenMetrics0 => "application/openmetrics-text;version=0.0.1".into(),
        ScrapeProtocol::Text1 => format!("text/plain;version=1.0.0;escaping={escaping}"),
        ScrapeProtocol::Text0 => "text/plain;version=0.0.4".into(),
    });
    let weighted =
        types.chain(["*/*".into()]).zip((1..=6).rev()).map(|(name, weight)| format!("{name};q=0.{weight}"));
    weighted.collect::<Vec<_>>().join(",")
}

pub(super) async fn fetch(
    client: &HttpClient,
    accept: &str,
    job: &Job,
    target: &Target,
    body_memory: &MemoryPool,
) -> anyhow::Result<(Vec<u8>, ExpositionFormat)> {
    let bytes_max =
        job.body_size_limit.map(|size| size.0).filter(|bytes| *bytes > 0).unwrap_or(client::BODY_BYTES_MAX);
    let request = client
        .get(&target.address)
        .await?
        .timeout(target.timeout.0)
        .header("accept", accept)
        .header("accept-encoding", if job.enable_compression == Some(false) { "identity" } else { "gzip" })
        .header("x-prometheus-scrape-timeout-seconds", target.timeout.0.as_secs_f64().to_string());
    let mut response = client::send(request).await?;
    let (mut body, memory) = (Vec::new(), body_memory.empty_reservation());
    while body.len() < bytes_max
        && let Some(chunk) = response.chunk().await.map_err(client::root_cause)?
    {
        memory.grow(chunk.len()).ok().context("too many large scrape responses in flight")?;
        body.extend_from_slice(&chunk);
    }
    if body.len() < bytes_max && client::header(response.headers(), "content-encoding") == "gzip" {
        // The gzip trailer gives the uncompressed size.
        let claimed = body.last_chunk().map_or(0, |len| u32::from_le_bytes(*len) as usize);
        let packed = std::mem::replace(&mut body, vec![0; claimed.min(bytes_max)]);
        let mut unpacked = flate2::bufread::MultiGzDecoder::new(&packed[..]).take(bytes_max as u64);
        unpacked
            .read_exact(&mut body)
            .and_then(|()| unpacked.read_to_end(&mut body))
            .context("invalid gzip")?;
    }
    if body.len() >= bytes_max {
        return Err(anyhow!(TOO_LARGE));
    }
    let fallback = job.fallback_scrape_protocol.map(|protocol| match protocol {
        ScrapeProtocol::Protobuf => ExpositionFormat::Protobuf,
        ScrapeProtocol::OpenMetrics1 | ScrapeProtocol::OpenMetrics0 => ExpositionFormat::OpenMetrics,
        ScrapeProtocol::Text1 | ScrapeProtocol::Text0 => ExpositionFormat::Classic,
    });
    let syntax = if body.is_empty() {
        ExpositionFormat::Classic
    } else {
        syntax_of(client::header(response.headers(), "content-type"), fallback)?
    };
    Ok((body, syntax))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_budget_grows_with_body_size_limit() {
        for (text, fits) in [
            ("{}", false),
            ("global: {body_size_limit: 256MB}", true),
            ("scrape_configs: [{body_size_limit: 256MB}]", true),
        ] {
            let memory = body_memory(&crate::config::parse(text).unwrap());
            assert_eq!(memory.empty_reservation().grow(200 << 20).is_ok(), fits, "{text}");
        }
    }
}
