//! Collectors for network interfaces, protocols and sockets.

use std::collections::BTreeMap;

use super::files::{FileCache, hexadecimal, number, words};
use crate::exposition::Exposition;

const INTERFACES: &str = "sys/class/net/";
/// The columns of `/proc/net/dev`.
const RECEIVED: [&str; 8] = ["bytes", "packets", "errs", "drop", "fifo", "frame", "compressed", "multicast"];
const TRANSMITTED: [&str; 8] = ["bytes", "packets", "errs", "drop", "fifo", "colls", "carrier", "compressed"];
/// The interface metrics that change only with its configuration, each with its file name.
const SETTINGS: [(&str, &str); 12] = [
    ("address_assign_type", "addr_assign_type"),
    ("device_id", "dev_id"),
    ("dormant", "dormant"),
    ("flags", "flags"),
    ("iface_id", "ifindex"),
    ("iface_link", "iflink"),
    ("iface_link_mode", "link_mode"),
    ("mtu_bytes", "mtu"),
    ("name_assign_type", "name_assign_type"),
    ("net_dev_group", "netdev_group"),
    ("protocol_type", "type"),
    ("transmit_queue_length", "tx_queue_len"),
];

/// Parses a `net/dev` file into interfaces, each with the direction, name and value of its counters.
pub(super) fn counters(
    text: &str,
) -> impl Iterator<Item = (&str, impl Iterator<Item = ((&str, &str), f64)>)> {
    text.lines().skip(2).filter_map(|line| line.rsplit_once(':')).map(|(device, numbers)| {
        let names = RECEIVED
            .iter()
            .map(|name| ("receive_", *name))
            .chain(TRANSMITTED.iter().map(|name| ("transmit_", *name)));
        (device.trim(), names.zip(numbers.split_ascii_whitespace().map_while(number)))
    })
}

pub(super) fn netdev(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for (device, counters) in counters(&files.read(&["proc/net/dev"])?) {
        let unhandled = files
            .number(&[INTERFACES, device, "/statistics/rx_nohandler"])
            .map(|value| (("receive_", "nohandler"), value));
        for ((direction, name), value) in counters.chain(unhandled) {
            metrics.put(&["node_network_", direction, name, "_total"], &[("device", device)], value);
        }
    }
    Some(())
}

pub(super) fn links(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for device in files.list(&[INTERFACES]).iter() {
        let Some(state) = files.read(&[INTERFACES, device, "/operstate"]) else { continue };
        let [carrier, ups, downs] = ["/carrier", "/carrier_up_count", "/carrier_down_count"]
            .map(|file| files.number(&[INTERFACES, device, file]));
        for (name, value) in [
            ("up", Some(f64::from(state == "up"))),
            ("carrier", carrier),
            ("carrier_changes_total", ups.zip(downs).map(|(ups, downs)| ups + downs)),
            ("carrier_up_changes_total", ups),
            ("carrier_down_changes_total", downs),
        ] {
            metrics.put(&["node_network_", name], &[("device", device)], value);
        }
    }
    Some(())
}

pub(super) fn link_settings(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for device in files.list(&[INTERFACES]).iter() {
        let number = |file: &str| files.number(&[INTERFACES, device, "/", file]);
        let Some(flags) = number("flags") else { continue };
        for (name, file) in SETTINGS {
            metrics.put(&["node_network_", name], &[("device", device)], number(file));
        }
        metrics.put(
            &["node_network_speed_bytes"],
            &[("device", device)],
            number("speed").filter(|mbit| *mbit >= 0.0).map(|mbit| mbit * 125_000.0),
        );
        let texts = ["address", "broadcast", "duplex", "ifalias", "operstate"]
            .map(|file| (file, files.text(&[INTERFACES, device, "/", file])));
        let mut labels =
            vec![("device", &device[..]), ("adminstate", if flags % 2.0 == 1.0 { "up" } else { "down" })];
        labels.extend(texts.iter().map(|(name, text)| (*name, &text[..])));
        metrics.put(&["node_network_info"], &labels, 1.0);
    }
    Some(())
}

pub(super) fn bonding(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for master in words(&files.read(&[INTERFACES, "bonding_masters"])?) {
        let members = files.text(&[INTERFACES, master, "/bonding/slaves"]);
        let is_up = |member: &&str| {
            ["/lower_", "/slave_"].iter().any(|link| {
                files.text(&[INTERFACES, master, link, member, "/bonding_slave/mii_status"]) == "up"
            })
        };
        metrics.put(&["node_bonding_slaves"], &[("master", master)], words(&members).len() as f64);
        metrics.put(
            &["node_bonding_active"],
            &[("master", master)],
            words(&members).into_iter().filter(is_up).count() as f64,
        );
    }
    Some(())
}

