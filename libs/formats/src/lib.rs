//! The formats in which clients send and read samples, and their conversion to the model.
//!
//! - [`prometheus`]: remote write, remote read, and the other formats that Prometheus defines.
//! - [`decoders`]: OTLP, InfluxDB, StatsD and all other ingestion protocols.
//! - [`collection`]: the compact format that agents spool and send. [`fleet`]: their heartbeats.
//! - [`sampling`]: the steady samples that agents leave out.
//! - [`deltas`]: the detection of repeated deltas.
//! - [`listen`]: the addresses on which the server and the agent accept them.
//! - [`snappy`]: block decompression that checks the claimed size before it allocates.
//! - [`text_file`]: files that users write, in UTF-8 or UTF-16.
//! - [`yaml`], [`json`]: configuration files, with errors that give the line and the key.

pub mod decoders;
pub mod deltas;
mod expected;
mod fields;
pub mod fleet;
pub mod json;
pub mod kubernetes;
pub mod listen;
pub mod prometheus;
pub mod sampling;
pub mod snappy;
pub mod text_file;
pub mod yaml;

pub use decoders::collection;
