//! Decoder for the JSON of collectd's `write_http`. Series get the names that collectd's own Prometheus
//! endpoint gives them.

use saturn_model::MetricType;
use saturn_model::text::{replace_no_break_spaces, to_str};
use serde::Deserialize;

use super::json::each_item;
use super::points::{DecodeError, Point, Points};
use super::tags::{Rank, Tags};
use super::timestamps::probably_seconds_to_ms;
use super::unknown_keys::KnownKeys;

#[derive(Deserialize)]
struct ValueList {
    values: Vec<Option<f64>>,
    dstypes: Vec<String>,
    dsnames: Vec<String>,
    time: Option<f64>,
    host: String,
    plugin: String,
    #[serde(default)]
    plugin_instance: String,
    r#type: String,
    #[serde(default)]
    type_instance: String,
}

impl KnownKeys for ValueList {
    const NAME: &'static str = "a value list";
    const KEYS: &'static [&'static str] = &[
        "values",
        "dstypes",
        "dsnames",
        "time",
        "host",
        "plugin",
        "plugin_instance",
        "type",
        "type_instance",
        "interval",
        "meta",
    ];
}

pub(super) fn decode(body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
    let mut tags = Tags::default();
    let text = to_str(body)?;
    each_item(("list", replace_no_break_spaces(&text).as_bytes()), points, |list: ValueList, points| {
        if list.dstypes.len() != list.values.len() || list.dsnames.len() != list.values.len() {
            return Err("values, dstypes and dsnames must have the same length".into());
        }
        tags.truncate(0);
        tags.push(Rank::Fixed, "instance", &list.host);
        let instances =
            [&list.plugin_instance, &list.type_instance].into_iter().filter(|instance| !instance.is_empty());
        for (key, instance) in [&list.plugin, "type"].into_iter().zip(instances) {
            tags.push_tag(&points.settings, key, instance);
        }
        let (shared, time_ms) = (
            tags.len(),
            list.time.map_or(points.now_ms, |seconds| probably_seconds_to_ms(seconds, points.now_ms)),
        );
        for ((value, kind), source) in list.values.iter().zip(&list.dstypes).zip(&list.dsnames) {
            let Some(value) = value else {
                points.skipped.ignored += 1;
                continue;
            };
            let is_counter = kind == "derive" || kind == "counter";
            let mut parts = vec!["collectd", &list.plugin];
            parts.extend((list.r#type != list.plugin).then_some(list.r#type.as_str()));
            parts.extend((source != "value").then_some(source.as_str()));
            parts.extend(is_counter.then_some("total"));
            tags.truncate(shared);
            let name = tags.push_name(&points.settings, &parts.join("_"));
            points.metadata_mut(&name)?.kind =
                if is_counter { MetricType::Counter } else { MetricType::Gauge };
            points.push(&mut tags, Point::float(time_ms, *value))?;
        }
        Ok(())
    })
}
