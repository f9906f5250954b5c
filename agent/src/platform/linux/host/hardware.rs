//! Collectors for sensors, memory errors, CPU frequencies and firmware information.

use std::collections::BTreeMap;

use super::files::FileCache;
use crate::exposition::{Exposition, sanitized};

const HWMON: &str = "sys/class/hwmon/";
const SENSORS: [&str; 10] =
    ["in", "cpu", "fan", "pwm", "temp", "curr", "power", "energy", "humidity", "intrusion"];
/// Frequencies are skipped on hosts with more CPUs than this, because reading one interrupts its core.
const CPUS_WITH_FREQUENCIES_MAX: usize = 64;

fn cleaned(name: &str) -> String {
    name.to_lowercase().split(':').map(sanitized).collect::<Vec<_>>().join(":").trim_matches('_').to_owned()
}

/// Names a chip after its device, if it has one, because the numbers of hwmon directories change across
/// reboots.
fn chip_of(files: &FileCache, directory: &str) -> String {
    let of_device = || {
        let device = files.roots.path(&[HWMON, directory, "/device"].concat()).canonicalize().ok()?;
        Some(
            [device.parent()?.file_name()?, device.file_name()?]
                .map(|name| cleaned(&name.to_string_lossy()))
                .join("_"),
        )
    };
    of_device()
        .unwrap_or_else(|| cleaned(files.read(&[HWMON, directory, "/name"]).as_deref().unwrap_or(directory)))
}

pub(super) fn hwmon(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    let directories = files.list(&[HWMON]);
    let chips: Vec<_> = directories.iter().map(|directory| chip_of(files, directory)).collect();
    for (directory, chip) in directories.iter().zip(&chips) {
        let name = files.read(&[HWMON, directory, "/name"]).map(|name| cleaned(&name));
        let is_shared = chips.iter().filter(|other| *other == chip).count() > 1;
        let chip =
            &if is_shared { format!("{chip}_{}", name.as_ref().unwrap_or(directory)) } else { chip.clone() };
        if let Some(name) = &name {
            metrics.put(&["node_hwmon_chip_names"], &[("chip", chip), ("chip_name", name)], 1.0);
        }
        for directory in ["/", "/device/"].map(|end| [HWMON, directory, end].concat()) {
            files
                .list(&[&directory])
                .iter()
                .for_each(|file| _ = sensor(files, metrics, chip, [&directory, file]));
        }
    }
    Some(())
}

/// Collects one sensor file, such as `temp1_crit`.
fn sensor(
    files: &FileCache,
    metrics: &mut Exposition,
    chip: &str,
    path @ [directory, file]: [&str; 2],
) -> Option<()> {
    let (sensor, property) = file.split_once('_').unwrap_or((file, ""));
    let kind =
        Some(sensor.trim_end_matches(|last: char| last.is_ascii_digit())).filter(|kind| *kind != sensor)?;
    let labels = [("chip", chip), ("sensor", sensor)];
    let (unit, factor) = match (kind, property) {
        _ if kind != "freq" && !SENSORS.contains(&kind) => return None,
        (_, "label") => {
            metrics.put(
                &["node_hwmon_sensor_label"],
                &[labels[0], labels[1], ("label", &files.read(&path)?)],
                1.0,
            );
            return Some(());
        }
        ("freq", "input") => {
            let label = cleaned(&files.read(&[directory, sensor, "_label"])?);
            metrics.put(
                &["node_hwmon_freq_freq_mhz"],
                &[labels[0], ("sensor", &label)],
                files.number(&path)? / 1e6,
            );
            return Some(());
        }
        (_, "fault" | "alarm") | ("temp", "type") => ("", 1.0),
        (_, "beep") => ("_enabled", 1.0),
        ("in" | "cpu", _) => ("_volts", 0.001),
        ("temp", _) => ("_celsius", 0.001),
        ("curr", _) => ("_amps", 0.001),
        ("energy", _) => ("_joule_total", 1e-6),
        ("power", "accuracy") | ("humidity", _) => ("", 1e-6),
        ("power", _) if property.starts_with("average_interval") => ("_seconds", 0.001),
        ("power", _) => ("_watt", 1e-6),
        ("fan", "input" | "min" | "max" | "target") => ("_rpm", 1.0),
        _ => ("", 1.0),
    };
    let property = if property == "input" { "" } else { &file[sensor.len()..] };
    metrics.put(&["node_hwmon_", kind, property, unit], &labels, files.number(&path)? * factor);
    Some(())
}

