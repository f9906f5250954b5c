//! Receives samples that applications push to the agent: StatsD here, and remote write and OTLP in
//! `gateway.rs`. Both keep their running totals in `totals.rs`.

mod gateway;
mod totals;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use anyhow::Context as _;
use saturn_formats::collection::{self, Collection, DictionaryEntry};
use saturn_formats::decoders::{Point, Points, Statsd, StatsdDialect, Temporality};
use saturn_model::{METRIC_NAME, MetricType};
use tokio::net::UdpSocket;
use tokio::task::spawn_local;

use crate::clock::{self, Schedule, hash};
use crate::output::{Output, QueueKind};
use crate::platform::sockets::{DatagramSocket, dropped_packets};
use totals::{Totals, unlimited_points};

const STATSD_BYTES_MAX: usize = 8 << 20;
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

struct PushSource {
    output: Rc<Output>,
    statsd: RefCell<Statsd>,
    totals: RefCell<Totals>,
}

pub(crate) async fn start(output: &Rc<Output>) -> anyhow::Result<()> {
    let (statsd, gateway) = (output.config.agent.statsd.as_ref(), &output.config.agent.gateway);
    if statsd.is_none() && gateway.is_none() {
        return Ok(());
    }
    let (lines, totals) =
        (Statsd::new(StatsdDialect::Statsd, STATSD_BYTES_MAX).into(), Totals::open(output).into());
    let source = Rc::new(PushSource { output: Rc::clone(output), statsd: lines, totals });
    if let Some(address) = statsd.and_then(|statsd| Some(statsd.listen?.0)) {
        let socket = UdpSocket::bind(address)
            .await
            .with_context(|| format!("cannot listen on {address} (agent.statsd.listen)"))?;
        socket2::SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
        spawn_local(Rc::clone(&source).receive(async move |buffer| socket.recv(buffer).await));
    }
    if let Some(path) = statsd.and_then(|statsd| statsd.socket.as_ref()) {
        let socket = DatagramSocket::bind(path)
            .with_context(|| format!("cannot listen on {} (agent.statsd.socket)", path.display()))?;
        spawn_local(Rc::clone(&source).receive(async move |buffer| socket.recv(buffer).await));
    }
    if let Some(settings) = gateway {
        gateway::start(&source, settings).await?;
    }
    spawn_local(source.run());
    Ok(())
}

impl PushSource {
    async fn receive(self: Rc<Self>, next: impl AsyncFn(&mut [u8]) -> std::io::Result<usize>) {
        let mut buffer = vec![0; 1 << 16];
        loop {
            let Ok(len) = next(&mut buffer).await else { continue };
            let mut points = unlimited_points();
            self.statsd
                .borrow_mut()
                .decode(&buffer[..len], &mut points)
                .expect("the memory pool has no limit");
            if let Some(text) = points.skipped.messages.first() {
                self.output.health.count("statsd_refused_total", points.skipped.count);
                self.output.health.report_problem("last rejected StatsD line", text);
            }
            self.submit(self.statsd_series(&points).collect(), QueueKind::Live);
        }
    }

    /// Submits samples that have their own timestamps.
    fn submit(&self, points: Vec<(DictionaryEntry, Point)>, queue: QueueKind) {
        if !points.is_empty() {
            self.output.submit_to(
                Collection { is_regular: false, ..Collection::from_points(0, clock::now_ms(), points) },
                queue,
            );
        }
    }

    /// Converts StatsD points to series. Counters get the suffix `_total`, and every series gets an
    /// `instance` label, because other hosts receive the same lines.
    fn statsd_series(&self, points: &Points) -> impl Iterator<Item = (DictionaryEntry, Point)> {
        collection::series_of(points).map(|(mut series, point)| {
            let mut labels = series.labels.to_builder();
            if let Some(counter) = series
                .metadata
                .as_mut()
                .filter(|one| one.kind == MetricType::Counter && !one.metric.ends_with("_total"))
            {
                Arc::make_mut(counter).metric.push_str("_total");
                labels.set(METRIC_NAME, &counter.metric);
            }
            for (name, value) in [("job", "statsd"), ("instance", &self.output.config.agent.instance)] {
                labels.set(name, series.labels.get(name).unwrap_or(value));
            }
            let start_ms = if point.temporality == Temporality::Unspecified {
                0
            } else {
                point.start_ms - clock::ms(self.output.config.interval())
            };
            (DictionaryEntry { labels: labels.build(), ..series }, Point { start_ms, ..point })
        })
    }

    /// Adds the aggregated StatsD values to the totals. The StatsD decoder itself repeats each series until
    /// it has been idle for five minutes.
    fn flush(&self) {
        let mut points = unlimited_points();
        self.statsd.borrow_mut().flush(&mut points).expect("the memory pool has no limit");
        for (series, point) in self.statsd_series(&points) {
            self.totals.borrow_mut().add(
                series,
                point,
                clock::ms(self.output.config.interval()) / 2,
                &self.output,
            );
        }
        self.totals.borrow_mut().submit_zeros(&self.output);
    }

    async fn run(self: Rc<Self>) {
        let Output { config, health, .. } = &*self.output;
        let mut schedule = Schedule::new(config.interval(), hash(&[&config.agent.instance]));
        loop {
            let time_ms = schedule.tick().await;
            self.flush();
            self.output.submit(self.totals.borrow_mut().collection(time_ms, &self.output));
            if let Some(packets) =
                config.agent.statsd.as_ref().and_then(|statsd| dropped_packets(statsd.listen?.0))
            {
                health.set("statsd_dropped_total", packets);
            }
        }
    }
}

impl Drop for PushSource {
    fn drop(&mut self) {
        self.flush();
        self.totals.borrow_mut().save(&self.output);
    }
}
