//! Adds the routes, receivers, time intervals and inhibit rules of Kubernetes objects to an Alertmanager configuration, and
//! finds them in it again.
//!
//! The route of an object has the label [`SOURCE_LABEL`], and the names of its other parts begin with that label's value and
//! a slash. So the configuration is the only state, and both its owner and the controller can change their own parts.

use std::collections::BTreeMap;

use saturn_formats::yaml::documents::{self, get, items, text_at};
use saturn_formats::yaml::tree::{Node, Value};
use saturn_formats::yaml::{self, YamlError};

/// Its value is `NAMESPACE/NAME`.
pub(crate) const SOURCE_LABEL: &str = "alertmanager_config";
/// Begins the name of an object's inhibit rule, which may exist without a route.
pub(crate) const INHIBIT_PREFIX: &str = "AlertmanagerConfig ";
const ROUTES: &str = "routes";
const INHIBIT_RULES: &str = "inhibit_rules";
const LISTS: [&str; 4] = [ROUTES, "receivers", "time_intervals", INHIBIT_RULES];

/// The items that one object adds to each of the [`LISTS`].
#[derive(Clone, Default)]
pub(crate) struct Fragment([Vec<Node>; LISTS.len()]);

impl Fragment {
    /// Reads a map of those lists.
    pub(crate) fn parse(text: &str) -> Result<Self, YamlError> {
        let root = yaml::read_document(text)?;
        Ok(Self(LISTS.map(|key| get(&root, key).map(items).unwrap_or_default().to_vec())))
    }
}

/// A configuration in its parts.
#[derive(Clone)]
pub(crate) struct Composed {
    /// The configuration without the fragments.
    pub(crate) base: Node,
    /// The fragments by `NAMESPACE/NAME`.
    pub(crate) fragments: BTreeMap<String, Fragment>,
}

impl Composed {
    pub(crate) fn split(text: &str) -> Result<Self, YamlError> {
        // Alertmanager ignores all documents but the first.
        let first = documents::split(text).next().map(|document| document.text).unwrap_or_default();
        let mut base = yaml::read_document(&first)?;
        let mut fragments = BTreeMap::<String, Fragment>::new();
        for (index, key) in LISTS.into_iter().enumerate() {
            change_list(&mut base, key, |list| {
                list.retain(|item| {
                    let Some(source) = source_of(key, item, &fragments) else { return true };
                    fragments.entry(source).or_default().0[index].push(item.clone());
                    false
                });
            });
        }
        Ok(Self { base, fragments })
    }

    /// The text of the whole configuration. The routes of the fragments come first, as with the Prometheus Operator.
    pub(crate) fn join(&self) -> String {
        let mut root = self.base.clone();
        for (index, key) in LISTS.into_iter().enumerate() {
            let added = self.fragments.values().flat_map(|fragment| fragment.0[index].iter().cloned());
            change_list(&mut root, key, |list| {
                let at = if key == ROUTES { 0 } else { list.len() };
                list.splice(at..at, added);
            });
        }
        documents::format(&root, |_| false)
    }
}

/// The object to which an item of a list belongs. `known` has those with a route.
fn source_of(list: &str, item: &Node, known: &BTreeMap<String, Fragment>) -> Option<String> {
    let name = text_at(item, &["name"]);
    let source = match list {
        ROUTES => Some(text_at(item, &["labels", SOURCE_LABEL])).filter(|source| source.contains('/'))?,
        INHIBIT_RULES => name.strip_prefix(INHIBIT_PREFIX)?.rsplit_once('/')?.0,
        _ => Some(&name[..name.match_indices('/').nth(1)?.0]).filter(|source| known.contains_key(*source))?,
    };
    Some(source.to_owned())
}

/// Changes one of the [`LISTS`]. Afterwards, its key exists only if it has items.
fn change_list(root: &mut Node, key: &str, change: impl FnOnce(&mut Vec<Node>)) {
    let node = |value| Node { id: 0, at: Default::default(), value };
    let Value::Map(sections) = &mut root.value else { return };
    let entries = if key == ROUTES {
        let route = sections.iter_mut().find(|(name, _)| name.text() == "route");
        let Some((_, Node { value: Value::Map(entries), .. })) = route else { return };
        entries
    } else {
        sections
    };

    let position = entries.iter().position(|(name, _)| name.text() == key);
    let mut list = position.map(|at| items(&entries.remove(at).1).to_vec()).unwrap_or_default();
    change(&mut list);
    if !list.is_empty() {
        let name = node(Value::Scalar { text: key.to_owned(), plain: true });
        entries.insert(position.unwrap_or(entries.len()), (name, node(Value::List(list))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fragments_leave_the_base_as_it_was() -> anyhow::Result<()> {
        let base =
            "{route: {receiver: a/b/c, routes: [{continue: true}]}, receivers: [{name: a/b/c}]}\n---\n";
        let routed = "{routes: [{receiver: shop/x/r/s, labels: {alertmanager_config: shop/x}}], \
                      receivers: [{name: shop/x/r/s}], time_intervals: [{name: shop/x/t}]}";
        let mut composed = Composed::split(base)?;
        let plain = composed.join();
        composed.fragments.insert("shop/x".into(), Fragment::parse(routed)?);
        composed.fragments.insert(
            "shop/y".into(),
            Fragment::parse("inhibit_rules: [{name: AlertmanagerConfig shop/y/0}]")?,
        );

        let text = composed.join();
        assert!(text.find("shop/x/r/s") < text.find("continue"), "{text}");
        let again = Composed::split(&text)?;
        assert_eq!(Vec::from_iter(again.fragments.keys()), ["shop/x", "shop/y"]);
        assert_eq!(again.join(), text);
        assert_eq!(Composed { fragments: BTreeMap::new(), ..again }.join(), plain);
        Ok(())
    }
}
