<!-- One query, or several overlaid ones, with their result and actions. -->
<script lang="ts">
  import BellPlus from '@lucide/svelte/icons/bell-plus';
  import Copy from '@lucide/svelte/icons/copy';
  import LayoutDashboard from '@lucide/svelte/icons/layout-dashboard';
  import { untrack } from 'svelte';
  import CreateAlertDialog from '../alerts/CreateAlertDialog.svelte';
  import { fetchAnnotations } from '../api/annotations';
  import { describeError } from '../api/client';
  import { fetchExemplars } from '../api/exemplars';
  import { stepFor } from '../api/query';
  import type { Exemplar } from '../charts/exemplars';
  import type { Annotation } from '../charts/overlays';
  import { inferUnit } from '../charts/units';
  import Loading from '../components/Loading.svelte';
  import Menu from '../components/Menu.svelte';
  import Notice from '../components/Notice.svelte';
  import { linkWith, route, updateQuery } from '../router.svelte';
  import { hasScope } from '../session.svelte';
  import { formatDuration, parseDuration, tick, time, type TimeRange } from '../time.svelte';
  import { formatQuery } from './format';
  import MetricFinder from './MetricFinder.svelte';
  import QueryRow from './QueryRow.svelte';
  import QueryTree from './QueryTree.svelte';
  import { asCsv, gridOf, type Outcome, type Query, run } from './result';
  import ResultView from './ResultView.svelte';
  import { addToHistory, asCurl, copy, download } from './share';
  import Statistics from './Statistics.svelte';

  interface Props {
    /** The suffixes of the queries' URL parameters, such as `2` for `q2`. The first also has the view's options. */
    suffixes: string[];
    onremove?: (suffix: string) => void;
  }
  let { suffixes, onremove }: Props = $props();

  const VIEWS = { graph: 'Graph', heatmap: 'Heatmap', table: 'Table', tree: 'Explain', cost: 'Query stats' };
  const OVERLAY_VIEWS = { graph: 'Graph', table: 'Table' };

  const option = (name: string) => route.query.get(name + suffixes[0]) ?? '';
  const setOption = (name: string, value?: string) => updateQuery({ [name + suffixes[0]]: value });

  const isOverlay = $derived(suffixes.length > 1);
  const views = $derived(isOverlay ? OVERLAY_VIEWS : VIEWS);
  const view = $derived(Object.hasOwn(views, option('view')) ? option('view') : 'graph');
  const step = $derived(option('step'));
  const isStacked = $derived(option('stacked') === '1');
  const rows = $derived(
    suffixes.map((suffix, index) => ({
      suffix,
      label: isOverlay ? String.fromCharCode(65 + index) : '',
      text: (route.query.get(`q${suffix}`) ?? '').trim(),
    })),
  );
  const queries = $derived(rows.filter(({ text }) => text));
  const expr = $derived(queries[0]?.text ?? '');
  const hasResult = $derived(view !== 'cost' && view !== 'tree');
  const stepSeconds = $derived(parseDuration(step) ?? Number(step));
  const isStepInvalid = $derived(view !== 'table' && step !== '' && !(stepSeconds > 0));
  /** Identifies what is asked. A result stays visible only while the time range changes. */
  const question = $derived(JSON.stringify([queries, view === 'table']));

  let width = $state(0);
  const hasWidth = $derived(width > 0);
  let isCreatingAlert = $state(false);
  let isAddingPanel = $state(false);
  let isBusy = $state(false);
  let formatError = $state('');
  let answer = $state.raw<{
    question: string;
    outcomes: Outcome[];
    annotations: Annotation[];
    seconds: number;
  }>();
  let exemplars = $state.raw<Exemplar[]>([]);

  const result = $derived(answer?.question === question && !isStepInvalid ? answer : undefined);
  const outcomes = $derived(result?.outcomes ?? []);
  const series = $derived(outcomes.flatMap(({ series }) => series));
  const grid = $derived(gridOf(outcomes));
  const isComplete = $derived(hasResult && !isBusy && result && outcomes.every(({ response }) => response));
  const hasHistograms = $derived(!isOverlay && series.some(({ histograms }) => histograms));
  const shownView = $derived(view === 'graph' && hasHistograms ? 'heatmap' : view);

  $effect(() => {
    const range = time.range;
    isBusy = queries.length > 0 && hasResult && hasWidth && !isStepInvalid;
    if (!untrack(() => isBusy)) return;

    const controller = new AbortController();
    const points = Math.min(1000, untrack(() => width) / 2);
    const chosenStep = view === 'table' ? undefined : stepSeconds || stepFor(range, points);
    void load(queries, range, chosenStep, controller.signal);
    return () => controller.abort();
  });

  async function load(asked: Query[], range: TimeRange, step: number | undefined, signal: AbortSignal) {
    const startedAt = performance.now();
    const [outcomes, annotations] = await Promise.all([
      Promise.all(asked.map((query) => run(query, range, step, signal))),
      step ? fetchAnnotations(range, signal) : [],
    ]);
    if (signal.aborted) return;

    if (answer?.question !== question) exemplars = [];
    answer = { question, outcomes, annotations, seconds: (performance.now() - startedAt) / 1000 };
    isBusy = false;

    const succeeded = outcomes.filter(({ response }) => response);
    for (const { text } of succeeded) addToHistory(text);
    // Exemplars are drawn against the axis of the first query.
    const loaded = step && succeeded[0] ? await fetchExemplars(succeeded[0].text, range, signal) : [];
    if (!signal.aborted) exemplars = loaded;
  }

  function setQuery(suffix: string, text: string): void {
    formatError = '';
    // The query of a page's link becomes the user's own once it is changed.
    const isChanged = text !== route.query.get(`q${suffix}`)?.trim();
    updateQuery({ [`q${suffix}`]: text || ' ', ...(isChanged && { inspect: undefined }) }, true);
    tick();
  }

  async function format(): Promise<void> {
    try {
      for (const { suffix, text } of queries) {
        const formatted = await formatQuery(text);
        // The user may have moved on meanwhile.
        if (route.query.get(`q${suffix}`)?.trim() === text) setQuery(suffix, formatted);
      }
    } catch (error) {
      formatError = describeError(error);
    }
  }

  function copyFixedLink(): void {
    const [from, to] = [time.range.start, time.range.end].map((seconds) =>
      new Date(seconds * 1000).toISOString(),
    );
    copy(new URL(linkWith({ from, to, refresh: undefined }), location.href).href);
  }

  function copyAsCurl(): void {
    const commands = outcomes.flatMap(({ response }) => (response ? asCurl(response, time.range.end) : []));
    copy(commands.join('\n'));
  }

  /** The current view as a dashboard panel. */
  const panel = $derived({
    type: shownView === 'heatmap' || shownView === 'table' ? shownView : 'timeseries',
    targets: queries.map(({ label, text }) => ({
      refId: label || 'A',
      expr: text,
      interval: step || undefined,
      ...(shownView === 'table' && { instant: true, format: 'table' }),
    })),
    fieldConfig: {
      defaults: {
        unit: inferUnit(expr),
        ...(isStacked ? { custom: { stacking: { mode: 'normal' }, fillOpacity: 35 } } : {}),
      },
      overrides: queries
        .filter(({ text }) => inferUnit(text) !== inferUnit(expr))
        .map(({ label, text }) => ({
          matcher: { id: 'byFrameRefID', options: label },
          properties: [
            { id: 'unit', value: inferUnit(text) || 'short' },
            { id: 'custom.axisPlacement', value: 'right' },
          ],
        })),
    },
  });
