//! `saturnctl certificate create DIR`: creates a certificate for a cluster's nodes, signed by the cluster's
//! own CA.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use atomic_write_file::AtomicWriteFile;
use atomic_write_file::unix::OpenOptionsExt as _;
use clap::Subcommand;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use saturn_proto::operator::NODE_NAME;
use serde::Serialize;

use crate::read;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_stderr};
use crate::time::duration;

/// How long the CA is valid. A cluster that outlives it needs a new one.
const AUTHORITY_YEARS: i32 = 20;

#[derive(Subcommand)]
pub(crate) enum CertificateCommand {
    /// Create one TLS certificate for all nodes, for connections between nodes and from clients.
    ///
    /// Writes ca.crt, ca.key, tls.crt and tls.key. If ca.crt and ca.key exist, they are kept and sign the new
    /// certificate. Without --host, it keeps the names of an existing tls.crt.
    #[command(after_help = "\
Example:
  saturnctl certificate create certificates --host saturn.example.com --host 10.0.0.1 --host 10.0.0.2")]
    Create {
        /// Output directory. It is created if it does not exist.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
        /// DNS name or IP address that clients use to reach a node. Repeatable.
        #[arg(long, value_name = "NAME")]
        host: Vec<String>,
        /// Validity period of the certificate.
        #[arg(long, value_name = "DURATION", default_value = "825d", value_parser = duration)]
        expires: Duration,
    },
}

/// Description of the created certificate.
#[derive(Serialize)]
#[serde(rename = "Created")]
struct CreatedCertificate {
    names: Vec<String>,
    expires: String,
    /// Whether the CA was created too.
    new_authority: bool,
}

pub(crate) fn run(command: &CertificateCommand, output: Output) -> anyhow::Result<Exit> {
    let CertificateCommand::Create { dir, host, expires } = command;
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let former = former_names(&dir.join("tls.crt"));
    let created = if host.is_empty() {
        create(dir, &former.context("cannot keep the names of the certificate: pass --host")?, *expires)?
    } else {
        let created = create(dir, host, *expires)?;
        warn_of_dropped_names(former.unwrap_or_default(), &created.names);
        created
    };

    output.print(&created, |created| {
        format!(
            "{} is valid until {} for {}\n",
            dir.join("tls.crt").display(),
            created.expires,
            created.names.join(", ")
        )
    })?;
    if created.new_authority {
        print_stderr(&format!(
            "Copy all files except {} to the nodes. Keep that file secret: it can be used to impersonate a \
             node.\n",
            dir.join("ca.key").display()
        ));
    }
    Ok(Exit::Success)
}

/// The names of the certificate that is being renewed, if there is one.
fn former_names(file: &Path) -> anyhow::Result<Vec<String>> {
    if !file.exists() {
        return Ok(Vec::new());
    }
    saturn_tls::host_names(&read(file)?).with_context(|| format!("{} is invalid", file.display()))
}

fn warn_of_dropped_names(mut former: Vec<String>, names: &[String]) {
    former.retain(|name| !names.contains(name));
    if !former.is_empty() {
        print_stderr(&format!(
            "warning: the certificate is no longer valid for {}: if clients use these names, repeat the command \
             with a --host for each\n",
            former.join(", ")
        ));
    }
}

fn create(dir: &Path, hosts: &[String], expires: Duration) -> anyhow::Result<CreatedCertificate> {
    let today = jiff::Timestamp::now().to_zoned_datetime(jiff::tz::TimeZone::UTC);
    let day = |time: &jiff::ZonedDateTime| {
        let (month, day) = (time.month().unsigned_abs(), time.day().unsigned_abs());
        rcgen::date_time_ymd(time.year().into(), month, day)
    };
    // Start the validity a day early, to tolerate clock skew.
    let yesterday = today.yesterday()?;
    let until = today.checked_add(expires).context("--expires is too long")?;
    let [ca_file, ca_key_file] = ["ca.crt", "ca.key"].map(|name| dir.join(name));
    let new_authority = !ca_file.exists() && !ca_key_file.exists();
    if new_authority {
        let mut params = CertificateParams::new(Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.distinguished_name.push(DnType::CommonName, "Saturn cluster CA");
        params.not_before = day(&yesterday);
        params.not_after = rcgen::date_time_ymd(i32::from(today.year()) + AUTHORITY_YEARS, 1, 1);
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        write(&ca_key_file, &authority.key().serialize_pem(), 0o600)?;
        write(&ca_file, &authority.pem(), 0o644)?;
    }
    let key = KeyPair::from_pem(&read(&ca_key_file)?)
        .with_context(|| format!("{} has no private key", ca_key_file.display()))?;
    let authority = Issuer::from_ca_cert_pem(&read(&ca_file)?, key)
        .with_context(|| format!("{} has no certificate", ca_file.display()))?;

    let always = [NODE_NAME, "localhost", "127.0.0.1"];
    let others = hosts.iter().map(String::as_str).filter(|host| !always.contains(host));
    let names: Vec<String> = always.into_iter().chain(others).map(str::to_owned).collect();
    let mut params = CertificateParams::new(names.clone())
        .context("invalid --host: expected a DNS name or an IP address")?;
    params.distinguished_name.push(DnType::CommonName, NODE_NAME);
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    params.not_before = day(&yesterday);
    params.not_after = day(&until);
    let key = KeyPair::generate()?;
    let certificate = params.signed_by(&key, &authority)?;
    write(&dir.join("tls.key"), &key.serialize_pem(), 0o600)?;
    write(&dir.join("tls.crt"), &certificate.pem(), 0o644)?;
    Ok(CreatedCertificate { names, expires: until.date().to_string(), new_authority })
}

/// Writes a file atomically. It never has wider permissions than `mode`, not even temporarily.
fn write(file: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let failed = || format!("cannot write {}", file.display());
    let mut new =
        AtomicWriteFile::options().preserve_mode(false).mode(mode).open(file).with_context(failed)?;
    new.write_all(text.as_bytes()).with_context(failed)?;
    new.commit().with_context(failed)
}
