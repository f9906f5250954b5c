//! The grammar of MetricsQL. For PromQL, it returns the same tokens, which shows that no conversion is needed.

use std::collections::BTreeSet;

use super::fragment::{BYTES_MAX, Converted, Failure, Fragment, QueryKind, Shape};
use super::functions::Call;
use super::operators::{self, POWER_PRECEDENCE};
use crate::lexer::{has_variable, is_number, is_string, is_word, significant_chars, tokens, variable_at};

const DEPTH_MAX: usize = 48;
/// Limits the arguments of a call, and the names that `WITH` defines.
const ITEMS_MAX: usize = 64;
const GROUPINGS: [&str; 2] = ["by", "without"];
const MATCHING: [&str; 7] =
    ["on", "ignoring", "group_left", "group_right", "fill", "fill_left", "fill_right"];

/// The inputs of a conversion besides the query.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) kind: QueryKind,
    /// The variables with values such as `1h:5m`.
    pub(super) subquery_variables: &'a BTreeSet<String>,
}

impl Context<'_> {
    fn is_subquery(&self, range: &str) -> bool {
        variable_at(range).is_some_and(|variable| self.subquery_variables.contains(variable.name))
    }
}

/// Returns `None` if the query needs no conversion.
pub(super) fn translate(query: &str, context: Context<'_>) -> Result<Option<String>, Failure> {
    if query.len() > BYTES_MAX {
        return Err(Failure::Unreadable);
    }
    let tokens: Vec<&str> = tokens(query).collect();
    let read = |is_metricsql| {
        let mut parser = Parser { rest: &tokens, context, is_metricsql, depth: 0, definitions: Vec::new() };
        let fragment = parser.expression(0)?;
        parser.expect("").map(|()| fragment.text)
    };

    if significant_chars(query).eq(significant_chars(&read(false)?)) {
        return Ok(None);
    }
    read(true).map(Some)
}

struct Parser<'a> {
    rest: &'a [&'a str],
    context: Context<'a>,
    /// Whether the query is known not to be PromQL, so that syntax which both have gets MetricsQL's meaning.
    is_metricsql: bool,
    depth: usize,
    /// The names that the enclosing `WITH` expressions define.
    definitions: Vec<(&'a str, Fragment)>,
}

