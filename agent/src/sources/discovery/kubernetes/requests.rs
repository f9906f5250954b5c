//! Sends requests to the Kubernetes API, and repeats those that it throttles.

use anyhow::{Context as _, ensure};
use reqwest::{RequestBuilder, Response};
use saturn_formats::kubernetes::retry_delay;
use serde_json::Value;

use crate::client;

/// Returns the last response, whatever its status.
pub(crate) async fn send(request: RequestBuilder) -> anyhow::Result<Response> {
    let mut retries = 0;
    loop {
        let attempt = request.try_clone().context("invalid request")?;
        let response = attempt.send().await.map_err(client::root_cause)?;

        let retry_after = client::header(response.headers(), "retry-after");
        match retry_delay(response.status().as_u16(), retry_after, retries) {
            Some(delay) => tokio::time::sleep(delay).await,
            None => return Ok(response),
        }
        retries += 1;
    }
}

/// Fails unless the status is 200.
pub(crate) async fn check(response: Response) -> anyhow::Result<Response> {
    ensure!(
        response.status() == 200,
        "server returned HTTP status {}",
        client::error_message(response).await
    );
    Ok(response)
}

/// Reads an object or a list.
pub(crate) async fn read(request: RequestBuilder) -> anyhow::Result<Value> {
    client::json(check(send(request).await?).await?).await
}
