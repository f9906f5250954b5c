//! The parameters and headers with which other systems separate teams. The node and the agent's gateway apply them or reject the
//! request. They never ignore one, because a proxy may rely on it for access control.

use saturn_model::{METRIC_NAME, append_label_pair, decode_label_pairs};

/// The headers that name a tenant: Mimir's, then Thanos's.
pub const TENANT_HEADERS: [&str; 2] = ["X-Scope-OrgID", "THANOS-TENANT"];
/// VictoriaMetrics's parameter `NAME=VALUE`: a filter on reads, and a label to add on writes.
pub const EXTRA_LABEL: &str = "extra_label";
/// Both spellings of VictoriaMetrics's parameter with a series selector.
pub const EXTRA_FILTERS: [&str; 2] = ["extra_filters[]", "extra_filters"];
/// Mimir's header for label-based access control.
pub const LABEL_POLICY_HEADER: &str = "X-Prom-Label-Policy";
/// The headers that restrict a request by labels: Mimir's, which only reads of series apply, and M3's.
const UNSUPPORTED_HEADERS: [&str; 2] = [LABEL_POLICY_HEADER, "M3-Restrict-By-Tags-JSON"];

/// Why a request is rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum IsolationError {
    /// The endpoint cannot apply a header that restricts access.
    #[error("header {0} is not supported on this endpoint")]
    UnsupportedHeader(&'static str),
    /// The endpoint cannot apply a parameter.
    #[error("parameter {0} is not supported on this endpoint")]
    UnsupportedParameter(String),
    /// The value of `extra_label` is malformed.
    #[error("invalid extra_label {0:?}: expected NAME=VALUE")]
    InvalidLabel(String),
    /// A write cannot set one label to two values.
    #[error("extra_label has conflicting values for label {0:?}")]
    Conflict(String),
}

/// Checks the headers of a request. `has` says whether the request has a header.
///
/// # Errors
/// If one of them restricts access in a way that Saturn does not implement.
pub fn check_headers(has: impl Fn(&str) -> bool) -> Result<(), IsolationError> {
    UNSUPPORTED_HEADERS
        .into_iter()
        .find(|name| has(name))
        .map_or(Ok(()), |name| Err(IsolationError::UnsupportedHeader(name)))
}

/// Checks the parameters of a request to an endpoint that cannot filter by labels.
///
/// # Errors
/// If there is a label filter among them.
pub fn reject_filters(names: impl IntoIterator<Item = impl AsRef<str>>) -> Result<(), IsolationError> {
    match names.into_iter().find(|name| is_filter(name.as_ref())) {
        Some(name) => Err(IsolationError::UnsupportedParameter(name.as_ref().to_owned())),
        None => Ok(()),
    }
}

/// Whether a parameter restricts a request by labels.
pub fn is_filter(name: &str) -> bool {
    name == EXTRA_LABEL || EXTRA_FILTERS.contains(&name)
}

/// Splits the value of `extra_label`.
///
/// # Errors
/// If it has no name or no `=`.
pub fn split_label(text: &str) -> Result<(&str, &str), IsolationError> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    pair.ok_or_else(|| IsolationError::InvalidLabel(text.to_owned()))
}

/// The labels that `extra_label` sets on all series of a write. They replace labels of the same name; an empty value removes one.
#[derive(Debug, Default)]
pub struct ExtraLabels(
    /// Sorted by name, each name once.
    Vec<(String, String)>,
);

impl ExtraLabels {
    /// Reads the query string of a write.
    ///
    /// # Errors
    /// If a label is malformed or has two values, or if there is a parameter `extra_filters[]`.
    pub fn from_query(query: &str) -> Result<Self, IsolationError> {
        let mut labels = Vec::new();
        for (parameter, text) in form_urlencoded::parse(query.as_bytes()) {
            if parameter != EXTRA_LABEL {
                reject_filters([parameter])?;
                continue;
            }
            match split_label(&text)? {
                (METRIC_NAME, _) => return Err(IsolationError::InvalidLabel(text.into_owned())),
                (name, value) => labels.push((name.to_owned(), value.to_owned())),
            }
        }
        labels.sort();
        labels.dedup();
        match labels.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            Some(pair) => Err(IsolationError::Conflict(pair[0].0.clone())),
            None => Ok(Self(labels)),
        }
    }

    /// Whether the write has none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends the canonical encoding of `labels` with these labels set.
    pub fn encode_with(&self, labels: &str, out: &mut String) {
        let mut own = decode_label_pairs(labels).peekable();
        for (name, value) in &self.0 {
            while let Some((own_name, own_value)) = own.next_if(|(own_name, _)| *own_name <= name.as_str()) {
                if own_name != name {
                    append_label_pair(out, own_name, own_value);
                }
            }
            if !value.is_empty() {
                append_label_pair(out, name, value);
            }
        }
        own.for_each(|(name, value)| append_label_pair(out, name, value));
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::Labels;

    use super::*;

    #[test]
    fn extra_labels_are_added_in_order_and_replace_those_of_the_series() {
        let own = Labels::from_pairs([("__name__", "m"), ("b", "own"), ("d", "own"), ("f", "own")]).unwrap();
        let query =
            "extra_label=z=1&db=x&extra_label=b%3Da%3Db&extra_label=A=2&extra_label=d=&extra_label=z=1";
        let mut encoded = String::new();
        ExtraLabels::from_query(query).unwrap().encode_with(own.as_encoded(), &mut encoded);
        let expected = [("A", "2"), ("__name__", "m"), ("b", "a=b"), ("f", "own"), ("z", "1")];
        assert_eq!(encoded, Labels::from_pairs(expected).unwrap().as_encoded());
    }

    #[test]
    fn parameters_that_a_write_cannot_apply_are_errors() {
        for (query, reason) in [
            ("extra_label=team", "expected NAME=VALUE"),
            ("extra_label==a", "expected NAME=VALUE"),
            ("extra_label=__name__=a", "expected NAME=VALUE"),
            ("extra_label=team=a&extra_label=team=b", "conflicting values"),
            ("extra_filters%5B%5D={a=\"b\"}", "parameter extra_filters[] is not supported"),
        ] {
            let error = ExtraLabels::from_query(query).expect_err(query).to_string();
            assert!(error.contains(reason), "{query}: {error}");
        }
    }
}
