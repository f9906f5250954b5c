//! Secret files, and the keys that encrypt files at rest.
//!
//! A directory has one random [`DataKey`]. Its [`KeyStore`] keeps that key wrapped with the master key of a [`SecretFile`],
//! so a rotation of the master key rewrites no data.

mod data_key;
mod directory;
mod key_store;
mod secret_file;

pub use data_key::DataKey;
pub use directory::Encryption;
pub use key_store::{KeyStore, KeyStoreError};
pub use secret_file::{SecretFile, SecretFileError, Secrets};
