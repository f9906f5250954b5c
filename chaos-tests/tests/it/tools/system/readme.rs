//! Runs the commands of the README, the getting-started pages and the migration guides verbatim and in order.
//!
//! The commands run in one shell with its own network and process namespaces, so the README's ports are free
//! and `pgrep` finds no other nodes. Only `make run` is replaced, by `saturn demo` in the background. A
//! `text` block shows the expected output of the preceding commands, where `...` matches anything. Prometheus
//! gets the block that starts with `# prometheus.yml`.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use saturn_chaos_tests::{Process, SaturnBinaries, search_path, short_intervals};

use crate::markdown::{blocks, page};

/// Timeout for all commands of a test.
const LIMIT: Duration = Duration::from_secs(240);

/// Shell setup that runs before the first command.
const PREAMBLE: &str = r#"
set -euo pipefail
ip link set lo up
make() {
    test "$*" = run
    ./bin/saturn demo &> demo.log &
    until grep -s 'Press Ctrl-C to stop the demo' demo.log; do kill -0 $!; sleep 0.1; done
    cat demo.log
}
"#;

/// Script that starts a Prometheus, which scrapes itself and sends its samples as the README describes.
const PROMETHEUS: &str = r#"
cat >> prometheus.yml <<< "scrape_configs: [{job_name: own, scrape_interval: 1s, static_configs: [{targets: ['127.0.0.1:9100']}]}]"
prometheus --config.file=prometheus.yml --web.listen-address=127.0.0.1:9100 --storage.tsdb.path=prometheus &
until ./bin/saturnctl query instant 'up{job="own"}' | grep ' => 1 '; do sleep 1; done
"#;

/// Returns the documentation whose commands a reader of the README runs, in order.
fn pages() -> Result<String> {
    let (readme, scaling) = (page("README.md")?, page("docs/operate/scaling.md")?);
    let mut sections = scaling.split("\n## ");
    let demo =
        sections.find(|section| section.starts_with("Try it on the demo")).context("no such section")?;
    Ok(readme + &page("docs/start.md")? + demo)
}

/// Joins all blocks into one script. Each block writes its output to a file that is named after the block's
/// number.
fn script(pages: &str) -> String {
    let mut script = PREAMBLE.to_owned();
    for (number, (language, text)) in blocks(pages).enumerate() {
        let commands = match language {
            "sh" => text.to_owned(),
            "yaml" if text.starts_with("# prometheus.yml") => {
                format!("cat > prometheus.yml <<'END'\n{text}\nEND\n{PROMETHEUS}")
            }
            _ => continue,
        };
        script += &format!("exec &> {number}\n{commands}\n");
    }
    script
}

/// Whether a line of output matches the line that a page shows, ignoring column widths.
fn is_like(line: &str, shown: &str) -> bool {
    let squeezed = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let (line, shown) = (squeezed(line), squeezed(shown));
    let mut rest = line.as_str();
    shown.split("...").all(|part| match rest.split_once(part) {
        Some((_, after)) => {
            rest = after;
            true
        }
        None => false,
    })
}

fn check_output(pages: &str, dir: &Path) -> Result<()> {
    let mut printed = String::new();
    for (number, (language, text)) in blocks(pages).enumerate() {
        if language != "text" {
            printed = std::fs::read_to_string(dir.join(number.to_string())).unwrap_or_default();
            continue;
        }
        let mut lines = printed.lines();
        for shown in text.lines() {
            ensure!(
                lines.any(|line| is_like(line, shown)),
                "{shown:?} is not in what is printed:\n{printed}"
            );
        }
    }
    Ok(())
}

#[tokio::test]
async fn the_commands_of_the_readme_work() -> Result<()> {
    run_pages(&pages()?).await
}

#[tokio::test]
async fn migration_guide_for_prometheus_works() -> Result<()> {
    run_migration_guide(
        "prometheus",
        include_str!("moving/from_prometheus.sh"),
        include_str!("moving/after_prometheus.sh"),
    )
    .await
}

#[tokio::test]
async fn migration_guide_for_victoriametrics_works() -> Result<()> {
    let (before, after) =
        (include_str!("moving/from_victoriametrics.sh"), include_str!("moving/after_victoriametrics.sh"));
    run_migration_guide("victoriametrics", before, after).await
}

#[tokio::test]
async fn migration_guide_for_mimir_works_on_a_stand_in() -> Result<()> {
    run_migration_guide("mimir", include_str!("moving/from_mimir.sh"), include_str!("moving/after_mimir.sh"))
        .await
}

/// Runs a guide from `docs/migrate/`. The script `before` sets up the old system, and `after` checks the
/// migrated data.
async fn run_migration_guide(from: &str, before: &str, after: &str) -> Result<()> {
    let (common, page) = (include_str!("moving/common.sh"), page(&format!("docs/migrate/{from}.md"))?);
    run_pages(&format!("\n```sh\n{common}{before}```\n{page}\n```sh\nset -x\n{after}```\n")).await
}

pub(super) async fn run_pages(pages: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let binaries = SaturnBinaries::locate();
    std::fs::create_dir(dir.path().join("bin"))?;
    symlink(&binaries.saturn, dir.path().join("bin/saturn"))?;
    symlink(&binaries.saturnctl, dir.path().join("bin/saturnctl"))?;
    std::fs::write(dir.path().join("script"), script(pages))?;

    let mut command = Command::new("unshare");
    command.args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "script"]);
    command.current_dir(dir.path()).env("TMPDIR", dir.path()).env("PATH", search_path()?);
    command.envs(short_intervals(&[("demo_restart", Duration::from_secs(12))]));
    let mut shell = Process::spawn("the README", &mut command, &dir.path().join("log"))?;
    let ended = shell.wait_end(LIMIT).await;
    if !ended.as_ref().is_ok_and(ExitStatus::success) {
        let printed = |number: usize| std::fs::read_to_string(dir.path().join(number.to_string())).ok();
        let begun = blocks(pages).enumerate().filter_map(|(number, block)| Some((block.1, printed(number)?)));
        let (commands, printed) = begun.last().with_context(|| shell.log_text())?;
        bail!("these commands fail ({ended:?}):\n{commands}\n\nThey print:\n{printed}");
    }
    check_output(pages, dir.path())
}

#[test]
fn ellipsis_in_expected_output_matches_anything() {
    assert!(is_like("log:  /tmp/a.log at 9", "log: ... at 9"));
    assert!(!is_like("log: /tmp/a.log at 9", "log: ... at 8"));
}
