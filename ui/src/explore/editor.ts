/**
 * CodeMirror editor for PromQL. It is mounted in a shadow root, where its styles need no exception from the
 * server's content security policy.
 *
 * This module is large, so it is loaded on demand.
 */
import {
  acceptCompletion,
  autocompletion,
  closeBrackets,
  closeBracketsKeymap,
  closeCompletion,
  type Completion,
  completionKeymap,
  currentCompletions,
  insertCompletionText,
  moveCompletionSelection,
  selectedCompletion,
} from '@codemirror/autocomplete';
import { defaultKeymap, history, historyKeymap } from '@codemirror/commands';
import { bracketMatching, HighlightStyle, syntaxHighlighting } from '@codemirror/language';
import { lintKeymap } from '@codemirror/lint';
import { EditorState, Prec } from '@codemirror/state';
import { EditorView, keymap, placeholder } from '@codemirror/view';
import { tags } from '@lezer/highlight';
import {
  newCompleteStrategy,
  PromQLExtension,
  type CompleteStrategy,
  type LintStrategy,
  type PrometheusClient,
} from '@prometheus-io/codemirror-promql';
import { labelName, selector } from '../api/promql';
import { search } from '../api/search';
import { fetchMetadata } from './metrics';
import { checkSyntax } from './syntax';

type Metadata = Record<string, { type: string; help: string }[]>;
type Matcher = { name: string; value: string; type: string | number };

const matching = (metric?: string) => ({ 'match[]': metric ? selector(metric) : undefined });

/** Completion source that searches on the server for the typed text, so it scales to any number of names. */
class CompletionClient implements PrometheusClient {
  /** The word before the cursor. */
  prefix = '';
  /** The names of the latest search, each in the form that a query needs. */
  spellings = new Map<string, string>();
  #metadata: Promise<Metadata> | undefined;

  metricNames = async () => this.#spell(await search('metric_names', this.prefix), selector);
  labelNames = async (metric?: string) =>
    this.#spell(await search('label_names', this.prefix, matching(metric)), labelName);

  labelValues(label: string, metric?: string, _matchers?: Matcher[]): Promise<string[]> {
    return search('label_values', this.prefix, { label, ...matching(metric) });
  }

  metricMetadata(): Promise<Metadata> {
    this.#metadata ??= fetchMetadata() as Promise<Metadata>;
    return this.#metadata;
  }

  #spell(names: string[], spell: (name: string) => string): string[] {
    this.spellings = new Map(names.map((name) => [name, spell(name)]));
    return names;
  }

  series = () => Promise.resolve([]);
  flags = () => Promise.resolve({});
}

/** Uses Prometheus's completion strategy, but queries the server again on every keystroke. */
function completion(): CompleteStrategy {
  const client = new CompletionClient();
  const strategy = newCompleteStrategy({ remote: client });
  return {
    async promQL(context) {
      // A closing bracket may well end the query.
      if (!context.explicit && context.matchBefore(/[)\]}]\s*$/)) return null;

      const word = context.matchBefore(/[\w:.-]+$/);
      client.prefix = word?.text ?? '';
      const result = await strategy.promQL(context);
      if (!result || result.from > context.pos) return null;

      const before = context.state.sliceDoc(0, result.from);
      const isQuoted =
        /["'`]$/.test(before) || /["'`]/.test(context.state.sliceDoc(result.from, context.pos));
      const respell = (option: Completion): Completion => {
        const spelling = option.type === 'constant' && !isQuoted && client.spellings.get(option.label);
        if (!spelling || spelling === option.label) return option;

        // The parser ends a name at its first dot, so the typed part may begin earlier.
        const typed = word && option.label.startsWith(word.text) ? word.from : result.from;
        const apply: Completion['apply'] = (view, _, from, to) =>
          view.dispatch(insertCompletionText(view.state, spelling, Math.min(typed, from), to));
        return { ...option, apply };
      };
      const to = Math.max(result.to ?? 0, context.pos);
      return { ...result, to, options: result.options.map(respell), validFor: undefined };
    },
  };
}

/** Prometheus's linter also checks types, but knows neither variables nor macros, and marks too much for a syntax error. */
function lint(ofPrometheus: LintStrategy): LintStrategy {
  return {
    promQL: () => (view) => {
      const { error, isPlain } = checkSyntax(view.state.doc.toString());
      if (error) return [{ ...error, severity: 'error', message: 'syntax error' }];
      return isPlain ? ofPrometheus.promQL()(view) : [];
    },
  };
}

/** Accepts the selected completion, or else the first one. */
function complete(view: EditorView): boolean {
  if (!selectedCompletion(view.state)) moveCompletionSelection(true)(view);
  return acceptCompletion(view);
}

/** Escape goes on to a dialog, unless there is a list to close. */
function dismiss(view: EditorView): boolean {
  const hasList = currentCompletions(view.state).length > 0;
  closeCompletion(view);
  return hasList;
}

