//! Progress reporting for long operations.
//!
//! On a terminal, one line is redrawn. In a log, one line is written at the end and one every few minutes
//! before that, so that the command does not appear to hang.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use crate::terminal::output::{print_stderr, redraw_line};

/// Interval between two lines in a log.
const LOG_EVERY: Duration = Duration::from_secs(300);
/// The width of the bar in characters.
const BAR_WIDTH: usize = 30;

/// Draws progress on standard error.
pub(crate) struct Progress {
    is_terminal: bool,
    /// Whether the cursor is at the end of a drawn line.
    is_line_open: bool,
    logged: Instant,
}

impl Progress {
    pub(crate) fn start() -> Self {
        Self { is_terminal: io::stderr().is_terminal(), is_line_open: false, logged: Instant::now() }
    }

    /// Shows that `done` of `all` items are done, with a description.
    pub(crate) fn show(&mut self, done: usize, all: usize, text: &str) {
        if self.is_terminal {
            redraw_line(&format!("{} {text}", bar(done, all)));
            self.is_line_open = true;
        } else if self.logged.elapsed() >= LOG_EVERY {
            print_stderr(&format!("{text}\n"));
            self.logged = Instant::now();
        }
    }

    /// Replaces the progress line with a final message.
    pub(crate) fn finish(self, text: &str) {
        self.clear();
        print_stderr(&format!("{text}\n"));
    }

    /// Removes the progress line from a terminal, before the result is printed.
    pub(crate) fn clear(mut self) {
        if self.is_line_open {
            redraw_line("");
            self.is_line_open = false;
        }
    }
}

impl Drop for Progress {
    /// Ends the open line, so that later output, such as an error, starts on its own line.
    fn drop(&mut self) {
        if self.is_line_open {
            print_stderr("\n");
        }
    }
}

fn bar(done: usize, all: usize) -> String {
    let full = (BAR_WIDTH * done).checked_div(all).unwrap_or_default().min(BAR_WIDTH);
    format!("[{}{}]", "#".repeat(full), ".".repeat(BAR_WIDTH - full))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_fills() {
        assert_eq!(bar(0, 0), format!("[{}]", ".".repeat(30)));
        assert_eq!(bar(5, 10), format!("[{}{}]", "#".repeat(15), ".".repeat(15)));
        assert_eq!(bar(11, 10), format!("[{}]", "#".repeat(30)));
    }
}
