/** Reads the structure of PromQL queries. The parser is large, so this module is loaded on demand. */

import type { SyntaxNode } from '@lezer/common';
import { parser } from '@prometheus-io/lezer-promql';
import { isPlainMetricName, quote } from '../api/promql';

/** A subexpression. */
export interface Expression {
  text: string;
  /** What it does, in a sentence. */
  description: string;
  /** Whether it returns series with one value each, which can be counted. */
  isCountable: boolean;
  children: Expression[];
}

/** Built-in variables such as `$__rate_interval` become numbers of the same length, which keeps all positions. */
const parse = (query: string) =>
  parser.parse(query.replace(/\$__\w+|\$\{__\w+\}/g, (name) => '1'.repeat(name.length)));

/** What the grammar does not know: variables, and Saturn's macros. Strings and comments are matched to be skipped. */
const EXTENSION =
  /("(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|`[^`]*`|#.*)|(\$\w+|\$\{[^}]*\}|\[\[\w+(?::\w+)?\]\])|\b(?:anomaly_score|outlier_score|expected)(?=\s*\()/g;

/** Finds the first syntax error. `isPlain` means that the query has neither variables nor macros. */
export function checkSyntax(query: string): { error?: { from: number; to: number }; isPlain: boolean } {
  const variables: { from: number; to: number }[] = [];
  const masked = query.replace(EXTENSION, (text, skipped: unknown, variable: unknown, from: number) => {
    if (skipped) return text;
    if (!variable) return 'round'.padEnd(text.length);
    const isNumber = /^\$\{?__/.test(text) || /(\[[^\]]*|offset\s+|@\s*)$/.test(query.slice(0, from));
    if (!isNumber) variables.push({ from, to: from + text.length });
    return (isNumber ? '1' : 'v').repeat(text.length);
  });

  const cursor = parser.parse(masked).cursor();
  while (!cursor.type.isError && cursor.next());
  const isPlain = masked === query;
  // A variable may stand for an operator, or for anything else.
  const isNearVariable = variables.some(({ from, to }) => from <= cursor.to + 1 && cursor.from <= to + 1);
  if (!cursor.type.isError || isNearVariable || !query.trim()) return { isPlain };

  // The node of something that is missing is empty, so the next character is marked, or else the last one.
  const next = query.slice(cursor.from).search(/\S/);
  const from = next < 0 ? query.trimEnd().length - 1 : cursor.from + next;
  return { error: { from, to: Math.max(cursor.to, from + 1) }, isPlain };
}

function selectorsOf(query: string): SyntaxNode[] {
  const selectors: SyntaxNode[] = [];
  parse(query).iterate({
    enter: ({ name, node }) => void (name === 'VectorSelector' && selectors.push(node)),
  });
  return selectors;
}

/** Returns the distinct selectors whose window depends on `$__rate_interval`. */
export function rateSelectors(query: string): string[] {
  const hasVariable = (node: SyntaxNode | null): boolean => {
    if (!node) return false;
    const window = /^(Matrix|Subquery)/.test(node.name) ? query.slice(node.firstChild?.to, node.to) : '';
    return window.includes('__rate_interval') || hasVariable(node.parent);
  };
  const selectors = selectorsOf(query).filter(hasVariable);
  return [...new Set(selectors.map(({ from, to }) => query.slice(from, to)))];
}

const nameOf = (selector: SyntaxNode) =>
  selector.getChild('Identifier') ?? selector.getChild('LabelMatchers')?.getChild('QuotedLabelName');

/** Returns the metric names with their positions. */
export function metricNames(query: string): { name: string; from: number }[] {
  const names = selectorsOf(query).flatMap((selector) => nameOf(selector) ?? []);
  return names.map(({ name, from, to }) => ({
    name: name === 'Identifier' ? query.slice(from, to) : query.slice(from + 1, to - 1),
    from,
  }));
}

/** Replaces the metric name at a position that `metricNames` has returned. */
export function renameMetric(query: string, position: number, name: string): string {
  const selector = selectorsOf(query).find((selector) => nameOf(selector)?.from === position);
  const old = selector && nameOf(selector);
  if (!old) return query;

  const replace = (to: number, text: string) => query.slice(0, old.from) + text + query.slice(to);
  if (old.name !== 'Identifier') return replace(old.to, quote(name));
  if (isPlainMetricName(name)) return replace(old.to, name);

  const matchers = selector.getChild('LabelMatchers');
  if (!matchers?.firstChild) return replace(selector.to, `{${quote(name)}}`);
  return replace(matchers.from + 1, `{${quote(name)}, `);
}

/** Adds label matchers to every selector. */
export function addMatchers(query: string, matchers: string): string {
  return selectorsOf(query).reduceRight((text, selector) => {
    const existing = selector.getChild('LabelMatchers');
    const [at, added] = existing
      ? [existing.from + 1, existing.firstChild ? `${matchers}, ` : matchers]
      : [selector.to, `{${matchers}}`];
    return text.slice(0, at) + added + text.slice(at);
  }, query);
}

const OPERATORS: Record<string, string> = {
  and: 'Keeps the series on the left that have a match on the right',
  or: 'Returns the series on the left, and those on the right that have no match on the left',
  unless: 'Keeps the series on the left that have no match on the right',
};

function describe(node: SyntaxNode, textOf: (node: SyntaxNode | null) => string): string {
  switch (node.name) {
    case 'VectorSelector':
      return 'Selects the latest sample of each matching series.';
    case 'MatrixSelector':
      return `Selects the samples of the last ${/\[([^[]*)\]$/.exec(textOf(node))?.[1]}.`;
    case 'SubqueryExpr':
      return 'Evaluates the inner query at each step of a time range.';
    case 'OffsetExpr':
    case 'StepInvariantExpr':
      return 'Evaluates the inner query at another time.';
    case 'AggregateExpr': {
      const grouping = textOf(node.getChild('AggregateModifier'));
      return `Aggregates with ${textOf(node.firstChild)}, ${grouping ? `in groups ${grouping}` : 'over all series'}.`;
    }
    case 'FunctionCall':
      return `Applies the function ${textOf(node.firstChild)}.`;
    case 'BinaryExpr': {
      const operator = textOf(node.firstChild?.nextSibling ?? null).toLowerCase();
      const isFilter = /^([<>]=?|[=!]=)$/.test(operator) && !node.getChild('BoolModifier');
      const action =
        OPERATORS[operator] ??
        (isFilter ? `Keeps the series for which ${operator} holds` : `Applies ${operator} to both sides`);
      const matching = textOf(node.getChild('MatchingModifierClause'));
      return `${action}. Series are matched ${matching || 'by all their labels'}.`;
    }
    case 'UnaryExpr':
      return 'Applies a sign.';
    default:
      return 'A constant.';
  }
}

/** Returns the tree of subexpressions. */
export function explain(query: string): Expression | undefined {
  const textOf = (node: SyntaxNode | null) => (node ? query.slice(node.from, node.to) : '');
  const operandsOf = (node: SyntaxNode) => (node.getChild('FunctionCallBody') ?? node).getChildren('Expr');
  const isRange = (node: SyntaxNode): boolean =>
    /^(Matrix|Subquery)/.test(node.name) ||
    (/^(Offset|StepInvariant)/.test(node.name) && isRange(node.firstChild!));
  const build = (node: SyntaxNode): Expression => {
    const operands = operandsOf(node);
    if (node.name === 'ParenExpr' && operands[0]) return build(operands[0]);
    const isCountable = !isRange(node) && !node.name.endsWith('Literal');
    return {
      text: textOf(node),
      description: describe(node, textOf),
      isCountable,
      children: operands.map(build),
    };
  };
  const [root] = operandsOf(parse(query).topNode);
  return root && build(root);
}
