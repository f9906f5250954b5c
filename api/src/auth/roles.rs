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
    /// Addresses that their issuer has verified.
    #[serde(default)]
    emails: Vec<String>,
    #[serde(default)]
    certificates: Vec<String>,
    /// The issuers whose groups, subjects and emails are meant. It may be empty if there is only one.
    #[serde(default)]
    issuers: Vec<String>,
}

impl RoleSettings {
    fn has_token_members(&self) -> bool {
        !self.groups.is_empty() || !self.subjects.is_empty() || !self.emails.is_empty()
    }

    fn members(&self, configured: &BTreeSet<&str>) -> Vec<Principal> {
        let mut members = Vec::from_iter(self.users.iter().cloned().map(Principal::User));
        members.extend(self.certificates.iter().cloned().map(Principal::Certificate));
        for issuer in configured {
            if self.issuers.is_empty() || self.issuers.iter().any(|listed| listed == issuer) {
                members.extend(self.groups.iter().map(|name| Principal::group(issuer, name)));
                members.extend(self.subjects.iter().map(|name| Principal::subject(issuer, name)));
                members.extend(self.emails.iter().map(|address| Principal::email(issuer, address)));
            }
        }
        members
    }

    fn check_issuers(&self, configured: &BTreeSet<&str>) -> Result<(), String> {
        if !self.issuers.is_empty() && !self.has_token_members() {
            return Err("has issuers, which apply only to groups, subjects and emails".to_owned());
        }
        if self.issuers.is_empty() && self.has_token_members() && configured.len() > 1 {
            return Err(format!(
                "needs `issuers`, because the same name can stand for different callers at each of {}",
                Vec::from_iter(configured.iter().copied()).join(", ")
            ));
        }
        match self.issuers.iter().find(|issuer| !configured.contains(issuer.as_str())) {
            Some(unknown) => {
                Err(format!("has the unknown issuer {unknown:?}: expected one of token_issuers or sign_in"))
            }
            None => Ok(()),
        }
    }
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Role {
    Reader,
    Writer,
    Editor,
    Admin,
    Monitor,
    Alerter,
}

impl Role {
    fn scopes(self) -> BTreeSet<AccessScope> {
        match self {
            Self::Reader => [AccessScope::Read].into(),
            Self::Writer => [AccessScope::Write].into(),
            Self::Editor => [AccessScope::Read, AccessScope::Write, AccessScope::Rules].into(),
            Self::Admin => {
                [AccessScope::Read, AccessScope::Write, AccessScope::Rules, AccessScope::Admin].into()
            }
            Self::Monitor => [AccessScope::Metrics].into(),
            Self::Alerter => [AccessScope::Alerts].into(),
        }
    }
}

/// An authenticated name. Equal strings of different kinds are different principals.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Principal {
    /// A user of the section `basic_auth_users`.
    User(String),
    /// The subject of a token. Its name is unique only within its issuer.
    Subject {
        issuer: String,
        name: String,
    },
    Group {
        issuer: String,
        name: String,
    },
    /// A verified email address, in lower case.
    Email {
        issuer: String,
        address: String,
    },
    /// A name in a client certificate.
    Certificate(String),
}

impl Principal {
    pub(crate) fn subject(issuer: &str, name: &str) -> Self {
        Self::Subject { issuer: issuer.to_owned(), name: name.to_owned() }
    }

    pub(crate) fn email(issuer: &str, address: &str) -> Self {
        // Unicode has other letters whose lower case is ASCII.
        Self::Email { issuer: issuer.to_owned(), address: address.to_ascii_lowercase() }
    }

    pub(crate) fn group(issuer: &str, name: &str) -> Self {
        Self::Group { issuer: issuer.to_owned(), name: name.to_owned() }
    }
}

/// The grants of each principal.
#[derive(Default)]
pub(crate) struct Roles {
    grants: HashMap<Principal, Vec<Grant>>,
    /// An entry turns anonymous access off even if it matches nobody, as groups do without an issuer.
    has_entries: bool,
}

