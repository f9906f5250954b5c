//! Tests handshakes in memory, with both protocol versions.

use anyhow::Result;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer,
    KeyPair, NameConstraints, PublicKeyData as _, date_time_ymd,
};
use rustls::{ClientConnection, Connection, ServerConfig, ServerConnection};

use super::*;

const HOST: &str = "target.example";

/// The parameters that `openssl req -x509` uses: a CA certificate with one name.
fn ca_params(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::new([HOST.to_owned()]).expect("a valid name");
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// An X.509 version 1 certificate, which `rcgen` cannot create. Its own signature is not valid.
fn version_one(key: &KeyPair) -> CertificateDer<'static> {
    fn sequence(parts: &[&[u8]]) -> Vec<u8> {
        let body = parts.concat();
        let len = u8::try_from(body.len()).expect("a short sequence");
        [if len < 0x80 { &[0x30][..] } else { &[0x30, 0x81] }, &[len], &body].concat()
    }
    let ecdsa_with_sha256 = sequence(&[b"\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02"]);
    let name = sequence(&[b"\x31\x0c\x30\x0a\x06\x03\x55\x04\x03\x0c\x03old"]);
    let validity = sequence(&[b"\x17\x0d200101000000Z", b"\x17\x0d490101000000Z"]);
    let public_key = key.subject_public_key_info();
    let body = sequence(&[b"\x02\x01\x01", &ecdsa_with_sha256, &name, &validity, &name, &public_key]);
    sequence(&[&body, &ecdsa_with_sha256, b"\x03\x02\x00\x00"]).into()
}

fn transfer(from: &mut Connection, to: &mut Connection) -> Result<()> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes)?;
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        to.read_tls(&mut rest)?;
        to.process_new_packets()?;
    }
    Ok(())
}

/// Connects to a server that presents `certificate` and signs with `key`. Returns the error, or "ok".
fn handshake(trust: &Trust, host: &str, certificate: &CertificateDer<'static>, key: &KeyPair) -> String {
    let attempt = |disable_tls13| -> Result<()> {
        let signer = aws_lc_rs::sign::any_supported_type(&PrivateKeyDer::Pkcs8(key.serialize_der().into()))?;
        let resolver = SingleCertAndKey::from(CertifiedKey::new(vec![certificate.clone()], signer));
        let server = ServerConfig::builder_with_provider(aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(resolver));
        let client =
            ClientOptions { trust: trust.clone(), disable_tls13, ..ClientOptions::default() }.build()?;
        let mut client = Connection::from(ClientConnection::new(client.into(), host.to_owned().try_into()?)?);
        let mut server = Connection::from(ServerConnection::new(server.into())?);
        while client.is_handshaking() {
            transfer(&mut client, &mut server)?;
            transfer(&mut server, &mut client)?;
        }
        assert_eq!(
            client.protocol_version(),
            Some(if disable_tls13 { TLS12.version } else { TLS13.version })
        );
        Ok(())
    };
    let [new, old] =
        [false, true].map(|old| attempt(old).map_or_else(|error| error.to_string(), |()| "ok".into()));
    assert_eq!(new == "ok", old == "ok", "TLS 1.3: {new}; TLS 1.2: {old}");
    old
}

#[test]
fn a_ca_certificate_is_accepted_as_leaf_and_still_checked() -> Result<()> {
    let (key, ca_key) = (KeyPair::generate()?, KeyPair::generate()?);
    let ca = ca_params("ca").self_signed(&ca_key)?.der().clone();
    let issuer = Issuer::new(ca_params("ca"), &ca_key);
    let (mut expired, mut for_clients) = (ca_params("leaf"), ca_params("leaf"));
    expired.not_after = date_time_ymd(2001, 1, 1);
    for_clients.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    for (params, host, expected) in [
        (ca_params("leaf"), HOST, "ok"),
        (ca_params("leaf"), "other.example", "not valid for name"),
        (expired, HOST, "xpired"),
        (for_clients, HOST, "purpose"),
    ] {
        let (own, issued) =
            (params.self_signed(&key)?.der().clone(), params.signed_by(&key, &issuer)?.der().clone());
        for (trusted, certificate) in [(&own, &own), (&issued, &issued), (&ca, &issued)] {
            let outcome =
                handshake(&Trust::Only(vec![trusted.clone()]), host, certificate, &key).to_lowercase();
            let outcome = outcome.replace("extended key usage", "purpose");
            assert!(outcome.contains(expected), "expected {expected}: {outcome}");
        }
    }
    Ok(())
}

#[test]
fn a_ca_certificate_from_an_untrusted_issuer_is_rejected() -> Result<()> {
    let (key, ca_key) = (KeyPair::generate()?, KeyPair::generate()?);
    let trust =
        |params: CertificateParams| anyhow::Ok(Trust::Only(vec![params.self_signed(&ca_key)?.der().clone()]));
    let stranger = ca_params("stranger").self_signed(&key)?;
    assert!(handshake(&trust(ca_params("ca"))?, HOST, stranger.der(), &key).contains("UnknownIssuer"));
    let same_name = ca_params("ca").self_signed(&key)?;
    assert!(handshake(&trust(ca_params("ca"))?, HOST, same_name.der(), &key).contains("BadSignature"));

    let mut constrained = ca_params("ca");
    constrained.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("other.example".into())],
        excluded_subtrees: Vec::new(),
    });
    let issued = ca_params("leaf").signed_by(&key, &Issuer::new(ca_params("ca"), &ca_key))?;
    assert!(handshake(&trust(constrained)?, HOST, issued.der(), &key).contains("NameConstraintViolation"));
    Ok(())
}

#[test]
fn version_one_is_accepted_only_without_verification_and_with_its_key() -> Result<()> {
    let (key, other_key) = (KeyPair::generate()?, KeyPair::generate()?);
    let certificate = version_one(&key);
    assert_eq!(handshake(&Trust::Any, HOST, &certificate, &key), "ok");
    assert!(handshake(&Trust::Any, HOST, &certificate, &other_key).contains("BadSignature"));
    let listed = Trust::Only(vec![certificate.clone()]);
    assert!(handshake(&listed, HOST, &certificate, &key).contains("subjectAltName"));

    identity(vec![certificate.clone()], &key.serialize_pem())?;
    assert!(matches!(identity(vec![certificate], &other_key.serialize_pem()), Err(TlsError::KeyMismatch)));
    Ok(())
}
