//! Stand-ins for S3 and Azure Blob Storage with storage classes. They check no signatures, and reject the operations that
//! they lack.
//!
//! The responses follow PutObject, GetObject, HeadObject, ListObjectsV2, DeleteObjects and "Error responses" in the S3 API
//! reference. For Azure, they follow Put Blob, Get Blob, Get Blob Properties, List Blobs, Blob Batch, "Blob Storage error
//! codes" and "Blob rehydration from the archive tier".

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use anyhow::Result;
use axum::Router;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use jiff::Timestamp;
use parking_lot::Mutex;
use regex::Regex;

const BUCKET: &str = "backups";
/// The first version of Azure's API with the tier `Cold`.
const AZURE_COLD_VERSION: &str = "2021-12-02";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Provider {
    S3,
    Azure,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Access {
    Online,
    Offline,
    /// A thaw was requested, and has not finished.
    Thawing,
}

struct Object {
    content: Bytes,
    class: Option<String>,
    access: Access,
    written: Timestamp,
}

pub(super) struct TieredStore {
    provider: Provider,
    endpoint: String,
    objects: Mutex<BTreeMap<String, Object>>,
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn http_date(time: Timestamp) -> String {
    time.strftime("%a, %d %b %Y %T GMT").to_string()
}

impl TieredStore {
    pub(super) async fn start(provider: Provider) -> Result<Arc<Self>> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let endpoint = format!("http://{}", listener.local_addr()?);
        let store = Arc::new(Self { provider, endpoint, objects: Mutex::default() });
        let routes =
            Router::new().fallback(respond).layer(DefaultBodyLimit::disable()).with_state(Arc::clone(&store));
        tokio::spawn(async { axum::serve(listener, routes).await });
        Ok(store)
    }

    pub(super) fn url(&self) -> String {
        format!("{}://{BUCKET}/saturn", self.either("s3", "az"))
    }

    pub(super) fn environment(&self) -> Vec<(String, String)> {
        let s3 = [
            ("AWS_ENDPOINT", &self.endpoint[..]),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "tests"),
            ("AWS_SECRET_ACCESS_KEY", "tests"),
        ];
        let azure = [
            ("AZURE_STORAGE_ENDPOINT", &self.endpoint[..]),
            ("AZURE_ALLOW_HTTP", "true"),
            ("AZURE_STORAGE_ACCOUNT_NAME", "tests"),
            ("AZURE_STORAGE_ACCOUNT_KEY", "dGVzdHM="),
        ];
        self.either(s3, azure).map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    /// Acts as a lifecycle rule or a thaw does, on the objects whose names contain a text.
    pub(super) fn set_access(&self, part: &str, access: Access) {
        let mut objects = self.objects.lock();
        objects
            .iter_mut()
            .filter(|(name, _)| name.contains(part))
            .for_each(|(_, object)| object.access = access);
    }

    /// The names of the objects that were written with a class, and that class.
    pub(super) fn classes(&self) -> Vec<(String, String)> {
        self.objects
            .lock()
            .iter()
            .filter_map(|(name, object)| Some((name.clone(), object.class.clone()?)))
            .collect()
    }

    fn either<T>(&self, s3: T, azure: T) -> T {
        if self.provider == Provider::S3 { s3 } else { azure }
    }

    fn error(&self, s3: (u16, &str), azure: (u16, &str)) -> Response {
        let (status, code) = self.either(s3, azure);
        let body = format!(
            "<?xml version=\"1.0\" encoding=\"utf-8\"?><Error><Code>{code}</Code><Message>.</Message></Error>"
        );
        (StatusCode::from_u16(status).expect("a status"), [("content-type", "application/xml")], body)
            .into_response()
    }

    fn put(&self, name: &str, headers: &HeaderMap, content: Bytes) -> Response {
        let class = header(headers, self.either("x-amz-storage-class", "x-ms-access-tier"));
        let is_known = |class| match self.provider {
            Provider::S3 => ["STANDARD", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR"]
                .contains(&class),
            Provider::Azure if class == "Cold" => header(headers, "x-ms-version") >= Some(AZURE_COLD_VERSION),
            Provider::Azure => ["Hot", "Cool"].contains(&class),
        };
        if !class.is_none_or(is_known) {
            return self.error((400, "InvalidStorageClass"), (400, "InvalidHeaderValue"));
        }

        let mut objects = self.objects.lock();
        match objects.get(name) {
            Some(_) if header(headers, "if-none-match") == Some("*") => {
                return self.error((412, "PreconditionFailed"), (409, "BlobAlreadyExists"));
            }
            Some(old) if self.provider == Provider::Azure && old.access != Access::Online => {
                return self.offline_error(old);
            }
            _ => {}
        }
        let class = class.map(str::to_owned);
        objects.insert(
            name.to_owned(),
            Object { content, class, access: Access::Online, written: Timestamp::now() },
        );
        (self.either(StatusCode::OK, StatusCode::CREATED), [("etag", "\"1\"")]).into_response()
    }

    fn offline_error(&self, object: &Object) -> Response {
        let azure = if object.access == Access::Thawing { "BlobBeingRehydrated" } else { "BlobArchived" };
        self.error((403, "InvalidObjectState"), (409, azure))
    }

    /// The properties of an offline object stay readable.
    fn get(&self, name: &str, method: &Method, headers: &HeaderMap) -> Response {
        let objects = self.objects.lock();
        let Some(object) = objects.get(name) else {
            return self.error((404, "NoSuchKey"), (404, "BlobNotFound"));
        };
        if method == Method::GET && object.access != Access::Online {
            return self.offline_error(object);
        }

        let properties = [("etag", "\"1\"".to_owned()), ("last-modified", http_date(object.written))];
        let Some((first, last)) =
            header(headers, "range").and_then(|range| range.strip_prefix("bytes=")?.split_once('-'))
        else {
            return (properties, object.content.clone()).into_response();
        };
        let size = object.content.len();
        let (first, last) = (
            first.parse::<usize>().expect("an offset"),
            last.parse::<usize>().expect("an offset").min(size - 1),
        );
        if first >= size {
            return self.error((416, "InvalidRange"), (416, "InvalidRange"));
        }
        let range = [("content-range", format!("bytes {first}-{last}/{size}"))];
        (StatusCode::PARTIAL_CONTENT, properties, range, object.content.slice(first..=last)).into_response()
    }

    fn list(&self, prefix: &str) -> Response {
        let entry = |(name, object): (&String, &Object)| {
            let (size, written) = (object.content.len(), object.written);
            self.either(
                format!("<Contents><Key>{name}</Key><Size>{size}</Size><LastModified>{written:.3}</LastModified></Contents>"),
                format!(
                    "<Blob><Name>{name}</Name><Properties><Last-Modified>{}</Last-Modified><Content-Length>{size}\
                     </Content-Length><Content-Type>application/octet-stream</Content-Type></Properties></Blob>",
                    http_date(written)
                ),
            )
        };
        let entries: String =
            self.objects.lock().iter().filter(|(name, _)| name.starts_with(prefix)).map(entry).collect();
        self.either(
            format!("<ListBucketResult><IsTruncated>false</IsTruncated>{entries}</ListBucketResult>"),
            format!("<EnumerationResults><Blobs>{entries}</Blobs></EnumerationResults>"),
        )
        .into_response()
    }

    /// Both stores delete offline objects too.
    fn delete_all(&self, request: &str) -> Response {
        let pattern = Regex::new(self.either("<Key>([^<]+)</Key>", r"DELETE /backups/(\S+)")).expect("valid");
        let mut results = String::new();
        for (at, found) in pattern.captures_iter(request).enumerate() {
            let name = found[1].replace("%2F", "/");
            let status =
                if self.objects.lock().remove(&name).is_some() { "202 Accepted" } else { "404 Not Found" };
            results += &self.either(
                format!("<Deleted><Key>{name}</Key></Deleted>"),
                format!("--part\r\nContent-Type: application/http\r\nContent-ID: {at}\r\n\r\nHTTP/1.1 {status}\r\n\r\n"),
            );
        }
        let multipart = [("content-type", "multipart/mixed; boundary=part")];
        self.either(
            format!("<DeleteResult>{results}</DeleteResult>").into_response(),
            (StatusCode::ACCEPTED, multipart, format!("{results}--part--\r\n")).into_response(),
        )
    }
}

async fn respond(
    State(store): State<Arc<TieredStore>>,
    Query(query): Query<HashMap<String, String>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let path = uri.path().replace("%2F", "/");
    let Some(name) = path.strip_prefix(&format!("/{BUCKET}")).map(|name| name.trim_start_matches('/')) else {
        return store.error((404, "NoSuchBucket"), (404, "ContainerNotFound"));
    };
    let has = |(key, value): (&str, &str)| query.get(key).is_some_and(|found| found == value);
    match method {
        Method::GET if has(store.either(("list-type", "2"), ("comp", "list"))) => {
            store.list(query.get("prefix").map_or("", String::as_str))
        }
        Method::POST if has(store.either(("delete", ""), ("comp", "batch"))) => {
            store.delete_all(&String::from_utf8_lossy(&body))
        }
        Method::PUT if query.is_empty() => store.put(name, &headers, body),
        Method::GET | Method::HEAD if query.is_empty() => store.get(name, &method, &headers),
        _ => store.error((501, "NotImplemented"), (400, "UnsupportedQueryParameter")),
    }
}
