//! Forwards RocksDB's warnings and errors to Saturn's log, in place of `LOG` files in the data directory. Each of
//! those would begin with 70 kB of options.

use rocksdb::{InfoLogger, LogLevel};

/// The logger for a database. Failed operations also return their error, so these lines are only details.
pub(crate) fn logger() -> InfoLogger {
    InfoLogger::new_callback_logger(LogLevel::Warn, |level, detail| match level {
        LogLevel::Error | LogLevel::Fatal => tracing::info!(detail, "RocksDB reported an error"),
        LogLevel::Warn => tracing::debug!(detail, "RocksDB reported a warning"),
        _ => {}
    })
}
