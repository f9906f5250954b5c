//! Reads whole lines from TCP, UDP and Unix sockets into a queue. While the queue is full nothing is read:
//! TCP clients wait, and the kernel drops datagrams, which are counted.

use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::sync::Arc;
use std::time::Duration;

use saturn_cluster::tasks::TaskGuard;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::{TcpListener, UdpSocket, UnixDatagram};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::metrics::WriteMetrics;

/// Maximum size of a line or datagram.
const LINE_BYTES_MAX: usize = 64 << 10;
/// Maximum number of chunks that wait to be decoded.
const QUEUE_MAX: usize = 256;
const CONNECTIONS_MAX: usize = 4096;
/// Size of one read from a connection.
const READ_BYTES: usize = 8 << 10;
/// The requested receive buffer for datagrams. The kernel grants at most `net.core.rmem_max`.
const RECEIVE_BUFFER_BYTES: usize = 16 << 20;
const DROP_COUNT_INTERVAL: Duration = Duration::from_secs(10);
/// Pause after an error of a socket, such as too many open files.
const PAUSE: Duration = Duration::from_millis(100);

/// Whole lines, or the reason why one was skipped.
pub(crate) type Chunk = Result<Vec<u8>, &'static str>;

/// The lines that arrive at one address. Dropping this closes its sockets.
pub(crate) struct Lines {
    pub(crate) chunks: mpsc::Receiver<Chunk>,
    _reading: TaskGuard,
}

pub(crate) async fn open(address: &str, metrics: &Arc<WriteMetrics>) -> io::Result<Lines> {
    let (queue, chunks) = mpsc::channel(QUEUE_MAX);
    if address.starts_with('/') {
        if std::fs::metadata(address).is_ok_and(|left| left.file_type().is_socket()) {
            std::fs::remove_file(address)?;
        }
        let socket = Datagrams::Unix(UnixDatagram::bind(address)?);
        return Ok(Lines { chunks, _reading: TaskGuard::spawn("socket", socket.read(queue)) });
    }
    let (tcp, udp, metrics) =
        (TcpListener::bind(address).await?, UdpSocket::bind(address).await?, Arc::clone(metrics));
    rustix::net::sockopt::set_socket_recv_buffer_size(&udp, RECEIVE_BUFFER_BYTES)?;
    let inode = rustix::fs::fstat(&udp)?.st_ino;
    let reading = async move {
        tokio::join!(
            accept(tcp, queue.clone()),
            Datagrams::Udp(udp).read(queue),
            count_drops(inode, &metrics)
        );
    };
    Ok(Lines { chunks, _reading: TaskGuard::spawn("sockets", reading) })
}

enum Datagrams {
    Udp(UdpSocket),
    Unix(UnixDatagram),
}

impl Datagrams {
    async fn read(self, queue: mpsc::Sender<Chunk>) {
        let mut buffer = vec![0; LINE_BYTES_MAX];
        while let Ok(permit) = queue.reserve().await {
            let received = match &self {
                Self::Udp(socket) => socket.recv(&mut buffer).await,
                Self::Unix(socket) => socket.recv(&mut buffer).await,
            };
            match received {
                Ok(LINE_BYTES_MAX) => permit.send(Err("datagram is 64 KiB or larger")),
                Ok(len) => permit.send(Ok(buffer[..len].to_vec())),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }
}

async fn accept(listener: TcpListener, queue: mpsc::Sender<Chunk>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => {
                    // Otherwise the connection of a vanished host would stay open forever.
                    let _ = rustix::net::sockopt::set_socket_keepalive(&stream, true);
                    connections.spawn(read_lines(stream, queue.clone()));
                }
                Err(_) => tokio::time::sleep(PAUSE).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Reads the lines of one connection. Returns `None` if the connection broke or the listener has stopped.
async fn read_lines(mut stream: impl AsyncRead + Unpin, queue: mpsc::Sender<Chunk>) -> Option<()> {
    let (mut bytes, mut is_skipping) = (Vec::new(), false);
    loop {
        let before = bytes.len();
        bytes.reserve(READ_BYTES);
        if (&mut stream).take(READ_BYTES as u64).read_buf(&mut bytes).await.ok()? == 0 {
            return queue.send(Ok(bytes)).await.ok();
        }
        if is_skipping {
            let end = memchr::memchr(b'\n', &bytes);
            is_skipping = end.is_none();
            bytes.drain(..end.unwrap_or(bytes.len()));
        }
        if let Some(end) = memchr::memrchr(b'\n', &bytes[before..]) {
            queue.send(Ok(bytes.drain(..=before + end).collect())).await.ok()?;
        } else if bytes.len() > LINE_BYTES_MAX {
            (bytes, is_skipping) = (Vec::new(), true);
            queue.send(Err("line is longer than 64 KiB")).await.ok()?;
        }
    }
}

/// Counts the datagrams that the kernel dropped. Its tables have the socket's inode in the tenth column, and
/// the drops in the last.
async fn count_drops(inode: u64, metrics: &WriteMetrics) {
    let (inode, mut counted) = (inode.to_string(), 0);
    loop {
        tokio::time::sleep(DROP_COUNT_INTERVAL).await;
        for table in ["/proc/net/udp", "/proc/net/udp6"] {
            let table = tokio::fs::read_to_string(table).await.unwrap_or_default();
            let own = table.lines().find(|line| line.split_whitespace().nth(9) == Some(&inode));
            if let Some(drops) = own.and_then(|line| line.split_whitespace().last()?.parse::<u64>().ok()) {
                metrics.lost_datagrams.inc_by(drops.saturating_sub(std::mem::replace(&mut counted, drops)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_overlong_line_loses_only_itself() {
        let text = format!("{}{}\nlast", "first\n".repeat(5000), "x".repeat(3 * LINE_BYTES_MAX));
        let (queue, mut chunks) = mpsc::channel(QUEUE_MAX);
        read_lines(text.as_bytes(), queue).await.expect("read");
        let (read, skipped): (Vec<_>, Vec<_>) =
            std::iter::from_fn(|| chunks.try_recv().ok()).partition(Result::is_ok);
        let lines = read.iter().flatten().flat_map(|piece| piece.split(|byte| *byte == b'\n'));
        let lines: Vec<&[u8]> = lines.filter(|line| !line.is_empty()).collect();
        assert_eq!((lines.len(), lines[5000], skipped.len()), (5001, &b"last"[..], 1));
    }
}
