//! Checks server logs for unexpected warnings, errors and panics.

/// The log levels that a test allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogTolerance {
    /// No faults were injected, so any warning fails the test.
    Quiet,
    /// Nodes went away: warnings are expected, errors are not.
    Warnings,
    /// Disks failed: errors are expected, panics are not.
    Errors,
}

/// The lines of a log that should not be there.
pub(crate) fn unexpected(log: &str, tolerance: LogTolerance) -> Vec<&str> {
    let is_unexpected = |line: &&str| {
        let lower = line.to_lowercase();
        let has_level = |level: &str| {
            lower.contains(&format!("level={level}")) || lower.contains(&format!("\"level\":\"{level}\""))
        };
        ["panicked at", "panic=", "thread panicked"].iter().any(|word| lower.contains(word))
            // A request may wait for a disk that failed until the node stops.
            || (tolerance < LogTolerance::Errors && lower.contains("aborted"))
            || (tolerance < LogTolerance::Errors && has_level("error"))
            || (tolerance < LogTolerance::Warnings && has_level("warn"))
    };
    log.lines().filter(is_unexpected).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stricter_tolerances_allow_fewer_lines() {
        let log = "level=info msg=hello\nlevel=WARN msg=slow\n{\"level\":\"error\"}\nthread 'a' panicked at b.rs:1\n";
        let count = |tolerance| unexpected(log, tolerance).len();
        assert_eq!(
            (count(LogTolerance::Quiet), count(LogTolerance::Warnings), count(LogTolerance::Errors)),
            (3, 2, 1)
        );
    }
}
