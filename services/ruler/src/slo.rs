//! Service level objectives (SLOs): their definitions, and the rules that are generated from them.
//!
//! [`read_slos`] converts the formats of Sloth, OpenSLO and Pyrra to [`Slo`], which has the form of Sloth's.
//! [`Slo::stored_group`] generates one rule group, whose first line is a comment with the definition. So an SLO is
//! stored, limited, versioned, archived and replicated like any other group.

mod calendar;
mod definition;
mod expansion;
mod intervals;
mod measurement;
mod openslo;
mod pyrra;
mod query;
mod rules;

use std::collections::BTreeMap;

use saturn_formats::yaml::documents::{get, split, text_at};
use saturn_formats::yaml::tree::Node;
use saturn_formats::yaml::{self, YamlError};
use saturn_model::work;

pub use self::calendar::Calendar;
pub use self::definition::Slo;
use self::definition::SlothFile;
pub use self::measurement::{Measurement, SLI_LABEL};
use crate::rules::parse_group;

/// The namespace of the generated rule groups.
pub const SLO_NAMESPACE: &str = "saturn:slos";
/// The start of the first line of a generated group.
const DEFINITION_PREFIX: &str = "# SLO: ";

/// A YAML document, and the name of its file for errors.
#[derive(Clone, Copy)]
pub struct SloDocument<'a> {
    /// The name of the file. May be empty.
    pub origin: &'a str,
    /// The document.
    pub root: &'a Node,
}

impl SloDocument<'_> {
    fn describe(self, error: &YamlError) -> String {
        if self.origin.is_empty() { error.to_string() } else { format!("{}: {error}", self.origin) }
    }

    fn error(self, node: &Node, key: &str, message: impl Into<String>) -> String {
        self.describe(&YamlError {
            line: Some(node.at.line as u64),
            key: key.to_owned(),
            message: message.into(),
        })
    }
}

/// Whether a document belongs to Sloth or OpenSLO.
pub fn is_slo_document(root: &Node) -> bool {
    let version = text_at(root, &["apiVersion"]);
    (version.is_empty() && get(root, "slos").is_some() && get(root, "service").is_some())
        || text_at(root, &["version"]).starts_with("prometheus/")
        || version.starts_with("openslo")
        || version.starts_with("sloth.slok.dev/")
}

/// Whether a document is an SLO of Pyrra.
pub fn is_pyrra_document(root: &Node) -> bool {
    text_at(root, &["apiVersion"]).starts_with(pyrra::API_GROUP) && text_at(root, &["kind"]) == pyrra::KIND
}

/// Reads the SLOs of documents, which may refer to each other. Returns each with the origin of its document.
///
/// # Errors
///
/// One message for each invalid document, or only that of an exceeded work budget.
pub fn read_slos<'a>(documents: &[SloDocument<'a>]) -> Result<Vec<(&'a str, Slo)>, Vec<String>> {
    let mut all = Vec::new();
    let mut errors = Vec::new();
    let mut lines = BTreeMap::new();
    // Many errors can quote the same referenced document. The charge also ends the work once the budget is exceeded.
    let mut report = |error: String| -> Result<(), Vec<String>> {
        work::charge_bytes(2 * error.len()).map_err(|exceeded| vec![exceeded.to_string()])?;
        errors.push(error);
        Ok(())
    };

    for document in documents {
        let version = text_at(document.root, &["apiVersion"]);
        let read = if version.starts_with("openslo") {
            openslo::read(*document, documents)
        } else if version.starts_with(pyrra::API_GROUP) {
            pyrra::read(*document).map(|slo| vec![(document.root, slo)])
        } else {
            read_sloth(*document)
        };
        let slos = match read {
            Ok(slos) => slos,
            Err(error) => {
                report(error)?;
                continue;
            }
        };

        for (node, slo) in slos {
            let problem = match lines.insert(slo.id(), (document.origin, node.at.line)) {
                Some((origin, line)) => {
                    let file =
                        if origin == document.origin { String::new() } else { format!(" of {origin}") };
                    Some(format!("it is already defined in line {line}{file}"))
                }
                None => slo.check().and_then(|()| slo.check_group()).err(),
            };
            match problem {
                Some(problem) => {
                    report(document.error(node, "", format!("SLO {}: {problem}", slo.id())))?;
                }
                None => all.push((document.origin, slo)),
            }
        }
    }
    if errors.is_empty() { Ok(all) } else { Err(errors) }
}

