//! Authentication: every call between nodes, and every change by an operator, proves knowledge of the
//! cluster's secret.
//!
//! The token is a hash of the secret, sent as call metadata. It keeps unauthenticated clients and nodes of
//! other clusters out. It does not hide the traffic: on networks that others can read, run the nodes inside a
//! tunnel.

use std::sync::Arc;

use parking_lot::RwLock;
use saturn_proto::operator;
use sha2::{Digest as _, Sha256};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::peers::spans;

const METADATA_KEY: &str = "x-saturn-cluster-token";

/// A client of one peer; each call proves that this node knows the cluster's secret.
pub(crate) type RpcClient = saturn_proto::peer::peer_client::PeerClient<
    tonic::service::interceptor::InterceptedService<tonic::transport::Channel, ClusterToken>,
>;

/// Adds the token and the trace context to outgoing calls, and checks the token of incoming ones. Clones
/// share the current secrets.
#[derive(Clone)]
pub(crate) struct ClusterToken(Arc<RwLock<Vec<DerivedCredentials>>>);

/// The credentials derived from one secret.
struct DerivedCredentials {
    rpc: MetadataValue<Ascii>,
    operator: String,
    cookies: [u8; 32],
}

impl DerivedCredentials {
    fn derive(secret: &&[u8]) -> Self {
        Self { rpc: token_of(secret), operator: operator::authorization(secret), cookies: cookie_key(secret) }
    }
}

impl ClusterToken {
    /// The token of a cluster's secrets: the first one's is sent, any is accepted.
    pub(crate) fn derive(secrets: &[&[u8]]) -> Self {
        Self(Arc::new(RwLock::new(secrets.iter().map(DerivedCredentials::derive).collect())))
    }

    /// Replaces the secrets.
    pub(crate) fn replace(&self, secrets: &[&[u8]]) {
        *self.0.write() = secrets.iter().map(DerivedCredentials::derive).collect();
    }

    /// Rejects a call without a valid token. The comparison takes constant time.
    pub(crate) fn check(&self, request: Request<()>) -> Result<Request<()>, Status> {
        let given = request.metadata().get(METADATA_KEY).map(MetadataValue::as_bytes).unwrap_or_default();
        let right =
            self.0.read().iter().filter(|wanted| constant_time_eq(given, wanted.rpc.as_bytes())).count();
        if right > 0 {
            Ok(request)
        } else {
            Err(Status::unauthenticated(
                "the caller does not have this cluster's secret: compare the secret files of the nodes \
                 (err-saturn-secret-mismatch)",
            ))
        }
    }
}

impl ClusterToken {
    /// Returns whether an `Authorization` header proves that the client knows a secret.
    pub(crate) fn is_operator(&self, header: &[u8]) -> bool {
        self.0.read().iter().filter(|wanted| constant_time_eq(header, wanted.operator.as_bytes())).count() > 0
    }

    /// Returns the keys for signing browser cookies, derived from the secrets.
    pub(crate) fn cookie_keys(&self) -> Vec<[u8; 32]> {
        self.0.read().iter().map(|credentials| credentials.cookies).collect()
    }
}

fn cookie_key(secret: &[u8]) -> [u8; 32] {
    Sha256::new().chain_update(b"saturn cookies v1\0").chain_update(secret).finalize().into()
}

fn token_of(secret: &[u8]) -> MetadataValue<Ascii> {
    let digest = Sha256::new().chain_update(b"saturn rpc token v1\0").chain_update(secret).finalize();
    let hex = hex::encode(digest);
    let mut value: MetadataValue<Ascii> = hex.parse().expect("hexadecimal digits are valid metadata");
    value.set_sensitive(true);
    value
}

/// Compares two byte strings in constant time.
pub(crate) fn constant_time_eq(given: &[u8], wanted: &[u8]) -> bool {
    let differences = given.iter().zip(wanted).fold(0, |all, (a, b)| all | (a ^ b));
    given.len() == wanted.len() && differences == 0
}

impl Interceptor for ClusterToken {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = self.0.read().first() {
            request.metadata_mut().insert(METADATA_KEY, token.rpc.clone());
        }
        spans::inject_context(request.metadata_mut().as_mut());
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_secret_passes() {
        let mut mine = ClusterToken::derive(&[b"one secret of sixteen bytes"]);
        let request = mine.call(Request::new(())).expect("stamps");
        assert!(mine.check(request).is_ok());
        let request = mine.call(Request::new(())).expect("stamps");
        assert!(ClusterToken::derive(&[b"another secret of sixteen"]).check(request).is_err());
        assert!(mine.check(Request::new(())).is_err());
        assert!(mine.is_operator(operator::authorization(b"one secret of sixteen bytes").as_bytes()));
        assert!(!mine.is_operator(b"Bearer 00") && !mine.is_operator(b""));
    }

    #[test]
    fn during_a_rotation_both_secrets_pass() {
        let (old, new): (&[u8], &[u8]) = (b"the old secret of a cluster", b"the new secret of a cluster");
        let stamped =
            |secrets: &[&[u8]]| ClusterToken::derive(secrets).call(Request::new(())).expect("stamps");
        let mine = ClusterToken::derive(&[old]);
        let clone = mine.clone();
        assert!(mine.check(stamped(&[new, old])).is_err());
        clone.replace(&[old, new]);
        for secrets in [&[old][..], &[old, new], &[new, old], &[new]] {
            assert!(mine.check(stamped(secrets)).is_ok());
        }
        assert!(mine.check(Request::new(())).is_err());
        clone.replace(&[new]);
        assert!(mine.check(stamped(&[old, new])).is_err());
        assert!(mine.check(stamped(&[new])).is_ok());
    }
}
