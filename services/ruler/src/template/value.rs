//! The dynamic values of templates. They carry their Go types, because errors name the types and comparisons
//! depend on them.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::limits::VALUE_DEPTH_MAX;
use super::time::Time;

/// A value during template expansion. Cloning is cheap.
#[derive(Clone, Debug)]
pub(super) enum Value {
    /// No value, such as a field of a missing entry. It prints as `<no value>`.
    Missing,
    /// A nil entry or argument.
    Nil,
    Bool(bool),
    Integer(IntegerKind, i64),
    Float(f64),
    Text(TextKind, Rc<str>),
    Time(Time),
    List(Rc<List>),
    Map(Rc<Map>),
    Struct(Rc<Struct>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IntegerKind {
    Int,
    Int64,
    Byte,
    /// Nanoseconds.
    Duration,
    Month,
    Weekday,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TextKind {
    Plain,
    /// Safe as HTML.
    Html,
    /// Safe as a URL.
    Url,
}

#[derive(Debug)]
pub(super) struct List {
    pub(super) kind: ListKind,
    pub(super) items: Vec<Value>,
    depth: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListKind {
    /// A plain list of strings.
    Texts,
    /// Label names or values: a list of strings with a `Join` method.
    Strings,
    /// A list of arbitrary values.
    Values,
    /// A notification's alerts.
    Alerts,
    /// A filtered list of alerts.
    FilteredAlerts,
    /// Sorted label pairs.
    Pairs,
    /// The result of a query.
    Samples,
}

#[derive(Debug)]
pub(super) struct Map {
    pub(super) kind: MapKind,
    pub(super) entries: BTreeMap<Rc<str>, Value>,
    depth: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MapKind {
    /// Labels in rules.
    Texts,
    /// Labels in notifications.
    Labels,
    /// A map of arbitrary values.
    Values,
}

#[derive(Debug)]
pub(super) struct Struct {
    pub(super) kind: StructKind,
    pub(super) fields: Vec<(&'static str, Value)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StructKind {
    Rule,
    Data,
    Alert,
    Pair,
    Sample,
}

/// The basic kinds of values. Values of the same kind can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BasicKind {
    Bool,
    Integer,
    Byte,
    Float,
    Text,
}

impl Value {
    pub(super) fn int(value: i64) -> Self {
        Self::Integer(IntegerKind::Int, value)
    }

    /// Converts a length or index to an `int` value.
    pub(super) fn count(value: usize) -> Self {
        Self::int(i64::try_from(value).unwrap_or(i64::MAX))
    }

    pub(super) fn text(text: impl Into<Rc<str>>) -> Self {
        Self::Text(TextKind::Plain, text.into())
    }

    pub(super) fn structure(kind: StructKind, fields: Vec<(&'static str, Value)>) -> Self {
        Self::Struct(Rc::new(Struct { kind, fields }))
    }

    /// Creates a list. Fails if it is nested too deeply.
    pub(super) fn list(kind: ListKind, items: Vec<Value>) -> Result<Self, String> {
        let depth = container_depth(items.iter())?;
        Ok(Self::List(Rc::new(List { kind, items, depth })))
    }

    /// Creates a list of strings.
    pub(super) fn texts(kind: ListKind, texts: impl IntoIterator<Item = impl Into<Rc<str>>>) -> Self {
        Self::flat_list(kind, texts.into_iter().map(Self::text).collect())
    }

    /// Creates a list without a depth check, for items that come from the caller's data.
    pub(super) fn flat_list(kind: ListKind, items: Vec<Value>) -> Self {
        Self::List(Rc::new(List { kind, items, depth: 1 }))
    }

    /// Creates a map. Fails if it is nested too deeply.
    pub(super) fn map(kind: MapKind, entries: BTreeMap<Rc<str>, Value>) -> Result<Self, String> {
        let depth = container_depth(entries.values())?;
        Ok(Self::Map(Rc::new(Map { kind, entries, depth })))
    }

    /// Creates a map of labels or annotations.
    pub(super) fn labels<'a>(kind: MapKind, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let entries = pairs.into_iter().map(|(name, value)| (name.into(), Self::text(value))).collect();
        Self::Map(Rc::new(Map { kind, entries, depth: 1 }))
    }

    fn depth(&self) -> usize {
        match self {
            Self::List(list) => list.depth,
            Self::Map(map) => map.depth,
            _ => 0,
        }
    }

    /// Whether `if` treats the value as true, which means that it is not the zero value of its type.
    pub(super) fn is_truthy(&self) -> bool {
        match self {
            Self::Missing | Self::Nil => false,
            Self::Bool(value) => *value,
            Self::Integer(_, value) => *value != 0,
            Self::Float(value) => *value != 0.0,
            Self::Text(_, text) => !text.is_empty(),
            Self::List(list) => !list.items.is_empty(),
            Self::Map(map) => !map.entries.is_empty(),
            Self::Time(_) | Self::Struct(_) => true,
        }
    }

    pub(super) fn basic(&self) -> Option<BasicKind> {
        match self {
            Self::Bool(_) => Some(BasicKind::Bool),
            Self::Integer(IntegerKind::Byte, _) => Some(BasicKind::Byte),
            Self::Integer(..) => Some(BasicKind::Integer),
            Self::Float(_) => Some(BasicKind::Float),
            Self::Text(..) => Some(BasicKind::Text),
            _ => None,
        }
    }

    /// The name of the type in Go.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Missing => "<nil>",
            Self::Nil => "interface {}",
            Self::Bool(_) => "bool",
            Self::Float(_) => "float64",
            Self::Time(_) => "time.Time",
            Self::Integer(kind, _) => match kind {
                IntegerKind::Int => "int",
                IntegerKind::Int64 => "int64",
                IntegerKind::Byte => "uint8",
                IntegerKind::Duration => "time.Duration",
                IntegerKind::Month => "time.Month",
                IntegerKind::Weekday => "time.Weekday",
            },
            Self::Text(kind, _) => match kind {
                TextKind::Plain => "string",
                TextKind::Html => "template.HTML",
                TextKind::Url => "template.URL",
            },
            Self::List(list) => match list.kind {
                ListKind::Texts => "[]string",
                ListKind::Strings => "template.Strings",
                ListKind::Values => "[]interface {}",
                ListKind::Alerts => "template.Alerts",
                ListKind::FilteredAlerts => "[]template.Alert",
                ListKind::Pairs => "template.Pairs",
                ListKind::Samples => "template.queryResult",
            },
            Self::Map(map) => match map.kind {
                MapKind::Texts => "map[string]string",
                MapKind::Labels => "template.KV",
                MapKind::Values => "map[string]interface {}",
            },
            Self::Struct(structure) => match structure.kind {
                StructKind::Rule => {
                    "struct { Labels map[string]string; ExternalLabels map[string]string; \
                     ExternalURL string; Value interface {} }"
                }
                StructKind::Data => "*template.Data",
                StructKind::Alert => "template.Alert",
                StructKind::Pair => "template.Pair",
                StructKind::Sample => "*template.sample",
            },
        }
    }
}

impl Map {
    /// Returns an entry, or the zero value of the map's element type.
    pub(super) fn get(&self, name: &str) -> Value {
        let zero = || if self.kind == MapKind::Values { Value::Nil } else { Value::text("") };
        self.entries.get(name).cloned().unwrap_or_else(zero)
    }
}

impl Struct {
    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        self.fields.iter().find(|(field, _)| *field == name).map(|(_, value)| value)
    }
}

/// Computes the depth of a container of `values`. The limit prevents stack overflows when printing or
/// dropping it.
fn container_depth<'a>(values: impl Iterator<Item = &'a Value>) -> Result<usize, String> {
    let depth = 1 + values.map(Value::depth).max().unwrap_or(0);
    if depth > VALUE_DEPTH_MAX {
        return Err(format!("lists and maps nest more than {VALUE_DEPTH_MAX} deep"));
    }
    Ok(depth)
}
