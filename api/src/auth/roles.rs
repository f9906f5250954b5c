//! Role-based access control: the section `roles` of the web configuration.

use std::collections::{BTreeSet, HashMap};

use saturn_model::TenantId;
use saturn_ring::{AccessScope, Grant};
use serde::Deserialize;

use crate::config_error::SettingError;
use crate::label_policy::check_selectors;

/// An entry of the section `roles`.
#[derive(Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub(crate) struct RoleSettings {
    role: Role,
    #[serde(default)]
    tenants: Vec<String>,
    #[serde(default)]
    all_tenants: bool,
    /// Restricts a reader to the series that match one of these.
    #[serde(default)]
    selectors: Vec<String>,
    /// The members of the role.
    #[serde(default)]
    users: Vec<String>,
    #[serde(default)]
    groups: Vec<String>,
    #[serde(default)]
    subjects: Vec<String>,
    #[serde(default)]
    certificates: Vec<String>,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Role {
    Reader,
    Writer,
    Editor,
    Admin,
}

impl Role {
    fn scopes(self) -> BTreeSet<AccessScope> {
        match self {
            Self::Reader => [AccessScope::Read].into(),
            Self::Writer => [AccessScope::Write].into(),
            Self::Editor => [AccessScope::Read, AccessScope::Write, AccessScope::Rules].into(),
            Self::Admin => AccessScope::ALL.into(),
        }
    }
}

/// An authenticated name. Equal strings of different kinds are different principals.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Principal {
    /// A user of the section `basic_auth_users`.
    User(String),
    /// The subject of a token.
    Subject(String),
    Group(String),
    /// A name in a client certificate.
    Certificate(String),
}

/// The grants of each principal.
#[derive(Default)]
pub(crate) struct Roles(HashMap<Principal, Vec<Grant>>);

impl Roles {
    pub(crate) fn new(settings: &[RoleSettings]) -> Result<Self, SettingError> {
        let mut roles: HashMap<Principal, Vec<Grant>> = HashMap::new();
        for (number, one) in settings.iter().enumerate() {
            let problem =
                |text: &str| SettingError::InvalidRole { entry: number + 1, problem: text.to_owned() };
            let tenants: Result<BTreeSet<TenantId>, _> =
                one.tenants.iter().map(|name| TenantId::new(name)).collect();
            let tenants = tenants.map_err(|error| problem(&format!("has an {error}")))?;
            if tenants.is_empty() != one.all_tenants {
                return Err(problem("needs either `tenants: [NAME, ...]` or `all_tenants: true`"));
            }
            if !one.selectors.is_empty() && one.role != Role::Reader {
                return Err(problem("has selectors, which only the role reader can have"));
            }
            check_selectors(&one.selectors).map_err(|reason| problem(&format!("is invalid: {reason}")))?;
            let grant = Grant {
                scopes: one.role.scopes(),
                tenants: (!one.all_tenants).then_some(tenants),
                selectors: one.selectors.clone(),
            };
            let names = one.users.iter().cloned().map(Principal::User);
            let names = names.chain(one.groups.iter().cloned().map(Principal::Group));
            let names = names.chain(one.subjects.iter().cloned().map(Principal::Subject));
            let mut names =
                names.chain(one.certificates.iter().cloned().map(Principal::Certificate)).peekable();
            if names.peek().is_none() {
                return Err(problem("has no members: set users, groups, subjects or certificates"));
            }
            for name in names {
                roles.entry(name).or_default().push(grant.clone());
            }
        }
        Ok(Self(roles))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The groups that have a role.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &str> {
        self.0
            .keys()
            .filter_map(|name| if let Principal::Group(group) = name { Some(group.as_str()) } else { None })
    }

    /// The grants of a caller with all these principals.
    pub(crate) fn grants(&self, names: impl IntoIterator<Item = Principal>) -> Vec<Grant> {
        names.into_iter().filter_map(|name| self.0.get(&name)).flatten().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roles(text: &str) -> Result<Roles, String> {
        let settings: Vec<RoleSettings> =
            saturn_formats::yaml::from_str(text).map_err(|error| error.to_string())?;
        Roles::new(&settings).map_err(|error| error.to_string())
    }

    #[test]
    fn a_principal_has_only_the_roles_of_its_kind() {
        let text = "- {role: reader, all_tenants: true, groups: [sre], users: [ann]}\n\
                    - {role: writer, tenants: [a], certificates: [ann]}\n\
                    - {role: admin, tenants: [a], groups: [sre]}\n";
        let roles = roles(text).expect("valid");
        let of = |name: Principal| roles.grants([name]);
        assert_eq!(of(Principal::Group("sre".into())).len(), 2);
        assert_eq!(of(Principal::User("ann".into()))[0].scopes, [AccessScope::Read].into());
        assert_eq!(of(Principal::Certificate("ann".into()))[0].scopes, [AccessScope::Write].into());
        assert!(
            of(Principal::Subject("ann".into())).is_empty() && of(Principal::Group("ann".into())).is_empty()
        );
    }

    #[test]
    fn an_entry_needs_members_and_tenants() {
        for (entry, expected) in [
            ("{role: reader, users: [a]}", "either `tenants"),
            ("{role: reader, all_tenants: true, tenants: [a], users: [a]}", "either `tenants"),
            ("{role: reader, tenants: [a/b], users: [a]}", "roles entry 1 has an invalid tenant"),
            ("{role: reader, all_tenants: true}", "has no members"),
            ("{role: owner, all_tenants: true, users: [a]}", "owner"),
        ] {
            let problem = roles(&format!("- {entry}\n")).err().expect(entry);
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
