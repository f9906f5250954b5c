<!-- A small graph of a metric. It queries only while it is on the screen. -->
<script lang="ts" module>
  import type { Matcher } from '../../api/promql';
  import type { Metric } from '../metrics';

  export interface Card {
    title: string;
    /** Where the title leads. */
    href?: string;
    metric: Metric;
    matchers: Matcher[];
    /** The label whose values get a line each. */
    by?: string;
    quantile?: number;
  }
</script>

<script lang="ts">
  import { describeError } from '../../api/client';
  import { stepFor } from '../../api/query';
  import Graph from '../../charts/Graph.svelte';
  import Loading from '../../components/Loading.svelte';
  import { link } from '../../router.svelte';
  import { time, type TimeRange, zoom } from '../../time.svelte';
  import { overview } from '../metrics';
  import { type Outcome, run, toGraph } from '../result';
  import { inTurn } from './turns';

  let { card, height = 130 }: { card: Card; height?: number } = $props();

  const POINTS = 120;
  const TOP = 10;
  /** The top values differ from step to step, so there may be more lines. */
  const LINES_MAX = 40;

  /** Without metadata, only its samples show that a metric is a native histogram. */
  let isHistogram = $state(false);
  let isVisible = $state(false);
  let loaded = $state.raw<{ outcome: Outcome; range: TimeRange }>();

  const metric = $derived<Metric>(isHistogram ? { ...card.metric, kind: 'histogram' } : card.metric);
  const summary = $derived(overview(metric, card.matchers, card.by ? [card.by] : [], card.quantile));
  const text = $derived(card.by ? `topk(${TOP}, ${summary.query})` : summary.query);
  const shown = $derived(loaded?.outcome.text === text ? loaded : undefined);

  $effect(() => {
    if (!isVisible) return;
    const [query, range] = [{ label: '', text }, time.range];
    const controller = new AbortController();
    const { signal } = controller;

    void inTurn(async () => {
      if (signal.aborted) return;
      const outcome = await run(query, range, stepFor(range, POINTS), signal);
      if (signal.aborted) return;
      if (!isHistogram && outcome.series.some(({ histograms }) => histograms)) isHistogram = true;
      else loaded = { outcome, range };
    });
    return () => controller.abort();
  });

  function watchVisibility(element: HTMLElement): () => void {
    const observer = new IntersectionObserver((entries) => (isVisible = entries.at(-1)!.isIntersecting));
    observer.observe(element);
    return () => observer.disconnect();
  }
</script>

<article class="card" aria-label={card.title} {@attach watchVisibility}>
  <h3 class="mono" title={card.metric.metadata?.help}>
    {#if card.href}<a href={card.href}>{card.title}</a>{:else}{card.title}{/if}
  </h3>
  <div class="row spread quiet">
    <span>
      {summary.title}{#if (shown?.outcome.series.length ?? 0) >= TOP && card.by}, top {TOP} at each step{/if}
    </span>
    <a
      href={link('explore', { q: summary.query, ...time.parameters })}
      aria-label="Open query of {card.title}"
    >
      Open query
    </a>
  </div>
  <div class="plot" style:min-height="{height}px">
    {#if !shown}
      {#if isVisible}<Loading />{/if}
    {:else if !shown.outcome.response}
      <p class="bad" role="alert">{describeError(shown.outcome.error)}</p>
    {:else if !shown.outcome.series.length}
      <p class="quiet">No data</p>
    {:else}
      {const { data, options } = $derived(toGraph([shown.outcome], LINES_MAX))}
      <Graph
        {data}
        options={{ ...options, range: shown.range }}
        {height}
        legend={{ kind: card.by || data.columns.length > 1 ? 'list' : 'none', summaries: [] }}
        onzoom={zoom}
      />
      {#if shown.outcome.series.length > LINES_MAX}
        <p class="quiet">{LINES_MAX} of {shown.outcome.series.length} lines are drawn.</p>
      {/if}
    {/if}
    {#each new Set(shown?.outcome.response?.warnings) as warning (warning)}<p class="warn">
        {warning}
      </p>{/each}
  </div>
</article>

<style>
  article {
    min-width: 0;
    padding: 8px 10px;
    font-size: 12.5px;
    overflow-wrap: anywhere;
  }
  a {
    display: inline-block;
    min-height: 24px;
    padding-top: 3px;
  }
  .plot {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    align-content: center;
    text-align: center;
  }
  .plot :global(.legend) {
    max-height: 76px;
  }
  .bad {
    color: var(--bad);
  }
  .warn {
    color: var(--warn);
  }
</style>
