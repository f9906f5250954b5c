//! Errors for the import formats of other systems. They have status 400, so that clients do not retry.

use saturn_api::ApiError;

/// The endpoints of `mimirtool backfill`.
pub(crate) async fn block_upload() -> ApiError {
    ApiError::bad_data("the block upload of Mimir is not supported: load the blocks with `saturnctl import`")
}

/// The endpoint of `vmctl vm-native`.
pub(crate) async fn native_import() -> ApiError {
    ApiError::bad_data(
        "the native format of VictoriaMetrics is not supported: copy the history with `saturnctl import`",
    )
}
