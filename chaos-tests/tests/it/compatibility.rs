//! The release promises: stored data of every release opens whole, and programs written against a release keep working.

mod interface;
mod stored_data;
