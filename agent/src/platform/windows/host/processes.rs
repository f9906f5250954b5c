//! Collects the metrics of the busiest processes.

use std::collections::HashMap;
use std::io;
use std::time::{Duration, Instant};

use windows_sys::Wdk::System::SystemInformation::SystemProcessInformation;
use windows_sys::Win32::System::WindowsProgramming::SYSTEM_PROCESS_INFORMATION;

use super::nt;
use crate::config::agent::{ProcessesConfig, Resource};
use crate::exposition::Exposition;
use crate::platform::windows::win32::{seconds, text, unix_seconds};

/// How long a process is still reported after it was last among the busiest, because series churn is expensive.
const RETENTION: Duration = Duration::from_mins(10);
/// Enough for a few hundred processes with their threads.
const SNAPSHOT_WORDS: usize = 1 << 16;

/// Windows reuses the number of a process soon.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ProcessId {
    pub(super) pid: usize,
    created_ticks: u64,
}

pub(super) struct Process {
    pub(super) id: ProcessId,
    pub(super) name: String,
    user_ticks: u64,
    kernel_ticks: u64,
    /// The bytes of reads, of writes and of other operations.
    io_bytes: [u64; 3],
    working_set_bytes: usize,
    private_working_set_bytes: u64,
    private_bytes: usize,
    threads: u32,
    handles: u32,
}

impl Process {
    /// # Safety
    ///
    /// The buffer that has the entry must still exist, because the name is in it.
    unsafe fn new(entry: &SYSTEM_PROCESS_INFORMATION) -> Self {
        // The public structure has no names for these fields.
        let word = |at: usize| u64::from_ne_bytes(entry.Reserved1.as_chunks().0[at]);
        let [.., read, written, other] = entry.Reserved7.map(i64::cast_unsigned);
        let name = match usize::from(entry.ImageName.Length) / size_of::<u16>() {
            0 => String::new(),
            // SAFETY: The name has this length.
            len => text(unsafe { std::slice::from_raw_parts(entry.ImageName.Buffer, len) }),
        };
        Self {
            id: ProcessId { pid: entry.UniqueProcessId.addr(), created_ticks: word(3) },
            name: name
                .rsplit_once('.')
                .filter(|(_, end)| end.eq_ignore_ascii_case("exe"))
                .map_or(&name[..], |(stem, _)| stem)
                .to_owned(),
            user_ticks: word(4),
            kernel_ticks: word(5),
            io_bytes: [read, written, other],
            working_set_bytes: entry.WorkingSetSize,
            private_working_set_bytes: word(0),
            private_bytes: entry.PagefileUsage,
            threads: entry.NumberOfThreads,
            handles: entry.HandleCount,
        }
    }

    /// The use of a resource since an earlier state, or since the start.
    fn usage(&self, resource: Resource, before: Option<&Self>) -> u64 {
        let increase = |total: fn(&Self) -> u64| total(self).saturating_sub(before.map_or(0, total));
        match resource {
            Resource::Cpu => increase(|process| process.user_ticks + process.kernel_ticks),
            Resource::Io => increase(|process| process.io_bytes[0] + process.io_bytes[1]),
            Resource::Memory => self.working_set_bytes as u64,
        }
    }

    fn put(&self, metrics: &mut Exposition) {
        let pid = self.id.pid.to_string();
        let mut put = |name: &str, mode: &str, value: f64| {
            metrics.put(
                &["windows_process_", name],
                &[("process", &self.name), ("process_id", &pid), ("mode", mode)],
                value,
            );
        };
        for name in ["cpu_time_seconds_total", "cpu_time_total"] {
            put(name, "user", seconds(self.user_ticks));
            put(name, "privileged", seconds(self.kernel_ticks));
        }
        for (mode, bytes) in ["read", "write", "other"].into_iter().zip(self.io_bytes) {
            put("io_bytes_total", mode, bytes as f64);
        }
        put("start_time_seconds_timestamp", "", unix_seconds(self.id.created_ticks));
        put("working_set_bytes", "", self.working_set_bytes as f64);
        put("working_set_private_bytes", "", self.private_working_set_bytes as f64);
        put("private_bytes", "", self.private_bytes as f64);
        put("threads", "", self.threads.into());
        put("handles", "", self.handles.into());
    }
}

/// All processes but the one that stands for idle time, sorted.
pub(super) fn snapshot() -> io::Result<Vec<Process>> {
    let buffer = nt::query(SystemProcessInformation, None, SNAPSHOT_WORDS)?;
    let (mut processes, mut offset) = (Vec::new(), 0);
    while offset + size_of::<SYSTEM_PROCESS_INFORMATION>() <= size_of_val(&buffer[..]) {
        // SAFETY: The entry is within the buffer, which outlives its use.
        let (process, step) = unsafe {
            let entry =
                buffer.as_ptr().byte_add(offset).cast::<SYSTEM_PROCESS_INFORMATION>().read_unaligned();
            (Process::new(&entry), entry.NextEntryOffset as usize)
        };
        processes.extend((process.id.pid != 0).then_some(process));
        if step == 0 {
            break;
        }
        offset += step;
    }
    processes.sort_by_key(|process| process.id);
    Ok(processes)
}

#[derive(Default)]
pub(super) struct Processes {
    last: Vec<Process>,
    /// The reported processes, each with the time at which it was last among the busiest.
    reported: HashMap<ProcessId, Instant>,
}

impl Processes {
    pub(super) fn collect(&mut self, settings: &ProcessesConfig, metrics: &mut Exposition) -> io::Result<()> {
        let all = snapshot()?;
        let before =
            |id| self.last.binary_search_by_key(&id, |process| process.id).ok().map(|at| &self.last[at]);
        self.reported.retain(|_, selected_at| selected_at.elapsed() < RETENTION);
        for resource in &settings.by {
            let usage = all.iter().map(|process| (process.usage(*resource, before(process.id)), process.id));
            let mut usage = Vec::from_iter(usage.filter(|(usage, _)| *usage > 0));
            usage.sort_unstable();
            self.reported
                .extend(usage.into_iter().rev().take(settings.top).map(|(_, id)| (id, Instant::now())));
        }

        all.iter()
            .filter(|process| self.reported.contains_key(&process.id))
            .for_each(|process| process.put(metrics));
        self.last = all;
        Ok(())
    }
}
