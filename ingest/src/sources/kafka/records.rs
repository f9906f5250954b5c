//! Decodes Kafka records, and stores their samples.

use std::collections::HashMap;
use std::ffi::CStr;
use std::{ptr, slice};

use anyhow::{Context as _, ensure};
use rdkafka::bindings::{rd_kafka_header_get_all, rd_kafka_message_headers};
use rdkafka::message::{BorrowedMessage, Message as _};
use rdkafka::types::RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR as NO_ERROR;
use saturn_formats::decoders::isolation::TENANT_HEADERS;
use saturn_formats::decoders::{ContentEncoding, ExpositionFormat, IngestFormat, Points};
use saturn_model::{MemoryPool, TenantId};

use crate::leader_state::total::DeltaSource;
use crate::sources::config::{RecordFormat, TopicConfig};
use crate::sources::{FLUSH_BYTES, Source, reject};

/// Maximum size of a decompressed record.
const RECORD_BYTES_MAX: usize = 32 << 20;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

pub(super) struct Record {
    pub(super) partition: i32,
    pub(super) offset: i64,
    timestamp_ms: Option<i64>,
    key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Vec<u8>)>,
}

/// The names and values of the headers that have a value.
#[expect(unsafe_code, reason = "the crate's own iterator panics on a name that is not UTF-8")]
fn headers_of(message: &BorrowedMessage<'_>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut list = ptr::null_mut();
    // SAFETY: the message is alive, and owns the list.
    if unsafe { rd_kafka_message_headers(message.ptr(), &raw mut list) } != NO_ERROR {
        return Vec::new();
    }

    let mut headers = Vec::new();
    for index in 0.. {
        let mut name = ptr::null();
        let mut value = ptr::null();
        let mut bytes = 0;
        // SAFETY: the list is valid, and an index beyond its end gives an error.
        if unsafe { rd_kafka_header_get_all(list, index, &raw mut name, &raw mut value, &raw mut bytes) }
            != NO_ERROR
        {
            break;
        }
        if !value.is_null() {
            // SAFETY: the name ends with a zero byte, and the value has this length.
            let (name, value) =
                unsafe { (CStr::from_ptr(name), slice::from_raw_parts(value.cast::<u8>(), bytes)) };
            headers.push((name.to_bytes().to_vec(), value.to_vec()));
        }
    }
    headers
}

impl Record {
    pub(super) fn of(message: &BorrowedMessage<'_>) -> Self {
        Self {
            partition: message.partition(),
            offset: message.offset(),
            timestamp_ms: message.timestamp().to_millis().filter(|ms| *ms > 0),
            key: message.key().map(Vec::from),
            value: message.payload().map(Vec::from),
            headers: headers_of(message),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.value.as_ref().map_or(0, Vec::len)
    }

    fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().find(|(key, _)| key == name.as_bytes()).map(|(_, value)| &value[..])
    }

    fn position(&self) -> String {
        format!("partition {}, offset {}", self.partition, self.offset)
    }
}

/// Returns when the samples of all records are durable, or permanently rejected.
pub(super) async fn store(source: &Source, config: &TopicConfig, records: &[Record]) {
    let mut by_tenant: HashMap<TenantId, Vec<&Record>> = HashMap::new();
    for record in records {
        let tenant = tenant_of(config, record).unwrap_or_else(|_| config.tenant.clone());
        by_tenant.entry(tenant).or_default().push(record);
    }

    for (tenant, records) in by_tenant {
        let mut records = records.into_iter();
        while records.len() > 0 {
            let mut points = source.buffer(&tenant).await;
            while points.bytes() < FLUSH_BYTES
                && let Some(record) = records.next()
            {
                add_record(source, config, record, &mut points);
            }
            source.store(&tenant, points, DeltaSource::Client).await;
        }
    }
}

fn add_record(source: &Source, config: &TopicConfig, record: &Record, points: &mut Points) {
    points.now_ms = record.timestamp_ms.unwrap_or_else(|| source.ingest.clock.now_ms());
    let samples_before = points.iter().len();
    let invalid_before = points.skipped.count;
    let messages_before = points.skipped.messages.len();

    match tenant_of(config, record).and_then(|_| decode(config.format, record, points)) {
        Ok(()) => {
            for text in &mut points.skipped.messages[messages_before..] {
                *text = format!("{}: {text}", record.position());
            }
        }
        Err(error) => reject(points, format!("{}: {error}", record.position())),
    }

    if points.iter().len() == samples_before && points.skipped.count > invalid_before {
        source.ingest.metrics.kafka_skipped_records.inc();
    }
}

