//! Collects the counters of the network adapters, and finds the host's addresses and listening ports.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ptr::null_mut;

use windows_sys::Win32::NetworkManagement::IpHelper::{
    FreeMibTable, GetExtendedTcpTable, GetIfTable2, GetUnicastIpAddressTable, MIB_IF_ROW2,
    MIB_UNICASTIPADDRESS_ROW, TCP_TABLE_OWNER_PID_LISTENER,
};
use windows_sys::Win32::Networking::WinSock::{ADDRESS_FAMILY, AF_INET, AF_INET6};

use super::{Roots, processes};
use crate::config::agent::HostConfig;
use crate::exposition::Exposition;
use crate::platform::Listener;
use crate::platform::windows::win32::{check_code, text};

/// The bits of an interface's flags. Each filter driver repeats the counters of its adapter.
const IS_HARDWARE: u8 = 1;
const IS_FILTER: u8 = 2;
/// Enough for thousands of listening ports.
const TCP_TABLE_WORDS: usize = 1 << 18;

fn interfaces() -> io::Result<Vec<MIB_IF_ROW2>> {
    let mut table = null_mut();
    // SAFETY: On success, the table has the stated number of rows. They are copied before it is freed.
    unsafe {
        check_code(GetIfTable2(&raw mut table))?;
        let rows =
            std::slice::from_raw_parts((&raw const (*table).Table).cast(), (*table).NumEntries as usize)
                .to_vec();
        FreeMibTable(table.cast());
        Ok(rows)
    }
}

pub(super) fn collect(_: &HostConfig, metrics: &mut Exposition) -> io::Result<()> {
    for row in interfaces()? {
        if row.InterfaceAndOperStatusFlags._bitfield & (IS_HARDWARE | IS_FILTER) != IS_HARDWARE {
            continue;
        }

        // This is the name that the performance counters have for it.
        let nic = text(&row.Description).replace('(', "[").replace(')', "]").replace(['#', '/', '\\'], "_");
        let received = row.InUcastPkts as f64 + row.InNUcastPkts as f64;
        let sent = row.OutUcastPkts as f64 + row.OutNUcastPkts as f64;
        let bandwidth = if row.TransmitLinkSpeed == u64::MAX { 0 } else { row.TransmitLinkSpeed / 8 };
        for (name, value) in [
            ("bytes_received_total", row.InOctets as f64),
            ("bytes_sent_total", row.OutOctets as f64),
            ("bytes_total", row.InOctets as f64 + row.OutOctets as f64),
            ("packets_received_total", received),
            ("packets_sent_total", sent),
            ("packets_total", received + sent),
            ("packets_received_errors_total", row.InErrors as f64),
            ("packets_received_discarded_total", row.InDiscards as f64),
            ("packets_received_unknown_total", row.InUnknownProtos as f64),
            ("packets_outbound_errors_total", row.OutErrors as f64),
            ("packets_outbound_discarded_total", row.OutDiscards as f64),
            ("output_queue_length_packets", row.OutQLen as f64),
            ("current_bandwidth_bytes", bandwidth as f64),
        ] {
            metrics.put(&["windows_net_", name], &[("nic", &nic)], value);
        }
    }
    Ok(())
}

/// The IPv4 addresses that other hosts can use.
pub(super) fn addresses() -> io::Result<BTreeSet<Ipv4Addr>> {
    let mut table = null_mut();
    // SAFETY: On success, the table has the stated number of rows, all of this family. They are read before it is freed.
    unsafe {
        check_code(GetUnicastIpAddressTable(AF_INET, &raw mut table))?;
        let rows: &[MIB_UNICASTIPADDRESS_ROW] =
            std::slice::from_raw_parts((&raw const (*table).Table).cast(), (*table).NumEntries as usize);
        let all = rows.iter().map(|row| Ipv4Addr::from(row.Address.Ipv4.sin_addr.S_un.S_addr.to_ne_bytes()));
        let addresses = all.filter(|address| !address.is_loopback() && !address.is_link_local()).collect();
        FreeMibTable(table.cast());
        Ok(addresses)
    }
}

/// The rows of the listening sockets of a family, which consist of `WORDS` words.
fn tcp_rows<const WORDS: usize>(family: ADDRESS_FAMILY) -> Vec<[u32; WORDS]> {
    let mut table = vec![0_u32; TCP_TABLE_WORDS];
    let mut bytes = size_of_val(&table[..]) as u32;
    // SAFETY: The size is that of the buffer. After a failure, it states no rows.
    unsafe {
        GetExtendedTcpTable(
            table.as_mut_ptr().cast(),
            &raw mut bytes,
            0,
            family.into(),
            TCP_TABLE_OWNER_PID_LISTENER,
            0,
        )
    };
    table[1..].as_chunks().0.iter().take(table[0] as usize).copied().collect()
}

pub(crate) fn listeners(_: &Roots) -> Vec<Listener> {
    let processes = processes::snapshot().unwrap_or_default();
    let listener = |host: IpAddr, port: u32, pid: u32| Listener {
        address: SocketAddr::new(host, u16::from_be(port as u16)),
        program: processes
            .iter()
            .find(|process| process.id.pid == pid as usize)
            .map(|process| process.name.clone()),
    };

    // These are `MIB_TCPROW_OWNER_PID` and `MIB_TCP6ROW_OWNER_PID`.
    let ipv4 = tcp_rows(AF_INET)
        .into_iter()
        .map(|[_, host, port, _, _, pid]| listener(host.to_ne_bytes().into(), port, pid));
    let ipv6 = tcp_rows::<14>(AF_INET6).into_iter().map(|[a, b, c, d, _, port, .., pid]| {
        let words = [a, b, c, d].map(u32::to_ne_bytes);
        listener(IpAddr::from(std::array::from_fn::<u8, 16, _>(|at| words[at / 4][at % 4])), port, pid)
    });
    ipv4.chain(ipv6).collect()
}
