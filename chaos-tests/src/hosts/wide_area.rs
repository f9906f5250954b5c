//! Two network namespaces with a slow link between them, for tests of regions. The test reaches both without delay.
//!
//! The link is a pair of TUN devices whose packets this process forwards, because not all kernels have netem.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};

use super::network::{PrivateNetwork, run, unshare_network};

/// A network namespace in which the nodes of a cluster run.
#[derive(Clone, Debug)]
pub struct Site {
    /// The file of the namespace.
    pub(crate) namespace: PathBuf,
    /// The address at which the test reaches it.
    pub(crate) address: Ipv4Addr,
}

#[derive(Default)]
struct Link {
    is_cut: AtomicBool,
    /// The bytes of all IP packets, by their sending site.
    bytes: [AtomicU64; 2],
}

/// Two sites and their link.
pub struct WideAreaNetwork {
    namespaces: Vec<File>,
    link: Arc<Link>,
}

impl WideAreaNetwork {
    /// The address at which both sites reach the test.
    pub const TEST_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);

    /// Creates the sites beside the test's private network.
    pub fn new(_: &PrivateNetwork, round_trip: Duration) -> Result<Self> {
        let own_thread = std::fs::read_link("/proc/thread-self")?;
        let own_thread = own_thread.file_name().context("no thread id")?.to_string_lossy();
        let (mut namespaces, mut devices) = (Vec::new(), Vec::new());
        ip(&format!("address add {} dev lo", Self::TEST_ADDRESS))?;
        for site in 0..2 {
            let created = std::thread::scope(|scope| scope.spawn(|| create_site(site, &own_thread)).join());
            let (namespace, device) = created.map_err(|_| anyhow!("cannot create a site"))??;
            ip(&format!("address add 10.77.{}.1/24 dev site{site}", site + 1))?;
            ip(&format!("link set site{site} up"))?;
            namespaces.push(namespace);
            devices.push(device);
        }
        let link = Arc::new(Link::default());
        for from in 0..2 {
            forward(
                devices[from].try_clone()?,
                devices[1 - from].try_clone()?,
                (Arc::clone(&link), from),
                round_trip / 2,
            );
        }
        Ok(Self { namespaces, link })
    }

    /// The site 0 or 1.
    pub fn site(&self, index: u8) -> Site {
        let namespace =
            format!("/proc/{}/fd/{}", std::process::id(), self.namespaces[usize::from(index)].as_raw_fd());
        Site { namespace: namespace.into(), address: Ipv4Addr::new(10, 77, index + 1, 2) }
    }

    /// The address at which the other site reaches a site over the link.
    pub fn remote_address(index: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 78, 0, index + 1)
    }

    /// Drops all packets between the sites, or stops doing so.
    pub fn set_cut(&self, is_cut: bool) {
        self.link.is_cut.store(is_cut, Ordering::Relaxed);
    }

    /// The bytes that the link has carried in both directions, with all headers.
    pub fn bytes(&self) -> u64 {
        self.link.bytes.iter().map(|bytes| bytes.load(Ordering::Relaxed)).sum()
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

/// Passes the packets of one site to the other after a delay, until the process ends.
fn forward(mut from: File, mut to: File, (link, site): (Arc<Link>, usize), delay: Duration) {
    let (sender, packets) = mpsc::channel();
    std::thread::spawn(move || {
        let mut packet = [0; 2048];
        while let Ok(length) = from.read(&mut packet) {
            if !link.is_cut.load(Ordering::Relaxed) {
                link.bytes[site].fetch_add(length as u64, Ordering::Relaxed);
                let _ = sender.send((Instant::now() + delay, packet[..length].to_vec()));
            }
        }
    });
    std::thread::spawn(move || {
        for (due, packet) in packets {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            let _ = to.write_all(&packet);
        }
    });
}
