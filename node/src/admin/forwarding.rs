//! Forwards requests about one node to that node, so that a client needs only one address.
//!
//! A request names the node with the parameter `node` in its URL. The node that receives it checks the
//! permission and writes the audit log, and the other node runs the handler.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue};
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use prost::Message;
use saturn_api::ApiError;
use saturn_cluster::{Protobuf, Service, ServiceCall, ServiceError, ServiceResult};
use saturn_proto::operator::{NODE_HEADER, NODE_PARAMETER};
use saturn_ring::NodeId;
use tower::ServiceExt as _;

use super::AdminState;

pub(crate) const SERVICE: Service = Service::new("admin").with_prefix(b"admin 1\n");
/// How long another node may take to send a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(8);
/// How long another node may take for an operation, such as a compaction.
const OPERATION_TIMEOUT: Duration = Duration::from_hours(24);

#[derive(Message)]
pub(crate) struct ForwardedRequest {
    #[prost(string, tag = "1")]
    method: String,
    #[prost(string, tag = "2")]
    uri: String,
    #[prost(string, tag = "3")]
    content_type: String,
    #[prost(bytes = "bytes", tag = "4")]
    body: Bytes,
}

#[derive(Message)]
struct ForwardedResponse {
    #[prost(uint32, tag = "1")]
    status: u32,
    #[prost(string, tag = "2")]
    content_type: String,
    #[prost(bytes = "bytes", tag = "3")]
    body: Bytes,
}

fn content_type(headers: &HeaderMap) -> String {
    headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
}

/// The layer of the routes that another node can handle.
pub(super) async fn forward(
    State(admin): State<AdminState>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let mut parameters = form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes());
    let node = parameters.find(|(name, _)| name == NODE_PARAMETER).map(|(_, id)| NodeId::new(&id));
    let node = node.transpose().map_err(|error| ApiError::parameter(NODE_PARAMETER, &error.to_string()))?;
    let Some(node) = node else { return Ok(next.run(request).await) };
    let header = HeaderValue::from_str(node.as_str()).expect("node IDs are ASCII");
    let mut response = if node == admin.info.node_id {
        next.run(request).await
    } else {
        call(&admin, node, request).await?
    };
    response.headers_mut().insert(NODE_HEADER, header);
    Ok(response)
}

async fn call(admin: &AdminState, node: NodeId, request: Request) -> Result<Response, ApiError> {
    let cluster = admin.state.cluster()?;
    if !cluster.has_node(&node)? {
        return Err(ApiError::not_found(format!("there is no node {node}: see `saturnctl ring status`")));
    }

    let (parts, body) = request.into_parts();
    // The metering layer has read the body already, within its limit.
    let body = axum::body::to_bytes(body, usize::MAX)
        .await
        .map_err(|error| ApiError::bad_data(error.to_string()))?;
    let request = ForwardedRequest {
        method: parts.method.to_string(),
        uri: parts.uri.path_and_query().map(ToString::to_string).unwrap_or_default(),
        content_type: content_type(&parts.headers),
        body,
    };
    let timeout = if parts.method.is_safe() { REPORT_TIMEOUT } else { OPERATION_TIMEOUT };
    let response = cluster.call_member_within(SERVICE, node, request.encode_to_vec().into(), timeout).await?;
    let ForwardedResponse { status, content_type, body } =
        ForwardedResponse::decode(response).map_err(|error| ApiError::internal(error.to_string()))?;
    let response = Response::builder().status(status as u16).header(CONTENT_TYPE, content_type);
    response.body(Body::from(body)).map_err(|error| ApiError::internal(error.to_string()))
}

/// Handles a forwarded request with these routes.
pub(crate) async fn handle(
    routes: Router,
    request: Protobuf<ForwardedRequest>,
    _: ServiceCall,
) -> ServiceResult {
    let ForwardedRequest { method, uri, content_type: of_request, body } = request.0;
    let request = Request::builder().method(&method[..]).uri(uri).header(CONTENT_TYPE, of_request);
    let request = request.body(Body::from(body)).map_err(ServiceError::unavailable)?;
    let Ok(response) = routes.oneshot(request).await;
    let (parts, body) = response.into_parts();
    let response = ForwardedResponse {
        status: parts.status.as_u16().into(),
        content_type: content_type(&parts.headers),
        body: axum::body::to_bytes(body, usize::MAX).await.map_err(ServiceError::unavailable)?,
    };
    Ok(response.encode_to_vec().into())
}
