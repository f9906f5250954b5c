//! A private network for a test, with packet loss between nodes and its own DNS server.
//!
//! [`PrivateNetwork::enter`] moves the calling thread, and all that it starts, into new namespaces for network and mounts:
//! loopback there belongs to the test alone. It needs root.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::mounts::enter_private_mounts;

/// The port on which a node with its own address receives calls.
pub(super) const GRPC_PORT: u16 = 9095;
/// Where the test's name server listens.
const NAME_SERVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 53);

/// The nftables rules. They drop packets on arrival, because the source would notice a drop on output.
const RULES: &str = "
table inet faults {
    set cut { type ipv4_addr . ipv4_addr; }
    chain lossy { }
    chain arriving {
        type filter hook input priority 0; policy accept;
        ip saddr . ip daddr @cut drop
        jump lossy
    }
}
";

/// The links between nodes, which are named by their indexes.
pub trait Links {
    /// Drops the packets from one node to another, but not those in the other direction.
    fn cut(&self, from: usize, to: usize) -> Result<()>;

    /// Drops the calls of a node to all others. It still responds to theirs, and takes part in gossip.
    fn block_calls(&self, from: usize) -> Result<()>;

    /// Drops `percent` percent of all packets between nodes.
    fn drop_percent(&self, percent: u32) -> Result<()>;

    /// Stops dropping packets.
    fn heal(&self) -> Result<()>;

    /// Drops everything between a node and the others.
    fn isolate(&self, node: usize, nodes: usize) -> Result<()> {
        (0..nodes).filter(|other| *other != node).try_for_each(|other| {
            self.cut(node, other)?;
            self.cut(other, node)
        })
    }
}

/// The test's own network namespace, with control over the packets between nodes.
#[derive(Debug)]
pub struct PrivateNetwork(());

impl PrivateNetwork {
    /// The address of a node, by its index in a cluster.
    pub fn address(index: usize) -> Ipv4Addr {
        Ipv4Addr::new(127, 0, 1, u8::try_from(index + 1).expect("a small cluster"))
    }

    /// Moves the calling thread. To be called before any other thread is started.
    pub fn enter() -> Result<Self> {
        unshare_network()?;
        enter_private_mounts()?;
        run("ip", &["link", "set", "lo", "up"])?;
        let network = Self(());
        network.nft(RULES)?;
        Ok(network)
    }

    /// Starts a DNS server, and makes it the resolver of this namespace.
    pub fn serve_names(&self, dir: &Path) -> Result<NameServer> {
        let file = dir.join("resolv.conf");
        std::fs::write(&file, format!("nameserver {NAME_SERVER}\noptions timeout:2 attempts:1\n"))?;
        let real = std::fs::canonicalize("/etc/resolv.conf").context("/etc/resolv.conf")?;
        run("mount", &["--bind", &file.to_string_lossy(), &real.to_string_lossy()])?;
        NameServer::start(NAME_SERVER)
    }

    /// Starts a name server for others at an address of this network.
    pub fn serve_names_at(&self, address: Ipv4Addr) -> Result<NameServer> {
        NameServer::start(address)
    }

    fn nft(&self, commands: &str) -> Result<()> {
        let hint = "tests of networks need nft: apt-get install nftables";
        let mut nft = with_sbin("nft");
        let mut child = nft.args(["-f", "-"]).stdin(Stdio::piped()).spawn().context(hint)?;
        child.stdin.take().context("stdin")?.write_all(commands.as_bytes())?;
        ensure!(child.wait()?.success(), "nft refuses: {commands}");
        Ok(())
    }
}

impl Links for PrivateNetwork {
    fn cut(&self, from: usize, to: usize) -> Result<()> {
        let (from, to) = (Self::address(from), Self::address(to));
        self.nft(&format!("add element inet faults cut {{ {from} . {to} }}"))
    }

    fn block_calls(&self, from: usize) -> Result<()> {
        self.nft(&format!(
            "add rule inet faults lossy ip saddr {} tcp dport {GRPC_PORT} drop",
            Self::address(from)
        ))
    }

    fn drop_percent(&self, percent: u32) -> Result<()> {
        let between = "ip saddr 127.0.1.0/24 ip daddr 127.0.1.0/24";
        self.nft(&format!("add rule inet faults lossy {between} numgen random mod 100 < {percent} drop"))
    }

    fn heal(&self) -> Result<()> {
        self.nft("flush set inet faults cut\nflush chain inet faults lossy")
    }
}

/// A DNS server that answers every address query with the same list.
#[derive(Debug, Clone)]
pub struct NameServer(Arc<Mutex<Vec<Ipv4Addr>>>);

impl NameServer {
    fn start(address: Ipv4Addr) -> Result<Self> {
        let socket = UdpSocket::bind(SocketAddr::from((address, 53))).context("the name server")?;
        let server = Self(Arc::default());
        let records = Arc::clone(&server.0);
        std::thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((length, from)) = socket.recv_from(&mut query) {
                let addresses = records.lock().expect("nobody panics with it").clone();
                // With an empty list, the server does not respond.
                if !addresses.is_empty() {
                    let _ = socket.send_to(&dns_response(&query[..length], &addresses), from);
                }
            }
        });
        Ok(server)
    }

    /// Sets the addresses that all names resolve to, in this order. With none, the server does not respond.
    pub fn set(&self, addresses: Vec<Ipv4Addr>) {
        *self.0.lock().expect("nobody panics with it") = addresses;
    }
}

/// Builds the DNS response (RFC 1035) to a query with one name.
fn dns_response(query: &[u8], addresses: &[Ipv4Addr]) -> Vec<u8> {
    let name_end = query.iter().skip(12).position(|byte| *byte == 0).map_or(query.len(), |at| 13 + at);
    let query_end = (name_end + 4).min(query.len());
    let is_for_ipv4 = query.get(name_end..name_end + 2) == Some(&[0, 1]);
    let addresses = if is_for_ipv4 { addresses } else { &[] };
    let count = u16::try_from(addresses.len()).expect("a short list");
    let mut response = query[..2].to_vec();
    // Header of a response without an error, with one question.
    response.extend_from_slice(&[0x81, 0x80, 0, 1]);
    response.extend_from_slice(&count.to_be_bytes());
    response.extend_from_slice(&[0; 4]);
    response.extend_from_slice(&query[12..query_end]);
    for address in addresses {
        // The name of the question, type A, class IN, no time to live, four bytes.
        response.extend_from_slice(&[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
        response.extend_from_slice(&address.octets());
    }
    response
}

/// Moves the calling thread into a new network namespace.
pub(super) fn unshare_network() -> Result<()> {
    #[expect(unsafe_code, reason = "the standard library has no namespaces")]
    // SAFETY: the call touches no memory.
    let result = unsafe { libc::unshare(libc::CLONE_NEWNET) };
    ensure!(
        result == 0,
        "tests of networks need a namespace of their own, which root may have: {}",
        io::Error::last_os_error()
    );
    Ok(())
}

fn with_sbin(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("PATH", format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default()));
    command
}

pub(super) fn run(program: &str, args: &[&str]) -> Result<()> {
    let mut command = with_sbin(program);
    let output = command.args(args).output().with_context(|| format!("{command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

/// Runs a test in a network of its own.
pub fn in_private_network<T>(test: impl AsyncFnOnce(PrivateNetwork) -> Result<T>) -> Result<T> {
    let network = PrivateNetwork::enter()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(test(network));
    runtime.shutdown_timeout(Duration::from_secs(1));
    outcome
}
