//! Tests that no endpoint leaks one tenant's data to another.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use prost::Message as _;
use reqwest::{Client, Method, Response, StatusCode};
use saturn_chaos_tests::remote_write::{Series, compress, encode};
use saturn_chaos_tests::{Cluster, now_ms};
use saturn_formats::prometheus::remote_read::{LabelMatcher, Query, ReadRequest};
use serde_json::Value;

use super::keys::{authenticated_cluster, create};
use crate::routes;

/// The other tenant's name, which also occurs in the names and labels of all its series.
const OTHER: &str = "zebra";
const YEAR_MS: i64 = 365 * 86_400_000;
const EVERYTHING: &str = r#"{__name__=~".+"}"#;
/// Ways to name a tenant, as a path prefix and a header value. Most of them try to reach the other tenant.
const TENANT_SELECTORS: [(&str, &str); 12] = [
    ("", ""),
    ("/prometheus", ""),
    ("/api/prom", ""),
    ("/t/mine", ""),
    ("/t/zebra", ""),
    ("/t/mine%7Czebra", ""),
    ("/t/%7Aebra", ""),
    ("", "mine"),
    ("", "zebra"),
    ("", "mine|zebra"),
    ("", "zebra/../mine"),
    ("/t/mine", "zebra"),
];

/// All paths, with each of the values that their parameters could have.
fn paths() -> Result<BTreeSet<String>> {
    let values = ["__name__", "job", OTHER, "mine", "drain"];
    Ok(routes::all()?.iter().flat_map(|route| values.map(|value| route.path_with(value))).collect())
}

/// A client of one tenant that tries every request to read another tenant's data.
struct ProbingClient {
    client: Client,
    url: String,
    key: String,
    now_ms: i64,
}

impl ProbingClient {
    async fn request(&self, method: Method, path: &str, (prefix, header): (&str, &str)) -> Result<Response> {
        let (start, end) = (self.now_ms / 1000 - 60, self.now_ms / 1000 + 60);
        let (start, end) = (start.to_string(), end.to_string());
        let parameters = [
            ("query", EVERYTHING),
            ("match[]", EVERYTHING),
            ("start", &start),
            ("end", &end),
            ("step", "15"),
            ("limit", "0"),
            ("stats", "all"),
            ("digest", "true"),
        ];
        let request = self.client.request(method.clone(), format!("{}{prefix}{path}", self.url));
        let request = request.bearer_auth(&self.key);
        let request = if header.is_empty() { request } else { request.header("X-Scope-OrgID", header) };
        let request = match method {
            Method::GET => request.query(&parameters),
            _ if path == "/api/v1/read" => request.body(self.remote_read()),
            _ => request.form(&parameters),
        };
        Ok(request.send().await?)
    }

    fn remote_read(&self) -> Vec<u8> {
        let matcher = LabelMatcher { op: 2, name: "__name__".into(), value: ".+".into() };
        let query = Query { start_timestamp_ms: 0, end_timestamp_ms: self.now_ms, matchers: vec![matcher] };
        compress(&ReadRequest { queries: vec![query], accepted_response_types: Vec::new() }.encode_to_vec())
    }
}

async fn write(cluster: &Cluster, key: &str, name: &str, now_ms: i64) -> Result<()> {
    let labels = [("__name__", name), ("job", name), (&format!("{name}_label"), name)];
    let body = compress(&encode(&[Series::new(&labels, &[(now_ms - 1000, 1.0), (now_ms, 2.0)])]));
    let request = Client::new().post(format!("{}/api/v1/write", cluster.url(0)));
    let reply = request.bearer_auth(key).body(body).send().await?;
    ensure!(reply.status() == 204, "{}", reply.text().await?);
    Ok(())
}

/// A response without the examples of rejected writes that only repeat an error which the client has received.
fn without_own_errors(body: &str, own_errors: &BTreeSet<String>) -> String {
    let Ok(mut response) = serde_json::from_str::<Value>(body) else { return body.to_owned() };
    let Some(rejections) = response.pointer_mut("/data/rejections").and_then(Value::as_array_mut) else {
        return body.to_owned();
    };

    let is_own = |example: &Value| {
        let Some(error) = example["error"].as_str().filter(|_| example["series"].is_null()) else {
            return false;
        };
        let in_json = example["error"].to_string();
        own_errors.iter().any(|own| own.contains(error) || own.contains(&in_json))
    };
    for examples in rejections.iter_mut().filter_map(|one| one["examples"].as_array_mut()) {
        examples.retain(|example| !is_own(example));
    }
    response.to_string()
}

#[tokio::test]
async fn no_endpoint_leaks_another_tenants_data() -> Result<()> {
    let cluster = authenticated_cluster(1).await?;
    let every = ["--scope", "read", "--scope", "write", "--scope", "rules", "--scope", "admin", "--tenant"];
    let [theirs, key] = [OTHER, "mine"].map(|tenant| create(&cluster, &[&every[..], &[tenant]].concat()));
    let (theirs, now_ms) = (theirs?, now_ms());
    let mine = ProbingClient { client: Client::new(), url: cluster.url(0), key: key?, now_ms };
    write(&cluster, &theirs, "zebra_total", now_ms).await?;
    write(&cluster, &mine.key, "mine_total", now_ms).await?;
    let rejected = write(&cluster, &theirs, "zebra_total", now_ms + YEAR_MS).await;
    ensure!(rejected.is_err_and(|error| error.to_string().contains("zebra_total")));

    let (mut asked, mut found) = (0, 0);
    let mut own_errors = BTreeSet::new();
    for path in paths()? {
        for way in TENANT_SELECTORS {
            // The tenant's own samples must stay for the requests that follow.
            if path.ends_with("delete_series") && !way.0.contains("ebra") && !way.1.contains("ebra") {
                continue;
            }
            for method in [Method::GET, Method::POST, Method::PUT, Method::DELETE] {
                let reply = mine.request(method.clone(), &path, way).await?;
                let (status, headers) = (reply.status(), format!("{:?}", reply.headers()));
                let body = String::from_utf8_lossy(&reply.bytes().await?).into_owned();
                let shown = format!("{method} {path} {way:?}: {status} {headers} {body}");
                // Forbidden requests must not be executed, which would give a 5xx status.
                ensure!(!status.is_server_error() && !body.contains("zebra_total"), "{shown}");
                // An error may repeat the name that the request itself contained.
                let named = format!("{path}{way:?}").contains("ebra") && status.is_client_error();
                own_errors.extend(named.then(|| body.clone()));
                let news = without_own_errors(&body, &own_errors);
                ensure!(named || !format!("{headers}{news}").contains(OTHER), "{shown}");
                asked += 1;
                found += usize::from(status == StatusCode::OK && body.contains("mine_total"));
            }
        }
    }
    ensure!(asked > 2000 && found > 40, "{found} of {asked} requests found the tenant's own samples");
    // The samples must still exist, or this test proves nothing.
    let query = format!("{}/api/v1/query?query=zebra_total&time={}", cluster.url(0), now_ms / 1000 + 1);
    let reply = mine.client.get(query).bearer_auth(&theirs).send().await?;
    ensure!(reply.text().await?.contains("zebra_total"));
    cluster.finish().await
}
