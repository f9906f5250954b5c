//! Socket listener for line protocols. It buffers decoded lines and flushes them periodically; the next
//! buffer fills while one is stored.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::FusedFuture as _;
use saturn_cluster::tasks::until_true;
use saturn_formats::decoders::{IngestFormat, Points, Statsd, StatsdDialect};

use super::sockets::{Chunk, Lines};
use super::{FLUSH_BYTES, Source, reject};
use crate::leader_state::total::DeltaSource;
use crate::sources::config::{LineProtocol, ListenerConfig};

/// Memory of all series of a StatsD listener.
const STATSD_BYTES_MAX: usize = 128 << 20;
/// The flush interval of protocols whose lines are samples.
const FLUSH_INTERVAL: Duration = Duration::from_millis(250);

enum Decoder {
    Samples(IngestFormat),
    Statsd(Statsd),
}

impl Decoder {
    fn decode(&mut self, chunk: Chunk, points: &mut Points) {
        let decoded = chunk.map_err(str::to_owned).and_then(|lines| {
            let decoded = match self {
                Self::Samples(format) => format.decode(&lines, points),
                Self::Statsd(statsd) => statsd.decode(&lines, points),
            };
            decoded.map_err(|error| error.to_string())
        });
        if let Err(text) = decoded {
            reject(points, text);
        }
    }
}

pub(crate) async fn run(source: Source, config: ListenerConfig, mut lines: Lines) {
    let (mut decoder, interval) = match config.protocol {
        LineProtocol::Statsd => {
            (Decoder::Statsd(Statsd::new(StatsdDialect::Statsd, STATSD_BYTES_MAX)), config.interval)
        }
        LineProtocol::Dogstatsd => {
            (Decoder::Statsd(Statsd::new(StatsdDialect::Dogstatsd, STATSD_BYTES_MAX)), config.interval)
        }
        LineProtocol::Graphite => (Decoder::Samples(IngestFormat::Graphite), FLUSH_INTERVAL),
        LineProtocol::Influx => (
            Decoder::Samples(IngestFormat::Influx { precision_ns: None, database: Default::default() }),
            FLUSH_INTERVAL,
        ),
    };
    let origin = DeltaSource::Listener(getrandom::u32().expect("the system has random bytes"));
    let (tenant, clock) = (&config.tenant, &source.ingest.clock);
    let (mut buffer, mut is_last) = (source.buffer(tenant).await, false);
    while !is_last {
        let flushed_ms = buffer.now_ms;
        let mut storing = pin!(source.store(tenant, buffer, origin).fuse());
        let mut over = pin!(tokio::time::timeout(interval, until_true(source.stop.clone())).fuse());
        buffer = source.buffer(tenant).await;
        while !(storing.is_terminated() && (over.is_terminated() || buffer.bytes() >= FLUSH_BYTES)) {
            tokio::select! {
                () = &mut storing => {}
                stopped = &mut over => is_last = stopped.is_ok(),
                Some(chunk) = lines.chunks.recv(), if buffer.bytes() < FLUSH_BYTES => {
                    buffer.now_ms = clock.now_ms();
                    decoder.decode(chunk, &mut buffer);
                }
            }
        }
        // Two flushes with the same timestamp would count as one.
        let now_ms = clock.now_ms();
        buffer.now_ms = now_ms + i64::from(now_ms == flushed_ms);
        if is_last {
            lines.chunks.close();
            std::iter::from_fn(|| lines.chunks.try_recv().ok())
                .for_each(|chunk| decoder.decode(chunk, &mut buffer));
        }
        if let Decoder::Statsd(statsd) = &mut decoder
            && let Err(error) = statsd.flush(&mut buffer)
        {
            reject(&mut buffer, error.to_string());
        }
    }
    source.store(tenant, buffer, origin).await;
}
