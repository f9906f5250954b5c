//! `saturn demo`: runs a three-zone cluster of three `saturn` processes on this machine, which monitors
//! itself and a simulated shop.

mod agent;
mod inbox;
mod load_balancer;
mod nodes;
mod regions;
mod samples;
mod shop;
mod traces;

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::{Arg, ArgMatches, Command, value_parser};
use parking_lot::Mutex;
use saturn_cluster::{Intervals, clock};

use crate::StopSignals;
use inbox::Messages;
use nodes::{NodeConfig, Nodes};
use shop::Shop;

pub(crate) use nodes::die_with_parent_if_child;

const NODES: u16 = 3;
const TENANT: &str = "demo";
/// How often the demo checks whether a node has died.
const SUPERVISE_INTERVAL: Duration = Duration::from_millis(500);

/// The command-line options of the demo.
pub(crate) struct Options {
    keep: Option<PathBuf>,
    http_port: u16,
    has_standby: bool,
}

/// The subcommand's command line.
pub(crate) fn command() -> Command {
    Command::new("demo")
        .about("Run a local demo: a three-node cluster that monitors a simulated shop")
        .arg(
            Arg::new("keep")
                .long("keep")
                .value_name("DIR")
                .value_parser(value_parser!(PathBuf))
                .help("Keep the data in DIR [default: a temporary directory that is removed on exit]"),
        )
        .arg(
            Arg::new("http-port")
                .long("http-port")
                .value_name("PORT")
                .default_value("9090")
                .value_parser(value_parser!(u16).range(1..65_000))
                .help("Port of the web UI and the API; the nodes use the next free ports"),
        )
        .arg(
            Arg::new("regions")
                .long("regions")
                .value_name("COUNT")
                .default_value("1")
                .value_parser(value_parser!(u8).range(1..=2))
                .help("Number of regions; with 2, a second cluster is the standby of the first"),
        )
}

impl Options {
    pub(crate) fn from_matches(matches: &ArgMatches) -> Self {
        Self {
            keep: matches.get_one("keep").cloned(),
            http_port: *matches.get_one("http-port").expect("it has a default"),
            has_standby: matches.get_one::<u8>("regions") == Some(&2),
        }
    }
}

/// The processes and the shared state of the demo.
struct Demo {
    nodes: Mutex<Nodes>,
    /// The nodes of the second region. Empty if there is none.
    standby: Mutex<Nodes>,
    agent: Mutex<Option<tokio::process::Child>>,
    shop: Mutex<Shop>,
    messages: Messages,
    http: reqwest::Client,
}

/// Runs the demo until Ctrl-C.
pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    let mut stop_signals = StopSignals::install();
    Intervals::load()?;
    let temporary;
    let dir: &Path = match &options.keep {
        Some(dir) => {
            std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
            dir
        }
        None => {
            temporary = tempfile::Builder::new().prefix("saturn-demo-").tempdir()?;
            temporary.path()
        }
    };
    let (address, mut configs) = plan(dir, options.http_port, options.has_standby)?;
    let is_new = !configs[0].data_dir.exists();
    print_line(&format!("Starting {} nodes with data under {} ...", configs.len(), dir.display()));
    let standby = configs.split_off(NODES.into());
    let standby_url = standby.first().map(|node| format!("http://{}", node.http)).unwrap_or_default();
    let http = reqwest::Client::builder().timeout(Duration::from_secs(120)).build();
    let demo = Arc::new(Demo {
        nodes: Mutex::new(Nodes::start(configs, &format!("http://{address}"))?),
        standby: Mutex::new(Nodes::start(standby, &standby_url)?),
        shop: Mutex::new(Shop::new(clock::unix_ms())),
        agent: Mutex::default(),
        messages: Messages::default(),
        http: http.context("cannot create an HTTP client")?,
    });
    load_balancer::start(address, &demo).await?;
    let outcome = tokio::select! {
        () = stop_signals.next() => Ok(()),
        failed = traces::write_exemplars(&demo) => Err(failed),
        failed = supervise(&demo, address, dir, is_new) => Err(failed),
    };
    print_line("\nStopping ...");
    let agent = demo.agent.lock().take();
    nodes::stop(agent.into_iter().collect()).await;
    let children =
        [&demo.nodes, &demo.standby].into_iter().flat_map(|nodes| nodes.lock().take_children()).collect();
    nodes::stop(children).await;
    if options.keep.is_some() {
        print_line(&format!(
            "Stopped. The data is still in {}; run the same command again to resume.",
            dir.display()
        ));
    } else {
        print_line("Stopped. The data was removed.");
    }
    outcome
}

/// Prints to standard output, and ignores a closed one.
fn print_line(text: &str) {
    use std::io::Write as _;
    let _ = writeln!(std::io::stdout(), "{text}");
}

