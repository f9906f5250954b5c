<!-- A question with its answer: as a graph, a heatmap or a table. -->
<script lang="ts">
  import BellPlus from '@lucide/svelte/icons/bell-plus';
  import Copy from '@lucide/svelte/icons/copy';
  import History from '@lucide/svelte/icons/history';
  import Play from '@lucide/svelte/icons/play';
  import Trash2 from '@lucide/svelte/icons/trash-2';
  import AlertMaker from '../alerts/CreateAlertDialog.svelte';
  import { get, reason } from '../api/client';
  import { marksWithin } from '../api/annotations';
  import { type Matrix, queryInstant, queryRange, stepFor } from '../api/query';
  import Graph from '../charts/Graph.svelte';
  import Heatmap from '../charts/Heatmap.svelte';
  import type { Mark } from '../charts/options';
  import { heatOfBuckets, heatOfHistograms, shortNames, toColumns, type Series } from '../charts/series';
  import { unitOf } from '../charts/units';
  import Menu from '../components/Menu.svelte';
  import Notice from '../components/Notice.svelte';
  import { may } from '../session.svelte';
  import { time, zoom } from '../time.svelte';
  import MetricFinder from './MetricFinder.svelte';
  import QueryField from './QueryField.svelte';
  import ResultTable from './ResultTable.svelte';
  import Statistics from './Statistics.svelte';
  import { asCurl, asTable, copy, download, remember, remembered } from './share';

  interface Props {
    query: string;
    view: string;
    onquery: (text: string) => void;
    onview: (view: string) => void;
    onremove?: () => void;
  }
  let { query, view, onquery, onview, onremove }: Props = $props();

  const VIEWS = [
    ['graph', 'Graph'],
    ['heatmap', 'Heatmap'],
    ['table', 'Table'],
    ['cost', 'What it read'],
  ];
  /** More lines than this make a graph slow, and nobody can tell them apart. */
  const LINES_MAX = 500;

  const asked = $derived(query.trim());
  let field: QueryField;
  let width = $state(0);
  let isStacked = $state(false);
  let isMakingAlert = $state(false);
  let isBusy = $state(false);
  let seconds = $state(0);
  let mistake = $state('');
  let matrix = $state.raw<Matrix>();
  let vector = $state.raw<Series[]>();
  let warnings = $state.raw<string[]>([]);
  let marks = $state.raw<Mark[]>([]);

  $effect(() => {
    const range = time.range;
    if (!asked || view === 'cost' || width === 0) return;
    const stop = new AbortController();
    void ask(range, stop.signal);
    return () => stop.abort();
  });

  async function ask(range: { start: number; end: number }, signal: AbortSignal): Promise<void> {
    isBusy = true;
    const began = performance.now();
    try {
      if (view === 'table') {
        const answer = await queryInstant(asked, range, signal);
        const { resultType, result } = answer.data;
        vector =
          resultType === 'vector' || resultType === 'matrix'
            ? result
            : [{ metric: {}, value: result as unknown as [number, string] }];
        warnings = answer.warnings;
      } else {
        const step = stepFor(range, Math.min(1000, width / 2));
        const [answer, found] = await Promise.all([
          queryRange(asked, range, step, signal),
          marksWithin(range, signal),
        ]);
        [matrix, marks, warnings] = [answer, found, answer.warnings];
      }
      seconds = (performance.now() - began) / 1000;
      mistake = '';
      remember(asked);
    } catch (error) {
      if (signal.aborted) return;
      mistake = reason(error);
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
        asked,
      ),
    );
  });
  const hasHistograms = $derived(series.some(({ histograms }) => histograms));
  const hasBuckets = $derived(series.length > 1 && series.every(({ metric }) => 'le' in metric));
  const heat = $derived(
    matrix && (hasHistograms || hasBuckets)
      ? hasHistograms
        ? heatOfHistograms(series, matrix.start, matrix.end, matrix.step)
        : heatOfBuckets(columns)
      : undefined,
  );
  const shownView = $derived(view === 'graph' && hasHistograms ? 'heatmap' : view);
  const look = $derived({
    unit: unitOf(asked),
    marks,
    isIncomplete: matrix?.isIncomplete,
    columns: isStacked ? columns.columns.map(() => ({ stack: 'all', fill: 0.35 })) : undefined,
  });

  async function format(): Promise<void> {
    try {
      onquery((await get<string>('api/v1/format_query', { query: asked })).data);
    } catch (error) {
      mistake = reason(error);
    }
  }