/// Returns the offset of each partition's first record that must stop it, with the reason.
pub(super) fn first_unsupported(config: &TopicConfig, records: &[Record]) -> HashMap<i32, (i64, String)> {
    let mut found = HashMap::new();
    for record in records.iter().filter(|_| !config.skip_unsupported_versions) {
        if let Err(error) = check_version(config.format, record) {
            found.entry(record.partition).or_insert_with(|| (record.offset, error.to_string()));
        }
    }
    found
}

fn check_version(format: RecordFormat, record: &Record) -> anyhow::Result<()> {
    let header = record.header("Version").filter(|_| format == RecordFormat::Mimir);
    let version = header.and_then(|bytes| bytes.try_into().ok()).map_or(0, u32::from_be_bytes);
    ensure!(
        version <= 1,
        "Mimir record version {version} is not supported: set -ingest-storage.kafka.producer-record-version=1 in Mimir \
         (err-saturn-kafka-record-version)"
    );
    Ok(())
}

fn tenant_of(config: &TopicConfig, record: &Record) -> anyhow::Result<TenantId> {
    let header = |name: &str| record.header(name).or_else(|| record.header(&name.to_lowercase()));
    let mut in_headers = TENANT_HEADERS.into_iter().filter_map(header);
    let in_header = in_headers.next();
    anyhow::ensure!(
        in_headers.all(|other| Some(other) == in_header),
        "record headers specify conflicting tenants"
    );
    let named = in_header.or(record.key.as_deref().filter(|_| config.format == RecordFormat::Mimir));
    let tenant = match named {
        Some(name) => TenantId::new(str::from_utf8(name).context("the tenant of the record is not UTF-8")?)?,
        None => config.tenant.clone(),
    };
    ensure!(
        tenant == config.tenant || config.tenants.iter().any(|allowed| allowed.matches(&tenant)),
        "the record is for tenant {tenant}, which the topic may not write to: add it to `tenants` in the sources \
         file (err-saturn-kafka-tenant)"
    );
    Ok(tenant)
}

fn decode(format: RecordFormat, record: &Record, points: &mut Points) -> anyhow::Result<()> {
    check_version(format, record)?;
    let Some(value) = &record.value else { return Ok(()) };
    let format = match format {
        RecordFormat::RemoteWrite => {
            let encoding =
                if value.starts_with(&ZSTD_MAGIC) { ContentEncoding::Zstd } else { ContentEncoding::Snappy };
            let request =
                encoding.decompress(value, RECORD_BYTES_MAX, &MemoryPool::unlimited().empty_reservation())?;
            return Ok(IngestFormat::RemoteWrite.decode(&request, points)?);
        }
        RecordFormat::Mimir => IngestFormat::RemoteWrite,
        RecordFormat::OtlpProto => IngestFormat::Otlp,
        RecordFormat::OtlpJson => IngestFormat::OtlpJson,
        RecordFormat::Influx => IngestFormat::Influx { precision_ns: None, database: Default::default() },
        RecordFormat::Graphite => IngestFormat::Graphite,
        RecordFormat::Text => IngestFormat::Text(ExpositionFormat::Classic),
        RecordFormat::Json => IngestFormat::Json,
        RecordFormat::PrometheusKafkaAdapter => IngestFormat::KafkaAdapter,
    };
    Ok(format.decode(value, points)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn records_select_only_the_tenants_that_their_topic_lists() {
        let tenant = |format: &str, tenants: &[&str], key: &[u8], header: Option<&[u8]>| {
            let config =
                json!({"brokers": [], "topic": "t", "format": format, "tenant": "shop", "tenants": tenants});
            let record = Record {
                partition: 0,
                offset: 0,
                timestamp_ms: None,
                key: Some(key.into()),
                value: None,
                headers: Vec::from_iter(header.map(|tenant| ("X-Scope-OrgID".into(), tenant.into()))),
            };
            tenant_of(&serde_json::from_value(config).unwrap(), &record).ok().map(|tenant| tenant.to_string())
        };

        assert_eq!(tenant("text", &[], b"payroll", None).as_deref(), Some("shop"));
        assert_eq!(tenant("text", &[], b"", Some(b"shop")).as_deref(), Some("shop"));
        assert_eq!(tenant("text", &[], b"", Some(b"payroll")), None);
        assert_eq!(tenant("text", &["~team-*"], b"", Some(b"payroll")), None);
        assert_eq!(tenant("text", &["~team-*"], b"", Some(b"team-a")).as_deref(), Some("team-a"));
        assert_eq!(tenant("mimir", &[], b"payroll", None), None);
        assert_eq!(tenant("mimir", &["payroll"], b"payroll", None).as_deref(), Some("payroll"));
        assert_eq!(tenant("text", &["~*"], b"", Some(b"\xe9quipe")), None);
        assert_eq!(tenant("mimir", &["~*"], b"\xe9quipe", None), None);
    }
}
