//! The agent's own process, and the job objects of its scripts.

use std::io;
use std::os::windows::io::{AsRawHandle as _, OwnedHandle};
use std::path::Path;
use std::ptr::null;

use anyhow::Context as _;
use tokio::process::{Child, Command};
use windows_sys::Win32::Foundation::FILETIME;
use windows_sys::Win32::System::JobObjects::{
    AssignProcessToJobObject, CreateJobObjectW, JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE,
    JOB_OBJECT_LIMIT_PROCESS_MEMORY, JOBOBJECT_EXTENDED_LIMIT_INFORMATION, JobObjectExtendedLimitInformation,
    SetInformationJobObject,
};
use windows_sys::Win32::System::ProcessStatus::{K32GetProcessMemoryInfo, PROCESS_MEMORY_COUNTERS};
use windows_sys::Win32::System::SystemInformation::{
    COMPUTER_NAME_FORMAT, ComputerNameDnsHostname, GetComputerNameExW,
};
use windows_sys::Win32::System::Threading::{
    BELOW_NORMAL_PRIORITY_CLASS, CREATE_NO_WINDOW, GetCurrentProcess, GetProcessTimes,
};

use super::win32::{check, owned, seconds, size, text};
use crate::platform::SCRIPT_BYTES_MAX;

pub(crate) const SCRIPTS_CAN_CHANGE_USER: bool = false;
/// The variables without which Windows programs, and PowerShell in particular, do not work.
const SCRIPT_VARIABLES: &str = "ALLUSERSPROFILE APPDATA CommonProgramFiles COMPUTERNAME ComSpec LOCALAPPDATA \
    NUMBER_OF_PROCESSORS OS Path PATHEXT PROCESSOR_ARCHITECTURE ProgramData ProgramFiles ProgramFiles(x86) PSModulePath \
    SystemDrive SystemRoot TEMP TMP USERNAME USERPROFILE windir";
const PROGRAM_EXTENSIONS: [&str; 11] =
    ["bat", "cmd", "exe", "jar", "js", "pl", "ps1", "py", "rb", "vbs", "wsf"];

/// Only the demo, which needs Linux, ends an agent with its parent.
pub(crate) fn prepare(ends_with_parent: bool) -> io::Result<()> {
    if ends_with_parent { Err(io::ErrorKind::Unsupported.into()) } else { Ok(()) }
}

pub(super) fn computer_name(format: COMPUTER_NAME_FORMAT) -> String {
    let mut name = [0; 256];
    let mut len = name.len() as u32;
    // SAFETY: The length is that of the buffer. After a failure, the name is empty.
    unsafe { GetComputerNameExW(format, name.as_mut_ptr(), &raw mut len) };
    text(&name)
}

pub(crate) fn host_name() -> String {
    computer_name(ComputerNameDnsHostname)
}

pub(crate) fn resident_bytes() -> f64 {
    let mut memory = PROCESS_MEMORY_COUNTERS::default();
    // SAFETY: The size is that of the structure.
    unsafe {
        K32GetProcessMemoryInfo(GetCurrentProcess(), &raw mut memory, size::<PROCESS_MEMORY_COUNTERS>())
    };
    memory.WorkingSetSize as f64
}

pub(crate) fn cpu_seconds() -> f64 {
    let [mut created, mut exited, mut kernel, mut user] = [FILETIME::default(); 4];
    // SAFETY: It only fills in the four structures.
    unsafe {
        GetProcessTimes(
            GetCurrentProcess(),
            &raw mut created,
            &raw mut exited,
            &raw mut kernel,
            &raw mut user,
        )
    };
    let ticks = |time: FILETIME| u64::from(time.dwHighDateTime) << 32 | u64::from(time.dwLowDateTime);
    seconds(ticks(kernel) + ticks(user))
}

/// The parts of a command that name the code that it runs. Most scripts are an argument of their interpreter.
pub(crate) fn programs(command: &[String]) -> impl Iterator<Item = &Path> {
    let is_script = |path: &&Path| {
        let extension = path.extension().unwrap_or_default();
        PROGRAM_EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known)) && path.is_file()
    };
    let mut parts = command.iter().map(Path::new);
    parts.next().into_iter().chain(parts.filter(is_script))
}

/// A script and all that it has started. They are killed when this is dropped, or when the agent dies.
pub(crate) struct ProcessGroup(OwnedHandle);

impl ProcessGroup {
    fn new() -> io::Result<Self> {
        let mut limits = JOBOBJECT_EXTENDED_LIMIT_INFORMATION {
            ProcessMemoryLimit: SCRIPT_BYTES_MAX as usize,
            ..Default::default()
        };
        limits.BasicLimitInformation.LimitFlags =
            JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE | JOB_OBJECT_LIMIT_PROCESS_MEMORY;
        let bytes = size::<JOBOBJECT_EXTENDED_LIMIT_INFORMATION>();
        // SAFETY: The job is new, and the size is that of the structure.
        unsafe {
            let job = owned(CreateJobObjectW(null(), null()))?;
            check(SetInformationJobObject(
                job.as_raw_handle(),
                JobObjectExtendedLimitInformation,
                (&raw const limits).cast(),
                bytes,
            ))?;
            Ok(Self(job))
        }
    }
}

/// Starts a script with a low priority, limited memory and a minimal environment.
pub(crate) fn spawn_script(command: &mut Command, _: Option<&str>) -> anyhow::Result<(Child, ProcessGroup)> {
    let variables = SCRIPT_VARIABLES.split(' ').filter_map(|name| Some((name, std::env::var_os(name)?)));
    command.env_clear().envs(variables).creation_flags(BELOW_NORMAL_PRIORITY_CLASS | CREATE_NO_WINDOW);

    let group = ProcessGroup::new().context("cannot create a job object")?;
    let child = command.kill_on_drop(true).spawn().context("cannot start the command")?;
    if let Some(process) = child.raw_handle() {
        // SAFETY: Both handles are open. An error is ignored, because the process may have exited already.
        unsafe { AssignProcessToJobObject(group.0.as_raw_handle(), process) };
    }
    Ok((child, group))
}
