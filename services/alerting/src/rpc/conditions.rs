//! The preconditions of writes to a tenant store.

use saturn_api::{Precondition, entity_tag};
use saturn_cluster::Rejection;
use saturn_cluster::documents::Document;
use saturn_model::shorten_message;
use saturn_ruler::rules::parse_group;
use saturn_ruler::slo::SLO_NAMESPACE;
use serde_json::Value;

use super::TenantRequest;

/// The object that a write replaces.
pub(crate) enum Subject<'a> {
    Group { namespace: &'a str, name: String },
    Configuration,
    Silence { id: &'a str },
}

/// A write with a precondition.
pub(crate) struct ConditionalWrite<'a> {
    pub(crate) subject: Subject<'a>,
    /// The new text of a document.
    new: Option<&'a str>,
    precondition: &'a Precondition,
}

fn conflict(reason: &str) -> Rejection {
    let message = format!("{reason}, so nothing was saved (err-saturn-edit-conflict)");
    Rejection { status: 412, message: shorten_message(message) }
}

impl<'a> ConditionalWrite<'a> {
    /// Returns `None` for any other request.
    pub(crate) fn of(request: &'a TenantRequest) -> Option<Self> {
        let write = match request {
            TenantRequest::SetRules { namespace, text, precondition, .. } if !precondition.is_none() => {
                // The write reports the errors of an invalid group.
                let name = parse_group(text).ok()?.name;
                Self { subject: Subject::Group { namespace, name }, new: Some(text), precondition }
            }
            TenantRequest::DeleteRules { namespace, group: Some(name), precondition, .. } => {
                Self { subject: Subject::Group { namespace, name: name.clone() }, new: None, precondition }
            }
            TenantRequest::SetConfiguration { text, precondition, .. } => {
                Self { subject: Subject::Configuration, new: text.as_deref(), precondition }
            }
            TenantRequest::SetSilence { body, precondition, .. } => {
                let id = body["id"].as_str().unwrap_or_default();
                Self { subject: Subject::Silence { id }, new: None, precondition }
            }
            _ => return None,
        };
        (!write.precondition.is_none()).then_some(write)
    }

    pub(crate) fn check_document(&self, current: Option<&Document>) -> Result<(), Rejection> {
        let text = current.and_then(|document| document.text.as_deref());
        // A request may arrive twice.
        if text == self.new || self.precondition.holds(text.map(entity_tag).as_deref()) {
            return Ok(());
        }

        let subject = match &self.subject {
            Subject::Group { namespace: SLO_NAMESPACE, name } => format!("SLO {name}"),
            Subject::Group { namespace, name } => format!("rule group {namespace}/{name}"),
            _ => "the Alertmanager configuration".to_owned(),
        };
        Err(conflict(&match current {
            None => format!("{subject} does not exist"),
            Some(Document { by, text: None, .. }) => format!("{subject} has been deleted by {by}"),
            Some(_) if *self.precondition == Precondition::Absent => format!("{subject} already exists"),
            Some(Document { by, .. }) => format!("{subject} has been changed by {by}"),
        }))
    }

    /// Takes the silence as the Alertmanager API returns it.
    pub(crate) fn check_silence(&self, current: Option<&Value>) -> Result<(), Rejection> {
        let tag = current.and_then(|silence| Some(silence.get("updatedAt")?.to_string()));
        if self.precondition.holds(tag.as_deref()) {
            Ok(())
        } else {
            Err(conflict("the silence has been changed"))
        }
    }
}
