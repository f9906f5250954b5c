//! Builds the OpenAPI 3.1 document of the endpoints. `schemars` derives the schemas from the types.

mod schemas;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use bytes::Bytes;
use serde_json::{Map, Value, json};

use self::schemas::Schemas;
use crate::auth::permission::Permission;
use crate::endpoint::{Content, Endpoint, JSON, TEXT};
use crate::error::ErrorResponse;
use crate::filters::Filtering;
use crate::parameters::{self, Location, Parameter};
use crate::pipeline::RouteGroup;
use crate::routes::{Routes, form_routes};

const INTRODUCTION: &str = "Every node serves all endpoints. Except for those that are served only at the root, they also \
    exist below `/t/TENANT`, `/t/TENANT/prometheus`, `/prometheus` and `/api/prom`. The parameters of a form can also be \
    sent in the URL. Later releases may add fields to responses.";
const FORM: &str = "application/x-www-form-urlencoded";
const TENANT: Parameter = parameters::text(
    "X-Scope-OrgID",
    "The tenant, unless the credentials or the path select one. Reads accept several, separated by `|`.",
)
.at(Location::Header);

/// The endpoints of a server, by topic.
#[derive(Default)]
pub struct ApiDescription {
    entries: Vec<Entry>,
}

struct Entry {
    topic: &'static str,
    permission: Permission,
    is_root_only: bool,
    needs_admin_api: bool,
    endpoint: Endpoint,
}

impl ApiDescription {
    /// Adds the endpoints of a group.
    pub fn add(&mut self, topic: &'static str, group: &RouteGroup) {
        self.entries.extend(group.routes.endpoints.iter().map(|endpoint| Entry {
            topic,
            permission: group.permission,
            is_root_only: group.is_root_only,
            needs_admin_api: group.needs_admin_api,
            endpoint: endpoint.clone(),
        }));
    }

    /// Returns the route that serves the document, and lists that route under `topic`.
    pub fn into_route(mut self, topic: &'static str) -> RouteGroup {
        let endpoint = Endpoint::get("/api/v1/openapi.json", "Returns the OpenAPI document of this API.")
            .returns_json::<Map<String, Value>>(StatusCode::OK);
        self.entries.push(Entry {
            topic,
            permission: Permission::Public,
            is_root_only: true,
            needs_admin_api: false,
            endpoint: endpoint.clone(),
        });

        let document = Arc::new(LazyLock::new(move || Bytes::from(self.document().to_string())));
        let serve = async move || ([(CONTENT_TYPE, JSON)], Bytes::clone(&document));
        let routes = form_routes(Routes::new().route(serve, endpoint));
        RouteGroup::new(Permission::Public, Filtering::Applied, routes).root_only()
    }

    fn document(&self) -> Value {
        let mut schemas = Schemas::new();
        let mut paths = json!({});
        let mut topics = Vec::new();
        for entry in &self.entries {
            if !topics.contains(&entry.topic) {
                topics.push(entry.topic);
            }
            for path in &entry.endpoint.paths {
                // OpenAPI has no syntax for a parameter that spans several segments.
                let path = path.replace("{*", "{");
                for method in entry.endpoint.methods {
                    paths[&path][method.as_str().to_lowercase()] =
                        entry.operation(method, &path, &mut schemas);
                }
            }
        }

        let error = error_response(&[], &mut schemas);
        json!({
            "openapi": "3.1.0",
            "info": {"title": "Saturn", "version": env!("CARGO_PKG_VERSION"), "description": INTRODUCTION},
            "tags": Vec::from_iter(topics.iter().map(|name| json!({"name": name}))),
            "paths": paths,
            "components": {
                "schemas": schemas.into_definitions(),
                "responses": {"Error": error},
                "parameters": {"Tenant": parameter_object(&TENANT)},
                "securitySchemes": {
                    "bearer": {"type": "http", "scheme": "bearer", "description": "An API key or a token."},
                    "basic": {"type": "http", "scheme": "basic", "description": "A user, or an API key as the password."},
                },
            },
        })
    }
}

impl Entry {
    fn operation(&self, method: &Method, path: &str, schemas: &mut Schemas) -> Value {
        let endpoint = &self.endpoint;
        let mut operation = json!({
            "operationId": operation_id(method, path),
            "tags": [self.topic],
            "summary": endpoint.summary,
            "responses": responses(endpoint, schemas),
            "security": [],
            "x-saturn-scope": required_scope(self.permission),
        });
        if let Some(scope) = self.permission.scope() {
            operation["security"] = json!([{"bearer": [scope.name()]}, {"basic": [scope.name()]}]);
        }

        let notes = [
            (self.needs_admin_api, "Requires `--web.enable-admin-api`."),
            (self.is_root_only, "Served only at the root."),
        ];
        let notes = Vec::from_iter(notes.iter().filter(|(applies, _)| *applies).map(|(_, note)| *note));
        if !notes.is_empty() {
            operation["description"] = notes.join(" ").into();
        }
        if let Some(page) = endpoint.manual {
            operation["x-saturn-manual"] = page.into();
        }
        let main_path = endpoint.paths[0].replace("{*", "{");
        if main_path != path {
            operation["x-saturn-alias-of"] = main_path.into();
        }

        self.add_request(&mut operation, method, path, schemas);
        operation
    }

