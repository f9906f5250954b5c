//! Tests the compatibility guarantees: the stored data of every release opens without loss, and programs
//! written against a release keep working.

mod interface;
mod stored_data;
mod system;
