//! Collects the state and the start mode of each service.

use std::io;
use std::ptr::null;

use windows_registry::{Key, LOCAL_MACHINE};
use windows_sys::Win32::Foundation::ERROR_MORE_DATA;
use windows_sys::Win32::System::Services::{
    CloseServiceHandle, ENUM_SERVICE_STATUS_PROCESSW, EnumServicesStatusExW, OpenSCManagerW,
    SC_ENUM_PROCESS_INFO, SC_HANDLE, SC_MANAGER_ENUMERATE_SERVICE, SERVICE_AUTO_START, SERVICE_STATE_ALL,
    SERVICE_WIN32,
};
use windows_sys::Win32::System::SystemServices::SERVICE_USERSERVICE_INSTANCE;

use crate::config::agent::{HostConfig, Profile};
use crate::exposition::Exposition;
use crate::platform::windows::win32::{check, text_at};

const SERVICES_KEY: &str = r"SYSTEM\CurrentControlSet\Services";
/// In the order of their numbers, which begin with 1.
const STATES: [&str; 7] =
    ["stopped", "start pending", "stop pending", "running", "continue pending", "pause pending", "paused"];
/// Alerts compare these states with 0 too. The other ones exist only while they hold, except in the profile `full`.
const USUAL_STATES: [&str; 2] = ["running", "stopped"];
/// In the order of their numbers, which begin with 0.
const START_MODES: [&str; 5] = ["boot", "system", "auto", "manual", "disabled"];
/// The most that one call returns.
const PAGE_WORDS: usize = (256 << 10) / size_of::<u64>();

struct Service {
    name: String,
    display_name: String,
    state: u32,
}

struct Manager(SC_HANDLE);

impl Drop for Manager {
    fn drop(&mut self) {
        // SAFETY: The handle is used nowhere else.
        unsafe { CloseServiceHandle(self.0) };
    }
}

/// All services but those of user sessions, whose names change with each logon.
fn list() -> io::Result<Vec<Service>> {
    // SAFETY: Null selects this host and its active database.
    let manager = unsafe { OpenSCManagerW(null(), null(), SC_MANAGER_ENUMERATE_SERVICE) };
    check((!manager.is_null()).into())?;
    let manager = Manager(manager);

    let (mut services, mut page, mut position) = (Vec::new(), vec![0_u64; PAGE_WORDS], 0);
    loop {
        let (bytes, mut needed, mut count) = (size_of_val(&page[..]) as u32, 0, 0);
        // SAFETY: The size is that of the buffer. It then begins with `count` entries, which point to strings in it.
        unsafe {
            let listed = check(EnumServicesStatusExW(
                manager.0,
                SC_ENUM_PROCESS_INFO,
                SERVICE_WIN32,
                SERVICE_STATE_ALL,
                page.as_mut_ptr().cast(),
                bytes,
                &raw mut needed,
                &raw mut count,
                &raw mut position,
                null(),
            ));
            let entries = std::slice::from_raw_parts(
                page.as_ptr().cast::<ENUM_SERVICE_STATUS_PROCESSW>(),
                count as usize,
            );
            for entry in entries
                .iter()
                .filter(|entry| entry.ServiceStatusProcess.dwServiceType & SERVICE_USERSERVICE_INSTANCE == 0)
            {
                let name = text_at(entry.lpServiceName);
                let display_name =
                    if entry.lpDisplayName.is_null() { name.clone() } else { text_at(entry.lpDisplayName) };
                services.push(Service {
                    name,
                    display_name,
                    state: entry.ServiceStatusProcess.dwCurrentState,
                });
            }
            match listed {
                Err(error) if count > 0 && error.raw_os_error() == Some(ERROR_MORE_DATA.cast_signed()) => {}
                listed => return listed.map(|()| services),
            }
        }
    }
}

impl Service {
    /// `key` has its configuration.
    fn put(&self, key: Option<Key>, profile: Profile, metrics: &mut Exposition) {
        let number = |name| key.as_ref()?.get_u32(name).ok();
        let start_mode = number("Start");
        if profile == Profile::Small && start_mode != Some(SERVICE_AUTO_START) {
            return;
        }

        // Before version 0.32, windows_exporter had the label `name`.
        let identity = [("service", &self.name[..]), ("name", &self.name[..])];
        let mut put = |name: &str, labels: &[(&str, &str)], value: bool| {
            metrics.put(&["windows_service_", name], &[&identity, labels].concat(), f64::from(value));
        };
        for (number, state) in (1..).zip(STATES) {
            if number == self.state || USUAL_STATES.contains(&state) || profile == Profile::Full {
                put("state", &[("state", state)], number == self.state);
            }
        }
        for (number, mode) in (0..).zip(START_MODES) {
            if Some(number) == start_mode || profile == Profile::Full {
                put("start_mode", &[("start_mode", mode)], Some(number) == start_mode);
            }
        }

        let has_triggers = key.as_ref().is_some_and(|key| key.open("TriggerInfo").is_ok());
        let details = [
            ("display_name", &self.display_name[..]),
            ("run_as", &key.as_ref().and_then(|key| key.get_string("ObjectName").ok()).unwrap_or_default()),
            ("delayed_start", &(number("DelayedAutostart") == Some(1)).to_string()),
            ("trigger_start", &has_triggers.to_string()),
        ];
        put("info", &details, true);
    }
}

pub(super) fn collect(settings: &HostConfig, metrics: &mut Exposition) -> io::Result<()> {
    let keys = LOCAL_MACHINE.open(SERVICES_KEY)?;
    for service in list()? {
        service.put(keys.open(&service.name).ok(), settings.profile, metrics);
    }
    Ok(())
}
