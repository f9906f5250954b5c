//! Tests the Windows agent as a service and in a console. They need an administrator, or Wine.

#![cfg(windows)]
#![expect(unsafe_code, reason = "no library sends the control for a reload")]

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;
use windows_service::service::{Service, ServiceAccess, ServiceExitCode, ServiceState};
use windows_service::service_manager::{ServiceManager, ServiceManagerAccess};
use windows_sys::Win32::System::Services::{ControlService, SERVICE_CONTROL_PARAMCHANGE};

fn until<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < Duration::from_secs(60) => {
                std::thread::sleep(Duration::from_millis(200))
            }
            outcome => return outcome.with_context(|| what.to_owned()),
        }
    }
}

fn free_address() -> Result<String> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string())
}

fn program() -> Result<PathBuf> {
    Ok(std::path::absolute(env!("CARGO_BIN_EXE_saturn-agent"))?)
}

/// The files of an agent whose cluster is down.
struct Host {
    dir: TempDir,
    listen: String,
}

impl Host {
    fn new() -> Result<Self> {
        let host = Self { dir: tempfile::tempdir()?, listen: free_address()? };
        host.configure("first").map(|()| host)
    }

    fn file(&self) -> PathBuf {
        self.dir.path().join("agent.yml")
    }

    fn configure(&self, instance: &str) -> Result<()> {
        let config: Value = json!({
            "agent": {
                "instance": instance, "endpoints": [format!("http://{}", free_address()?)], "interval": "1s",
                "listen": self.listen, "spool": {"path": "spool"}, "processes": {"top": 1000},
                "exec": [{"name": "echo", "command": [std::env::var("ComSpec")?, "/c", "echo", "greeting", "1"]}],
            },
            "scrape_configs": [{"job_name": "own", "static_configs": [{"targets": [self.listen]}]}],
        });
        Ok(std::fs::write(self.file(), config.to_string())?)
    }

    fn command(&self) -> Result<Command> {
        let mut command = Command::new(program()?);
        command.arg("--config.file").arg(self.file()).stderr(Stdio::null());
        Ok(command)
    }

    fn wait_for_status(&self, words: &str) -> Result<String> {
        until(words, || {
            let status = String::from_utf8(self.command()?.arg("status").output()?.stdout)?;
            ensure!(status.contains(words), "{status}");
            Ok(status)
        })
    }

    /// The value of the first series that begins with a text.
    fn value(&self, start: &str) -> Result<f64> {
        let (mut connection, mut page) = (TcpStream::connect(&self.listen)?, String::new());
        connection.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        connection.read_to_string(&mut page)?;
        let line = page
            .lines()
            .find(|line| line.starts_with(start))
            .with_context(|| format!("no {start} in {page}"))?;
        Ok(line.rsplit(' ').next().unwrap_or_default().parse()?)
    }
}

/// A service that is removed in the end.
struct Installed(Service);

impl Installed {
    /// Uses the command of the manual.
    fn new(name: &str, host: &Host) -> Result<Self> {
        let path = format!("\"{}\" --config.file \"{}\"", program()?.display(), host.file().display());
        ensure!(
            Command::new("sc.exe")
                .args(["create", name, "binPath=", &path, "start=", "auto"])
                .status()?
                .success()
        );
        let manager = ServiceManager::local_computer(None::<&str>, ServiceManagerAccess::CONNECT)?;
        let service = Self(manager.open_service(name, ServiceAccess::ALL_ACCESS)?);
        service.0.start::<&str>(&[])?;
        Ok(service)
    }

    fn wait_for_exit(&self) -> Result<ServiceExitCode> {
        until("the service stops", || {
            let status = self.0.query_status()?;
            ensure!(status.current_state == ServiceState::Stopped, "{status:?}");
            Ok(status.exit_code)
        })
    }
}

impl Drop for Installed {
    fn drop(&mut self) {
        let _ = self.0.stop();
        let _ = self.0.delete();
    }
}

