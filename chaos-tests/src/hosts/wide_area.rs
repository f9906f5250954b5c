//! Network namespaces with slow links between them, for tests of zones and regions. The test reaches all without delay.
//!
//! Each has a TUN device whose packets this process routes, because not all kernels have netem.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use parking_lot::Mutex;

use super::network::{GRPC_PORT, Links, PrivateNetwork, run, unshare_network};

/// A network namespace in which nodes run.
#[derive(Clone, Debug)]
pub struct Site {
    /// The file of the namespace.
    pub(crate) namespace: PathBuf,
    /// The address at which the test reaches it.
    pub(crate) address: Ipv4Addr,
}

/// The packets that are dropped.
#[derive(Default)]
struct Impairments {
    is_all_cut: bool,
    cut: BTreeSet<(usize, usize)>,
    blocked_callers: BTreeSet<usize>,
    loss_percent: u32,
}

impl Impairments {
    fn drops(&self, from: usize, to: usize, packet: &[u8]) -> bool {
        self.is_all_cut
            || self.cut.contains(&(from, to))
            || (self.blocked_callers.contains(&from) && tcp_port(packet) == Some(GRPC_PORT))
            || fastrand::u32(..100) < self.loss_percent
    }
}

#[derive(Default)]
struct Router {
    impairments: Mutex<Impairments>,
    /// The bytes of all forwarded IP packets.
    bytes: AtomicU64,
}

/// A packet on its way.
struct InFlight {
    due: Instant,
    to: usize,
    packet: Vec<u8>,
}

/// The way from one site to another.
struct Link {
    delay: Duration,
    /// Links with the same delay share a queue, which is then in the order of delivery.
    queue: mpsc::Sender<InFlight>,
}

/// Sites and their links.
pub struct WideAreaNetwork {
    namespaces: Vec<File>,
    router: Arc<Router>,
}

impl WideAreaNetwork {
    /// The address at which all sites reach the test.
    pub const TEST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);

    /// Creates the sites beside the test's private network. `round_trip` returns the latency between two of them.
    pub fn new(_: &PrivateNetwork, sites: u8, round_trip: impl Fn(usize, usize) -> Duration) -> Result<Self> {
        let own_thread = std::fs::read_link("/proc/thread-self")?;
        let own_thread = own_thread.file_name().context("no thread id")?.to_string_lossy();
        let (mut namespaces, mut devices) = (Vec::new(), Vec::new());
        ip(&format!("address add {} dev lo", Self::TEST_ADDRESS))?;
        for site in 0..sites {
            let created = std::thread::scope(|scope| scope.spawn(|| create_site(site, &own_thread)).join());
            let (namespace, device) = created.map_err(|_| anyhow!("cannot create a site"))??;
            let number = site + 1;
            ip(&format!("address add 10.77.{number}.1/24 dev site{site}"))?;
            ip(&format!("link set site{site} up"))?;
            ip(&format!(
                "route add {} via 10.77.{number}.2 src {}",
                Self::remote_address(site),
                Self::TEST_ADDRESS
            ))?;
            namespaces.push(namespace);
            devices.push(device);
        }

        let router = Arc::new(Router::default());
        let devices: Arc<[File]> = devices.into();
        let mut queues = BTreeMap::new();
        for from in 0..devices.len() {
            let links = (0..devices.len()).map(|to| {
                let delay = round_trip(from, to) / 2;
                let queue = queues.entry(delay).or_insert_with(|| start_delivery(Arc::clone(&devices)));
                Link { delay, queue: queue.clone() }
            });
            start_routing(Arc::clone(&router), from, devices[from].try_clone()?, links.collect());
        }
        Ok(Self { namespaces, router })
    }

    /// The site with this index.
    pub fn site(&self, index: u8) -> Site {
        let namespace =
            format!("/proc/{}/fd/{}", std::process::id(), self.namespaces[usize::from(index)].as_raw_fd());
        Site { namespace: namespace.into(), address: Ipv4Addr::new(10, 77, index + 1, 2) }
    }

    /// The address at which other sites reach a site over their links. The test reaches it there too.
    pub fn remote_address(index: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 78, 0, index + 1)
    }

    /// Drops all packets between the sites, or stops doing so.
    pub fn set_cut(&self, is_cut: bool) {
        self.router.impairments.lock().is_all_cut = is_cut;
    }

    /// The bytes that the links have carried in both directions, with all headers.
    pub fn bytes(&self) -> u64 {
        self.router.bytes.load(Ordering::Relaxed)
    }
}

