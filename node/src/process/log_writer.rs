//! Writes log lines on a thread of its own. Standard error may lead to a disk that hangs, and the node must still be able to
//! tell the others about that.
//!
//! A caller waits for its line as long as the output works, so that the last lines before an abort are not lost.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

/// If a line takes this long, callers stop waiting until the queue is empty again.
const STALLED_AFTER: Duration = Duration::from_millis(500);
/// Further lines are dropped.
const QUEUED_LINES_MAX: usize = 4096;

struct Line {
    bytes: Vec<u8>,
    written: SyncSender<()>,
}

pub(super) struct LogWriter {
    queue: SyncSender<Line>,
    is_stalled: AtomicBool,
    dropped: AtomicU64,
}

impl LogWriter {
    pub(super) fn start(output: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let (queue, lines) = sync_channel(QUEUED_LINES_MAX);
        let writer = Arc::new(Self { queue, is_stalled: AtomicBool::new(false), dropped: AtomicU64::new(0) });
        let own = Arc::clone(&writer);
        std::thread::Builder::new().name("saturn-log".into()).spawn(move || own.run(&lines, output))?;
        Ok(writer)
    }

    fn run(&self, lines: &Receiver<Line>, mut output: impl Write) {
        for first in lines {
            for line in [first].into_iter().chain(lines.try_iter()) {
                // There is no other place to report an error.
                let _ = output.write_all(&line.bytes);
                let _ = line.written.send(());
            }

            match self.dropped.swap(0, Ordering::Relaxed) {
                0 => self.is_stalled.store(false, Ordering::Relaxed),
                lines => tracing::warn!(lines, "dropped log lines, because standard error was blocked"),
            }
        }
    }
}

impl Write for &LogWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (written, confirmation) = sync_channel(1);
        if self.queue.try_send(Line { bytes: bytes.to_vec(), written }).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        } else if !self.is_stalled.load(Ordering::Relaxed)
            && confirmation.recv_timeout(STALLED_AFTER).is_err()
        {
            self.is_stalled.store(true, Ordering::Relaxed);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufRead as _;

    use super::*;

    #[test]
    fn blocked_output_blocks_no_caller_and_gets_the_queued_lines_later() {
        let (reader, pipe) = io::pipe().unwrap();
        let writer = LogWriter::start(pipe).unwrap();
        for number in 0..2 * QUEUED_LINES_MAX {
            (&*writer).write_all(format!("{number:1000}\n").as_bytes()).unwrap();
        }
        assert!(writer.dropped.load(Ordering::Relaxed) > 0);

        let numbers =
            io::BufReader::new(reader).lines().map(|line| line.unwrap().trim().parse::<usize>().unwrap());
        assert!(numbers.take(QUEUED_LINES_MAX).eq(0..QUEUED_LINES_MAX));
    }
}
