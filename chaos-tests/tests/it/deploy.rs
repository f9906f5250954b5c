//! Saturn as it is installed on hosts and on Kubernetes, and what operators watch it with.

mod apiserver;
pub(crate) mod chart;
mod host;
mod install;
pub(crate) mod packages;
pub(crate) mod pods;
pub(crate) mod watching;