impl<'a> Parser<'a> {
    /// The next token, which is empty at the end.
    fn peek(&self) -> &'a str {
        self.rest.first().copied().unwrap_or_default()
    }

    fn advance(&mut self) -> &'a str {
        self.rest.split_off_first().copied().unwrap_or_default()
    }

    fn accept(&mut self, expected: &[&str]) -> Option<&'a str> {
        expected.iter().any(|token| self.peek().eq_ignore_ascii_case(token)).then(|| self.advance())
    }

    fn expect(&mut self, token: &str) -> Result<(), Failure> {
        self.accept(&[token]).map(drop).ok_or(Failure::Unreadable)
    }

    /// Consumes the tokens up to a closing bracket, and returns those before it.
    fn until(&mut self, close: &str) -> Result<&'a [&'a str], Failure> {
        let end = self.rest.iter().position(|token| *token == close).ok_or(Failure::Unreadable)?;
        let inner = &self.rest[..end];
        self.rest = &self.rest[end + 1..];
        Ok(inner)
    }

    /// Copies clauses such as ` on (job) group_left`.
    fn clauses(&mut self, keywords: &[&str]) -> Result<String, Failure> {
        let mut text = String::new();
        while let Some(keyword) = self.accept(keywords) {
            text += &format!(" {keyword}");
            if self.accept(&["("]).is_some() {
                let labels = self.until(")")?;
                if labels.iter().any(|label| self.definition(label).is_some()) {
                    return Err(Failure::Unsupported("a WITH template in a list of labels".into()));
                }
                text += &format!(" ({})", labels.concat());
            }
        }
        Ok(text)
    }

    fn expression(&mut self, precedence_min: u8) -> Converted {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Failure::Unreadable);
        }

        let mut left = self.operand()?;
        while let Some(precedence) =
            operators::precedence(self.peek()).filter(|found| *found >= precedence_min)
        {
            let operator = self.advance();
            let mut modifiers = self.accept(&["bool"]).map(|word| format!(" {word}")).unwrap_or_default();
            let matching = self.clauses(&MATCHING)?;
            modifiers += &matching;

            let right = self.expression(POWER_PRECEDENCE.min(precedence + 1))?;
            if self.is_metricsql && matching.is_empty() {
                modifiers += operators::implicit_matching(&left, operator, &right);
            }
            // The converted operand must not be taken for the labels of `group_left`.
            if modifiers.to_ascii_lowercase().contains("group_")
                && !modifiers.ends_with(')')
                && right.text.starts_with('(')
            {
                modifiers += " ()";
            }
            left = operators::binary(&left, operator, &modifiers, &right, self.context.kind)?;
        }

        self.depth -= 1;
        Ok(left)
    }

    fn operand(&mut self) -> Converted {
        if let Some(sign) = self.accept(&["+", "-"]) {
            let inner = self.expression(POWER_PRECEDENCE)?;
            let shape = if matches!(inner.shape, Shape::Selector(_) | Shape::Matrix) {
                Shape::Vector
            } else {
                inner.shape
            };
            return Fragment::new(shape, format!("{sign}{}", inner.instant()));
        }

        let mut operand = self.primary()?;
        loop {
            if self.accept(&["["]).is_some() {
                operand = self.range(&operand)?;
            } else if let Some(modifier) = self.accept(&["offset", "@"]) {
                if !matches!(operand.shape, Shape::Selector(_) | Shape::Matrix | Shape::Unknown) {
                    return Err(Failure::Unsupported(format!("{modifier} after anything but a selector")));
                }
                let sign = self.accept(&["+", "-"]).unwrap_or_default();
                let time = self.primary()?.text;
                operand = Fragment::new(operand.shape, format!("{} {modifier} {sign}{time}", operand.text))?;
            } else if let Some(keyword) = self.accept(&["keep_metric_names"]) {
                return Err(Failure::Unsupported(keyword.into()));
            } else {
                return Ok(operand);
            }
        }
    }

    fn range(&mut self, operand: &Fragment) -> Converted {
        let written = self.until("]")?.concat();
        let range = Vec::from_iter(written.split(':').map(operators::duration)).join(":");

        let is_complete = range.contains(':') || self.context.is_subquery(&range) || !operand.lacks_range();
        let text =
            if is_complete { format!("{}[{range}]", operand.vector()) } else { operand.matrix(&range)? };
        Fragment::new(Shape::Matrix, text)
    }

    fn primary(&mut self) -> Converted {
        if self.peek() == "{" {
            return self.selector("");
        }
        let token = self.advance();
        let is_call =
            self.peek() == "(" || GROUPINGS.iter().any(|word| self.peek().eq_ignore_ascii_case(word));

        match token.to_ascii_lowercase().as_str() {
            "(" => self.parentheses(),
            _ if is_string(token) => Fragment::new(Shape::String, token.into()),
            _ if !is_word(token) => Err(Failure::Unreadable),
            "with" if is_call => self.with(),
            _ if is_call => self.call(token),
            "inf" | "nan" => Fragment::new(Shape::Scalar, token.into()),
            _ if is_number(token) => {
                Fragment::new(Shape::Scalar, operators::literal(token).unwrap_or_else(|| token.into()))
            }
            _ if has_variable(token) && self.peek() != "{" => Fragment::new(Shape::Unknown, token.into()),
            _ => match self.definition(token) {
                Some(defined) => Fragment::new(defined.shape, defined.text.clone()),
                None => self.selector(token),
            },
        }
    }

    fn selector(&mut self, name: &str) -> Converted {
        if self.accept(&["{"]).is_none() {
            return Fragment::new(Shape::Selector(name.len()), name.into());
        }

        let mut matchers = String::new();
        for (index, matcher) in self.until("}")?.split(|token| *token == ",").enumerate() {
            if matcher.iter().skip(1).any(|token| token.eq_ignore_ascii_case("or")) {
                return Err(Failure::Unsupported("or in a selector".into()));
            }
            if index > 0 {
                matchers += ", ";
            }
            matchers +=
                &self.matcher(matcher).filter(|_| matchers.len() < BYTES_MAX).ok_or(Failure::Unreadable)?;
        }
        let text = format!("{name}{{{matchers}}}");
        Fragment::new(Shape::Selector(text.len()), text)
    }

    /// A name that `WITH` defines can stand for several matchers, or for a value.
    fn matcher(&self, tokens: &[&str]) -> Option<String> {
        match (tokens, tokens.last().and_then(|last| self.definition(last))) {
            ([_], Some(filter)) => Some(filter.text.strip_circumfix('{', '}')?.to_owned()),
            ([name, operator, _], Some(value)) => Some(format!("{name}{operator}{}", value.text)),
            _ => Some(tokens.concat()),
        }
    }

    /// Reads a list up to its closing parenthesis.
    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Result<T, Failure>) -> Result<Vec<T>, Failure> {
        let mut items = Vec::new();
        while self.peek() != ")" && items.len() < ITEMS_MAX {
            items.push(item(self)?);
            if self.accept(&[","]).is_none() {
                break;
            }
        }
        self.expect(")")?;
        Ok(items)
    }

    fn parentheses(&mut self) -> Converted {
        let args = self.list(|parser| parser.expression(0))?;
        match &args[..] {
            [inner] => {
                let shape = match inner.shape {
                    Shape::Selector(end) => Shape::Selector(end + 1),
                    other => other,
                };
                Fragment::new(shape, format!("({})", inner.text))
            }
            _ => Call { name: "union", args, ..Call::default() }.convert(self.context.kind),
        }
    }

    fn call(&mut self, name: &str) -> Converted {
        let leading = self.clauses(&GROUPINGS)?;
        self.expect("(")?;
        let args = self.list(|parser| parser.expression(0))?;
        let trailing = self.clauses(&GROUPINGS)?;
        let call = Call { name, args, leading, trailing }.convert(self.context.kind)?;

        if self.accept(&["limit"]).is_none() {
            return Ok(call);
        }
        // The limit counts groups, and these aggregations return several series for each.
        if ["topk", "bottomk", "limit", "count_values"]
            .iter()
            .any(|start| name.to_ascii_lowercase().starts_with(start))
        {
            return Err(Failure::Unsupported(format!("limit after {name}")));
        }
        match self.advance() {
            "0" => Ok(call),
            limit => Fragment::new(call.shape, format!("limitk({limit}, {})", call.text)),
        }
    }

    fn with(&mut self) -> Converted {
        let outer = self.definitions.len();
        self.expect("(")?;
        self.list(Self::define)?;

        let body = self.expression(0)?;
        self.definitions.truncate(outer);
        as_operand(body)
    }

    fn define(&mut self) -> Result<(), Failure> {
        let name = self.advance();
        if self.peek() == "(" || self.definitions.len() == ITEMS_MAX {
            return Err(Failure::Unsupported(format!("the WITH template {name}")));
        }
        self.expect("=")?;

        let value = as_operand(self.expression(0)?)?;
        self.definitions.push((name, value));
        Ok(())
    }

    fn definition(&self, name: &str) -> Option<&Fragment> {
        self.definitions.iter().rev().find(|(defined, _)| *defined == name).map(|(_, value)| value)
    }
}

/// Adds parentheses to a fragment that may have operators.
fn as_operand(fragment: Fragment) -> Converted {
    match fragment.shape {
        Shape::Selector(_) | Shape::String | Shape::Matrix => Ok(fragment),
        shape => Fragment::new(shape, format!("({})", fragment.text)),
    }
}