</script>

<section class="card panel stack" bind:clientWidth={width} aria-label="Question">
  <div class="row ask">
    <QueryField bind:this={field} text={asked} onrun={onquery} />
    <button class="primary" onclick={() => field.run()}><Play size={15} /> Run</button>
    <Menu label="Earlier questions" side="right" kind="icon">
      {#snippet button()}<History size={16} />{/snippet}
      {#snippet children(close)}
        <div class="history">
          {#each remembered() as earlier (earlier)}
            <button class="item mono" onclick={() => (onquery(earlier), close())}>{earlier}</button>
          {:else}<p class="quiet">No questions yet.</p>{/each}
        </div>
      {/snippet}
    </Menu>
    {#if onremove}<button class="icon" aria-label="Remove this question" onclick={onremove}>
        <Trash2 size={16} />
      </button>{/if}
  </div>

  {#if !asked}
    <MetricFinder onchoose={onquery} />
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
      </div>
      <div class="row">
        <span class="quiet" role="status">
          {#if isBusy}…{:else if view !== 'cost' && !mistake}{view === 'table'
              ? (vector?.length ?? 0)
              : series.length} series in {seconds.toFixed(2)} s{/if}
        </span>
        <button class="small" onclick={format}>Format</button>
        {#if may('rules')}<button class="small" onclick={() => (isMakingAlert = true)}>
            <BellPlus size={14} /> Make an alert
          </button>{/if}
        <Menu label="Share" side="right" kind="small">
          {#snippet button()}<Copy size={14} /> Share{/snippet}
          {#snippet children(close)}
            <button class="item" onclick={() => (copy(location.href), close())}>Copy the link</button>
            <button class="item" onclick={() => (copy(asCurl(asked, time.range)), close())}>
              Copy as curl
            </button>
            <button
              class="item"
              disabled={!matrix}
              onclick={() => (download('query.csv', asTable(columns)), close())}
            >
              Download as CSV
            </button>
          {/snippet}
        </Menu>
      </div>
    </div>
    {#if mistake}<Notice kind="bad">{mistake}</Notice>{/if}
    {#each warnings as warning (warning)}<Notice kind="warn">{warning}</Notice>{/each}
    {#if view === 'cost'}
      <Statistics query={asked} />
    {:else if shownView === 'table'}
      {#if vector}<ResultTable series={vector} />{/if}
    {:else if matrix && !series.length && !mistake}
      <Notice>Nothing in this time. Choose a longer one, or look at what there is:</Notice>
      <MetricFinder
        onchoose={onquery}
        text={/[a-zA-Z_:][\w:]{3,}/.exec(asked.replace(/\w+\s*\(/g, ''))?.[0] ?? ''}
      />
    {:else if shownView === 'heatmap'}
      {#if heat}
        <Heatmap
          {heat}
          height={340}
          unit={unitOf(asked) || (asked.includes('_seconds') ? 's' : '')}
          onzoom={zoom}
        />
      {:else if matrix}
        <Notice>
          A heatmap shows histograms: ask for buckets by their bound, such as <code>
            sum by (le) (rate(http_request_duration_seconds_bucket[5m]))
          </code>.
        </Notice>
      {/if}
    {:else if matrix && series.length}
      {#if series.length > LINES_MAX}<Notice>
          The graph shows the first {LINES_MAX} of {series.length} series. <code>topk(10, …)</code> finds the largest.
        </Notice>{/if}
      <Graph data={columns} {look} height={300} onzoom={zoom} />
    {/if}
  {/if}
</section>
{#if isMakingAlert}<AlertMaker query={asked} onclose={() => (isMakingAlert = false)} />{/if}

<style>
  .panel {
    padding: 12px;
  }
  .ask {
    flex-wrap: nowrap;
    align-items: flex-start;
  }
  .ask button {
    min-height: 38px;
  }
  .ask :global(.menu button) {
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
  .tabs {
    gap: 4px;
  }
</style>
