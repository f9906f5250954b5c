//! Runs the agent as a service or in a console, with its status on a named pipe. A service logs to the event log.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::windows::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::ExitCode;
use std::ptr::{null, null_mut};
use std::sync::OnceLock;
use std::time::Duration;

use tokio::io::AsyncWrite;
use tokio::net::windows::named_pipe::{NamedPipeServer, ServerOptions};
use tokio::signal::windows::{CtrlC, ctrl_c};
use tokio::sync::Notify;
use windows_service::service::{
    ServiceControl, ServiceControlAccept, ServiceExitCode, ServiceState, ServiceStatus, ServiceType,
};
use windows_service::service_control_handler::{self, ServiceControlHandlerResult, ServiceStatusHandle};
use windows_service::{define_windows_service, service_dispatcher};
use windows_sys::Win32::Storage::FileSystem::SECURITY_IDENTIFICATION;
use windows_sys::Win32::System::EventLog::{
    DeregisterEventSource, EVENTLOG_ERROR_TYPE, EVENTLOG_INFORMATION_TYPE, EVENTLOG_WARNING_TYPE,
    RegisterEventSourceW, ReportEventW,
};

use super::security::with_private_attributes;
use super::win32::{check, wide};
use crate::clock::hash;
use crate::platform::Signal;

/// The name of the service, and the source of its events.
const NAME: &str = "saturn-agent";
const EVENT_ID: u32 = 1;
/// A stopping agent sends its backlog for less than this.
const STOP_WITHIN: Duration = Duration::from_secs(30);

static MAIN: OnceLock<fn() -> ExitCode> = OnceLock::new();
/// Set if the agent runs as a service.
static SERVICE: OnceLock<ServiceStatusHandle> = OnceLock::new();
static STOP: Notify = Notify::const_new();
static RELOAD: Notify = Notify::const_new();

define_windows_service!(service_entry, run_service);

/// Runs the program, as a service if the service manager has started it.
pub(crate) fn run(main: fn() -> ExitCode) -> ExitCode {
    MAIN.get_or_init(|| main);
    service_dispatcher::start(NAME, service_entry).map_or_else(|_| main(), |()| ExitCode::SUCCESS)
}

fn run_service(_: Vec<OsString>) {
    let Ok(service) = service_control_handler::register(NAME, handle_control) else { return };
    SERVICE.get_or_init(|| service);
    let abort = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let _ = log().write_all(panic.to_string().as_bytes());
        abort(panic);
    }));

    report(ServiceState::Running, ServiceExitCode::NO_ERROR);
    let has_succeeded = MAIN.get().is_some_and(|main| main() == ExitCode::SUCCESS);
    report(
        ServiceState::Stopped,
        if has_succeeded { ServiceExitCode::NO_ERROR } else { ServiceExitCode::ServiceSpecific(1) },
    );
}

fn handle_control(control: ServiceControl) -> ServiceControlHandlerResult {
    match control {
        ServiceControl::Stop | ServiceControl::Preshutdown => {
            report(ServiceState::StopPending, ServiceExitCode::NO_ERROR);
            STOP.notify_one();
        }
        ServiceControl::ParamChange => RELOAD.notify_one(),
        ServiceControl::Interrogate => {}
        _ => return ServiceControlHandlerResult::NotImplemented,
    }
    ServiceControlHandlerResult::NoError
}

fn report(state: ServiceState, exit_code: ServiceExitCode) {
    let controls =
        ServiceControlAccept::STOP | ServiceControlAccept::PRESHUTDOWN | ServiceControlAccept::PARAM_CHANGE;
    let status = ServiceStatus {
        service_type: ServiceType::OWN_PROCESS,
        current_state: state,
        controls_accepted: if state == ServiceState::Running {
            controls
        } else {
            ServiceControlAccept::empty()
        },
        exit_code,
        checkpoint: 0,
        wait_hint: if state == ServiceState::StopPending { STOP_WITHIN } else { Duration::ZERO },
        process_id: None,
    };
    let _ = SERVICE.get().map(|service| service.set_service_status(status));
}

/// Each write becomes one event of the Application log.
struct EventLog;

impl Write for EventLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(bytes);
        let kind = match line.split(' ').find_map(|field| field.strip_prefix("level=")) {
            Some("info" | "debug" | "trace") => EVENTLOG_INFORMATION_TYPE,
            Some("warn") => EVENTLOG_WARNING_TYPE,
            _ => EVENTLOG_ERROR_TYPE,
        };
        let message = wide(line.trim_end());
        // SAFETY: Both strings are terminated. If there is no source, the other calls fail.
        unsafe {
            let source = RegisterEventSourceW(null(), wide(NAME).as_ptr());
            let reported =
                check(ReportEventW(source, kind, 0, EVENT_ID, null_mut(), 1, 0, &message.as_ptr(), null()));
            DeregisterEventSource(source);
            reported.map(|()| bytes.len())
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn log() -> Box<dyn Write> {
    if SERVICE.get().is_some() { Box::new(EventLog) } else { Box::new(io::stderr()) }
}

pub(crate) struct Signals(CtrlC);

impl Signals {
    pub(crate) fn new() -> io::Result<Self> {
        ctrl_c().map(Self)
    }

    pub(crate) async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.0.recv() => Signal::Stop,
            () = STOP.notified() => Signal::Stop,
            () = RELOAD.notified() => Signal::Reload,
        }
    }
}

/// Each spool directory has its own pipe, because a host may have several agents.
fn pipe_name(spool: &Path) -> io::Result<String> {
    let spool = std::path::absolute(spool)?.display().to_string().to_lowercase();
    Ok(format!(r"\\.\pipe\{NAME}-{:016x}", hash(&[&spool])))
}

fn create_pipe(name: &str, is_first: bool) -> io::Result<NamedPipeServer> {
    // SAFETY: The attributes are valid during the call.
    with_private_attributes(|attributes| unsafe {
        ServerOptions::new()
            .first_pipe_instance(is_first)
            .create_with_security_attributes_raw(name, attributes.cast())
    })
}

pub(crate) struct StatusListener {
    name: String,
    /// The instance to which the next client connects.
    waiting: NamedPipeServer,
}

impl StatusListener {
    pub(crate) fn bind(spool: &Path) -> io::Result<Self> {
        let name = pipe_name(spool)?;
        Ok(Self { waiting: create_pipe(&name, true)?, name })
    }

    pub(crate) async fn accept(&mut self) -> io::Result<impl AsyncWrite + Unpin + use<>> {
        let connected = self.waiting.connect().await;
        let pipe = std::mem::replace(&mut self.waiting, create_pipe(&self.name, false)?);
        connected.map(|()| pipe)
    }
}

/// Connects to the agent that runs with this spool directory. Whoever has created the pipe cannot act as the caller.
pub(crate) fn connect_status(spool: &Path) -> io::Result<impl Read + use<>> {
    File::options().read(true).security_qos_flags(SECURITY_IDENTIFICATION).open(pipe_name(spool)?)
}