impl Roles {
    /// `issuers` are those of the sections `token_issuers` and `sign_in`.
    pub(crate) fn new(settings: &[RoleSettings], issuers: &BTreeSet<&str>) -> Result<Self, SettingError> {
        let mut roles = Self { has_entries: !settings.is_empty(), ..Self::default() };
        for (number, one) in settings.iter().enumerate() {
            let problem =
                |text: &str| SettingError::InvalidRole { entry: number + 1, problem: text.to_owned() };
            let tenants: Result<BTreeSet<TenantId>, _> =
                one.tenants.iter().map(|name| TenantId::new(name)).collect();
            let tenants = tenants.map_err(|error| problem(&format!("has an {error}")))?;
            let tenants = Grant::choose_tenants(&one.role.scopes(), tenants, one.all_tenants)
                .map_err(|reason| problem(&format!("is invalid: {reason}")))?;
            if !one.selectors.is_empty() && one.role != Role::Reader {
                return Err(problem("has selectors, which only the role reader can have"));
            }
            check_selectors(&one.selectors).map_err(|reason| problem(&format!("is invalid: {reason}")))?;
            if one.users.is_empty() && one.certificates.is_empty() && !one.has_token_members() {
                return Err(problem("has no members: set users, groups, subjects, emails or certificates"));
            }
            one.check_issuers(issuers).map_err(|reason| problem(&reason))?;

            let grant = Grant {
                scopes: one.role.scopes(),
                tenants,
                selectors: one.selectors.clone(),
                tenant_label: None,
            };
            for member in one.members(issuers) {
                roles.grants.entry(member).or_default().push(grant.clone());
            }
        }
        Ok(roles)
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.has_entries
    }

    /// The groups of an issuer that have a role.
    pub(crate) fn groups<'a>(&'a self, of_issuer: &'a str) -> impl Iterator<Item = &'a str> {
        self.grants.keys().filter_map(move |principal| match principal {
            Principal::Group { issuer, name } if issuer == of_issuer => Some(name.as_str()),
            _ => None,
        })
    }

    /// The grants of a caller with all these principals.
    pub(crate) fn grants(&self, names: impl IntoIterator<Item = Principal>) -> Vec<Grant> {
        names.into_iter().filter_map(|name| self.grants.get(&name)).flatten().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roles(text: &str) -> Result<Roles, String> {
        let settings: Vec<RoleSettings> =
            saturn_formats::yaml::from_str(text).map_err(|error| error.to_string())?;
        Roles::new(&settings, &["live", "test"].into()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_principal_has_only_the_roles_of_its_kind() {
        let text = "- {role: reader, all_tenants: true, groups: [sre], users: [ann], issuers: [live]}\n\
                    - {role: writer, tenants: [a], certificates: [ann]}\n\
                    - {role: admin, tenants: [a], groups: [sre], issuers: [live]}\n";
        let roles = roles(text).expect("valid");
        let of = |name: Principal| roles.grants([name]);
        assert_eq!(of(Principal::group("live", "sre")).len(), 2);
        assert_eq!(of(Principal::User("ann".into()))[0].scopes, [AccessScope::Read].into());
        assert_eq!(of(Principal::Certificate("ann".into()))[0].scopes, [AccessScope::Write].into());
        assert!(
            of(Principal::subject("live", "ann")).is_empty()
                && of(Principal::group("live", "ann")).is_empty()
        );
    }

    #[test]
    fn an_entry_needs_members_and_tenants() {
        for (entry, expected) in [
            ("{role: reader, users: [a]}", "either tenants"),
            ("{role: reader, all_tenants: true, tenants: [a], users: [a]}", "either tenants"),
            ("{role: monitor, tenants: [a], users: [a]}", "cannot be limited to tenants"),
            ("{role: reader, tenants: [a], subjects: [bob]}", "needs `issuers`"),
            ("{role: reader, tenants: [a/b], users: [a]}", "roles entry 1 has an invalid tenant"),
            ("{role: reader, all_tenants: true}", "has no members"),
            ("{role: reader, all_tenants: true, groups: [a], issuers: [liv]}", "unknown issuer \"liv\""),
            ("{role: reader, all_tenants: true, users: [a], issuers: [live]}", "only to groups, subjects"),
            ("{role: owner, all_tenants: true, users: [a]}", "owner"),
        ] {
            let problem = roles(&format!("- {entry}\n")).err().expect(entry);
            assert!(problem.contains(expected), "{problem}");
        }
    }

    #[test]
    fn a_role_applies_to_the_issuers_that_it_lists() {
        let text = "- {role: writer, tenants: [a], subjects: [ann], groups: [sre], issuers: [live]}\n\
                    - {role: reader, tenants: [a], subjects: [eve], issuers: [live, test]}\n\
                    - {role: reader, tenants: [a], users: [ann]}\n";
        let roles = roles(text).expect("valid");
        let has_role = |principal| !roles.grants([principal]).is_empty();

        for issuer in ["live", "test"] {
            assert_eq!(has_role(Principal::subject(issuer, "ann")), issuer == "live");
            assert_eq!(has_role(Principal::group(issuer, "sre")), issuer == "live");
            assert!(has_role(Principal::subject(issuer, "eve")));
        }
    }
}
