//! Checks the precondition of a write, while the tenant's state is locked for that write.

use saturn_cluster::Rejection;
use saturn_model::TimestampMs;
use saturn_ruler::alertmanager::api::get_silence;

use super::TenantState;
use crate::rpc::TenantRequest;
use crate::rpc::conditions::{ConditionalWrite, Subject};

pub(super) fn check(state: &TenantState, request: &TenantRequest, now: TimestampMs) -> Result<(), Rejection> {
    let Some(write) = ConditionalWrite::of(request) else { return Ok(()) };
    match &write.subject {
        Subject::Group { namespace, name } => {
            write.check_document(state.rules.get(&((*namespace).to_owned(), name.clone())))
        }
        Subject::Configuration => write.check_document(state.configuration.as_ref()),
        Subject::Silence { id } => write.check_silence(get_silence(&state.notifier, id, now).body.as_ref()),
    }
}
