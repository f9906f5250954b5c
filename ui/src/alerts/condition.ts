/** Splits a query at its comparison, and builds the condition of an alerting rule. */
import type { SyntaxNode } from '@lezer/common';
import { parser } from '@prometheus-io/lezer-promql';

export const OPERATORS = ['>', '>=', '<', '<=', '==', '!='];
const NUMBER = /^[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?$/i;

export interface Condition {
  operand: string;
  operator: string;
  threshold: string;
}

/** The baselines of `anomaly_score`, by mode. */
export const BASELINES = {
  weekly: 'Same time in past weeks',
  'weekly-agile': 'Past weeks, at the current level',
  recent: 'Last day',
};

export interface Anomaly {
  mode: keyof typeof BASELINES;
  deviations: string;
}

/** Returns the outermost expression. Variables such as `$__rate_interval` are read as numbers of their length. */
function rootOf(query: string): SyntaxNode | null {
  const text = query.replace(/\$__\w+|\$\{__\w+\}/g, (name) => '1'.repeat(name.length));
  return parser.parse(text).topNode.getChild('Expr');
}

/** Returns the outermost operator with its operands. */
function operationOf(query: string): { left: string; operator: string; right: string } | undefined {
  const root = rootOf(query);
  const [left, right] = root?.name === 'BinaryExpr' ? root.getChildren('Expr') : [];
  if (!left || !right) return undefined;
  return {
    left: query.slice(left.from, left.to),
    operator: query.slice(left.to, right.from).trim(),
    right: query.slice(right.from, right.to),
  };
}

/** Takes the threshold from a query whose whole result is compared with a number. */
export function splitCondition(query: string): Condition {
  const operation = operationOf(query);
  if (operation && OPERATORS.includes(operation.operator) && NUMBER.test(operation.right))
    return { operand: operation.left, operator: operation.operator, threshold: operation.right };
  return { operand: query.trim(), operator: '>', threshold: '' };
}

/** A comment at the end of an operand would swallow what follows on its line. */
function withoutFinalComment(operand: string): string {
  const root = rootOf(operand);
  const expression = root ? operand.slice(0, root.to) : operand;
  if (operand.slice(expression.length).replace(/#.*/g, '').trim()) throw new Error('The query is invalid.');
  return expression;
}

/** Returns the expression that is true while the operand is anomalous. Throws if `deviations` is not positive. */
export function anomalyCondition(operand: string, { mode, deviations }: Anomaly): string {
  const number = deviations.trim();
  if (!NUMBER.test(number) || Number(number) <= 0)
    throw new Error(`Invalid tolerance "${deviations}". Use a positive number such as 4.`);

  return `anomaly_score(${withoutFinalComment(operand)}, "${mode}", ${number}) > 1`;
}

/** Returns the expression that compares the whole operand. Throws if the threshold is not a number. */
export function joinCondition({ operand, operator, threshold }: Condition): string {
  const number = threshold.trim();
  if (!NUMBER.test(number))
    throw new Error(`The threshold ${threshold} is not a number. Write it as 1500, 0.05 or 1e9.`);

  const expression = withoutFinalComment(operand);
  const plain = `${expression} ${operator} ${number}`;
  return operationOf(plain)?.right === number ? plain : `(${expression}) ${operator} ${number}`;
}
