//! The two forms in which a request is divided among tenants: remote write 1.0 as it was sent, and decoded points.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::HashMap;
use futures::future::BoxFuture;
use saturn_formats::decoders::{DecodeError, IngestFormat, Points, Temporality};
use saturn_formats::prometheus::remote_write::{TimeSeries, assemble_request, walk_request};
use saturn_model::{METRIC_NAME, MemoryReservation, decode_label_pairs};

use crate::batch_builder::WriteSummary;
use crate::error::IngestError;
use crate::leader_state::total::DeltaSource;
use crate::pipeline;
use crate::writer::{Share, TenantWriter};
use crate::zero_copy::{self, ByteRange, RemoteWriteVersion};

/// The series of each value of the label, sorted by value. Series without the label have the empty value.
pub(super) type ByValue<S> = Vec<(String, Vec<S>)>;

type Writing<'a> = BoxFuture<'a, Result<WriteSummary, IngestError>>;

/// A request of which some series can be written without the others.
pub(super) trait Divisible: Sync {
    /// The position of a series in the request.
    type Series: Send + Sync;

    fn samples(&self, series: &[Self::Series]) -> usize;

    /// Whether these series bring nothing that needs a write of their own, such as metadata or deltas.
    fn has_only_samples(&self, writer: &TenantWriter, series: &[Self::Series]) -> bool;

    fn write_shared<'a>(
        &'a self,
        home: &'a TenantWriter,
        shares: &'a [Share<'a, Self::Series>],
    ) -> Writing<'a>;

    fn write_alone<'a>(&'a self, writer: &'a TenantWriter, series: &'a [Self::Series]) -> Writing<'a>;
}

fn sorted<S>(groups: HashMap<&str, Vec<S>>) -> ByValue<S> {
    let mut groups: ByValue<S> =
        groups.into_iter().map(|(value, series)| (value.to_owned(), series)).collect();
    groups.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    groups
}

/// A remote-write 1.0 request. Its metadata belongs to no series, and goes to the request's own tenant.
pub(super) struct RemoteWrite {
    request: Bytes,
    memory: Arc<MemoryReservation>,
}

impl RemoteWrite {
    /// The metadata is a group without series.
    pub(super) fn group(
        request: Vec<u8>,
        memory: MemoryReservation,
        label: &str,
    ) -> Result<(Self, ByValue<ByteRange>), DecodeError> {
        let mut groups: HashMap<&str, Vec<ByteRange>> = HashMap::default();
        let contents = walk_request(&request, |series| {
            groups.entry(series.label_value(label)?).or_default().push(series.range());
            Ok(())
        })?;

        let mut groups = sorted(groups);
        if contents.metadata > 0 {
            groups.insert(0, Default::default());
        }
        Ok((Self { request: request.into(), memory: Arc::new(memory) }, groups))
    }

    fn series(&self, ranges: &[ByteRange]) -> Vec<TimeSeries<'_>> {
        ranges.iter().filter_map(|range| TimeSeries::at(&self.request, *range)).collect()
    }
}

impl Divisible for RemoteWrite {
    type Series = ByteRange;

    fn samples(&self, series: &[ByteRange]) -> usize {
        let mut samples = 0;
        for series in self.series(series) {
            let contents = series.walk_samples(|_| samples += 1);
            samples += contents.map_or(0, |contents| contents.histograms);
        }
        samples
    }

    fn has_only_samples(&self, _: &TenantWriter, series: &[ByteRange]) -> bool {
        !series.is_empty()
    }

    fn write_shared<'a>(&'a self, home: &'a TenantWriter, shares: &'a [Share<'a, ByteRange>]) -> Writing<'a> {
        Box::pin(zero_copy::write_shared(home, &self.request, &self.memory, shares))
    }

    fn write_alone<'a>(&'a self, writer: &'a TenantWriter, series: &'a [ByteRange]) -> Writing<'a> {
        Box::pin(async move {
            let metadata_from = if series.is_empty() { &self.request[..] } else { &[] };
            let request = assemble_request(&self.series(series), metadata_from).map_err(DecodeError::from)?;
            let memory = writer.ingest.memory.reserve(request.len()).map_err(IngestError::unavailable)?;

            let format = IngestFormat::RemoteWrite;
            if let Some(version) = RemoteWriteVersion::of(&format, &writer.settings, &request) {
                return zero_copy::write(writer, version, request, memory).await;
            }

            let mut points = writer.buffer(writer.tenant.limits.write_decoded_bytes_max);
            format.decode(&request, &mut points)?;
            pipeline::write(writer, &Arc::new(points), DeltaSource::Client).await
        })
    }
}

pub(super) fn group_points(points: &Points, label: &str) -> ByValue<usize> {
    let mut groups: HashMap<&str, Vec<usize>> = HashMap::default();
    for (at, (labels, _)) in points.iter().enumerate() {
        groups.entry(value_of(labels, label)).or_default().push(at);
    }
    if groups.is_empty() {
        groups.insert("", Vec::new());
    }
    sorted(groups)
}

impl Divisible for Arc<Points> {
    type Series = usize;

    fn samples(&self, series: &[usize]) -> usize {
        series.len()
    }

    fn has_only_samples(&self, writer: &TenantWriter, series: &[usize]) -> bool {
        self.metadata.is_empty()
            && !writer.settings.created_timestamp_zero_ingestion
            && !series.iter().any(|at| matches!(self.point(*at).temporality, Temporality::Delta(_)))
    }

    fn write_shared<'a>(&'a self, home: &'a TenantWriter, shares: &'a [Share<'a, usize>]) -> Writing<'a> {
        Box::pin(pipeline::write_shared(home, self, shares))
    }

    fn write_alone<'a>(&'a self, writer: &'a TenantWriter, series: &'a [usize]) -> Writing<'a> {
        Box::pin(async move {
            let mut own = writer.buffer(writer.tenant.limits.write_decoded_bytes_max);
            copy_points(self, series, &mut own)?;
            pipeline::write(writer, &Arc::new(own), DeltaSource::Client).await
        })
    }
}

fn value_of<'a>(labels: &'a str, name: &str) -> &'a str {
    decode_label_pairs(labels).find(|(own, _)| *own == name).map_or("", |(_, value)| value)
}

/// Copies points with the metadata of their metrics. Without points, it copies all metadata.
fn copy_points(all: &Points, indexes: &[usize], own: &mut Points) -> Result<(), DecodeError> {
    let mut metrics = BTreeSet::new();
    for at in indexes {
        own.push_encoded(all.labels(*at), all.point(*at).clone())?;
        metrics.insert(value_of(all.labels(*at), METRIC_NAME));
    }
    if indexes.is_empty() {
        own.metadata.clone_from(&all.metadata);
    }

    for metric in metrics {
        // The series of a histogram or a counter may have a suffix that its metadata lacks.
        let names = [metric].into_iter().chain(metric.rsplit_once('_').map(|(family, _)| family));
        let metadata = names.filter_map(|name| all.metadata.get_key_value(name));
        own.metadata.extend(metadata.map(|(name, metadata)| (name.clone(), metadata.clone())));
    }
    Ok(())
}
