//! Checks the precondition of a write, while the tenant's state is locked for that write.

use saturn_api::{Precondition, entity_tag};
use saturn_cluster::documents::{Document, RequestError};
use saturn_model::TimestampMs;
use saturn_ruler::alertmanager::api::get_silence;
use saturn_ruler::rules::parse_group;
use saturn_ruler::slo::SLO_NAMESPACE;

use super::TenantState;
use crate::rpc::TenantRequest;

pub(super) fn check(
    state: &TenantState,
    request: &TenantRequest,
    now: TimestampMs,
) -> Result<(), RequestError> {
    let check_group = |namespace: &str, name: &str, new: Option<&str>, precondition: &Precondition| {
        let subject = if namespace == SLO_NAMESPACE {
            format!("SLO {name}")
        } else {
            format!("rule group {namespace}/{name}")
        };
        check_document(&subject, state.rules.get(&(namespace.to_owned(), name.to_owned())), new, precondition)
    };

    match request {
        TenantRequest::SetRules { namespace, text, precondition, .. } if !precondition.is_none() => {
            // The write reports the errors of an invalid group.
            let Ok(group) = parse_group(text) else { return Ok(()) };
            check_group(namespace, &group.name, Some(text), precondition)
        }
        TenantRequest::DeleteRules { namespace, group: Some(name), precondition, .. } => {
            check_group(namespace, name, None, precondition)
        }
        TenantRequest::SetConfiguration { text, precondition, .. } => check_document(
            "the Alertmanager configuration",
            state.configuration.as_ref(),
            text.as_deref(),
            precondition,
        ),
        TenantRequest::SetSilence { body, precondition, .. } if !precondition.is_none() => {
            let silence = get_silence(&state.notifier, body["id"].as_str().unwrap_or_default(), now).body;
            let tag = silence.and_then(|silence| Some(silence.get("updatedAt")?.to_string()));
            if precondition.holds(tag.as_deref()) {
                Ok(())
            } else {
                Err(conflict("the silence has been changed"))
            }
        }
        _ => Ok(()),
    }
}

fn check_document(
    subject: &str,
    current: Option<&Document>,
    new: Option<&str>,
    precondition: &Precondition,
) -> Result<(), RequestError> {
    let text = current.and_then(|document| document.text.as_deref());
    // A request may arrive twice.
    if precondition.is_none() || text == new || precondition.holds(text.map(entity_tag).as_deref()) {
        return Ok(());
    }

    Err(conflict(&match current {
        None => format!("{subject} does not exist"),
        Some(Document { by, text: None, .. }) => format!("{subject} has been deleted by {by}"),
        Some(_) if *precondition == Precondition::Absent => format!("{subject} already exists"),
        Some(Document { by, .. }) => format!("{subject} has been changed by {by}"),
    }))
}

fn conflict(reason: &str) -> RequestError {
    RequestError::rejected(412, format!("{reason}, so nothing was saved (err-saturn-edit-conflict)"))
}
