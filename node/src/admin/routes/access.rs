//! The routes of API keys, sessions, the audit log and inventories.

use saturn_api::parameters::{Parameter, choice, count, duration, flag, text, time};
use saturn_api::{Endpoint, Routes};
use saturn_proto::report::{AuditSearchReport, KeyReport, NewKeyReport, RevocationReport, RevokedKeyReport};

use super::AdminRoutes;
use crate::admin::{audit, inventories, keys, sessions};

const SECURITY: &str = "operate/security.md";
const NAME: Parameter = text("name", "A description of the key.");
const SCOPES: Parameter =
    choice("scope", &["read", "write", "rules", "admin", "metrics", "alerts"], "A scope of the key.")
        .repeated();
const GRANT: [Parameter; 5] = [
    text("tenant", "A tenant of the key.").repeated(),
    flag("all_tenants", "Makes the key valid for all tenants instead."),
    text("selector", "The key reads only series that match one of these selectors.").repeated(),
    text("tenant_label", "The label that chooses the tenant of each series that the key writes."),
    text("tenant_prefix", "The text before that label's value in the name of the tenant."),
];

/// The routes that another node can handle, because each knows only the uses of keys that it has seen.
pub(super) fn keys() -> AdminRoutes {
    let list = Endpoint::get("/api/v1/admin/keys", "Lists the API keys, without their secrets.")
        .returns::<Vec<KeyReport>>();
    let create = Endpoint::post("/api/v1/admin/keys", "Creates an API key.")
        .manual(SECURITY)
        .parameters(&[NAME.required(), SCOPES.required(), duration("expires", "The lifetime of the key.")])
        .parameters(&GRANT)
        .returns::<NewKeyReport>();
    Routes::new().route(keys::list, list).route(keys::create, create)
}

pub(super) fn key_changes() -> AdminRoutes {
    let action = "`put` creates or changes a key whose secret the client has chosen, with the parameters of a new key.";
    let endpoint = Endpoint::post("/api/v1/admin/keys/{id}/{action}", "Changes an API key.")
        .manual(SECURITY)
        .parameters(&[
            text("id", "The ID of the key.").in_path(),
            choice("action", &["rotate", "revoke", "set", "put"], action).in_path(),
            duration("overlap", "How long the old secret stays valid."),
            text("expires_at", "For `put`, the expiry time, or `never`."),
            text("set", "For `set` and `put`, `NAME=VALUE`.").repeated(),
            text("unset", "For `set` and `put`, a setting to reset.").repeated(),
            text("digest", "For `put`, the SHA-256 of the secret in Base64."),
            flag("dry_run", "For `put`, only reports whether the key would change."),
            NAME,
            SCOPES,
        ])
        .parameters(&GRANT)
        .returns::<NewKeyReport>()
        .returns::<RevokedKeyReport>()
        .returns::<Vec<KeyReport>>()
        .returns::<keys::PutKeyReport>();
    Routes::new().route(keys::change, endpoint)
}

pub(super) fn records() -> AdminRoutes {
    const REVOCATIONS_PATH: &str = "/api/v1/admin/sessions/revocations";
    const INVENTORY_PATH: &str = "/api/v1/admin/inventories/{name}";

    let revocations = Endpoint::get(REVOCATIONS_PATH, "Lists the users whose sessions were revoked.");
    let revoke = Endpoint::post(REVOCATIONS_PATH, "Ends the sessions of a user.")
        .manual(SECURITY)
        .parameters(&[text("user", "The subject, email address or name.").required()]);
    let search = Endpoint::get("/api/v1/admin/audit", "Searches the audit logs of all nodes, latest first.")
        .manual("operate/audit-log.md")
        .parameters(&[
            time("start", "The start of the time range."),
            time("end", "Its end."),
            text("actor", "A part of the name of the caller, or of its key."),
            text("tenant", "The tenant."),
            text("action", "A part of the action, of the method and path, or of the event."),
            text("object", "A part of the name of the key, node, rule group or other object."),
            text("text", "A part of any field."),
            count("limit", "The maximum number of entries. Default: 100. Maximum: 1,000."),
        ])
        .returns::<AuditSearchReport>();

    let name = text("name", "The name of the inventory.").in_path();
    let names =
        Endpoint::get("/api/v1/admin/inventories", "Lists the names under which objects were applied.");
    let objects = Endpoint::get(INVENTORY_PATH, "Lists the objects that `saturnctl apply` may prune.")
        .manual("operate/apply.md")
        .parameters(&[name]);
    let change = Endpoint::post(INVENTORY_PATH, "Changes the objects that `saturnctl apply` may prune.")
        .parameters(&[
            name,
            text("add", "An object to add.").repeated(),
            text("remove", "An object to remove.").repeated(),
        ]);

    Routes::new()
        .route(sessions::list, revocations.returns::<Vec<RevocationReport>>())
        .route(sessions::revoke, revoke.returns::<Vec<RevocationReport>>())
        .route(audit::search, search)
        .route(inventories::list, names.returns::<Vec<String>>())
        .route(inventories::show, objects.returns::<Vec<String>>())
        .route(inventories::change, change.returns::<()>())
}