/// For sites with one node each.
impl Links for WideAreaNetwork {
    fn cut(&self, from: usize, to: usize) -> Result<()> {
        self.router.impairments.lock().cut.insert((from, to));
        Ok(())
    }

    fn block_calls(&self, from: usize) -> Result<()> {
        self.router.impairments.lock().blocked_callers.insert(from);
        Ok(())
    }

    fn drop_percent(&self, percent: u32) -> Result<()> {
        self.router.impairments.lock().loss_percent = percent;
        Ok(())
    }

    fn heal(&self) -> Result<()> {
        *self.router.impairments.lock() = Impairments::default();
        Ok(())
    }
}

fn ip(arguments: &str) -> Result<()> {
    run("ip", &arguments.split(' ').collect::<Vec<_>>())
}

/// Moves the calling thread into a new site. Returns its namespace and its end of the link.
fn create_site(site: u8, test_thread: &str) -> Result<(File, File)> {
    unshare_network()?;
    let device = File::options().read(true).write(true).open("/dev/net/tun").context("/dev/net/tun")?;
    // A `struct ifreq`: the name, and then the flags.
    let mut request = [0_u8; 40];
    request[..3].copy_from_slice(b"wan");
    request[16..18].copy_from_slice(&i16::try_from(libc::IFF_TUN | libc::IFF_NO_PI)?.to_ne_bytes());
    #[expect(unsafe_code, reason = "the standard library has no TUN devices")]
    // SAFETY: the call reads and writes one `struct ifreq`, which is no larger than `request`.
    let result = unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) };
    ensure!(result == 0, "cannot create a TUN device: {}", io::Error::last_os_error());
    let number = site + 1;
    ip("link set lo up")?;
    ip(&format!("address add {}/24 dev wan", WideAreaNetwork::remote_address(site)))?;
    ip("link set wan txqueuelen 10000 up")?;
    ip(&format!("link add test type veth peer name site{site} netns {test_thread}"))?;
    ip(&format!("address add 10.77.{number}.2/24 dev test"))?;
    ip("link set test up")?;
    ip(&format!("route add {} via 10.77.{number}.1", WideAreaNetwork::TEST_ADDRESS))?;
    Ok((File::open("/proc/thread-self/ns/net")?, device))
}

/// The site to which an IPv4 packet is addressed.
fn destination(packet: &[u8]) -> Option<usize> {
    match (packet.first()? >> 4, packet.get(16..20)?) {
        (4, [10, 78, 0, number]) => usize::from(*number).checked_sub(1),
        _ => None,
    }
}

/// The destination port of an IPv4 packet, if it is TCP.
fn tcp_port(packet: &[u8]) -> Option<u16> {
    const TCP: u8 = 6;
    let header_bytes = 4 * usize::from(packet.first()? & 0xf);
    let port = packet.get(header_bytes + 2..)?.first_chunk()?;
    (packet.get(9) == Some(&TCP)).then(|| u16::from_be_bytes(*port))
}

/// Queues the packets that a site sends, until the process ends.
fn start_routing(router: Arc<Router>, from: usize, mut device: File, links: Vec<Link>) {
    std::thread::spawn(move || {
        let mut buffer = [0; 2048];
        while let Ok(length) = device.read(&mut buffer) {
            let packet = &buffer[..length];
            let Some(to) = destination(packet).filter(|to| *to < links.len()) else { continue };
            if router.impairments.lock().drops(from, to, packet) {
                continue;
            }

            router.bytes.fetch_add(length as u64, Ordering::Relaxed);
            let due = Instant::now() + links[to].delay;
            let _ = links[to].queue.send(InFlight { due, to, packet: packet.to_vec() });
        }
    });
}

/// Returns a queue whose packets reach their sites when they are due.
fn start_delivery(devices: Arc<[File]>) -> mpsc::Sender<InFlight> {
    let (queue, packets) = mpsc::channel();
    std::thread::spawn(move || {
        for InFlight { due, to, packet } in packets {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            let _ = (&devices[to]).write_all(&packet);
        }
    });
    queue
}
