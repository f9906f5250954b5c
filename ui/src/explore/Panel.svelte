<!-- One query with its result, shown as a graph, a heatmap, a table or statistics. -->
<script lang="ts">
  import BellPlus from '@lucide/svelte/icons/bell-plus';
  import Copy from '@lucide/svelte/icons/copy';
  import History from '@lucide/svelte/icons/history';
  import LayoutDashboard from '@lucide/svelte/icons/layout-dashboard';
  import Play from '@lucide/svelte/icons/play';
  import Trash2 from '@lucide/svelte/icons/trash-2';
  import CreateAlertDialog from '../alerts/CreateAlertDialog.svelte';
  import { get, describeError } from '../api/client';
  import { fetchAnnotations } from '../api/annotations';
  import { fetchExemplars } from '../api/exemplars';
  import { type Matrix, queryInstant, queryRange, stepFor } from '../api/query';
  import type { Exemplar } from '../charts/exemplars';
  import Graph from '../charts/Graph.svelte';
  import Heatmap from '../charts/Heatmap.svelte';
  import type { Annotation } from '../charts/overlays';
  import {
    heatmapFromBuckets,
    heatmapFromHistograms,
    shortNames,
    toColumns,
    type Series,
  } from '../charts/series';
  import { inferUnit } from '../charts/units';
  import Loading from '../components/Loading.svelte';
  import Menu from '../components/Menu.svelte';
  import Notice from '../components/Notice.svelte';
  import { hasScope } from '../session.svelte';
  import { formatDuration, parseDuration, time, zoom } from '../time.svelte';
  import MetricFinder from './MetricFinder.svelte';
  import QueryField from './QueryField.svelte';
  import QueryTree from './QueryTree.svelte';
  import ResultTable from './ResultTable.svelte';
  import Statistics from './Statistics.svelte';
  import Suggestions from './Suggestions.svelte';
  import { asCurl, asCsv, copy, download, addToHistory, queryHistory } from './share';

  interface Props {
    query: string;
    view: string;
    /** The step that the user has entered. If empty, it follows from the time range. */
    step: string;
    onstep: (step: string) => void;
    onquery: (text: string) => void;
    onview: (view: string) => void;
    onremove?: () => void;
  }
  let { query, view, step, onstep, onquery, onview, onremove }: Props = $props();

  const VIEWS = [
    ['graph', 'Graph'],
    ['heatmap', 'Heatmap'],
    ['table', 'Table'],
    ['tree', 'Explain'],
    ['cost', 'Query stats'],
  ];
  /** More lines make a graph slow and unreadable. */
  const LINES_MAX = 500;

  const expr = $derived(query.trim());
  const hasResult = $derived(view !== 'cost' && view !== 'tree');
  const stepSeconds = $derived(parseDuration(step) ?? Number(step));
  let field: QueryField;
  let width = $state(0);
  let isStacked = $state(false);
  let isCreatingAlert = $state(false);
  let isAddingPanel = $state(false);
  let isBusy = $state(false);
  let seconds = $state(0);
  let errorMessage = $state('');
  let matrix = $state.raw<Matrix>();
  let vector = $state.raw<Series[]>();
  let warnings = $state.raw<string[]>([]);
  let annotations = $state.raw<Annotation[]>([]);
  let exemplars = $state.raw<Exemplar[]>([]);

  $effect(() => {
    const range = time.range;
    if (!expr || !hasResult || width === 0) return;
    const controller = new AbortController();
    void runQuery(range, controller.signal);
    return () => controller.abort();
  });

  async function runQuery(range: { start: number; end: number }, signal: AbortSignal): Promise<void> {
    isBusy = true;
    const startedAt = performance.now();
    try {
      if (view === 'table') {
        const response = await queryInstant(expr, range, signal);
        const { resultType, result } = response.data;
        vector =
          resultType === 'vector' || resultType === 'matrix'
            ? result
            : [{ metric: {}, value: result as unknown as [number, string] }];
        warnings = response.warnings;
      } else {
        if (step && !(stepSeconds > 0))
          throw new Error(`Invalid step "${step}". Use a duration such as 30s or 5m.`);
        const [response, loadedAnnotations] = await Promise.all([
          queryRange(expr, range, stepSeconds || stepFor(range, Math.min(1000, width / 2)), signal),
          fetchAnnotations(range, signal),
        ]);
        [matrix, annotations, warnings] = [response, loadedAnnotations, response.warnings];
        void fetchExemplars(expr, range, signal).then((loaded) => signal.aborted || (exemplars = loaded));
      }
      seconds = (performance.now() - startedAt) / 1000;
      errorMessage = '';
      addToHistory(expr);
    } catch (error) {
      if (signal.aborted) return;
      errorMessage = describeError(error);
    } finally {
      if (!signal.aborted) isBusy = false;
    }
  }

  const series = $derived(matrix?.data.result ?? []);
  const columns = $derived.by(() => {
    if (!matrix) return { times: [], columns: [] };
    const shown = series.slice(0, LINES_MAX);
    return toColumns(
      shown,
      matrix.start,
      matrix.end,
      matrix.step,
      shortNames(
        shown.map(({ metric }) => metric),
        expr,
      ),
    );
  });
  const hasHistograms = $derived(series.some(({ histograms }) => histograms));
  const hasBuckets = $derived(series.length > 1 && series.every(({ metric }) => 'le' in metric));
  const heatmap = $derived(
    matrix && (hasHistograms || hasBuckets)
      ? hasHistograms
        ? heatmapFromHistograms(series, matrix.start, matrix.end, matrix.step)
        : heatmapFromBuckets(columns)
      : undefined,
  );
  const shownView = $derived(view === 'graph' && hasHistograms ? 'heatmap' : view);
  const graphOptions = $derived({
    unit: inferUnit(expr),
    annotations,
    isIncomplete: matrix?.isIncomplete,
    columns: isStacked ? columns.columns.map(() => ({ stack: 'all', fill: 0.35 })) : undefined,
  });

  /** The current view as a dashboard panel. */
  const panel = $derived({
    type: shownView === 'heatmap' || shownView === 'table' ? shownView : 'timeseries',
    targets: [
      {
        refId: 'A',
        expr,
        interval: step || undefined,
        ...(shownView === 'table' && { instant: true, format: 'table' }),
      },
    ],
    fieldConfig: {
      defaults: {
        unit: inferUnit(expr),
        ...(isStacked ? { custom: { stacking: { mode: 'normal' }, fillOpacity: 35 } } : {}),
      },
    },
  });

  async function format(): Promise<void> {
    try {
      onquery((await get<string>('api/v1/format_query', { query: expr })).data);
    } catch (error) {
      errorMessage = describeError(error);
    }
  }
