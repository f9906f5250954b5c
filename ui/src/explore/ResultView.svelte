<!-- The result of a panel's queries as a graph, a heatmap or tables. -->
<script lang="ts">
  import { describeError } from '../api/client';
  import type { Exemplar } from '../charts/exemplars';
  import Graph from '../charts/Graph.svelte';
  import Heatmap from '../charts/Heatmap.svelte';
  import type { Annotation } from '../charts/overlays';
  import { heatmapFromBuckets, heatmapFromHistograms, toColumns } from '../charts/series';
  import { inferUnit } from '../charts/units';
  import Notice from '../components/Notice.svelte';
  import { ANNOTATIONS_MAX } from '../api/annotations';
  import { link } from '../router.svelte';
  import { time, zoom } from '../time.svelte';
  import { gridOf, type Outcome, prefixed, toGraph } from './result';
  import ResultTable from './ResultTable.svelte';
  import Suggestions from './Suggestions.svelte';

  interface Props {
    outcomes: Outcome[];
    view: string;
    isStacked: boolean;
    annotations: Annotation[];
    exemplars: Exemplar[];
    /** Replaces the query, if there is only one. */
    onquery: (text: string) => void;
  }
  let { outcomes, view, isStacked, annotations, exemplars, onquery }: Props = $props();

  /** More lines make a graph slow and unreadable. */
  const LINES_MAX = 500;

  const first = $derived(outcomes[0]!);
  const isOverlay = $derived(Boolean(first.label));
  const filled = $derived(outcomes.filter(({ series }) => series.length));
  const linesMax = $derived(Math.floor(LINES_MAX / outcomes.length));
  const graph = $derived(toGraph(outcomes, linesMax));
  const options = $derived({
    ...graph.options,
    annotations,
    columns: graph.options.columns?.map((style) =>
      isStacked ? { ...style, stack: 'all', fill: 0.35 } : style,
    ),
  });

  const heatmap = $derived.by(() => {
    const { series } = first;
    const times = gridOf(outcomes)?.times ?? [];
    if (series.some(({ histograms }) => histograms)) return heatmapFromHistograms(series, times);
    const hasBuckets = series.length > 1 && series.every(({ metric }) => 'le' in metric);
    return hasBuckets ? heatmapFromBuckets(toColumns(series, times, [])) : undefined;
  });

  /** Dragging across a graph replaces a relative range with an absolute one. */
  const isSelected = $derived(!time.from.startsWith('now'));

  function changesLink({ response }: Outcome): string {
    const { start, end } = time.range;
    return link('changes', {
      q: response?.query,
      start: String(Math.floor(start)),
      end: String(Math.ceil(end)),
    });
  }
</script>

{#each outcomes as outcome (outcome.label)}
  {const { series, response, error } = $derived(outcome)}
  {#if !response}
    <Notice kind="bad">{prefixed(outcome, describeError(error))}</Notice>
  {:else}
    {#each new Set(response.warnings) as warning (warning)}
      <Notice kind="warn">{prefixed(outcome, warning)}</Notice>
    {/each}
    {#if !series.length && isOverlay}
      <Notice>{prefixed(outcome, 'No data.')}</Notice>
    {:else if !series.length}
      <Suggestions query={outcome.text} onselect={onquery} />
    {:else if view === 'graph' && series.some(({ histograms }) => histograms)}
      <Notice>
        {prefixed(outcome, 'Native histograms are not drawn.')} Use <code>histogram_quantile</code>, or show
        the query alone.
      </Notice>
    {:else if view === 'graph' && series.length > linesMax}
      <Notice>
        {prefixed(outcome, `The graph shows the first ${linesMax} of ${series.length} series.`)} Use
        <code>topk(10, …)</code> to select the largest. The CSV file has all of them.
      </Notice>
    {/if}
  {/if}
{/each}

{#if view === 'table'}
  {#each filled as { label, text, series } (label)}
    {#if label}<h2 class="mono">{label}: {text}</h2>{/if}
    <ResultTable {series} />
  {/each}
{:else if filled.length}
  {#if view !== 'heatmap'}
    <Graph data={graph.data} {options} {exemplars} height={300} onzoom={zoom} />
    {#if annotations.length >= ANNOTATIONS_MAX}
      <p class="quiet">The graph shows only the latest {ANNOTATIONS_MAX} annotations.</p>
    {/if}
  {:else if heatmap}
    {const unit = $derived(inferUnit(first.text) || (first.text.includes('_seconds') ? 's' : ''))}
    <Heatmap {heatmap} height={340} {unit} onzoom={zoom} />
  {:else}
    <Notice>
      A heatmap requires histogram buckets, for example
      <code>sum by (le) (rate(http_request_duration_seconds_bucket[5m]))</code>.
    </Notice>
  {/if}
  {#if view !== 'heatmap'}
    <div class="row">
      {#each filled as outcome (outcome.label)}
        <a class={['button small', { primary: isSelected }]} href={changesLink(outcome)}>
          {prefixed(outcome, 'What changed?')}
        </a>
      {/each}
      <span class="quiet">
        {isSelected
          ? 'Compares this range with the time before it.'
          : 'Drag across the graph to select a range.'}
      </span>
    </div>
  {/if}
{/if}

<style>
  h2 {
    overflow-wrap: anywhere;
  }
</style>
