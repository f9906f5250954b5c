//! Output streams: results go to standard output, and everything else to standard error.
//!
//! A closed pipe (`| head`) is not an error: the command continues and ends with its own exit code.

use std::io::{self, IsTerminal as _, Write as _};

use anyhow::Context as _;
use clap::ValueEnum;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::Serialize;

use super::escape;

/// How results are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    // The variants have no doc comments, so that `--help` needs only one line per flag.
    Table,
    Json,
    Csv,
}

impl Output {
    /// Prints `result` as JSON, or as the text that `table` returns. Reports print CSV themselves.
    pub(crate) fn print<T: Serialize + ?Sized>(
        self,
        result: &T,
        table: impl FnOnce(&T) -> String,
    ) -> anyhow::Result<()> {
        match self {
            Self::Json => print(&(serde_json::to_string_pretty(result)? + "\n")),
            Self::Table | Self::Csv => print(&table(result)),
        }
    }
}

/// Writes to standard output, with control characters escaped.
pub(crate) fn print(text: &str) -> anyhow::Result<()> {
    write_stdout(&escape::text(text))
}

/// Prints the content of a file. It is unchanged unless it goes to a terminal.
pub(crate) fn print_file(text: &str) -> anyhow::Result<()> {
    if io::stdout().is_terminal() { print(text) } else { write_stdout(text) }
}

/// Draws over the previous output from the top left corner, because clearing the screen first would flicker.
pub(crate) fn redraw_screen(text: &str) -> anyhow::Result<()> {
    write_stdout(&format!("\x1b[H{}\x1b[J", escape::text(text).replace('\n', "\x1b[K\n")))
}

/// Replaces the current line of standard error.
pub(super) fn redraw_line(text: &str) {
    let _ = write!(io::stderr(), "\r{}\x1b[K", escape::line(text));
}

fn write_stdout(text: &str) -> anyhow::Result<()> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(e) if e.kind() != io::ErrorKind::BrokenPipe => {
            Err(e).context("cannot write the result to standard output")
        }
        _ => Ok(()),
    }
}

/// Whether standard output has been closed by its reader, for commands that would otherwise run forever.
pub(crate) fn is_stdout_closed() -> bool {
    let out = io::stdout();
    let mut polled = [PollFd::new(&out, PollFlags::empty())];
    let is_polled = poll(&mut polled, Some(&Timespec::default())).is_ok();
    is_polled && polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

/// Writes to standard error, with control characters escaped. A failure is ignored, because it cannot be reported.
pub(crate) fn print_stderr(text: &str) {
    let _ = io::stderr().write_all(escape::text(text).as_bytes());
}

/// Writes an error line that explains the exit code.
pub(crate) fn print_error(text: &str) {
    print_stderr(&format!("saturnctl: {text}\n"));
}

/// Asks the user for confirmation before a change.
pub(crate) fn confirm(prompt: &str) -> anyhow::Result<bool> {
    if !io::stdin().is_terminal() {
        print_error("nothing was changed: cannot ask for confirmation without a terminal; pass --yes");
        return Ok(false);
    }
    print_stderr(&format!("{prompt} [y/N] "));
    let mut input = String::new();
    io::stdin().read_line(&mut input).context("cannot read the confirmation")?;
    let is_yes = matches!(input.trim().to_lowercase().as_str(), "y" | "yes");
    if !is_yes {
        print_error("nothing was changed");
    }
    Ok(is_yes)
}