/// Like [`read_slos`], for the documents of one text.
///
/// # Errors
///
/// If it is invalid or has no SLO.
pub fn parse_slos(text: &str) -> Result<Vec<Slo>, String> {
    let roots: Result<Vec<Node>, _> = split(text).map(|document| document.read()).collect();
    let roots = roots.map_err(|error| error.to_string())?;
    let documents: Vec<_> =
        roots.iter().filter(|root| !root.is_null()).map(|root| SloDocument { origin: "", root }).collect();
    let slos = read_slos(&documents).map_err(|errors| errors.join("\n"))?;
    if slos.is_empty() {
        return Err(
            "no SLO found: expected a file for Sloth, an OpenSLO object of kind SLO, or an object of Pyrra"
                .into(),
        );
    }
    Ok(slos.into_iter().map(|(_, slo)| slo).collect())
}

fn read_sloth(document: SloDocument<'_>) -> Result<Vec<(&Node, Slo)>, String> {
    let root = document.root;
    let spec = match [text_at(root, &["version"]), text_at(root, &["apiVersion"]), text_at(root, &["kind"])] {
        ["prometheus/v1", "", _] => root,
        [_, "sloth.slok.dev/v1", "PrometheusServiceLevel"] => {
            get(root, "spec").ok_or_else(|| document.error(root, "", "missing required key \"spec\""))?
        }
        [_, "sloth.slok.dev/v1", kind] => {
            return Err(document.error(root, "kind", format!("Sloth's {kind:.80} is not supported")));
        }
        _ => {
            let expected = "expected `version: prometheus/v1`, or the apiVersion sloth.slok.dev/v1, openslo.com/v1, \
                            openslo/v1, openslo/v1alpha or pyrra.dev/v1alpha1";
            return Err(document.error(root, "", format!("unsupported format: {expected}")));
        }
    };
    let file: SlothFile = yaml::from_node(spec).map_err(|error| document.describe(&error))?;
    let nodes = get(spec, "slos").map(yaml::documents::items).unwrap_or_default();

    // Each SLO gets a copy of the file's labels.
    let copied_bytes = expansion::map_bytes(&file.labels).saturating_mul(nodes.len());
    work::charge_bytes(copied_bytes).map_err(|error| error.to_string())?;
    Ok(nodes.iter().zip(file.into_slos()).collect())
}

impl Slo {
    /// Checks that the generated rule group is valid, and fits into the work budget.
    fn check_group(&self) -> Result<(), String> {
        let text = work::temporarily(|| expansion::charge_group(self).map(|()| self.stored_group()))?;
        parse_group(&text).map(drop).map_err(|mut errors| errors.swap_remove(0).text)
    }

    /// The definition in Sloth's format.
    pub fn to_yaml(&self) -> String {
        crate::rules::to_yaml(&SlothFile::of(self))
    }

    /// The text of the generated rule group, with the definition.
    pub fn stored_group(&self) -> String {
        let definition = serde_json::to_string(&SlothFile::of(self)).expect("plain data can be written");
        format!("{DEFINITION_PREFIX}{definition}\n{}", self.rule_group().to_yaml())
    }

    /// Reverses [`Slo::stored_group`]. Returns `None` for any other group.
    pub fn of_stored_group(text: &str) -> Option<Self> {
        let definition = text.strip_prefix(DEFINITION_PREFIX)?.lines().next()?;
        serde_json::from_str::<SlothFile>(definition).ok()?.into_slos().next()
    }
}
