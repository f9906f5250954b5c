//! The per-tenant durability level, which defines what an acknowledged append guarantees.

/// When an append is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// After an fdatasync of the WAL. No acknowledged sample is lost in a power cut.
    #[default]
    Fsync,
    /// After the write to the WAL. If the process dies, nothing is lost; a power cut or a crash of the
    /// operating system may lose samples that were acknowledged within the last
    /// `EngineOptions::sync_interval`.
    Interval,
}
