//! Results of ingestion runs, and helpers for reporting them.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use crate::SendStats;

/// Result of one ingestion run.
#[derive(Debug, Clone, PartialEq)]
pub struct RunResult {
    /// Name of the system under test.
    pub name: String,
    /// Number of copies that the system stores of each sample.
    pub copies: u64,
    /// Number of samples sent, each counted once.
    pub samples: u64,
    /// Client-side statistics of the run.
    pub send_stats: SendStats,
    /// CPU time of all of the system's processes, from the first request to the last response.
    pub cpu_seconds: f64,
    /// CPU time from the first request until the end of a clean shutdown, excluding the verification queries.
    pub cpu_seconds_to_stop: f64,
    /// Disk usage of the data after the shutdown.
    pub disk_bytes: u64,
}

impl RunResult {
    /// The rate at which the system acknowledged samples.
    pub fn samples_per_second(&self) -> f64 {
        self.samples as f64 / self.send_stats.elapsed.as_secs_f64()
    }

    fn per_million(&self, cpu_seconds: f64) -> f64 {
        cpu_seconds * 1e6 / self.samples as f64
    }

    fn bytes_per_sample(&self) -> f64 {
        self.disk_bytes as f64 / self.samples as f64
    }
}

/// Formats the runs as a Markdown table.
pub fn format_table(runs: &[RunResult]) -> String {
    let mut text = String::from(
        "| system | samples/s | CPU µs per sample | including shutdown | request p50 | p99 | retries | bytes/sample per replica | all replicas |\n|---|---|---|---|---|---|---|---|---|\n",
    );
    for run in runs {
        let milliseconds = |percent| run.send_stats.latency_percentile(percent).as_secs_f64() * 1000.0;
        writeln!(
            text,
            "| {} | {:.0} | {:.2} | {:.2} | {:.1} ms | {:.1} ms | {} | {:.2} | {:.2} |",
            run.name,
            run.samples_per_second(),
            run.per_million(run.cpu_seconds),
            run.per_million(run.cpu_seconds_to_stop),
            milliseconds(50),
            milliseconds(99),
            run.send_stats.retries,
            run.bytes_per_sample() / run.copies as f64,
            run.bytes_per_sample(),
        )
        .expect("writing to a string does not fail");
    }
    text
}

/// Returns the median; for an even number of values, the larger of the two middle ones.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Describes this machine in one line: processors, kernel, and the file system that holds the data.
pub fn describe_machine() -> String {
    let cpuinfo = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model =
        cpuinfo.lines().find_map(|line| line.strip_prefix("model name")).unwrap_or("unknown processor");
    let model = model.trim_start_matches([' ', '\t', ':']);
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let dir = std::env::temp_dir();
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let file_system = file_system_of(&dir, &mounts).unwrap_or("an unknown file system");
    format!("{cores} cores of {model}, Linux {}, data in {} on {file_system}", kernel.trim(), dir.display())
}

/// Returns the type of the file system that holds a directory, by the longest matching mount point.
fn file_system_of<'a>(dir: &Path, mounts: &'a str) -> Option<&'a str> {
    let fields = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        Some((fields.next()?, fields.next()?))
    });
    let above = fields.filter(|(mount_point, _)| dir.starts_with(mount_point));
    // Among equal mount points the last one wins, because it was mounted over the others.
    above.max_by_key(|(mount_point, _)| mount_point.len()).map(|(_, kind)| kind)
}

/// Returns the geometric mean of positive values.
pub fn geometric_mean(values: &[f64]) -> f64 {
    values.iter().product::<f64>().powf(1.0 / values.len() as f64)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn table_reports_per_sample_and_per_copy() {
        let send_stats = SendStats {
            elapsed: Duration::from_secs(2),
            latencies: vec![Duration::from_millis(3), Duration::from_millis(7)],
            retries: 1,
        };
        let run = RunResult {
            name: "Saturn".to_owned(),
            copies: 3,
            samples: 2_000_000,
            send_stats,
            cpu_seconds: 10.0,
            cpu_seconds_to_stop: 12.0,
            disk_bytes: 12_000_000,
        };
        let text = format_table(&[run]);
        let row = text.lines().nth(2).expect("a row");
        assert_eq!(row, "| Saturn | 1000000 | 5.00 | 6.00 | 3.0 ms | 7.0 ms | 1 | 2.00 | 6.00 |");
    }

    #[test]
    fn file_system_is_that_of_longest_mount_point() {
        let mounts = "a / ext4 rw\nb /tmp tmpfs rw\nc /tmp/x xfs rw\n";
        assert_eq!(file_system_of(Path::new("/tmp/y"), mounts), Some("tmpfs"));
        assert_eq!(file_system_of(Path::new("/var"), mounts), Some("ext4"));
        assert_eq!(file_system_of(Path::new("/tmp/x/z"), mounts), Some("xfs"));
    }
}
