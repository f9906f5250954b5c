//! Builds a rustls client configuration from Prometheus's `tls_config`.

use anyhow::{Context as _, bail};
use rustls::ClientConfig;
use rustls::client::Resumption;
use saturn_tls::{ClientOptions, Trust, certificates, identity};

use super::inline_or_file;
use crate::config::http::{TlsConfig, TlsVersion};

pub(super) fn config(tls: &TlsConfig) -> anyhow::Result<ClientConfig> {
    let read =
        |text, file| anyhow::Ok(inline_or_file(text, file)?.filter(|pem| file.is_some() || !pem.is_empty()));
    let authorities = read(&tls.ca, &tls.ca_file)?.map(|pem| certificates(&pem));
    let authorities = authorities.transpose().context("invalid CA certificate in tls_config")?;
    let identity = match (read(&tls.cert, &tls.cert_file)?, read(&tls.key, &tls.key_file)?) {
        (None, None) => None,
        (Some(chain), Some(key)) => Some(
            certificates(&chain)
                .and_then(|chain| identity(chain, &key))
                .context("invalid client certificate in tls_config")?,
        ),
        _ => bail!("tls_config requires both a client certificate and a key"),
    };
    let options = ClientOptions {
        trust: if tls.insecure_skip_verify {
            Trust::Any
        } else {
            authorities.map_or(Trust::System, Trust::Only)
        },
        server_name: tls.server_name.clone().filter(|name| !name.is_empty()),
        identity,
        disable_tls12: tls.min_version.as_deref() == Some("TLS13"),
        disable_tls13: tls.max_version == Some(TlsVersion::Tls12),
        http2: false,
        seen_expiry: None,
    };
    let mut config = options.build().context("invalid tls_config")?;
    // Session resumption is not needed, because connections stay open.
    config.resumption = Resumption::disabled();
    Ok(config)
}
