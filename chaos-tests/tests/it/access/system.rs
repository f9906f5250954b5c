//! System tests with real clients and an identity provider.

mod clients;
mod sign_in;
