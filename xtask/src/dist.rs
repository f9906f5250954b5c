//! `cargo xtask dist`: builds the release packages from existing binaries.
//!
//! The archive and the two Debian packages have the same contents. Debug information goes into a separate
//! archive; with it, backtraces, `perf` and `gdb` show source lines.

pub(crate) mod licences;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};

use crate::shell::run;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const PROGRAMS: [&str; 3] = ["saturn", "saturnctl", "saturn-agent"];
/// The files in the archive besides the programs: installation files and documentation.
const FILES: [&str; 10] = [
    "deploy/systemd/saturn.service",
    "deploy/systemd/saturn.yml",
    "deploy/systemd/saturn-agent.service",
    "deploy/systemd/agent.yml",
    "deploy/alerts",
    "deploy/dashboards",
    "LICENSE",
    "README.md",
    "CHANGELOG.md",
    "docs",
];

/// The header of the Kubernetes manifests. They contain no secret, because it would be public.
const MANIFESTS_HEAD: &str = r#"# Saturn on Kubernetes without Helm: three nodes.
#
# 1. Put the image into a registry that your cluster can pull from, and its name after `image:` below.
# 2. Make the secret by which the nodes know each other, once, in the namespace of your choice:
#
#      kubectl create secret generic saturn-cluster --from-literal=cluster-secret="$(head -c 32 /dev/urandom | base64)"
#
# 3. kubectl apply -f saturn.yaml
"#;

/// Writes all packages into the directory `out`, replacing its contents.
pub(crate) fn write(root: &Path, binaries: &Path, out: &Path) -> Result<()> {
    if out.exists() {
        fs::remove_dir_all(out).with_context(|| format!("cannot empty {}", out.display()))?;
    }
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let name = format!("saturn-{VERSION}-linux-{architecture}");
    let (work, debug) = (out.join("work"), out.join("work/debug"));
    let release = work.join(&name);
    fs::create_dir_all(&release)?;
    fs::create_dir_all(debug.join(&name))?;
    for program in PROGRAMS {
        split(&binaries.join(program), &release.join(program), &debug.join(&name))?;
    }
    for file in FILES {
        run(Command::new("cp").arg("-rL").arg(root.join(file)).arg(&release))?;
    }
    fs::write(release.join("THIRD-PARTY.txt"), licences::collect(root)?)?;
    archive(&work, &name, &out.join(format!("{name}.tar.gz")))?;
    archive(&debug, &name, &out.join(format!("{name}-debug.tar.gz")))?;
    debian_package(root, &release, out)?;
    fs::copy(root.join("deploy/compose/compose.yaml"), out.join("compose.yaml"))?;
    fs::write(out.join("saturn.yaml"), manifests(root)?)?;
    run(Command::new(helm()?).arg("package").arg(root.join("deploy/helm/saturn")).current_dir(out))?;
    fs::remove_dir_all(&work)?;
    let sums = run(Command::new("sh").args(["-c", "sha256sum *"]).current_dir(out))?;
    fs::write(out.join("SHA256SUMS"), sums)?;
    print!("{}", run(Command::new("du").args(["--apparent-size", "-ah"]).arg(out))?);
    Ok(())
}

/// Writes a program without its debug information, which goes to a file of its own. The program names that file, and
/// debuggers look for it beside the program.
fn split(program: &Path, stripped: &Path, debug: &Path) -> Result<()> {
    ensure!(program.is_file(), "{} is missing: run `make build`", program.display());
    let name = program.file_name().context("a program has a name")?;
    let debug = debug.join(name).with_added_extension("debug");
    run(Command::new("objcopy").arg("--only-keep-debug").args([program, &debug]))?;
    fs::set_permissions(&debug, std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
    run(Command::new("strip").arg("--strip-debug").arg("-o").args([stripped, program]))?;
    run(Command::new("objcopy").arg("--add-gnu-debuglink").args([&debug, stripped]))?;
    Ok(())
}

fn archive(folder: &Path, name: &str, file: &Path) -> Result<()> {
    let mut command = Command::new("tar");
    command.args([
        "--create",
        "--gzip",
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "--file",
    ]);
    run(command.arg(file).arg("--directory").arg(folder).arg(name))?;
    Ok(())
}

/// Builds the packages with Debian's tools, which generate the handling of services, users and configuration
/// files.
fn debian_package(root: &Path, release: &Path, out: &Path) -> Result<()> {
    let debian = release.join("debian");
    run(Command::new("cp").arg("-r").arg(root.join("deploy/debian")).arg(&debian))?;
    for unit in ["saturn.service", "saturn-agent.service"] {
        fs::rename(release.join(unit), debian.join(unit))?;
    }
    // The package's date is that of the commit, so that the same commit makes the same package.
    let date = run(Command::new("git").args(["log", "-1", "--format=%cD"]).current_dir(root))?;
    let maintainer = fs::read_to_string(debian.join("control"))?;
    let maintainer = maintainer.lines().find_map(|line| line.strip_prefix("Maintainer: "));
    let changelog = format!(
        "saturn ({VERSION}) unstable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- {}  {date}",
        maintainer.context("deploy/debian/control names a maintainer")?
    );
    fs::write(debian.join("changelog"), changelog)?;
    run(Command::new("debian/rules").arg("binary").env("DH_QUIET", "1").current_dir(release))?;
    // The package is written next to its build directory.
    for file in fs::read_dir(out.join("work"))? {
        let file = file?.path();
        if let Some(name) =
            file.file_name().filter(|_| file.extension().is_some_and(|ending| ending == "deb"))
        {
            fs::rename(&file, out.join(name))?;
        }
    }
    Ok(())
}

/// Renders the Helm chart as plain manifests, for users without Helm. They work in any namespace.
fn manifests(root: &Path) -> Result<String> {
    let mut command = Command::new(helm()?);
    command.args(["template", "saturn"]).arg(root.join("deploy/helm/saturn")).arg("--skip-tests");
    command.args([
        "--set",
        "secret.existing=saturn-cluster",
        "--set",
        "config.cluster.join=saturn-nodes:7946",
        // The hook, the controller and a ClusterRole would each need the name of the namespace.
        "--no-hooks",
        "--set",
        "controller.enabled=false,topology=host",
    ]);
    let objects = run(&mut command)?;
    let is_of_helm = |line: &str| line.contains("managed-by: Helm") || line.contains("helm.sh/chart:");
    let lines = objects.lines().filter(|line| !is_of_helm(line)).map(|line| format!("{line}\n"));
    Ok(std::iter::once(MANIFESTS_HEAD.to_owned()).chain(lines).collect())
}

/// The `helm` of the search path, or else the one that `install-deps.sh` fetches.
fn helm() -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let fetched = std::env::home_dir().unwrap_or_default().join(".cache/saturn/kubernetes/1.35/helm");
    let mut candidates = std::env::split_paths(&path).chain([fetched]).map(|folder| folder.join("helm"));
    match candidates.find(|candidate| candidate.is_file()) {
        Some(helm) => Ok(helm),
        None => bail!(
            "helm is missing: run `xtask/install-deps.sh dist`, or see https://helm.sh/docs/intro/install"
        ),
    }
}