pub(super) fn thermal_zone(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for (zone, directory) in &files.numbered("sys/class/thermal/", "thermal_zone") {
        let celsius = files.number(&[directory, "temp"]).map(|thousandths| thousandths / 1000.0);
        metrics.put(
            &["node_thermal_zone_temp"],
            &[("zone", zone), ("type", &files.text(&[directory, "type"]))],
            celsius,
        );
    }
    for (name, directory) in &files.numbered("sys/class/thermal/", "cooling_device") {
        let kind = files.text(&[directory, "type"]);
        for state in ["cur_state", "max_state"] {
            metrics.put(
                &["node_cooling_device_", state],
                &[("name", name), ("type", &kind)],
                files.number(&[directory, state]),
            );
        }
    }
    Some(())
}

pub(super) fn edac(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for (controller, directory) in &files.numbered("sys/devices/system/edac/mc/", "mc") {
        for (kind, short) in [("correctable_errors_total", "ce"), ("uncorrectable_errors_total", "ue")] {
            let controller = ("controller", &controller[..]);
            metrics.put(&["node_edac_", kind], &[controller], files.number(&[directory, short, "_count"]));
            metrics.put(
                &["node_edac_csrow_", kind],
                &[controller, ("csrow", "unknown")],
                files.number(&[directory, short, "_noinfo_count"]),
            );
            for (row, directory) in &files.numbered(directory, "csrow") {
                metrics.put(
                    &["node_edac_csrow_", kind],
                    &[controller, ("csrow", row)],
                    files.number(&[directory, short, "_count"]),
                );
                for channel in
                    files.list(&[directory]).iter().filter_map(|file| file.strip_circumfix("ch", "_ce_count"))
                {
                    let dimm = files.text(&[directory, "ch", channel, "_dimm_label"]).replace('#', "");
                    let dimm = dimm.replace("csrow", "_csrow").replace("channel", "_channel");
                    let labels = [controller, ("csrow", row), ("channel", channel), ("dimm_label", &dimm)];
                    metrics.put(
                        &["node_edac_channel_", kind],
                        &labels,
                        files.number(&[directory, "ch", channel, "_", short, "_count"]),
                    );
                }
            }
        }
    }
    Some(())
}

pub(super) fn cpufreq(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    let cpus = files.numbered("sys/devices/system/cpu/", "cpu");
    for (cpu, directory) in cpus.iter().filter(|_| cpus.len() <= CPUS_WITH_FREQUENCIES_MAX) {
        let Some(governor) = files.read(&[directory, "cpufreq/scaling_governor"]) else { continue };
        for known in files.text(&[directory, "cpufreq/scaling_available_governors"]).split_ascii_whitespace()
        {
            metrics.put(
                &["node_cpu_scaling_governor"],
                &[("cpu", cpu), ("governor", known)],
                f64::from(known == governor),
            );
        }
        for (name, file) in [
            ("scaling_frequency", "scaling_cur"),
            ("scaling_frequency_min", "scaling_min"),
            ("scaling_frequency_max", "scaling_max"),
            ("frequency_min", "cpuinfo_min"),
            ("frequency_max", "cpuinfo_max"),
        ] {
            metrics.put(
                &["node_cpu_", name, "_hertz"],
                &[("cpu", cpu)],
                files.number(&[directory, "cpufreq/", file, "_freq"]).map(|khz| khz * 1000.0),
            );
        }
    }
    Some(())
}

pub(super) fn throttles(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    let mut counts = BTreeMap::new();
    for (_, directory) in &files.numbered("sys/devices/system/cpu/", "cpu") {
        let count = |part| files.number(&[directory, "thermal_throttle/", part, "_throttle_count"]);
        let Some(of_core) = count("core") else { continue };
        let [package, core] =
            ["physical_package_id", "core_id"].map(|file| files.text(&[directory, "topology/", file]));
        counts.entry(("core", package.clone(), core)).or_insert(Some(of_core));
        counts.entry(("package", package, String::new())).or_insert_with(|| count("package"));
    }
    for ((part, package, core), count) in &counts {
        metrics.put(
            &["node_cpu_", part, "_throttles_total"],
            &[("package", package), ("core", core)],
            *count,
        );
    }
    Some(())
}

pub(super) fn dmi(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    const DIRECTORY: &str = "sys/class/dmi/id/";
    let names = files.list(&[DIRECTORY]);
    let is_wanted = |name: &&String| {
        ["bios_", "board_", "chassis_", "product_"].iter().any(|start| name.starts_with(start))
            && *name != "chassis_type"
    };
    let mut texts = vec![("system_vendor", files.read(&[DIRECTORY, "sys_vendor"])?)];
    texts.extend(names.iter().filter(is_wanted).map(|name| (&name[..], files.text(&[DIRECTORY, name]))));
    metrics.put(
        &["node_dmi_info"],
        &texts.iter().map(|(name, text)| (*name, &text[..])).collect::<Vec<_>>(),
        1.0,
    );
    Some(())
}