/// Chooses the address of the load balancer, and the names and ports of the nodes. Ports may differ between
/// runs, because the cluster in a kept directory identifies nodes by id.
fn plan(dir: &Path, http_port: u16, has_standby: bool) -> anyhow::Result<(SocketAddr, Vec<NodeConfig>)> {
    let mut taken = Vec::new();
    let mut port = |wanted: u16| free_port(wanted, &mut taken);
    let address = port(http_port)?;
    // Demos that start together would find the same ports free, so each searches behind its own HTTP port.
    let (grpc_port, gossip_port) =
        if http_port == 9090 { (9095, 7946) } else { (http_port + NODES + 1, http_port + 2 * NODES + 1) };
    let mut configs = Vec::new();
    for i in 1..=if has_standby { 2 * NODES } else { NODES } {
        configs.push(NodeConfig {
            id: format!("demo-{i}"),
            zone: format!("zone-{}", char::from(b'a' + u8::try_from((i - 1) % NODES).expect("few nodes"))),
            region: regions::NAMES[usize::from(i > NODES)],
            archive: if i > NODES { "standby-archive" } else { "archive" },
            http: port(http_port + i)?,
            grpc: port(grpc_port + i - 1)?,
            gossip: port(gossip_port + i - 1)?,
            data_dir: dir.join(format!("demo-{i}")),
            log: dir.join(format!("demo-{i}.log")),
        });
    }
    Ok((address, configs))
}

/// The first loopback port from `wanted` upwards that is free for both TCP and UDP.
fn free_port(wanted: u16, taken: &mut Vec<u16>) -> anyhow::Result<SocketAddr> {
    for port in (wanted..=u16::MAX).take(2000).filter(|port| !taken.contains(port)) {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        if TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok() {
            taken.push(port);
            return Ok(address);
        }
    }
    bail!("no free port at or above {wanted}")
}

/// Sets the demo up, prints the introduction, and then restarts nodes that die. Returns only on an error.
async fn supervise(demo: &Demo, address: SocketAddr, dir: &Path, is_new: bool) -> anyhow::Error {
    let began = async {
        nodes::wait_until_ready(demo, &demo.nodes).await?;
        nodes::wait_until_ready(demo, &demo.standby).await?;
        regions::connect(demo).await?;
        let base = format!("http://{address}");
        if is_new {
            samples::backfill(demo).await.context("cannot backfill the demo data")?;
            traces::connect(demo, &base).await?;
            inbox::connect(demo, &format!("{base}/demo/inbox")).await?;
        } else {
            nodes::update_address(demo, "api/v1/link_templates", &base).await?;
            nodes::update_address(demo, "am/api/v1/alerts", &base).await?;
        }
        agent::start(demo, address, dir).await
    };
    if let Err(error) = began.await {
        return error;
    }
    let about_regions = regions::introduction(&demo.standby.lock(), address);
    print_line(&introduction(&demo.nodes.lock(), address, &about_regions));
    let breaks_at = Instant::now() + Intervals::get().demo_failure;
    let mut has_broken = false;
    loop {
        tokio::time::sleep(SUPERVISE_INTERVAL).await;
        if let Err(error) =
            [&demo.nodes, &demo.standby].iter().try_for_each(|nodes| nodes.lock().restart_dead())
        {
            return error;
        }
        if !has_broken && Instant::now() > breaks_at {
            has_broken = true;
            demo.shop.lock().break_down();
            print_line("Simulating an incident: the shop's payment service is now slow.");
        }
    }
}

/// The path of another Saturn program in the directory of this one, or its bare name.
fn sibling_program(name: &str) -> String {
    let beside = std::env::current_exe().ok().map(|program| program.with_file_name(name));
    let beside = beside.filter(|path| path.exists());
    beside.map_or_else(|| name.into(), |path| path.display().to_string())
}

fn introduction(nodes: &Nodes, address: SocketAddr, about_regions: &str) -> String {
    let list: String = nodes
        .configs()
        .map(|node| {
            format!("  {}  {}  http://{}  log: {}\n", node.id, node.zone, node.http, node.log.display())
        })
        .collect();
    format!(
        r#"
Saturn is ready. Open it in a browser:

  http://{address}

Three nodes monitor a simulated shop that is about to have an incident. You can stop any one of them:

{list}
The same address serves the HTTP API and forwards requests to a healthy node:

  curl -s 'http://{address}/api/v1/query?query=sum(up)'

To send your own metrics, add this to prometheus.yml:

  remote_write:
    - url: http://{address}/t/{TENANT}/api/v1/write

Commands to try:

  {ctl} --address http://{address} ring status
  {ctl} --address http://{address} query range 'rate(process_cpu_seconds_total[1m])'
  {ctl} --address http://{address} agents
  {ctl} --address http://{address} doctor
  kill -9 $(pgrep -f 'node.id {victim}')

Query results stay complete without {victim}, which restarts after {restart}s.
{about_regions}
Press Ctrl-C to stop the demo.
"#,
        ctl = sibling_program("saturnctl"),
        victim = format!("demo-{NODES}"),
        restart = Intervals::get().demo_restart.as_secs(),
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_reference_has_every_command() {
        let help = super::command().bin_name("saturn demo").render_help();
        expect_test::expect_file!["../../docs/reference/saturn.md"].assert_eq(&format!(
            "<!-- Generated by `make reference`. Do not edit. -->\n# saturn command reference\n\n\
             Without a subcommand, `saturn` runs a node. [Settings](settings.md) lists its flags.\n\n\
             ## saturn demo\n\n```text\n{help}```\n"
        ));
    }

    #[test]
    fn demos_with_different_http_ports_plan_different_ports() {
        let ports = |http_port| {
            let (_, nodes) = super::plan("demo".as_ref(), http_port, true).expect("free ports");
            nodes.into_iter().flat_map(|node| [node.http, node.grpc, node.gossip]).collect::<Vec<_>>()
        };
        let (first, second) = (ports(31_000), ports(31_500));
        assert!(first.iter().all(|port| !second.contains(port)), "{first:?} {second:?}");
    }
}