    fn add_request(&self, operation: &mut Value, method: &Method, path: &str, schemas: &mut Schemas) {
        let endpoint = &self.endpoint;
        let has_body = [Method::POST, Method::PUT].contains(method);
        let takes_form = has_body && endpoint.bodies.is_empty();

        let mut parameters = Vec::new();
        let mut fields = Vec::new();
        for parameter in &endpoint.parameters {
            match parameter.location {
                Location::UrlOrForm if takes_form => fields.push(parameter),
                Location::Path if !path.contains(&format!("{{{}}}", parameter.name)) => {}
                _ => parameters.push(parameter_object(parameter)),
            }
        }
        if matches!(self.permission, Permission::Tenant(_)) {
            parameters.push(json!({"$ref": "#/components/parameters/Tenant"}));
        }
        if !parameters.is_empty() {
            operation["parameters"] = parameters.into();
        }

        if !fields.is_empty() {
            operation["requestBody"] = form(&fields);
        } else if has_body && !takes_form {
            let formats = endpoint
                .bodies
                .iter()
                .map(|body| (body.media_type, json!({"schema": schemas.of_request(body)})));
            operation["requestBody"] = json!({"required": true, "content": BTreeMap::from_iter(formats)});
        }
    }
}

fn operation_id(method: &Method, path: &str) -> String {
    let words = path.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    // `/-/ready` and `/ready` are different operations.
    let prefix = path.starts_with("/-/").then_some("node");
    Vec::from_iter([method.as_str()].into_iter().chain(prefix).chain(words)).join("_").to_lowercase()
}

fn required_scope(permission: Permission) -> String {
    match permission {
        Permission::Public => "nothing".to_owned(),
        Permission::Tenant(scope) => format!("`{}`", scope.name()),
        Permission::AnyTenant(scope) => format!("`{}` for any tenant", scope.name()),
        Permission::Cluster(saturn_ring::AccessScope::Metrics) => {
            "`metrics`, or `read` for all tenants".to_owned()
        }
        Permission::Cluster(scope) => format!("`{}` for all tenants", scope.name()),
        Permission::Operate => "the cluster secret, or `admin` for all tenants".to_owned(),
    }
}

fn parameter_object(parameter: &Parameter) -> Value {
    let location = match parameter.location {
        Location::UrlOrForm | Location::Url => "query",
        Location::Path => "path",
        Location::Header => "header",
    };
    json!({
        "name": parameter.name,
        "in": location,
        "description": parameter.description,
        "required": parameter.is_required,
        "schema": parameter.schema(),
    })
}

fn form(fields: &[&Parameter]) -> Value {
    let mut properties = json!({});
    for field in fields {
        properties[field.name] = field.schema();
        properties[field.name]["description"] = field.description.into();
    }

    let required = Vec::from_iter(fields.iter().filter(|field| field.is_required).map(|field| field.name));
    let schema = json!({"type": "object", "properties": properties, "required": required});
    json!({"required": !required.is_empty(), "content": {FORM: {"schema": schema}}})
}

fn responses(endpoint: &Endpoint, schemas: &mut Schemas) -> Value {
    let error = if endpoint.errors.is_empty() {
        json!({"$ref": "#/components/responses/Error"})
    } else {
        error_response(&endpoint.errors, schemas)
    };
    let mut responses = json!({"4XX": error, "5XX": error});

    for (status, _) in &endpoint.responses {
        let formats = endpoint.responses.iter().filter(|(other, _)| other == status);
        let formats = Vec::from_iter(formats.filter_map(|(_, content)| *content));
        responses[status.as_str()] =
            response(status.canonical_reason().unwrap_or_default(), &formats, schemas);
    }
    responses
}

fn error_response(own: &[Content], schemas: &mut Schemas) -> Value {
    let common = [Content::json::<ErrorResponse<'_>>(), Content::media(TEXT)];
    response("An error", &[own, &common].concat(), schemas)
}

fn response(description: &str, formats: &[Content], schemas: &mut Schemas) -> Value {
    let mut by_type = BTreeMap::<_, Vec<Value>>::new();
    for format in formats {
        by_type.entry(format.media_type).or_default().extend(schemas.of_response(format));
    }

    let mut response = json!({"description": description});
    for (media_type, alternatives) in by_type {
        response["content"][media_type] = match &alternatives[..] {
            [] => json!({}),
            [schema] => json!({"schema": schema}),
            _ => json!({"schema": {"anyOf": alternatives}}),
        };
    }
    response
}
