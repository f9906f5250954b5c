//! Reads the files with which `saturnctl` verifies a server, and identifies itself to it.

use std::path::Path;

use anyhow::Context as _;
use reqwest::header::{HeaderName, HeaderValue};
use saturn_tls::{ClientOptions, Trust};

use crate::api::{ApiClient, Credentials};
use crate::read;
use crate::terminal::exit::UsageError;

/// The values of the flags `ca-file`, `client-cert-file` and `client-key-file` of one server.
#[derive(Clone, Copy)]
pub(crate) struct TlsFiles<'a> {
    /// The prefix of the flags, such as `source-`. It is empty for the nodes at --address.
    pub(crate) flag_prefix: &'static str,
    pub(crate) ca: Option<&'a Path>,
    pub(crate) client_cert: Option<&'a Path>,
    pub(crate) client_key: Option<&'a Path>,
}

impl TlsFiles<'_> {
    /// Creates a client for a server of another system.
    pub(crate) fn client(
        self,
        address: &str,
        headers: &[(HeaderName, HeaderValue)],
    ) -> anyhow::Result<ApiClient> {
        let headers = headers.iter().cloned().collect();
        let credentials = Credentials { headers, tls: self.load()?, ..Credentials::default() };
        ApiClient::foreign(address, credentials, self.flag_prefix)
    }

    pub(crate) fn load(self) -> anyhow::Result<ClientOptions> {
        let prefix = self.flag_prefix;
        let mut options = ClientOptions::default();
        if let Some(file) = self.ca {
            let found = saturn_tls::certificates(&read(file)?).ok().map(Trust::SystemAnd);
            options.trust =
                found.with_context(|| format!("{} contains no PEM certificate", file.display()))?;
        }

        match (self.client_cert, self.client_key) {
            (None, None) => {}
            (None, Some(_)) => {
                let message = format!("--{prefix}client-key-file requires --{prefix}client-cert-file");
                return Err(UsageError(message).into());
            }
            (Some(file), key_file) => {
                let chain = read(file)?;
                let key = read(key_file.unwrap_or(file))?;
                let identity =
                    saturn_tls::certificates(&chain).and_then(|chain| saturn_tls::identity(chain, &key));
                let invalid = || format!("invalid --{prefix}client-cert-file or --{prefix}client-key-file");
                options.identity = Some(identity.with_context(invalid)?);
            }
        }
        Ok(options)
    }
}
