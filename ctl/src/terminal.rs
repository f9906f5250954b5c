//! Output formats and exit codes, which are the same for all commands of `saturnctl`.

pub(crate) mod csv;
pub(crate) mod escape;
pub(crate) mod exit;
pub(crate) mod output;
pub(crate) mod plot;
pub(crate) mod progress;
mod response;
pub(crate) mod table;