</script>

<section
  class="card panel stack"
  bind:clientWidth={width}
  aria-label="Query panel{suffixes[0] && ` ${suffixes[0]}`}"
>
  {#each rows as { suffix, label, text } (suffix)}
    <QueryRow
      {label}
      {text}
      onrun={(text) => setQuery(suffix, text)}
      onremove={onremove && (() => onremove(suffix))}
    />
  {/each}

  {#if !expr}
    <MetricFinder onselect={(text) => setQuery(suffixes[0]!, text)} />
  {:else}
    <div class="row spread">
      <div class="row tabs" role="group" aria-label="View">
        {#each Object.entries(views) as [name, title] (name)}
          <button
            class="small"
            aria-pressed={shownView === name}
            onclick={() => setOption('view', name === 'graph' ? undefined : name)}
          >
            {title}
          </button>
        {/each}
        {#if shownView === 'graph'}
          <button
            class="small"
            aria-pressed={isStacked}
            onclick={() => setOption('stacked', isStacked ? undefined : '1')}
          >
            Stacked
          </button>
        {/if}
        {#if shownView === 'graph' || shownView === 'heatmap'}
          <label class="row step">
            Step <input
              value={step}
              placeholder={grid && !step ? formatDuration(grid.step) : 'auto'}
              onchange={(event) => setOption('step', event.currentTarget.value.trim())}
            />
          </label>
        {/if}
      </div>
      <div class="row">
        <span class="quiet" role="status">
          {#if isBusy}<Loading />{:else if isComplete}{series.length} series in {result?.seconds.toFixed(2)} s{/if}
        </span>
        <button class="small" onclick={format}>Format</button>
        {#if hasScope('rules')}
          {#if !isOverlay}
            <button class="small" onclick={() => (isCreatingAlert = true)}>
              <BellPlus size={14} /> Create alert rule
            </button>
          {/if}
          <button class="small" onclick={() => (isAddingPanel = true)}>
            <LayoutDashboard size={14} /> Add to dashboard
          </button>
        {/if}
        <Menu label="Share" side="right" kind="small">
          {#snippet button()}<Copy size={14} /> Share{/snippet}
          {#snippet children(close)}
            <button class="item" onclick={() => (copy(location.href), close())}>Copy link</button>
            <button class="item" onclick={() => (copyFixedLink(), close())}>
              Copy link with absolute time
            </button>
            <button class="item" disabled={!isComplete} onclick={() => (copyAsCurl(), close())}>
              Copy as curl
            </button>
            <button
              class="item"
              disabled={!isComplete}
              onclick={() => (download('query.csv', asCsv(outcomes)), close())}
            >
              Download as CSV
            </button>
          {/snippet}
        </Menu>
      </div>
    </div>
    {#if formatError}<Notice kind="bad">{formatError}</Notice>{/if}
    {#if view === 'cost'}
      <Statistics query={expr} />
    {:else if view === 'tree'}
      <QueryTree query={expr} />
    {:else if isStepInvalid}
      <Notice kind="bad">Invalid step "{step}". Use a duration such as 30s or 5m.</Notice>
    {:else if result}
      <ResultView
        {outcomes}
        view={shownView}
        {isStacked}
        annotations={result.annotations}
        {exemplars}
        onquery={(text) => setQuery(suffixes[0]!, text)}
      />
    {/if}
  {/if}
</section>
{#if isCreatingAlert}<CreateAlertDialog query={expr} onclose={() => (isCreatingAlert = false)} />{/if}
{#if isAddingPanel}
  {#await import('../dashboards/AddPanelDialog.svelte') then { default: AddPanelDialog }}<AddPanelDialog
      {panel}
      onclose={() => (isAddingPanel = false)}
    />{/await}
{/if}

<style>
  .panel {
    padding: 12px;
  }
  .step {
    margin-left: 8px;
    font-size: 12.5px;
  }

  .step input {
    width: 64px;
    min-height: 26px;
    padding-block: 0;
  }

  .tabs {
    gap: 4px;
  }
</style>
