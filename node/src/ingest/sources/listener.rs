//! Socket listener for line protocols. It buffers decoded lines and flushes them periodically; the next
//! buffer fills while one is stored.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::FusedFuture as _;
use saturn_cluster::tasks::until_true;
use saturn_proto::senders::{Dialect, Format, Points, Statsd};

use super::sockets::{Lines, Piece};
use super::{GATHERED_BYTES, Source, refuse};
use crate::config::sources::{LineProtocol, ListenerConfig};
use crate::ingest::owners::deltas::Sender;

/// Memory of all series of a StatsD listener.
const STATSD_BYTES_MAX: usize = 128 << 20;
/// The flush interval of protocols whose lines are samples.
const ROUND: Duration = Duration::from_millis(250);

enum Decoder {
    Samples(Format),
    Statsd(Statsd),
}

impl Decoder {
    fn take(&mut self, piece: Piece, points: &mut Points) {
        let decoded = piece.map_err(str::to_owned).and_then(|lines| {
            let decoded = match self {
                Self::Samples(format) => format.decode(&lines, points),
                Self::Statsd(statsd) => statsd.decode(&lines, points),
            };
            decoded.map_err(|error| error.to_string())
        });
        if let Err(text) = decoded {
            refuse(points, text);
        }
    }
}

pub(super) async fn run(source: Source, config: ListenerConfig, mut lines: Lines) {
    let (mut decoder, round) = match config.protocol {
        LineProtocol::Statsd => {
            (Decoder::Statsd(Statsd::new(Dialect::Statsd, STATSD_BYTES_MAX)), config.interval)
        }
        LineProtocol::Dogstatsd => {
            (Decoder::Statsd(Statsd::new(Dialect::Dogstatsd, STATSD_BYTES_MAX)), config.interval)
        }
        LineProtocol::Graphite => (Decoder::Samples(Format::Graphite), ROUND),
        LineProtocol::Influx => {
            (Decoder::Samples(Format::Influx { precision_ns: None, database: String::new() }), ROUND)
        }
    };
    let sender = Sender::Listener(getrandom::u32().expect("the system has random bytes"));
    let (tenant, clock) = (&config.tenant, &source.ingest.clock);
    let (mut gathered, mut is_last) = (source.room(tenant).await, false);
    while !is_last {
        let flushed_ms = gathered.now_ms;
        let mut storing = pin!(source.store(tenant, gathered, sender).fuse());
        let mut over = pin!(tokio::time::timeout(round, until_true(source.stop.clone())).fuse());
        gathered = source.room(tenant).await;
        while !(storing.is_terminated() && (over.is_terminated() || gathered.bytes() >= GATHERED_BYTES)) {
            tokio::select! {
                () = &mut storing => {}
                stopped = &mut over => is_last = stopped.is_ok(),
                Some(piece) = lines.pieces.recv(), if gathered.bytes() < GATHERED_BYTES => {
                    gathered.now_ms = clock.now_ms();
                    decoder.take(piece, &mut gathered);
                }
            }
        }
        // Two flushes with the same timestamp would count as one.
        let now_ms = clock.now_ms();
        gathered.now_ms = now_ms + i64::from(now_ms == flushed_ms);
        if is_last {
            lines.pieces.close();
            std::iter::from_fn(|| lines.pieces.try_recv().ok())
                .for_each(|piece| decoder.take(piece, &mut gathered));
        }
        if let Decoder::Statsd(statsd) = &mut decoder
            && let Err(error) = statsd.flush(&mut gathered)
        {
            refuse(&mut gathered, error.to_string());
        }
    }
    source.store(tenant, gathered, sender).await;
}