/// Whether node_exporter reports this field by default.
fn is_wanted(protocol: &str, name: &str) -> bool {
    matches!(
        (protocol, name),
        (_, "InErrors" | "InErrs")
            | ("Ip", "Forwarding")
            | ("Ip6" | "IpExt", "InOctets" | "OutOctets")
            | ("Icmp" | "Icmp6", "InMsgs" | "OutMsgs")
            | ("TcpExt", "ListenDrops" | "ListenOverflows" | "TCPSynRetrans" | "TCPTimeouts" | "TCPOFOQueue")
            | ("TcpExt", "SyncookiesFailed" | "SyncookiesRecv" | "SyncookiesSent" | "TCPRcvQDrop")
            | (
                "Tcp",
                "ActiveOpens"
                    | "InSegs"
                    | "OutSegs"
                    | "OutRsts"
                    | "PassiveOpens"
                    | "RetransSegs"
                    | "CurrEstab"
            )
            | ("Udp" | "Udp6", "InDatagrams" | "OutDatagrams" | "NoPorts" | "RcvbufErrors" | "SndbufErrors")
    )
}

pub(super) fn netstat(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    let mut put = |protocol: &str, name: &str, value: &str| {
        if is_wanted(protocol, name) {
            metrics.put(&["node_netstat_", protocol, "_", name], &[], number(value.trim_ascii()));
        }
    };
    for text in [files.read(&["proc/net/snmp"])?, files.text(&["proc/net/netstat"])] {
        let mut lines = text.lines().filter_map(|line| line.split_once(':'));
        while let Some(((protocol, names), (_, values))) = lines.next().zip(lines.next()) {
            names
                .split_ascii_whitespace()
                .zip(values.split_ascii_whitespace())
                .for_each(|(name, value)| put(protocol, name, value));
        }
    }
    for (key, value) in
        files.text(&["proc/net/snmp6"]).lines().filter_map(|line| line.split_once([' ', '\t']))
    {
        let (protocol, name) = key.split_at(key.find('6')? + 1);
        put(protocol, name, value);
    }
    Some(())
}

pub(super) fn sockstat(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for line in files.read(&["proc/net/sockstat"])?.lines().chain(files.text(&["proc/net/sockstat6"]).lines())
    {
        let (protocol, rest) = line.split_once(':')?;
        for [name, value] in words(rest).as_chunks().0 {
            metrics.put(&["node_sockstat_", protocol, "_", name], &[], number(value));
            if *name == "mem" {
                metrics.put(
                    &["node_sockstat_", protocol, "_mem_bytes"],
                    &[],
                    number(value)? * rustix::param::page_size() as f64,
                );
            }
        }
    }
    Some(())
}

pub(super) fn softnet(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    const COLUMNS: [(usize, &str); 7] = [
        (0, "processed_total"),
        (1, "dropped_total"),
        (2, "times_squeezed_total"),
        (8, "cpu_collision_total"),
        (9, "received_rps_total"),
        (10, "flow_limit_count_total"),
        (11, "backlog_len"),
    ];
    for (row, line) in files.read(&["proc/net/softnet_stat"])?.lines().enumerate() {
        let numbers: Vec<_> = line.split(' ').map_while(hexadecimal).collect();
        let cpu = numbers.get(12).map_or(row, |cpu| *cpu as usize).to_string();
        for (at, name) in COLUMNS {
            metrics.put(
                &["node_softnet_", name],
                &[("cpu", &cpu)],
                numbers.get(at).copied().unwrap_or_default(),
            );
        }
    }
    Some(())
}

pub(super) fn udp_queues(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    for (ip, file) in [("v4", "udp"), ("v6", "udp6")] {
        let Some(text) = files.read(&["proc/net/", file]) else { continue };
        for (at, queue) in ["tx", "rx"].into_iter().enumerate() {
            let bytes = text
                .lines()
                .filter_map(|line| hexadecimal(line.split_ascii_whitespace().nth(4)?.split(':').nth(at)?));
            metrics.put(
                &["node_udp_queues"],
                &[("ip", ip), ("queue", queue)],
                bytes.fold(0.0, |sum, bytes| sum + bytes),
            );
        }
    }
    Some(())
}

pub(super) fn arp(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    let (text, mut entries) = (files.read(&["proc/net/arp"])?, BTreeMap::<&str, f64>::new());
    for line in text.lines().skip(1) {
        *entries.entry(line.rsplit(' ').next()?).or_default() += 1.0;
    }
    entries
        .into_iter()
        .for_each(|(device, count)| metrics.put(&["node_arp_entries"], &[("device", device)], count));
    Some(())
}

pub(super) fn conntrack(files: &FileCache, metrics: &mut Exposition) -> Option<()> {
    metrics.put(
        &["node_nf_conntrack_entries"],
        &[],
        files.number(&["proc/sys/net/netfilter/nf_conntrack_count"])?,
    );
    metrics.put(
        &["node_nf_conntrack_entries_limit"],
        &[],
        files.number(&["proc/sys/net/netfilter/nf_conntrack_max"]),
    );
    let text = files.text(&["proc/net/stat/nf_conntrack"]);
    let rows: Vec<_> = text.lines().map(words).collect();
    for (at, name) in rows.first().into_iter().flatten().enumerate() {
        if ["found", "invalid", "ignore", "insert", "insert_failed", "drop", "early_drop", "search_restart"]
            .contains(name)
        {
            metrics.put(
                &["node_nf_conntrack_stat_", name],
                &[],
                rows[1..].iter().filter_map(|row| hexadecimal(row.get(at)?)).sum::<f64>(),
            );
        }
    }
    Some(())
}
