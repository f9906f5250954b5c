//! Latencies that tests measure. A test only prints them, because they depend on the tests that run beside it.
//! `make bench NAME=latency` runs these tests alone, and has the limits.

use std::time::Duration;

/// Prints a latency. `reportLatency` in `ui/e2e/browser.ts` prints the same lines.
#[expect(clippy::print_stdout, reason = "the benchmark reads the test's output")]
pub fn report(name: &str, latency: Duration) {
    println!("latency of {name}: {:.1} ms", latency.as_secs_f64() * 1000.0);
}

/// Returns the highest latency of this name in the output of a test, in milliseconds.
pub fn highest_ms(name: &str, output: &str) -> Option<f64> {
    let prefix = format!("latency of {name}: ");
    let values =
        output.lines().filter_map(|line| line.split_once(&prefix)?.1.strip_suffix(" ms")?.parse().ok());
    values.reduce(f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_latency_of_a_name_is_found() {
        let output = "test t ... latency of a: 7.5 ms\nlatency of ab: 9 ms\nlatency of a: 2.0 ms\n";
        assert_eq!(highest_ms("a", output), Some(7.5));
        assert_eq!(highest_ms("b", output), None);
    }
}
