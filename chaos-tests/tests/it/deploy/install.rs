//! Runs the commands and files of `docs/install.md` verbatim, on hosts with systemd.
//!
//! Two blocks are not run. `make dist` is replaced by packages of the binaries under test. Compose needs a
//! Docker engine, so `packages.rs` only checks its file.

use std::fs;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Process, external_binary};

use super::host::{Host, in_network_of_hosts, run};
use super::packages;
use crate::markdown::{all, beginning_with, page};

const PASSWORD: &str = "open sesame";

/// Adapts the page to this machine's CPU architecture, as a reader would.
fn for_this_machine(page: String) -> String {
    if cfg!(target_arch = "aarch64") { page.replace("amd64", "arm64") } else { page }
}

#[test]
fn the_commands_of_the_installation_work() -> Result<()> {
    let (install, security) = (for_this_machine(page("docs/install.md")?), page("docs/operate/security.md")?);
    let [_dist, package, make_secret, copy_secret, start, check, single, key, by_hand, _compose] =
        all(&install, "sh")?;
    let [users, settings, alerting, remote_write] = all(&install, "yaml")?;
    let dir = tempfile::tempdir()?;
    let packages = packages::make()?;
    in_network_of_hosts(|| {
        let boot = |number| Host::boot(dir.path(), number, &packages);
        let hosts = [boot(1)?, boot(2)?, boot(3)?];
        hosts.iter().try_for_each(|host| host.run(package).map(drop))?;
        let certificates = beginning_with(&security, "$ saturnctl certificate create")?.lines().next();
        hosts[0].run(&format!("{make_secret}\n{}", &certificates.unwrap_or_default()[2..]))?;
        let users = users.replace("$2y$10$...", &bcrypt::hash(PASSWORD, 4)?);
        for (host, (number, id)) in hosts.iter().zip([(1, "a"), (2, "b"), (3, "c")]) {
            let made = hosts[0].file("/root");
            run(Command::new("cp").arg("-r").arg(made.join("certificates")).arg(host.file("/etc/saturn")))?;
            fs::write(host.file("/root").join("secret"), fs::read(made.join("secret"))?)?;
            fs::write(host.file("/etc/saturn/web.yml"), &users)?;
            let own = settings.replace("listen: 10.0.0.1", &format!("listen: 10.0.0.{number}"));
            let own = own.replace("id: a", &format!("id: {id}")).replace("zone-a", &format!("zone-{id}"));
            fs::write(host.file("/etc/saturn/saturn.yml"), format!("{own}\n{alerting}\n"))?;
            host.run(&format!(
                "{copy_secret}\nchown -R saturn /etc/saturn/web.yml /etc/saturn/certificates\n{start}"
            ))?;
        }
        // A human reader would also take a moment here.
        hosts.iter().try_for_each(|host| host.run("systemctl start saturn").map(drop))?;
        // `doctor` warns about the disk while other tests keep it busy.
        let deadline = Instant::now() + Duration::from_secs(60);
        let mut said = hosts[2].run(check)?;
        while said.contains("slow: fdatasync") && Instant::now() < deadline {
            sleep(Duration::from_secs(1));
            said = hosts[2].run(check)?;
        }
        ensure!(said.contains("All checks passed.") && said.contains("zone-b"), "{said}");

        let _prometheus = prometheus(&hosts[0], remote_write)?;
        let ask = "until saturnctl query instant up | grep 'job=\"own\"'; do sleep 1; done";
        hosts[1].run(&format!("{}\n{ask}", check.lines().next().unwrap_or_default()))?;

        // After the package is removed, the host can be reused for the archive installation and for a single
        // node.
        hosts[2].run("dpkg --purge saturn; userdel saturn")?;
        let listen = "echo 'http: {listen: \":9090\"}' >> /etc/saturn/saturn.yml";
        let said = hosts[2].run(&format!("{by_hand}\n{single}\n{listen}\n{key}"))?;
        ensure!(said.lines().any(|line| line.starts_with("saturn_")), "no key: {said}");
        Ok(())
    })
}

/// Starts a Prometheus that scrapes itself and uses the page's remote-write configuration. Its files are on
/// `host`.
fn prometheus(host: &Host, remote_write: &str) -> Result<Process> {
    let home = host.file("/root");
    fs::write(home.join("saturn-password"), PASSWORD)?;
    fs::copy(home.join("certificates/ca.crt"), home.join("saturn-ca.crt"))?;
    let scrape = "scrape_configs: [{job_name: own, scrape_interval: 1s, static_configs: [{targets: ['127.0.0.1:9090']}]}]";
    fs::write(
        home.join("prometheus.yml"),
        format!("{}\n{scrape}", remote_write.replace("/etc/prometheus/", "")),
    )?;
    let mut command = Command::new(external_binary("prometheus", "prometheus")?);
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus"]).current_dir(&home);
    Process::spawn("prometheus", &mut command, &home.join("prometheus.log"))
}
