//! The permissions that endpoints require.

use saturn_ring::AccessScope;

/// The permission that a group of endpoints requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// No credentials: load balancers have none, and users who are signing in do not have theirs yet.
    Public,
    /// A scope for the tenant of the request.
    Tenant(AccessScope),
    /// A scope for at least one tenant. The request has no tenant.
    AnyTenant(AccessScope),
    /// A scope for all tenants.
    Cluster(AccessScope),
    /// Permission to change the cluster.
    Operate,
}

impl Permission {
    /// The required scope.
    pub(crate) fn scope(self) -> Option<AccessScope> {
        match self {
            Self::Public => None,
            Self::Tenant(scope) | Self::AnyTenant(scope) | Self::Cluster(scope) => Some(scope),
            Self::Operate => Some(AccessScope::Admin),
        }
    }

    /// Whether the requests carry data, which senders drop after a 4xx response.
    pub(crate) fn is_write(self) -> bool {
        matches!(self.scope(), Some(AccessScope::Write | AccessScope::Alerts))
    }

    /// Whether a revoked credential could do harm with this permission.
    pub(crate) fn is_administration(self) -> bool {
        matches!(self.scope(), Some(AccessScope::Admin | AccessScope::Rules))
    }
}
