//! Test hosts for the packages: minimal Debian containers that run systemd, with the addresses 10.0.0.1,
//! 10.0.0.2 and so on.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::PrivateNetwork;

/// How long a host may take to boot.
const BOOTS_WITHIN: Duration = Duration::from_secs(60);

/// Script that boots the system in the directory `$0`. Each system gets its own cgroups, because two systems
/// in the same cgroup would stop each other's services. The cgroups are created where systemd expects them,
/// for both cgroup v1 and v2.
const BOOT: &str = r#"
group=saturn-test-$$
cd /sys/fs/cgroup
for tree in . systemd unified; do
    test ! -e $tree/cgroup.procs || { mkdir $tree/$group; echo $$ >$tree/$group/cgroup.procs; }
done
timeout --kill-after=10 300 systemd-nspawn --quiet --boot --private-network --register=no --keep-unit --directory="$0" || true
for tree in . systemd unified; do
    test ! -e $tree/$group || { echo $$ >$tree/cgroup.procs; find $tree/$group -depth -type d -exec rmdir {} \;; }
done
"#;

/// Runs a command to completion. If it fails, the error contains its output.
pub(super) fn run(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?}: run `make system-deps`"))?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{command:?}: {said}");
    Ok(said)
}

/// Runs a test in a private network from which it can reach its hosts.
pub(super) fn in_network_of_hosts(test: impl FnOnce() -> Result<()>) -> Result<()> {
    let _network = PrivateNetwork::enter()?;
    let bridge =
        "ip link add hosts type bridge; ip address add 10.0.0.254/24 dev hosts; ip link set hosts up";
    run(Command::new("sh").args(["-ec", bridge]))?;
    test()
}

/// A host that runs until it is dropped.
pub(super) struct Host {
    root: PathBuf,
    boot: Child,
    /// Process ID of the host's systemd.
    init: String,
}

impl Host {
    /// Boots a copy of the minimal Debian, with the packages in root's home directory.
    pub(super) fn boot(dir: &Path, number: u8, packages: &Path) -> Result<Self> {
        let debian = std::env::home_dir().context("no home")?.join(".cache/saturn/debian");
        ensure!(debian.is_dir(), "{} is missing: run `make system-deps` as root", debian.display());
        let root = dir.join(format!("host-{number}"));
        run(Command::new("cp").arg("-a").arg(&debian).arg(&root))?;
        run(Command::new("cp").arg("-rT").arg(packages).arg(root.join("root")))?;
        let mut command = Command::new("sh");
        command.args(["-ec", BOOT]).arg(&root);
        let boot = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn()?;
        let mut host = Self { root, boot, init: String::new() };
        let started = Instant::now();
        while let Err(error) = host.find_init() {
            ensure!(
                started.elapsed() < BOOTS_WITHIN && host.boot.try_wait()?.is_none(),
                "no boot: {error:#}"
            );
            std::thread::sleep(Duration::from_millis(100));
        }
        let init = &host.init;
        let network = format!(
            "ip link add host{number} type veth peer name eth0 netns {init}
             ip link set host{number} master hosts up
             nsenter --target {init} --net sh -ec 'ip address add 10.0.0.{number}/24 dev eth0; ip link set eth0 up'"
        );
        run(Command::new("sh").args(["-ec", &network]))?;
        Ok(host)
    }

    /// Finds the host's systemd, and fails until it has started the system. systemd is a child of
    /// `systemd-nspawn`, which is a child of `timeout`.
    fn find_init(&mut self) -> Result<()> {
        let child = |parent: String, name| {
            run(Command::new("pgrep").args(["--exact", "--parent", parent.trim(), name]))
        };
        let init = ["timeout", "systemd-nspawn", "systemd"]
            .into_iter()
            .try_fold(self.boot.id().to_string(), child)?;
        self.init = init.trim().to_owned();
        run(&mut self.shell("systemctl is-active multi-user.target")).map(drop)
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.init, "--all", "--root", "--wd", "timeout", "90", "bash", "-exc"]);
        command.arg(format!("cd /root\n{script}")).env_clear();
        command.env("HOME", "/root").env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        command
    }

    /// Runs a script as root in root's home directory, stopping at the first failure.
    pub(super) fn run(&self, script: &str) -> Result<String> {
        run(&mut self.shell(script)).with_context(|| {
            run(&mut self.shell("journalctl --unit=saturn --unit=saturn-agent --lines=40"))
                .unwrap_or_default()
        })
    }

    /// Maps a path on the host to the path at which the test sees it.
    pub(super) fn file(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // If the host does not shut down, its `timeout` kills it.
        let _ = self.shell("systemctl exit --force 0").output();
        let _ = self.boot.wait();
    }
}
