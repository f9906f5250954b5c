//! The label buffer of the decoders. It collects tags in any order, from several sources, and under names
//! that may collide.

use std::collections::HashSet;

use saturn_model::{METRIC_NAME, append_label_pair};

use super::settings::{IngestSettings, NameEscaping};

/// Maximum number of labels of a series. No tenant's limit can be higher.
const TAGS_MAX: usize = 1000;
/// Maximum total size of a series' labels.
const TEXT_BYTES_MAX: usize = 1 << 24;
/// Initial capacity of a tag's buffer, which most tags fit.
const TAG_BYTES: usize = 96;

/// The precedence of a tag. Among tags with the same name, only those of the first rank are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// Set by the protocol itself, such as the metric name.
    Fixed,
    /// Sent by the client for this point.
    Own,
    /// Sent by the client for many points.
    Inherited,
}

#[derive(Debug)]
struct Tag {
    rank: Rank,
    /// The name as it was sent, the name of the label, and the value.
    text: String,
    name_at: usize,
    value_at: usize,
}

impl Tag {
    fn key(&self) -> &str {
        &self.text[..self.name_at]
    }

    fn name(&self) -> &str {
        &self.text[self.name_at..self.value_at]
    }

    fn value(&self) -> &str {
        &self.text[self.value_at..]
    }
}

/// A buffer of tags that is reused for each series. The next series mostly has the same keys in the same
/// order, and then they are neither escaped nor sorted again.
#[derive(Debug, Default)]
pub(super) struct Tags {
    /// The tags. Those from index `len` on are left over from earlier series.
    tags: Vec<Tag>,
    len: usize,
    bytes: usize,
    /// The indexes of the tags, sorted by name. Empty when a name has changed or occurs twice.
    order: Vec<usize>,
}

impl Tags {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + 2 * self.len
    }

    pub(super) fn is_full(&self) -> bool {
        self.len > TAGS_MAX || self.bytes > TEXT_BYTES_MAX
    }

    /// Keeps only the first `len` tags.
    pub(super) fn truncate(&mut self, len: usize) {
        let len = len.min(self.len);
        self.bytes -= self.tags[len..self.len].iter().map(|tag| tag.text.len()).sum::<usize>();
        self.len = len;
    }

    /// Adds a tag whose name `write_name` makes of its key. One key must always give the same name.
    pub(super) fn push_with(
        &mut self,
        rank: Rank,
        (key, value): (&str, &str),
        write_name: impl FnOnce(&mut String),
    ) {
        if key.is_empty() || self.is_full() {
            return;
        }
        if self.tags.get(self.len).is_none_or(|tag| tag.key() != key) {
            self.rename_next(key, write_name);
        }
        self.fill_next(rank, value);
    }

    /// Adds a label as it is.
    pub(super) fn push(&mut self, rank: Rank, name: &str, value: &str) {
        if name.is_empty() || self.is_full() {
            return;
        }
        if self.tags.get(self.len).is_none_or(|tag| tag.name_at > 0 || tag.name() != name) {
            self.rename_next("", |text| text.push_str(name));
        }
        self.fill_next(rank, value);
    }

    fn rename_next(&mut self, key: &str, write_name: impl FnOnce(&mut String)) {
        let mut text = String::with_capacity(TAG_BYTES) + key;
        write_name(&mut text);
        self.tags.truncate(self.len);
        self.tags.push(Tag { rank: Rank::Own, name_at: key.len(), value_at: text.len(), text });
        self.order.clear();
    }

    #[inline]
    fn fill_next(&mut self, rank: Rank, value: &str) {
        let tag = &mut self.tags[self.len];
        tag.rank = rank;
        tag.text.truncate(tag.value_at);
        tag.text.push_str(value);
        self.bytes += tag.text.len();
        self.len += 1;
    }

    /// Adds a tag of a protocol that allows any character in names.
    pub(super) fn push_tag(&mut self, settings: &IngestSettings, key: &str, value: &str) {
        self.push_with(Rank::Own, (key, value), |text| escape(settings, key, '_', text));
    }

    /// Adds a tag as Datadog writes it: `name:value`, or a name alone.
    pub(super) fn push_datadog_tag(&mut self, settings: &IngestSettings, tag: &str) {
        let absent = if settings.has_victoriametrics_names { "no_label_value" } else { "true" };
        let (key, value) = tag.split_once(':').unwrap_or((tag, absent));
        self.push_tag(settings, key, value);
    }

    /// Escapes and adds a metric name, and returns the escaped name. Relabel rules also see the original.
    pub(super) fn push_name(&mut self, settings: &IngestSettings, original: &str) -> String {
        let mut name = String::with_capacity(original.len());
        escape(settings, original, ':', &mut name);
        self.push(Rank::Fixed, METRIC_NAME, &name);
        if !settings.metric_relabel_configs.is_empty() {
            self.push(Rank::Fixed, "__original_name__", original);
        }
        name
    }

    /// Appends the canonical encoding of the labels. Different values of one name are joined with `;`.
    pub(super) fn encode(&mut self, encoded: &mut String) {
        let (tags, order) = (&self.tags[..self.len], &mut self.order);
        let mut append = |name, value: &str| {
            if !value.is_empty() {
                append_label_pair(encoded, name, value);
            }
        };
        if order.len() == tags.len() {
            return order.iter().for_each(|at| append(tags[*at].name(), tags[*at].value()));
        }
        *order = (0..tags.len()).collect();
        order.sort_unstable_by_key(|at| {
            let tag = &tags[*at];
            (tag.name(), tag.rank, tag.key(), tag.value())
        });
        let mut has_collision = false;
        for same in order.chunk_by(|a, b| tags[*a].name() == tags[*b].name()) {
            let first = &tags[same[0]];
            if same.len() == 1 {
                append(first.name(), first.value());
                continue;
            }
            has_collision = true;
            let mut seen = HashSet::from([""]);
            let equals = same.iter().map(|at| &tags[*at]).filter(|tag| tag.rank == first.rank);
            let values: Vec<_> = equals.map(Tag::value).filter(|value| seen.insert(value)).collect();
            append(first.name(), &values.join(";"));
        }
        if has_collision {
            order.clear();
        }
    }
}

/// Each character but letters, digits and `allowed` becomes `_`.
fn escape(settings: &IngestSettings, name: &str, allowed: char, text: &mut String) {
    if settings.names == NameEscaping::Utf8 {
        return text.push_str(name);
    }
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        text.push('_');
    }
    text.extend(
        name.chars().map(|next| if next.is_ascii_alphanumeric() || next == allowed { next } else { '_' }),
    );
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn reuse_does_not_affect_later_series(all in vec(vec((any::<bool>(), "a[._]?", "[xy]?"), 0..4), 1..30)) {
            let (settings, mut used) = (IngestSettings::default(), Tags::default());
            for series in all {
                let [again, anew] = [&mut used, &mut Tags::default()].map(|tags| {
                    tags.truncate(0);
                    for (is_fixed, key, value) in &series {
                        if *is_fixed { tags.push(Rank::Fixed, key, value) } else { tags.push_tag(&settings, key, value) }
                    }
                    let mut encoded = String::new();
                    tags.encode(&mut encoded);
                    (encoded, tags.bytes())
                });
                prop_assert_eq!(again, anew);
            }
        }
    }
}
