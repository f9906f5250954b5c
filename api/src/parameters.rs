//! Describes the parameters of an [`crate::Endpoint`]. Handlers read them with [`crate::Params`].

use serde_json::{Value, json};

/// The parameters that restrict a read to some series.
pub const LABEL_FILTERS: [Parameter; 2] = [
    text("extra_label", "`NAME=VALUE`. Only series with this label are read.").repeated(),
    text("extra_filters[]", "Only series that match one of these selectors are read.").repeated(),
];

/// The headers of a conditional write. See [`crate::Precondition`].
pub const PRECONDITIONS: [Parameter; 2] = [
    text("If-Match", "Fails with 412 unless the stored version has this `ETag`.").at(Location::Header),
    text("If-None-Match", "With `*`, fails with 412 if a version is stored.").at(Location::Header),
];

/// The parameters of reads that can be incomplete. See [`crate::Params::check_complete`].
pub const PARTIAL_RESPONSE: [Parameter; 2] = [
    flag(
        "partial_response",
        "If some data is unavailable, returns the rest with a warning instead of a 503.",
    ),
    flag("deny_partial_response", "With `false`, the same."),
];

/// The parameter of changes that can be rehearsed.
pub const DRY_RUN: Parameter = flag("dry_run", "Checks the request, and changes nothing.");

/// The description of one parameter.
#[derive(Clone, Copy)]
#[must_use]
pub struct Parameter {
    pub(crate) name: &'static str,
    /// Sentences in Markdown.
    pub(crate) description: &'static str,
    pub(crate) location: Location,
    pub(crate) is_required: bool,
    kind: Kind,
    is_repeated: bool,
    example: Option<&'static str>,
}

/// The part of a request that has a parameter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Location {
    UrlOrForm,
    Url,
    Path,
    Header,
}

#[derive(Clone, Copy)]
enum Kind {
    Text,
    Time,
    Duration,
    Count,
    Flag,
    Choice(&'static [&'static str]),
}

const fn of_kind(kind: Kind, name: &'static str, description: &'static str) -> Parameter {
    Parameter {
        name,
        description,
        location: Location::UrlOrForm,
        is_required: false,
        kind,
        is_repeated: false,
        example: None,
    }
}

/// Any text.
pub const fn text(name: &'static str, description: &'static str) -> Parameter {
    of_kind(Kind::Text, name, description)
}

/// Unix seconds, or RFC 3339.
pub const fn time(name: &'static str, description: &'static str) -> Parameter {
    of_kind(Kind::Time, name, description)
}

/// Seconds, or a Prometheus duration.
pub const fn duration(name: &'static str, description: &'static str) -> Parameter {
    of_kind(Kind::Duration, name, description)
}

/// A non-negative integer.
pub const fn count(name: &'static str, description: &'static str) -> Parameter {
    of_kind(Kind::Count, name, description)
}

/// `true` or `false`.
pub const fn flag(name: &'static str, description: &'static str) -> Parameter {
    of_kind(Kind::Flag, name, description)
}

/// One of some words.
pub const fn choice(
    name: &'static str,
    words: &'static [&'static str],
    description: &'static str,
) -> Parameter {
    of_kind(Kind::Choice(words), name, description)
}

impl Parameter {
    /// A request fails without the parameter.
    pub const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    /// The parameter can have several values.
    pub const fn repeated(self) -> Self {
        Self { is_repeated: true, ..self }
    }

    /// Shows a typical value.
    pub const fn example(self, value: &'static str) -> Self {
        Self { example: Some(value), ..self }
    }

    /// The parameter is a segment of the path.
    pub const fn in_path(self) -> Self {
        self.at(Location::Path).required()
    }

    /// The parameter cannot be in a form.
    pub const fn in_url(self) -> Self {
        self.at(Location::Url)
    }

    pub(crate) const fn at(self, location: Location) -> Self {
        Self { location, ..self }
    }

    /// The JSON schema of its values.
    pub(crate) fn schema(&self) -> Value {
        let mut one = match self.kind {
            Kind::Text => json!({"type": "string"}),
            Kind::Time => json!({"$ref": "#/components/schemas/Time"}),
            Kind::Duration => json!({"$ref": "#/components/schemas/Duration"}),
            Kind::Count => json!({"type": "integer", "minimum": 0}),
            Kind::Flag => json!({"type": "boolean"}),
            Kind::Choice(words) => json!({"type": "string", "enum": words}),
        };
        if let Some(example) = self.example {
            one["examples"] = json!([example]);
        }

        if self.is_repeated { json!({"type": "array", "items": one}) } else { one }
    }
}

/// The schemas to which parameters refer, by name.
pub(crate) fn shared_schemas() -> [(&'static str, Value); 2] {
    let time = json!({
        "description": "Unix seconds, or a time in RFC 3339.",
        "anyOf": [{"type": "number"}, {"type": "string", "format": "date-time"}],
    });
    let duration = json!({
        "description": "Seconds, or a duration such as `1h30m`.",
        "anyOf": [{"type": "number"}, {"type": "string", "pattern": "^([0-9]+(y|w|d|h|m|s|ms))+$"}],
    });
    [("Time", time), ("Duration", duration)]
}
