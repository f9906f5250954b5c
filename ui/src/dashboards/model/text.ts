/** Parses the JSON that users type. */
import { asObject, type PanelJson } from './grafana';

/** Parses JSON in which no-break spaces, as copied from web pages, may separate the tokens. */
export function parseJson(text: string): unknown {
  const stringOrSpace = /("(?:[^"\\\n]+|\\.)*"?)|[\u00a0\u2007\u202f\ufeff]/g;
  return JSON.parse(text.replace(stringOrSpace, (_, string?: string) => string ?? ' '));
}

export function parsePanel(text: string): PanelJson {
  const panel: PanelJson = asObject(parseJson(text));
  const isText = (value: unknown) => typeof (value ?? '') === 'string';
  const targets = panel.targets ?? [];

  if (!isText(panel.title)) throw new Error('"title" must be a string.');
  if (!Array.isArray(targets) || !targets.every((target) => target && isText(target.expr)))
    throw new Error('"targets" must be a list of objects whose "expr" is a string.');
  return panel;
}