fn check_host_metrics(host: &Host, service: &str) -> Result<()> {
    let now = jiff::Timestamp::now().as_second() as f64;
    let uptime = now - until("the first collection", || host.value("windows_system_boot_time_timestamp"))?;
    let idle = host.value(r#"windows_cpu_time_seconds_total{core="0,0",mode="idle"}"#)?;
    ensure!(uptime > 0.0 && uptime < 3e8 && idle > 0.0, "up for {uptime}s, idle for {idle}s");
    ensure!(
        host.value("windows_cpu_logical_processor")? == std::thread::available_parallelism()?.get() as f64
    );

    for (part, whole) in [
        ("windows_memory_available_bytes", "windows_memory_physical_total_bytes"),
        (
            r#"windows_logical_disk_free_bytes{volume="C:"}"#,
            r#"windows_logical_disk_size_bytes{volume="C:"}"#,
        ),
        ("saturn_agent_resident_memory_bytes", "windows_memory_physical_total_bytes"),
    ] {
        ensure!((1e6..host.value(whole)?).contains(&host.value(part)?), "{part}");
    }
    let started = host.value(r#"windows_process_start_time_seconds_timestamp{process="saturn-agent""#)?;
    ensure!((now - 600.0..now + 60.0).contains(&started), "started at {started}");
    let state = |state| {
        host.value(&format!(
            r#"windows_service_state{{name="{service}",service="{service}",state="{state}"}}"#
        ))
    };
    ensure!([state("running")?, state("stopped")?] == [1.0, 0.0]);
    ensure!(
        host.value(&format!(
            r#"windows_service_start_mode{{name="{service}",service="{service}",start_mode="auto"}}"#
        ))? == 1.0
    );

    // Wine has no counters of disk I/O.
    let is_wine = std::env::var_os("WINEPREFIX").is_some();
    let collectors = ["cpu", "memory", "net", "os", "process", "service", "system"]
        .into_iter()
        .chain((!is_wine).then_some("logical_disk"));
    for collector in collectors {
        ensure!(
            host.value(&format!(r#"windows_exporter_collector_success{{collector="{collector}"}}"#))? == 1.0,
            "{collector}"
        );
    }
    Ok(())
}

#[test]
fn the_service_collects_reloads_and_stops() -> Result<()> {
    let (host, name) = (Host::new()?, format!("saturn-agent-{}", fastrand::u32(..)));
    let service = Installed::new(&name, &host)?;
    check_host_metrics(&host, &name)?;
    host.wait_for_status("targets: 1 up")?;
    let jobs = String::from_utf8(host.command()?.arg("discover").output()?.stdout)?;
    ensure!(!jobs.is_empty() && !jobs.contains(&host.listen), "it must know its own port: {jobs}");

    host.configure("second")?;
    // SAFETY: The handle is open, and it only fills in the status.
    let sent = unsafe {
        ControlService(service.0.raw_handle(), SERVICE_CONTROL_PARAMCHANGE, &mut Default::default())
    };
    ensure!(sent != 0, std::io::Error::last_os_error());
    host.wait_for_status(" on second:")?;
    std::thread::sleep(Duration::from_secs(3));
    let status = host.wait_for_status("targets: 1 up")?;
    ensure!(!["script", "spool", "status socket"].iter().any(|subject| status.contains(subject)), "{status}");

    service.0.stop()?;
    ensure!(service.wait_for_exit()? == ServiceExitCode::NO_ERROR);
    Ok(())
}

#[test]
fn a_service_with_an_invalid_configuration_fails() -> Result<()> {
    let host = Host::new()?;
    std::fs::write(host.file(), "agent: {intervall: 1s}")?;
    let service = Installed::new(&format!("saturn-agent-{}", fastrand::u32(..)), &host)?;
    ensure!(service.wait_for_exit()? == ServiceExitCode::ServiceSpecific(1));
    Ok(())
}

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn the_spool_survives_a_kill_and_has_one_user() -> Result<()> {
    let host = Host::new()?;
    let agent = Running(host.command()?.spawn()?);
    let spooled = until("samples are spooled", || {
        ensure!(host.value("saturn_agent_rounds_total")? > 30.0);
        host.value("saturn_agent_spool_samples")
    })?;
    let second = host.command()?.stderr(Stdio::piped()).output()?;
    ensure!(String::from_utf8(second.stderr)?.contains("err-saturn-agent-spool-locked"));

    drop(agent);
    let _agent = Running(host.command()?.spawn()?);
    let found = until("the agent is back", || host.value("saturn_agent_spool_samples"))?;
    ensure!(
        found >= spooled && host.value("saturn_agent_spool_usable")? == 1.0,
        "{found} of {spooled} samples"
    );
    Ok(())
}
