//! Verifies server certificates as Prometheus does. It differs from rustls's verifier in three ways:
//!
//! - A certificate that is itself in the list of trusted certificates needs no chain.
//! - A server certificate may have the CA flag, which `openssl req -x509` sets by default.
//! - If any certificate is trusted, it may have any X.509 version and any extensions.
//!
//! Unless any certificate is trusted, the name, the validity period and the extended key usage are always
//! checked. The server always has to prove that it has the certificate's private key.

use std::ops::Range;
use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Version;

use crate::Trust;
use crate::expiry::{SeenExpiry, earliest_expiry};

/// The system's CA certificates. They are loaded on first use, because many clients never use TLS.
static SYSTEM_ROOTS: LazyLock<RootCertStore> =
    LazyLock::new(|| store(&rustls_native_certs::load_native_certs().certs));

#[derive(Debug, thiserror::Error)]
#[error(
    "the server's certificate is X.509 version 1, which has no subject alternative names to verify: create it \
     again with the subjectAltName extension"
)]
struct VersionOne;

fn store(certificates: &[CertificateDer<'_>]) -> RootCertStore {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates.iter().cloned());
    store
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    Ok(x509_parser::parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?.1)
}

fn public_key<'a>(certificate: &'a CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'a>, Error> {
    Ok(parse(certificate)?.tbs_certificate.subject_pki.raw.into())
}

#[derive(Debug)]
pub(crate) struct Verifier {
    trust: Trust,
    /// The certificates that `trust` lists, as trust anchors.
    roots: RootCertStore,
    name: Option<ServerName<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    seen_expiry: Option<SeenExpiry>,
}

impl Verifier {
    pub(crate) fn new(
        trust: Trust,
        name: Option<ServerName<'static>>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let roots = match &trust {
            Trust::System | Trust::Any => RootCertStore::empty(),
            Trust::Only(listed) => store(listed),
            Trust::SystemAnd(listed) => {
                RootCertStore { roots: [&store(listed).roots[..], &SYSTEM_ROOTS.roots].concat() }
            }
        };
        Self { trust, roots, name, algorithms, seen_expiry: None }
    }

    pub(crate) fn recording(self, seen_expiry: Option<SeenExpiry>) -> Self {
        Self { seen_expiry, ..self }
    }

    /// Verifies that a certificate chains to a trusted one.
    ///
    /// webpki rejects a leaf with the CA flag, and has no option to allow it. It therefore gets a copy without
    /// the flag, and checks the issuer's signature against the original. All its other checks still apply.
    fn verify_chain(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let (roots, mut copy) = (
            if matches!(self.trust, Trust::System) { &SYSTEM_ROOTS } else { &self.roots },
            certificate.to_vec(),
        );
        let parsed = parse(certificate)?;
        if let Some(flag) = ca_flag(&parsed) {
            copy[range_in(certificate, flag)].fill(0);
        }
        let original = parsed.tbs_certificate.as_ref();
        let changed = &copy[range_in(certificate, original)];
        let algorithms: Vec<_> = self
            .algorithms
            .all
            .iter()
            .map(|inner| OverOriginal { inner: *inner, changed, original })
            .collect();
        let algorithms: Vec<_> =
            algorithms.iter().map(|one| one as &dyn SignatureVerificationAlgorithm).collect();
        let leaf = CertificateDer::from(&copy[..]);
        verify_server_cert_signed_by_trust_anchor(
            &(&leaf).try_into()?,
            roots,
            intermediates,
            now,
            &algorithms,
        )
    }
}

/// The position of `part`, which must be a subslice of `whole`.
fn range_in(whole: &[u8], part: &[u8]) -> Range<usize> {
    let start = part.as_ptr().addr() - whole.as_ptr().addr();
    start..start + part.len()
}

/// The byte of the basic constraints extension that marks a CA, if it is set.
fn ca_flag<'a>(certificate: &X509Certificate<'a>) -> Option<&'a [u8]> {
    let oid = x509_parser::oid_registry::OID_X509_EXT_BASIC_CONSTRAINTS;
    let value = certificate.extensions().iter().find(|extension| extension.oid == oid)?.value;
    // A DER sequence that begins with the boolean TRUE.
    matches!(value, [0x30, _, 0x01, 0x01, 0xff, ..]).then(|| &value[4..5])
}

/// A signature algorithm that verifies `original` when it is asked to verify `changed`.
#[derive(Debug)]
struct OverOriginal<'a> {
    inner: &'static dyn SignatureVerificationAlgorithm,
    changed: &'a [u8],
    original: &'a [u8],
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.inner.verify_signature(
            key,
            if message == self.changed { self.original } else { message },
            signature,
        )
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}

/// Checks the validity period and the purpose of a certificate that is trusted without a chain.
fn verify_listed(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let (validity, now) = (certificate.validity(), now.as_secs().cast_signed());
    let usage = certificate.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    if now < validity.not_before.timestamp() {
        Err(CertificateError::NotValidYet)
    } else if now > validity.not_after.timestamp() {
        Err(CertificateError::Expired)
    } else if usage.is_some_and(|usage| !usage.value.server_auth && !usage.value.any) {
        Err(CertificateError::InvalidPurpose)
    } else {
        Ok(())
    }
}

/// Checks that a certificate is valid now, and may be used by a server.
///
/// # Errors
///
/// With the reason why clients would reject it.
pub fn check_server_certificate(certificate: &CertificateDer<'_>) -> Result<(), Error> {
    Ok(verify_listed(&parse(certificate)?, UnixTime::now())?)
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let listed = match &self.trust {
            Trust::Any => return Ok(ServerCertVerified::assertion()),
            Trust::System => &[][..],
            Trust::Only(listed) | Trust::SystemAnd(listed) => listed,
        };
        if let Some(seen) = &self.seen_expiry {
            seen.record(earliest_expiry(
                &[std::slice::from_ref(certificate), intermediates].concat(),
                listed,
            ));
        }

        let is_listed = listed.iter().any(|one| one[..] == certificate[..]);
        let parsed = parse(certificate)?;
        if parsed.version() == X509Version::V1 {
            return Err(Error::Other(OtherError(Arc::new(VersionOne))));
        } else if is_listed {
            verify_listed(&parsed, now)?;
        } else {
            self.verify_chain(certificate, intermediates, now)?;
        }
        verify_server_name(&ParsedCertificate::try_from(certificate)?, self.name.as_ref().unwrap_or(name))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(certificate).is_ok() {
            return verify_tls12_signature(message, certificate, signed, &self.algorithms);
        }
        // rustls can verify with a bare public key only in TLS 1.3.
        let key = public_key(certificate)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        let is_valid = self
            .algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signed.scheme)
            .flat_map(|(_, algorithms)| *algorithms)
            .any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok());
        if is_valid {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