</script>

<section class="card panel stack" bind:clientWidth={width} aria-label="Query panel">
  <div class="row query">
    <QueryField bind:this={field} text={expr} onrun={onquery} />
    <button class="primary" onclick={() => field.run()}><Play size={15} /> Run</button>
    <Menu label="Query history" side="right" kind="icon">
      {#snippet button()}<History size={16} />{/snippet}
      {#snippet children(close)}
        <div class="history">
          {#each queryHistory() as pastQuery (pastQuery)}
            <button class="item mono" onclick={() => (onquery(pastQuery), close())}>{pastQuery}</button>
          {:else}<p class="quiet">No queries yet.</p>{/each}
        </div>
      {/snippet}
    </Menu>
    {#if onremove}<button class="icon" aria-label="Remove query" onclick={onremove}>
        <Trash2 size={16} />
      </button>{/if}
  </div>

  {#if !expr}
    <MetricFinder onselect={onquery} />
  {:else}
    <div class="row spread">
      <div class="row tabs" role="group" aria-label="View">
        {#each VIEWS as [name, title] (name)}
          <button class="small" aria-pressed={shownView === name} onclick={() => onview(name!)}>
            {title}
          </button>
        {/each}
        {#if shownView === 'graph'}<button
            class="small"
            aria-pressed={isStacked}
            onclick={() => (isStacked = !isStacked)}
          >
            Stacked
          </button>{/if}
        {#if shownView === 'graph' || shownView === 'heatmap'}
          <label class="row step">
            Step <input
              value={step}
              placeholder={matrix && !step ? formatDuration(matrix.step) : 'auto'}
              onchange={(event) => onstep(event.currentTarget.value.trim())}
            />
          </label>
        {/if}
      </div>
      <div class="row">
        <span class="quiet" role="status">
          {#if isBusy && hasResult}<Loading />{:else if hasResult && !errorMessage}{view === 'table'
              ? (vector?.length ?? 0)
              : series.length} series in {seconds.toFixed(2)} s{/if}
        </span>
        <button class="small" onclick={format}>Format</button>
        {#if hasScope('rules')}<button class="small" onclick={() => (isCreatingAlert = true)}>
            <BellPlus size={14} /> Create alert rule
          </button>
          <button class="small" onclick={() => (isAddingPanel = true)}>
            <LayoutDashboard size={14} /> Add to dashboard
          </button>{/if}
        <Menu label="Share" side="right" kind="small">
          {#snippet button()}<Copy size={14} /> Share{/snippet}
          {#snippet children(close)}
            <button class="item" onclick={() => (copy(location.href), close())}>Copy link</button>
            <button class="item" onclick={() => (copy(asCurl(expr, time.range)), close())}>
              Copy as curl
            </button>
            <button
              class="item"
              disabled={!matrix}
              onclick={() => (download('query.csv', asCsv(columns)), close())}
            >
              Download as CSV
            </button>
          {/snippet}
        </Menu>
      </div>
    </div>
    {#if errorMessage && hasResult}<Notice kind="bad">{errorMessage}</Notice>{/if}
    {#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
    {#if view === 'cost'}
      <Statistics query={expr} />
    {:else if view === 'tree'}
      <QueryTree query={expr} />
    {:else if !errorMessage && !isBusy && (view === 'table' ? vector?.length === 0 : matrix && !series.length)}
      <Suggestions query={expr} onselect={onquery} />
    {:else if shownView === 'table'}
      {#if vector}<ResultTable series={vector} />{/if}
    {:else if shownView === 'heatmap'}
      {#if heatmap}
        <Heatmap
          {heatmap}
          height={340}
          unit={inferUnit(expr) || (expr.includes('_seconds') ? 's' : '')}
          onzoom={zoom}
        />
      {:else if matrix}
        <Notice>
          A heatmap requires histogram buckets, for example <code>
            sum by (le) (rate(http_request_duration_seconds_bucket[5m]))
          </code>.
        </Notice>
      {/if}
    {:else if matrix && series.length}
      {#if series.length > LINES_MAX}<Notice>
          The graph shows the first {LINES_MAX} of {series.length} series. Use <code>topk(10, …)</code> to select
          the largest.
        </Notice>{/if}
      <Graph data={columns} options={graphOptions} {exemplars} height={300} onzoom={zoom} />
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
  .query {
    flex-wrap: nowrap;
    align-items: flex-start;
  }
  .query button {
    min-height: 38px;
  }
  .query :global(.menu button) {
    min-height: 38px;
  }
  .history {
    width: min(560px, 80vw);
    max-height: 50vh;
    overflow: auto;
  }
  .history .item {
    white-space: normal;
    overflow-wrap: anywhere;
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