const highlighting = HighlightStyle.define([
  { tag: [tags.keyword, tags.modifier, tags.operatorKeyword], color: 'light-dark(#8e24aa, #dd9bf2)' },
  { tag: [tags.function(tags.variableName), tags.variableName], color: 'light-dark(#1f4fa3, #8fc1ff)' },
  { tag: tags.labelName, color: 'light-dark(#00695c, #4fd1b8)' },
  { tag: tags.string, color: 'light-dark(#9a4b00, #f5a34d)' },
  { tag: tags.number, color: 'light-dark(#4a3fc4, #b0a6ff)' },
  { tag: tags.comment, color: 'light-dark(#525c70, #a9b3c6)' },
  { tag: tags.invalid, color: 'light-dark(#b3261e, #ffa8a0)' },
]);

const theme = EditorView.theme({
  '&': { fontSize: '13.5px', backgroundColor: 'transparent', color: 'var(--text)' },
  '&.cm-focused': { outline: 'none' },
  '.cm-content': { fontFamily: 'var(--mono)', padding: '8px 0', caretColor: 'var(--text)' },
  '.cm-line': { padding: '0 10px' },
  '.cm-cursor': { borderLeftColor: 'var(--text)' },
  '.cm-placeholder': { color: 'var(--quiet)' },
  '.cm-scroller': { lineHeight: '1.5' },
  '&.cm-focused .cm-matchingBracket': { backgroundColor: 'var(--accent-ground)' },
  '.cm-tooltip': {
    border: '1px solid var(--line)',
    borderRadius: '8px',
    backgroundColor: 'var(--raised)',
    boxShadow: 'var(--shadow)',
    color: 'var(--text)',
    overflow: 'hidden',
  },
  '.cm-tooltip.cm-tooltip-autocomplete > ul': {
    fontFamily: 'var(--mono)',
    maxHeight: '300px',
    maxWidth: 'min(700px, 90vw)',
  },
  '.cm-tooltip.cm-tooltip-autocomplete > ul > li': { padding: '3px 10px' },
  '.cm-tooltip.cm-tooltip-autocomplete > ul > li[aria-selected]': {
    backgroundColor: 'var(--accent-ground)',
    color: 'var(--text)',
  },
  '.cm-completionDetail': { color: 'var(--quiet)' },
  '.cm-completionInfo': { maxWidth: '340px', padding: '8px 10px' },
  '.cm-diagnostic': { padding: '6px 10px' },
});

export interface Editor {
  text: string;
  focus: () => void;
  close: () => void;
}

export function openEditor(
  host: HTMLElement,
  options: {
    text: string;
    cursor: number;
    label: string;
    onchange: (text: string) => void;
    onrun: () => void;
  },
): Editor {
  const root = host.shadowRoot ?? host.attachShadow({ mode: 'open', delegatesFocus: true });
  const run = (view: EditorView) => {
    closeCompletion(view);
    options.onrun();
    return true;
  };
  const promql = new PromQLExtension().setComplete({ completeStrategy: completion() });
  promql.setLinter(lint(promql.getLinter()));
  const view = new EditorView({
    root,
    parent: root,
    state: EditorState.create({
      doc: options.text,
      selection: { anchor: options.cursor },
      extensions: [
        theme,
        history(),
        closeBrackets(),
        bracketMatching(),
        // Enter runs the query, unless the user has moved to a completion with the arrow keys.
        autocompletion({
          icons: false,
          activateOnTypingDelay: 80,
          selectOnOpen: false,
          interactionDelay: 0,
          defaultKeymap: false,
        }),
        syntaxHighlighting(highlighting),
        promql.asExtension(),
        EditorView.lineWrapping,
        placeholder('rate(http_requests_total[5m])'),
        EditorView.contentAttributes.of({ 'aria-label': options.label }),
        keymap.of([
          { key: 'Escape', run: dismiss },
          ...completionKeymap.filter(({ key }) => key !== 'Escape'),
          ...closeBracketsKeymap,
          ...historyKeymap,
          ...lintKeymap,
        ]),
        Prec.low(
          keymap.of([
            { key: 'Enter', run },
            { key: 'Tab', run: complete },
          ]),
        ),
        Prec.highest(keymap.of([{ key: 'Mod-Enter', run }])),
        keymap.of([
          { key: 'Shift-Enter', run: (view) => (view.dispatch(view.state.replaceSelection('\n')), true) },
        ]),
        Prec.lowest(keymap.of(defaultKeymap)),
        EditorView.updateListener.of(
          (update) => update.docChanged && options.onchange(update.state.doc.toString()),
        ),
      ],
    }),
  });
  return {
    get text() {
      return view.state.doc.toString();
    },
    set text(text) {
      if (text !== view.state.doc.toString())
        view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert: text } });
    },
    focus: () => view.focus(),
    close: () => view.destroy(),
  };
}
